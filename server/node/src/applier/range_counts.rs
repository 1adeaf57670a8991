//! Visits the keys that a write would remove, before the write is proposed. Other requests are not delayed.
//!
//! A write that removes too many keys is refused. If a write only removes one large range, all members
//! [scan](RemovalScan) that range ahead, so that applying the write is short. That is only a saving: a member without a
//! valid scan visits the keys when it applies the entry.

use super::Applier;
use crate::io::{CoreOutput, Now};
use crate::messages::{IncomingWrite, RequestToCheck, ToDriver};
use oarlock_state::auth::RequiredAccess;
use oarlock_state::machine::range_delete::RangeDeleteCheck;
use oarlock_state::{Mutation, RemovalScan};
use oarlock_types::Rejection;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;

/// Divisor of the records of a round, for a step of the scan. All members scan at the same time, so a write waits for
/// several steps.
const SCAN_STEP_DIVISOR: usize = 8;
/// Number of request timeouts for which a complete scan waits for its entry.
const SCAN_KEPT_TIMEOUTS: u64 = 2;

/// A write whose keys are being counted.
pub(super) struct CountedWrite {
    check: RangeDeleteCheck,
    asked: Box<IncomingWrite>,
    /// The range to scan ahead if it turns out to be large. Only one attempt is made.
    to_scan: Option<KeyRange>,
}

/// The scan for a removal that is not applied yet. A member has at most one.
pub(super) struct ScanAhead {
    scan: RemovalScan,
    /// Write of this member that is proposed when the scan is complete.
    waiting: Option<CountedWrite>,
    /// Time at which the scan is dropped, in microseconds on the monotonic clock; `None` until it is complete.
    expires_us: Option<u64>,
}

impl Applier {
    /// Starts to count the keys that a write removes. Admits the write at once if it removes no range, or if its caller
    /// may not see the keys.
    pub(super) fn count_range(&mut self, asked: Box<IncomingWrite>) {
        let permits = |need| self.machine.permits(&self.store, &asked.caller, need).is_ok();
        let may_know = |check: &RangeDeleteCheck| {
            let sees = |range| {
                let need = RequiredAccess::Watch(Keyspace::Kv, range);
                self.machine.permits(&self.store, &asked.caller, need).is_ok()
            };
            check.ranges().iter().all(sees)
        };
        let Some(check) = RangeDeleteCheck::of(&asked.write.command).filter(may_know) else {
            return self.report_count(asked, Ok(()));
        };
        let range = RemovalScan::range_of(&asked.write.command);
        let to_scan = range.filter(|range| permits(RequiredAccess::WriteKeys(range))).cloned();
        self.counted_writes.push_back(CountedWrite { check, asked, to_scan });
    }

    fn report_count(&mut self, asked: Box<IncomingWrite>, verdict: Result<(), Rejection>) {
        self.to_driver.push(ToDriver::Checked(RequestToCheck::RangeDelete(asked), verdict));
    }

    /// Continues counting and scanning. Returns true if more keys are left.
    pub(super) fn continue_counting(&mut self, now: Now) -> bool {
        if self.installing {
            return false;
        }
        let is_scanning = self.continue_scan_ahead(now);
        let mut left = self.options.round_records;
        while let Some(mut write) = self.counted_writes.pop_front() {
            if let Some(verdict) = write.check.step(&self.store, &mut left) {
                self.report_count(write.asked, verdict);
                continue;
            }
            let is_large = write.check.counted() >= self.options.round_records;
            if is_large
                && self.scan_ahead.is_none()
                && let Some(range) = write.to_scan.take()
            {
                self.to_driver.push(ToDriver::AnnounceRemoval(range.clone()));
                let scan = RemovalScan::new(range);
                self.scan_ahead = Some(ScanAhead { scan, waiting: Some(write), expires_us: None });
            } else {
                self.counted_writes.push_front(write);
            }
            return true;
        }
        is_scanning
    }

    /// Starts to scan a range that another member is about to remove.
    pub(super) fn expect_removal(&mut self, range: KeyRange) {
        let scan = RemovalScan::new(range);
        self.scan_ahead.get_or_insert(ScanAhead { scan, waiting: None, expires_us: None });
    }

    /// Does one step of the scan. Returns true if another round has something to do.
    fn continue_scan_ahead(&mut self, now: Now) -> bool {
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
        if let Some(write) = ahead.waiting.take() {
            self.report_count(write.asked, counted.map(drop));
        }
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
        let ScanAhead { scan, waiting, .. } = self.scan_ahead.take()?;
        self.counted_writes.extend(waiting);
        Some(scan)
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
