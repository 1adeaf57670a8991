//! The follower's part of a takeover: it sends pings, tells the others of its suspicion, and campaigns.

use super::detector::Lateness;
use super::response_times::SAMPLES;
use crate::core::driver::RaftDriver;
use crate::core::io::Now;
use crate::core::request::RaftRole;
use oarlock_proto::unstable::peer::Ping;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_types::MemberId;

/// Number of ping intervals for which another member's suspicion counts. That member repeats it in each interval.
const SUSPICION_INTERVALS: u64 = 2;

impl RaftDriver {
    /// Does the follower's part of a takeover. Must be called in each round, and is cheap unless something is due.
    pub(in crate::core::driver) fn monitor_leader(&mut self, now: Now) {
        if let Some(election) = self.takeover.election {
            self.continue_election(now, election);
        } else if !self.should_ping(now) {
            self.takeover.stop_pinging();
        } else if self.takeover.next_check_us.is_none_or(|at_us| at_us <= now.mono_us) {
            self.check_leader(now);
        }
    }

    /// Time between two pings: 33 ms by default.
    pub(super) fn ping_interval_us(&self) -> u64 {
        self.options.election_us() / SAMPLES as u64
    }

    /// Returns true if clients use the cluster, or a heartbeat is missing.
    fn needs_quick_leader(&self, now: Now) -> bool {
        let heartbeat_due_us =
            self.takeover.leader_heard_us + self.options.tick_us() + self.ping_interval_us();
        now.mono_us < self.takeover.in_use_until_us || now.mono_us > heartbeat_due_us
    }

    /// Returns true if this member follows a leader that supports pings, and it or another follower needs the result.
    fn should_ping(&self, now: Now) -> bool {
        let takeover = &self.takeover;
        (self.needs_quick_leader(now) || now.mono_us < takeover.asked_until_us)
            && self.leader_term.role == RaftRole::Follower
            && self.stopping.is_none()
            && takeover.supports_pings.contains(&self.leader_term.leader)
    }

    /// Sends the pings that are due, judges the leader, and takes over if it is this member's turn.
    fn check_leader(&mut self, now: Now) {
        let (leader, now_us) = (self.leader_term.leader, now.mono_us);
        let successors = self.replica.successors_of(leader);
        let lateness = self.takeover.detector.lateness(leader, &self.takeover.patience, now_us);
        let reason = lateness.iter().copied().find(|late| self.is_majority_faster(now, &successors, *late));
        let suspicion_changed =
            std::mem::replace(&mut self.takeover.suspects, reason.is_some()) != reason.is_some();
        if suspicion_changed || self.takeover.next_ping_us.is_none_or(|at_us| at_us <= now_us) {
            self.takeover.next_ping_us = Some(now_us + self.ping_interval_us());
            self.takeover.has_pinged_others = false;
            self.ping(now, leader);
        }
        if (suspicion_changed || !lateness.is_empty()) && !self.takeover.has_pinged_others {
            self.takeover.has_pinged_others = true;
            successors.iter().for_each(|voter| self.ping(now, *voter));
        }
        let overdue_us = self.takeover.detector.overdue_at_us(leader, &self.takeover.patience, now_us);
        let due = self.takeover.next_ping_us.into_iter().chain(overdue_us.filter(|at_us| *at_us > now_us));
        self.takeover.next_check_us = due.min();
        if let Some(reason) = reason {
            self.takeover.suspected = Some((self.leader_term, now_us));
            self.take_over_if_first(now, &successors, reason);
        } else {
            self.takeover.first_since_us = None;
        }
    }

    /// Pings another member, if its program answers pings.
    pub(super) fn ping(&mut self, now: Now, to: MemberId) {
        if to == self.options.node || !self.takeover.supports_pings.contains(&to) {
            return;
        }
        self.takeover.detector.sent(to, now.mono_us);
        let ping = Ping {
            sent_us: now.mono_us,
            suspected_term: if self.takeover.suspects { self.leader_term.term } else { 0 },
            wants_opinion: self.needs_quick_leader(now),
            state_waits: self.takeover.state_waits_since_us.is_some() || self.has_overdue_entries(),
        };
        self.outgoing.push((to, Body::Ping(ping)));
    }

    /// Returns whether this member and the voters that answer it much faster than the leader are a majority.
    fn is_majority_faster(&self, now: Now, successors: &[MemberId], lateness: Lateness) -> bool {
        let recent_us = now.mono_us.saturating_sub(self.options.election_us());
        let is_faster = |voter: &MemberId| {
            *voter == self.options.node || self.takeover.detector.is_faster(*voter, lateness, recent_us)
        };
        self.replica.is_majority(successors.iter().copied().filter(is_faster))
    }

    /// Campaigns if a majority suspects the leader, and this member is the first of them. If all of them campaigned,
    /// they would split the votes.
    fn take_over_if_first(&mut self, now: Now, successors: &[MemberId], reason: Lateness) {
        let (node, term) = (self.options.node, self.leader_term.term);
        let since_us = now.mono_us.saturating_sub(SUSPICION_INTERVALS * self.ping_interval_us());
        let suspects = |voter: &MemberId| {
            let last = self.takeover.received.get(voter);
            *voter == node
                || last.is_some_and(|(at_us, ping)| *at_us >= since_us && ping.suspected_term == term)
        };
        let suspecting = successors.iter().copied().filter(suspects);
        let is_majority =
            self.replica.is_majority(suspecting.clone()) || oarlock_state::planted("take_over_alone");
        if !is_majority || suspecting.clone().next() != Some(node) {
            self.takeover.first_since_us = None;
            return;
        }
        // Followers notice a slow leader at about the same time, so the suspicion of an earlier successor may be on its
        // way. That member would then campaign, too.
        let earlier = successors.iter().take_while(|voter| **voter != node).count() as u64;
        let first_since_us = *self.takeover.first_since_us.get_or_insert(now.mono_us);
        if now.mono_us < first_since_us + earlier * self.ping_interval_us() / 2 {
            return;
        }
        // A slow leader still answers keep-alives, and this member could not. A dead one is left to the election timeout.
        if self.has_overdue_entries() {
            return;
        }
        self.replica.take_over();
        if self.replica.leadership().term != term {
            slog::warn!(self.logger, "the leader is slow, this member takes over";
                "leader" => %self.leader_term.leader, "reason" => reason.describe());
        }
    }
}
