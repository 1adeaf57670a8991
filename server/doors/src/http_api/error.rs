//! Error responses of the HTTP APIs: a status, and a JSON object with a message and a code.

use super::as_json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use oarlock_node::core::request::Refusal;
use oarlock_types::Rejection;
use oarlock_types::auth::AuthRejection;
use oarlock_types::lock::LockRejection;
use serde_json::json;

/// Value of `Retry-After` in seconds, for errors that are temporary.
const RETRY_AFTER: u32 = 1;

/// An error response, with a message for people and a code for programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpApiError {
    status: StatusCode,
    code: &'static str,
    text: String,
}

impl HttpApiError {
    /// Creates an error response.
    pub fn new(status: StatusCode, code: &'static str, text: impl Into<String>) -> Self {
        Self { status, code, text: text.into() }
    }

    /// Creates a response for an invalid request.
    pub fn bad(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", text)
    }

    /// Creates a response for a limit on concurrent requests that is reached.
    pub fn full(what: &str) -> Self {
        let text = format!("too many {what} at this member already; ask another one, or retry after a pause");
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "full", text)
    }

    /// Creates a response for a write that may have happened.
    pub fn outcome_unknown(text: String) -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, OUTCOME_UNKNOWN, text)
    }

    /// Appends advice to the message.
    #[must_use]
    pub fn with_remedy(self, remedy: &str) -> Self {
        Self { text: format!("{}. {remedy}", self.text), ..self }
    }

    /// Returns whether the same request may succeed after a pause.
    pub fn is_temporary(&self) -> bool {
        self.passes() || self.is(StatusCode::GATEWAY_TIMEOUT)
    }

    /// Returns whether the request failed because another claim has the lock.
    pub fn is_lock_taken(&self) -> bool {
        self.code == TAKEN
    }

    /// Returns whether the request failed because its session has ended.
    pub fn is_session_gone(&self) -> bool {
        self.code == SESSION_GONE
    }

    /// Returns whether the write that failed may have happened.
    pub fn is_outcome_unknown(&self) -> bool {
        self.code == OUTCOME_UNKNOWN
    }

    /// Returns whether the response has this status.
    pub fn is(&self, status: StatusCode) -> bool {
        self.status == status
    }

    /// The JSON object of the response.
    pub fn json(&self) -> serde_json::Value {
        json!({ "error": self.text, "code": self.code })
    }

    fn passes(&self) -> bool {
        matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
    }
}

const SESSION_GONE: &str = "session_gone";
const TAKEN: &str = "taken";
const OUTCOME_UNKNOWN: &str = "unknown";

impl From<Refusal> for HttpApiError {
    fn from(refusal: Refusal) -> Self {
        let (status, code) = match &refusal {
            Refusal::Rejected(rejection) => return rejected(rejection),
            Refusal::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no_leader"),
            Refusal::NotProposed { .. }
            | Refusal::TakenOver { .. }
            | Refusal::ShuttingDown
            | Refusal::Lagging { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            Refusal::Busy { .. } | Refusal::OverShare { .. } | Refusal::OverRate { .. } => {
                (StatusCode::TOO_MANY_REQUESTS, "busy")
            }
            Refusal::Unknown { .. } => (StatusCode::GATEWAY_TIMEOUT, OUTCOME_UNKNOWN),
            Refusal::TimedOut { .. } => (StatusCode::GATEWAY_TIMEOUT, "timed_out"),
            Refusal::OverQuota { .. }
            | Refusal::MajorityFull
            | Refusal::NoSpace { .. }
            | Refusal::Alarmed { .. } => (StatusCode::INSUFFICIENT_STORAGE, "no_space"),
            Refusal::TooEarly { .. } => (StatusCode::NOT_IMPLEMENTED, "too_early"),
            Refusal::Invalid { .. } => (StatusCode::BAD_REQUEST, "bad_request"),
        };
        Self::new(status, code, refusal.to_string())
    }
}

fn rejected(rejection: &Rejection) -> HttpApiError {
    if let Some(message) = crate::auth::unknown_certificate_user(rejection) {
        return HttpApiError::new(StatusCode::UNAUTHORIZED, "unauthenticated", message);
    }
    let (status, code) = match rejection {
        Rejection::Auth(AuthRejection::NoToken | AuthRejection::Stale | AuthRejection::Failed) => {
            (StatusCode::UNAUTHORIZED, "unauthenticated")
        }
        Rejection::Auth(_) | Rejection::Denied(_) => (StatusCode::FORBIDDEN, "denied"),
        Rejection::SessionNotFound { .. } => (StatusCode::GONE, SESSION_GONE),
        Rejection::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
        Rejection::Fenced { .. } => (StatusCode::PRECONDITION_FAILED, "fenced"),
        Rejection::KeyExists { .. } => (StatusCode::PRECONDITION_FAILED, "exists"),
        Rejection::Lock(LockRejection::Busy { .. }) => (StatusCode::CONFLICT, TAKEN),
        Rejection::Lock(LockRejection::QueueFull { .. }) => (StatusCode::TOO_MANY_REQUESTS, "busy"),
        Rejection::Paused => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        _ => (StatusCode::CONFLICT, "refused"),
    };
    HttpApiError::new(status, code, rejection.to_string())
}

impl IntoResponse for HttpApiError {
    fn into_response(self) -> Response {
        let passes = self.passes();
        let mut response = as_json(self.status, &self.json());
        if passes {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(RETRY_AFTER));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::SessionId;

    #[test]
    fn what_passes_says_when_to_retry() {
        let busy = HttpApiError::from(Refusal::Busy { queue: "mailbox" }).into_response();
        assert_eq!(busy.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(busy.headers()[header::RETRY_AFTER], "1");
        assert!(HttpApiError::bad("x").into_response().headers().get(header::RETRY_AFTER).is_none());
        let gone = Refusal::Rejected(Rejection::SessionNotFound { session: SessionId(1) });
        assert!(HttpApiError::from(gone).is_session_gone());
    }
}
