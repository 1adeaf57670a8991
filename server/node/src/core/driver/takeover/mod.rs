//! Takeover of the leadership from a leader that is slow or silent, long before the election timeout.
//!
//! ```text
//! the cluster is in use ──► followers ping the leader ──it is late──► they ping each other, too
//!    ──a majority is much faster──► they suspect it ──a majority suspects it──► the first of them campaigns
//! ```
//!
//! An idle cluster sends no pings while its heartbeats arrive in time. A takeover is an ordinary election, so a wrong
//! suspicion costs a change of the leader, and never a write.
//!
//! | file | holds |
//! | --- | --- |
//! | `follower` | when a follower sends pings, and when it campaigns |
//! | `election` | who campaigns if the first candidate does not win |
//! | `detector`, `response_times` | whether a follower suspects the leader |
//! | `patience`, `tick_delays` | the limits from which a leader counts as slow |
//! | `apply_lag` | which members should not become the leader now |
//! | `slow_disk` | when a leader gives up the leadership because of its own disk |
//! | `halt` | when a member stops applying, and who leads then |

mod apply_lag;
mod detector;
mod election;
mod follower;
mod halt;
mod patience;
mod response_times;
mod slow_disk;
mod tick_delays;

use super::RaftDriver;
use crate::core::io::Now;
use crate::core::messages::LeaderTerm;
use apply_lag::RecentCommits;
use detector::FailureDetector;
use election::TakeoverElection;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_proto::unstable::peer::{Ping, Pong};
use oarlock_types::MemberId;
use patience::Patience;
use std::collections::{BTreeMap, BTreeSet};

/// Number of messages from the leader between two ticks above which the cluster is in use. An idle leader sends two
/// in each of its own ticks.
const IDLE_MESSAGES_MAX: usize = 4;

/// State of a member for takeovers. Times are microseconds on its monotonic clock.
#[derive(Debug)]
pub(super) struct Takeover {
    /// Members whose programs answer pings.
    supports_pings: BTreeSet<MemberId>,
    patience: Patience,
    detector: FailureDetector,
    /// The last ping of each member, with the time of its arrival.
    received: BTreeMap<MemberId, (u64, Ping)>,
    /// Time until which the cluster counts as in use.
    in_use_until_us: u64,
    /// Time until which this member pings the leader because another follower has asked for its opinion.
    asked_until_us: u64,
    /// Time of the last message from the leader.
    leader_heard_us: u64,
    /// Number of messages from the leader since the last tick.
    leader_messages: usize,
    /// Time of the next ping to the leader; `None` while this member sends none.
    next_ping_us: Option<u64>,
    /// The other voters were pinged since the last ping to the leader.
    has_pinged_others: bool,
    /// Time at which the leader is judged again; `None` if only an input can change the result.
    next_check_us: Option<u64>,
    /// True while this member suspects the current leader.
    suspects: bool,
    /// Time since which this member is the first of a majority that suspects the leader.
    first_since_us: Option<u64>,
    /// The last leader that any member has suspected, and the time of that.
    suspected: Option<(LeaderTerm, u64)>,
    /// The takeover that has no winner yet.
    election: Option<TakeoverElection>,
    /// Term in which this member leads because an operator chose it.
    chosen_term: u64,
    /// Time since which committed entries wait for the disk of the state.
    state_waits_since_us: Option<u64>,
    commits: RecentCommits,
}

impl Takeover {
    pub(super) fn new(election_us: u64) -> Self {
        Self {
            supports_pings: BTreeSet::new(),
            patience: Patience::new(election_us),
            detector: FailureDetector::default(),
            received: BTreeMap::new(),
            in_use_until_us: 0,
            asked_until_us: 0,
            leader_heard_us: 0,
            leader_messages: 0,
            next_ping_us: None,
            has_pinged_others: false,
            next_check_us: None,
            suspects: false,
            first_since_us: None,
            suspected: None,
            election: None,
            chosen_term: 0,
            state_waits_since_us: None,
            commits: RecentCommits::default(),
        }
    }

    /// Records whether a member's program answers pings. A leader that does not is never suspected.
    pub(super) fn handshake(&mut self, node: MemberId, answers_pings: bool) {
        if answers_pings {
            self.supports_pings.insert(node);
        } else {
            self.supports_pings.remove(&node);
        }
    }

