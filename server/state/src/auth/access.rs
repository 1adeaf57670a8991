//! Authorization: decides for every command and query, of every protocol, whether the caller may do it.
//!
//! | operation | needs |
//! | --- | --- |
//! | read, compare or watch keys; get their previous values; use them as guards | read permission for the whole range |
//! | put or delete keys | write permission for the whole range |
//! | compute a value from the current one | read and write permission |
//! | put a sequential key | write permission for all numbers of the prefix |
//! | attach a key to a session, close a session | ownership of the session, or see below |
//! | open a session with a chosen id | no remembered session of another user had this id |
//! | read a session | ownership of the session, or read permission for every key attached to it |
//! | write with a session's sequence numbers, ask for the outcomes | ownership of the session |
//! | acquire, release or hand over a lock | write permission for its name, and ownership of the session |
//! | ask holders to release a lock | write permission for its name |
//! | read or watch a lock, use its token as a guard | read permission for its name |
//! | list or watch a range of locks | read permission for the whole range, for locks and for elections |
//! | join or leave a pool, work on its shards | write permission for its name, and ownership of the session |
//! | create, change or pause a pool, move its shards | write permission for its name |
//! | read or watch a pool, use an epoch as a guard | read permission for its name |
//! | compute a wait-for graph | read permission for all locks and elections |
//! | read, watch or change a znode | read or write permission for its path, from a permission for znodes |
//! | send keep-alives, ask for the remaining time of a session | ownership of the session |
//! | open a session, list members | any user |
//! | save the state | the role `backup` |
//! | change or invite members, transfer the leadership | the role `operator` |
//! | force holds and shards away, compact, clear alarms, hold back the release level | the role `operator` |
//! | read users and roles | the role `auditor`; any user for its own data |
//! | anything else: change users, roles and quotas, read the whole history | the role `root` |
//!
//! A session that was opened without a login has no owner: attaching keys to it or closing it needs write permission
//! for every key and znode attached to it.
//!
//! A permission for a [`ResourceKind`] applies to that kind only. A permission without a kind applies to keys, locks,
//! elections and pools. The role `root` permits everything. The roles `backup`, `operator` and `auditor` are built in,
//! unless somebody has added an ordinary role of the same name: see [`duty`](super::duty).
//!
//! All branches of a transaction are checked, including nested transactions. While authentication is off, nothing is
//! checked and nothing is read.

use super::coverage::PermissionIndex;
use super::duty;
use super::index_cache::PermissionIndexCache;
use super::records::{AuthSettings, UserRecord};
use crate::entry::attachments;
use crate::lock;
use crate::session;
use crate::session::exactly_once;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::auth::caller::{Caller, Principal};
use oarlock_types::auth::kind::ResourceKind;
use oarlock_types::auth::op::Right;
use oarlock_types::auth::rejection::AuthRejection;
use oarlock_types::auth::{Denial, Duty, MissingAccess, RequiredRight};
use oarlock_types::command::{Command, Guard, KeyRange, KvOp, KvTxn, OutcomeKey, Proposal, Query, Rejection};
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::level::{Gate, ReleaseLevel};
use oarlock_types::{match_command, match_query};
use std::cell::OnceCell;
use std::sync::Arc;

/// Access that is needed for something other than a command or a query.
#[derive(Clone, Copy, Debug)]
pub enum RequiredAccess<'a> {
    /// Watching a range of a keyspace.
    Watch(Keyspace, &'a KeyRange),
    /// Changing a range of keys.
    WriteKeys(&'a KeyRange),
    /// Administrative work.
    Duty(Duty),
}

/// The sessions for which a caller may send keep-alives and ask for the remaining time. Computed once for many
/// sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessibleSessions {
    /// Every session, regardless of its owner.
    All,
    /// Sessions that this user owns, and sessions that were opened without a login.
    User(Arc<Principal>),
}

impl AccessibleSessions {
    /// Returns whether a session of this owner is included.
    pub fn contains(&self, owner: &str) -> bool {
        match self {
            Self::All => true,
            Self::User(user) => owner.is_empty() || owner == user.name,
        }
    }
}

