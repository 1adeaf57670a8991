//! The machine: applies committed entries to the state, and answers queries.
//!
//! | file | contents |
//! | --- | --- |
//! | `execution`, `execute`, `guard` | one entry; the order of checks for one proposal; fencing tokens |
//! | [`weight`], [`range_delete`] | the cost of an entry; large deletions, and their rejection before they are proposed |
//! | `read_limit` | the limit on the reads of an entry that is applied within a round |
//! | [`write_weight`] | cost, memory and reply of a write, before it is proposed |
//! | `query`, [`stepped_read`] | reads, and those that take several steps |
//! | `first_change` | the revision up to which a range has not changed |
//! | `founding`, `refound` | a new cluster: empty, founded from a saved state or by a single member that is left |
//! | `failover` | the first entry of a timeline |
//! | `check` | invariants |
//! | `subjects` | all subjects: how their operations are executed and their queries answered |
//!
//! The machine calls the subjects of the state, which do not know it: `auth`, then `quota`, `session`, then `kv`,
//! `cluster`, `tree`, `lock` and `pool`. All of them build on `history` (events) and `entry` (the changes of one entry
//! so far).

use crate::auth::access::Access;
use crate::auth::{self, AccessibleSessions, RequiredAccess};
use crate::cluster::{conditions, membership, sites};
use crate::entry::counters::{Counters, LoadError};
use crate::entry::digests::RecentDigests;
use crate::entry::overlay::EntryOverlay;
use crate::history::compaction;
use crate::keys;
use crate::kv::count_index::{CountIndex, CountIndexOptions};
use crate::kv::removal_scan::RemovalScan;
use crate::quota::Quotas;
use crate::view::{MemoryView, Mutation, View, first_key, history_records};
use bytes::Bytes;
use execution::EntryExecution;
pub use first_revision::RecoveryStart;
use oarlock_types::auth::{AuthRejection, Caller};
use oarlock_types::command::{
    ClusterConditions, ClusterMember, CommandResult, EntryBody, FreezeCause, Invitation, LogEntry, Query,
    QueryReply, Rejection,
};
use oarlock_types::event::{Event, SessionChange};
use oarlock_types::ids::{Index, ProposalId, Revision, Term};
use oarlock_types::level::ReleaseLevel;
use oarlock_types::quota::QuotaUsage;
use oarlock_types::site::SiteRecord;
use oarlock_types::tree::TreeTotals;
pub use refound::{LineageChoice, RecoveryKind, RecoveryPlan};
use std::sync::Arc;
pub use subjects::DEADLINES;
use write_weight::sessions::SessionWeights;

mod check;
mod execute;
mod execution;
mod failover;
mod first_change;
mod first_revision;
mod founding;
mod guard;
mod lineage;
mod query;
pub mod range_delete;
mod read_limit;
mod refound;
pub mod stepped_read;
mod subjects;
pub mod weight;
pub mod write_weight;

/// The replicated state's counters, and an index that counts its keys. Everything else is in the view.
///
/// Invariant: the counters agree with the view that the next call is given. So the caller must write all mutations of
/// an [`AppliedEntry`] before it applies the next entry or asks a query.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(crate) counters: Counters,
    digests: RecentDigests,
    reclaimed: compaction::ReclaimProgress,
    /// The compacted revision towards which reclaiming works.
    reclaim_mark: Revision,
    conf_state: Bytes,
    cluster_id: u64,
    auth: auth::AuthSettings,
    permission_indexes: auth::PermissionIndexCache,
    sites: Arc<SiteRecord>,
    freeze: Option<FreezeCause>,
    pub(crate) quotas: Quotas,
    pub(crate) count_index: CountIndex,
    session_weights: SessionWeights,
}

/// The result of one entry.
#[derive(Clone, Debug, PartialEq)]
pub struct AppliedEntry {
    /// The entry's index.
    pub index: Index,
    /// The reply or rejection of each proposal of the entry, in order.
    pub outcomes: Vec<(ProposalId, CommandResult)>,
    /// Changes for watches, in order. The history records follow from them: see [`crate::codec::event::history_record`]
    /// and [`crate::codec::event::version_record`].
    pub events: Vec<Event>,
    /// Access lists of the znodes in `events`, each with the position of its event, in order. Open lists are left out.
    pub acls: Vec<(usize, Bytes)>,
    /// Session changes for the deadlines that the leader keeps, in order.
    pub sessions: Vec<SessionChange>,
    /// Mutations that, together with the history records, turn the state before the entry into the state after it. Each
    /// key appears once. They must be written together or not at all.
    pub mutations: Vec<Mutation>,
    /// Members of the cluster, if the entry changed one.
    pub members: Option<Vec<ClusterMember>>,
    /// The settings of authentication, if the entry changed users, roles or the settings.
    pub auth: Option<auth::AuthSettings>,
    /// Alarms and the announced downgrade, if the entry changed one of them.
    pub conditions: Option<ClusterConditions>,
    /// Invitations, if the entry changed one.
    pub invitations: Option<Vec<Invitation>>,
    /// The site record, if the entry changed it.
    pub sites: Option<SiteRecord>,
    /// Comparison with the leader's digest, if the entry carried one; the last one if it carried several.
    pub digest_check: Option<DigestCheck>,
    /// The state's revision after the entry.
    pub revision: Revision,
}

