//! Checks writes against the state before they are proposed, in steps that delay no other request.
//!
//! A write that needs too much memory, or removes too many keys, is refused. If it may remove a large range, all
//! members [scan](RemovalScan) that range ahead, so that applying the write is short. That is only a saving: a member
//! without a scan visits the keys when it applies the entry.

use super::Applier;
use crate::core::io::{CoreOutput, Now};
use crate::core::messages::ToDriver;
use crate::core::request::{Origin, Refusal, SINGLE_CALLS};
use crate::core::writes::{PendingWrite, PendingWrites, WriteCheck, WriteCheckStep};
use crate::storage::table_damage::catch_damage;
use oarlock_state::auth::RequiredAccess;
use oarlock_state::machine::range_delete::RangeDeleteCheck;
use oarlock_state::{Mutation, RemovalScan};
use oarlock_types::auth::AuthOp;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::pool::PoolOp;
use oarlock_types::tree::{TreeOp, ZooKeeperOp};
use oarlock_types::{Command, Proposal};

/// Divisor of the records of a round, for a step of a check or a scan. All members scan at the same time, so a write waits for
/// several steps.
const SCAN_STEP_DIVISOR: usize = 8;
/// Number of request timeouts for which a complete scan waits for its entry.
const SCAN_KEPT_TIMEOUTS: u64 = 2;

/// The scan for a removal that is not applied yet. A member has at most one.
pub(super) struct ScanAhead {
    scan: RemovalScan,
    /// Time at which the scan is dropped, in microseconds on the monotonic clock; `None` until it is complete.
    expires_us: Option<u64>,
}

impl Applier {
    /// Gives turns to the writes that wait. Returns true if another round at once would have something to do.
    pub fn give_writes_turns(&mut self, now: Now, writes: &mut PendingWrites) -> bool {
        writes.full_sessions = self.machine.full_sessions(writes.allowance);
        writes.is_flush_late = self.store.is_flush_late();
        if !writes.has_waiting() || self.installing {
            return false;
        }
        let allowance = writes.allowance;
        let (has_more, refused) = writes.give_turns(now.mono_us, |write| {
            let step = catch_damage(|| self.check_write(write, allowance));
            step.unwrap_or_else(|_| WriteCheckStep::Refused(Refusal::damaged_table()))
        });
        for (origin, refusal) in refused {
            self.answer(origin, Err(refusal));
        }
        has_more || !self.to_driver.is_empty()
    }

    /// Does one step of a write's check.
    fn check_write(&mut self, write: &mut PendingWrite, allowance: usize) -> WriteCheckStep {
        let origin = write.origin.expect("a waiting write is not answered");
        if may_be_dropped(&write.proposal, origin) && self.options.room.is_cancelled(origin) {
            return WriteCheckStep::Refused(Refusal::cancelled());
        }

        let step_cost = self.options.round_records.div_ceil(SCAN_STEP_DIVISOR);
        let mut left = step_cost;
        match write.check.as_deref_mut() {
            None => {}
            Some(WriteCheck::Weighing(weighing)) => {
                if let Some(weight) = self.machine.continue_weighing(&self.store, weighing, &mut left) {
                    // A refusal counts towards the round, too: the checks below may read a record for each change.
                    write.weight.cost = weight.cost.min(step_cost);

                    // The end of a session would come anyway, with its timeout.
                    if weight.memory_bytes > allowance && !write.proposal.command.only_releases() {
                        return WriteCheckStep::Refused(weight.rejection(allowance).into());
                    }
                    // A write without a cost is denied or repeated, and must get that answer from the state.
                    if weight.cost > 0
                        && let Err(full) =
                            self.machine.check_attachments(&self.store, &write.proposal.command, allowance)
                    {
                        return WriteCheckStep::Refused(full.into());
                    }
                    write.weight = weight;
                    write.check = self.begin_removal_check(write).map(Box::new);
                }
            }
            Some(WriteCheck::Scanning(range)) => {
                let range = range.clone();
                let count = match self.scan_ahead.as_ref().filter(|ahead| *ahead.scan.range() == range) {
                    Some(ahead) if ahead.expires_us.is_none() => return WriteCheckStep::Waits,
                    Some(_) => self.count_of_removed_keys(write).and_then(|count| count.without(&range)),
                    // The scan was dropped, perhaps because the range has too many keys.
                    None => self.count_of_removed_keys(write),
                };
                write.check = count.map(WriteCheck::Counting).map(Box::new);
            }
            Some(WriteCheck::Counting(count)) => match count.step(&self.store, &mut left) {
                Some(Err(rejection)) => return WriteCheckStep::Refused(rejection.into()),
                Some(Ok(())) => write.check = None,
                None => {}
            },
        }

        // Applying never waits for clients, so a large reply needs its room now.
        let reply_bytes = write.weight.reply_bytes;
        if write.check.is_none()
            && reply_bytes > 0
            && !self.options.room.reserve_response(origin, reply_bytes)
        {
            return WriteCheckStep::Waits;
        }
        WriteCheckStep::Worked(step_cost - left)
    }

