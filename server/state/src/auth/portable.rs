//! Import and export of all users and roles, for a move from or to etcd.

use super::records::{self, AuthSettings, RoleRecord, UserRecord};
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use oarlock_types::auth::op::{Password, Permission};
use std::collections::{BTreeMap, BTreeSet};

/// Users and roles, without logins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortableUsers {
    /// Authentication is on.
    pub is_enabled: bool,
    /// The auth revision.
    pub revision: u64,
    /// Password and roles of each user.
    pub users: BTreeMap<String, (Password, BTreeSet<String>)>,
    /// Permissions of each role, ordered by their first key.
    pub roles: BTreeMap<String, Vec<Permission>>,
}

impl PortableUsers {
    /// Reads the users and roles of a state.
    pub fn load(view: &dyn View) -> Self {
        let settings = AuthSettings::load(view);
        let user = |name: String| {
            let UserRecord { password, roles, .. } = UserRecord::load(view, &name)?;
            Some((name, (password, roles.into_iter().collect())))
        };
        let role = |name: String| RoleRecord::load(view, &name).map(|role| (name, role.permissions));
        Self {
            is_enabled: settings.enabled,
            revision: settings.revision,
            users: records::names(view, keys::USER_SPAN).into_iter().filter_map(user).collect(),
            roles: records::names(view, keys::ROLE_SPAN).into_iter().filter_map(role).collect(),
        }
    }

    /// Writes them into a state that has none. The first login draws the key that signs tokens.
    pub(crate) fn store(&self, overlay: &mut EntryOverlay<'_>) {
        let revision = self.revision.max(1);
        AuthSettings { enabled: self.is_enabled, revision, ..AuthSettings::default() }.store(overlay);
        for (name, (password, roles)) in &self.users {
            let roles = roles.iter().cloned().collect();
            UserRecord { password: password.clone(), proofs_since: revision, roles }.store(overlay, name);
        }
        for (name, permissions) in &self.roles {
            RoleRecord { permissions: permissions.clone() }.store(overlay, name);
        }
    }
}