impl MemoryView {
    /// Writes the mutations and the history records of an entry.
    pub fn take(&mut self, applied: &AppliedEntry) {
        self.write(&applied.mutations);
        history_records(&applied.events).for_each(|mutation| self.write(&[mutation]));
    }
}

/// The digests of the leader and of this replica. If they differ, this replica is damaged and must stop serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestCheck {
    /// Index after which both digests were computed.
    pub index: Index,
    /// The leader's digest.
    pub theirs: u128,
    /// Digest of this replica; `None` if it is no longer stored. The machine stores its digests at the last
    /// [`DIGESTS_KEPT`](oarlock_types::limits::DIGESTS_KEPT) indexes that are multiples of
    /// [`DIGEST_EVERY`](oarlock_types::limits::DIGEST_EVERY), so the leader should send only those.
    pub ours: Option<u128>,
}

impl Machine {
    /// Continues from the state in `view`. An empty view gives a new machine: revision 1, applied index 0.
    pub fn load(view: &dyn View) -> Result<Self, LoadError> {
        let machine = Self::load_for_reading(view)?;
        Ok(Self { session_weights: SessionWeights::load(view), ..machine })
    }

    /// Like [`load`](Self::load), without the scan of all attached keys. The machine finds no session full.
    pub fn load_for_reading(view: &dyn View) -> Result<Self, LoadError> {
        let Some(record) = view.get(keys::COUNTERS) else {
            return Self::fresh(view);
        };
        let counters = Counters::decode(&record)?;
        let counters = crate::planted_bugs::counters(view, counters);
        Ok(Self {
            counters,
            digests: RecentDigests::load(view),
            reclaimed: compaction::ReclaimProgress::load(view),
            reclaim_mark: Revision(0),
            conf_state: view.get(keys::CONF_STATE).unwrap_or_default(),
            cluster_id: membership::cluster_id(view),
            auth: auth::AuthSettings::load(view),
            permission_indexes: auth::PermissionIndexCache::default(),
            sites: Arc::new(sites::load(view)),
            freeze: conditions::all(view).freeze(counters.level),
            quotas: Quotas::load(view),
            session_weights: SessionWeights::default(),
            count_index: CountIndex::new(CountIndexOptions::default(), counters.revision),
        })
    }

    fn fresh(view: &dyn View) -> Result<Self, LoadError> {
        if first_key(view, &[], &[0xff]).is_some() {
            return Err(LoadError::Missing { record: "counters" });
        }
        Ok(Self {
            counters: Counters::FRESH,
            digests: RecentDigests::default(),
            reclaimed: compaction::ReclaimProgress::default(),
            reclaim_mark: Revision(0),
            conf_state: Bytes::new(),
            cluster_id: 0,
            auth: auth::AuthSettings::default(),
            permission_indexes: auth::PermissionIndexCache::default(),
            sites: Arc::default(),
            freeze: None,
            quotas: Quotas::default(),
            session_weights: SessionWeights::default(),
            count_index: CountIndex::new(CountIndexOptions::default(), Counters::FRESH.revision),
        })
    }

    /// Applies the entry after the last one. Cannot fail: a rejection is a result, too.
    ///
    /// # Panics
    /// If the entry is not the next one, or the stored state is damaged.
    pub fn apply(&mut self, view: &dyn View, entry: &LogEntry) -> AppliedEntry {
        let execution = self.execute_entry(view, entry, None);
        self.finish(execution)
    }

