//! Execution of queries about users and roles.

use super::duty;
use super::explain::explain;
use super::records::{self, AuthSettings, RoleRecord, UserRecord};
use crate::keys;
use crate::view::View;
use oarlock_types::auth::ROOT_ROLE;
use oarlock_types::auth::op::{Password, Permission, Right};
use oarlock_types::auth::query::{AuthQuery, AuthReply, RoleInfo, UserInfo};
use oarlock_types::auth::rejection::AuthRejection;
use oarlock_types::command::{KeyRange, Rejection};
use oarlock_types::level::{Gate, ReleaseLevel};

/// Executes a query. [`access`](super::access) must have checked the caller.
pub(crate) fn read(view: &dyn View, level: ReleaseLevel, query: &AuthQuery) -> Result<AuthReply, Rejection> {
    match query {
        AuthQuery::Status => {
            let AuthSettings { enabled, revision, .. } = AuthSettings::load(view);
            Ok(AuthReply::Status { enabled, revision })
        }
        AuthQuery::User { name } => Ok(AuthReply::Names(user(view, name)?.roles)),
        AuthQuery::Users => Ok(AuthReply::Names(records::names(view, keys::USER_SPAN))),
        AuthQuery::UsersWithRoles => Ok(AuthReply::UsersWithRoles(all_users(view))),
        AuthQuery::Role { name } => role(view, level, name),
        AuthQuery::Roles => Ok(AuthReply::Names(records::names(view, keys::ROLE_SPAN))),
        AuthQuery::RolesWithPermissions => Ok(AuthReply::RolesWithPermissions(all_roles(view, level))),
        AuthQuery::Explain { user: name, kind, range } => {
            Ok(AuthReply::Explanation(explain(view, &user(view, name)?, *kind, range)))
        }
        AuthQuery::Login { name } => {
            let settings = AuthSettings::load(view);
            if !settings.enabled {
                return Err(AuthRejection::NotEnabled.into());
            }
            let user = UserRecord::load(view, name).ok_or(AuthRejection::Failed)?;
            Ok(AuthReply::Login { password: user.password, revision: settings.revision })
        }
        AuthQuery::HasDuty(_) => Ok(AuthReply::Permitted),
    }
}

fn user(view: &dyn View, name: &str) -> Result<UserRecord, AuthRejection> {
    UserRecord::load(view, name).ok_or(AuthRejection::UserNotFound)
}

fn all_users(view: &dyn View) -> Vec<UserInfo> {
    let account = |name: String| {
        let UserRecord { password, proofs_since: _, roles } = UserRecord::load(view, &name)?;
        Some(UserInfo { name, has_password: password != Password::None, roles })
    };
    records::names(view, keys::USER_SPAN).into_iter().filter_map(account).collect()
}

fn role(view: &dyn View, level: ReleaseLevel, name: &str) -> Result<AuthReply, Rejection> {
    let exists = level.allows(Gate::BuiltInRoles) || RoleRecord::load(view, name).is_some();
    let permissions = duty::permissions(view, name).filter(|_| exists).ok_or(AuthRejection::RoleNotFound)?;
    Ok(AuthReply::Permissions(if name == ROOT_ROLE { root_permissions() } else { permissions }))
}

/// Permissions of the role `root`.
fn root_permissions() -> Vec<Permission> {
    vec![Permission::of(Right::ReadWrite, KeyRange::prefix(b""))]
}

fn all_roles(view: &dyn View, level: ReleaseLevel) -> Vec<RoleInfo> {
    let added = records::names(view, keys::ROLE_SPAN).into_iter().filter(|name| name != ROOT_ROLE);
    let added = added.map(|name| (name, false));
    let own = duty::built_in_roles(view).filter(|_| level.allows(Gate::BuiltInRoles)).chain([ROOT_ROLE]);
    let mut all: Vec<_> = added.chain(own.map(|name| (name.to_owned(), true))).collect();
    all.sort();
    let definition = |(name, built_in): (String, bool)| {
        let permissions = duty::permissions(view, &name).unwrap_or_default();
        let permissions = if name == ROOT_ROLE { root_permissions() } else { permissions };
        RoleInfo { name, built_in, permissions }
    };
    all.into_iter().map(definition).collect()
}
