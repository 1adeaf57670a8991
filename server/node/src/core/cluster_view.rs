//! Facts about the cluster that several parts of a member need: members, configuration, release level, settings.

use oarlock_state::auth::AuthSettings;
use oarlock_types::command::{ClusterConditions, ClusterMember, Invitation};
use oarlock_types::site::SiteRecord;
use oarlock_types::{MemberId, ProposalId, ReleaseLevel};
use std::sync::Arc;

/// Facts about the cluster, as of the last entry that this member has applied.
///
/// The applier creates a new view when an entry changes one of these facts, and passes the whole view to the driver, to
/// the connections between members, and to the doors. If several parts need another fact, add a field here.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// Members of the cluster, including learners.
    pub members: Vec<ClusterMember>,
    /// Ids of the removed members. A member that is in neither list was added after this view.
    pub removed: Vec<MemberId>,
    /// Raft configuration, encoded by consensus.
    pub conf_state: bytes::Bytes,
    /// Id of the proposal that last changed the configuration since this process started.
    pub conf_change: ProposalId,
    /// Alarms and notes of operators.
    pub conditions: ClusterConditions,
    /// Invitations for new members.
    pub invitations: Vec<Invitation>,
    /// Sites and timelines.
    pub sites: Arc<SiteRecord>,
    /// Release level of the cluster. Members whose programs do not support it must not take part.
    pub level: ReleaseLevel,
    /// Settings of authentication.
    pub auth: Arc<AuthSettings>,
}

impl ClusterView {
    /// Returns whether a member counts for a majority of its site. All do until a second site is added.
    pub fn counts(&self, node: MemberId) -> bool {
        self.sites.counted.contains(&node)
            || self.sites.names.len() == 1
            || oarlock_state::planted("count_before_catching_up")
    }

    /// Returns true if this member is the cluster's only voter.
    pub fn is_only_voter(&self, node: MemberId) -> bool {
        self.voters().eq([node])
    }

    /// Returns true if this member is a learner at a site that does not lead.
    pub fn is_at_following_site(&self, node: MemberId) -> bool {
        let follows = |member: &ClusterMember| member.learner && member.site != self.sites.leading;
        self.members.iter().any(|member| member.node == node && follows(member))
    }

    /// Ids of the members that vote.
    pub fn voters(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().filter(|member| !member.learner).map(|member| member.node)
    }
}
