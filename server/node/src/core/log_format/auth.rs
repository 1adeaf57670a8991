//! Conversion of changes to users, roles and permissions. A single message serves all kinds, and each kind uses some
//! of its fields.

use super::kv::{range_from_proto, range_to_proto};
use super::{FormatError, FormatResult};
use oarlock_proto::unstable::log as pb;
use oarlock_types::auth::{AuthOp, AuthSecret, Password, Permission, ResourceKind, Right};

// Numbers of the kinds.
const ENABLE: u32 = 1;
const DISABLE: u32 = 2;
const ADD_USER: u32 = 3;
const DELETE_USER: u32 = 4;
const CHANGE_PASSWORD: u32 = 5;
const GRANT_ROLE: u32 = 6;
const REVOKE_ROLE: u32 = 7;
const ADD_ROLE: u32 = 8;
const DELETE_ROLE: u32 = 9;
const GRANT_PERMISSION: u32 = 10;
const REVOKE_PERMISSION: u32 = 11;
const ROTATE_KEY: u32 = 12;
const DRAW_KEY: u32 = 13;

pub(super) fn to_proto(op: &AuthOp) -> pb::Auth {
    let of = |kind| pb::Auth { kind, ..pb::Auth::default() };
    match op {
        AuthOp::Enable { secret } => pb::Auth { secret: secret.0.clone(), ..of(ENABLE) },
        AuthOp::Disable => of(DISABLE),
        AuthOp::RotateKey { secret } => pb::Auth { secret: secret.0.clone(), ..of(ROTATE_KEY) },
        AuthOp::DrawKey { secret } => pb::Auth { secret: secret.0.clone(), ..of(DRAW_KEY) },
        AuthOp::AddUser { name, password: Password::None } => {
            pb::Auth { user: name.clone(), no_password: true, ..of(ADD_USER) }
        }
        AuthOp::AddUser { name, password: Password::Hash(hash) } => {
            pb::Auth { user: name.clone(), secret: hash.0.clone(), ..of(ADD_USER) }
        }
        AuthOp::DeleteUser { name } => pb::Auth { user: name.clone(), ..of(DELETE_USER) },
        AuthOp::ChangePassword { name, hash } => {
            pb::Auth { user: name.clone(), secret: hash.0.clone(), ..of(CHANGE_PASSWORD) }
        }
        AuthOp::GrantRole { user, role } => {
            pb::Auth { user: user.clone(), role: role.clone(), ..of(GRANT_ROLE) }
        }
        AuthOp::RevokeRole { user, role } => {
            pb::Auth { user: user.clone(), role: role.clone(), ..of(REVOKE_ROLE) }
        }
        AuthOp::AddRole { name } => pb::Auth { role: name.clone(), ..of(ADD_ROLE) },
        AuthOp::DeleteRole { name } => pb::Auth { role: name.clone(), ..of(DELETE_ROLE) },
        AuthOp::GrantPermission { role, permission } => pb::Auth {
            role: role.clone(),
            range: Some(range_to_proto(&permission.range)),
            permission: right_to_proto(permission.right),
            permission_kind: ResourceKind::permission_number(permission.kind).into(),
            ..of(GRANT_PERMISSION)
        },
        AuthOp::RevokePermission { role, kind, range } => pb::Auth {
            role: role.clone(),
            range: Some(range_to_proto(range)),
            permission_kind: ResourceKind::permission_number(*kind).into(),
            ..of(REVOKE_PERMISSION)
        },
    }
}

pub(super) fn from_proto(op: pb::Auth) -> FormatResult<AuthOp> {
    let pb::Auth { kind, user, role, secret, no_password, range, permission, permission_kind } = op;
    let range = || range_from_proto(range);
    let secret = AuthSecret(secret);
    Ok(match kind {
        ENABLE => AuthOp::Enable { secret },
        DISABLE => AuthOp::Disable,
        ROTATE_KEY => AuthOp::RotateKey { secret },
        DRAW_KEY => AuthOp::DrawKey { secret },
        ADD_USER => {
            let password = if no_password { Password::None } else { Password::Hash(secret) };
            AuthOp::AddUser { name: user, password }
        }
        DELETE_USER => AuthOp::DeleteUser { name: user },
        CHANGE_PASSWORD => AuthOp::ChangePassword { name: user, hash: secret },
        GRANT_ROLE => AuthOp::GrantRole { user, role },
        REVOKE_ROLE => AuthOp::RevokeRole { user, role },
        ADD_ROLE => AuthOp::AddRole { name: role },
        DELETE_ROLE => AuthOp::DeleteRole { name: role },
        GRANT_PERMISSION => {
            let (right, kind) = (right_from_proto(permission)?, resource_kind(permission_kind)?);
            AuthOp::GrantPermission { role, permission: Permission { right, kind, range: range()? } }
        }
        REVOKE_PERMISSION => {
            AuthOp::RevokePermission { role, kind: resource_kind(permission_kind)?, range: range()? }
        }
        number => {
            return Err(FormatError::Unknown { what: "a change of authentication", number: number.into() });
        }
    })
}

fn right_to_proto(right: Right) -> u32 {
    match right {
        Right::Read => 0,
        Right::Write => 1,
        Right::ReadWrite => 2,
    }
}

fn right_from_proto(right: u32) -> FormatResult<Right> {
    Ok(match right {
        0 => Right::Read,
        1 => Right::Write,
        2 => Right::ReadWrite,
        number => {
            return Err(FormatError::Unknown { what: "a right", number: number.into() });
        }
    })
}

fn resource_kind(number: u32) -> FormatResult<Option<ResourceKind>> {
    let unknown = FormatError::Unknown { what: "a permission's kind", number: number.into() };
    ResourceKind::of_permission(number).ok_or(unknown)
}
