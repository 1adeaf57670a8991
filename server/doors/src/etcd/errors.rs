//! etcd's errors. Each has a gRPC code and a text, which clients compare literally.
//!
//! The table is that of etcd 3.7 (package `rpctypes`). A refusal that etcd does not know gets the code that fits, and a
//! text of Oarlock's own.

use crate::auth::unknown_certificate_user;
use oarlock_node::core::request::{MemberReply, Refusal};
use oarlock_types::Rejection;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::{Alarm, AlarmKind, MembershipObstacle};
use oarlock_types::limits::{DELETE_RANGE_KEYS_MAX, RANGE_BYTES_MAX};
use oarlock_types::match_rejection;
use std::sync::Arc;
use tonic::{Code, Status};

/// An error of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdError {
    /// The gRPC code.
    pub code: Code,
    /// The text after `etcdserver: `.
    pub text: &'static str,
}

impl From<EtcdError> for Status {
    fn from(error: EtcdError) -> Self {
        Self::new(error.code, error.message())
    }
}

impl EtcdError {
    /// Returns the whole text.
    pub fn message(self) -> String {
        format!("etcdserver: {}", self.text)
    }

    /// Returns true if a call failed with this error.
    pub fn is(self, status: &Status) -> bool {
        status.code() == self.code && status.message().strip_prefix("etcdserver: ") == Some(self.text)
    }
}

macro_rules! errors {
    ($($name:ident = $code:ident, $text:literal;)*) => {
        $(
            #[doc = $text]
            pub const $name: EtcdError = EtcdError { code: Code::$code, text: $text };
        )*
        /// The errors of the table.
        pub const ALL: &[EtcdError] = &[$($name),*];
    };
}

errors! {
    EMPTY_KEY = InvalidArgument, "key is not provided";
    KEY_NOT_FOUND = InvalidArgument, "key not found";
    VALUE_PROVIDED = InvalidArgument, "value is provided";
    LEASE_PROVIDED = InvalidArgument, "lease is provided";
    TOO_MANY_OPS = InvalidArgument, "too many operations in txn request";
    DUPLICATE_KEY = InvalidArgument, "duplicate key given in txn request";
    INVALID_CLIENT_API_VERSION = InvalidArgument, "invalid client api version";
    INVALID_SORT_OPTION = InvalidArgument, "invalid sort option";
    COMPACTED = OutOfRange, "mvcc: required revision has been compacted";
    FUTURE_REVISION = OutOfRange, "mvcc: required revision is a future revision";
    NO_SPACE = ResourceExhausted, "mvcc: database space exceeded";
    LEASE_NOT_FOUND = NotFound, "requested lease not found";
    LEASE_EXISTS = FailedPrecondition, "lease already exists";
    LEASE_TTL_TOO_LARGE = OutOfRange, "too large lease TTL";
    WATCH_CANCELED = Cancelled, "watch canceled";
    MEMBER_EXISTS = FailedPrecondition, "member ID already exist";
    PEER_URL_EXISTS = FailedPrecondition, "Peer URLs already exists";
    MEMBER_NOT_ENOUGH_STARTED = FailedPrecondition,
        "re-configuration failed due to not enough started members";
    MEMBER_BAD_URLS = InvalidArgument, "given member URLs are invalid";
    MEMBER_NOT_FOUND = NotFound, "member not found";
    MEMBER_NOT_LEARNER = FailedPrecondition, "can only promote a learner member";
    LEARNER_NOT_READY = FailedPrecondition,
        "can only promote a learner member which is in sync with leader";
    TOO_MANY_LEARNERS = FailedPrecondition, "too many learner members in cluster";
    CLUSTER_ID_MISMATCH = FailedPrecondition, "cluster ID mismatch";
    REQUEST_TOO_LARGE = InvalidArgument, "request is too large";
    TOO_MANY_REQUESTS = ResourceExhausted, "too many requests";
    ROOT_USER_NOT_EXIST = FailedPrecondition, "root user does not exist";
    ROOT_ROLE_NOT_EXIST = FailedPrecondition, "root user does not have root role";
    USER_EXISTS = FailedPrecondition, "user name already exists";
    USER_EMPTY = InvalidArgument, "user name is empty";
    USER_NOT_FOUND = FailedPrecondition, "user name not found";
    ROLE_EXISTS = FailedPrecondition, "role name already exists";
    ROLE_NOT_FOUND = FailedPrecondition, "role name not found";
    ROLE_EMPTY = InvalidArgument, "role name is empty";
    AUTH_FAILED = InvalidArgument, "authentication failed, invalid user ID or password";
    PERMISSION_NOT_GIVEN = InvalidArgument, "permission not given";
    PERMISSION_DENIED = PermissionDenied, "permission denied";
    ROLE_NOT_GRANTED = FailedPrecondition, "role is not granted to the user";
    PERMISSION_NOT_GRANTED = FailedPrecondition, "permission is not granted to the role";
    AUTH_NOT_ENABLED = FailedPrecondition, "authentication is not enabled";
    INVALID_AUTH_TOKEN = Unauthenticated, "invalid auth token";
    INVALID_AUTH_MANAGEMENT = InvalidArgument, "invalid auth management";
    AUTH_OLD_REVISION = InvalidArgument, "revision of auth store is old";
    NO_LEADER = Unavailable, "no leader";
    NOT_LEADER = FailedPrecondition, "not leader";
    LEADER_CHANGED = Unavailable, "leader changed";
    NOT_CAPABLE = FailedPrecondition, "not capable";
    STOPPED = Unavailable, "server stopped";
    TIMEOUT = Unavailable, "request timed out";
    TIMEOUT_LEADER_FAILED = Unavailable, "request timed out, possibly due to previous leader failure";
    TIMEOUT_CONNECTION_LOST = Unavailable, "request timed out, possibly due to connection lost";
    TIMEOUT_WAIT_APPLIED_INDEX = Unavailable, "request timed out, waiting for the applied index took too long";
    UNHEALTHY = Unavailable, "unhealthy cluster";
    CORRUPT = DataLoss, "corrupt cluster";
    NOT_SUPPORTED_FOR_LEARNER = FailedPrecondition, "rpc not supported for learner";
    BAD_LEADER_TRANSFEREE = FailedPrecondition, "bad leader transferee";
    WRONG_DOWNGRADE_VERSION_FORMAT = InvalidArgument, "wrong downgrade target version format";
    INVALID_DOWNGRADE_TARGET_VERSION = InvalidArgument, "invalid downgrade target version";
    CLUSTER_VERSION_UNAVAILABLE = FailedPrecondition, "cluster version not found during downgrade";
    DOWNGRADE_IN_PROCESS = FailedPrecondition, "cluster has a downgrade job in progress";
    NO_INFLIGHT_DOWNGRADE = FailedPrecondition, "no inflight downgrade job";
    CANCELED = Cancelled, "request canceled";
    DEADLINE_EXCEEDED = DeadlineExceeded, "context deadline exceeded";
}

