//! Execution of changes of users, roles and permissions, with etcd's rules.

use super::duty;
use super::records::{self, AuthSettings, RoleRecord, UserRecord};
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::kv::validate;
use oarlock_types::auth::kind::ResourceKind;
use oarlock_types::auth::op::{AuthOp, AuthSecret, Password, Permission};
use oarlock_types::auth::rejection::AuthRejection;
use oarlock_types::auth::{ROOT_ROLE, ROOT_USER};
use oarlock_types::command::{KeyRange, Rejection, ReplyBody};
use oarlock_types::level::Gate;
use oarlock_types::limits::{
    self, AUTH_NAME_BYTES_MAX, AUTH_SECRET_BYTES_MAX, ROLE_PERMISSIONS_MAX, USER_ROLES_MAX,
};

/// The result of a change. For `bool`: true if something changed. As in etcd, granting a role again changes nothing.
type ManageResult<T> = std::result::Result<T, Rejection>;

/// Executes a change. The revision of the keys stays the same.
pub(crate) fn execute(overlay: &mut EntryOverlay<'_>, op: &AuthOp) -> ManageResult<ReplyBody> {
    let settings = AuthSettings::load(overlay);
    let next = settings.revision + 1;
    let changed = match op {
        AuthOp::Enable { secret } => {
            enable(overlay, settings, secret)?;
            return Ok(ReplyBody::Done);
        }
        AuthOp::Disable => {
            if settings.enabled {
                AuthSettings { enabled: false, revision: next, ..settings }.store(overlay);
            }
            return Ok(ReplyBody::Done);
        }
        AuthOp::RotateKey { secret } => {
            rotate_key(overlay, settings, secret)?;
            return Ok(ReplyBody::Done);
        }
        AuthOp::DrawKey { secret } => {
            if settings.enabled && settings.secret.0.is_empty() {
                check_secret_length(secret)?;
                AuthSettings { secret: secret.clone(), ..settings }.store(overlay);
            }
            return Ok(ReplyBody::Done);
        }
        AuthOp::AddUser { name, password } => add_user(overlay, name, password, next)?,
        AuthOp::DeleteUser { name } => delete_user(overlay, name, settings.enabled)?,
        AuthOp::ChangePassword { name, hash } => change_password(overlay, name, hash, next)?,
        AuthOp::GrantRole { user, role } => grant_role(overlay, user, role)?,
        AuthOp::RevokeRole { user, role } => revoke_role(overlay, user, role, settings.enabled)?,
        AuthOp::AddRole { name } => add_role(overlay, name)?,
        AuthOp::DeleteRole { name } => delete_role(overlay, name, settings.enabled)?,
        AuthOp::GrantPermission { role, permission } => grant_permission(overlay, role, permission)?,
        AuthOp::RevokePermission { role, kind, range } => revoke_permission(overlay, role, *kind, range)?,
    };
    if changed {
        AuthSettings { revision: next, ..settings }.store(overlay);
    }
    Ok(ReplyBody::Done)
}

fn enable(overlay: &mut EntryOverlay<'_>, settings: AuthSettings, secret: &AuthSecret) -> ManageResult<()> {
    if settings.enabled {
        return Ok(());
    }
    let root = UserRecord::load(overlay, ROOT_USER).ok_or(AuthRejection::NoRootUser)?;
    if !root.is_root() {
        return Err(AuthRejection::NoRootRole.into());
    }
    check_secret_length(secret)?;
    AuthSettings { enabled: true, secret: secret.clone(), ..settings }.store(overlay);
    Ok(())
}

fn check_secret_length(secret: &AuthSecret) -> ManageResult<()> {
    limits::check_limit("bytes of the secret", secret.0.len(), AUTH_SECRET_BYTES_MAX)
}

