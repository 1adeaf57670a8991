//! Samples of changes of invitations.

use super::proposal;
use oarlock_types::command::{InvitationEffect, InvitationOp, NewInvitation, SecretHash};
use oarlock_types::{Command, Proposal, SiteId};

/// Samples of all changes of invitations, with their names.
pub(super) fn samples() -> Vec<(&'static str, Proposal)> {
    let all = ops().into_iter().map(|(name, op)| (name, proposal(Command::Invitation(op))));
    all.collect()
}

fn ops() -> Vec<(&'static str, InvitationOp)> {
    vec![
        ("invite", InvitationOp::Invite(invite())),
        ("withdraw invitation", InvitationOp::Withdraw { name: "n4".to_owned() }),
        ("forget invitations", InvitationOp::Forget),
    ]
}

/// Effects that a membership change can have on invitations.
pub(crate) fn effects() -> Vec<(&'static str, InvitationEffect)> {
    vec![
        ("membership by invitation", InvitationEffect::Used(invite().secret)),
        (
            "membership with a successor",
            InvitationEffect::InviteSuccessor { invite: Box::new(invite()), stamp_ms: 1000 },
        ),
    ]
}

pub(super) fn invite() -> NewInvitation {
    NewInvitation {
        name: "n4".to_owned(),
        peer_urls: vec!["http://p".to_owned()],
        secret: SecretHash(*b"0123456789abcdef0123456789abcdef"),
        valid_for_ms: 300,
        site: SiteId(0),
    }
}