/// Returns the error for a reply that does not fit its request, which is a bug of the server.
pub fn unexpected(response: &MemberReply) -> Status {
    let kind = match response {
        MemberReply::Written(_) => "a write's",
        MemberReply::Answer { .. } => "another read's",
        MemberReply::Alive { .. } => "a keep-alive's",
        MemberReply::TimeLeft { .. } => "another question's",
        MemberReply::Members { .. } => "a membership change's",
        MemberReply::Done => "nobody's",
        MemberReply::Status(_) => "a status",
    };
    Status::internal(format!("the node gave {kind} answer to this request; that is a bug in oarlockd"))
}

/// Converts a refusal to etcd's error.
pub fn refusal_to_status(refusal: &Refusal) -> Status {
    let known = match refusal {
        Refusal::Rejected(rejection) => return rejection_to_status(rejection),
        Refusal::NoLeader => NO_LEADER,
        Refusal::Busy { .. } | Refusal::OverShare { .. } | Refusal::OverRate { .. } => TOO_MANY_REQUESTS,
        // "Leader changed" would promise that the next attempt here succeeds.
        Refusal::TakenOver { .. } => return Status::unavailable(format!("etcdserver: {refusal}")),
        Refusal::NotProposed { .. } => LEADER_CHANGED,
        Refusal::Unknown { .. } | Refusal::TimedOut { .. } => TIMEOUT,
        Refusal::ShuttingDown => STOPPED,
        Refusal::NoSpace { .. }
        | Refusal::OverQuota { .. }
        | Refusal::MajorityFull
        | Refusal::Alarmed { kind: AlarmKind::NoSpace, .. } => NO_SPACE,
        // "Corrupt cluster" would tell the people on call to restore a backup.
        Refusal::Alarmed { node, kind: AlarmKind::Corrupt } if *node == Alarm::FREEZE.node => {
            return Status::unavailable(format!("etcdserver: {refusal}"));
        }
        Refusal::Alarmed { kind: AlarmKind::Corrupt, .. } => CORRUPT,
        Refusal::Lagging { .. } => return Status::resource_exhausted(format!("etcdserver: {refusal}")),
        Refusal::TooEarly { .. } => return Status::unimplemented(format!("etcdserver: {refusal}")),
        Refusal::Invalid { .. } => return Status::invalid_argument(format!("etcdserver: {refusal}")),
    };
    known.into()
}

/// Returns etcd's error for an obstacle to a membership change, if etcd has one.
fn membership_error(obstacle: MembershipObstacle) -> Option<EtcdError> {
    match obstacle {
        MembershipObstacle::Other | MembershipObstacle::NotInvited => None,
        MembershipObstacle::AddressTaken => Some(PEER_URL_EXISTS),
        MembershipObstacle::NoSuchMember => Some(MEMBER_NOT_FOUND),
        MembershipObstacle::NoLearner => Some(MEMBER_NOT_LEARNER),
        MembershipObstacle::LearnerBehind => Some(LEARNER_NOT_READY),
        MembershipObstacle::QuorumLost | MembershipObstacle::NotNow => Some(UNHEALTHY),
        MembershipObstacle::LastVoter => Some(MEMBER_NOT_ENOUGH_STARTED),
    }
}

