//! List of this member's writes, from their admission until they are answered.
//!
//! The driver adds writes, and later *hands them out*: it proposes them if this member is the leader, and otherwise
//! forwards them to the leader. When a write is applied, the applier finds in this list which client gets the reply.
//! Apart from messages, the two halves of the core share only this list: the driver owns it, and lends it to the
//! applier.
//!
//! ```text
//! admitted ─┬─────────────► queued ──hand out in term t──► handed out ──► applied
//!           └─► waiting ─────► ▲                               │
//!               (turns.rs)     └── an entry of a later term was applied: the write is lost for certain
//! ```
//!
//! Writes are *waiting* while they are weighed, or while too many others are in progress.
//!
//! **Proof that a write is lost.** A write is handed out for one term only: this member proposes the write as the
//! leader of that term, or forwards it to that leader, which refuses the write in any other term. So if the log has an
//! entry with the write, the entry is from that term. Terms never decrease along the log. So if this member has applied
//! an entry of a later term, but not the write, the write is lost. The driver then hands out the lost writes again, in
//! the old order and before all newer writes. Clients only notice the delay. No write is executed twice, even without a
//! request id or an idempotency key.
//!
//! **Snapshots are the exception.** A snapshot may include the effect of a write, but does not show whether it does. If
//! the write has a request id or an idempotency key, the driver hands it out again, because a repetition has no second
//! effect. For any other write, the client is told that the outcome is unknown. Writes are applied in order. So if a
//! later write is applied before the repeated one, the snapshot includes the repeated one. Its client is then told that
//! the outcome is unknown, and the write leaves the list.
//!
//! **Late writes.** Once a client was told that the outcome is unknown, it may write something newer through another
//! member. So its write is never sent to the leader again.
//!
//! **Order.** No write is handed out in a new term until the outcome of all writes from earlier terms is known. So the
//! writes of a connection enter the log in the order in which they arrived.

mod pending_write;
#[cfg(test)]
mod tests;
mod turns;

pub use pending_write::PendingWrite;
pub use turns::{WriteCheck, WriteCheckStep};

use crate::core::fairness::fair_queue::FairQueue;
use crate::core::fairness::queue_budget::{QueueBudget, QueueLoad};
use crate::core::options::CoreOptions;
use crate::core::request::{MemberReply, Origin, Refusal, RequestResult};
use crate::planted_bugs::planted;
use oarlock_state::machine::write_weight::WriteWeighing;
use oarlock_state::test_assert;
use oarlock_types::{CommandResult, MemberId, Proposal, ProposalId};
use std::collections::VecDeque;
use turns::WritesInProgress;

/// Refusals of writes, each with the connection and tag for the reply.
pub type RefusedWrites = Vec<(Origin, Refusal)>;

/// List of this member's writes that are not applied yet, oldest first.
#[derive(Debug)]
pub struct PendingWrites {
    /// Id of the next write that is queued. It contains the ids of this member and of this process.
    next_id: ProposalId,
    waiting: FairQueue<PendingWrite>,
    in_progress: WritesInProgress,
    /// The latest turns have left a check unfinished.
    has_long_check: bool,
    last_tick_us: Option<u64>,
    /// Memory that applying one write may take, in bytes.
    pub allowance: usize,
    /// Sessions whose end needs more than the allowance. Writes that attach something to them are checked.
    pub full_sessions: Vec<oarlock_types::SessionId>,
    /// The state is written faster than the disk takes it.
    pub is_flush_late: bool,
    /// Writes that wait to be handed out. Their counts rise, and are above all those in `handed_out`.
    queued: VecDeque<PendingWrite>,
    /// Writes that may be in the log. Their counts rise.
    handed_out: VecDeque<PendingWrite>,
    /// The term in which the writes in `handed_out` were handed out.
    term: u64,
    /// The highest count among the writes that were applied since the last call of [`applied`](Self::applied).
    applied: Option<u64>,
    budgets: WriteBudgets,
}

/// Limits of the queue. Writes that only release something have a separate limit, but wait in the same queue as the
/// others.
#[derive(Debug)]
struct WriteBudgets {
    ordinary: QueueBudget,
    vital: QueueBudget,
}

