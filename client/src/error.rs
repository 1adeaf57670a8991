//! Errors of the client, distinguished by what the caller should do.

use oarlock_proto::causes::WRONG_CLUSTER;
use oarlock_proto::v1;
use prost::Message;
use std::error::Error as StdError;
use thiserror::Error;
use tonic::Status;

/// Message of etcd's API for a request without a token.
pub(crate) const NOBODY_TO_ETCD: &str = "user name is empty";

/// Ending of a message that asks for a new login.
const LOG_IN_AGAIN: &str = "; log in again";

/// Result of a client call.
pub type Result<T> = std::result::Result<T, Error>;

/// Error of a call. The variants answer the most important question after a failure: did the operation happen?
#[derive(Clone, Debug, Error)]
pub enum Error {
    /// The operation did not happen and will not. It is safe to repeat; the client has already retried until
    /// its deadline.
    #[error("{message}")]
    NotProposed {
        /// Error code from the server.
        code: v1::ErrorCode,
        /// Message for users: the problem, its reason, and the remedy.
        message: String,
    },
    /// The cluster rejected the operation. The same request will fail again unless the state changes.
    #[error("{message}")]
    Rejected {
        /// Error code from the server.
        code: v1::ErrorCode,
        /// Message for users: the problem, its reason, and the remedy.
        message: String,
        /// Oldest revision that can still be read, for [`v1::ErrorCode::Compacted`]; otherwise 0.
        oldest_revision: u64,
        /// Details of a rejection by a lock or an election; see [`Error::refusal`].
        object: Option<Box<v1::ObjectRefusal>>,
        /// Details of a rejection by a pool; see [`Error::pool_refusal`].
        pool: Option<Box<v1::PoolRefusal>>,
    },
    /// A lock or the leadership of an election is not held, or possibly not held any more. The program must stop all
    /// work that needs it.
    #[error("{what} is not held: {cause}. Stop what it protects, and acquire it again")]
    NotHeld {
        /// Name of the lock or the claim.
        what: String,
        /// Reason for the loss.
        cause: String,
    },
    /// The operation may have happened, or may still happen. If the write was made through a session, find out with
    /// [`Client::outcome`](crate::Client::outcome); otherwise read the state.
    #[error("{message}")]
    Unknown {
        /// Message for users that describes what is known about the operation.
        message: String,
    },
    /// The session has ended, and everything that it owned was deleted or released.
    #[error("session {session} is lost: {cause}. What it owned was removed; open a new session")]
    SessionLost {
        /// Id of the session.
        session: u64,
        /// Reason for its end.
        cause: String,
    },
    /// The request or the client's configuration is invalid.
    #[error("{message}")]
    Invalid {
        /// Message for users that describes the mistake.
        message: String,
    },
}

impl Error {
    /// Returns whether the operation certainly had no effect.
    pub fn had_no_effect(&self) -> bool {
        match self {
            Self::NotProposed { .. }
            | Self::Rejected { .. }
            | Self::NotHeld { .. }
            | Self::Invalid { .. } => true,
            Self::Unknown { .. } | Self::SessionLost { .. } => false,
        }
    }

    /// Returns the server's error code, if there is one.
    pub fn code(&self) -> Option<v1::ErrorCode> {
        match self {
            Self::NotProposed { code, .. } | Self::Rejected { code, .. } => Some(*code),
            Self::Unknown { .. } | Self::NotHeld { .. } | Self::SessionLost { .. } | Self::Invalid { .. } => {
                None
            }
        }
    }

    /// Returns details of a rejection by a lock or an election.
    pub fn refusal(&self) -> Option<&v1::ObjectRefusal> {
        match self {
            Self::Rejected { object, .. } => object.as_deref(),
            Self::NotProposed { .. }
            | Self::Unknown { .. }
            | Self::NotHeld { .. }
            | Self::SessionLost { .. }
            | Self::Invalid { .. } => None,
        }
    }

    /// Returns details of a rejection by a pool.
    pub fn pool_refusal(&self) -> Option<&v1::PoolRefusal> {
        match self {
            Self::Rejected { pool, .. } => pool.as_deref(),
            Self::NotProposed { .. }
            | Self::Unknown { .. }
            | Self::NotHeld { .. }
            | Self::SessionLost { .. }
            | Self::Invalid { .. } => None,
        }
    }

    /// Returns whether a pool rejected the operation for this reason.
    pub fn is_pool_refused(&self, reason: v1::pool_refusal::Reason) -> bool {
        self.pool_refusal().is_some_and(|refusal| refusal.reason() == reason)
    }

    /// Returns whether a lock or an election rejected the operation for this reason.
    pub(crate) fn is_refused(&self, reason: v1::object_refusal::Reason) -> bool {
        self.refusal().is_some_and(|refusal| refusal.reason() == reason)
    }