/// Returns true if a request was refused because its response would be larger than a reply of the log may be.
pub fn is_answer_too_large(status: &Status) -> bool {
    let source = std::error::Error::source(status).and_then(|source| source.downcast_ref());
    matches!(source, Some(Rejection::TooLarge { limit: RANGE_BYTES_MAX, .. }))
}

/// Returns true for a limit on what is returned or removed, which etcd does not have, and false for one on what the
/// client sends.
fn is_large_answer(limit: u64) -> bool {
    limit == RANGE_BYTES_MAX || limit == DELETE_RANGE_KEYS_MAX as u64
}

/// Converts a rejection by the replicated state to etcd's error.
pub fn rejection_to_status(rejection: &Rejection) -> Status {
    let other = || match rejection {
        Rejection::Quota(_) => Status::resource_exhausted(format!("etcdserver: {rejection}")),
        _ => Status::failed_precondition(format!("etcdserver: {rejection}")),
    };
    let known = match_rejection!(rejection, _ => return other(), {
        Rejection::KeyEmpty => EMPTY_KEY,
        Rejection::TooLarge { limit, .. } if is_large_answer(*limit) || rejection.exceeds_memory() => {
            let mut status = Status::resource_exhausted(format!("etcdserver: {rejection}"));
            status.set_source(Arc::new(rejection.clone()));
            return status;
        }
        Rejection::TooLarge { .. } => REQUEST_TOO_LARGE,
        Rejection::DuplicateKey { .. } => DUPLICATE_KEY,
        Rejection::KeyNotFound { .. } => KEY_NOT_FOUND,
        Rejection::Compacted { .. } => COMPACTED,
        // The client sent a negative revision. To etcd, that is one in the past.
        Rejection::FutureRevision { asked, .. } if asked.get() > i64::MAX.cast_unsigned() => COMPACTED,
        Rejection::FutureRevision { .. } => FUTURE_REVISION,
        Rejection::SessionNotFound { .. } => LEASE_NOT_FOUND,
        Rejection::SessionExists { .. } => LEASE_EXISTS,
        Rejection::MemberNotFound { .. } => MEMBER_NOT_FOUND,
        Rejection::EtcdMove(reason) => return Status::failed_precondition(reason),
        Rejection::Paused
        | Rejection::Frozen(_)
        | Rejection::Succeeded { .. }
        | Rejection::DeadlinePassed { .. } => {
            return Status::unavailable(format!("etcdserver: {rejection}"));
        }
        Rejection::MembershipRefused { obstacle, .. } => match membership_error(*obstacle) {
            Some(known) => known,
            None => return Status::failed_precondition(format!("etcdserver: {rejection}")),
        },
        Rejection::Auth(_) if unknown_certificate_user(rejection).is_some() => PERMISSION_DENIED,
        Rejection::Auth(error) => auth(*error),
        Rejection::Denied(_) => PERMISSION_DENIED,
        // Requests of etcd's API cannot cause these, unless the client opted in to exactly-once writes.
        Rejection::KeyExists { .. }
        | Rejection::BadValue { .. }
        | Rejection::StaleSequence { .. }
        | Rejection::WindowFull { .. }
        | Rejection::Fenced { .. } => return other(),
    });
    known.into()
}

/// Converts a rejection by authentication or permissions to etcd's error.
fn auth(error: AuthRejection) -> EtcdError {
    match error {
        AuthRejection::NoToken | AuthRejection::UserNameEmpty => USER_EMPTY,
        AuthRejection::Stale => INVALID_AUTH_TOKEN,
        AuthRejection::PermissionDenied => PERMISSION_DENIED,
        AuthRejection::NoRootUser => ROOT_USER_NOT_EXIST,
        AuthRejection::NoRootRole => ROOT_ROLE_NOT_EXIST,
        AuthRejection::NotEnabled => AUTH_NOT_ENABLED,
        AuthRejection::Failed => AUTH_FAILED,
        AuthRejection::UserExists => USER_EXISTS,
        AuthRejection::UserNotFound => USER_NOT_FOUND,
        AuthRejection::RoleNameEmpty => ROLE_EMPTY,
        AuthRejection::RoleExists => ROLE_EXISTS,
        AuthRejection::RoleNotFound => ROLE_NOT_FOUND,
        AuthRejection::RoleNotGranted => ROLE_NOT_GRANTED,
        AuthRejection::PermissionNotGranted => PERMISSION_NOT_GRANTED,
        AuthRejection::InvalidManagement => INVALID_AUTH_MANAGEMENT,
    }
}
