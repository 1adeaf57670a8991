//! Failures of handlers.

use crate::body::causes;
use crate::records::{BODY_BYTES_MAX, HandlerReply};
use serde_json::json;
use std::any::Any;
use std::error::Error;
use std::io;

/// Maximum length of a stored message, in characters.
const MESSAGE_MAX: usize = 16 * 1024;

/// Result of a handler.
pub type Result<T, E = Failed> = std::result::Result<T, E>;

/// Failure of a handler. It is a reply like any other: it is stored, and a repeated request gets the same one. The
/// state is not changed; calls that were already made are not undone.
///
/// The operator `?` converts every error into a failure with status 500. Temporary errors become [`Failed::again`]: a
/// deadlock, a database that restarts, a missing privilege in a database, a refused connection, Oarlock without a
/// majority.
#[derive(Clone, Debug, Eq)]
pub struct Failed {
    status: u16,
    message: String,
    /// Reason why the handler must run again. If it is set, this value is not a reply.
    pub(crate) again: Option<String>,
    /// Message with the error's sources. Only the log gets it, because a database may quote other clients' data.
    causes: Option<String>,
}

impl PartialEq for Failed {
    fn eq(&self, other: &Self) -> bool {
        self.status == other.status && self.message == other.message && self.again == other.again
    }
}

impl Failed {
    /// Creates a failure with an HTTP status from 400 to 599. Other statuses become 500.
    pub fn new(status: u16, message: impl Into<String>) -> Self {
        let status = if (400..600).contains(&status) { status } else { 500 };
        Self { status, message: message.into(), again: None, causes: None }
    }

    /// Creates a temporary failure, which is not a reply. The handler runs again after a pause, and gets the responses
    /// again that it has already had.
    pub fn again(reason: impl Into<String>) -> Self {
        Self { status: 503, message: String::new(), again: Some(reason.into()), causes: None }
    }

    pub(crate) fn too_large(what: &str, length: usize) -> Self {
        Self::new(500, format!("{what} would have {length} bytes, and {BODY_BYTES_MAX} is the limit"))
    }

    pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("without a word");
        Self::new(500, format!("the handler panicked: {text}"))
    }

    /// Returns the message for operators, if the failure is more than a refusal of the client's request.
    pub(crate) fn unexpected(&self) -> Option<&str> {
        (self.status >= 500 && self.again.is_none()).then_some(self.causes.as_ref().unwrap_or(&self.message))
    }

    pub(crate) fn reply(&self) -> HandlerReply {
        let message: String = self.message.chars().take(MESSAGE_MAX).collect();
        HandlerReply { status: self.status, body: json!({ "error": message }).to_string() }
    }
}

impl<E: Error + 'static> From<E> for Failed {
    fn from(error: E) -> Self {
        match is_not_now(&error) {
            true => Self::again(causes(&error)),
            false => Self { causes: Some(causes(&error)), ..Self::new(500, error.to_string()) },
        }
    }
}

/// Returns whether an error or one of its sources is temporary.
fn is_not_now(error: &(dyn Error + 'static)) -> bool {
    #[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
    if crate::sql::is_not_now(error) {
        return true;
    }
    std::iter::successors(Some(error), |error| (*error).source()).any(|error| {
        let oarlock = error.downcast_ref::<oarlock_client::Error>();
        let io = error.downcast_ref::<io::Error>();
        oarlock.is_some_and(oarlock_client::Error::is_passing) || io.is_some_and(is_connections)
    })
}

/// Returns whether an I/O error is about a connection, and not about a file.
fn is_connections(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(
        error.kind(),
        Kind::ConnectionRefused
            | Kind::ConnectionReset
            | Kind::ConnectionAborted
            | Kind::NotConnected
            | Kind::BrokenPipe
            | Kind::TimedOut
            | Kind::HostUnreachable
            | Kind::NetworkUnreachable
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_says_not_now_is_tried_again() {
        let fail = |error: io::Error| -> Result<()> { Err(error)? };
        let away = fail(io::Error::from(io::ErrorKind::ConnectionRefused)).expect_err("it is away");
        assert!(away.again.is_some() && away.unexpected().is_none());
        let missing = fail(io::Error::from(io::ErrorKind::NotFound)).expect_err("it is missing");
        assert!(missing.again.is_none() && missing.unexpected().is_some());
        assert!(Failed::new(404, "no such article").unexpected().is_none());
    }

    #[test]
    fn only_operators_get_the_causes_of_a_final_error() {
        #[derive(Debug, thiserror::Error)]
        #[error("db error")]
        struct DriverError(#[source] io::Error);

        let failed = Failed::from(DriverError(io::Error::other("anna exists")));
        assert_eq!(failed.unexpected(), Some("db error: anna exists"));
        assert_eq!(failed.reply().body, r#"{"error":"db error"}"#);
        assert_eq!(failed, Failed::new(500, "db error"));
    }
}