type AccessResult = Result<(), Rejection>;

/// Access rights of a caller.
pub(crate) struct Access<'v> {
    view: &'v dyn View,
    indexes: &'v PermissionIndexCache,
    level: ReleaseLevel,
    /// The user whose rights are checked; `None` for a caller that may do everything.
    restricted: Option<RestrictedUser<'v>>,
}

struct RestrictedUser<'v> {
    name: &'v str,
    user: UserRecord,
    /// Permissions of all roles of the user. Loaded on first use.
    permissions: OnceCell<Arc<PermissionIndex>>,
}

impl<'v> Access<'v> {
    /// Loads the access rights of a caller.
    ///
    /// # Errors
    /// Authentication is on, and the caller has no login or an outdated one.
    pub(crate) fn of(
        view: &'v dyn View,
        indexes: &'v PermissionIndexCache,
        level: ReleaseLevel,
        settings: &AuthSettings,
        caller: &'v Caller,
    ) -> Result<Self, Rejection> {
        let limited = match caller {
            _ if !settings.enabled => None,
            Caller::Server => None,
            Caller::Anonymous => return Err(AuthRejection::NoToken.into()),
            Caller::User(principal) => RestrictedUser::of(view, settings, principal)?,
        };
        Ok(Self { view, indexes, level, restricted: limited })
    }

    /// Returns the sessions for which the caller may send keep-alives. Below the release level of
    /// [`Gate::SessionOwner`], every user may send them for every session.
    pub(crate) fn sessions(
        view: &dyn View,
        level: ReleaseLevel,
        settings: &AuthSettings,
        caller: &Caller,
    ) -> Result<AccessibleSessions, AuthRejection> {
        if !settings.enabled || !level.allows(Gate::SessionOwner) {
            return Ok(AccessibleSessions::All);
        }
        let user = match caller {
            Caller::Server => return Ok(AccessibleSessions::All),
            Caller::Anonymous => return Err(AuthRejection::NoToken),
            Caller::User(user) => user,
        };
        Ok(if RestrictedUser::of(view, settings, user)?.is_some() {
            AccessibleSessions::User(user.clone())
        } else {
            AccessibleSessions::All
        })
    }

    /// Checks the request id of a proposal: only the owner of a session may write with its sequence numbers.
    pub(crate) fn check_names(&self, proposal: &Proposal) -> AccessResult {
        match &proposal.request {
            Some(request) => self.check_session_owner(request.session),
            None => Ok(()),
        }
    }

    /// Checks whether a proposal may be executed.
    pub(crate) fn check_proposal(&self, proposal: &Proposal) -> AccessResult {
        if self.restricted.is_none() {
            return Ok(());
        }
        proposal.guards.iter().try_for_each(|guard| self.check_guard(guard))?;
        match_command!(&proposal.command, op => self.check_rights(&op.required_rights()), {
            Command::Txn(txn) => self.check_txn(txn),
            Command::OpenSession(open) => self.check_session_id(open.id),
            Command::CloseSession { session } => self.check_end_session(*session),
            Command::Compact { .. }
            | Command::UpdateMember { .. }
            | Command::SetAlarm { .. }
            | Command::SetDowngrade { .. } => self.check_duty(Duty::Operation),
            Command::TouchSessions { .. }
            | Command::ExpireSessions { .. }
            | Command::PublishMember { .. }
            | Command::RaiseReleaseLevel { .. }
            | Command::CheckDigest { .. } => self.check_duty(Duty::Administration),
        })
    }