    /// Records that an operator has chosen this member as the leader of a term.
    pub(super) fn chosen_for(&mut self, term: u64) {
        self.chosen_term = term;
    }

    /// Time at which a round is needed even if no input arrives.
    pub(super) fn wants_round_us(&self) -> Option<u64> {
        self.next_check_us
    }

    /// Stops the pings, and forgets their results.
    fn stop_pinging(&mut self) {
        self.detector = FailureDetector::default();
        self.next_ping_us = None;
        self.next_check_us = None;
        self.suspects = false;
        self.first_since_us = None;
    }
}

impl RaftDriver {
    /// Records that clients use the cluster, so that they would feel a slow leader.
    pub(super) fn note_in_use(&mut self, now: Now) {
        self.takeover.in_use_until_us = now.mono_us + self.options.election_us();
    }

    /// Records a message of another member, other than a ping or its answer.
    pub(super) fn note_message(&mut self, now: Now, from: MemberId) {
        if from != self.leader_term.leader {
            return;
        }
        self.takeover.leader_heard_us = now.mono_us;
        self.takeover.leader_messages += 1;
        if self.takeover.leader_messages > IDLE_MESSAGES_MAX {
            self.note_in_use(now);
        }
    }

    /// Returns true if another member leads, and was heard within half an election timeout.
    pub(super) fn hears_leader(&self, now: Now) -> bool {
        let is_recent = now.mono_us < self.takeover.leader_heard_us + self.options.election_us() / 2;
        is_recent && self.leader_term.leader.get() != 0 && !self.leads()
    }

    /// Measures how late this tick is. Must be called at each tick.
    pub(super) fn note_tick_delay(&mut self, now: Now) {
        self.takeover.patience.note_tick(now.mono_us, self.options.tick_us());
    }

    /// Begins to count the leader's messages anew. Must be called at each tick.
    pub(super) fn reset_message_count(&mut self) {
        self.takeover.leader_messages = 0;
    }

    /// Answers a ping. On a follower, a ping means that another follower finds the leader late, so this one may have to
    /// measure the leader, too.
    pub(super) fn receive_ping(&mut self, now: Now, from: MemberId, ping: Ping) {
        let is_chosen = self.leads() && self.takeover.chosen_term == self.leader_term.term;
        // The runtime sets `busy_us` when the round has ended.
        self.outgoing.push((from, Body::Pong(Pong { sent_us: ping.sent_us, is_chosen, busy_us: 0 })));
        self.takeover.received.insert(from, (now.mono_us, ping));
        if ping.suspected_term == self.leader_term.term && self.leader_term.leader.get() != 0 {
            self.takeover.suspected = Some((self.leader_term, now.mono_us));
        }
        if ping.wants_opinion {
            self.takeover.asked_until_us = now.mono_us + self.options.election_us();
        }
        self.takeover.next_check_us = Some(now.mono_us);
    }

    pub(super) fn receive_pong(&mut self, now: Now, from: MemberId, pong: Pong) {
        self.takeover.detector.answered(from, pong, now.mono_us);
        if from == self.leader_term.leader {
            self.takeover.detector.is_leader_chosen = pong.is_chosen;
        }
        self.takeover.next_check_us = Some(now.mono_us);
    }

    /// Tells the member to which an operator moves the leadership that it was chosen.
    pub(super) fn announce_chosen_leader(&mut self) {
        let successor = self.replica.leadership().transferring;
        if let Some(to) = successor.filter(|to| self.takeover.supports_pings.contains(to)) {
            self.outgoing.push((to, Body::ChosenForTerm(self.leader_term.term + 1)));
        }
    }

    /// Forgets what was measured under the old leader. The end of a term whose leader was just suspected counts as a
    /// takeover.
    pub(super) fn reset_takeover(&mut self, now: Now) {
        let (takeover, current) = (&mut self.takeover, self.leader_term);
        takeover.stop_pinging();
        takeover.received.clear();
        takeover.leader_heard_us = now.mono_us;
        if let Some((old, at_us)) = takeover.suspected.take_if(|(old, _)| old.term < current.term)
            && now.mono_us < at_us + self.options.election_us()
        {
            takeover.patience.double(now.mono_us);
            takeover.election = Some(TakeoverElection::new(old.leader, now));
        }
    }
}
