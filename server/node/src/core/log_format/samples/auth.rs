//! Samples of changes of users and roles.

use super::{bytes, proposal};
use oarlock_types::auth::{AuthOp, AuthSecret, Password, Permission, ResourceKind, Right};
use oarlock_types::command::KeyRange;
use oarlock_types::{Command, Proposal};

/// Samples of all changes of users and roles, with their names.
pub(super) fn samples() -> Vec<(&'static str, Proposal)> {
    let all = ops().into_iter().map(|(name, op)| (name, proposal(Command::Auth(op))));
    all.collect()
}

fn ops() -> Vec<(&'static str, AuthOp)> {
    let (user, role, hash) = (|| "u".to_owned(), || "r".to_owned(), || AuthSecret(bytes("hash")));
    let range = KeyRange::Span { start: bytes("a"), end: Some(bytes("b")) };
    let permission = |kind| Permission { right: Right::ReadWrite, kind, range: range.clone() };
    let revoke = |kind| AuthOp::RevokePermission { role: role(), kind, range: range.clone() };
    vec![
        ("auth enable", AuthOp::Enable { secret: hash() }),
        ("auth disable", AuthOp::Disable),
        ("auth add user", AuthOp::AddUser { name: user(), password: Password::Hash(hash()) }),
        ("auth add user without password", AuthOp::AddUser { name: user(), password: Password::None }),
        ("auth delete user", AuthOp::DeleteUser { name: user() }),
        ("auth change password", AuthOp::ChangePassword { name: user(), hash: hash() }),
        ("auth grant role", AuthOp::GrantRole { user: user(), role: role() }),
        ("auth revoke role", AuthOp::RevokeRole { user: user(), role: role() }),
        ("auth add role", AuthOp::AddRole { name: role() }),
        ("auth delete role", AuthOp::DeleteRole { name: role() }),
        ("auth grant permission", AuthOp::GrantPermission { role: role(), permission: permission(None) }),
        ("auth revoke permission", revoke(None)),
        ("auth rotate key", AuthOp::RotateKey { secret: hash() }),
        ("auth draw key", AuthOp::DrawKey { secret: hash() }),
        (
            "auth grant permission for locks",
            AuthOp::GrantPermission { role: role(), permission: permission(Some(ResourceKind::Lock)) },
        ),
        ("auth revoke permission for znodes", revoke(Some(ResourceKind::Znode))),
    ]
}
