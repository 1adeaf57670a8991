//! The founding of a state that was imported from etcd or ZooKeeper.

use super::{membership, sites};
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::view::{MemoryView, Mutation};
use bytes::Bytes;
use oarlock_types::command::ClusterMember;
use oarlock_types::ids::{Index, Term};
use oarlock_types::site::{SiteRecord, Timeline};

/// The counters of a state whose data was imported from another server, and that has no members yet.
#[derive(Debug)]
pub struct ImportedState(pub(crate) Counters);

impl ImportedState {
    /// The digest of the data.
    pub fn digest(&self) -> u128 {
        self.0.digest()
    }

    /// Returns the last records, which make the state that of a cluster after the entry `applied` of term 1.
    pub fn found(
        self,
        applied: Index,
        members: &[ClusterMember],
        conf_state: Bytes,
        cluster_id: u64,
    ) -> Vec<Mutation> {
        let empty = MemoryView::default();
        let mut overlay = EntryOverlay::new(&empty, Counters { applied, term: Term(1), ..self.0 });
        membership::store_founding_records(&mut overlay, members, conf_state, cluster_id);
        let anchor = Timeline::clear_of(self.0.revision);
        sites::store(&mut overlay, &SiteRecord { anchor, ..SiteRecord::default() });
        overlay.into_mutations()
    }
}
