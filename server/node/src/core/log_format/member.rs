//! Conversion of members, and of membership changes in configuration entries.

use super::{FormatResult, id_from_proto, id_to_proto, invitation, required, site_id_from_proto};
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_types::command::{ClusterMember, InvitationEffect};
use oarlock_types::{MemberId, ProposalId};
use prost::Message;

/// A change of the membership. It is part of the configuration entry's context, and is also sent by followers to the
/// leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipProposal {
    /// Members to add, or to change from learner to voter.
    pub put: Vec<ClusterMember>,
    /// Members to remove.
    pub remove: Vec<MemberId>,
    /// Id of the proposal that requested the change; all zeros if no request waits for it.
    pub id: ProposalId,
    /// Effect on invitations.
    pub invited: InvitationEffect,
}

/// Encodes the context of a configuration entry.
pub fn encode_membership(membership: &MembershipProposal) -> Bytes {
    membership_to_proto(membership).encode_to_vec().into()
}

/// Decodes the result of [`encode_membership`].
///
/// # Errors
/// The bytes are damaged, or were written by a later version.
pub fn decode_membership(context: Bytes) -> FormatResult<MembershipProposal> {
    membership_from_proto(pb::Membership::decode(context)?)
}

/// Converts a change for the log and for messages between members.
pub fn membership_to_proto(membership: &MembershipProposal) -> pb::Membership {
    pb::Membership {
        put: membership.put.iter().map(member_to_proto).collect(),
        remove: membership.remove.iter().map(|node| node.get()).collect(),
        id: Some(id_to_proto(membership.id)),
        invited: invitation::invited_to_proto(&membership.invited),
    }
}

/// Converts the result of [`membership_to_proto`] back.
///
/// # Errors
/// The message is invalid, or was written by a later version.
pub fn membership_from_proto(membership: pb::Membership) -> FormatResult<MembershipProposal> {
    Ok(MembershipProposal {
        put: membership.put.into_iter().map(member_from_proto).collect(),
        remove: membership.remove.into_iter().map(MemberId).collect(),
        id: id_from_proto(&required(membership.id, "the id of a membership change")?),
        invited: invitation::invited_from_proto(membership.invited)?,
    })
}

/// Converts a member for the log and for messages between members.
pub fn member_to_proto(member: &ClusterMember) -> pb::Member {
    pb::Member {
        node: member.node.get(),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        learner: member.learner,
        stay_learner: member.stay_learner,
        version: member.version.clone(),
        site: member.site.0.into(),
    }
}

/// Converts the result of [`member_to_proto`] back.
pub fn member_from_proto(member: pb::Member) -> ClusterMember {
    ClusterMember {
        node: MemberId(member.node),
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        learner: member.learner,
        stay_learner: member.stay_learner,
        version: member.version,
        site: site_id_from_proto(member.site),
    }
}
