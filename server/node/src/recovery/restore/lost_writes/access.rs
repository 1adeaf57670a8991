//! Changes of users, roles and quotas that a failover has lost. They have no revision, so only the log knows them.
//!
//! The log also has requests that were refused. A request is therefore listed only if the last state of the old timeline
//! agrees with it. So an operator can repeat the whole list without granting more than that timeline did.

use crate::core::consensus::{self, ReplicaStartError};
use crate::storage::LogStore;
use oarlock_state::{Machine, View};
use oarlock_types::auth::{AuthOp, AuthQuery, AuthReply, Password, Permission, ResourceKind, Right};
use oarlock_types::command::{KeyRange, QueryReply, shown};
use oarlock_types::quota::{QuotaAmounts, QuotaLimits, QuotaOp, QuotaQuery, QuotaScope, UNLIMITED};
use oarlock_types::{Caller, Command, EntryBody, Index, Query};
use raft::eraftpb::EntryType;

/// Number of elections that a failover may have needed. Each leaves an empty entry before the failover's own.
const ELECTIONS_MAX: u64 = 64;

/// The place in the log at which a failover has left the old timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailoverPosition {
    /// Index before the failover's entry. The old timeline has other entries where the new one has its elections.
    pub(super) index: u64,
    /// Time of the last entry with proposals that both timelines have.
    pub(super) stamp_ms: u64,
}

/// A change of users, roles or quotas that only the old timeline had. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostAccessChange {
    /// Time in milliseconds since 1970.
    pub stamp_ms: u64,
    /// User who made the change, if authentication was on.
    pub user: Option<String>,
    /// Name of the operation, as in the audit log.
    pub operation: &'static str,
    /// The user, role or quota that was changed; empty if authentication was switched.
    pub name: String,
    /// The role or permission that was granted or revoked, or the limits of a quota; otherwise empty.
    pub detail: String,
    /// False if no directory knew the change as committed.
    pub is_committed: bool,
}

/// The last state of the old timeline.
pub(super) struct FinalState<'a> {
    pub(super) machine: &'a Machine,
    pub(super) view: &'a dyn View,
}

/// Lists the changes after a failover, oldest first. Returns `None` if the log no longer has all those entries.
pub(super) fn lost_changes(
    log: &dyn LogStore,
    failover: FailoverPosition,
    committed: Index,
    state: &FinalState<'_>,
) -> Result<Option<Vec<LostAccessChange>>, ReplicaStartError> {
    if failover.index < log.first_index() {
        return Ok(None);
    }
    let mut changes = Vec::new();
    let mut has_passed_kept = false;
    let before_elections = failover.index.saturating_sub(ELECTIONS_MAX).max(log.first_index() - 1);
    consensus::replay(log, Index(before_elections), &mut |entry| {
        if entry.entry_type() != EntryType::EntryNormal {
            return Ok(());
        }
        let entry = consensus::decode_entry(entry, state.machine.conf_state())?;
        let EntryBody::Proposals { stamp, proposals } = entry.body else { return Ok(()) };
        let stamp_ms = stamp.wall_ms.unwrap_or(stamp.log_ms);
        if !has_passed_kept && entry.index.get() <= failover.index && stamp_ms == failover.stamp_ms {
            // This is the last entry that was kept. If no entry has its time, the list begins too early, not too late.
            has_passed_kept = true;
            changes.clear();
            return Ok(());
        }
        for proposal in proposals {
            let Some((name, detail)) = state.effect_of(&proposal.command) else { continue };
            let operation = proposal.command.audited_operation().expect("changes of access are audited").name;
            let user = match proposal.caller {
                Caller::User(principal) => Some(principal.name.clone()),
                Caller::Anonymous | Caller::Server => None,
            };
            let is_committed = entry.index <= committed;
            changes.push(LostAccessChange { stamp_ms, user, operation, name, detail, is_committed });
        }
        Ok(())
    })?;
    Ok(Some(changes))
}

