//! Introductions: members tell each other what they [remember](crate::core::peer_memory), before they take part in Raft.
//!
//! 1. A process takes no Raft message from a member until it has had that member's introduction. So a member that lost
//!    data stops before it answers anybody who knows that.
//! 2. After its start, a process takes no part in Raft until it has tried to reach every member, for at most a second. So
//!    it does not elect a leader with a member that knows little, while one that knows more is running.
//! 3. Only a proof stops a member. Everything else is an [accusation](super::accusations). A process that does not
//!    answer at its member's address may be a copy, so it proves nothing, and its entries are not remembered.
//! 4. A member listens to one that it does not know only while no known member leads it. It may have missed that
//!    member's addition. But a member that was added to a copy of the cluster must not take over the original.

use super::RaftDriver;
use super::accusations::Accusations;
use crate::core::consensus::Replica;
use crate::core::io::{CoreOutput, Now};
use crate::core::options::CoreOptions;
use crate::core::peer_memory::{DirectoryReport, PeerMemory, ReportEffect, Ruling, address_hash};
use crate::storage::StorageError;
use bytes::Bytes;
use oarlock_findings::{AccusationGround, IdentityConflict};
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_proto::unstable::peer::{self as pb, CallerStanding, introduction::Directory};
use oarlock_state::planted;
use oarlock_types::{Gate, MemberId, ReleaseLevel};
use std::collections::{BTreeMap, BTreeSet};

/// Microseconds after its start for which a process waits for the introductions of all members.
const WAIT_US: u64 = 1_000_000;
/// Microseconds between two reports of new entries.
const REPORT_EVERY_US: u64 = 2_000_000;
/// Limit on the Raft messages that wait for the introductions. Further ones are dropped, which Raft tolerates.
const HELD_MESSAGES_MAX: usize = 64;
/// Number of election timeouts without a known leader after which rule 4 admits unknown members.
const UNKNOWN_AFTER_ELECTIONS: u64 = 2;

/// Data that this member lacks, according to another member.
struct ReportedLoss {
    /// The other member's knowledge, as the end of a sentence.
    what: String,
    /// True if no copy of this member's directory can have caused the report.
    is_proven: bool,
}

/// A connected process that is not verified.
#[derive(Debug)]
struct UnverifiedCaller {
    standing: CallerStanding,
    /// Its last introduction, which is judged again when it is verified.
    introduction: Option<pb::Introduction>,
}

/// Progress of the introductions of this process. Times are microseconds on its monotonic clock.
#[derive(Debug)]
pub(super) struct Introductions {
    memory: PeerMemory,
    /// Hash of this process's peer URLs.
    address: u64,
    pub(super) accusations: Accusations,
    unverified: BTreeMap<MemberId, UnverifiedCaller>,
    /// True if the leader has sent a message since the last tick, or a majority has confirmed it.
    pub(super) has_heard_leader: bool,
    /// Time at which a known member last led this one.
    known_leader_us: Option<u64>,
    /// Change of the memory that is not passed on to the disk yet.
    unsaved: ReportEffect,
    /// Members whose introduction has arrived.
    introduced: BTreeSet<MemberId>,
    /// Members that could not be reached, or whose program knows no introductions.
    tried: BTreeSet<MemberId>,
    /// Raft messages that wait for rule 2; `None` once this process takes part in Raft.
    held: Option<Vec<(MemberId, Bytes)>>,
    started_us: Option<u64>,
    /// True if the transport has let a caller wait, who may be a witness.
    pub(super) has_delayed_caller: bool,
    /// Index in the last report to all members.
    reported_index: u64,
    next_report_us: u64,
}

impl Introductions {
    pub(super) fn new(options: &CoreOptions) -> Self {
        Self {
            memory: options.memory.clone(),
            address: address_hash(&options.peer_urls),
            accusations: Accusations::new(options.memory.accusations.clone()),
            unverified: BTreeMap::new(),
            has_heard_leader: false,
            known_leader_us: None,
            unsaved: ReportEffect::None,
            introduced: BTreeSet::new(),
            tried: BTreeSet::new(),
            held: Some(Vec::new()),
            started_us: None,
            has_delayed_caller: false,
            reported_index: 0,
            next_report_us: 0,
        }
    }

    /// Returns true until the members have had their chance to tell this process that it lost data.
    pub(super) fn are_awaited(&self) -> bool {
        self.held.is_some()
    }

