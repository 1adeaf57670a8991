//! The driver's work for several sites. A cluster with one site only ends the pause after a recovery.
//!
//! ```text
//! every 50 ms: member ──"I know up to here that the log is committed"──► leader ──lag and covered of all sites──► member
//! every 20 ms: leader ──entries──► learners at other sites
//! ```
//!
//! | file | holds |
//! | --- | --- |
//! | `progress` | the reports, and the status that follows from them |
//! | `history` | positions of the past, from which the durable position and the lag are read |
//! | `duties` | the leader's commands: count a member, begin a timeline, end its pause, stop after a successor |

mod duties;
mod history;
mod progress;

use super::RaftDriver;
use crate::core::io::{CoreOutput, Now};
use crate::core::request::{Consistency, MemberRequest, Refusal};
use crate::core::sites::{FailoverOrder, SitePosition, SiteStatus};
use crate::storage::StorageResult;
use duties::SiteDuties;
use history::{AppliedPositions, CommitTimes};
use oarlock_types::site::{SiteId, Timeline};
use oarlock_types::{Command, MemberId, Revision};
use progress::{MemberReport, SiteLag};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Microseconds between two reports of a member to the leader.
const REPORT_EVERY_US: u64 = 50_000;
/// Microseconds between two batches of entries for learners at other sites.
const BATCH_EVERY_US: u64 = 20_000;

/// State of a member for several sites. Times are microseconds on its monotonic clock.
#[derive(Debug, Default)]
pub(super) struct SiteTracker {
    /// The members are at several sites, one of them does not count yet, or this timeline has a successor.
    is_active: bool,
    /// The members or the sites have changed.
    has_new_view: bool,
    /// The status must be published before the next report is due.
    has_new_status: bool,
    next_report_us: u64,
    next_batch_us: u64,
    applied: AppliedPositions,
    /// A later timeline that this member has heard of.
    successor: Option<Timeline>,
    /// Time at which the leader last showed that it leads.
    leader_heard_us: Option<u64>,
    leader_revision: Revision,
    covered: Revision,
    lags: BTreeMap<SiteId, SiteLag>,
    /// Members that the leader does not hear.
    silent: Vec<MemberId>,
    /// Time at which this member became the leader.
    leads_since_us: u64,
    /// Last report of each member to a leadership of this one.
    reports: BTreeMap<MemberId, MemberReport>,
    commit_times: CommitTimes,
    /// The timeline that is paused, and the time since which this member has known that. It outlasts leaderships, or a
    /// site whose leader changes often would never end the pause.
    paused_since: Option<(Timeline, u64)>,
    duties: SiteDuties,
}

impl RaftDriver {
    /// The order that this member has taken, until its timeline has begun here.
    pub(super) fn pending_order(&self) -> Option<&FailoverOrder> {
        self.options.failover.as_ref().filter(|order| order.timeline > self.cluster.sites.timeline)
    }

    /// The later timeline because of which this one takes no more writes.
    fn successor(&self) -> Option<Timeline> {
        let timeline = self.pending_order().map_or(self.cluster.sites.timeline, |order| order.timeline);
        self.sites.successor.max(self.cluster.sites.succeeded_by).filter(|successor| *successor > timeline)
    }

    /// Returns true while the leader must neither confirm reads nor change the members: its timeline has not begun, or
    /// has ended.
    pub(super) fn is_between_timelines(&self) -> bool {
        self.pending_order().is_some() || self.successor().is_some()
    }

    fn is_paused(&self) -> bool {
        self.cluster.sites.is_paused() || self.pending_order().is_some()
    }

    /// Refuses requests that need a current state after another site has taken over, and promises to native sessions
    /// during the pause.
    pub(super) fn check_timeline(&self, request: &MemberRequest) -> Result<(), Refusal> {
        let needs_quorum = match request {
            MemberRequest::KeepAlive { .. } if self.is_paused() => {
                return Err(Refusal::NotProposed { reason: SiteStatus::KEEP_ALIVE_PAUSED.to_owned() });
            }
            MemberRequest::Read { consistency, .. } => *consistency != Consistency::Serializable,
            MemberRequest::Write(write) => !matches!(write.command, Command::PublishMember { .. }),
            MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
            | MemberRequest::SessionTimeLeft { .. }
            | MemberRequest::Admin(_) => true,
            MemberRequest::Watch(_)
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
            | MemberRequest::Znodes(_)
            | MemberRequest::Status => false,
        };
        if needs_quorum { self.check_successor() } else { Ok(()) }
    }

