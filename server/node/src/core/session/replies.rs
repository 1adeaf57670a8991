//! The leader's decision whether a keep-alive may be answered: rule 2 of the [module](super).

use super::acks::{KeepAliveDecision, KeepAliveReplies};
use super::tracker::{LeaderDeadlines, Tracker, queue_touch};
use super::unapplied::{LeaderMoment, LogNotice};
use oarlock_state::planted;

impl Tracker {
    /// Reports a change of the log. Has no effect unless this member leads.
    pub fn note_log(&mut self, notice: LogNotice) {
        let Some(LeaderDeadlines { unapplied, .. }) = &mut self.leader else { return };
        match notice {
            LogNotice::Proposed { index, proposed_us, effects } => {
                unapplied.proposed(index, proposed_us, effects)
            }
            LogNotice::Reached { last, committed } => {
                unapplied.last = last;
                while let Some(touch) = unapplied.take_committed(committed) {
                    for id in &touch.sessions {
                        if let Some(session) = self.sessions.get_mut(id) {
                            session.touch_committed(touch.proposed_us);
                        }
                    }
                }
            }
        }
    }

    /// Notes that all entries up to `applied` are applied, and returns the replies that can be sent now. Must be called
    /// in each round, before [`take_due`](Self::take_due).
    pub fn take_replies(&mut self, now_us: u64, applied: u64) -> Vec<KeepAliveReplies> {
        let fair_us = self.fair_us();
        let Some(LeaderDeadlines { acks, confirmed, touches, ready_us, unapplied, .. }) = &mut self.leader
        else {
            return Vec::new();
        };
        let (round, round_index) = *confirmed;
        unapplied.applied_to(applied, LeaderMoment { fair_us, round, last: unapplied.last.max(round_index) });
        if acks.is_empty() {
            return Vec::new();
        }

        let applied_round = if round_index <= applied { round } else { unapplied.settled_round() };
        acks.decide_all(|pending| {
            let has_given_up = pending.arrived_us + self.options.give_up_us < now_us;
            let wait = if has_given_up { KeepAliveDecision::Drop } else { KeepAliveDecision::Wait };

            // Negative answers and queries are linearizable reads: an unapplied entry may open the session.
            let read = |decision| if applied_round >= pending.round { decision } else { wait };
            let Some(session) = self.sessions.get_mut(&pending.session) else {
                return read(KeepAliveDecision::Answer(0));
            };
            if !pending.accessible.contains(&session.owner) {
                return read(KeepAliveDecision::Deny);
            }
            if pending.is_query {
                let left_us = session.due_us(ready_us.unwrap_or(fair_us)).saturating_sub(fair_us);
                return read(KeepAliveDecision::Answer((left_us / 1_000).max(1)));
            }

            let is_marked = unapplied.is_marked(pending.session) && !planted("touch_behind_close");
            let (touch_us, proven_round) = if session.is_expiring {
                // The expiry may not even be in the log yet. Only applying shows whether it takes effect.
                if planted("touch_behind_expiry") { (session.committed_us, round) } else { (None, 0) }
            } else if is_marked || ready_us.is_none() || planted("touch_waits_for_applying") {
                // An unapplied entry may end the session before a touch reaches it.
                (session.touched_us, applied_round)
            } else {
                // The session outlives every entry in the log, so a committed touch will find it.
                (session.committed_us, round)
            };

            // The touch must be strictly later: with equal microseconds, it may have been proposed before the arrival.
            let still_leads =
                proven_round >= pending.round || touch_us.is_some_and(|at| at > pending.arrived_us);
            if still_leads && session.covers(touch_us, pending.arrived_us) {
                return KeepAliveDecision::Answer(session.timeout_us / 1_000);
            }
            queue_touch(touches, pending.session, session, pending.arrived_us, now_us);
            wait
        })
    }
}