    /// Records that a snapshot is about to replace the state. Returns the output that must precede that.
    pub(super) fn note_copy(&mut self) -> CoreOutput {
        self.memory.is_copy = true;
        CoreOutput::Remember { memory: Box::new(self.memory.clone()), is_urgent: true }
    }

    /// Records that other members have confirmed the state.
    pub(super) fn note_proven(&mut self) {
        self.memory.is_copy = false;
        if self.unsaved == ReportEffect::None {
            self.unsaved = ReportEffect::Progress;
        }
    }

    /// Returns whether the process whose messages arrive under this id answers at its member's address.
    pub(super) fn is_verified(&self, node: MemberId) -> bool {
        !self.unverified.contains_key(&node)
    }

    fn is_unknown(&self, node: MemberId) -> bool {
        self.unverified.get(&node).is_some_and(|caller| caller.standing == CallerStanding::Unknown)
    }

    /// Drops all that an unverified process has left behind, because it would count as the real member's.
    fn forget_unverified(&mut self, node: MemberId) {
        self.accusations.withdraw_unverified(node);
        self.introduced.remove(&node);
        if let Some(held) = &mut self.held {
            held.retain(|(from, _)| *from != node);
        }
    }

    pub(super) fn forget(&mut self, removed: MemberId) {
        self.memory.peers.remove(&removed.get());
    }
}

impl RaftDriver {
    /// Handles the result of an attempt to connect; `level` is `None` if it failed.
    pub(super) fn introduce_after_handshake(&mut self, node: MemberId, level: Option<ReleaseLevel>) {
        if level.is_some() && self.shares_gate(node, Gate::MemberChecks) {
            self.introduce(node, !self.introductions.introduced.contains(&node));
        } else {
            self.introductions.tried.insert(node);
        }
    }

    fn introduce(&mut self, to: MemberId, wants_reply: bool) {
        let remembered = self.introductions.memory.of(to);
        let introduction = pb::Introduction {
            own: Some(to_proto(self.own_directory())),
            remembered: remembered.map(to_proto),
            wants_reply,
            overruled: self.introductions.accusations.overruled(),
            applying_bytes: self.options.applying_bytes as u64,
        };
        self.outgoing.push((to, Body::Introduction(introduction)));
    }

    fn own_directory(&self) -> DirectoryReport {
        let (index, term) = self.replica.durable_committed_entry();
        DirectoryReport {
            id: self.introductions.memory.directory_id,
            index,
            term,
            address: self.introductions.address,
        }
    }

    /// Takes the transport's word on the process whose messages follow.
    pub(super) fn note_standing(&mut self, now: Now, from: MemberId, standing: i32) {
        let introductions = &mut self.introductions;
        let before = introductions.unverified.remove(&from);
        match CallerStanding::try_from(standing).unwrap_or(CallerStanding::Unverified) {
            CallerStanding::Gone if before.is_some() => return introductions.forget_unverified(from),
            CallerStanding::Gone => return,
            CallerStanding::Verified => {}
            standing @ (CallerStanding::Unverified | CallerStanding::Unknown) => {
                // The introduction of the real member must not count for a copy.
                introductions.introduced.remove(&from);
                introductions.unverified.insert(from, UnverifiedCaller { standing, introduction: None });
            }
        }
        if let Some(introduction) = before.and_then(|caller| caller.introduction) {
            self.receive_introduction(now, from, introduction);
        }
    }

    /// Stops this member if the introduction proves that it lost data. Otherwise remembers the sender.
    pub(super) fn receive_introduction(&mut self, now: Now, from: MemberId, introduction: pb::Introduction) {
        let Some(own) = introduction.own else { return };
        match introduction.remembered.and_then(|remembered| self.loss(from_proto(remembered))) {
            Some(loss) => self.judge_loss(now, from, loss),
            None => self.note_no_loss(from, own.id, &introduction.overruled),
        }
        if self.fatal.is_some() {
            return;
        }

        self.introductions.introduced.insert(from);
        if introduction.wants_reply {
            self.introduce(from, false);
        }

        let introductions = &mut self.introductions;
        let mut report = from_proto(own);
        if let Some(caller) = introductions.unverified.get_mut(&from) {
            // Its entries may be those of a copy. But it can vote, so its id is needed, which a copy shares.
            report = DirectoryReport { id: report.id, ..DirectoryReport::default() };
            caller.introduction = Some(introduction);
        }
        let effect = introductions.memory.note(from, report);
        if effect != ReportEffect::None && introductions.unsaved != ReportEffect::FirstMeeting {
            introductions.unsaved = effect;
        }
    }

