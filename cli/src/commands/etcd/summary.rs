//! The report of an import: what moves, what cannot move, and what will behave differently.

use super::change_of_row;
use super::import::ImportTarget;
use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::output::{self, human_bytes, say};
use crate::text::shell_word;
use oarlock_etcd_files::{EtcdContents, EtcdDatabase};
use oarlock_state::View;
use oarlock_state::etcd_move::check_sizes;
use oarlock_state::keys::Space;
use oarlock_types::auth::{Duty, ROOT_ROLE};
use oarlock_types::limits::{AUTH_NAME_BYTES_MAX, VALUE_BYTES_MAX};
use oarlock_types::{Revision, SessionId, Timeline};
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Number of obstacles that are listed.
const LISTED_MAX: usize = 1_000;
/// Memory for the end of a lease that even the smallest member has, in bytes.
const LIGHT_LEASE_BYTES: usize = 16 << 20;
/// Time to live from which its renewal by the move is worth a word, in seconds.
const LONG_LEASE_SECONDS: i64 = 600;
/// The roles that `roles.sh` of `oarlock plan` adds.
const PLANNED_ROLES: [&str; 4] = ["application", "agent", "on-call", "member"];

/// Facts about etcd's data.
#[derive(Default)]
pub(super) struct EtcdSummary {
    revision: Revision,
    compacted: Revision,
    keys: u64,
    key_bytes: u64,
    changes: u64,
    /// Size of the keys and values of all changes.
    pub(super) history_bytes: u64,
    leases: usize,
    users: usize,
    roles: usize,
    /// Things that cannot move, each with its remedy.
    pub(super) obstacles: BTreeSet<String>,
    /// Things that will behave differently.
    differences: Vec<String>,
}

impl EtcdSummary {
    /// Reads the whole database, so that all obstacles are known before the long part.
    pub(super) fn of(database: &EtcdDatabase) -> Result<Self, CommandError> {
        let contents = database.contents();
        let mut summary = Self {
            revision: contents.revision,
            compacted: contents.compacted,
            leases: contents.leases.len(),
            users: contents.users.len(),
            roles: contents.roles.len(),
            ..Self::default()
        };
        if Timeline::of(contents.revision) >= Timeline::NAMED_MAX {
            summary.add_obstacle(format!("the revision {} leaves no room for later ones", contents.revision));
        }
        summary.check_leases(contents);
        summary.check_users(contents);
        summary.check_changes(database)?;
        Ok(summary)
    }

    fn add_obstacle(&mut self, obstacle: String) {
        if self.obstacles.len() < LISTED_MAX {
            self.obstacles.insert(obstacle);
        }
    }

    fn check_changes(&mut self, database: &EtcdDatabase) -> Result<(), CommandError> {
        let mut largest = 0;
        for row in database.rows() {
            let change = change_of_row(row?);
            self.changes += 1;
            self.history_bytes += change.content_bytes() as u64;
            largest = largest.max(change.content_bytes());
            if let Err(reason) = check_sizes(&change) {
                self.add_obstacle(format!(
                    "{reason}. Delete it, write any other key, and run `etcdctl compact --physical`"
                ));
            }
        }

        if largest > VALUE_BYTES_MAX {
            let size = human_bytes(largest as u64);
            self.differences
                .push(format!("a value has {size}, so give the members etcd's --max-request-bytes"));
        }
        Ok(())
    }

    fn check_leases(&mut self, contents: &EtcdContents) {
        for lease in contents.leases.iter().filter(|lease| lease.id <= 0) {
            self.add_obstacle(format!(
                "the lease {} has a negative id, and Oarlock takes only positive ones. Let its program choose another",
                lease.id
            ));
        }
        let longest = contents.leases.iter().map(|lease| lease.ttl_seconds).max().unwrap_or(0);
        if longest >= LONG_LEASE_SECONDS {
            self.differences
                .push(format!("each lease gets its whole time to live again, the longest {longest} s"));
        }
    }

