//! The *mark*: the highest index that a majority of the voters has applied. A member that lacks it sends its clients
//! away, because they would not hear of a revoked lock or a new leader.
//!
//! ```text
//! twice per election timeout:  member ──its applied index──► leader ──the mark, once a quorum has confirmed it──► member
//! while no answer comes:       member ──► all voters ──whether they get marks──► member
//! ```
//!
//! A member is *current* while it has applied a mark for which it asked within the last three election timeouts. The
//! rule only withholds confirmations of keep-alives, so no session lasts longer because of it. And lag alone puts at
//! most a minority out, because a majority has always applied the mark.
//!
//! While the majority lags itself, the leader answers zero. That time does not count against a member that lacks an
//! earlier mark, because no other member could take its clients.
//!
//! | file | holds |
//! | --- | --- |
//! | `applied_marks` | whether this member is current |
//! | `leader_mark` | how the leader finds the mark |

mod applied_marks;
mod leader_mark;

use super::RaftDriver;
use crate::core::availability::MemberFreshness;
use crate::core::io::Now;
use crate::core::request::Refusal;
use applied_marks::AppliedMarks;
use leader_mark::LeaderMark;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_proto::unstable::peer::mark_reply::Answer;
use oarlock_proto::unstable::peer::{MarkReply, MarkRequest};
use oarlock_types::{Gate, MemberId};
use std::collections::BTreeMap;

/// Election timeouts without a leader after which a member counts as leaderless. Opening all streams again costs more
/// than an election.
const LEADERLESS_TIMEOUTS: u64 = 3;

/// State of a member for marks. Times are microseconds on the clock of [`AppliedMarks`], unless they say otherwise.
#[derive(Debug)]
pub(super) struct Marks {
    own: AppliedMarks,
    leader: LeaderMark,
    /// Time of the last tick, on the monotonic clock.
    ticked_us: Option<u64>,
    /// Time until the next request.
    next_request_in_us: u64,
    /// Time for which no leader has been known.
    leaderless_us: u64,
    /// Arrival of the last mark from a leader.
    marked_us: Option<u64>,
    /// Arrival of the last reply of a voter that gets marks.
    vouched_us: Option<u64>,
    /// Last time at which this member was not current, and heard nothing of a leader.
    cut_off_us: Option<u64>,
    /// For each voter, the time of the last request to which it has replied that it has no leader.
    without_leader: BTreeMap<MemberId, u64>,
    /// The applying thread works on a heavy entry.
    is_applying_heavy_entry: bool,
    /// Time for which the leader's word still holds that the majority lags.
    majority_lags_for_us: u64,
    /// The result of the last judgement.
    freshness: MemberFreshness,
    /// Something has happened that may change `freshness`.
    is_judgement_due: bool,
}

impl Marks {
    pub(super) fn new(election_us: u64) -> Self {
        Self {
            own: AppliedMarks::new(election_us),
            leader: LeaderMark::new(election_us),
            ticked_us: None,
            next_request_in_us: 0,
            leaderless_us: 0,
            marked_us: None,
            vouched_us: None,
            cut_off_us: None,
            without_leader: BTreeMap::new(),
            is_applying_heavy_entry: false,
            majority_lags_for_us: 0,
            freshness: MemberFreshness::Current,
            is_judgement_due: false,
        }
    }

    /// Forgets what concerned the old leader. The next round asks the new one.
    pub(super) fn leader_changed(&mut self, leader: MemberId) {
        self.leader.clear();
        self.next_request_in_us = 0;
        self.is_judgement_due = true;
        if leader.get() != 0 {
            self.leaderless_us = 0;
        }
    }
}

impl RaftDriver {
    /// Says whether this member learns what happens in the cluster.
    pub fn freshness(&self) -> MemberFreshness {
        self.marks.freshness
    }

    /// Records whether the applying thread works on a heavy entry.
    pub fn note_heavy_entry(&mut self, is_applying: bool) {
        self.marks.is_applying_heavy_entry = is_applying;
    }

