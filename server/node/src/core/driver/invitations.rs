//! Invitations on the leader: when the leader may rely on those that it knows, and when old ones are deleted.
//!
//! A configuration entry cannot be rejected once it is committed. So the leader decides before it proposes the entry
//! whether an invitation admits the member.
//!
//! **Invariant:** when the leader decides, it has applied all earlier entries of its log that change an invitation. So
//! a withdrawn invitation does not admit a member any more.

use super::RaftDriver;
use crate::core::io::Now;
use oarlock_types::command::InvitationOp;
use oarlock_types::{Command, Proposal};

impl RaftDriver {
    /// Returns true if these proposals may change an invitation.
    pub(super) fn may_invite(batch: &[Proposal]) -> bool {
        batch.iter().any(|proposal| matches!(proposal.command, Command::Invitation(_)))
    }

    /// Records that the last entry in the log may change an invitation.
    pub(super) fn invitation_proposed(&mut self) {
        self.invitation_proposed = self.replica.log_status().last;
    }

    /// Returns true if this leader has applied every change of the invitations in its log. Changes of the members can
    /// change invitations, too, but only one such change is made at a time.
    pub(super) fn knows_invitations(&self) -> bool {
        self.applied_term == self.leader_term.term && self.applied >= self.invitation_proposed
    }

    /// Proposes to delete invitations that expired long ago.
    pub(super) fn forget_invitations(&mut self, now: Now) {
        let is_due = self.cluster.invitations.iter().any(|one| one.is_over(now.wall_ms));
        let is_asked = self.own_commands.iter().any(|command| matches!(command, Command::Invitation(_)));
        if is_due && !is_asked && self.knows_invitations() {
            self.own_commands.push_back(Command::Invitation(InvitationOp::Forget));
        }
    }
}
