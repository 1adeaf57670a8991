//! Measures how log entries are applied to the state.
//!
//! `apply` itself does not change the state, so the same entry can be applied any number of times.

use super::{COUNT, KEYS, Run, key, keys, proposal, put, write};
use bytes::Bytes;
use oarlock_state::{AppliedEntry, Machine, MemoryView};
use oarlock_types::command::{Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvPut, KvTxn, OpenSession};
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::{Command, EntryBody, EntryStamp, LogEntry, Proposal, RequestId, SessionId, Term};
use std::hint::black_box;

/// A state with keys and sessions.
pub(super) struct MemoryState {
    pub(super) machine: Machine,
    pub(super) view: MemoryView,
}

impl MemoryState {
    /// Creates a state with all keys, and a session for each item of a run.
    pub(super) fn new() -> Self {
        let mut view = MemoryView::default();
        view.write(&Machine::bootstrap(&[], Bytes::new(), 1));
        let machine = Machine::load(&view).expect("a state that was just founded");
        let mut state = Self { machine, view };
        state.apply((0..KEYS).map(|number| write(put(key(number)))).map(proposal).collect());
        state.apply(sessions().map(open).map(proposal).collect());
        state
    }

    /// Applies these proposals, and keeps the result.
    pub(super) fn apply(&mut self, proposals: Vec<Proposal>) {
        let applied = self.machine.apply(&self.view, &self.entry(proposals));
        expect_success(&applied);
        self.view.take(&applied);
    }

    /// Returns a run that applies these proposals, and drops the result each time.
    fn repeat(self, proposals: impl Iterator<Item = Proposal>) -> Run {
        let entry = self.entry(proposals.collect());
        let applied = self.machine.clone().apply(&self.view, &entry);
        expect_success(&applied);
        assert!(applied.events.len() as u64 >= COUNT, "only {} events", applied.events.len());
        Box::new(move || {
            black_box(self.machine.clone().apply(&self.view, &entry));
        })
    }

    pub(super) fn entry(&self, proposals: Vec<Proposal>) -> LogEntry {
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals };
        LogEntry { index: self.machine.applied().next(), term: Term(1), body }
    }
}

/// Panics if a proposal was rejected. Rejections take less work, and would look like an improvement.
fn expect_success(applied: &AppliedEntry) {
    let refused = applied.outcomes.iter().find(|(_, outcome)| outcome.is_err());
    assert!(refused.is_none(), "{refused:?}");
}

fn sessions() -> impl Iterator<Item = SessionId> {
    (1..=COUNT).map(SessionId)
}

pub(super) fn open(id: SessionId) -> Command {
    let open =
        OpenSession { id, secret: [0; 16], timeout_ms: 10_000, principal: String::new(), is_lease: false };
    Command::OpenSession(open)
}

pub(super) fn puts() -> Run {
    MemoryState::new().repeat(keys().map(|key| proposal(write(put(key)))))
}

pub(super) fn exactly_once_puts() -> Run {
    let named = |(key, sequence)| {
        let request = RequestId { session: SessionId(1), sequence, acked_up_to: 0 };
        Proposal { request: Some(request), ..proposal(write(put(key))) }
    };
    MemoryState::new().repeat(keys().zip(1..).map(named))
}

pub(super) fn compare_and_sets() -> Run {
    let compare_and_set = |key: Bytes| {
        let range = KeyRange::Key(key.clone());
        let compare = Compare { range, target: CompareTarget::Version(1), op: CompareOp::Equal };
        let then = vec![KvOp::Put(put(key))];
        proposal(Command::Txn(KvTxn { compare: vec![compare], then, otherwise: Vec::new() }))
    };
    MemoryState::new().repeat(keys().map(compare_and_set))
}

/// Returns a proposal that acquires a lock, or waits for it in the queue.
pub(super) fn acquire(name: Bytes, claim: LockClaim) -> Proposal {
    let acquire = Acquire {
        locks: vec![LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive }],
        claim,
        wait: true,
        metadata: Bytes::new(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    };
    proposal(Command::Lock(LockOp::Acquire(acquire)))
}

pub(super) fn grants() -> Run {
    let grant = |(name, session)| acquire(name, LockClaim { session, request: 1 });
    MemoryState::new().repeat(keys().zip(sessions()).map(grant))
}

pub(super) fn expiries() -> Run {
    let mut state = MemoryState::new();
    let opened = state.machine.applied();
    let ephemeral = |(key, owner)| proposal(write(KvPut { owner, ..put(key) }));
    state.apply(keys().zip(sessions()).map(ephemeral).collect());
    let sessions = sessions().map(|session| (session, opened)).collect();
    state.repeat(std::iter::once(proposal(Command::ExpireSessions { sessions })))
}

/// Returns the next entry, which deletes all keys with one request.
pub(super) fn delete_all(machine: &Machine) -> LogEntry {
    let delete = KvOp::Delete { range: KeyRange::prefix(b""), want_previous: false, limit: 0 };
    let proposals = vec![proposal(Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() }))];
    let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals };
    LogEntry { index: machine.applied().next(), term: Term(1), body }
}
