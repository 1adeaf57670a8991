//! The execution of one entry: what its proposals share, and what they leave for the machine.

use super::{execute, first_revision, lineage};
use crate::auth;
use crate::cluster::{invitations, membership, sites};
use crate::entry::clock;
use crate::entry::overlay::EntryOverlay;
use crate::kv::removal_scan::RemovalScan;
use crate::quota::Quotas;
use crate::session::{exactly_once, window_cache};
use bytes::Bytes;
use oarlock_types::command::{
    ClusterConditions, ClusterMember, CommandResult, FreezeCause, Invitation, MembershipChange, Proposal,
    ReplyBody,
};
use oarlock_types::ids::{Index, ProposalId};
use oarlock_types::level::Gate;
use oarlock_types::site::SiteRecord;
use oarlock_types::time::EntryStamp;
use std::sync::Arc;

/// The execution of one entry.
pub(super) struct EntryExecution<'v> {
    pub(super) index: Index,
    pub(super) overlay: EntryOverlay<'v>,
    pub(super) window_cache: window_cache::WindowCache,
    pub(super) auth: auth::AuthSettings,
    pub(super) permission_indexes: auth::PermissionIndexCache,
    pub(super) quotas: Quotas,
    pub(super) outcomes: Vec<(ProposalId, CommandResult)>,
    pub(super) members: Option<Vec<ClusterMember>>,
    pub(super) conditions: Option<ClusterConditions>,
    pub(super) freeze: Option<FreezeCause>,
    pub(super) invitations: Option<Vec<Invitation>>,
    pub(super) digest_check: Option<(Index, u128)>,
    pub(super) sites: Arc<SiteRecord>,
    /// Cluster id and configuration of the consensus, if the entry began a timeline.
    pub(super) new_identity: Option<(u64, Bytes)>,
    /// Wall time before this entry, in milliseconds since 1970.
    pub(super) previous_stamp_ms: u64,
    /// The scan of a range that a proposal of the entry removes, until it is used.
    pub(super) removal_scan: Option<Box<RemovalScan>>,
}

impl<'v> EntryExecution<'v> {
    pub(super) fn new(
        overlay: EntryOverlay<'v>,
        auth: auth::AuthSettings,
        quotas: Quotas,
        sites: Arc<SiteRecord>,
    ) -> Self {
        Self {
            index: overlay.counters.applied,
            previous_stamp_ms: overlay.wall_ms(),
            sites,
            new_identity: None,
            overlay,
            window_cache: window_cache::WindowCache::default(),
            auth,
            permission_indexes: auth::PermissionIndexCache::default(),
            quotas,
            outcomes: Vec::new(),
            members: None,
            conditions: None,
            freeze: None,
            invitations: None,
            digest_check: None,
            removal_scan: None,
        }
    }

    /// Reports changed conditions. They count for the rest of this entry, too.
    pub(super) fn set_conditions(&mut self, conditions: ClusterConditions) {
        self.freeze = conditions.freeze(self.overlay.counters.level);
        self.conditions = Some(conditions);
    }

    /// Stores the site record, if it has changed.
    pub(super) fn set_sites(&mut self, record: SiteRecord) {
        if record != *self.sites {
            sites::store(&mut self.overlay, &record);
            self.sites = Arc::new(record);
        }
    }

    pub(super) fn proposals(&mut self, stamp: EntryStamp, proposals: &[Proposal]) {
        clock::advance(&mut self.overlay, stamp);
        if self.overlay.counters.is_recovering {
            first_revision::end_recovery(self);
        }
        exactly_once::forget_due(&mut self.overlay);
        self.outcomes.reserve(proposals.len());
        for proposal in proposals {
            let outcome = execute::execute(self, proposal);
            self.outcomes.push((proposal.id, outcome));
        }
        self.window_cache.close(&mut self.overlay);

        if self.sites.lineage.is_none()
            && self.overlay.counters.level.allows(Gate::Lineage)
            && let Some(first) = proposals.first()
        {
            lineage::choose(self, first.id);
        }
    }

    pub(super) fn membership(&mut self, change: &MembershipChange) {
        let members = membership::change(&mut self.overlay, change);
        self.members = Some(members.clone());
        let mut record = SiteRecord::clone(&self.sites);
        sites::follow_members(&mut record, &members);
        self.set_sites(record);
        self.invitations =
            invitations::apply_membership_change(&mut self.overlay, &change.invited, &change.put);
        let reply = execute::reply(self, ReplyBody::Members(members));
        self.outcomes.push((change.id, Ok(reply)));
    }
}
