//! Reports by which members tell each other that they are short of space. A member with room sends none.
//!
//! Only a majority of the voters counts. One full disk must neither stop the others' writes nor cost their history.

use super::RaftDriver;
use crate::core::io::{Now, SpaceInput};
use crate::core::messages::ToApplier;
use crate::core::request::{SpaceStatus, SpaceUse};
use oarlock_proto::unstable::peer::{SpaceReport, envelope::Body};
use oarlock_types::{Gate, MemberId, Revision};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Microseconds after which an unchanged report is repeated.
const REPEAT_US: u64 = 1_000_000;
/// Microseconds for which a report is valid.
const VALID_US: u64 = 5 * REPEAT_US;
/// Microseconds within which members whose disks fill up together have all measured and reported that.
const ALL_REPORTED_US: u64 = 3 * REPEAT_US;
/// Microseconds for which the status shows an early compaction.
const EARLY_SHOWN_US: u64 = 3_600_000_000;

/// The members' shortages of space.
#[derive(Debug, Default)]
pub(super) struct SpaceReports {
    own_disk: Option<SpaceUse>,
    own_quota: Option<SpaceUse>,
    /// Latest reports with their times, including this member's.
    latest: BTreeMap<MemberId, (SpaceReport, u64)>,
    compacted_early: Option<(SpaceUse, u64)>,
    /// At the last tick, this member had room, and a majority of the voters had none.
    pub(super) is_majority_full: bool,
    /// Time since which this member has been full, while a majority of the voters has had room.
    minority_since_us: Option<u64>,
    /// At the last tick, that had lasted for [`ALL_REPORTED_US`].
    pub(super) is_minority_confirmed: bool,
}

impl SpaceReports {
    pub(super) fn note(&mut self, now: Now, from: MemberId, report: SpaceReport) {
        self.latest.insert(from, (report, now.mono_us));
    }
}

impl RaftDriver {
    pub(super) fn take_space_input(&mut self, now: Now, input: SpaceInput) {
        let reports = &mut self.disk_space.reports;
        match input {
            SpaceInput::DiskUse(usage) => reports.own_disk = usage,
            SpaceInput::QuotaUse(usage) => reports.own_quota = Some(usage),
            SpaceInput::CompactedEarly(shortage) => reports.compacted_early = Some((shortage, now.mono_us)),
            SpaceInput::Flush => self.to_applier.push(ToApplier::WriteBehind),
            SpaceInput::SnapshotExpired => self.replica.withdraw_snapshot(),
            SpaceInput::ReleaseLog if self.is_installing() => {}
            SpaceInput::ReleaseLog => {
                if let Err(error) = self.replica.release_log(self.disk_space.durable) {
                    self.fatal.get_or_insert(error);
                }
            }
        }
    }

    /// Sends this member's report if one is due, and forgets outdated ones.
    pub(super) fn exchange_space_reports(&mut self, now: Now) {
        let own = self.own_space_report();
        let reports = &mut self.disk_space.reports;
        let (sent, sent_us) = reports.latest.get(&self.options.node).copied().unwrap_or_default();
        reports.latest.retain(|_, (_, at_us)| now.mono_us < *at_us + VALID_US);
        reports.compacted_early.take_if(|(_, at_us)| now.mono_us >= *at_us + EARLY_SHOWN_US);

        let must_repeat = own != SpaceReport::default() && now.mono_us >= sent_us + REPEAT_US;
        if own != sent || must_repeat {
            reports.note(now, self.options.node, own);
            for member in self.connected_with(Gate::Lineage) {
                self.outgoing.push((member, Body::Space(own)));
            }
        }

        let full = self.voters_space().filter(|report| report.is_full).count();
        self.disk_space.reports.is_majority_full = !own.is_full && full > self.voters_space().count() / 2;

        let is_minority = self.is_in_full_minority();
        let reports = &mut self.disk_space.reports;
        reports.minority_since_us = is_minority.then(|| reports.minority_since_us.unwrap_or(now.mono_us));
        reports.is_minority_confirmed =
            reports.minority_since_us.is_some_and(|since_us| now.mono_us >= since_us + ALL_REPORTED_US);
    }

    /// Returns true if this member is full, and a majority of the voters has not reported the same.
    pub(super) fn is_in_full_minority(&self) -> bool {
        let others_with_room =
            self.voters_by_fullness().filter(|(is_full, voter)| !is_full && *voter != self.options.node);
        self.own_space_report().is_full && others_with_room.count() > self.voters_space().count() / 2
    }

    fn own_space_report(&self) -> SpaceReport {
        // The estimate of recent writes is too high, and only protects this member's own disk.
        let is_full = self.disk_left < self.options.space_hard_bytes
            || self.state_bytes > self.options.quota_bytes
            || self.is_log_exhausted();
        let reports = &self.disk_space.reports;
        let shortages =
            reports.own_disk.into_iter().chain(reports.own_quota).filter(|usage| usage.is_short());
        match shortages.max_by_key(|usage| usage.percent()) {
            Some(SpaceUse { used_bytes, limit_bytes, is_quota, compacted }) => {
                SpaceReport { is_full, used_bytes, limit_bytes, is_quota, compacted: compacted.get() }
            }
            None => SpaceReport { is_full, ..SpaceReport::default() },
        }
    }

    /// Returns one report for each voter. A silent voter counts as one with room.
    fn voters_space(&self) -> impl Iterator<Item = SpaceReport> {
        let latest = &self.disk_space.reports.latest;
        let voters = self.cluster.members.iter().filter(|member| !member.learner);
        voters.map(|voter| latest.get(&voter.node).map(|(report, _)| *report).unwrap_or_default())
    }

    /// Returns each voter, after whether it has reported that it is full.
    pub(super) fn voters_by_fullness(&self) -> impl Iterator<Item = (bool, MemberId)> {
        let voters = self.cluster.members.iter().filter(|member| !member.learner);
        self.voters_space().zip(voters).map(|(report, voter)| (report.is_full, voter.node))
    }

    /// Returns the driver's part of the status.
    pub(super) fn space_status(&self) -> SpaceStatus {
        let compacted_early = self.disk_space.reports.compacted_early.map(|(shortage, _)| shortage);
        SpaceStatus {
            shortage: self.majority_shortage(),
            compacted_early,
            writes_despite_full_disk: self.may_write_despite_full_disk(),
            ..SpaceStatus::default()
        }
    }

    fn majority_shortage(&self) -> Option<SpaceUse> {
        let usage = |SpaceReport { is_full: _, used_bytes, limit_bytes, is_quota, compacted }| SpaceUse {
            used_bytes,
            limit_bytes,
            is_quota,
            compacted: Revision(compacted),
        };
        let mut fullest: Vec<_> = self.voters_space().map(usage).collect();
        fullest.sort_by_key(|usage| Reverse(usage.percent()));
        fullest.truncate(fullest.len() / 2 + 1);

        // A member that has not reclaimed the last compaction may have room afterwards.
        let compacted = fullest.iter().map(|usage| usage.compacted).min()?;
        let mildest = fullest.pop()?;
        mildest.is_short().then_some(SpaceUse { compacted, ..mildest })
    }
}
