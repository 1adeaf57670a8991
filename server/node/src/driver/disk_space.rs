//! Recovery of disk space while this member refuses writes. Before that, `runtime::space` uses milder means.
//!
//! Removing keys frees disk space only after three more steps: the removals are written from memory to the database,
//! the log before them is truncated, and the database merges its tables. Normally, further writes cause these steps.
//! While disk space is low, writes are refused, so the driver starts the steps itself.

use super::RaftDriver;
use super::space_reports::SpaceReports;
use crate::io::{CoreOutput, Now};
use crate::messages::ToApplier;

/// Microseconds between two recovery steps.
const EVERY_US: u64 = 2_000_000;
/// Microseconds for which the recovery continues after enough space is free. Too short: the disk is full again at once.
/// Too long: a large state with many writes is merged all the time.
const KEEP_RECOVERING_US: u64 = 30_000_000;

/// State of the recovery of disk space.
#[derive(Debug, Default)]
pub(super) struct DiskSpaceRecovery {
    is_short: bool,
    next_us: u64,
    until_us: u64,
    /// Last index whose effects are on disk in the state, so that the log is not needed up to there.
    pub(super) durable: u64,
    /// Upper bound on the disk space that writes have used since the last measurement, in bytes.
    pub(super) written_bytes: u64,
    pub(super) reports: SpaceReports,
}

impl RaftDriver {
    /// Does one recovery step, if space is low and a step is due.
    pub(super) fn recover_disk_space(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        let is_short = self.is_short(now);
        if !is_short && !self.disk_space.is_short || is_short && now.mono_us < self.disk_space.next_us {
            return;
        }
        self.disk_space.is_short = is_short;
        self.disk_space.next_us = now.mono_us + EVERY_US;
        self.replica.keep_minimal_log(is_short);
        outputs.push(CoreOutput::RecoverDiskSpace { is_short });
        if is_short {
            // The snapshot is deleted unless a member is reading it. A member that needs a snapshot later gets a newer
            // one.
            self.replica.withdraw_snapshot();
            self.to_applier.push(ToApplier::WriteBehind);
            if !self.replica.is_installing() {
                self.fatal = self.replica.durable_to(self.disk_space.durable).err().or(self.fatal.take());
            }
        }
    }

    /// Returns true if this member lacks space for writes, or did so until recently.
    fn is_short(&mut self, now: Now) -> bool {
        if self.is_full() {
            self.disk_space.until_us = now.mono_us + KEEP_RECOVERING_US;
        }
        now.mono_us < self.disk_space.until_us
    }

    /// Free disk space in bytes, without the space that writes may have used since the last measurement.
    pub(super) fn disk_left_now(&self) -> u64 {
        self.disk_left.saturating_sub(self.disk_space.written_bytes)
    }
}
