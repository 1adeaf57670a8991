//! The memory that the end of each session needs for its keys and znodes.
//!
//! An end cannot be refused, so a session that is full takes no further keys or znodes. The sums are not part of the
//! state: a machine computes them when it is loaded, and follows each entry.

use super::{WriteWeighing, sizes};
use crate::keys::{self, Space};
use crate::machine::Machine;
use crate::view::{Mutation, View};
use bytes::Bytes;
use oarlock_types::command::{Command, KvOp, KvTxn, Rejection};
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, ZooKeeperOp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// Memory up to which a session is never full, in bytes.
const SMALL_BYTES: usize = 1 << 20;

/// Memory for the end of each session that has keys or znodes, in bytes.
#[derive(Clone, Debug, Default)]
pub(in crate::machine) struct SessionWeights {
    bytes: BTreeMap<SessionId, usize>,
    /// Sessions above [`SMALL_BYTES`].
    large: BTreeSet<SessionId>,
}

impl SessionWeights {
    pub(in crate::machine) fn load(view: &dyn View) -> Self {
        let mut weights = Self::default();
        view.scan(&Space::Attached.start(), &Space::Attached.end(), false, &mut |full, _| {
            weights.change(full, usize::saturating_add);
            ControlFlow::Continue(())
        });
        weights
    }

    /// Follows the mutations of an entry. An attachment has no value, so each of its mutations adds or removes it.
    pub(in crate::machine) fn apply(&mut self, mutations: &[Mutation]) {
        for mutation in mutations.iter().filter(|mutation| mutation.key[0] == Space::Attached.byte()) {
            match mutation.value {
                Some(_) => self.change(&mutation.key, usize::saturating_add),
                None => self.change(&mutation.key, usize::saturating_sub),
            }
        }
    }

    fn change(&mut self, full: &[u8], combine: fn(usize, usize) -> usize) {
        let (session, weight) = match keys::parse_attached(full) {
            Some((session, Keyspace::Kv, key)) => (session, sizes::attached_key(&key)),
            Some((session, Keyspace::Tree, path)) => (session, sizes::znode(&path)),
            Some((_, Keyspace::Lock | Keyspace::Pool, _)) | None => return,
        };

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

impl Machine {
    /// Lists the sessions whose end needs more memory than the allowance.
    pub fn full_sessions(&self, allowance: usize) -> Vec<SessionId> {
        let SessionWeights { bytes, large } = &self.session_weights;
        large.iter().copied().filter(|session| bytes[session] > allowance).collect()
    }

    /// Checks a write before it is proposed. Keys that a session has already may always be written.
    ///
    /// # Errors
    /// The command may attach a further key or znode to a full session.
    pub fn check_attachments(
        &self,
        view: &dyn View,
        command: &Command,
        allowance: usize,
    ) -> Result<(), Rejection> {
        for session in self.full_sessions(allowance) {
            let is_new = |key: &Bytes| view.get(&keys::attached(session, Keyspace::Kv, key)).is_none();
            if attaches(command, session, &is_new) {
                return Err(Rejection::of_full_session(self.session_weights.bytes[&session], allowance));
            }
        }
        Ok(())
    }
}

impl WriteWeighing {
    /// Returns true if a command may attach a key or znode to one of the sessions.
    pub fn may_attach(command: &Command, sessions: &[SessionId]) -> bool {
        sessions.iter().any(|session| attaches(command, *session, &|_| true))
    }
}

fn attaches(command: &Command, session: SessionId, is_new: &dyn Fn(&Bytes) -> bool) -> bool {
    match command {
        Command::Txn(txn) => attaches_key(txn, session, is_new),
        Command::Tree(op) | Command::ZooKeeper(ZooKeeperOp::Write { op, .. }) => attaches_znode(op, session),
        _ => false,
    }
}

fn attaches_key(txn: &KvTxn, session: SessionId, is_new: &dyn Fn(&Bytes) -> bool) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|op| match op {
        KvOp::Put(put) => put.owner == session && !put.keep_owner && is_new(&put.key),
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