impl WriteBudgets {
    fn budget_for(&mut self, write: &PendingWrite) -> &mut QueueBudget {
        if write.is_vital() { &mut self.vital } else { &mut self.ordinary }
    }

    fn leave(&mut self, write: &PendingWrite) {
        self.budget_for(write).leave(write.tenant(), write.load());
    }
}

impl PendingWrites {
    /// Creates an empty list.
    pub fn new(options: &CoreOptions) -> Self {
        let capacity = QueueLoad { requests: options.pending_requests_max, bytes: options.pending_bytes_max };
        Self {
            next_id: ProposalId { node: options.node, boot: options.boot, count: 1 },
            waiting: FairQueue::default(),
            in_progress: WritesInProgress::new(options),
            has_long_check: false,
            last_tick_us: None,
            allowance: usize::MAX,
            full_sessions: Vec::new(),
            is_flush_late: false,
            queued: VecDeque::new(),
            handed_out: VecDeque::new(),
            term: 0,
            applied: None,
            budgets: WriteBudgets { ordinary: QueueBudget::new(capacity), vital: QueueBudget::new(capacity) },
        }
    }

    /// Sets the time that a write of this member spends in the network, in microseconds.
    pub fn set_latency(&mut self, us: u64) {
        self.in_progress.set_latency(us);
    }

    /// Id of the next write that is queued.
    pub fn next_id(&self) -> ProposalId {
        self.next_id
    }

    /// Load of the ordinary writes, which do more than release something.
    pub fn ordinary(&self) -> QueueLoad {
        self.budgets.ordinary.held()
    }

    /// Load of the writes that only release something.
    pub fn vital(&self) -> QueueLoad {
        self.budgets.vital.held()
    }

    /// Returns true if there are no writes.
    pub fn is_empty(&self) -> bool {
        self.waiting.len() + self.queued.len() + self.handed_out.len() == 0
    }

    /// Returns true if there are writes to hand out.
    pub fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Adds a write, which may have to wait for its turn.
    ///
    /// # Errors
    /// The tenant has more than its share.
    pub fn add(&mut self, mut write: PendingWrite, now_us: u64) -> Result<(), Refusal> {
        if WriteWeighing::may_attach(&write.proposal.command, &self.full_sessions) {
            write.check = Some(Box::new(WriteCheck::Weighing(WriteWeighing::new(&write.proposal))));
        }

        let is_vital = write.is_vital();
        let under_way = || self.handed_out.iter().chain(&self.queued);
        let same_budget = under_way().chain(self.waiting.iter()).filter(|other| other.is_vital() == is_vital);
        let waiting = same_budget.map(|other| (other.tenant(), other.bytes));
        self.budgets.budget_for(&write).enter(write.tenant(), write.load(), now_us, waiting)?;

        let follows_others = self.has_waiting() && self.waiting.has(&write.turn_key(), write.client);
        if write.check.is_none() && !follows_others && self.enter(&mut write, now_us).is_ok() {
            self.queue(write);
        } else {
            self.waiting.push(write.turn_key(), write.client, write);
        }
        Ok(())
    }

    fn queue(&mut self, mut write: PendingWrite) {
        // The id is given here, not at admission: other writes can overtake one that waits, and counts must
        // rise along the queue.
        write.proposal.id = self.next_id;
        self.next_id.count += 1;
        self.queued.push_back(write);
    }

    /// Returns the next writes to hand out in `term`, up to about `bytes_max` bytes. Returns none while the outcome of
    /// a write from an earlier term is unknown. Call [`mark_handed_out`](Self::mark_handed_out) after they were handed
    /// out.
    pub fn next_batch(&self, term: u64, bytes_max: usize) -> Vec<Proposal> {
        // The earlier writes may turn out to be lost. They must then enter the log before these.
        if !self.handed_out.is_empty() && self.term != term {
            return Vec::new();
        }

        // The first write is taken whatever its size, or a large one would block the queue.
        let mut bytes = 0;
        let fits = |write: &&PendingWrite| {
            let is_first = bytes == 0;
            bytes += write.bytes + if planted("weights_not_added") { 0 } else { write.weight.memory_bytes };
            is_first || bytes <= bytes_max
        };
        // With a known length, the vector is allocated once.
        let count = self.queued.iter().take_while(fits).count();
        self.queued.range(..count).map(|write| write.proposal.clone()).collect()
    }