    /// Returns whether the error is temporary, so that the same request may succeed a moment later, at this member or
    /// another.
    pub fn is_passing(&self) -> bool {
        match self {
            // Space becomes free only when an operator frees some.
            Self::NotProposed { code, .. } => *code != v1::ErrorCode::NoSpace,
            Self::Unknown { .. } => true,
            Self::Rejected { .. }
            | Self::NotHeld { .. }
            | Self::SessionLost { .. }
            | Self::Invalid { .. } => false,
        }
    }

    /// Returns whether a failover has lost the write, or something that the session had seen. See [`crate::site`].
    pub fn is_rewound(&self) -> bool {
        matches!(self, Self::Unknown { message: text } | Self::SessionLost { cause: text, .. }
            if text.starts_with(crate::site::REWOUND))
    }

    /// Returns whether the member belongs to another cluster than the client. See [`crate::cluster_change`].
    pub fn is_wrong_cluster(&self) -> bool {
        matches!(self, Self::NotProposed { code: v1::ErrorCode::Unavailable, message }
            if message.starts_with(WRONG_CLUSTER))
    }

    /// Returns whether a fencing token was refused.
    pub fn is_fenced(&self) -> bool {
        self.code() == Some(v1::ErrorCode::Fenced)
    }

    /// Returns whether the cluster has stored this error as the outcome of a write with an idempotency key, so that all
    /// copies of the write get it. Permissions are the exception: some are checked before the key is looked up.
    pub(crate) fn is_stored_rejection(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if *code != v1::ErrorCode::PermissionDenied)
    }

    /// Returns whether a watch that ended with this error can be replaced after reading the current state.
    pub(crate) fn allows_new_watch(&self) -> bool {
        self.is_passing() || matches!(self.code(), Some(v1::ErrorCode::Compacted | v1::ErrorCode::Lagging))
    }

    /// Converts the error of a stream's frame.
    pub(crate) fn from_wire(error: v1::Error) -> Self {
        let code = error.code();
        let mut message = error.steady_message().to_owned();
        // The variants have no field for this flag, so it is kept in the form that members of release 0.3 use.
        if error.needs_login && !asks_for_login(&message) {
            message.push_str(LOG_IN_AGAIN);
        }
        if error.certainty() == v1::Certainty::NotProposed && is_callers_fault(code) {
            return Self::Invalid { message };
        }
        match error.certainty() {
            v1::Certainty::NotProposed => Self::NotProposed { code, message },
            v1::Certainty::Rejected => {
                let (object, pool) = (error.object.map(Box::new), error.pool.map(Box::new));
                Self::Rejected { code, message, oldest_revision: error.oldest_revision, object, pool }
            }
            v1::Certainty::Committed | v1::Certainty::Unknown | v1::Certainty::Unspecified => {
                Self::Unknown { message }
            }
        }
    }

    /// Creates the error for a member that the client does not use, because of its cluster.
    pub(crate) fn wrong_cluster(message: &str) -> Self {
        Self::NotProposed { code: v1::ErrorCode::Unavailable, message: format!("{WRONG_CLUSTER}{message}") }
    }

    /// Creates a rejection because of a missing permission.
    pub(crate) fn denied(message: impl Into<String>) -> Self {
        let (code, message) = (v1::ErrorCode::PermissionDenied, message.into());
        Self::Rejected { code, message, oldest_revision: 0, object: None, pool: None }
    }

    /// Replaces a refusal of etcd's API, whose text is fixed, by that of `read`, which names the user, the object and
    /// the grant. `read` must need the same permission. It is not sent after any other error.
    pub(crate) async fn explained_by<T>(self, read: impl Future<Output = Result<T>>) -> Self {
        if !matches!(&self, Self::Rejected { message, .. } if message.ends_with("permission denied")) {
            return self;
        }
        match read.await {
            Err(denial) if denial.code() == Some(v1::ErrorCode::PermissionDenied) => denial,
            // The permission was granted meanwhile, or no member answers any more.
            Ok(_) | Err(_) => Self::denied(
                "permission denied. Repeat the call to learn the user, the object, and the command that grants it",
            ),
        }
    }

    /// Converts the status of a failed call. Without details from the server the outcome is unknown, because
    /// the connection may have broken after the request was sent.
    pub(crate) fn from_status(status: &Status) -> Self {
        if let Some(error) = wire_error(status) {
            return Self::from_wire(error);
        }
        let message = status.source().map_or_else(|| status.message().to_owned(), describe_root);
        match status.code() {
            // etcd's API reports a missing permission in this way.
            tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => Self::denied(message),
            _ if message.ends_with(NOBODY_TO_ETCD) => Self::denied(message),
            _ if was_never_sent(status) => {
                let message = format!("{message} before the request was sent; nothing was done");
                Self::NotProposed { code: v1::ErrorCode::Unavailable, message }
            }
            tonic::Code::Unimplemented if message.is_empty() => Self::Invalid {
                message: "the member's release does not have this call; upgrade the cluster".into(),
            },
            tonic::Code::InvalidArgument | tonic::Code::OutOfRange | tonic::Code::Unimplemented => {
                Self::Invalid { message }
            }
            _ => Self::Unknown { message: format!("connection lost: {message}") },
        }
    }
}

