//! Conversion of refusals into errors for clients: a [`v1::Error`] in the frames of streams, and a gRPC status
//! with the same error as details for unary calls.
//!
//! If etcd has the same case, the status code is the one that etcd's clients know. The certainty is always set:
//! clients use it, and not the code, to decide whether they may repeat a request.

use super::door::NativeDoor;
use super::subjects::SubjectRejection;
use crate::auth::{InvalidToken, unknown_certificate_user};
use bytes::Bytes;
use oarlock_node::core::request::{Certainty, Refusal};
use oarlock_proto::v1;
use oarlock_types::Rejection;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::{AlarmKind, MembershipObstacle};
use oarlock_types::match_rejection;
use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};
use tonic::{Code, Status};

/// Name of the binary metadata that carries the encoded [`v1::Error`] of a status.
pub const DETAILS: &str = "oarlock-error-bin";

/// Converts a refusal into an error that names the leader, if it is known, and the rest of a pause.
pub fn error(refusal: &Refusal, door: &NativeDoor) -> v1::Error {
    let (leader_id, leader_url) = door.leader();
    let error = v1::Error { leader_id, leader_url, ..plain(refusal) };
    match door.handle().pause_left_ms(refusal, door.limits().election) {
        0 => error,
        left_ms => error.with_pause_left(left_ms),
    }
}

/// Converts a refusal into an error without the leader.
pub fn plain(refusal: &Refusal) -> v1::Error {
    let code = match refusal {
        Refusal::Rejected(reason) if reason.exceeds_memory() => v1::ErrorCode::TooLarge,
        Refusal::Rejected(reason) => return rejection(reason),
        Refusal::NoLeader => v1::ErrorCode::NoLeader,
        Refusal::Busy { .. } | Refusal::OverShare { .. } | Refusal::OverRate { .. } => v1::ErrorCode::Busy,
        Refusal::NotProposed { .. } | Refusal::TakenOver { .. } => v1::ErrorCode::Unavailable,
        Refusal::Unknown { .. } | Refusal::TimedOut { .. } => v1::ErrorCode::TimedOut,
        Refusal::ShuttingDown => v1::ErrorCode::ShuttingDown,
        Refusal::NoSpace { .. }
        | Refusal::OverQuota { .. }
        | Refusal::MajorityFull
        | Refusal::Alarmed { kind: AlarmKind::NoSpace, .. } => v1::ErrorCode::NoSpace,
        Refusal::Alarmed { kind: AlarmKind::Corrupt, .. } => v1::ErrorCode::Unavailable,
        Refusal::Lagging { .. } => v1::ErrorCode::Lagging,
        // The same code as from a member of the previous release, which does not know the request.
        Refusal::TooEarly { .. } => v1::ErrorCode::Unimplemented,
        Refusal::Invalid { .. } => v1::ErrorCode::InvalidArgument,
    };
    let resume_revision = match refusal {
        Refusal::Lagging { resume } => resume.get(),
        _ => 0,
    };
    v1::Error {
        code: code.into(),
        certainty: certainty(refusal.certainty()).into(),
        message: refusal.to_string(),
        resume_revision,
        ..v1::Error::default()
    }
}

fn certainty(certainty: Certainty) -> v1::Certainty {
    match certainty {
        Certainty::NotProposed => v1::Certainty::NotProposed,
        Certainty::Rejected => v1::Certainty::Rejected,
        Certainty::Unknown => v1::Certainty::Unknown,
    }
}

/// Converts a rejection by the state into an error.
pub fn rejection(rejection: &Rejection) -> v1::Error {
    let code = match_rejection!(rejection, error => return rejected(rejection, error.error()), {
        Rejection::KeyEmpty => v1::ErrorCode::InvalidArgument,
        Rejection::TooLarge { .. } => v1::ErrorCode::TooLarge,
        Rejection::DuplicateKey { .. } => v1::ErrorCode::DuplicateKey,
        Rejection::KeyNotFound { .. } => v1::ErrorCode::KeyNotFound,
        Rejection::KeyExists { .. } => v1::ErrorCode::KeyExists,
        Rejection::BadValue { .. } => v1::ErrorCode::BadValue,
        Rejection::Compacted { .. } => v1::ErrorCode::Compacted,
        Rejection::FutureRevision { .. } => v1::ErrorCode::FutureRevision,
        Rejection::SessionNotFound { .. } => v1::ErrorCode::SessionNotFound,
        Rejection::SessionExists { .. } => v1::ErrorCode::SessionExists,
        Rejection::StaleSequence { .. } => v1::ErrorCode::StaleSequence,
        Rejection::WindowFull { .. } => v1::ErrorCode::WindowFull,
        Rejection::Fenced { .. } => v1::ErrorCode::Fenced,
        Rejection::MemberNotFound { .. } => v1::ErrorCode::MemberNotFound,
        Rejection::MembershipRefused { obstacle: MembershipObstacle::NotInvited, .. } => {
            v1::ErrorCode::PermissionDenied
        }
        Rejection::MembershipRefused { .. } => v1::ErrorCode::MembershipRefused,
        Rejection::Auth(error) => of_auth(*error),
        Rejection::Denied(_) => v1::ErrorCode::PermissionDenied,
        Rejection::EtcdMove(_) => v1::ErrorCode::InvalidArgument,
        Rejection::Paused | Rejection::Frozen(_) | Rejection::Succeeded { .. } => return temporary(rejection),
        Rejection::DeadlinePassed { log_ms } => return v1::Error { log_time_ms: *log_ms, ..temporary(rejection) },
    });
    let (oldest_revision, current_revision) = match rejection {
        Rejection::Compacted { oldest, .. } => (oldest.get(), 0),
        Rejection::FutureRevision { current, .. } => (0, current.get()),
        _ => (0, 0),
    };
    let error = v1::Error { code: code.into(), oldest_revision, current_revision, ..v1::Error::default() };
    rejected(rejection, error)
}