    /// Moves the first `count` writes from the queue to those handed out in `term`. If `count` is zero, writes of an
    /// earlier term keep that term: otherwise, their loss would not be noticed when entries of `term` are applied.
    pub fn mark_handed_out(&mut self, term: u64, count: usize) {
        if count == 0 {
            return;
        }
        assert!(self.handed_out.is_empty() || self.term == term, "some of an earlier term are undecided");
        test_assert!(term >= self.term, "terms never decrease");
        test_assert!(
            self.handed_out.back().map(PendingWrite::count) < self.queued.front().map(PendingWrite::count),
            "writes are handed out in the order of their ids"
        );

        self.term = term;
        self.handed_out.extend(self.queued.drain(..count));
    }

    /// Removes the first write of the queue, because it is too large for a log entry. Returns the connection and tag
    /// for its reply.
    pub fn reject_first(&mut self) -> Option<Origin> {
        let mut write = self.queued.pop_front()?;
        self.leave(&mut write);
        write.origin
    }

    /// Returns the handed-out writes with these counts, to send them again. A write whose client was answered is
    /// replaced by one without effects, so that the leader gets the same ids.
    pub fn handed_out_between(&self, first: u64, last: u64) -> Vec<Proposal> {
        let start = self.handed_out.partition_point(|write| write.count() < first);
        let wanted = self.handed_out.range(start..).take_while(|write| write.count() <= last);
        wanted.map(PendingWrite::to_send_again).collect()
    }

    /// Returns the estimated memory for applying these handed-out writes, in bytes.
    pub fn memory_bytes(&mut self, proposals: &[Proposal]) -> usize {
        proposals
            .iter()
            .filter_map(|one| Some(find(&mut self.handed_out, one.id.count)?.weight.memory_bytes))
            .sum()
    }

    /// Returns the reply to an applied proposal, with its connection and tag. Returns `None` if another process made the
    /// proposal, or if no client waits for it any more.
    ///
    /// # Panics
    /// If the proposal is of this process, which has not made it yet. A new write would get that proposal's outcome.
    pub fn answer(
        &mut self,
        id: ProposalId,
        outcome: CommandResult,
        now_us: u64,
    ) -> Option<(Origin, RequestResult)> {
        if (id.node, id.boot) != (self.next_id.node, self.next_id.boot) {
            return None;
        }
        assert!(
            id.count < self.next_id.count,
            "this process was restored from a snapshot of its memory; start it again"
        );
        self.applied = self.applied.max(Some(id.count));

        // After a snapshot, a write can be applied while it is in the queue to be repeated.
        let write = find(&mut self.handed_out, id.count).or_else(|| find(&mut self.queued, id.count))?;
        let may_be_executed = write.may_be_in_snapshot && !oarlock_state::planted("hidden_copy_refused");
        match outcome {
            // The repetition was rejected without a look at the first outcome, so the write may have succeeded.
            Err(rejection) if may_be_executed && rejection.may_hide_outcome() => {
                write.refuse_as_unknown(now_us).map(|(origin, refusal)| (origin, Err(refusal)))
            }
            outcome => {
                let origin = write.origin.take()?;
                Some((origin, outcome.map(MemberReply::Written).map_err(Refusal::Rejected)))
            }
        }
    }

    /// Handles the applier's progress: everything up to an entry of `term` was applied. Returns the highest count among
    /// this process's applied proposals, and refusals of writes whose outcome a snapshot hides.
    pub fn applied(&mut self, term: u64, now_us: u64) -> (Option<u64>, RefusedWrites) {
        let mut refused = Vec::new();
        let applied = self.applied.take();

        // Writes are applied in order, so none up to the last applied one can still get an outcome.
        while let Some(mut write) = self.handed_out.pop_front_if(|write| Some(write.count()) <= applied) {
            self.leave(&mut write);
            if write.may_be_in_snapshot {
                refused.extend(write.refuse_as_unknown(now_us));
            }
        }

        // The log has passed the term of the remaining writes without them, so they are lost for certain.
        if term > self.term {
            self.take_back(|_| true);
        }
        (applied, refused)
    }

