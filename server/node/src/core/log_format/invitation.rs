//! Conversion of invitations, for the log and for messages between members.

use super::{FormatError, FormatResult, required, site_id_from_proto};
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_proto::unstable::log::invitation::Op as Proto;
use oarlock_types::command::{InvitationEffect, InvitationOp, NewInvitation, SecretHash};

pub(super) fn to_proto(op: &InvitationOp) -> pb::Invitation {
    let op = match op {
        InvitationOp::Invite(invite) => Proto::Invite(invite_to_proto(invite)),
        InvitationOp::Withdraw { name } => Proto::Withdraw(name.clone()),
        InvitationOp::Forget => Proto::Forget(true),
    };
    pb::Invitation { op: Some(op) }
}

pub(super) fn from_proto(invitation: pb::Invitation) -> FormatResult<InvitationOp> {
    Ok(match required(invitation.op, "the operation on an invitation")? {
        Proto::Invite(invite) => InvitationOp::Invite(invite_from_proto(invite)?),
        Proto::Withdraw(name) => InvitationOp::Withdraw { name },
        Proto::Forget(_) => InvitationOp::Forget,
    })
}

/// Converts the effect of a membership change on invitations. If there is none, the field is missing, and the bytes are
/// the same as before invitations were introduced.
pub(super) fn invited_to_proto(invited: &InvitationEffect) -> Option<pb::Invited> {
    let nobody = pb::Invited::default();
    Some(match invited {
        InvitationEffect::None => return None,
        InvitationEffect::Used(secret) => pb::Invited { added: Bytes::copy_from_slice(&secret.0), ..nobody },
        InvitationEffect::InviteSuccessor { invite, stamp_ms } => {
            pb::Invited { successor: Some(invite_to_proto(invite)), stamp_ms: *stamp_ms, ..nobody }
        }
    })
}

pub(super) fn invited_from_proto(invited: Option<pb::Invited>) -> FormatResult<InvitationEffect> {
    Ok(match invited {
        None => InvitationEffect::None,
        Some(pb::Invited { successor: Some(invite), stamp_ms, .. }) => {
            InvitationEffect::InviteSuccessor { invite: Box::new(invite_from_proto(invite)?), stamp_ms }
        }
        Some(pb::Invited { successor: None, added, .. }) => InvitationEffect::Used(secret(&added)?),
    })
}

fn invite_to_proto(invite: &NewInvitation) -> pb::Invite {
    pb::Invite {
        name: invite.name.clone(),
        peer_urls: invite.peer_urls.clone(),
        secret_hash: Bytes::copy_from_slice(&invite.secret.0),
        valid_for_ms: invite.valid_for_ms,
        site: invite.site.0.into(),
    }
}

fn invite_from_proto(invite: pb::Invite) -> FormatResult<NewInvitation> {
    Ok(NewInvitation {
        name: invite.name,
        peer_urls: invite.peer_urls,
        secret: secret(&invite.secret_hash)?,
        valid_for_ms: invite.valid_for_ms,
        site: site_id_from_proto(invite.site),
    })
}

fn secret(bytes: &Bytes) -> FormatResult<SecretHash> {
    let wrong = |_| FormatError::WrongLength {
        what: "the hash of an invitation's secret",
        length: bytes.len(),
        expected: 32,
    };
    bytes.as_ref().try_into().map(SecretHash).map_err(wrong)
}
