//! Reports of members to the leader, and the lag and the covered revision that follow from them.

use crate::core::consensus::conf;
use crate::core::driver::RaftDriver;
use crate::core::io::Now;
use crate::core::request::RaftRole;
use crate::core::sites::{SitePosition, SiteProgress, SiteStatus};
use oarlock_proto::unstable::peer as pb;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::{SiteId, Timeline};
use oarlock_types::{MemberId, Revision};
use std::collections::BTreeSet;

/// The last report of a member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemberReport {
    pub(super) known: SitePosition,
    arrived_us: u64,
}

/// Progress of a majority of one site.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SiteLag {
    revision: Revision,
    /// Time up to which the site has every write, on this member's monotonic clock. It may be before the clock's start.
    complete_us: Option<i64>,
}

impl SiteLag {
    fn advance(&mut self, revision: Revision, complete_us: Option<i64>) {
        *self =
            Self { revision: self.revision.max(revision), complete_us: self.complete_us.max(complete_us) };
    }

    fn lag_us(&self, now: Now) -> Option<u64> {
        self.complete_us.map(|at_us| (now.mono_us as i64 - at_us).max(0) as u64)
    }
}

impl RaftDriver {
    /// Last position that this member has applied, and whose commit it would still know after a power cut.
    fn known_position(&self) -> SitePosition {
        if oarlock_state::planted("known_before_disk") {
            return self.sites.applied.newest();
        }
        self.sites.applied.up_to(self.replica.durable_commit())
    }

    /// Reports to the leader; on the leader, evaluates the reports.
    pub(super) fn report_site_progress(&mut self, now: Now) {
        let known = self.known_position();
        if self.leads() {
            self.sites.reports.insert(self.options.node, MemberReport { known, arrived_us: now.mono_us });
            self.evaluate_reports(now);
        } else if self.leader_term.leader.get() != 0 && self.pending_order().is_none() {
            let report = pb::KnownCommitted {
                sent_us: now.mono_us,
                boot: self.options.boot,
                index: known.index,
                revision: known.revision.get(),
                successor: self.successor().map_or(0, |successor| successor.0),
            };
            self.outgoing.push((self.leader_term.leader, Body::KnownCommitted(report)));
        }
    }

    /// Stores a member's report, and answers with the progress of all sites.
    pub(in crate::core::driver) fn receive_known_committed(
        &mut self,
        now: Now,
        from: MemberId,
        report: pb::KnownCommitted,
    ) {
        if report.successor != 0 && self.introductions.is_verified(from) {
            self.hear_of_successor(Timeline(report.successor));
        }
        if !self.leads() || !self.cluster.members.iter().any(|member| member.node == from) {
            return;
        }
        let known = SitePosition { index: report.index, revision: Revision(report.revision) };
        self.sites.reports.insert(from, MemberReport { known, arrived_us: now.mono_us });
        let covered = self.sites.covered;
        self.evaluate_reports(now);
        if covered != self.sites.covered {
            // Clients may wait for it.
            self.sites.has_new_status = true;
        }
        let lag = |(site, lag): (&SiteId, &SiteLag)| pb::sites_progress::Site {
            site: site.0.into(),
            revision: lag.revision.get(),
            lag_us: lag.lag_us(now),
        };
        let reply = pb::SitesProgress {
            sent_us: report.sent_us,
            boot: report.boot,
            revision: self.sites.leader_revision.get(),
            covered: self.sites.covered.get(),
            sites: self.sites.lags.iter().map(lag).collect(),
            silent: self.sites.silent.iter().map(|node| node.get()).collect(),
            keep_log_after: self.index_of_distant_learners(),
        };
        self.outgoing.push((from, Body::SitesProgress(reply)));
    }

    /// Takes over the leader's view of the sites. The reply is as old as this member's report at most, so the lag stays
    /// an upper bound without synchronized clocks.
    pub(in crate::core::driver) fn receive_sites_progress(&mut self, now: Now, reply: pb::SitesProgress) {
        if reply.boot != self.options.boot || self.leads() {
            return;
        }
        let sites = &mut self.sites;
        sites.leader_heard_us = Some(now.mono_us);
        sites.leader_revision = sites.leader_revision.max(Revision(reply.revision));
        sites.has_new_status |= sites.covered < Revision(reply.covered);
        sites.covered = sites.covered.max(Revision(reply.covered));
        sites.silent = reply.silent.into_iter().map(MemberId).collect();
        for site in reply.sites {
            let complete_us = site.lag_us.map(|lag_us| reply.sent_us as i64 - lag_us as i64);
            sites
                .lags
                .entry(SiteId(site.site as u8))
                .or_default()
                .advance(Revision(site.revision), complete_us);
        }
        let votes = self.leader_term.role != RaftRole::Learner;
        self.replica.keep_log_for_sites(if votes && sites.is_active {
            reply.keep_log_after
        } else {
            u64::MAX
        });
    }

