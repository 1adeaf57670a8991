//! Reads the part of a state that etcd can hold, and counts the rest.

use crate::codec::event;
use crate::entry::overlay::EntryOverlay;
use crate::history::events;
use crate::keys::{self, Space};
use crate::machine::Machine;
use crate::view::{Mutation, View};
use crate::{lock, pool, session};
use oarlock_types::etcd_move::EtcdChange;
use oarlock_types::event::{Cause, Keyspace};
use oarlock_types::ids::SessionId;
use std::ops::ControlFlow;

/// Numbers of the objects in a state that etcd cannot hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForeignData {
    /// Znodes, without the built-in ones.
    pub znodes: u64,
    /// Locks, semaphores and elections.
    pub locks: u64,
    /// Shard pools.
    pub pools: u64,
    /// Sessions that are no leases.
    pub sessions: u64,
    /// Keys that end with these sessions.
    pub keys_of_sessions: u64,
    /// Quotas.
    pub quotas: u64,
}

impl ForeignData {
    /// Counts the objects.
    pub fn of(machine: &Machine, view: &dyn View) -> Self {
        let sessions = sessions_without_leases(view);
        let key_spans = sessions.iter().map(|session| keys::attached_span(*session, Keyspace::Kv));
        Self {
            znodes: machine.tree_totals().znodes,
            locks: count(view, lock::LOCK_SPAN),
            pools: count(view, pool::POOL_SPAN),
            sessions: sessions.len() as u64,
            keys_of_sessions: key_spans.map(|(from, to)| count(view, (&from, &to))).sum(),
            quotas: count(view, keys::QUOTA_SPAN),
        }
    }
}

fn count(view: &dyn View, (from, to): (&[u8], &[u8])) -> u64 {
    let mut records = 0;
    view.scan(from, to, false, &mut |_, _| {
        records += 1;
        ControlFlow::Continue(())
    });
    records
}

fn sessions_without_leases(view: &dyn View) -> Vec<SessionId> {
    let mut sessions = Vec::new();
    session::visit_all(view, |session, record| {
        if !record.is_lease {
            sessions.push(session);
        }
    });
    sessions
}

/// Returns the mutations that end all sessions but leases. Their keys are deleted in new revisions, so that watches
/// learn of it. Load the machine anew afterwards.
pub fn end_sessions(machine: &Machine, view: &dyn View) -> Vec<Mutation> {
    let mut overlay = EntryOverlay::new(view, machine.counters);
    for session in sessions_without_leases(view) {
        session::end(&mut overlay, session, Cause::Admin);
    }
    overlay.into_mutations()
}

/// Visits the stored changes of keys in order, each with its position in its revision.
///
/// # Errors
/// The first error of `visit`.
pub fn visit_changes<E>(
    view: &dyn View,
    mut visit: impl FnMut(EtcdChange, u32) -> Result<(), E>,
) -> Result<(), E> {
    crate::view::try_scan(view, Space::History, |full, record| {
        let (revision, sub) = events::position(full);
        let event = event::decode(revision, sub, record);
        if event.keyspace != Keyspace::Kv {
            return Ok(());
        }
        let key = event.key.clone();
        visit(event.into_key_value().map_or(EtcdChange::Delete { key, revision }, EtcdChange::Put), sub)
    })
}