    /// Checks whether a query may be answered.
    pub(crate) fn check_query(&self, query: &Query) -> AccessResult {
        if self.restricted.is_none() {
            return Ok(());
        }
        match_query!(query, query => self.check_rights(&query.required_rights()), {
            Query::Range(query) => self.check_read(ResourceKind::Key, &query.range),
            Query::ReadTxn(txn) => self.check_txn(txn),
            Query::Session { session, want_attached } => self.check_read_session(*session, *want_attached),
            Query::Attached { session, .. } => self.check_read_session(*session, true),
            Query::Sessions { after, limit } => session::ids_after(self.view, *after, *limit)
                .into_iter()
                .try_for_each(|session| self.check_read_session(session, false)),
            Query::Outcome { request: OutcomeKey::Session { session, .. } } => {
                self.check_session_owner(*session)
            }
            // Every user has a separate set of idempotency keys.
            Query::Outcome { request: OutcomeKey::Idempotency { .. } }
            | Query::Members
            | Query::Sites
            | Query::Conditions => Ok(()),
            Query::CheckToken(guard) => self.check_guard(guard),
            Query::KeyHistory(query) => self.check_read(ResourceKind::Key, &query.range),
            Query::RevisionAt { range, .. } => self.check_revision_at(range),
            Query::Invitations | Query::LongestHold => self.check_duty(Duty::Operation),
            Query::History { .. } | Query::Previous { .. } => {
                self.check_duty(Duty::Administration)
            }
        })
    }

    /// The revision at a time is the same for keys and znodes, so a reader of either may ask for it.
    fn check_revision_at(&self, range: &KeyRange) -> AccessResult {
        if self.has_permission(Right::Read, ResourceKind::Znode, range) {
            return Ok(());
        }
        self.check_read(ResourceKind::Key, range)
    }

    /// Checks an access that is neither a command nor a query.
    pub(crate) fn check(&self, need: RequiredAccess<'_>) -> AccessResult {
        match need {
            RequiredAccess::Watch(keyspace, range) => self.check_keyspace(Right::Read, keyspace, range),
            RequiredAccess::WriteKeys(range) => self.check_write(ResourceKind::Key, range),
            RequiredAccess::Duty(duty) => self.check_duty(duty),
        }
    }

