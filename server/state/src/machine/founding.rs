//! First states of new clusters: an empty one, and those that continue a saved state.

use super::Machine;
use super::first_revision::{self, RecoveryStart};
use super::refound::{self, RecoveryPlan};
use crate::cluster::membership;
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::view::{MemoryView, Mutation, View};
use bytes::Bytes;
use oarlock_types::command::ClusterMember;
use oarlock_types::ids::{Index, Term};

impl Machine {
    /// Returns the first records of a new cluster: applied index 1, term 1, revision 1. Equal arguments give equal
    /// records, so every founding member writes its own.
    pub fn bootstrap(members: &[ClusterMember], conf_state: Bytes, cluster_id: u64) -> Vec<Mutation> {
        let empty = MemoryView::default();
        let counters = Counters { applied: Index(1), term: Term(1), ..Counters::FRESH };
        let mut overlay = EntryOverlay::new(&empty, counters);
        membership::store_founding_records(&mut overlay, members, conf_state, cluster_id);
        overlay.into_mutations()
    }

    /// Returns the mutations that turn the state in `view` into the founding state of a new cluster, at the same
    /// applied index and term: other members, a much higher revision, no history. Load the machine anew
    /// afterwards. Equal states and arguments give equal mutations, so every founding member computes its own.
    pub fn refound(
        &self,
        view: &dyn View,
        members: &[ClusterMember],
        conf_state: Bytes,
        cluster_id: u64,
        plan: &RecoveryPlan,
    ) -> Vec<Mutation> {
        refound::refound(view, self.counters, members, conf_state, cluster_id, plan)
    }

    /// Counts the keys that [`refound`](Self::refound) removes with their sessions.
    pub fn count_keys_lost_in_restore(view: &dyn View) -> u64 {
        crate::session::count_keys_lost_in_restore(view)
    }

    /// Returns the pause, in milliseconds, that the holders and waiters in a state need after its recovery.
    pub fn needed_pause_ms(view: &dyn View) -> u64 {
        refound::needed_pause_ms(view)
    }

    /// Returns how this founding state begins if its first entry has this date, in milliseconds since 1970.
    pub fn recovery_start_at(&self, wall_ms: u64) -> RecoveryStart {
        first_revision::start_at(&self.counters, &self.sites, wall_ms)
    }

    /// Returns the mutations that remove secrets from a copy of the state that leaves the cluster: the key that signs
    /// login tokens. Empty if there is no key, or if the release level is too low for a cluster without one.
    pub fn without_secrets(&self, view: &dyn View) -> Vec<Mutation> {
        refound::without_secrets(view, self.counters)
    }

    /// Returns the digest that the state has [without its secrets](Self::without_secrets). Archives have no secrets, so
    /// a replayed state is compared with a member's by this digest.
    pub fn digest_without_secrets(&self) -> u128 {
        self.auth.digest_without_key(self.counters)
    }
}
