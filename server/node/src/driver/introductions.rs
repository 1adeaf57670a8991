//! Introductions: members tell each other what they [remember](crate::peer_memory), before they take part in Raft.
//!
//! 1. A process takes no Raft message from a member until it has had that member's introduction. So a member that lost
//!    data stops before it answers anybody who knows that.
//! 2. After its start, a process takes no part in Raft until it has tried to reach every voter, for at most a second. So
//!    it does not elect a leader with a member that knows little, while one that knows more is running.

use super::RaftDriver;
use crate::io::{CoreOutput, Now};
use crate::peer_memory::{DirectoryReport, PeerMemory, ReportEffect};
use crate::storage::StorageError;
use bytes::Bytes;
use oarlock_proto::internal::peer::envelope::Body;
use oarlock_proto::internal::peer::{self as pb, introduction::Directory};
use oarlock_state::planted;
use oarlock_types::{Gate, MemberId, ReleaseLevel};
use std::collections::BTreeSet;

/// Microseconds after its start for which a process waits for the introductions of all voters.
const WAIT_US: u64 = 1_000_000;
/// Microseconds between two reports of new entries.
const REPORT_EVERY_US: u64 = 2_000_000;
/// Limit on the Raft messages that wait for the introductions. Further ones are dropped, which Raft tolerates.
const HELD_MESSAGES_MAX: usize = 64;

/// Progress of the introductions of this process. Times are microseconds on its monotonic clock.
#[derive(Debug)]
pub(super) struct Introductions {
    memory: PeerMemory,
    /// Change of the memory that is not passed on to the disk yet.
    unsaved: ReportEffect,
    /// Members whose introduction has arrived.
    introduced: BTreeSet<MemberId>,
    /// Members that could not be reached, or whose program knows no introductions.
    tried: BTreeSet<MemberId>,
    /// Raft messages that wait for rule 2; `None` once this process takes part in Raft.
    held: Option<Vec<(MemberId, Bytes)>>,
    started_us: Option<u64>,
    /// Index in the last report to all members.
    reported_index: u64,
    next_report_us: u64,
}

impl Introductions {
    pub(super) fn new(memory: PeerMemory) -> Self {
        Self {
            memory,
            unsaved: ReportEffect::None,
            introduced: BTreeSet::new(),
            tried: BTreeSet::new(),
            held: Some(Vec::new()),
            started_us: None,
            reported_index: 0,
            next_report_us: 0,
        }
    }

    /// Returns true until the voters have had their chance to tell this process that it lost data.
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

    pub(super) fn forget(&mut self, removed: MemberId) {
        self.memory.peers.remove(&removed.get());
    }
}

impl RaftDriver {
    /// Handles the result of an attempt to connect; `level` is `None` if it failed.
    pub(super) fn introduce_after_handshake(&mut self, node: MemberId, level: Option<ReleaseLevel>) {
        if level.is_some() && self.shares_gate(node, Gate::MemberChecks) {
            self.introduce(node);
        } else {
            self.introductions.tried.insert(node);
        }
    }

    fn introduce(&mut self, to: MemberId) {
        let wants_reply = !self.introductions.introduced.contains(&to);
        let remembered = self.introductions.memory.of(to);
        let introduction = pb::Introduction {
            own: Some(to_proto(self.own_directory())),
            remembered: remembered.map(to_proto),
            wants_reply,
        };
        self.outgoing.push((to, Body::Introduction(introduction)));
    }

    fn own_directory(&self) -> DirectoryReport {
        let (index, term) = self.replica.durable_committed_entry();
        DirectoryReport { id: self.introductions.memory.directory_id, index, term }
    }

    /// Stops this member if the introduction proves that it lost data. Otherwise remembers the sender.
    pub(super) fn receive_introduction(&mut self, from: MemberId, introduction: pb::Introduction) {
        if let Some(what) = introduction.remembered.and_then(|remembered| self.loss(from_proto(remembered))) {
            let sender = self.cluster.members.iter().find(|member| member.node == from);
            let sender = sender.map_or_else(|| from.to_string(), |member| member.name.clone());
            self.fatal.get_or_insert(StorageError::DataLost(format!("member {sender} {what}")));
            return;
        }
        let Some(own) = introduction.own else { return };
        let introductions = &mut self.introductions;
        let effect = introductions.memory.note(from, from_proto(own));
        if effect != ReportEffect::None && introductions.unsaved != ReportEffect::FirstMeeting {
            introductions.unsaved = effect;
        }
        introductions.introduced.insert(from);
        if introduction.wants_reply {
            self.introduce(from);
        }
    }

    /// Compares this member's directory with what another member remembers of it. Returns what that member knows, if
    /// data was lost.
    fn loss(&self, remembered: DirectoryReport) -> Option<String> {
        let DirectoryReport { id, index, term } = remembered;
        if planted("believe_empty_disk") {
            return None;
        }
        if id != self.introductions.memory.directory_id && !planted("directory_id_ignored") {
            return Some("knows this member with another data directory".to_owned());
        }
        let has_entry = self.replica.has_entry(index, term) || planted("position_ignored");
        (!has_entry).then(|| format!("knows that this member had entry {index} of term {term} on its disk"))
    }

    /// Passes a Raft message on to the replica, unless one of the two rules forbids it.
    pub(super) fn receive_raft(&mut self, from: MemberId, message: Bytes) {
        if let Some(held) = &mut self.introductions.held {
            if held.len() < HELD_MESSAGES_MAX {
                held.push((from, message));
            }
            return;
        }
        if self.introductions.introduced.contains(&from) || !self.shares_gate(from, Gate::MemberChecks) {
            let stepped = self.replica.step(message);
            self.handle_step_result(stepped);
        }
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
            if is_report_due || !self.introductions.introduced.contains(&node) {
                self.introduce(node);
            }
        }
    }

    /// Ends the wait after the start when it is time, and has the memory saved. Must be called in each round, before
    /// other outputs: they may rely on a member that this one has just met.
    pub(super) fn work_on_introductions(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        if self.introductions.are_awaited() && self.has_tried_all_voters(now) {
            for (from, message) in self.introductions.held.take().unwrap_or_default() {
                self.receive_raft(from, message);
            }
        }
        let unsaved = std::mem::replace(&mut self.introductions.unsaved, ReportEffect::None);
        if unsaved != ReportEffect::None {
            let memory = Box::new(self.introductions.memory.clone());
            outputs.push(CoreOutput::Remember { memory, is_urgent: unsaved == ReportEffect::FirstMeeting });
        }
    }

    fn has_tried_all_voters(&mut self, now: Now) -> bool {
        let started_us = *self.introductions.started_us.get_or_insert(now.mono_us);
        let Introductions { introduced, tried, .. } = &self.introductions;
        let is_tried =
            |node: MemberId| node == self.options.node || introduced.contains(&node) || tried.contains(&node);
        let mut voters = self.cluster.members.iter().filter(|member| !member.learner);
        // The operator who has ordered a failover knows that the old voters are gone.
        self.pending_order().is_some()
            || planted("vote_before_handshakes")
            || now.mono_us >= started_us + WAIT_US
            || voters.all(|member| is_tried(member.node))
    }
}

fn to_proto(DirectoryReport { id, index, term }: DirectoryReport) -> Directory {
    Directory { id, index, term }
}

fn from_proto(Directory { id, index, term }: Directory) -> DirectoryReport {
    DirectoryReport { id, index, term }
}