    /// Computes the lag of each site and the covered revision, on the leader.
    fn evaluate_reports(&mut self, now: Now) {
        if self.applied_term != self.leader_term.term || self.pending_order().is_some() {
            return;
        }
        let newest = self.sites.applied.newest();
        self.sites.leader_heard_us = Some(now.mono_us);
        self.sites.leader_revision = newest.revision;
        self.sites.commit_times.add(self.replica.log_status().committed, now.mono_us);
        // Since a quorum last confirmed this leader, another one may have committed more.
        let confirmed_us = self.read_index.last.map(|last| last.began_us);
        let confirmed_us =
            confirmed_us.max(oarlock_state::planted("lag_without_quorum").then_some(now.mono_us));
        // The members that count are those in this leader's state, so nothing later may be called covered.
        let mut covered = newest;
        for site in self.sites_with_members() {
            let Some(known) = self.known_by_majority(site) else { continue };
            covered = covered.min(known);
            let complete_us = self.sites.commit_times.last_time_within(known.index).min(confirmed_us);
            let complete_us = complete_us.map(|at_us| at_us as i64);
            self.sites.lags.entry(site).or_default().advance(known.revision, complete_us);
        }
        self.sites.covered = self.sites.covered.max(covered.revision);
        self.sites.commit_times.forget_before(covered.index);
        let (reports, since_us) = (&self.sites.reports, self.sites.leads_since_us);
        let is_silent = |node: &MemberId| {
            let heard_us = reports.get(node).map_or(0, |report| report.arrived_us).max(since_us);
            now.mono_us > heard_us + self.options.election_us()
        };
        self.sites.silent = self.cluster.members.iter().map(|member| member.node).filter(is_silent).collect();
        if self.sites.is_active {
            self.replica.keep_log_for_sites(self.index_of_distant_learners());
        }
    }

    /// Index up to which all members of following sites have the log.
    fn index_of_distant_learners(&self) -> u64 {
        let distant = self.cluster.members.iter().filter(|member| member.site != self.cluster.sites.leading);
        distant.map(|member| self.reported_by(member.node).index).min().unwrap_or(u64::MAX)
    }

    pub(super) fn reported_by(&self, node: MemberId) -> SitePosition {
        self.sites.reports.get(&node).map(|report| report.known).unwrap_or_default()
    }

    fn sites_with_members(&self) -> BTreeSet<SiteId> {
        self.cluster.members.iter().map(|member| member.site).collect()
    }

    /// Last position that a majority of a site's counted members knows; `None` if no member counts.
    pub(super) fn known_by_majority(&self, site: SiteId) -> Option<SitePosition> {
        let counted = self
            .cluster
            .members
            .iter()
            .filter(|member| member.site == site && self.cluster.counts(member.node));
        let mut known: Vec<SitePosition> = counted.map(|member| self.reported_by(member.node)).collect();
        known.sort_unstable_by(|one, other| other.cmp(one));
        known.get(if oarlock_state::planted("covered_by_one") { 0 } else { known.len() / 2 }).copied()
    }

    /// Status of all sites, as this member knows it now.
    pub(in crate::core::driver) fn site_status(&self, now: Now) -> SiteStatus {
        let (newest, is_active) = (self.sites.applied.newest().revision, self.sites.is_active);
        let silent_us = self.sites.leader_heard_us.map(|at_us| now.mono_us.saturating_sub(at_us));
        let silent_us = if is_active { silent_us } else { (self.leader_term.leader.get() != 0).then_some(0) };
        let hears_leader = silent_us.is_some_and(|us| us < self.options.election_us());
        let progress = |site| self.site_progress(now, site, hears_leader);
        let sites: Vec<SiteProgress> = self.sites_with_members().into_iter().map(progress).collect();
        let counted = sites.iter().filter(|site| site.uncounted.len() < site.members);
        let own = self.cluster.members.iter().find(|member| member.node == self.options.node);
        SiteStatus {
            record: self.cluster.sites.clone(),
            own_site: own.map(|member| member.site).unwrap_or_default(),
            known: self.known_position(),
            covered: if is_active { self.sites.covered } else { newest },
            covered_lag_ms: counted.map(|site| site.lag_ms).try_fold(0, |most, lag| Some(lag?.max(most))),
            revision: self.sites.leader_revision.max(newest),
            leader_silent_ms: silent_us.map(|us| us / 1_000),
            order: self.pending_order().cloned(),
            begun_order: self
                .options
                .failover
                .clone()
                .filter(|order| order.timeline == self.cluster.sites.timeline),
            successor: self.successor(),
            told_timeline: None,
            is_paused: self.is_paused(),
            pause_left_ms: self.pause_left_ms(now),
            is_stranded: self.replica.is_stranded(),
            is_changing_voters: conf::is_joint(&self.cluster.conf_state).unwrap_or(false),
            sites,
        }
    }

    fn site_progress(&self, now: Now, site: SiteId, hears_leader: bool) -> SiteProgress {
        let members = || self.cluster.members.iter().filter(move |member| member.site == site);
        let is_silent =
            |member: &&ClusterMember| self.sites.is_active && self.sites.silent.contains(&member.node);
        let counted = || members().filter(|member| self.cluster.counts(member.node));
        let lag = self.sites.lags.get(&site).copied().unwrap_or_default();
        let (revision, lag_ms) = if self.sites.is_active {
            (lag.revision, lag.lag_us(now).map(|us| us.div_ceil(1_000)))
        } else {
            (self.sites.applied.newest().revision, Some(0))
        };
        SiteProgress {
            site,
            members: members().count(),
            silent: members().filter(is_silent).map(|member| member.node).collect(),
            uncounted: members()
                .filter(|member| !self.cluster.counts(member.node))
                .map(|member| member.node)
                .collect(),
            revision,
            lag_ms,
            is_reachable: hears_leader && 2 * counted().filter(is_silent).count() < counted().count(),
        }
    }
}
