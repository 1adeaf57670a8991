//! Reactions to a new leader, and the administrative operations on the leader.

use super::RaftDriver;
use super::admin_queue::ClusterContext;
use crate::core::io::Now;
use crate::core::messages::{LeaderTerm, ToApplier};

/// Number of election timeouts after which the leader gives up a transfer of its leadership.
const MOVE_ELECTIONS: u64 = 2;

impl RaftDriver {
    /// Reacts to a new leader, term or role.
    pub(super) fn follow_leader_changes(&mut self, now: Now) {
        let leadership = self.replica.leadership();
        let leader_term =
            LeaderTerm { role: leadership.role, term: leadership.term, leader: leadership.leader };
        if leader_term == self.leader_term {
            return;
        }
        let was_leader = self.leads();
        let is_other_leader =
            (leader_term.term, leader_term.leader) != (self.leader_term.term, self.leader_term.leader);
        self.leader_term = leader_term;
        if was_leader && (!self.leads() || is_other_leader) {
            self.own_commands.clear();
            self.forwarded_writes.clear();
            let answers = self.admin_queue.end();
            self.send_admin_responses(answers);
        }
        self.reset_takeover(now);
        self.reset_site_duties(now);
        self.marks.leader_changed(leader_term.leader);
        self.read_index.give_up(leader_term, 0);
        self.keep_alives.take_back(leader_term, 0);
        self.to_applier.push(ToApplier::Leader(leader_term));
        self.update_write_latency();
    }

    /// Updates the latency of writes after a change of the leader, the voters or the network.
    pub(super) fn update_write_latency(&mut self) {
        let voters = self.cluster.voters();
        self.writes.set_latency(self.latencies.write_latency_us(self.leader_term.leader, voters));
    }

    pub(super) fn work_on_admin_queue(&mut self, now: Now) {
        if !self.leads() || self.is_between_timelines() {
            return;
        }
        let move_max_us = MOVE_ELECTIONS * self.options.election_us();
        let context = ClusterContext {
            members: &self.cluster.members,
            invitations: &self.cluster.invitations,
            sites: &self.cluster.sites,
            are_invitations_settled: self.knows_invitations(),
            now,
        };
        let was_moving = self.admin_queue.is_moving_leader();
        let answer = self.admin_queue.work(&mut self.replica, &context, move_max_us);
        if !was_moving && self.admin_queue.is_moving_leader() {
            self.announce_chosen_leader();
        }
        self.send_admin_responses(answer);
    }
}