    /// Handles the replacement of the state by a snapshot, which may include the handed-out writes. Queues those with a
    /// request id or an idempotency key again, and returns refusals of the others.
    pub fn snapshot_installed(&mut self, now_us: u64) -> RefusedWrites {
        let mut refused = Vec::new();
        self.take_back(|write| {
            write.may_be_in_snapshot = true;
            if !write.is_repeatable() {
                refused.extend(write.refuse_as_unknown(now_us));
            }
            write.is_repeatable()
        });
        refused
    }

    /// Moves the handed-out writes back to the front of the queue, except for those that no client waits for, and those
    /// for which `keep` returns false.
    fn take_back(&mut self, mut keep: impl FnMut(&mut PendingWrite) -> bool) {
        // Moving the newest first keeps the order.
        while let Some(mut write) = self.handed_out.pop_back() {
            if write.origin.is_some() && keep(&mut write) {
                self.queued.push_front(write);
            } else {
                self.leave(&mut write);
            }
        }
    }

    /// Extends all deadlines by this number of microseconds.
    pub fn postpone(&mut self, us: u64, now_us: u64) {
        let under_way = self.handed_out.iter_mut().chain(&mut self.queued);
        under_way.for_each(|write| write.limit.postpone(us, now_us));
        self.postpone_waiting(us, now_us);
    }

    /// Extends the deadlines of the waiting writes if the time since the last tick was spent on long checks.
    pub fn postpone_for_checks(&mut self, now_us: u64) {
        let since_us = self.last_tick_us.replace(now_us).unwrap_or(now_us);
        if self.has_long_check {
            self.postpone_waiting(now_us - since_us, now_us);
        }
    }

    fn postpone_waiting(&mut self, us: u64, now_us: u64) {
        self.has_long_check = false;
        self.waiting.retain(|write| {
            write.limit.postpone(us, now_us);
            true
        });
    }

    /// Refuses writes whose deadline has passed. The reason depends on whether a `leader` is known.
    pub fn expire(&mut self, now_us: u64, leader: MemberId) -> RefusedWrites {
        let mut refused = Vec::new();
        let is_late = |write: &PendingWrite| write.limit.is_over(now_us);

        // These may still be committed. They stay in the list, because a repeated forward needs their ids.
        for write in self.handed_out.iter_mut().filter(|write| is_late(write)) {
            self.in_progress.forget_cost(write);
            refused.extend(write.refuse_as_unknown(now_us));
        }

        self.remove_queued(is_late, |write| {
            // A write that returned to the queue because of a snapshot may have been executed before the snapshot.
            refused.extend(if write.may_be_in_snapshot {
                write.refuse_as_unknown(now_us)
            } else {
                write.refuse_as_not_proposed(leader)
            });
        });
        refused
    }

    /// Refuses all writes that are certainly not in the log.
    pub fn refuse_unproposed(&mut self, refusal: &Refusal) -> RefusedWrites {
        let mut refused = Vec::new();
        self.remove_queued(
            |write| !write.may_be_in_snapshot,
            |write| refused.extend(write.origin.take().map(|origin| (origin, refusal.clone()))),
        );
        refused
    }

    /// Removes the selected writes among those that are not handed out, and passes each to `refuse`.
    fn remove_queued(
        &mut self,
        is_selected: impl Fn(&PendingWrite) -> bool,
        mut refuse: impl FnMut(&mut PendingWrite),
    ) {
        self.queued.retain_mut(|write| {
            if !is_selected(write) {
                return true;
            }
            self.budgets.leave(write);
            self.in_progress.leave(write);
            refuse(write);
            false
        });

        self.waiting.retain(|write| {
            if !is_selected(write) {
                return true;
            }
            self.budgets.leave(write);
            refuse(write);
            false
        });
    }

    fn leave(&mut self, write: &mut PendingWrite) {
        self.budgets.leave(write);
        self.in_progress.leave(write);
    }
}

/// Finds the write with this count. Counts rise along the list, mostly by one.
fn find(writes: &mut VecDeque<PendingWrite>, count: u64) -> Option<&mut PendingWrite> {
    let first = writes.front()?.count();
    let guess = count.checked_sub(first)? as usize;
    let is_guess_right = writes.get(guess).is_some_and(|write| write.count() == count);
    let position = if is_guess_right { guess } else { writes.partition_point(|write| write.count() < count) };
    writes.get_mut(position).filter(|write| write.count() == count)
}