    /// Returns a refusal if another site has taken over.
    pub(super) fn check_successor(&self) -> Result<(), Refusal> {
        match self.successor() {
            Some(Timeline(by)) => Err(Refusal::TakenOver { by }),
            None => Ok(()),
        }
    }

    /// Records that another site has begun a later timeline.
    pub(super) fn hear_of_successor(&mut self, timeline: Timeline) {
        if Some(timeline) <= self.sites.successor || timeline <= self.cluster.sites.timeline {
            return;
        }
        slog::warn!(self.logger, "a later timeline has begun; this one takes no more writes"; "timeline" => timeline.0);
        self.sites.successor = Some(timeline);
        self.sites_changed();
    }

    /// Records the position that the applier has reached.
    pub(super) fn note_applied_position(&mut self, position: SitePosition) {
        self.sites.applied.add(position, self.replica.durable_commit());
    }

    /// Adapts to a new view of the cluster.
    pub(super) fn sites_changed(&mut self) {
        let (members, leading) = (&self.cluster.members, self.cluster.sites.leading);
        let is_spread = members.iter().any(|member| member.site != leading);
        let was_active = self.sites.is_active;
        let has_uncounted = members.iter().any(|member| !self.cluster.counts(member.node));
        self.sites.is_active = is_spread || has_uncounted || self.is_between_timelines();
        (self.sites.has_new_view, self.sites.has_new_status) = (true, true);
        self.sites.reports.retain(|node, _| members.iter().any(|member| member.node == *node));
        self.sites.duties.view_changed(&self.cluster.sites.counted);
        if self.sites.is_active != was_active {
            // Until the other sites have reported, they may need the whole log.
            self.replica.keep_log_for_sites(if was_active { u64::MAX } else { 0 });
        }
    }

    /// Forgets what this member did as a leader.
    pub(super) fn reset_site_duties(&mut self, now: Now) {
        self.sites.leads_since_us = now.mono_us;
        self.sites.duties = SiteDuties::default();
        self.sites.commit_times = CommitTimes::default();
        if oarlock_state::planted("pause_per_leader") {
            self.sites.paused_since = self.sites.paused_since.map(|(timeline, _)| (timeline, now.mono_us));
        }
    }

    /// Does the periodic work. Must be called in each round, and is cheap unless something is due.
    pub(super) fn work_on_sites(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) -> StorageResult<()> {
        if std::mem::take(&mut self.sites.has_new_view) {
            let timeline = self.cluster.sites.timeline;
            let earlier = self.sites.paused_since.filter(|(paused, _)| *paused == timeline);
            let since = earlier.unwrap_or((timeline, now.mono_us));
            self.sites.paused_since = self.cluster.sites.is_paused().then_some(since);
            let leading = self.cluster.sites.leading;
            let distant =
                self.cluster.members.iter().filter(|member| member.learner && member.site != leading);
            self.replica.set_distant_learners(&distant.map(|member| member.node).collect::<Vec<_>>());
        }
        let is_due = self.sites.is_active && now.mono_us >= self.sites.next_report_us;
        if is_due {
            self.sites.next_report_us = now.mono_us + REPORT_EVERY_US;
            self.replica.persist_commit()?;
            self.report_site_progress(now);
        }
        if now.mono_us >= self.sites.next_batch_us && self.replica.has_batch_for_distant() {
            self.sites.next_batch_us = now.mono_us + BATCH_EVERY_US;
            self.replica.send_batch_to_distant();
        }
        if std::mem::take(&mut self.sites.has_new_status) || is_due {
            outputs.push(CoreOutput::Sites(Arc::new(self.site_status(now))));
        }
        Ok(())
    }

    /// Time at which a round is needed even if no input arrives.
    pub(super) fn sites_want_round_us(&self) -> Option<u64> {
        let report = self.sites.is_active.then_some(self.sites.next_report_us);
        let batch = self.replica.has_batch_for_distant().then_some(self.sites.next_batch_us);
        report.into_iter().chain(batch).chain(self.sites.has_new_status.then_some(0)).min()
    }
}
