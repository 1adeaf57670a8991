//! Error responses of the HTTP API: a status, and a JSON object with a message and a code.

use super::as_json;
use crate::discovery::cache::RegistryFull;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use oarlock_node::request::Refusal;
use oarlock_types::Rejection;
use oarlock_types::auth::AuthRejection;
use serde_json::json;

/// Value of `Retry-After` in seconds, for errors that are temporary.
const RETRY_AFTER: u32 = 1;

/// An error response, with a message for people and a code for programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceApiError {
    status: StatusCode,
    code: &'static str,
    text: String,
}

impl ServiceApiError {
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
const OUTCOME_UNKNOWN: &str = "unknown";

impl From<Refusal> for ServiceApiError {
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

impl From<RegistryFull> for ServiceApiError {
    fn from(_: RegistryFull) -> Self {
        let text = "the registry does not fit into this member's memory; remove instances, or raise --memory-limit-bytes";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "full", text)
    }
}

fn rejected(rejection: &Rejection) -> ServiceApiError {
    if let Some(message) = crate::auth::unknown_certificate_user(rejection) {
        return ServiceApiError::new(StatusCode::UNAUTHORIZED, "unauthenticated", message);
    }
    let (status, code) = match rejection {
        Rejection::Auth(AuthRejection::NoToken | AuthRejection::Stale | AuthRejection::Failed) => {
            (StatusCode::UNAUTHORIZED, "unauthenticated")
        }
        Rejection::Auth(_) | Rejection::Denied(_) => (StatusCode::FORBIDDEN, "denied"),
        Rejection::SessionNotFound { .. } => (StatusCode::GONE, SESSION_GONE),
        Rejection::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
        _ => (StatusCode::CONFLICT, "refused"),
    };
    ServiceApiError::new(status, code, rejection.to_string())
}

impl IntoResponse for ServiceApiError {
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
        let busy = ServiceApiError::from(Refusal::Busy { queue: "mailbox" }).into_response();
        assert_eq!(busy.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(busy.headers()[header::RETRY_AFTER], "1");
        assert!(ServiceApiError::bad("x").into_response().headers().get(header::RETRY_AFTER).is_none());
        let gone = Refusal::Rejected(Rejection::SessionNotFound { session: SessionId(1) });
        assert!(ServiceApiError::from(gone).is_session_gone());
    }
}
