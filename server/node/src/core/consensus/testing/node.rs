//! Member of the simulated cluster: a replica, its log, and a state that is a list of lines.

use super::MemoryLog;
use crate::core::consensus::{
    RaftRole, Replica, ReplicaOptions, ReplicaStartError, SnapshotMeta, conf, finish_install,
};
use bytes::Bytes;
use oarlock_types::command::KvOp;
use oarlock_types::{Command, EntryBody, LogEntry, MemberId, Proposal};
use slog::{Discard, Logger, o};

/// The state: descriptions of all applied entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TestState {
    pub(super) applied: u64,
    pub(super) term: u64,
    pub(super) conf: Bytes,
    pub(super) lines: Vec<String>,
}

impl TestState {
    /// Applies an entry and returns its description.
    pub(super) fn apply(&mut self, entry: &LogEntry) -> String {
        assert_eq!(entry.index.get(), self.applied + 1, "entries are handed out in order, each once");
        self.applied = entry.index.get();
        self.term = entry.term.get();
        let line = match &entry.body {
            EntryBody::Empty => "nothing".to_owned(),
            EntryBody::Proposals { proposals, .. } => {
                proposals.iter().map(describe).collect::<Vec<_>>().join(", ")
            }
            EntryBody::Membership(change) => {
                self.conf = change.conf_state.clone();
                let put: Vec<u64> = change.put.iter().map(|member| member.node.get()).collect();
                let remove: Vec<u64> = change.remove.iter().map(|node| node.get()).collect();
                format!("put {put:?} remove {remove:?}, now {}", describe_conf(&self.conf))
            }
        };
        self.lines.push(line.clone());
        line
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { index: self.applied, term: self.term, conf_state: self.conf.clone() }
    }
}

/// A member of the simulated cluster.
pub(super) struct TestMember {
    pub(super) id: MemberId,
    pub(super) log: MemoryLog,
    /// `None` while the member is down.
    pub(super) replica: Option<Replica>,
    pub(super) state: TestState,
    /// The state that survives a power failure.
    pub(super) durable: TestState,
    /// The snapshot that the durable state came from.
    pub(super) installed: Option<SnapshotMeta>,
    /// The snapshot that other members can get.
    pub(super) checkpoint: Option<TestState>,
    /// The last role, term, leader and removal that were reported.
    pub(super) reported: (RaftRole, u64, u64, bool),
    /// Number of entries that truncation keeps.
    pub(super) keep: u64,
    boots: u64,
    /// Contents of the original data directory.
    initial: TestState,
}

impl TestMember {
    pub(super) fn new(id: u64, base: (u64, u64), conf: Bytes) -> Self {
        let state = TestState { applied: base.0, term: base.1, conf, lines: Vec::new() };
        Self {
            id: MemberId(id),
            log: MemoryLog::new(base),
            replica: None,
            durable: state.clone(),
            initial: state.clone(),
            state,
            installed: None,
            checkpoint: None,
            reported: (RaftRole::Follower, base.1, 0, false),
            keep: 10_000,
            boots: 0,
        }
    }

    /// Starts from the durable state.
    pub(super) fn start(&mut self) -> Result<(), ReplicaStartError> {
        self.boots += 1;
        self.state = self.durable.clone();
        if let Some(installed) = &self.installed {
            finish_install(&mut self.log, installed)?;
        }
        let options = ReplicaOptions {
            seed: 1,
            boot: self.boots,
            applied: self.state.applied,
            conf_state: self.state.conf.clone(),
            catch_up_entries: self.keep,
            // A low limit, so that followers often need several rounds to get their entries.
            max_message_bytes: 600,
            ..ReplicaOptions::of(self.id)
        };
        oarlock_state::test_assertions::enable();
        self.replica = Some(Replica::new(options, Box::new(self.log.clone()), Logger::root(Discard, o!()))?);
        Ok(())
    }

    /// Replaces the disk with an empty one.
    pub(super) fn wipe(&mut self) {
        self.durable = self.initial.clone();
        self.installed = None;
        self.log = MemoryLog::new((self.initial.applied, self.initial.term));
    }

    /// Stops without warning.
    pub(super) fn crash(&mut self) {
        self.replica = None;
        self.log.cut_power();
    }
}

/// Lists the keys that a proposal puts.
fn describe(proposal: &Proposal) -> String {
    let Command::Txn(txn) = &proposal.command else { panic!("tests propose puts") };
    let [KvOp::Put(put)] = txn.then.as_slice() else { panic!("tests propose puts") };
    String::from_utf8_lossy(&put.key).into_owned()
}

pub(super) fn describe_conf(encoded: &Bytes) -> String {
    let conf = conf::decode(encoded).expect("replicas hand out what they encoded");
    let mut text = format!("voters {:?}", conf.voters);
    for (name, ids) in [
        ("old voters", conf.voters_outgoing),
        ("learners", conf.learners),
        ("learners next", conf.learners_next),
    ] {
        if !ids.is_empty() {
            text += &format!(" {name} {ids:?}");
        }
    }
    text
}
