//! Turns of writes before the log.
//!
//! Writes in progress delay all later ones: they fill the log entries, and are applied first. So a member has only as
//! many in progress as keep the cluster busy. The others wait in a [fair queue](crate::core::fairness::fair_queue), where a
//! newcomer can overtake them. A write that may touch more than its own size is weighed there, too.
//!
//! | in progress | limit |
//! | --- | --- |
//! | light writes | the cost of two rounds, and more if members are far from each other |
//! | heavy writes, each of which needs more than a round | one |
//! | writes that are not small, while the state's flush is late | only those that may free space begin |
//! | writes of one tenant, while others write, too | its share; small ones go beyond it while they are few |
//! | releases with a weight, such as the end of a session with keys | an eighth of a round, and one more release |
//! | other writes that only release something | none, but they stay behind the writes of their connection |

use super::{PendingWrite, PendingWrites, RefusedWrites};
use crate::core::fairness::fair_queue::TurnResult;
use crate::core::fairness::queue_budget::{QueueBudget, QueueLoad};
use crate::core::options::CoreOptions;
use crate::core::request::Refusal;
use oarlock_state::machine::range_delete::RangeDeleteCheck;
use oarlock_state::machine::write_weight::WriteWeighing;
use oarlock_types::command::KeyRange;

/// Average size of a write in bytes, from which a tenant's share in bytes is computed.
const BYTES_EACH: usize = 16 << 10;
/// Cost up to which a write may exceed the limit by an eighth, so that it does not wait for large ones.
const SMALL_COST: usize = 8;
/// Divisor of the cost of a round, for the ends of sessions. One more end goes beyond that part, so together they are
/// about as much as an entry of expiries.
const ENDING_DIVISOR: usize = 8;

/// Unfinished check of a write against the state.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the whole check is in a box")]
pub enum WriteCheck {
    /// The write's weight is being estimated.
    Weighing(WriteWeighing),
    /// The members scan this large range, which the write removes.
    Scanning(KeyRange),
    /// The keys that the write removes are being counted.
    Counting(RangeDeleteCheck),
}

/// Result of one step of a [`WriteCheck`].
pub enum WriteCheckStep {
    /// The step had this cost. If the write has no check any more, it may enter the log.
    Worked(usize),
    /// The write waits for a scan, or for room for its reply.
    Waits,
    /// The write must not enter the log.
    Refused(Refusal),
}

/// Load of the writes in progress. Of those that only release something, only the cost counts, and separately.
#[derive(Debug)]
pub(super) struct WritesInProgress {
    shares: QueueBudget,
    each_ms: usize,
    /// Number of small writes, and the number below which they need no share.
    small_count: usize,
    few_small: usize,
    /// Cost of one round, from which a write is heavy.
    round_cost: usize,
    light_cost: usize,
    light_cost_max: usize,
    has_heavy: bool,
    ending_cost: usize,
}

impl WritesInProgress {
    pub(super) fn new(options: &CoreOptions) -> Self {
        let mut writes = Self {
            shares: QueueBudget::without_limit(QueueLoad::default()),
            each_ms: options.writes_each_ms,
            small_count: 0,
            few_small: 0,
            round_cost: options.round_records,
            light_cost: 0,
            light_cost_max: 0,
            has_heavy: false,
            ending_cost: 0,
        };
        writes.set_latency(0);
        writes
    }

    /// Sets the time that a write spends in the network. One millisecond is added, for the disk and for applying.
    pub(super) fn set_latency(&mut self, us: u64) {
        let ms = 1 + us as usize / 1_000;
        let requests = self.each_ms * ms;
        self.shares.set_share(QueueLoad { requests, bytes: requests * BYTES_EACH });
        self.few_small = requests;
        // Applying a round's writes takes about ten milliseconds.
        self.light_cost_max = self.round_cost.saturating_mul(2 + ms / 10).max(requests);
    }

    /// Subtracts a write that is no longer in progress.
    pub(super) fn leave(&mut self, write: &mut PendingWrite) {
        if !write.is_vital() {
            self.shares.leave(write.tenant(), write.load());
            self.small_count -= usize::from(is_small(write));
        }
        self.forget_cost(write);
    }

    /// Stops counting the cost of a write, which then holds up no others.
    pub(super) fn forget_cost(&mut self, write: &mut PendingWrite) {
        if !std::mem::take(&mut write.is_cost_counted) {
            return;
        }
        if write.is_vital() {
            self.ending_cost -= write.weight.cost;
        } else if self.is_heavy(write) {
            self.has_heavy = false;
        } else {
            self.light_cost -= write.cost();
        }
    }

    /// Adds a write that only releases something. One without a weight never waits.
    fn enter_release(&mut self, write: &mut PendingWrite) -> Result<(), ProgressLimit> {
        if write.weight.cost > 0 && self.ending_cost >= self.round_cost.div_ceil(ENDING_DIVISOR) {
            return Err(ProgressLimit::Ending);
        }
        write.is_cost_counted = true;
        self.ending_cost += write.weight.cost;
        Ok(())
    }

