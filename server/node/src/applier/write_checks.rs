//! Checks writes against the state before they are proposed, in steps that delay no other request.
//!
//! A write that needs too much memory, or removes too many keys, is refused. If it only removes one large range, all members
//! [scan](RemovalScan) that range ahead, so that applying the write is short. That is only a saving: a member without a
//! valid scan visits the keys when it applies the entry.

use super::Applier;
use crate::io::{CoreOutput, Now};
use crate::messages::ToDriver;
use crate::request::{Origin, Refusal, SINGLE_CALLS};
use crate::storage::table_damage::catch_damage;
use crate::writes::{PendingWrite, PendingWrites, WriteCheck, WriteCheckStep};
use oarlock_state::auth::RequiredAccess;
use oarlock_state::machine::range_delete::RangeDeleteCheck;
use oarlock_state::{Mutation, RemovalScan};
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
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
                match self.scan_ahead.as_ref().filter(|ahead| ahead.scan.range() == range) {
                    Some(ahead) if ahead.expires_us.is_none() => return WriteCheckStep::Waits,
                    Some(_) => write.check = None,
                    // The range has changed, or has too many keys.
                    None => {
                        write.check = RangeDeleteCheck::of(&write.proposal.command)
                            .map(WriteCheck::Counting)
                            .map(Box::new)
                    }
                }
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
        // A repetition must get the outcome of its first execution, whatever the range contains now. Only the replicated
        // state can tell, and it also rejects a write that removes too many keys.
        if write.weight.cost < self.options.round_records || write.is_repeatable() {
            return None;
        }

        // A refusal tells how many keys there are, so the caller must be allowed to see them.
        let Proposal { caller, command, .. } = &write.proposal;
        let count = RangeDeleteCheck::of(command)?;
        let permits = |need: RequiredAccess<'_>| self.machine.permits(&self.store, caller, need).is_ok();
        if !count.ranges().iter().all(|range| permits(RequiredAccess::Watch(Keyspace::Kv, range))) {
            return None;
        }

        match RemovalScan::range_of(command) {
            Some(range) if self.scan_ahead.is_none() && permits(RequiredAccess::WriteKeys(range)) => {
                self.to_driver.push(ToDriver::AnnounceRemoval(range.clone()));
                self.expect_removal(range.clone());
                Some(WriteCheck::Scanning(range.clone()))
            }
            _ => Some(WriteCheck::Counting(count)),
        }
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
        let Some(counted) =
            ahead.scan.step(&self.store, self.options.round_records.div_ceil(SCAN_STEP_DIVISOR)).transpose()
        else {
            return true;
        };
        ahead.expires_us = Some(now.mono_us + SCAN_KEPT_TIMEOUTS * self.options.request_timeout_ms * 1_000);
        let is_needed = counted.as_ref().is_ok_and(|keys| *keys >= self.options.round_records);
        if !is_needed {
            self.drop_scan_ahead();
        }
        false
    }

    /// Drops the scan if an entry with these mutations has changed its range.
    pub(super) fn check_scan_ahead(&mut self, mutations: &[Mutation]) {
        if self.scan_ahead.as_ref().is_some_and(|ahead| ahead.scan.is_outdated_by(mutations)) {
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
    // Later writes of a session depend on earlier ones.
    let Proposal { command: Command::Txn(txn), request: None, .. } = proposal else { return false };
    // Doors clean up with single calls that nobody awaits. Those never compare a range.
    origin.conn != SINGLE_CALLS
        || txn.compare.iter().any(|compare| matches!(compare.range, KeyRange::Span { .. }))
}