impl FinalState<'_> {
    /// Returns name and detail of a change of access, if this state shows its effect.
    fn effect_of(&self, command: &Command) -> Option<(String, String)> {
        match command {
            Command::Auth(op) if self.shows(op) => Some(describe(op)),
            Command::Quota(QuotaOp::Set { of, limits }) if self.has_limits(of, *limits) => {
                Some((of.to_string(), describe_limits(*limits)))
            }
            Command::Quota(QuotaOp::Remove { of }) if self.limits_of(of).is_none() => {
                Some((of.to_string(), String::new()))
            }
            _ => None,
        }
    }

    fn shows(&self, op: &AuthOp) -> bool {
        let is_enabled =
            || matches!(self.read(AuthQuery::Status), Some(AuthReply::Status { enabled: true, .. }));
        let has_role = |user: &str, role: &String| self.roles_of(user).is_some_and(|all| all.contains(role));
        match op {
            AuthOp::Enable { .. } => is_enabled(),
            AuthOp::Disable => !is_enabled(),
            AuthOp::RotateKey { .. } => true,
            // A member draws the first key by itself.
            AuthOp::DrawKey { .. } => false,
            AuthOp::AddUser { name, .. } => self.roles_of(name).is_some(),
            AuthOp::DeleteUser { name } => self.roles_of(name).is_none(),
            AuthOp::ChangePassword { name, hash } => {
                let login = self.read(AuthQuery::Login { name: name.clone() });
                matches!(login, Some(AuthReply::Login { password: Password::Hash(stored), .. }) if stored == *hash)
            }
            AuthOp::GrantRole { user, role } => has_role(user, role),
            AuthOp::RevokeRole { user, role } => !has_role(user, role),
            AuthOp::AddRole { name } => self.permissions_of(name).is_some(),
            AuthOp::DeleteRole { name } => self.permissions_of(name).is_none(),
            AuthOp::GrantPermission { role, permission } => {
                self.permissions_of(role).is_some_and(|all| all.contains(permission))
            }
            AuthOp::RevokePermission { role, kind, range } => {
                let is_revoked_one = |one: &Permission| one.kind == *kind && one.range == *range;
                !self.permissions_of(role).is_some_and(|all| all.iter().any(is_revoked_one))
            }
        }
    }

    fn read(&self, query: AuthQuery) -> Option<AuthReply> {
        match self.machine.read(self.view, &Query::Auth(query)) {
            Ok(QueryReply::Auth(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Returns the roles of a user; `None` if there is no such user.
    fn roles_of(&self, user: &str) -> Option<Vec<String>> {
        let AuthReply::Names(roles) = self.read(AuthQuery::User { name: user.to_owned() })? else {
            return None;
        };
        Some(roles)
    }

    /// Returns the permissions of a role; `None` if there is no such role.
    fn permissions_of(&self, role: &str) -> Option<Vec<Permission>> {
        let reply = self.read(AuthQuery::Role { name: role.to_owned() })?;
        let AuthReply::Permissions(permissions) = reply else { return None };
        Some(permissions)
    }

    fn limits_of(&self, scope: &QuotaScope) -> Option<QuotaAmounts> {
        let reply = self.machine.read(self.view, &Query::Quota(QuotaQuery::List));
        let Ok(QueryReply::Quotas(quotas)) = reply else { return None };
        quotas.into_iter().find(|quota| quota.of == *scope).map(|quota| quota.limits)
    }

    fn has_limits(&self, scope: &QuotaScope, wanted: QuotaLimits) -> bool {
        let Some(stored) = self.limits_of(scope) else { return false };
        let pairs =
            [(wanted.keys, stored.keys), (wanted.bytes, stored.bytes), (wanted.sessions, stored.sessions)];
        pairs.into_iter().all(|(wanted, stored)| wanted.is_none_or(|wanted| wanted == stored))
    }
}

/// Returns the user or role that an operation changes, and the role or permission that it grants or revokes.
fn describe(op: &AuthOp) -> (String, String) {
    match op {
        AuthOp::Enable { .. } | AuthOp::Disable | AuthOp::RotateKey { .. } | AuthOp::DrawKey { .. } => {
            (String::new(), String::new())
        }
        AuthOp::AddUser { name, .. }
        | AuthOp::DeleteUser { name }
        | AuthOp::ChangePassword { name, .. }
        | AuthOp::AddRole { name }
        | AuthOp::DeleteRole { name } => (name.clone(), String::new()),
        AuthOp::GrantRole { user, role } | AuthOp::RevokeRole { user, role } => (user.clone(), role.clone()),
        AuthOp::GrantPermission { role, permission: Permission { right, kind, range } } => {
            (role.clone(), format!("{} {}", right_words(*right), describe_names(*kind, range)))
        }
        AuthOp::RevokePermission { role, kind, range } => (role.clone(), describe_names(*kind, range)),
    }
}

const fn right_words(right: Right) -> &'static str {
    match right {
        Right::Read => "read",
        Right::Write => "write",
        Right::ReadWrite => "read and write",
    }
}

fn describe_names(kind: Option<ResourceKind>, range: &KeyRange) -> String {
    let names = match range {
        KeyRange::Key(name) => shown(name),
        KeyRange::Span { start, .. } if *range == KeyRange::prefix(start) => {
            format!("prefix {}", shown(start))
        }
        KeyRange::Span { start, end: Some(end) } => format!("from {} to before {}", shown(start), shown(end)),
        KeyRange::Span { start, end: None } => format!("from {} on", shown(start)),
    };
    kind.map_or_else(|| names.clone(), |kind| format!("{} {names}", kind.name()))
}

fn describe_limits(limits: QuotaLimits) -> String {
    let describe = |(name, limit): (&str, Option<u64>)| match limit? {
        UNLIMITED => Some(format!("{name} unlimited")),
        limit => Some(format!("{name} {limit}")),
    };
    let named = [("keys", limits.keys), ("bytes", limits.bytes), ("sessions", limits.sessions)];
    named.into_iter().filter_map(describe).collect::<Vec<_>>().join(", ")
}
