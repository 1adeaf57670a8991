//! Work that the leader starts when a deadline has passed: it ends sessions, removes expired container and TTL znodes,
//! and ends delays of locks and shards, and the wait for absent pool members.

use super::Applier;
use crate::core::io::Now;
use crate::core::messages::ToDriver;
use bytes::Bytes;
use oarlock_state::machine::DEADLINES;
use oarlock_state::machine::write_weight::WriteWeight;
use oarlock_types::command::QueryReply;
use oarlock_types::tree::{TreeOp, TreeQuery, TreeReply};
use oarlock_types::{Command, Query};

/// Divisor of the records of a round, for an entry of expiries. Removing an attached key costs several plain writes.
const EXPIRIES_DIVISOR: usize = 4;
/// Number of znodes that are examined in one tick.
const ZNODES_PER_TICK: u64 = 256;

/// Progress of the timed work.
#[derive(Debug, Default)]
pub(super) struct TimedWork {
    /// Path after which the search for idle znodes continues.
    after: Bytes,
    /// Time of the next search, in microseconds on the monotonic clock.
    next_us: u64,
    /// Earliest time of the next proposal for each subject with deadlines, in microseconds on the monotonic clock.
    /// Before that, the last proposal may still be on its way.
    next_proposal_us: [u64; DEADLINES],
    /// Earliest time of the next entry that only stores the log time.
    next_time_entry_us: u64,
}

/// Microseconds between two proposals for the same subject.
const ELAPSE_EVERY_US: u64 = 50_000;
/// Log time, in milliseconds, that may always pass without an entry.
const UNSTORED_MS: u64 = 5_000;
/// Before a distant deadline, this part of the remaining time may pass without an entry.
const UNSTORED_DIVISOR: u64 = 16;

impl Applier {
    /// Proposes to end the sessions whose deadline has passed, as many as fit into a round and into the allowance.
    pub(super) fn propose_expiries(&mut self, now: Now, allowance: usize) {
        let cost = self.options.round_records.div_ceil(EXPIRIES_DIVISOR);
        let mut room = WriteWeight { cost, memory_bytes: allowance, reply_bytes: 0 };
        let reserve = |session| self.machine.reserve_session_end(&self.store, session, &mut room);
        self.to_driver.extend(self.tracker.take_due(now.mono_us, reserve).map(ToDriver::Propose));
    }

    /// Proposes to end everything whose deadline has passed: delays of locks and shards, absences of pool members,
    /// moves of shards that take too long, and pauses of pools. Also continues the counting for new quotas. The
    /// timestamp of the log entry decides, so a proposal that comes too early changes nothing.
    pub(super) fn release_overdue(&mut self, now: Now) {
        if !self.leads() || self.installing {
            return;
        }
        if oarlock_state::planted("elapse_never") {
            return;
        }
        let now_ms = self.stamp(now).log_ms.max(self.machine.log_ms());
        for (next_us, (elapse, due_ms)) in
            self.timed_work.next_proposal_us.iter_mut().zip(self.machine.deadlines(&self.store))
        {
            if now.mono_us >= *next_us && due_ms.is_some_and(|at| at <= now_ms) {
                *next_us = now.mono_us + ELAPSE_EVERY_US;
                self.to_driver.push(ToDriver::Propose(elapse));
            }
        }
    }

    /// Proposes an entry without effects if its time matters. Members that restart continue from the last stamp, so an
    /// idle cluster with deadlines would lose all time since. A recovered cluster needs the date for its first revision.
    pub(super) fn store_log_time(&mut self, now: Now) {
        let Some(log_ms) = self.log_time_ms() else { return };
        if !self.leads() || self.installing || now.mono_us < self.timed_work.next_time_entry_us {
            return;
        }
        let unstored_ms = log_ms.saturating_sub(self.machine.log_ms());
        let is_due = || {
            let deadlines = self.machine.deadlines(&self.store).into_iter().filter_map(|(_, due_ms)| due_ms);
            let session_ms = self.tracker.next_deadline_in_us().map(|us| us / 1_000);
            let left_ms = deadlines.map(|due_ms| due_ms.saturating_sub(log_ms)).chain(session_ms).min();
            left_ms.is_some_and(|left_ms| unstored_ms >= left_ms / UNSTORED_DIVISOR)
        };
        if self.machine.is_recovering() || unstored_ms >= UNSTORED_MS && is_due() {
            self.timed_work.next_time_entry_us = now.mono_us + self.options.election_us();
            self.to_driver.push(ToDriver::Propose(Command::TouchSessions { sessions: Vec::new() }));
        }
    }

    /// Proposes to remove idle znodes. Examines all candidates once per interval. The state rejects the removal of a
    /// znode that has changed in the meantime.
    pub(super) fn remove_idle_znodes(&mut self, now: Now) {
        if !self.leads() || self.installing || now.mono_us < self.timed_work.next_us {
            return;
        }
        let after = std::mem::take(&mut self.timed_work.after);
        let now_ms = self.stamp(now).log_ms.max(self.machine.log_ms());
        let query = Query::Tree(TreeQuery::Idle { after, now_ms, limit: ZNODES_PER_TICK });
        let Ok(QueryReply::Tree(TreeReply::Idle { nodes, resume_after })) =
            self.machine.read(&self.store, &query)
        else {
            return;
        };
        match resume_after {
            Some(path) => self.timed_work.after = path,
            None => self.timed_work.next_us = now.mono_us + self.options.idle_check_ms * 1_000,
        }
        self.to_driver.extend(nodes.into_iter().map(|(path, cversion, mzxid)| {
            ToDriver::Propose(Command::Tree(TreeOp::DeleteIdle { path, cversion, mzxid }))
        }));
    }
}