    /// Compares this member's directory with what another member remembers of it.
    fn loss(&self, remembered: DirectoryReport) -> Option<ReportedLoss> {
        let DirectoryReport { id, index, term, address } = remembered;
        if planted("believe_empty_disk") {
            return None;
        }
        // A copy has the id of its original, so another id is a proof from any address.
        if id != self.introductions.memory.directory_id && !planted("directory_id_ignored") {
            let what = "knows this member with another data directory".to_owned();
            return Some(ReportedLoss { what, is_proven: true });
        }
        if self.replica.has_entry(index, term) || planted("position_ignored") {
            return None;
        }
        let what = format!("knows that this member had entry {index} of term {term} on its disk");
        Some(ReportedLoss { what, is_proven: address == self.introductions.address })
    }

    fn judge_loss(&mut self, now: Now, accuser: MemberId, loss: ReportedLoss) {
        let is_verified = self.introductions.is_verified(accuser);
        // A member that has lost data may also have lost the addition of its witnesses, and can never verify them.
        let is_witness =
            is_verified || self.introductions.is_unknown(accuser) || planted("believe_unverified");
        let is_proven = loss.is_proven && !planted("proof_ignored");

        if is_proven && is_witness {
            if self.introductions.accusations.accepts_loss(accuser) {
                return self.introductions.accusations.accept_proof(accuser);
            }
            let proof = format!("member {} {}", self.name_of(accuser), loss.what);
            self.fatal.get_or_insert(StorageError::DataLost(proof));
            return;
        }
        let ground = if is_verified { AccusationGround::OldData } else { AccusationGround::Unverified };
        self.introductions.accusations.hear(accuser, ground, now.mono_us);
    }

    /// Handles the introduction of a member that has nothing against this one.
    fn note_no_loss(&mut self, from: MemberId, directory_id: u64, overruled: &[u64]) {
        // A copy cannot speak for the member, and an emptied member has only forgotten its accusation.
        let has_its_directory =
            self.introductions.memory.of(from).is_none_or(|known| known.id == directory_id);
        if !self.introductions.is_verified(from) || !has_its_directory {
            return;
        }
        self.introductions.accusations.withdraw(from);

        // A learner outlives the loss of all voters, and would release them after a rightful recovery.
        let is_voter = self.cluster.members.iter().any(|member| member.node == from && !member.learner);
        // A new member knows no voters before its first snapshot, and has no old data to serve.
        let is_new = self.cluster.members.is_empty();
        if is_voter || is_new || planted("learner_releases") {
            self.introductions.accusations.release(overruled);
        }
    }

    /// Returns whether this member takes other messages than introductions from another one.
    pub(super) fn listens_to(&self, now: Now, from: MemberId) -> bool {
        let introductions = &self.introductions;
        if introductions.accusations.cuts_off(from) {
            return false;
        }
        if !introductions.is_unknown(from) {
            return true;
        }
        let since_us = introductions.known_leader_us.or(introductions.started_us).unwrap_or(now.mono_us);
        now.mono_us >= since_us + UNKNOWN_AFTER_ELECTIONS * self.options.election_us()
    }

    /// Passes a received snapshot on to the replica, unless a rule forbids it. The leader then sends it again.
    pub(super) fn receive_snapshot(&mut self, now: Now, message: Bytes) {
        let from = Replica::sender_of(&message);
        if !self.introductions.are_awaited() && self.listens_to(now, from) {
            let stepped = self.replica.step_staged(message);
            self.handle_step_result(now, from, stepped);
        }
    }

    /// Passes a Raft message on to the replica, unless rule 1 or 2 forbids it.
    pub(super) fn receive_raft(&mut self, now: Now, from: MemberId, message: Bytes) {
        if let Some(held) = &mut self.introductions.held {
            if held.len() < HELD_MESSAGES_MAX {
                held.push((from, message));
            }
            return;
        }
        if self.introductions.introduced.contains(&from) || !self.shares_gate(from, Gate::MemberChecks) {
            self.introductions.has_heard_leader |= from == self.leader_term.leader;
            let stepped = self.replica.step(message);
            self.handle_step_result(now, from, stepped);
        }
    }

