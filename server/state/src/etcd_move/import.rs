//! Builds a state from etcd's database.

use super::{changes, leases};
use crate::auth::PortableUsers;
use crate::cluster::imported::ImportedState;
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::{Mutation, View, history_records};
use bytes::Bytes;
use oarlock_types::etcd_move::{EtcdChange, EtcdMove, UNLISTED_LEASE_MS};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::level::Gate;

/// Builder of a state with etcd's history, leases and users. It keeps no keys in memory: the caller begins with an empty
/// store, and writes the mutations of each call into it before the next call.
#[derive(Debug)]
pub struct EtcdImport {
    counters: Counters,
    /// Revision of the last change, and the number of changes in it so far.
    next: (Revision, u32),
}

impl EtcdImport {
    /// Begins a state with etcd's present and compacted revisions.
    pub fn new(revision: Revision, compacted: Revision) -> Self {
        let counters = Counters { revision, compacted, level: Gate::EtcdMove.level(), ..Counters::FRESH };
        Self { counters, next: (Revision(0), 0) }
    }

    /// Adds changes, in their order. A revision may continue in the next call. If etcd's compaction was unfinished, the
    /// members reclaim the rest.
    ///
    /// # Errors
    /// A sentence about the first change that cannot be stored.
    pub fn add_changes(&mut self, view: &dyn View, changes: &[EtcdChange]) -> Result<Vec<Mutation>, String> {
        let mut overlay = EntryOverlay::new(view, self.counters);
        for change in changes {
            let revision = change.revision();
            assert!(revision >= self.next.0, "changes come in the order of their revisions");
            let sub = if revision == self.next.0 { self.next.1 } else { 0 };
            changes::store(&mut overlay, change, sub)?;
            self.next = (revision, sub + 1);
        }
        Ok(self.take_mutations(overlay))
    }

    /// Adds leases, each with its time to live in milliseconds.
    pub fn add_leases(&mut self, view: &dyn View, leases: &[(SessionId, u64)]) -> Vec<Mutation> {
        let mut overlay = EntryOverlay::new(view, self.counters);
        leases.iter().for_each(|(session, ttl_ms)| leases::put(&mut overlay, *session, *ttl_ms));
        self.take_mutations(overlay)
    }

    /// Returns the leases that keys name, and that were not added. The caller must add these, too.
    pub fn unlisted_leases(view: &dyn View) -> Vec<(SessionId, u64)> {
        let owners = leases::owners(view).into_iter().map(|(session, _)| session);
        let missing = owners.filter(|session| view.get(&keys::session(*session)).is_none());
        missing.map(|session| (session, UNLISTED_LEASE_MS)).collect()
    }

    /// Adds the users. With `following`, the state stays closed to clients until that move ends.
    pub fn finish(
        mut self,
        view: &dyn View,
        users: &PortableUsers,
        following: Option<EtcdMove>,
    ) -> (Vec<Mutation>, ImportedState) {
        let mut overlay = EntryOverlay::new(view, self.counters);
        users.store(&mut overlay);
        overlay.put(Bytes::from_static(keys::UNUSED_IMPORT), Bytes::new());
        if let Some(progress) = following {
            super::store(&mut overlay, progress);
        }
        let mutations = self.take_mutations(overlay);

        // Zero stands for no time. That suits the events, because etcd stores none, but not a running cluster.
        (mutations, ImportedState(Counters { log_ms: 1, ..self.counters }))
    }

    fn take_mutations(&mut self, overlay: EntryOverlay<'_>) -> Vec<Mutation> {
        let mut finished = overlay.finish();
        self.counters = finished.counters;
        finished.mutations.extend(history_records(&finished.events));
        finished.mutations
    }
}