    fn is_heavy(&self, write: &PendingWrite) -> bool {
        write.weight.cost >= self.round_cost
    }
}

fn is_small(write: &PendingWrite) -> bool {
    write.cost() <= SMALL_COST
}

/// Limit that keeps a write waiting.
pub(super) enum ProgressLimit {
    Heavy,
    Ending,
    Flush,
    Share,
    Cost,
}

impl PendingWrites {
    /// Adds a write to those in progress, if their limits allow that.
    pub(super) fn enter(&mut self, write: &mut PendingWrite, now_us: u64) -> Result<(), ProgressLimit> {
        if write.is_vital() {
            return self.in_progress.enter_release(write);
        }

        let load = &mut self.in_progress;
        let is_heavy = load.is_heavy(write);
        let reserve = if is_small(write) { load.light_cost_max / 8 } else { 0 };
        if is_heavy && load.has_heavy {
            return Err(ProgressLimit::Heavy);
        }
        // Applying stops once the store is overfull, and small writes would then wait for a whole flush, too. The
        // cause may be a full disk, so writes that free space go on.
        if self.is_flush_late && !is_small(write) && !write.proposal.command.is_allowed_when_full() {
            return Err(ProgressLimit::Flush);
        }
        if load.light_cost.saturating_sub(reserve) >= load.light_cost_max {
            return Err(ProgressLimit::Cost);
        }

        let others = self.handed_out.iter().chain(&self.queued).filter(|other| !other.is_vital());
        let others = others.map(|other| (other.tenant(), other.bytes));
        if load.shares.try_enter(write.tenant(), write.load(), now_us, others).is_err() {
            // A small write would otherwise wait for a larger one from each of its tenant's connections.
            if !is_small(write) || load.small_count >= load.few_small {
                return Err(ProgressLimit::Share);
            }
            load.shares.add_counted(write.tenant(), write.load());
        }

        load.small_count += usize::from(is_small(write));
        write.is_cost_counted = true;
        if is_heavy {
            load.has_heavy = true;
        } else {
            load.light_cost += write.cost();
        }
        Ok(())
    }

    /// Returns true if writes wait for their turn.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Gives turns to the waiting writes, in which `check` does one step for each. Returns whether another round has
    /// something to do, and the refusals.
    pub fn give_turns(
        &mut self,
        now_us: u64,
        mut check: impl FnMut(&mut PendingWrite) -> WriteCheckStep,
    ) -> (bool, RefusedWrites) {
        let mut refused = Vec::new();
        let queued = self.queued.len();
        // The end of a session waits only to be weighed, or for other ends. The limits of other writes must not hold it up.
        let has_session_end = self.vital().requests > 0
            && self
                .waiting
                .iter()
                .any(|write| write.is_vital() && (write.check.is_some() || write.weight.cost > 0));
        let mut has_unfinished_check = false;
        let mut waits_for_scan = false;
        let mut waiting = std::mem::take(&mut self.waiting);
        let has_more = waiting.serve(self.in_progress.round_cost.div_ceil(2), |mut write| {
            let step = check(&mut write);
            if write.check.is_some() {
                has_unfinished_check |= matches!(step, WriteCheckStep::Worked(_));
                waits_for_scan |= matches!(step, WriteCheckStep::Waits);
            }
            match step {
                WriteCheckStep::Refused(refusal) => {
                    self.budgets.leave(&write);
                    refused.extend(write.origin.map(|origin| (origin, refusal)));
                    TurnResult::Done(write.cost())
                }
                WriteCheckStep::Waits => TurnResult::ConnectionWaits(write),
                WriteCheckStep::Worked(cost) if write.check.is_some() => TurnResult::Again(write, cost),
                WriteCheckStep::Worked(cost) => match self.enter(&mut write, now_us) {
                    Ok(()) => {
                        let cost = write.cost();
                        self.queue(write);
                        TurnResult::Done(cost)
                    }
                    // The step counts towards this round, although the write must wait.
                    Err(_) if cost > 0 => TurnResult::Again(write, cost),
                    Err(_) if has_session_end => TurnResult::ConnectionWaits(write),
                    Err(ProgressLimit::Heavy | ProgressLimit::Ending | ProgressLimit::Flush) => {
                        TurnResult::ConnectionWaits(write)
                    }
                    Err(ProgressLimit::Share) if is_small(&write) => TurnResult::TenantWaits(write),
                    Err(ProgressLimit::Share) => TurnResult::ConnectionWaits(write),
                    Err(ProgressLimit::Cost) => TurnResult::AllWait(write),
                },
            }
        });
        self.waiting = waiting;

        // Only checks that keep the member busy extend deadlines. One that the limits hold up would suspend them.
        self.has_long_check = waits_for_scan || (has_unfinished_check && has_more);
        (has_more || self.queued.len() > queued, refused)
    }
}
