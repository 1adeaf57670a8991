//! The memory that the end of each session needs for its keys, znodes and claims of locks.
//!
//! An end cannot be refused, so a session that is full takes no more of them. The sums are not part of the
//! state: a machine computes them when it is loaded, and follows each entry.

use super::{WriteWeighing, WriteWeight, sizes};
use crate::keys::{self, Space};
use crate::lock::{self, POSITION_SPAN};
use crate::machine::Machine;
use crate::view::{Mutation, View};
use bytes::Bytes;
use oarlock_types::command::{Command, KvOp, KvTxn, Rejection};
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::lock::{Acquire, LockOp};
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, ZooKeeperOp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// Memory up to which a session is never full, in bytes.
const SMALL_BYTES: usize = 1 << 20;

/// Memory for the end of each session that has something attached, in bytes.
#[derive(Clone, Debug, Default)]
pub(in crate::machine) struct SessionWeights {
    bytes: BTreeMap<SessionId, usize>,
    /// Sessions above [`SMALL_BYTES`].
    large: BTreeSet<SessionId>,
}

impl SessionWeights {
    pub(in crate::machine) fn load(view: &dyn View) -> Self {
        let mut weights = Self::default();
        for (from, to) in [(&Space::Attached.start()[..], &Space::Attached.end()[..]), POSITION_SPAN] {
            view.scan(from, to, false, &mut |full, _| {
                weights.change(full, usize::saturating_add);
                ControlFlow::Continue(())
            });
        }
        weights
    }

    /// Follows the mutations of an entry.
    pub(in crate::machine) fn apply(&mut self, mutations: &[Mutation]) {
        let spaces = [Space::Attached.byte(), Space::Locks.byte()];
        for mutation in mutations.iter().filter(|mutation| spaces.contains(&mutation.key[0])) {
            match mutation.value {
                Some(_) if mutation.creates => self.change(&mutation.key, usize::saturating_add),
                Some(_) => {}
                None => self.change(&mutation.key, usize::saturating_sub),
            }
        }
    }

    fn change(&mut self, full: &[u8], combine: fn(usize, usize) -> usize) {
        let Some((session, weight)) = weigh_record(full) else { return };
        let bytes = self.bytes.entry(session).or_default();
        *bytes = combine(*bytes, weight.memory_bytes);
        if *bytes > SMALL_BYTES {
            self.large.insert(session);
        } else {
            self.large.remove(&session);
        }
        if *bytes == 0 {
            self.bytes.remove(&session);
        }
    }
}

/// Returns the session and the weight of an attachment, or of a claim. A session can have many claims for one lock.
fn weigh_record(full: &[u8]) -> Option<(SessionId, WriteWeight)> {
    if full[0] == Space::Locks.byte() {
        return lock::parse_position(full).map(|(name, claim)| (claim.session, sizes::claim(&name)));
    }
    match keys::parse_attached(full)? {
        (session, Keyspace::Kv, key) => Some((session, sizes::attached_key(&key))),
        (session, Keyspace::Tree, path) => Some((session, sizes::znode(&path))),
        (_, Keyspace::Lock | Keyspace::Pool, _) => None,
    }
}

impl Machine {
    /// Lists the sessions whose end needs more memory than the allowance.
    pub fn full_sessions(&self, allowance: usize) -> Vec<SessionId> {
        let SessionWeights { bytes, large } = &self.session_weights;
        large.iter().copied().filter(|session| bytes[session] > allowance).collect()
    }

    /// Checks a write before it is proposed. A session may always repeat its claims, and write the keys that it has.
    ///
    /// # Errors
    /// The command may attach a further key, znode or claim to a full session.
    pub fn check_attachments(
        &self,
        view: &dyn View,
        command: &Command,
        allowance: usize,
    ) -> Result<(), Rejection> {
        for session in self.full_sessions(allowance) {
            if attaches(command, session, &|full| view.get(full).is_none()) {
                return Err(Rejection::of_full_session(self.session_weights.bytes[&session], allowance));
            }
        }
        Ok(())
    }
}

impl WriteWeighing {
    /// Returns true if a command may attach a key, znode or claim to one of the sessions.
    pub fn may_attach(command: &Command, sessions: &[SessionId]) -> bool {
        sessions.iter().any(|session| attaches(command, *session, &|_| true))
    }
}

/// Returns true if a command may add to a session. `is_new` gets the full key of the record that would be added.
fn attaches(command: &Command, session: SessionId, is_new: &dyn Fn(&Bytes) -> bool) -> bool {
    match command {
        Command::Txn(txn) => attaches_key(txn, session, is_new),
        Command::Tree(op) | Command::ZooKeeper(ZooKeeperOp::Write { op, .. }) => attaches_znode(op, session),
        Command::Lock(LockOp::Acquire(Acquire { locks, claim, .. })) => {
            claim.session == session && locks.iter().all(|spec| is_new(&lock::position(&spec.name, *claim)))
        }
        _ => false,
    }
}

fn attaches_key(txn: &KvTxn, session: SessionId, is_new: &dyn Fn(&Bytes) -> bool) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|op| match op {
        KvOp::Put(put) => {
            put.owner == session
                && !put.keep_owner
                && is_new(&keys::attached(session, Keyspace::Kv, &put.key))
        }
        KvOp::PutSequential { owner, .. } => *owner == session,
        KvOp::Txn(inner) => attaches_key(inner, session, is_new),
        KvOp::Range(_) | KvOp::Delete { .. } | KvOp::Update { .. } => false,
    })
}

fn attaches_znode(op: &TreeOp, session: SessionId) -> bool {
    match op {
        TreeOp::Create(CreateZnode { kind, .. }) => *kind == ZnodeKind::Ephemeral(session),
        TreeOp::Multi(ops) => ops.iter().any(|op| attaches_znode(op, session)),
        _ => false,
    }
}