/// Returns whether a message asks for a login. Its text differs in etcd's API, and in the client's own errors.
pub(crate) fn asks_for_login(message: &str) -> bool {
    let endings = [LOG_IN_AGAIN, "; log in first", "; get a new one", "invalid auth token", NOBODY_TO_ETCD];
    endings.iter().any(|ending| message.ends_with(ending))
}

/// Returns the server's details of a failed call, if it has sent some.
pub(crate) fn wire_error(status: &Status) -> Option<v1::Error> {
    let bytes = status.metadata().get_bin("oarlock-error-bin")?.to_bytes().ok()?;
    v1::Error::decode(bytes).ok()
}

/// Returns whether the connection ended before the request was sent. This happens when a member asks its clients to
/// reconnect (GOAWAY of HTTP/2).
fn was_never_sent(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&error| error.source());
    causes.any(|error| error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled))
}

/// Returns the innermost source of an error. The layers above it add nothing that is useful to a user.
pub(crate) fn root<'e>(mut error: &'e (dyn StdError + 'static)) -> &'e (dyn StdError + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

/// Returns the text of the innermost source. If a server closed an HTTP/2 connection with an explanation, returns only
/// that: the library `h2` has no other access to it than its text, which ends with `(b"EXPLANATION")`.
pub(crate) fn describe_root(error: &(dyn StdError + 'static)) -> String {
    let text = root(error).to_string();
    let explanation = text.strip_suffix("\")").and_then(|rest| rest.split_once(" (b\""));
    explanation.map_or_else(|| text.clone(), |(_, explanation)| explanation.to_owned())
}

/// Returns whether every member would respond to this request with the same error.
fn is_callers_fault(code: v1::ErrorCode) -> bool {
    matches!(
        code,
        v1::ErrorCode::InvalidArgument
            | v1::ErrorCode::TooLarge
            | v1::ErrorCode::Unimplemented
            | v1::ErrorCode::PermissionDenied
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire(code: v1::ErrorCode, certainty: v1::Certainty) -> Error {
        Error::from_wire(v1::Error { code: code.into(), certainty: certainty.into(), ..v1::Error::default() })
    }

    #[test]
    fn certainty_decides_and_malformed_requests_are_not_asked_again() {
        use v1::{Certainty as C, ErrorCode as E};
        assert!(wire(E::NoLeader, C::NotProposed).is_passing());
        assert!(!wire(E::NoSpace, C::NotProposed).is_passing());
        assert!(!wire(E::InvalidArgument, C::NotProposed).is_passing());
        assert!(matches!(wire(E::InvalidArgument, C::NotProposed), Error::Invalid { .. }));
        assert!(matches!(wire(E::Fenced, C::Rejected), Error::Rejected { .. }));
        assert!(wire(E::TimedOut, C::Unknown).is_passing());
        let later = v1::Error { code: 9999, ..v1::Error::default() };
        assert!(!Error::from_wire(later).had_no_effect(), "without a certainty nothing is certain");
    }

    #[test]
    fn the_flag_asks_for_a_login_whatever_the_message_says() {
        let refusal = |message: &str, needs_login| {
            let code = v1::ErrorCode::PermissionDenied.into();
            let certainty = v1::Certainty::Rejected.into();
            let message = message.to_owned();
            Error::from_wire(v1::Error { code, certainty, message, needs_login, ..v1::Error::default() })
        };
        assert!(refusal("the token is too old", true).wants_login());
        assert!(!refusal("no role allows this", false).wants_login());
        assert!(refusal("the token is not valid; log in again", false).wants_login(), "a member of 0.3");
        assert_eq!(refusal("no token; log in first", true).to_string(), "no token; log in first");
    }

    #[test]
    fn refusals_during_a_pause_have_one_message() {
        let refusal = v1::Error {
            code: v1::ErrorCode::Unavailable.into(),
            message: "no locks".to_owned(),
            ..v1::Error::default()
        };
        assert_eq!(Error::from_wire(refusal.with_pause_left(1500)).to_string(), "no locks");
    }

    #[tokio::test]
    async fn what_never_left_had_no_effect() {
        let (near, _far) = tokio::io::duplex(1024);
        let (executor, near) = (hyper_util::rt::TokioExecutor::new(), hyper_util::rt::TokioIo::new(near));
        let greeted = hyper::client::conn::http2::handshake::<_, _, String>(executor, near).await;
        let (mut requests, connection) = greeted.expect("there is room for a greeting");
        let sent = requests.send_request(http::Request::new(String::new()));
        drop(connection);
        let error =
            Error::from_status(&Status::from_error(Box::new(sent.await.expect_err("nobody is there"))));
        assert!(error.had_no_effect() && error.is_passing(), "{error:?}");
    }

    #[test]
    fn a_status_without_the_servers_word_means_unknown() {
        let broken = Error::from_status(&Status::unavailable("connection reset"));
        assert!(matches!(broken, Error::Unknown { .. }));
        let large = Error::from_status(&Status::out_of_range("message too large"));
        assert!(matches!(large, Error::Invalid { .. }));
    }
}