/// Replaces the key that signs login tokens, and makes every user log in again. Replacing the key alone would not end
/// running streams, nor invalidate web tokens, which are signed with another key.
fn rotate_key(
    overlay: &mut EntryOverlay<'_>,
    settings: AuthSettings,
    secret: &AuthSecret,
) -> ManageResult<()> {
    if !settings.enabled {
        return Err(AuthRejection::NotEnabled.into());
    }
    check_secret_length(secret)?;
    let revision = settings.revision + 1;
    for name in records::names(overlay, keys::USER_SPAN) {
        UserRecord { proofs_since: revision, ..user(overlay, &name)? }.store(overlay, &name);
    }
    AuthSettings { revision, secret: secret.clone(), ..settings }.store(overlay);
    Ok(())
}

/// Deletes the key that signs login tokens. At the next login, the server generates a new one.
pub(crate) fn forget_key(overlay: &mut EntryOverlay<'_>) {
    let settings = AuthSettings::load(overlay);
    if !settings.secret.0.is_empty() {
        AuthSettings { secret: AuthSecret::default(), ..settings }.store(overlay);
    }
}

fn user(overlay: &EntryOverlay<'_>, name: &str) -> ManageResult<UserRecord> {
    Ok(UserRecord::load(overlay, name).ok_or(AuthRejection::UserNotFound)?)
}

fn role(overlay: &EntryOverlay<'_>, name: &str) -> ManageResult<RoleRecord> {
    Ok(RoleRecord::load(overlay, name).ok_or(AuthRejection::RoleNotFound)?)
}

fn add_user(overlay: &mut EntryOverlay<'_>, name: &str, password: &Password, now: u64) -> ManageResult<bool> {
    if name.is_empty() {
        return Err(AuthRejection::UserNameEmpty.into());
    }
    limits::check_limit("bytes of the user's name", name.len(), AUTH_NAME_BYTES_MAX)?;
    if let Password::Hash(hash) = password {
        limits::check_limit("bytes of the password's hash", hash.0.len(), AUTH_SECRET_BYTES_MAX)?;
    }
    if UserRecord::load(overlay, name).is_some() {
        return Err(AuthRejection::UserExists.into());
    }
    UserRecord { password: password.clone(), proofs_since: now, roles: Vec::new() }.store(overlay, name);
    Ok(true)
}

fn delete_user(overlay: &mut EntryOverlay<'_>, name: &str, enabled: bool) -> ManageResult<bool> {
    if enabled && name == ROOT_USER {
        return Err(AuthRejection::InvalidManagement.into());
    }
    user(overlay, name)?;
    overlay.delete(keys::user(name));
    Ok(true)
}

fn change_password(
    overlay: &mut EntryOverlay<'_>,
    name: &str,
    hash: &AuthSecret,
    now: u64,
) -> ManageResult<bool> {
    limits::check_limit("bytes of the password's hash", hash.0.len(), AUTH_SECRET_BYTES_MAX)?;
    let user = user(overlay, name)?;
    let password = match user.password {
        Password::None => Password::None,
        Password::Hash(_) => Password::Hash(hash.clone()),
    };
    let proofs_since = if crate::planted("login_outlives_password") { user.proofs_since } else { now };
    UserRecord { password, proofs_since, ..user }.store(overlay, name);
    Ok(true)
}

fn grant_role(overlay: &mut EntryOverlay<'_>, name: &str, role: &str) -> ManageResult<bool> {
    let mut user = user(overlay, name)?;
    // Built-in roles can be granted without having been added. Below the gate's release level, this is true only for
    // `root`.
    let is_built_in = if overlay.counters.level.allows(Gate::BuiltInRoles) {
        duty::is_built_in(overlay, role)
    } else {
        role == ROOT_ROLE
    };
    if !is_built_in {
        self::role(overlay, role)?;
    }
    let Err(place) = user.roles.binary_search_by(|held| held.as_str().cmp(role)) else {
        return Ok(false);
    };
    limits::check_limit("number of the user's roles", user.roles.len() + 1, USER_ROLES_MAX)?;
    user.roles.insert(place, role.to_owned());
    user.store(overlay, name);
    Ok(true)
}

