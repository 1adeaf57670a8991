//! The shard pool of a run: which runs have one, the record of its events, and the calls of its checks. Its clients are
//! in `client::pool_member` and `client::pool_planner`.

use super::client::ClientKind;
use super::faults::{Profile, RunSettings};
use super::node::ApplyNote;
use super::queue::{MS, SECOND, Time};
use super::run::SKEW_PPM;
use super::world::World;
use crate::checks::{self, Checked};
use crate::pool_record::TimedPoolEvent;
use oarlock_types::pool::{PoolEvent, ShardLossReason};
use oarlock_types::{Cause, EntryBody, Gate, Proposal};

/// Number of the random stream that chooses the clients of the pool. No fault has this number.
const CLIENTS_STREAM: u64 = u64::MAX;
/// Virtual time within which all shards must have owners once the cluster has recovered. It covers the longest delay of
/// a policy, a pause of the pool, and some plans.
const OWNERS_BOUND: Time = 15 * SECOND;

/// Draws the clients of the pool, which one in three runs has. The other random choices of the settings do not change.
pub(super) fn draw_pool_clients(settings: &RunSettings) -> Vec<(ClientKind, usize)> {
    let mut chance = settings.chance_of(CLIENTS_STREAM);
    if settings.profile != Profile::Everything || !chance.one_in(3) {
        return Vec::new();
    }
    let planners = chance.between(1, 2) as usize;
    let members = chance.between(2, 4) as usize;
    vec![(ClientKind::PoolPlanner, planners), (ClientKind::PoolMember, members)]
}

/// Returns whether the run of this seed has a pool.
#[cfg(feature = "plant")]
pub(super) fn has_pool(seed: u64) -> bool {
    let settings = RunSettings::draw(Profile::Everything, &mut super::chance::Chance::new(seed));
    !draw_pool_clients(&settings).is_empty()
}

impl World {
    /// Records the pool's events of an entry that was applied for the first time. `proposed` is the true time of the
    /// entry's stamp, if it is known exactly.
    pub(super) fn note_pool_events(&mut self, note: &ApplyNote, proposed: Option<Time>) {
        let EntryBody::Proposals { stamp, proposals } = &note.entry.body else { return };
        for event in &note.applied.events {
            let Some(what) = event.pool() else { continue };
            // An entry is stamped after its requests were sent, and before it is applied.
            let sent = proposals.iter().filter_map(|proposal| self.first_sent(proposal)).max();
            let has_log_clock = stamp.wall_ms.is_some();
            let timed = TimedPoolEvent {
                what: what.clone(),
                cause: event.cause,
                revision: event.revision.get(),
                entry_revision: note.applied.revision.get(),
                earliest: if has_log_clock { proposed.or(sent) } else { None },
                latest: proposed.unwrap_or(self.queue.now()),
            };
            if let Some(counter) = counter_of(&timed) {
                self.stats.count(counter);
            }
            self.ledger.pool_events.push(timed);
        }
    }

    /// Returns the time at which a write was first sent, if its idempotency key is the number of its operation.
    fn first_sent(&self, proposal: &Proposal) -> Option<Time> {
        let key = &proposal.idempotency.as_ref()?.key;
        let number: usize = std::str::from_utf8(key).ok()?.parse().ok()?;
        Some(self.history.get(number.checked_sub(1)?)?.invoked)
    }

    /// Checks the events of the pool so far.
    pub(super) fn judge_pool(&mut self) -> Checked {
        let events = &self.ledger.pool_events;
        checks::shard_exclusive::check(events, &self.ledger.executions, &self.ledger.ends)?;
        checks::shard_token::check(events, &self.ledger.executions)?;
        let delays = checks::shard_delay_kept::check(events, SKEW_PPM)?;
        let timeouts = checks::shard_handoff_kept::check(events, SKEW_PPM)?;
        self.stats.raise_to("pool: delays measured in true time", delays);
        self.stats.raise_to("pool: handoff timeouts measured in true time", timeouts);
        Ok(())
    }

    /// Waits until all shards have owners. Call this after the recovery.
    pub(super) fn await_shard_owners(&mut self) -> Checked {
        if !self.level.allows(Gate::LogTime) {
            // Delays still follow the wall clocks, so an earlier jump can prolong them by minutes.
            return Ok(());
        }
        let deadline = self.queue.now() + OWNERS_BOUND;
        loop {
            match checks::shard_eventually_owned::check(&self.ledger.pool_events) {
                Ok(has_member) => {
                    self.stats.raise_to("pool: runs that ended with all shards owned", u64::from(has_member));
                    return Ok(());
                }
                Err(violation) if self.queue.now() > deadline => return Err(violation),
                Err(_) => self.run_until(self.queue.now() + 100 * MS)?,
            }
        }
    }
}

/// Returns the name under which an event is counted.
fn counter_of(event: &TimedPoolEvent) -> Option<&'static str> {
    Some(match &event.what {
        PoolEvent::Joined { .. } => "pool: members joined",
        PoolEvent::Granted { .. } => "pool: shards granted",
        PoolEvent::Lost { loss: ShardLossReason::Moved, .. } => "pool: shards handed off",
        PoolEvent::Lost { loss: ShardLossReason::Released, .. } => "pool: shards released",
        PoolEvent::Lost { loss: ShardLossReason::Closed, .. } => "pool: shards of members that left",
        PoolEvent::Lost { loss: ShardLossReason::Expired, .. } => "pool: shards of expired sessions",
        PoolEvent::Lost { loss: ShardLossReason::Forced, .. } => "pool: shards forced away",
        PoolEvent::MoveCancelled { .. } if event.cause == Cause::TimedOut => "pool: targets that were late",
        _ => return None,
    })
}