/// Converts a rejection that is not the write's outcome, so that the client may try again.
fn temporary(rejection: &Rejection) -> v1::Error {
    let error = v1::Error { code: v1::ErrorCode::Unavailable.into(), ..v1::Error::default() };
    v1::Error { certainty: v1::Certainty::NotProposed.into(), ..rejected(rejection, error) }
}

/// Completes the error of a rejection with its certainty, its message, and whether a login helps.
fn rejected(rejection: &Rejection, error: v1::Error) -> v1::Error {
    let message = unknown_certificate_user(rejection).unwrap_or_else(|| rejection.to_string());
    let needs_login = matches!(rejection, Rejection::Auth(AuthRejection::NoToken | AuthRejection::Stale));
    v1::Error { certainty: v1::Certainty::Rejected.into(), message, needs_login, ..error }
}

/// Returns the code for a rejection by access control: permission denied, or a request that does not fit the
/// existing users and roles.
fn of_auth(error: AuthRejection) -> v1::ErrorCode {
    match error {
        AuthRejection::NoToken
        | AuthRejection::Stale
        | AuthRejection::PermissionDenied
        | AuthRejection::NotEnabled
        | AuthRejection::Failed => v1::ErrorCode::PermissionDenied,
        AuthRejection::NoRootUser
        | AuthRejection::NoRootRole
        | AuthRejection::UserNameEmpty
        | AuthRejection::UserExists
        | AuthRejection::UserNotFound
        | AuthRejection::RoleNameEmpty
        | AuthRejection::RoleExists
        | AuthRejection::RoleNotFound
        | AuthRejection::RoleNotGranted
        | AuthRejection::PermissionNotGranted
        | AuthRejection::InvalidManagement => v1::ErrorCode::Auth,
    }
}

/// Creates the error for a bug of the server. The request may have been executed.
pub fn internal(what: impl Into<String>) -> v1::Error {
    v1::Error {
        code: v1::ErrorCode::Internal.into(),
        certainty: v1::Certainty::Unknown.into(),
        message: format!("fault of the server: {}. Please report it", what.into()),
        ..v1::Error::default()
    }
}

/// Creates the error for a request that this server does not support with its configuration.
pub fn unimplemented(what: impl Into<String>) -> v1::Error {
    v1::Error {
        code: v1::ErrorCode::Unimplemented.into(),
        certainty: v1::Certainty::NotProposed.into(),
        message: what.into(),
        ..v1::Error::default()
    }
}

/// Creates the error for a caller that does not prove its permission.
pub fn denied(what: impl Into<String>) -> v1::Error {
    v1::Error {
        code: v1::ErrorCode::PermissionDenied.into(),
        certainty: v1::Certainty::NotProposed.into(),
        message: what.into(),
        ..v1::Error::default()
    }
}

/// Creates the error for a token that is not valid.
pub fn invalid_token(invalid: InvalidToken) -> v1::Error {
    v1::Error { needs_login: true, ..denied(invalid.to_string()) }
}

/// Returns the error in the details of a status. A status without details comes from the transport, and gets the error
/// that fits its code.
pub fn of_status(status: &Status) -> v1::Error {
    let details = status.metadata().get_bin(DETAILS).and_then(|details| details.to_bytes().ok());
    if let Some(error) = details.and_then(|details| v1::Error::decode(details).ok()) {
        return error;
    }
    let code = match status.code() {
        Code::InvalidArgument => v1::ErrorCode::InvalidArgument,
        Code::OutOfRange => v1::ErrorCode::TooLarge,
        Code::ResourceExhausted => v1::ErrorCode::Busy,
        Code::NotFound | Code::Unimplemented => v1::ErrorCode::Unimplemented,
        Code::Cancelled => v1::ErrorCode::Unavailable,
        // The member has stopped serving, and has ended a call that only waits.
        Code::Unavailable => v1::ErrorCode::Unavailable,
        // The transport uses the other codes above only while it reads a request. Otherwise a write may have happened.
        _ => return internal(status.message()),
    };
    v1::Error {
        code: code.into(),
        certainty: v1::Certainty::NotProposed.into(),
        message: status.message().to_owned(),
        ..v1::Error::default()
    }
}

