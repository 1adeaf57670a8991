//! Work of the driver at each tick.

use super::RaftDriver;
use super::admin_requests::promotion;
use crate::core::io::{CoreInput, Now};
use crate::core::messages::ToApplier;

impl RaftDriver {
    pub(super) fn tick(&mut self, now: Now) {
        // A member that waits must not elect itself, but must notice that its leader is gone.
        let would_campaign = self.introductions.accusations.must_wait() && self.leader_term.leader.get() == 0;
        if !self.introductions.are_awaited() && !would_campaign {
            self.replica.tick();
        }
        self.repeat_introductions(now);
        self.watch_commits(now);
        self.follow_leader_changes(now);
        self.age_marks(now);
        self.watch_leader(now);
        self.reset_message_count();
        self.note_tick_delay(now);
        self.exchange_space_reports(now);
        self.note_commit_index(now);
        self.hand_over_for_shutdown(now);
        self.refuse_writes_if_log_is_exhausted();
        self.expire_requests(now);
        if self.leads() {
            // Sessions expire only while a quorum responds, so the leader requests a confirmation at every tick.
            self.read_index.request_round();
            let answer = self.admin_queue.tick(now.mono_us);
            self.send_admin_responses(answer);
            self.do_site_duties(now);
            self.seek_successor_if_halted(now);
            if !self.is_between_timelines() {
                self.promote_learners();
                self.forget_invitations(now);
                self.levels.due = true;
            }
        } else if let Some(sent) = self.overdue_forward(now) {
            self.forward_again(sent);
        }
        self.to_applier.push(ToApplier::Input(CoreInput::Tick));
    }

    /// Refuses requests whose deadline has passed, and marks others for sending again. Does not need the replica.
    pub(super) fn expire_requests(&mut self, now: Now) {
        let leader = self.leader_term.leader;
        let since_us = now.mono_us.saturating_sub(self.options.election_us());
        self.read_index.give_up(self.leader_term, since_us);
        self.keep_alives.take_back(self.leader_term, since_us);
        let mut refused = self.writes.expire(now.mono_us, leader);
        refused.extend(self.read_index.expire(now.mono_us, leader));
        refused.extend(self.keep_alives.expire(now.mono_us, leader));
        self.refuse(refused);
        let mut settled = self.admin_requests.settle_after_new_leader(self.leader_term, now.mono_us);
        settled.extend(self.admin_requests.expire(now.mono_us));
        self.finish_admin_requests(settled);
        self.admin_requests.retry_sent_back();
    }

    /// Returns the oldest forward, if it was sent more than half an election timeout ago and is not known to be
    /// applied.
    fn overdue_forward(&mut self, now: Now) -> Option<super::forward::SentForward> {
        let since_us = now.mono_us.saturating_sub(self.options.election_us() / 2);
        self.sender.overdue(self.leader_term.term, since_us, now.mono_us)
    }

    fn promote_learners(&mut self) {
        if !self.admin_queue.is_idle() {
            return;
        }
        let caught_up = self.replica.caught_up_learners();
        if let Some(learner) = self.admin_queue.to_promote(caught_up, &self.cluster) {
            slog::info!(self.logger, "learner has caught up and becomes a voter"; "learner" => %learner);
            // No member waits for a response. After a refusal, the next tick tries again.
            self.admin_queue.add(None, promotion(learner));
        }
    }
}