    /// Returns the check for a weighed write that may remove very many keys.
    fn begin_removal_check(&mut self, write: &PendingWrite) -> Option<WriteCheck> {
        // A write that is denied or repeated has no cost, and so causes no scan.
        if write.weight.cost < self.options.round_records {
            return None;
        }

        let Proposal { caller, command, .. } = &write.proposal;
        // A client repeats a write that takes long. The repetition must wait for the scan, too, or it would cut that short.
        if let Some(range) = self.machine.range_to_scan(command)
            && self.scan_ahead.as_ref().is_none_or(|ahead| ahead.scan.range() == range)
            && self.machine.permits(&self.store, caller, RequiredAccess::WriteKeys(range)).is_ok()
        {
            if self.scan_ahead.is_none() {
                self.to_driver.push(ToDriver::AnnounceRemoval(range.clone()));
                self.expect_removal(range.clone());
            }
            return Some(WriteCheck::Scanning(range.clone()));
        }
        self.count_of_removed_keys(write).map(WriteCheck::Counting)
    }

    /// Returns the count that refuses a write with too many keys; `None` if only the replicated state may reject it.
    fn count_of_removed_keys(&self, write: &PendingWrite) -> Option<RangeDeleteCheck> {
        // A repetition must get the outcome of its first execution, whatever the range contains now.
        if write.is_repeatable() {
            return None;
        }

        // A refusal tells how many keys there are, so the caller must be allowed to see them.
        let Proposal { caller, command, .. } = &write.proposal;
        let count = RangeDeleteCheck::of(command)?;
        let may_see = |range: &KeyRange| {
            self.machine.permits(&self.store, caller, RequiredAccess::Watch(Keyspace::Kv, range)).is_ok()
        };
        count.ranges().iter().all(may_see).then_some(count)
    }

    /// Starts to scan a range that another member is about to remove.
    pub(super) fn expect_removal(&mut self, range: KeyRange) {
        let scan = RemovalScan::new(range);
        self.scan_ahead.get_or_insert(ScanAhead { scan, expires_us: None });
    }

    /// Does one step of the scan. Returns true if another round has something to do.
    pub(super) fn continue_scan_ahead(&mut self, now: Now) -> bool {
        let Some(ahead) = &mut self.scan_ahead else { return false };
        if let Some(expires_us) = ahead.expires_us {
            if now.mono_us >= expires_us {
                self.drop_scan_ahead();
            }
            return false;
        }

        let step_cost = self.options.round_records.div_ceil(SCAN_STEP_DIVISOR);
        match ahead.scan.step(&self.store, step_cost) {
            Ok(None) => true,
            Ok(Some(keys)) if keys >= self.options.round_records => {
                // While a flush is late, the overlays hold the memory that these events will get.
                if !self.store.is_flush_late() && !ahead.scan.prepare_events(step_cost) {
                    return true;
                }
                let kept_us = SCAN_KEPT_TIMEOUTS * self.options.request_timeout_ms * 1_000;
                ahead.expires_us = Some(now.mono_us + kept_us);
                false
            }
            // The range has too few keys to need a scan, or too many to be removed.
            Ok(Some(_)) | Err(_) => {
                self.drop_scan_ahead();
                false
            }
        }
    }

    /// Tells the scan the mutations of an entry.
    pub(super) fn correct_scan_ahead(&mut self, mutations: &[Mutation]) {
        if self.scan_ahead.as_mut().is_some_and(|ahead| !ahead.scan.follow(mutations)) {
            self.drop_scan_ahead();
        }
    }

    /// Takes the scan away. The keys of a write that waits for it are counted instead.
    pub(super) fn take_scan_ahead(&mut self) -> Option<RemovalScan> {
        self.scan_ahead.take().map(|ahead| ahead.scan)
    }

    #[cfg(test)]
    pub(crate) fn is_scanning_ahead(&self) -> bool {
        self.scan_ahead.is_some()
    }

    pub(super) fn drop_scan_ahead(&mut self) {
        if let Some(scan) = self.take_scan_ahead() {
            self.outputs.push(CoreOutput::Drop(Box::new(scan)));
        }
    }
}

/// Returns true if a write need not happen once its client has given up.
fn may_be_dropped(proposal: &Proposal, origin: Origin) -> bool {
    match &proposal.command {
        // The state rejects the connection's later writes, as it does behind any refused one.
        Command::ZooKeeper(ZooKeeperOp::Write { op: TreeOp::Multi(_), .. }) => true,
        // Later writes of a session depend on earlier ones.
        Command::Txn(_) if proposal.request.is_some() => false,
        // Doors clean up with single calls that nobody awaits. Those never compare a range.
        Command::Txn(txn) if origin.conn == SINGLE_CALLS => {
            txn.compare.iter().any(|compare| matches!(compare.range, KeyRange::Span { .. }))
        }
        Command::Txn(_) => true,
        // A client that is shutting down may not wait for these, and its shards should still move on.
        Command::Pool(PoolOp::Leave { .. } | PoolOp::Depart { .. } | PoolOp::Release { .. }) => false,
        Command::Pool(_) => proposal.request.is_none(),
        // This visits all users.
        Command::Auth(AuthOp::DeleteRole { .. }) => proposal.request.is_none(),
        // Nobody would use the session.
        Command::OpenSession(_) => proposal.request.is_none(),
        _ => false,
    }
}