    /// Lets time pass. Must be called at each tick, also while a snapshot is installed.
    pub(super) fn age_marks(&mut self, now: Now) {
        // A stall counts only in part. It may have struck all members, and then nobody has missed anything.
        let marks = &mut self.marks;
        let ticked_us = marks.ticked_us.replace(now.mono_us).unwrap_or(now.mono_us);
        let step_us = now.mono_us.saturating_sub(ticked_us).min(self.options.election_us() / 2);

        if marks.is_applying_heavy_entry || marks.majority_lags_for_us > 0 {
            marks.own.pass_excused(step_us);
        } else {
            marks.own.pass(step_us);
        }
        marks.majority_lags_for_us = marks.majority_lags_for_us.saturating_sub(step_us);
        marks.next_request_in_us = marks.next_request_in_us.saturating_sub(step_us);
        if self.leader_term.leader.get() == 0 {
            marks.leaderless_us += step_us;
        }
        marks.leader.note_commit(now.mono_us, self.replica.committed_index());
        marks.is_judgement_due = true;
    }

    /// Asks for the mark, if that is due.
    pub(super) fn request_mark(&mut self, now: Now) {
        if self.marks.next_request_in_us > 0 {
            return;
        }
        self.marks.next_request_in_us = self.options.election_us() / 2;
        let asked_us = self.marks.own.now_us();
        let request = MarkRequest { asked_us, boot: self.options.boot, applied: self.applied };

        // The other voters tell a member that has lost its leader whether the cluster goes on without it.
        let leader = self.leader_term.leader;
        let mut receivers = vec![leader];
        if leader.get() == 0 || !self.is_recent(self.marks.marked_us) {
            receivers.extend(self.cluster.voters().filter(|voter| *voter != leader));
        }

        for to in receivers {
            if to == self.options.node {
                self.receive_mark_request(now, to, request);
            } else if to.get() != 0 && self.shares_gate(to, Gate::CurrentMembers) {
                self.outgoing.push((to, Body::MarkRequest(request)));
            }
        }
    }

    /// Processes a request for the mark. The sender may be this member.
    pub(super) fn receive_mark_request(&mut self, now: Now, from: MemberId, request: MarkRequest) {
        if !self.cluster.level.allows(Gate::CurrentMembers) {
            return;
        }

        if self.leads() {
            // A leader that has been replaced would give an old mark, so a quorum must confirm it first.
            let round = self.read_index.request_round();
            self.marks.leader.add_request(now.mono_us, from, request, round);
        } else {
            // A leader that gives no marks counts as none. It may hear nobody, and still delay the election.
            let has_leader = self.leader_term.leader.get() != 0 && self.is_recent(self.marks.marked_us);
            self.send_mark_reply(from, request, Answer::HasLeader(has_leader));
        }
    }

    /// Answers the requests that have waited for this confirmation of leadership.
    pub(super) fn answer_mark_requests(&mut self, round: u64) {
        let confirmed = self.marks.leader.take_confirmed(round);
        if confirmed.is_empty() {
            return;
        }

        self.marks.leader.note_applied(self.options.node, self.applied);
        let raised = if oarlock_state::planted("mark_is_commit") {
            Some(self.replica.committed_index())
        } else {
            self.marks.leader.applied_by_majority(self.cluster.voters())
        };
        let mark = raised.map_or(0, |index| self.marks.own.raise(index));
        for (to, request) in confirmed {
            self.send_mark_reply(to, request, Answer::Mark(mark));
        }
    }

    fn send_mark_reply(&mut self, to: MemberId, request: MarkRequest, answer: Answer) {
        let reply = MarkReply { asked_us: request.asked_us, boot: request.boot, answer: Some(answer) };
        if to == self.options.node {
            self.receive_mark_reply(to, reply);
        } else {
            self.outgoing.push((to, Body::MarkReply(reply)));
        }
    }

    /// Processes the reply of the leader or of another voter. The sender may be this member.
    pub(super) fn receive_mark_reply(&mut self, from: MemberId, reply: MarkReply) {
        // An earlier process of this member had another clock.
        if reply.boot != self.options.boot {
            return;
        }

        let now_us = self.marks.own.now_us();
        match reply.answer {
            Some(Answer::Mark(mark)) => {
                self.marks.marked_us = Some(now_us);
                self.marks.majority_lags_for_us = if mark == 0 { self.options.election_us() } else { 0 };
                self.marks.own.add(reply.asked_us, mark);
            }
            Some(Answer::HasLeader(true)) => self.marks.vouched_us = Some(now_us),
            Some(Answer::HasLeader(false)) => self.note_voter_without_leader(from, reply.asked_us),
            None => {}
        }
        self.marks.is_judgement_due = true;
    }