/// Creates the status of a call that this member has not begun, and another one may serve.
pub fn unavailable(reason: &str) -> Status {
    status(of_status(&Status::unavailable(reason)))
}

/// Creates the status of a unary call, with the error as its details.
pub fn status(error: v1::Error) -> Status {
    let mut metadata = MetadataMap::with_capacity(1);
    let details = BinaryMetadataValue::from_bytes(&error.encode_to_vec());
    metadata.insert_bin(DETAILS, details);
    let code = grpc_code(error.code());
    Status::with_details_and_metadata(code, error.message, Bytes::new(), metadata)
}

/// Returns the gRPC code for an error code.
pub fn grpc_code(code: v1::ErrorCode) -> Code {
    use v1::ErrorCode as E;
    match code {
        E::InvalidArgument | E::TooLarge | E::DuplicateKey => Code::InvalidArgument,
        E::KeyNotFound | E::SessionNotFound | E::MemberNotFound => Code::NotFound,
        E::KeyExists | E::SessionExists => Code::AlreadyExists,
        E::Compacted | E::FutureRevision => Code::OutOfRange,
        E::BadValue
        | E::StaleSequence
        | E::Fenced
        | E::Tree
        | E::Object
        | E::Pool
        | E::Auth
        | E::MembershipRefused => Code::FailedPrecondition,
        E::NoLeader | E::ShuttingDown | E::Unavailable => Code::Unavailable,
        E::WindowFull | E::Busy | E::NoSpace | E::Quota => Code::ResourceExhausted,
        E::TimedOut => Code::DeadlineExceeded,
        E::Lagging => Code::Aborted,
        E::PermissionDenied => Code::PermissionDenied,
        E::Unimplemented => Code::Unimplemented,
        E::Internal => Code::Internal,
        E::ErrorUnspecified => Code::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::command::TokenScope;
    use oarlock_types::{Revision, SessionId};

    fn refusals() -> Vec<(Refusal, Code, v1::Certainty)> {
        use v1::Certainty::{NotProposed, Rejected, Unknown};
        let compacted = Rejection::Compacted { asked: Revision(1), oldest: Revision(5) };
        let fenced = Rejection::Fenced { scope: TokenScope::Key(Bytes::from("k")), token: Revision(3) };
        let gone = Rejection::SessionNotFound { session: SessionId(1) };
        vec![
            (Refusal::NoLeader, Code::Unavailable, NotProposed),
            (Refusal::Busy { queue: "q" }, Code::ResourceExhausted, NotProposed),
            (Refusal::NotProposed { reason: "election".into() }, Code::Unavailable, NotProposed),
            (Refusal::Unknown { after_ms: 5 }, Code::DeadlineExceeded, Unknown),
            (Refusal::TimedOut { after_ms: 5 }, Code::DeadlineExceeded, NotProposed),
            (Refusal::ShuttingDown, Code::Unavailable, NotProposed),
            (
                Refusal::NoSpace { member: "n1".into(), left_mib: 1, reserve_mib: 2 },
                Code::ResourceExhausted,
                NotProposed,
            ),
            (Refusal::Lagging { resume: Revision(8) }, Code::Aborted, NotProposed),
            (Refusal::TooEarly { what: "it", blockers: Vec::new() }, Code::Unimplemented, NotProposed),
            (Refusal::Invalid { what: "odd".into() }, Code::InvalidArgument, NotProposed),
            (Refusal::Rejected(compacted), Code::OutOfRange, Rejected),
            (Refusal::Rejected(fenced), Code::FailedPrecondition, Rejected),
            (Refusal::Rejected(gone), Code::NotFound, Rejected),
        ]
    }

    #[test]
    fn every_refusal_has_its_code_and_certainty_and_travels_whole() {
        for (refusal, code, certainty) in refusals() {
            let error = plain(&refusal);
            assert_eq!(error.certainty(), certainty, "{refusal:?}");
            assert_eq!(error.message, refusal.to_string());
            let sent = status(error.clone());
            assert_eq!((sent.code(), sent.message()), (code, error.message.as_str()));
            let details =
                sent.metadata().get_bin(DETAILS).expect("always there").to_bytes().expect("encoded");
            assert_eq!(v1::Error::decode(details).expect("readable"), error);
        }
    }

    #[test]
    fn revisions_that_help_are_named() {
        let compacted = Rejection::Compacted { asked: Revision(1), oldest: Revision(5) };
        assert_eq!(rejection(&compacted).oldest_revision, 5);
        let future = Rejection::FutureRevision { asked: Revision(9), current: Revision(4) };
        assert_eq!(rejection(&future).current_revision, 4);
        assert_eq!(plain(&Refusal::Lagging { resume: Revision(8) }).resume_revision, 8);
    }
}
