//! A state with keys and znodes of one size, and commands for it.

use bytes::Bytes;
use oarlock_state::machine::write_weight::{WriteWeighing, WriteWeight};
use oarlock_state::{Machine, MemoryView, View};
use oarlock_types::command::{CommandResult, KeyRange, KvOp, KvPut, KvTxn, OpenSession};
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, acl};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, LogEntry, Proposal, ProposalId, ReleaseLevel, SessionId, Term,
};
use std::ops::ControlFlow;

/// Owner of the keys below `/leased`.
pub const LEASE: SessionId = SessionId(1);
/// Owner of the znodes, whose paths begin with `/znode`.
pub const ZNODE_OWNER: SessionId = SessionId(2);

/// A machine with its records. As a view, it returns copies of them, like a store on disk.
#[derive(Clone)]
pub struct FilledState {
    pub machine: Machine,
    pub records: MemoryView,
}

impl View for FilledState {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.records.get(key).map(|value| Bytes::copy_from_slice(&value))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.records.scan(from, to, reverse, &mut |key, value| visit(key, &Bytes::copy_from_slice(value)));
    }
}

impl FilledState {
    /// Creates `count` records each below `/plain`, `/quota`, `/leased` and `/znode`.
    pub fn new(level: ReleaseLevel, count: usize, value_bytes: usize) -> Self {
        let records = MemoryView::default();
        let mut state = Self { machine: Machine::load(&records).expect("a fresh machine"), records };
        state.run(Command::RaiseReleaseLevel { level });
        for id in [LEASE, ZNODE_OWNER] {
            let open = OpenSession {
                id,
                secret: [0; 16],
                timeout_ms: 9_000,
                principal: String::new(),
                is_lease: false,
            };
            state.run(Command::OpenSession(open));
        }

        let value = Bytes::from(vec![b'v'; value_bytes]);
        for (prefix, owner) in [("/plain", SessionId(0)), ("/quota", SessionId(0)), ("/leased", LEASE)] {
            let put = |key| KvOp::Put(KvPut { key, value: value.clone(), owner, ..KvPut::default() });
            state.run(txn(names(prefix, count).map(put)));
        }
        state.run(multi(names("/znode", count).map(|path| ephemeral(path, value.clone()))));
        state
    }

    pub fn entry(&self, proposals: Vec<Proposal>) -> LogEntry {
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals };
        LogEntry { index: self.machine.applied().next(), term: Term(1), body }
    }

    pub fn propose(&mut self, proposal: Proposal) -> CommandResult {
        let entry = self.entry(vec![proposal]);
        let mut applied = self.machine.apply(&self.records, &entry);
        self.records.take(&applied);
        applied.outcomes.remove(0).1
    }

    pub fn run(&mut self, command: Command) {
        self.propose(proposal(command)).expect("it is accepted");
    }

    /// Weighs a proposal in short steps.
    pub fn weigh(&self, proposal: &Proposal) -> WriteWeight {
        let mut weighing = WriteWeighing::new(proposal);
        loop {
            if let Some(weight) = self.machine.continue_weighing(self, &mut weighing, &mut 100) {
                return weight;
            }
        }
    }
}

pub fn proposal(command: Command) -> Proposal {
    let id = ProposalId::default();
    Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller: Caller::Server, command }
}

pub fn names(prefix: &'static str, count: usize) -> impl Iterator<Item = Bytes> {
    (0..count).map(move |number| format!("{prefix}{number:030}").into())
}

pub fn txn(ops: impl IntoIterator<Item = KvOp>) -> Command {
    Command::Txn(KvTxn { then: ops.into_iter().collect(), ..KvTxn::default() })
}

pub fn multi(ops: impl Iterator<Item = TreeOp>) -> Command {
    Command::Tree(TreeOp::Multi(ops.collect()))
}

pub fn delete(prefix: &str, limit: u64) -> KvOp {
    KvOp::Delete { range: KeyRange::prefix(prefix.as_bytes()), want_previous: false, limit }
}

/// Creates a znode whose access list is not the open one, so that its events carry the list.
pub fn ephemeral(path: Bytes, data: Bytes) -> TreeOp {
    let kind = ZnodeKind::Ephemeral(ZNODE_OWNER);
    let acl = Bytes::from_static(acl::READ_ONLY);
    TreeOp::Create(CreateZnode { path, data, is_null: false, acl, kind, sequential: false, want_stat: false })
}
