//! A request for a page: its caller, the age of the member's state, and queries in the caller's name.

use crate::Console;
use crate::address::FormFields;
use crate::error::{PageError, PageResult};
use crate::login::BrowserLogin;
use crate::visit_audit::{QueryPurpose, VisitAudit, keys_of};
use axum::http::StatusCode;
use bytes::Bytes;
use oarlock_base::config::ConsoleMode;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest};
use oarlock_types::auth::{
    AuthQuery, AuthReply, Denial, Duty, MissingAccess, ROOT_ROLE, ResourceKind, Right,
};
use oarlock_types::command::{KeyRange, KeyValue, QueryReply, RangeQuery, RangeReply};
use oarlock_types::{Caller, MemberId, Query, Rejection, Revision};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Time for a majority to confirm that this member's state is current.
const CONFIRM_MS: u32 = 1000;
/// Bytes of records in one read.
const READ_BYTES: u64 = 1 << 20;

/// Sends a query as the visit's caller, and takes the expected reply apart.
macro_rules! ask {
    ($visit:expr, $query:expr, $reply:pat => $value:expr) => {
        match $visit.read($query).await {
            Ok($reply) => Ok($value),
            Ok(_) => Err($crate::error::PageError::UnexpectedReply),
            Err(error) => Err(error),
        }
    };
}
pub(crate) use ask;

/// A request for a page. All its queries read this member's own state, so they work without a majority.
#[derive(Clone)]
pub struct Visit {
    /// The console.
    pub console: Arc<Console>,
    /// The user, or an anonymous caller while authentication is off.
    pub caller: Caller,
    /// The proofs from which the caller follows.
    pub login: BrowserLogin,
    /// Query of the address.
    pub query: FormFields,
    /// True if a majority has just confirmed that the member has all acknowledged writes.
    pub is_current: bool,
    /// Revision of the state at the beginning of the visit.
    pub revision: Revision,
    /// Roles of the user; `None` for a caller that may do everything.
    roles: Option<Vec<String>>,
    /// True if authentication is on, and the user has the role `root`.
    is_root: bool,
    /// Message about the action that has led to the page.
    pub confirmation: Option<&'static str>,
    /// Queries of the visit that the audit log has recorded.
    pub audit: Arc<VisitAudit>,
    purpose: QueryPurpose,
    /// True once a query was denied that was no probe.
    was_denied: Arc<AtomicBool>,
}