    /// Checks the rights that an operation or a query of a subject needs.
    fn check_rights(&self, rights: &[RequiredRight<'_>]) -> AccessResult {
        let Some(limited) = &self.restricted else { return Ok(()) };
        rights.iter().try_for_each(|needed| match needed {
            RequiredRight::Resources { right, kind, range } => self.check_permission(*right, *kind, range),
            RequiredRight::LockOrElection { right, name } => self.check_lock(*right, name),
            RequiredRight::SessionOwner(session) => self.check_session_owner(*session),
            RequiredRight::AttachToSession(session) => self.check_end_session(*session),
            RequiredRight::ReadSession { session, want_attached } => {
                self.check_read_session(*session, *want_attached)
            }
            RequiredRight::ReadUser(name) if *name == limited.name => Ok(()),
            RequiredRight::ReadRole(name) if limited.user.roles.iter().any(|role| role == name) => Ok(()),
            RequiredRight::ReadUser(_) | RequiredRight::ReadRole(_) => self.check_duty(Duty::Audit),
            RequiredRight::Duty(duty) => self.check_duty(*duty),
        })
    }

    fn check_txn(&self, txn: &KvTxn) -> AccessResult {
        txn.compare.iter().try_for_each(|compare| self.check_read(ResourceKind::Key, &compare.range))?;
        txn.then.iter().chain(&txn.otherwise).try_for_each(|op| self.check_kv_op(op))
    }

    fn check_kv_op(&self, op: &KvOp) -> AccessResult {
        match op {
            KvOp::Range(query) => self.check_read(ResourceKind::Key, &query.range),
            KvOp::Put(put) => {
                let key = KeyRange::Key(put.key.clone());
                self.check_write(ResourceKind::Key, &key)?;
                self.check_end_session(put.owner)?;
                if put.want_previous { self.check_read(ResourceKind::Key, &key) } else { Ok(()) }
            }
            KvOp::Delete { range, want_previous, limit: _ } => {
                self.check_write(ResourceKind::Key, range)?;
                if *want_previous { self.check_read(ResourceKind::Key, range) } else { Ok(()) }
            }
            KvOp::Txn(txn) => self.check_txn(txn),
            KvOp::Update { key, update: _ } => {
                let key = KeyRange::Key(key.clone());
                self.check_write(ResourceKind::Key, &key)?;
                self.check_read(ResourceKind::Key, &key)
            }
            KvOp::PutSequential { prefix, value: _, owner } => {
                self.check_write(ResourceKind::Key, &sequential_keys(prefix))?;
                self.check_end_session(*owner)
            }
        }
    }

    fn check_guard(&self, guard: &Guard) -> AccessResult {
        let (kind, name) = ResourceKind::of_token(&guard.scope);
        self.check_read(kind, &KeyRange::Key(name.clone()))
    }

    /// Checks access to a range of a keyspace.
    fn check_keyspace(&self, right: Right, keyspace: Keyspace, range: &KeyRange) -> AccessResult {
        match (keyspace, range) {
            (Keyspace::Lock, KeyRange::Key(name)) => self.check_lock(right, name),
            (_, range) => ResourceKind::of_keyspace(keyspace)
                .iter()
                .try_for_each(|kind| self.check_permission(right, *kind, range)),
        }
    }

    /// Checks access to a lock or an election. Both share one set of names, so the permission must be for the kind that
    /// has this name. If nothing has this name, there is nothing to read or change, and a permission for either kind is
    /// enough.
    fn check_lock(&self, right: Right, name: &Bytes) -> AccessResult {
        if self.restricted.is_none() {
            return Ok(());
        }
        let range = KeyRange::Key(name.clone());
        let has = |kind| self.has_permission(right, kind, &range);
        let is_permitted = match lock::kind(self.view, name) {
            Some(kind) => has(kind.resource_kind()),
            None => has(ResourceKind::Lock) || has(ResourceKind::Election),
        };
        self.require(is_permitted, || {
            if has(ResourceKind::Lock) {
                // The permission for a lock was not enough, so this is an election.
                MissingAccess::Permission(right, ResourceKind::Election, range.clone())
            } else {
                MissingAccess::LockOrElection(right, name.clone())
            }
        })
    }

    fn check_read(&self, kind: ResourceKind, range: &KeyRange) -> AccessResult {
        self.check_permission(Right::Read, kind, range)
    }

    fn check_write(&self, kind: ResourceKind, range: &KeyRange) -> AccessResult {
        self.check_permission(Right::Write, kind, range)
    }

    fn check_permission(&self, right: Right, kind: ResourceKind, range: &KeyRange) -> AccessResult {
        self.require(self.has_permission(right, kind, range), || {
            MissingAccess::Permission(right, kind, range.clone())
        })
    }

    fn has_permission(&self, right: Right, kind: ResourceKind, range: &KeyRange) -> bool {
        let Some(limited) = &self.restricted else { return true };
        let permissions =
            limited.permissions.get_or_init(|| self.indexes.get(self.view, &limited.user.roles));
        permissions.covers(right, kind, range)
    }

    /// Checks whether the caller may close a session and attach keys to it. If the session has an owner, only the owner
    /// may, regardless of the attached keys. A session that was opened without a login has no owner. Then the caller
    /// needs write permission for all attached keys, because a further key can change when the session ends, and the
    /// other keys end with it.
    fn check_end_session(&self, session: SessionId) -> AccessResult {
        // Most puts name no session, and the search for a missing record would go to the disk.
        if session != SessionId(0)
            && self.level.allows(Gate::SessionOwner)
            && let Some(limited) = &self.restricted
            && let Some(owner) = session::principal(self.view, session).filter(|owner| !owner.is_empty())
        {
            return self.require(owner == limited.name, || MissingAccess::Ownership(session));
        }
        self.check_attached(session, Right::Write)
    }

    /// Checks whether the caller may open a session with this id. Opening it deletes the remembered outcomes of an
    /// ended session with the same id, and the owner of that session could still ask for them.
    fn check_session_id(&self, id: SessionId) -> AccessResult {
        // The session itself reports an id that is in use.
        let is_new = id == SessionId(0) || session::principal(self.view, id).is_some();
        if is_new || !self.level.allows(Gate::SessionOwner) {
            return Ok(());
        }
        self.check_session_owner(id)
    }

    fn check_read_session(&self, session: SessionId, want_attached: bool) -> AccessResult {
        if !want_attached && self.is_owner(session) {
            return Ok(());
        }
        self.check_attached(session, Right::Read)
    }

    fn check_attached(&self, session: SessionId, right: Right) -> AccessResult {
        if self.restricted.is_none() || session == SessionId(0) {
            return Ok(());
        }
        // Reads are not in the log, so only writes need the gate.
        let is_guarded = right == Right::Read || self.level.allows(Gate::GuardedEphemerals);
        let has_owner = || session::principal(self.view, session).is_some_and(|owner| !owner.is_empty());
        let checked = attachments::each_attached(self.view, session, &mut |keyspace, key| match keyspace {
            Keyspace::Tree if self.is_owner(session) && (!is_guarded || has_owner()) => Ok(()),
            _ => self.check_keyspace(right, keyspace, &KeyRange::Key(key)),
        });
        self.require(checked.is_ok(), || MissingAccess::Attached(right, session))
    }

    fn check_session_owner(&self, session: SessionId) -> AccessResult {
        self.require(self.is_owner(session), || MissingAccess::Ownership(session))
    }

    /// Returns whether the caller owns a session. Every caller counts as the owner of a session that has none, or that
    /// does not exist.
    fn is_owner(&self, session: SessionId) -> bool {
        let Some(limited) = &self.restricted else { return true };
        let owner =
            session::principal(self.view, session).or_else(|| exactly_once::principal(self.view, session));
        owner.is_none_or(|owner| owner.is_empty() || owner == limited.name)
    }

    fn check_duty(&self, duty: Duty) -> AccessResult {
        let Some(limited) = &self.restricted else { return Ok(()) };
        self.require(duty::permits(self.view, &limited.user.roles, duty), || MissingAccess::Duty(duty))
    }

    /// Rejects the request of a restricted user unless it is permitted, and says what is missing.
    fn require(&self, is_permitted: bool, missing: impl FnOnce() -> MissingAccess) -> AccessResult {
        let Some(limited) = &self.restricted else { return Ok(()) };
        if is_permitted {
            return Ok(());
        }
        let missing = missing();
        let has_any = |kind, range: &KeyRange| {
            [Right::Read, Right::Write].into_iter().any(|right| self.has_permission(right, kind, range))
        };
        let has_other_right = match &missing {
            MissingAccess::Permission(_, kind, range) => has_any(*kind, range),
            MissingAccess::LockOrElection(_, name) => {
                has_any(ResourceKind::Lock, &KeyRange::Key(name.clone()))
            }
            MissingAccess::Attached(..) => has_any(ResourceKind::Key, &KeyRange::prefix(b"")),
            MissingAccess::Ownership(_) | MissingAccess::Duty(_) => false,
        };
        let role = limited.user.roles.iter().find(|role| !duty::is_built_in(self.view, role)).cloned();
        Err(Rejection::Denied(Box::new(Denial {
            user: limited.name.to_owned(),
            role,
            missing,
            has_other_right,
        })))
    }
}

impl<'v> RestrictedUser<'v> {
    /// Returns `None` for a user with the role `root`.
    fn of(
        view: &dyn View,
        settings: &AuthSettings,
        principal: &'v Principal,
    ) -> Result<Option<Self>, AuthRejection> {
        if settings.is_void(principal.proven_at) {
            return Err(AuthRejection::Stale);
        }
        let user = UserRecord::load(view, &principal.name);
        let user =
            user.filter(|user| user.proofs_since <= principal.proven_at).ok_or(AuthRejection::Stale)?;
        let limited = Self { name: &principal.name, user, permissions: OnceCell::new() };
        Ok((!limited.user.is_root()).then_some(limited))
    }
}

/// Range of all keys that [`KvOp::PutSequential`] can create with a prefix.
fn sequential_keys(prefix: &Bytes) -> KeyRange {
    let start = [prefix.as_ref(), b"00000000000000000000"].concat().into();
    let end = [prefix.as_ref(), b"99999999999999999999\0"].concat().into();
    KeyRange::Span { start, end: Some(end) }
}
