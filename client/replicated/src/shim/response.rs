//! Responses that come from the shim itself and not from the backend.

use super::caller::CallerDenied;
use super::core::service::ForwardError;
use super::core::{CallAnswer, CallRefusal};
use super::headers;
use super::records::CallContent;
use super::votes::VoteGroups;
use crate::call::SHIM;
use axum::body::Body;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};

/// Seconds after which the client may try again.
const RETRY_AFTER: &str = "1";

/// Response of the shim itself.
#[derive(Debug)]
pub(super) struct ShimResponse {
    status: StatusCode,
    said: &'static str,
    error: String,
    groups: Option<Value>,
    /// True if the reason is a wrong setting. When it is corrected, the same call will succeed.
    is_setting: bool,
}

impl ShimResponse {
    /// Creates a final response: nothing was done for this copy of the call.
    pub(super) fn refused(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, said: "refused", error: error.into(), groups: None, is_setting: false }
    }

    /// Creates a temporary response, after which the caller may send the same call again.
    pub(super) fn again(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, said: "again", error: error.into(), groups: None, is_setting: false }
    }

    /// Creates a refusal because of a wrong setting. A replicated service tries the call again after it, so that its
    /// request can continue when the setting was corrected.
    pub(super) fn setting(status: StatusCode, error: impl Into<String>) -> Self {
        Self { is_setting: true, ..Self::again(status, error) }
    }

    /// Returns the setting that has to be corrected, if that is the only reason.
    pub(super) fn to_correct(&self) -> Option<&str> {
        self.is_setting.then_some(&self.error)
    }

    /// Converts the response for a replicated service: if a call is refused because of a wrong setting, the service may
    /// try it again.
    pub(super) fn into_service(self) -> Self {
        match (self.said, self.status) {
            ("refused", StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                Self::setting(self.status, self.error)
            }
            _ => self,
        }
    }

    /// Creates the response for replicas that do not agree, temporarily or finally.
    pub(super) fn differ(groups: &VoteGroups, is_final: bool, error: String) -> Self {
        let group = |(content, replicas): &(CallContent, Vec<String>)| {
            json!({
                "replicas": replicas,
                "method": content.method,
                "path": content.path,
                "body_sha256": content.body,
                "digest": content.digest,
            })
        };
        let groups = Some(groups.iter().map(group).collect());
        let said = if is_final { "refused" } else { "again" };
        Self { status: StatusCode::CONFLICT, said, error, groups, is_setting: false }
    }

    pub(super) fn into_response(self) -> Response<Body> {
        let Self { status, said, error, groups, .. } = self;
        let mut document = json!({ "error": error });
        if let Some(groups) = groups {
            document["groups"] = groups;
        }
        let mut response = Response::new(Body::from(format!("{document}\n")));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(SHIM, HeaderValue::from_static(said));
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if said == "again" {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER));
        }
        response
    }
}

impl From<CallerDenied> for ShimResponse {
    fn from(denied: CallerDenied) -> Self {
        match denied {
            CallerDenied::Nobody(why) => {
                let how = "send a token of Oarlock in the header oarlock-token";
                Self::refused(
                    StatusCode::UNAUTHORIZED,
                    format!("this shim wants to know who calls: {why} ({how})"),
                )
            }
            CallerDenied::Other(why) => Self::refused(StatusCode::FORBIDDEN, why),
            CallerDenied::Away(error) => {
                Self::again(StatusCode::SERVICE_UNAVAILABLE, format!("Oarlock: {error}"))
            }
        }
    }
}

/// Response for a forwarded request without a name, whose outcome is not stored.
impl From<ForwardError> for ShimResponse {
    fn from(broken: ForwardError) -> Self {
        match broken {
            ForwardError::Undone(why, _) => Self::again(StatusCode::SERVICE_UNAVAILABLE, why),
            ForwardError::Cut(why) | ForwardError::Lost(why) => {
                Self { said: "unknown", ..Self::refused(StatusCode::BAD_GATEWAY, why) }
            }
        }
    }
}

/// Creates the response for the caller. `is_key` means that the caller has sent an `Idempotency-Key`.
pub(crate) fn response(answer: CallAnswer, is_key: bool) -> Response<Body> {
    let own = match answer {
        CallAnswer::Reply(reply) => return headers::to_response(reply),
        CallAnswer::Again(_, Some(reply)) => {
            let mut response = headers::to_response(reply);
            response.headers_mut().insert(SHIM, HeaderValue::from_static("again"));
            return response;
        }
        CallAnswer::Again(why, None) | CallAnswer::Away(why) => {
            ShimResponse::again(StatusCode::SERVICE_UNAVAILABLE, why)
        }
        CallAnswer::Unknown(why) => {
            let error = format!("nobody can tell whether the call was executed: {why}");
            ShimResponse { said: "unknown", ..ShimResponse::refused(StatusCode::BAD_GATEWAY, error) }
        }
        CallAnswer::Refused(refusal) => refused(&refusal, is_key),
    };
    own.into_response()
}

fn refused(refusal: &CallRefusal, is_key: bool) -> ShimResponse {
    let gone = |why: &str| ShimResponse::refused(StatusCode::GONE, why);
    match refusal {
        CallRefusal::Closed => {
            gone("this copy of the call is late: its request has ended, or has the response already")
        }
        CallRefusal::Acknowledged => {
            gone("the answer to this call was acknowledged, and is not kept any more")
        }
        CallRefusal::Fenced => {
            let why = "the caller is no longer the owner of this key: somebody else has taken over";
            ShimResponse::refused(StatusCode::PRECONDITION_FAILED, why)
        }
        CallRefusal::Caller(header) => {
            let why = format!(
                "another caller has used this key: the header {header} differs. Take a new key for a new call. If you \
                 repeat a call and have a new token since, send the old one with it, or have the shim tell callers apart by \
                 a header that stays the same (--caller-header)"
            );
            ShimResponse::refused(StatusCode::UNPROCESSABLE_ENTITY, why)
        }
        CallRefusal::Other(content) => {
            // Status that the draft of the header `Idempotency-Key` specifies.
            let status = if is_key { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::CONFLICT };
            let CallContent { method, path, body, .. } = content;
            let first = format!("{method} {path} with a body of SHA-256 {body}");
            ShimResponse::refused(status, format!("another call has this name already: {first}"))
        }
    }
}