impl Visit {
    /// Begins a visit. Returns `None` if the caller has to log in first.
    pub async fn begin(
        console: &Arc<Console>,
        login: &BrowserLogin,
        query: FormFields,
    ) -> PageResult<Option<Self>> {
        let handle = &console.handle;
        let caller = login.caller(console);
        if handle.auth_enabled() && caller.name().is_none() {
            return Ok(None);
        }
        let is_current = console.confirm_state().await;
        if is_current {
            console.leader_contact.note();
        }
        let revision = handle.revision_now();
        let mut visit = Self {
            console: console.clone(),
            caller,
            query,
            is_current,
            revision,
            roles: None,
            is_root: false,
            login: login.clone(),
            confirmation: None,
            audit: Arc::default(),
            purpose: QueryPurpose::Requested,
            was_denied: Arc::default(),
        };
        if handle.auth_enabled() {
            let own =
                Query::Auth(AuthQuery::User { name: visit.caller.name().unwrap_or_default().to_owned() });
            match ask!(visit, own, QueryReply::Auth(AuthReply::Names(roles)) => roles) {
                Ok(roles) if roles.iter().any(|role| role == ROOT_ROLE) => visit.is_root = true,
                Ok(roles) => visit.roles = Some(roles),
                Err(error)
                    if matches!(error.rejection(), Some(Rejection::Auth(_) | Rejection::Denied(_))) =>
                {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(visit))
    }

    /// Returns the same visit for queries that the user has not asked for. Their refusals are not audited.
    pub fn probe(&self) -> Self {
        Self { purpose: QueryPurpose::Probe, ..self.clone() }
    }

    /// Returns whether the caller lacks a permission for something that the page was to show.
    pub fn was_denied(&self) -> bool {
        self.was_denied.load(Relaxed)
    }

    /// Sends a request that changes nothing.
    pub async fn call(&self, request: MemberRequest) -> PageResult<MemberReply> {
        let handle = &self.console.handle;
        let log = handle.audit_log();
        let record =
            log.and_then(|log| log.begin(&self.caller, remote::address(), handle.auth_enabled(), &request));
        let range = keys_of(&request);
        let result = handle.call_with_record(&self.caller, request, None).await;
        if let Some(record) = record {
            self.audit.finish(record, range, self.purpose, &result);
        }
        let result = result.map_err(PageError::from);
        if self.purpose == QueryPurpose::Requested && result.as_ref().is_err_and(PageError::is_denied) {
            self.was_denied.store(true, Relaxed);
        }
        result
    }

    /// Sends a query.
    pub async fn read(&self, query: Query) -> PageResult<QueryReply> {
        let read = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
        match self.call(read).await? {
            MemberReply::Answer { answer, .. } => Ok(answer),
            _ => Err(PageError::UnexpectedReply),
        }
    }

    /// Reads the first records of a range.
    pub async fn records(&self, range: KeyRange, limit: usize, keys_only: bool) -> PageResult<RangeReply> {
        let query =
            RangeQuery { limit: limit as u64, keys_only, byte_budget: READ_BYTES, ..RangeQuery::of(range) };
        ask!(self, Query::Range(query), QueryReply::Range(reply) => reply)
    }

    /// Reads a key as it was at a revision; zero for now.
    pub async fn key_at(&self, key: &Bytes, revision: Revision) -> PageResult<Option<KeyValue>> {
        let read = |revision| async move {
            let query = RangeQuery { revision, ..RangeQuery::of(KeyRange::Key(key.clone())) };
            ask!(self, Query::Range(query), QueryReply::Range(reply) => reply.records.into_iter().next())
        };
        let error = match read(revision).await {
            Ok(record) => return Ok(record),
            Err(error) => error,
        };
        let Some(&Rejection::Compacted { oldest, .. }) = error.rejection() else { return Err(error) };
        // Compaction keeps the value that was current at its revision, however old that value is.
        read(oldest).await?.filter(|record| record.mod_revision <= revision).map(Some).ok_or(error)
    }

    /// Returns whether the caller may do everything.
    pub fn is_unrestricted(&self) -> bool {
        self.roles.is_none()
    }

    /// Returns whether the caller has proved that it has the role `root`. Nobody has while authentication is off.
    pub fn is_root(&self) -> bool {
        self.is_root
    }

    /// Returns the state's refusal for an access that the caller lacks, for checks that the console makes beforehand.
    pub fn denial(&self, missing: MissingAccess) -> Denial {
        let built_in = [Duty::Backup, Duty::Operation, Duty::Audit].map(Duty::role);
        let role = self.roles.iter().flatten().find(|role| !built_in.contains(&role.as_str())).cloned();
        // A page offers to change only what it shows.
        let has_other_right = matches!(
            missing,
            MissingAccess::Permission(Right::Write, ..) | MissingAccess::Attached(Right::Write, _)
        );
        Denial { user: self.caller.name().unwrap_or_default().to_owned(), role, missing, has_other_right }
    }

    /// Checks that the caller may write a resource. The log checks it again.
    pub async fn check_write(&self, kind: ResourceKind, name: &Bytes) -> PageResult<()> {
        if self.may_write(kind, name).await {
            return Ok(());
        }
        Err(self.denial(MissingAccess::Permission(Right::Write, kind, KeyRange::Key(name.clone()))).into())
    }

    /// Returns whether the caller has a duty.
    pub async fn has_duty(&self, duty: Duty) -> bool {
        self.is_unrestricted() || self.probe().read(Query::Auth(AuthQuery::HasDuty(duty))).await.is_ok()
    }

    /// Returns whether the caller may write a resource.
    pub async fn may_write(&self, kind: ResourceKind, name: &Bytes) -> bool {
        let Some(user) = self.caller.name().filter(|_| !self.is_unrestricted()) else { return true };
        let query = AuthQuery::Explain { user: user.to_owned(), kind, range: KeyRange::Key(name.clone()) };
        let roles =
            ask!(self, Query::Auth(query), QueryReply::Auth(AuthReply::Explanation(of)) => of.writing);
        roles.is_ok_and(|roles| !roles.is_empty())
    }

    /// Returns the ranges of one kind of resources that the caller may read, ordered by their first names.
    pub async fn readable(&self, kind: ResourceKind) -> PageResult<Vec<KeyRange>> {
        let Some(roles) = &self.roles else { return Ok(vec![KeyRange::prefix(b"")]) };
        let mut ranges = Vec::new();
        for role in roles {
            let query = Query::Auth(AuthQuery::Role { name: role.clone() });
            let all = ask!(self, query, QueryReply::Auth(AuthReply::Permissions(all)) => all)?;
            let reading = all.into_iter().filter(|one| one.right != Right::Write && one.concerns(kind));
            ranges.extend(reading.map(|permission| permission.range));
        }
        ranges.sort_by(|a, b| first_name(a).cmp(first_name(b)));
        ranges.dedup();
        Ok(ranges)
    }

    /// Checks that the console offers actions now.
    pub fn check_actions_open(&self) -> PageResult<()> {
        if let Some(reason) = self.console.read_only_reason() {
            return Err(PageError::Closed(StatusCode::FORBIDDEN, reason));
        }
        let reason = "Actions are closed until this member reaches a majority again.";
        if self.is_current { Ok(()) } else { Err(PageError::Closed(StatusCode::SERVICE_UNAVAILABLE, reason)) }
    }

    /// Returns whether the console offers actions now.
    pub fn offers_actions(&self) -> bool {
        self.check_actions_open().is_ok()
    }
}

/// Returns the first name of a range. etcd's clients begin the range of all keys with a zero byte.
pub fn first_name(range: &KeyRange) -> &[u8] {
    match range {
        KeyRange::Span { start, .. } if start.as_ref() == [0] => b"",
        KeyRange::Key(start) | KeyRange::Span { start, .. } => start,
    }
}

impl Console {
    /// Returns true once a majority has confirmed that this member has applied all acknowledged writes.
    pub(crate) async fn confirm_state(&self) -> bool {
        let (query, consistency) = (Query::Conditions, Consistency::Linearizable);
        let read = MemberRequest::Read { query, consistency, timeout_ms: CONFIRM_MS };
        self.handle.status_now().leader != MemberId(0)
            && self.handle.call_as(&Caller::Server, read).await.is_ok()
    }

    /// Returns why the settings allow no actions; `None` if they do.
    pub(crate) fn read_only_reason(&self) -> Option<&'static str> {
        match self.mode {
            ConsoleMode::Write => None,
            ConsoleMode::Auto if self.handle.auth_enabled() => None,
            ConsoleMode::Auto => Some(
                "The console is read-only while authentication is off. For actions, turn authentication on, or start \
                 the member with --console write.",
            ),
            ConsoleMode::Read | ConsoleMode::Off => {
                Some("The console is read-only, because this member runs with --console read.")
            }
        }
    }

    /// Returns the name of a member, or its id if it has none yet.
    pub(crate) fn member_name(&self, node: MemberId) -> String {
        let status = self.handle.status_now();
        let member = status.members.iter().find(|member| member.node == node && !member.name.is_empty());
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    }
}