    /// Notes whether this member has a leader. Must be called at each tick.
    pub(super) fn watch_leader(&mut self, now: Now) {
        let introductions = &mut self.introductions;
        let leader = self.leader_term.leader;
        let is_led = std::mem::take(&mut introductions.has_heard_leader) && leader.get() != 0;
        if is_led && !introductions.is_unknown(leader) {
            introductions.known_leader_us = Some(now.mono_us);
        }

        // An applied entry of the leader's term shows that a majority has confirmed it. Without one, it steps down.
        if is_led && self.applied_term == self.leader_term.term {
            introductions.accusations.note_leader(now.mono_us);
        } else {
            introductions.accusations.note_no_leader(now.mono_us);
        }
    }

    /// Returns the accusations that an operator must resolve.
    pub(super) fn conflicts(&self) -> Vec<IdentityConflict> {
        let mut conflicts = Vec::new();
        for (node, accusation) in self.introductions.accusations.iter() {
            let accuser = self.name_of(node);
            let ground = accusation.ground;
            match accusation.ruling {
                Ruling::Obeyed => {
                    let address = self.options.peer_urls.join(",");
                    conflicts.push(IdentityConflict::Waits { accuser, ground, address });
                }
                Ruling::Doubted | Ruling::Overruled if !self.cluster.removed.contains(&node) => {
                    conflicts.push(IdentityConflict::Overrules { accuser, ground });
                }
                Ruling::Doubted | Ruling::Overruled | Ruling::LossAccepted => {}
            }
        }
        conflicts
    }

    fn name_of(&self, node: MemberId) -> String {
        let member =
            self.cluster.members.iter().find(|member| member.node == node && !member.name.is_empty());
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    /// Repeats the introductions that had no reply, and reports new entries. Must be called at each tick.
    pub(super) fn repeat_introductions(&mut self, now: Now) {
        let index = self.own_directory().index;
        let is_report_due =
            now.mono_us >= self.introductions.next_report_us && index != self.introductions.reported_index;
        if is_report_due {
            self.introductions.reported_index = index;
            self.introductions.next_report_us = now.mono_us + REPORT_EVERY_US;
        }
        for node in self.connected_with(Gate::MemberChecks) {
            // A reply may withdraw an accusation, or release this member from it.
            let wants_reply = !self.introductions.introduced.contains(&node)
                || self.introductions.accusations.cuts_off(node);
            if is_report_due || wants_reply {
                self.introduce(node, wants_reply);
            }
        }
    }

    /// Ends the wait after the start when it is time, and has the memory saved. Must be called in each round, before
    /// other outputs: they may rely on a member that this one has just met.
    pub(super) fn work_on_introductions(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        if self.introductions.are_awaited() && self.has_tried_all_members(now) {
            for (from, message) in self.introductions.held.take().unwrap_or_default() {
                if self.listens_to(now, from) {
                    self.receive_raft(now, from, message);
                }
            }
        }

        let unsaved = std::mem::replace(&mut self.introductions.unsaved, ReportEffect::None);
        let accusations = self.introductions.accusations.to_store();
        let has_new_ruling = accusations != self.introductions.memory.accusations;
        if unsaved != ReportEffect::None || has_new_ruling {
            self.introductions.memory.accusations = accusations;
            let is_urgent = unsaved == ReportEffect::FirstMeeting || has_new_ruling;
            let memory = Box::new(self.introductions.memory.clone());
            outputs.push(CoreOutput::Remember { memory, is_urgent });
        }
    }

    fn has_tried_all_members(&mut self, now: Now) -> bool {
        let started_us = *self.introductions.started_us.get_or_insert(now.mono_us);
        let Introductions { introduced, tried, .. } = &self.introductions;
        let is_tried =
            |node: MemberId| node == self.options.node || introduced.contains(&node) || tried.contains(&node);

        // A member that has moved, this one or another, is admitted only after a second of silence at its old address.
        let own = self.cluster.members.iter().find(|member| member.node == self.options.node);
        let has_moved =
            own.is_some_and(|own| self.options.peer_urls.iter().any(|url| !own.peer_urls.contains(url)));
        let wait_us = if has_moved || self.introductions.has_delayed_caller { 2 * WAIT_US } else { WAIT_US };

        // The operator who has ordered a failover knows that the old voters are gone.
        self.pending_order().is_some()
            || planted("vote_before_handshakes")
            || now.mono_us >= started_us + wait_us
            || self.cluster.members.iter().all(|member| is_tried(member.node))
    }
}

fn to_proto(DirectoryReport { id, index, term, address }: DirectoryReport) -> Directory {
    Directory { id, index, term, address }
}

fn from_proto(Directory { id, index, term, address }: Directory) -> DirectoryReport {
    DirectoryReport { id, index, term, address }
}