fn revoke_role(overlay: &mut EntryOverlay<'_>, name: &str, role: &str, enabled: bool) -> ManageResult<bool> {
    if enabled && name == ROOT_USER && role == ROOT_ROLE {
        return Err(AuthRejection::InvalidManagement.into());
    }
    let mut user = user(overlay, name)?;
    if !remove_role(&mut user, role) {
        return Err(AuthRejection::RoleNotGranted.into());
    }
    user.store(overlay, name);
    Ok(true)
}

fn remove_role(user: &mut UserRecord, role: &str) -> bool {
    let before = user.roles.len();
    user.roles.retain(|held| held != role);
    user.roles.len() < before
}

fn add_role(overlay: &mut EntryOverlay<'_>, name: &str) -> ManageResult<bool> {
    if name.is_empty() {
        return Err(AuthRejection::RoleNameEmpty.into());
    }
    limits::check_limit("bytes of the role's name", name.len(), AUTH_NAME_BYTES_MAX)?;
    if RoleRecord::load(overlay, name).is_some() || is_built_in_and_held(overlay, name) {
        return Err(AuthRejection::RoleExists.into());
    }
    RoleRecord::default().store(overlay, name);
    Ok(true)
}

/// Returns whether a user has the built-in role of this name. An ordinary role must not replace it then.
fn is_built_in_and_held(overlay: &EntryOverlay<'_>, role: &str) -> bool {
    role != ROOT_ROLE && duty::is_built_in(overlay, role) && !records::holders_of(overlay, role).is_empty()
}

fn delete_role(overlay: &mut EntryOverlay<'_>, name: &str, enabled: bool) -> ManageResult<bool> {
    if enabled && name == ROOT_ROLE {
        return Err(AuthRejection::InvalidManagement.into());
    }
    role(overlay, name)?;
    overlay.delete(keys::role(name));
    for (holder, mut user) in records::holders_of(overlay, name) {
        remove_role(&mut user, name);
        user.store(overlay, &holder);
    }
    Ok(true)
}

fn grant_permission(
    overlay: &mut EntryOverlay<'_>,
    name: &str,
    permission: &Permission,
) -> ManageResult<bool> {
    if !is_valid_range(&permission.range) {
        return Err(AuthRejection::InvalidManagement.into());
    }
    validate::range(&permission.range)?;
    let mut role = role(overlay, name)?;
    match role.permissions.iter_mut().find(|held| held.is_for(permission.kind, &permission.range)) {
        Some(held) => held.right = permission.right,
        None => {
            limits::check_limit(
                "number of the role's permissions",
                role.permissions.len() + 1,
                ROLE_PERMISSIONS_MAX,
            )?;
            let place =
                role.permissions.partition_point(|held| start(&held.range) <= start(&permission.range));
            role.permissions.insert(place, permission.clone());
        }
    }
    role.store(overlay, name);
    Ok(true)
}

fn revoke_permission(
    overlay: &mut EntryOverlay<'_>,
    name: &str,
    kind: Option<ResourceKind>,
    range: &KeyRange,
) -> ManageResult<bool> {
    let mut role = role(overlay, name)?;
    let before = role.permissions.len();
    role.permissions.retain(|held| !held.is_for(kind, range));
    if role.permissions.len() == before {
        return Err(AuthRejection::PermissionNotGranted.into());
    }
    role.store(overlay, name);
    Ok(true)
}

fn start(range: &KeyRange) -> &[u8] {
    match range {
        KeyRange::Key(start) | KeyRange::Span { start, .. } => start,
    }
}

/// Returns whether the range has a start, and its end, if any, comes after the start.
fn is_valid_range(range: &KeyRange) -> bool {
    let ends = match range {
        KeyRange::Key(_) | KeyRange::Span { end: None, .. } => true,
        KeyRange::Span { start, end: Some(end) } => start < end,
    };
    ends && !start(range).is_empty()
}
