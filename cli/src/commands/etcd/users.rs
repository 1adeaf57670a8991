//! Converts users and roles between etcd and Oarlock, so that nobody gains a right.

use bytes::Bytes;
use oarlock_etcd_files::{EtcdContents, EtcdPermission, EtcdRole, EtcdUser};
use oarlock_proto::etcd::authpb::permission::Type;
use oarlock_state::auth::PortableUsers;
use oarlock_types::auth::op::{AuthSecret, Password, Permission};
use oarlock_types::auth::{ROOT_ROLE, ResourceKind, Right};
use oarlock_types::command::KeyRange;
use std::collections::BTreeMap;

/// The lowest key. As the end of a range, it stands for no end.
pub(super) const ZERO_BYTE: Bytes = Bytes::from_static(&[0]);

/// Converts etcd's users and roles.
pub(super) fn from_etcd(contents: &EtcdContents) -> PortableUsers {
    let roles =
        contents.roles.iter().map(|role| (role.name.clone(), permissions_from_etcd(&role.permissions)));
    let roles: BTreeMap<_, _> = roles.collect();

    let users = contents.users.iter().map(|user| {
        let hash = AuthSecret(user.password_hash.clone());
        let password = if user.no_password { Password::None } else { Password::Hash(hash) };
        // A role that does not exist permits nothing in etcd, and could be a built-in one here.
        let held = user.roles.iter().filter(|role| *role == ROOT_ROLE || roles.contains_key(*role));
        (user.name.clone(), (password, held.cloned().collect()))
    });
    let users = users.collect();
    PortableUsers { is_enabled: contents.auth_enabled, revision: contents.auth_revision, users, roles }
}

/// Converts the permissions of a role. They are limited to keys, or they would grant locks and pools, too.
pub(super) fn permissions_from_etcd(permissions: &[EtcdPermission]) -> Vec<Permission> {
    let convert = |EtcdPermission { access, key, range_end }| {
        let right = match Type::try_from(access) {
            Ok(Type::Readwrite) => Right::ReadWrite,
            Ok(Type::Write) => Right::Write,
            Ok(Type::Read) | Err(_) => Right::Read,
        };
        let range = match &range_end[..] {
            [] => KeyRange::Key(key),
            [0] => KeyRange::Span { start: key, end: None },
            _ => KeyRange::Span { start: key, end: Some(range_end) },
        };
        Permission { right, kind: Some(ResourceKind::Key), range }
    };
    normalized(permissions.iter().cloned()).into_iter().map(convert).collect()
}

/// Sorts permissions, merges those with equal ranges, and drops those without any key. etcd 3.4 stores all of these.
fn normalized(permissions: impl Iterator<Item = EtcdPermission>) -> Vec<EtcdPermission> {
    let mut by_range = BTreeMap::new();
    for EtcdPermission { access, key, range_end } in permissions {
        let has_keys =
            if range_end.is_empty() { !key.is_empty() } else { range_end == ZERO_BYTE || key < range_end };
        if has_keys {
            let merged = by_range.entry((key.max(ZERO_BYTE), range_end)).or_insert(access);
            if *merged != access {
                *merged = Type::Readwrite.into();
            }
        }
    }
    by_range.into_iter().map(|((key, range_end), access)| EtcdPermission { access, key, range_end }).collect()
}

/// Converts Oarlock's users and roles, and describes in `dropped` what etcd cannot hold.
pub(super) fn to_etcd(own: &PortableUsers, dropped: &mut Vec<String>) -> EtcdContents {
    let mut contents =
        EtcdContents { auth_enabled: own.is_enabled, auth_revision: own.revision, ..Default::default() };

    for (name, (password, held)) in &own.users {
        let (roles, built_in): (Vec<_>, Vec<_>) =
            held.iter().cloned().partition(|role| role == ROOT_ROLE || own.roles.contains_key(role));
        dropped.extend(built_in.iter().map(|role| format!("the built-in role {role} of the user {name:?}")));
        let password_hash = match password {
            Password::Hash(hash) => hash.0.clone(),
            Password::None => Bytes::new(),
        };
        contents.users.push(EtcdUser {
            name: name.clone(),
            password_hash,
            no_password: *password == Password::None,
            roles,
        });
    }

    for (name, held) in &own.roles {
        let (of_keys, others): (Vec<_>, Vec<_>) =
            held.iter().partition(|one| one.concerns(ResourceKind::Key));
        if !others.is_empty() {
            dropped.push(format!(
                "permissions of the role {name:?} for other things than keys: {}",
                others.len()
            ));
        }
        let permissions = normalized(of_keys.into_iter().map(permission_to_etcd));
        contents.roles.push(EtcdRole { name: name.clone(), permissions });
    }
    contents
}

fn permission_to_etcd(permission: &Permission) -> EtcdPermission {
    let (key, range_end) = match permission.range.clone() {
        KeyRange::Key(key) => (key, Bytes::new()),
        KeyRange::Span { start, end } => (start, end.unwrap_or(ZERO_BYTE)),
    };
    let access = match permission.right {
        Right::Read => Type::Read,
        Right::Write => Type::Write,
        Right::ReadWrite => Type::Readwrite,
    };
    EtcdPermission { access: access.into(), key, range_end }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permission(access: Type, key: &'static str, range_end: &'static str) -> EtcdPermission {
        EtcdPermission { access: access.into(), key: key.into(), range_end: range_end.into() }
    }

    #[test]
    fn odd_permissions_and_missing_roles_give_no_new_rights() {
        let permissions = vec![
            permission(Type::Write, "k", "l"),
            permission(Type::Read, "", "\0"),
            permission(Type::Read, "k", "l"),
            permission(Type::Write, "z", "a"),
            permission(Type::Write, "", ""),
        ];
        let roles = ["app", "operator", "root"].map(String::from).to_vec();
        let contents = EtcdContents {
            users: vec![EtcdUser {
                name: "u".into(),
                password_hash: "hash".into(),
                no_password: false,
                roles,
            }],
            roles: vec![EtcdRole { name: "app".into(), permissions }],
            ..EtcdContents::default()
        };
        let own = from_etcd(&contents);
        assert!(own.roles["app"].iter().all(|one| !one.concerns(ResourceKind::Lock)));

        let mut dropped = Vec::new();
        let back = to_etcd(&own, &mut dropped);
        assert_eq!(back.users[0].roles, ["app", "root"]);
        assert_eq!(
            back.roles[0].permissions,
            [permission(Type::Read, "\0", "\0"), permission(Type::Readwrite, "k", "l")]
        );
        assert_eq!(dropped, [""; 0]);
    }
}