    fn execute_entry<'v>(
        &mut self,
        view: &'v dyn View,
        entry: &LogEntry,
        removal_scan: Option<RemovalScan>,
    ) -> EntryExecution<'v> {
        let expected = self.counters.applied.next();
        assert_eq!(entry.index, expected, "the log has a gap: expected {expected}");
        let counters = Counters { applied: entry.index, term: entry.term, ..self.counters };
        let quotas = std::mem::take(&mut self.quotas);
        let mut execution = EntryExecution::new(
            EntryOverlay::new(view, counters),
            self.auth.clone(),
            quotas,
            self.sites.clone(),
        );
        execution.removal_scan = removal_scan.map(Box::new);
        execution.freeze = self.freeze;
        execution.permission_indexes = std::mem::take(&mut self.permission_indexes);
        match &entry.body {
            EntryBody::Empty => {}
            EntryBody::Proposals { stamp, proposals } => execution.proposals(*stamp, proposals),
            EntryBody::Membership(change) => {
                self.conf_state = change.conf_state.clone();
                execution.membership(change);
            }
        }
        execution
    }

    /// Stores the counters and returns the results of the entry.
    fn finish(&mut self, execution: EntryExecution<'_>) -> AppliedEntry {
        let EntryExecution {
            index,
            overlay,
            auth,
            quotas,
            outcomes,
            members,
            conditions,
            invitations,
            sites,
            new_identity,
            digest_check,
            freeze,
            permission_indexes,
            ..
        } = execution;
        self.freeze = freeze;
        self.quotas = quotas;
        self.permission_indexes = permission_indexes;
        if let Some(identity) = new_identity {
            (self.cluster_id, self.conf_state) = identity;
        }
        let sites = (!Arc::ptr_eq(&sites, &self.sites)).then(|| {
            self.sites = sites;
            SiteRecord::clone(&self.sites)
        });
        let cleared_events = overlay.cleared().map_or(0..0, |span| span.events.clone());
        let mut finished = overlay.finish();
        self.counters = finished.counters;
        self.session_weights.apply(&finished.mutations);
        self.count_index.apply(&finished.events, cleared_events, self.counters.compacted);
        finished
            .mutations
            .push(Mutation::new(Bytes::from_static(keys::COUNTERS), Some(self.counters.encode())));
        let digest_check =
            digest_check.map(|(at, theirs)| DigestCheck { index: at, theirs, ours: self.digests.at(at) });
        finished.mutations.extend(self.digests.note(&self.counters));
        let auth = (auth != self.auth).then(|| {
            self.auth = auth;
            self.auth.clone()
        });
        AppliedEntry {
            index,
            outcomes,
            events: finished.events,
            acls: finished.acls,
            sessions: finished.sessions,
            mutations: finished.mutations,
            members,
            conditions,
            invitations,
            auth,
            sites,
            digest_check,
            revision: self.counters.revision,
        }
    }

    fn access<'v>(&'v self, view: &'v dyn View, caller: &'v Caller) -> Result<Access<'v>, Rejection> {
        Access::of(view, &self.permission_indexes, self.counters.level, &self.auth, caller)
    }

    /// Answers a query of the server itself, from the state after the last entry.
    pub fn read(&self, view: &dyn View, query: &Query) -> Result<QueryReply, Rejection> {
        self.read_as(view, &Caller::Server, query)
    }

    /// Answers a query from the state after the last entry, if the caller is allowed to ask it.
    pub fn read_as(&self, view: &dyn View, caller: &Caller, query: &Query) -> Result<QueryReply, Rejection> {
        let access = self.access(view, caller)?;
        access.check_query(query)?;
        query::read(view, &self.counters, auth::owner(&self.auth, caller), caller, query)
    }

    /// Returns true if the caller has the required rights, as of the last entry.
    pub fn permits(
        &self,
        view: &dyn View,
        caller: &Caller,
        need: RequiredAccess<'_>,
    ) -> Result<(), Rejection> {
        self.access(view, caller)?.check(need)
    }

    /// The sessions that the caller may keep alive, as of the last entry. Costs nothing while authentication is off.
    pub fn sessions_of(&self, view: &dyn View, caller: &Caller) -> Result<AccessibleSessions, AuthRejection> {
        Access::sessions(view, self.counters.level, &self.auth, caller)
    }

    /// The settings of authentication, as of the last entry.
    pub fn auth(&self) -> &auth::AuthSettings {
        &self.auth
    }

    /// Computes the usage of the quotas, as of the last entry. Reads every quota.
    pub fn quota_use(&self) -> QuotaUsage {
        self.quotas.usage()
    }

    /// Executes one step of removing history below the compacted revision; reads no more than `budget` events. The step
    /// is local to this replica, may be repeated, and does not change the digest. Returns the mutations, to be written
    /// together before the next entry; empty when nothing is left.
    pub fn reclaim(&mut self, view: &dyn View, budget: usize) -> Vec<Mutation> {
        // Steps pass over the deletions at their mark, and only the last one returns to them. So it must not be skipped.
        if self.reclaimed.is_done(self.reclaim_mark) {
            self.reclaim_mark = self.counters.compacted;
        }
        self.reclaimed.step(view, self.reclaim_mark, budget.max(1))
    }

    /// Returns true if [`reclaim`](Self::reclaim) has nothing left to do.
    pub fn is_reclaimed(&self) -> bool {
        self.reclaimed.is_done(self.counters.compacted)
    }

    /// Replaces the index that counts keys. The new one is empty, unless `saved` was saved with the present records.
    #[must_use]
    pub fn with_count_index(self, options: CountIndexOptions, saved: Option<&Bytes>) -> Self {
        let mut count_index = CountIndex::new(options, self.counters.revision);
        if let Some(saved) = saved {
            count_index.resume(saved, self.counters.sum);
        }
        Self { count_index, ..self }
    }

    /// Encodes the index that counts keys, for [`with_count_index`](Self::with_count_index).
    pub fn save_count_index(&self) -> Bytes {
        self.count_index.save(self.counters.sum)
    }

    /// Executes one step of building the index that counts keys, or of splitting its intervals; reads about `budget`
    /// records. The step is local to this replica. Without these steps, counts are right but visit every key.
    pub fn maintain_count_index(&mut self, view: &dyn View, budget: usize) {
        self.count_index.maintain(view, budget);
    }

    /// Returns true if [`maintain_count_index`](Self::maintain_count_index) has something to do.
    pub fn count_index_needs_maintenance(&self) -> bool {
        self.count_index.needs_maintenance()
    }

    /// Checks the invariants of the whole state and computes its digest anew. Reads all records, so only for tests and
    /// inspection.
    pub fn check(&self, view: &dyn View) -> Result<(), String> {
        check::all(self, view)
    }

    /// Compares the stored digest with one that the caller computed from all records that count in it, for callers that
    /// read all records anyway.
    pub fn check_sum(&self, found: crate::digest::DigestSum) -> Result<(), String> {
        check::sum(self, found)
    }

    /// Revision of the last transaction that changed data.
    pub fn revision(&self) -> Revision {
        self.counters.revision
    }

    /// Compacted revision: reads below it are rejected. Zero before the first compaction.
    pub fn compacted(&self) -> Revision {
        self.counters.compacted
    }

    /// Finds the newest change above the compacted revision that was certainly `age_ms` old at the last entry.
    pub fn revision_aged(&self, view: &dyn View, age_ms: u64) -> Option<Revision> {
        crate::history::age::revision_aged(view, &self.counters, age_ms)
    }

    /// Index of the last applied entry.
    pub fn applied(&self) -> Index {
        self.counters.applied
    }

    /// Term of the last applied entry.
    pub fn applied_term(&self) -> Term {
        self.counters.term
    }

    /// The state's digest after the last entry.
    pub fn digest(&self) -> u128 {
        self.counters.digest()
    }

    /// The stored indexes and digests, oldest first. The leader proposes the last one in a
    /// [`CheckDigest`](oarlock_types::Command::CheckDigest) command.
    pub fn recent_digests(&self) -> &[(Index, u128)] {
        self.digests.all()
    }

    /// Log time of the last entry, in milliseconds.
    pub fn log_ms(&self) -> u64 {
        self.counters.log_ms
    }

    /// Wall time of the last entry, in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.counters.wall_ms()
    }

    /// Returns true from a restore or `--force-new-cluster` until the first entry with a time, which raises the revision.
    pub fn is_recovering(&self) -> bool {
        self.counters.is_recovering
    }

    /// The reason why the data is frozen, if it is.
    pub fn freeze(&self) -> Option<FreezeCause> {
        self.freeze
    }

    /// Size of the tree.
    pub fn tree_totals(&self) -> TreeTotals {
        self.counters.tree
    }

    /// The release level.
    pub fn level(&self) -> ReleaseLevel {
        self.counters.level
    }

    /// Configuration of the consensus as of the last entry.
    pub fn conf_state(&self) -> &Bytes {
        &self.conf_state
    }

    /// The cluster's id; zero before bootstrap.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The site record, as of the last entry.
    pub fn sites(&self) -> &SiteRecord {
        &self.sites
    }

    /// Returns the ids of all members that were removed.
    pub fn removed_members(&self, view: &dyn View) -> Vec<oarlock_types::ids::MemberId> {
        crate::cluster::membership::removed(view)
    }

    /// Returns true if a removed member had this id, which must then never be used again.
    pub fn was_removed(&self, view: &dyn View, node: oarlock_types::ids::MemberId) -> bool {
        view.get(&keys::removed_member(node)).is_some()
    }
}