    fn check_users(&mut self, contents: &EtcdContents) {
        let role_names = || contents.roles.iter().map(|role| &role.name);
        for name in contents.users.iter().map(|user| &user.name).chain(role_names()) {
            if name.len() > AUTH_NAME_BYTES_MAX {
                self.add_obstacle(format!(
                    "the user or role {name:?} has a name of more than {AUTH_NAME_BYTES_MAX} bytes"
                ));
            }
        }
        for role in role_names().filter(|role| Duty::of_role(role).is_some()) {
            self.differences.push(format!(
                "etcd's role {role} hides the built-in role of that name, until you remove it"
            ));
        }
        for role in role_names().filter(|role| PLANNED_ROLES.contains(&role.as_str())) {
            self.differences.push(format!(
                "etcd's role {role} has the name of a role in the plan's roles.sh, which stops instead of widening it"
            ));
        }
        if !contents.auth_enabled {
            return;
        }

        for user in contents.users.iter().filter(|user| !user.roles.iter().any(|role| role == ROOT_ROLE)) {
            let name = shell_word(&user.name);
            self.differences.push(format!(
                "if the user {name} compacts, as Kubernetes does, run: oarlock auth grant-role {name} operator"
            ));
        }
        self.differences.extend(
            [
                "all clients must log in again, also to renew a lease, or to read the status or the members",
                "a new lease belongs to the user that grants it, and other users cannot use it",
                "passwords of more than 72 bytes, which only old versions of etcd accept, must be cut to that length",
            ]
            .map(String::from),
        );
    }

    /// Notes the number of leases that only keys name, and the lease whose end needs the most memory.
    pub(super) fn note_leases(&mut self, unlisted: usize, heaviest: Option<(SessionId, usize)>) {
        if unlisted > 0 {
            self.differences.push(format!(
                "leases that keys name, but etcd does not have: {unlisted}. They never expire, and you can revoke them"
            ));
        }
        if let Some((lease, bytes)) = heaviest.filter(|(_, bytes)| *bytes > LIGHT_LEASE_BYTES) {
            self.differences.push(format!(
                "the lease {:x} has so many keys that its end needs {} of memory. Choose a --memory-limit-bytes that \
                 allows such a write; see docs/limits.md",
                lease.get(),
                human_bytes(bytes as u64)
            ));
        }
    }

    /// Counts the present keys of the imported state.
    pub(super) fn count_keys(&mut self, state: &dyn View) {
        state.scan(&Space::Kv.start(), &Space::Kv.end(), false, &mut |key, record| {
            self.keys += 1;
            self.key_bytes += (key.len() + record.len()) as u64;
            ControlFlow::Continue(())
        });
    }

    /// Prints the summary. Fails if there are obstacles.
    pub(super) fn print(&self, common: &CommonArgs, target: ImportTarget<'_>) -> Result<(), CommandError> {
        let Self { revision, compacted, keys, changes, leases, users, roles, obstacles, differences, .. } =
            self;
        // A present value is stored under its key, and in the history.
        let state_bytes = self.key_bytes + self.history_bytes;
        let file = match target {
            ImportTarget::File(file) if obstacles.is_empty() => Some(file.display().to_string()),
            ImportTarget::File(_) | ImportTarget::Nowhere(_) => None,
        };

        if common.is_json() {
            output::print_json(&json!({
                "file": file, "revision": revision.get(), "compacted": compacted.get(), "keys": keys, "changes": changes,
                "leases": leases, "users": users, "roles": roles, "state_bytes": state_bytes, "obstacles": obstacles,
                "differences": differences,
            }));
        } else {
            if obstacles.is_empty() {
                let outcome = file.map_or("everything can move".to_owned(), |file| format!("wrote {file}"));
                say!("{outcome}: revision {revision}, history from revision {}", compacted.get().max(1));
                say!("keys: {keys}, changes: {changes}, leases: {leases}, users: {users}, roles: {roles}");
                say!(
                    "each member stores {} before compression, and needs three times that disk space",
                    human_bytes(state_bytes)
                );
            }
            differences.iter().for_each(|line| say!("differs: {}", output::escaped_line(line.as_bytes())));
            obstacles.iter().for_each(|line| say!("cannot move: {line}"));
        }

        if obstacles.is_empty() {
            return Ok(());
        }
        Err(CommandError::ConditionFailed("some of etcd's data cannot move; nothing was written".into()))
    }
}
