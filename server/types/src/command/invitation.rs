//! Invitations. An invited member joins the cluster with a secret instead of a user's permission.

use super::{ClusterMember, MembershipObstacle, Rejection};
use crate::auth::{Duty, RequiredRight};
use crate::ids::MemberId;
use crate::level::Gate;
use crate::limits::{self, INVITATION_KEPT_MS, INVITATION_MS_MAX, INVITATIONS_MAX, MEMBER_BYTES_MAX};
use crate::site::SiteId;
use crate::size;

/// Hash of an invitation's secret. The state stores only the hash.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub struct SecretHash(pub [u8; 32]);

/// Compares in constant time, so that the time tells nothing about the secret.
impl PartialEq for SecretHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).fold(0, |differs, (one, two)| differs | (one ^ two)) == 0
    }
}

/// A request to invite a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewInvitation {
    /// Name of the member. A new invitation replaces an older one for the same name.
    pub name: String,
    /// URLs at which other members will reach the invited member.
    pub peer_urls: Vec<String>,
    /// Hash of the secret that the member will present.
    pub secret: SecretHash,
    /// Validity of the invitation in milliseconds, from 1 to [`INVITATION_MS_MAX`](crate::limits::INVITATION_MS_MAX).
    pub valid_for_ms: u64,
    /// Site that the member will belong to.
    pub site: SiteId,
}

/// An invitation of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// Name of the invited member.
    pub name: String,
    /// URLs at which other members will reach the invited member.
    pub peer_urls: Vec<String>,
    /// Hash of the secret that the member presents.
    pub secret: SecretHash,
    /// End of the validity, in milliseconds since 1970.
    pub until_ms: u64,
    /// Member that joined with this invitation; zero if none has yet.
    pub used_by: MemberId,
    /// Site that the member will belong to.
    pub site: SiteId,
}

/// A change of invitations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvitationOp {
    /// Invite a member.
    Invite(NewInvitation),
    /// Withdraw an invitation that has neither been used nor expired.
    Withdraw {
        /// Name of the invited member.
        name: String,
    },
    /// Delete invitations that ended some time ago.
    Forget,
}

/// The effect of a membership change on invitations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InvitationEffect {
    /// The change does not affect invitations.
    #[default]
    None,
    /// The added member used the invitation with this secret.
    Used(SecretHash),
    /// A successor of the removed member is invited.
    InviteSuccessor {
        /// The invitation. Boxed, because this enum is part of every log entry.
        invite: Box<NewInvitation>,
        /// Wall clock of the leader when it proposed the change, in milliseconds since 1970.
        stamp_ms: u64,
    },
}

impl InvitationOp {
    /// Gate that must be open before this operation may be proposed.
    pub fn gate(&self) -> Option<Gate> {
        match self {
            Self::Invite(invite) if invite.site != SiteId(0) => Some(Gate::Sites),
            Self::Invite(_) | Self::Withdraw { .. } | Self::Forget => Some(Gate::Invitations),
        }
    }

    /// Returns whether the operation does nothing but release what its caller holds.
    pub fn only_releases(&self) -> bool {
        false
    }

    /// Returns whether the operation is accepted although the disk is nearly full.
    pub fn is_allowed_when_full(&self) -> bool {
        true
    }

    /// Rights that the caller needs.
    pub fn required_rights(&self) -> Vec<RequiredRight<'_>> {
        vec![RequiredRight::Duty(Duty::Operation)]
    }

    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Invite(invite) => invite.content_bytes(),
            Self::Withdraw { name } => name.len(),
            Self::Forget => 0,
        }
    }
}

impl NewInvitation {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        let Self { name, peer_urls, secret: _, valid_for_ms: _, site: _ } = self;
        name.len() + size::list_bytes(peer_urls, String::len)
    }

    /// Checks whether a cluster with these members and invitations can accept this request.
    ///
    /// # Errors
    /// The reason of the rejection, and a remedy.
    pub fn check(
        &self,
        members: &[ClusterMember],
        invitations: &[Invitation],
        now_ms: u64,
    ) -> Result<(), Rejection> {
        let refused = |obstacle, reason| Err(Rejection::MembershipRefused { obstacle, reason });
        if self.name.is_empty() || self.peer_urls.is_empty() {
            let reason = "an invitation is for a member with a name and a peer URL".to_owned();
            return refused(MembershipObstacle::Other, reason);
        }
        limits::check_limit("bytes that describe the member", self.content_bytes(), MEMBER_BYTES_MAX)?;
        if members.iter().any(|member| member.name == self.name) {
            let reason = format!(
                "there is a member {0} already; `oarlock member replace {0}` removes it and invites its successor",
                self.name
            );
            return refused(MembershipObstacle::Other, reason);
        }
        let is_taken = |url: &&String| members.iter().any(|member| member.peer_urls.contains(url));
        if let Some(url) = self.peer_urls.iter().find(is_taken) {
            let reason = format!("peer URL {url} belongs to a member already; remove that one first");
            return refused(MembershipObstacle::AddressTaken, reason);
        }
        let others = || invitations.iter().filter(|one| one.name != self.name && one.is_open(now_ms));
        if let Some(other) =
            others().find(|other| other.peer_urls.iter().any(|url| self.peer_urls.contains(url)))
        {
            let reason = format!(
                "{0} is invited with the same peer URL; `oarlock member uninvite {0}` takes that back",
                other.name
            );
            return refused(MembershipObstacle::AddressTaken, reason);
        }
        if others().count() >= INVITATIONS_MAX {
            let reason = format!(
                "{INVITATIONS_MAX} invitations are open, and no more are kept; `oarlock member uninvite` takes one back"
            );
            return refused(MembershipObstacle::Other, reason);
        }
        Ok(())
    }

    /// Creates the requested invitation. `now_ms` is the current time, in milliseconds since 1970.
    pub fn at(&self, now_ms: u64) -> Invitation {
        Invitation {
            name: self.name.clone(),
            peer_urls: self.peer_urls.clone(),
            secret: self.secret,
            until_ms: now_ms.saturating_add(self.valid_for_ms.clamp(1, INVITATION_MS_MAX)),
            used_by: MemberId(0),
            site: self.site,
        }
    }
}

impl Invitation {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        let Self { name, peer_urls, secret: _, until_ms: _, used_by: _, site: _ } = self;
        name.len() + size::list_bytes(peer_urls, String::len)
    }

    /// Returns true if the invitation has neither been used nor expired.
    pub fn is_open(&self, now_ms: u64) -> bool {
        self.used_by == MemberId(0) && now_ms < self.until_ms
    }

    /// Returns whether the invitation ended so long ago that it can be deleted. Until then, a member that presents it
    /// gets the reason why it is refused.
    pub fn is_over(&self, now_ms: u64) -> bool {
        self.until_ms.saturating_add(INVITATION_KEPT_MS) <= now_ms
    }
}