    /// Renews the known mark if a majority has no leader. Nothing is decided then, and no other member serves better.
    fn note_voter_without_leader(&mut self, voter: MemberId, asked_us: u64) {
        self.marks.without_leader.insert(voter, asked_us);
        let times = self.cluster.voters().map(|voter| self.marks.without_leader.get(&voter).copied());
        if let Some(asked_us) = reached_by_majority(times) {
            self.marks.own.add(asked_us, 0);
        }
    }

    /// Updates [`freshness`](Self::freshness), and refuses the keep-alives that wait if the member is not current.
    pub(super) fn judge_freshness(&mut self, now: Now) {
        // A member that is not current returns as soon as it has applied enough.
        if !std::mem::take(&mut self.marks.is_judgement_due) && self.marks.freshness.keeps_sessions() {
            return;
        }

        let freshness = self.find_freshness(now);
        let before = std::mem::replace(&mut self.marks.freshness, freshness);
        if freshness.keeps_sessions() == before.keeps_sessions() {
            return;
        }

        match self.check_current() {
            Ok(()) => slog::info!(self.logger, "this member serves sessions again"),
            Err(refusal) => {
                slog::warn!(self.logger, "this member is not current, and sends its clients to other members";
                    "is" => ?freshness, "applied" => self.applied, "mark" => self.marks.own.mark());
                let waiting = self.keep_alives.take_renewals_of_clients();
                self.refuse(waiting.into_iter().map(|origin| (origin, refusal.clone())));
            }
        }
    }

    fn find_freshness(&mut self, now: Now) -> MemberFreshness {
        // A member that lacks the entry that raised the level knows of it from its first mark.
        let has_rule = self.cluster.level.allows(Gate::CurrentMembers) || self.marks.marked_us.is_some();
        if !has_rule || self.cluster.is_only_voter(self.options.node) {
            self.marks.own.renew();
        }

        if self.marks.own.is_current(self.applied) {
            let is_leaderless = self.marks.leaderless_us >= LEADERLESS_TIMEOUTS * self.options.election_us();
            return if is_leaderless { MemberFreshness::Leaderless } else { MemberFreshness::Current };
        }

        // A learner keeps a leader that has stepped down, and goes on hearing its refusals.
        let leader = self.leader_term.leader;
        let has_stepped_down = self.is_recent(self.marks.without_leader.get(&leader).copied());

        // An installation drops the leader's messages, but the snapshot itself shows that the others went on.
        let is_leader_alive = self.is_installing()
            || (self.hears_leader(now) && !has_stepped_down)
            || self.is_recent(self.marks.marked_us)
            || self.is_recent(self.marks.vouched_us);
        if !is_leader_alive {
            self.marks.cut_off_us = Some(self.marks.own.now_us());
        }

        // A member that has just found a leader gets time for its first mark. Watches that have outlasted the outage must
        // not end when it is over.
        if !self.is_recent(self.marks.cut_off_us) {
            MemberFreshness::Behind
        } else if self.cluster.is_at_following_site(self.options.node) {
            MemberFreshness::SiteCutOff
        } else {
            MemberFreshness::CutOff
        }
    }

    /// Refuses a client's keep-alive if this member is not current.
    pub(super) fn check_current(&self) -> Result<(), Refusal> {
        if oarlock_state::planted("keep_alive_while_behind") {
            return Ok(());
        }
        self.marks.freshness.refusal().map_or(Ok(()), Err)
    }

    /// Returns true if this time is within the last election timeout.
    fn is_recent(&self, at_us: Option<u64>) -> bool {
        at_us.is_some_and(|at_us| self.marks.own.now_us() < at_us + self.options.election_us())
    }
}

/// Returns the highest number that a majority of the voters has reached. `None` stands for a voter without a number.
fn reached_by_majority(numbers: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    let mut numbers: Vec<Option<u64>> = numbers.collect();
    numbers.sort_unstable_by(|one, other| other.cmp(one));
    *numbers.get(numbers.len() / 2)?
}
