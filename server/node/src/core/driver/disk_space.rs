//! Recovery of disk space while this member refuses writes. Before that, `runtime::space` uses milder means.
//!
//! Removing keys frees disk space only after three more steps: the removals are written from memory to the database,
//! the log before them is truncated, and the database merges its tables. Normally, further writes cause these steps.
//! While disk space is low, writes are refused, so the driver starts the steps itself.

use super::RaftDriver;
use super::space_reports::SpaceReports;
use crate::core::io::{CoreOutput, Now};
use crate::core::messages::ToApplier;
use crate::core::request::Refusal;
use crate::storage::LogRoom;
use oarlock_types::lock::LockOp;
use oarlock_types::{Command, MemberId};

/// Microseconds between two recovery steps.
const EVERY_US: u64 = 2_000_000;
/// Microseconds for which the recovery continues after enough space is free. Too short: the disk is full again at once.
/// Too long: a large state with many writes is merged all the time.
const KEEP_RECOVERING_US: u64 = 30_000_000;
/// The disk's reserve, divided by the part of it that requests for locks may use. Deletes need the rest.
const RESERVE_PER_LOCK_BYTE: u64 = 16;
/// Number of its own commands that a leader keeps while its log has no room.
const OWN_COMMANDS_MAX: usize = 256;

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
    /// The same, since this member or a majority has run out of space.
    written_while_full: u64,
    /// Full voters that this member has asked to lead, since its log has had no room.
    asked_to_lead: Vec<MemberId>,
    pub(super) reports: SpaceReports,
}

impl DiskSpaceRecovery {
    /// Counts an accepted write that takes up to this much disk space.
    pub(super) fn count_write(&mut self, bytes: u64) {
        self.written_bytes += bytes;
        self.written_while_full += bytes;
    }
}

impl RaftDriver {
    /// Does one recovery step, if space is low and a step is due.
    pub(super) fn recover_disk_space(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        if !self.is_full() && !self.disk_space.reports.is_majority_full {
            self.disk_space.written_while_full = 0;
            self.disk_space.asked_to_lead.clear();
        }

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

    /// Returns true if the log has refused entries, and the disk is still full.
    pub(super) fn is_log_exhausted(&self) -> bool {
        self.replica.log_room() == LogRoom::Exhausted
    }

    /// Returns true for a request for a lock that is accepted although disks are full. Such requests leave enough of the
    /// log for the sessions of the holders, and enough of the reserve for deletes.
    pub(super) fn is_affordable_lock_request(&self, command: &Command) -> bool {
        matches!(command, Command::Lock(LockOp::Acquire(_)))
            && self.state_bytes <= self.options.quota_bytes
            && self.replica.log_room() == LogRoom::Ample
            && self.disk_space.written_while_full < self.options.space_hard_bytes / RESERVE_PER_LOCK_BYTE
    }

    /// Returns true if this member accepts all writes although its disk is full, because the majority has room. It must
    /// store the writes of the other members anyway, so a refusal would save no space.
    ///
    /// Without room in its log, it could not apply a write, and so would never learn the outcome.
    pub(super) fn may_write_despite_full_disk(&self) -> bool {
        self.disk_space.reports.is_minority_confirmed
            && self.state_bytes <= self.options.quota_bytes
            && !self.is_log_exhausted()
    }

    /// Returns the refusal of a write for which this member's disk has no space.
    pub(super) fn full_disk_refusal(&self) -> Refusal {
        let own = self.cluster.members.iter().find(|member| member.node == self.options.node);
        let member = own.map_or_else(|| self.options.node.to_string(), |own| own.name.clone());
        let left_mib = self.disk_left_now() >> 20;

        // Clients try another member after this refusal, but not after `NoSpace`.
        if self.is_in_full_minority() {
            let reason = format!("member {member}'s disk has {left_mib} MiB left; try another member");
            return Refusal::NotProposed { reason };
        }
        Refusal::NoSpace { member, left_mib, reserve_mib: self.options.space_hard_bytes.div_ceil(1 << 20) }
    }

    /// Refuses the writes that were accepted before the log ran out of room, and would wait for their whole timeout.
    pub(super) fn refuse_writes_if_log_is_exhausted(&mut self) {
        if self.is_log_exhausted() {
            let refusal = self.full_disk_refusal();
            let refused = self.writes.refuse_unproposed(&refusal);
            self.refuse(refused);
        }
    }

    /// Returns false if this leader's own commands pile up for lack of space. The applier repeats those that matter.
    pub(super) fn has_room_for_own_command(&self) -> bool {
        self.own_commands.len() < OWN_COMMANDS_MAX || !self.is_log_exhausted()
    }

    /// Transfers the leadership if the log has no room, because the others may be able to go on.
    pub(super) fn hand_over_if_log_is_exhausted(&mut self) {
        if !self.is_log_exhausted() {
            return;
        }

        // A full voter may still have room in its log. It is asked only once, or elections would go on for ever.
        let mut voters: Vec<_> = self.voters_by_fullness().collect();
        voters.retain(|(is_full, voter)| !is_full || !self.disk_space.asked_to_lead.contains(voter));
        voters.sort();
        let successor = voters.into_iter().find(|(_, voter)| self.replica.transfer_leader(*voter).is_ok());
        if let Some((is_full, to)) = successor {
            slog::warn!(self.logger, "the disk is full, leadership is handed over"; "to" => %to);
            if is_full {
                self.disk_space.asked_to_lead.push(to);
            }
        }
    }

    /// Free disk space in bytes, without the space that writes may have used since the last measurement.
    pub(super) fn disk_left_now(&self) -> u64 {
        self.disk_left.saturating_sub(self.disk_space.written_bytes)
    }
}
