//! Decides what the first answer to a request says about the caller's permission.

use oarlock_proto::v1;
use prost::Message;
use serde_json::Value;
use tonic::{Code, Status};

/// Phrases of the errors that report a missing permission.
const REFUSALS: [&str; 5] =
    ["permission denied", "user name is empty", "invalid auth token", "log in first", "log in again"];

/// Fields in which a message of a stream has an error, as JSON pointers.
const ERROR_FIELDS: [&str; 5] = ["/refused", "/frame/cancelled", "/goodbye", "/items/0/error", "/canceled"];

/// Result of a permission check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermissionVerdict {
    /// The member has executed the request, or has rejected it for its content.
    Permitted,
    /// The member has refused the caller.
    Refused,
    /// The request has failed in a way that says nothing about permissions, such as `UNAVAILABLE`.
    Failed,
    /// No answer has come.
    Silent,
}

/// The first answer to a request.
#[derive(Debug)]
pub struct Answer {
    pub verdict: PermissionVerdict,
    /// The message or the error, for reports. For HTTP, it is the body, or the first line of a stream.
    pub text: String,
}

impl Answer {
    pub(super) fn silence() -> Self {
        Self { verdict: PermissionVerdict::Silent, text: String::new() }
    }

    /// Judges the error of a gRPC call.
    pub(super) fn of_status(status: &Status) -> Self {
        let details = status
            .metadata()
            .get_bin("oarlock-error-bin")
            .map(|details| v1::Error::decode(details.to_bytes().expect("base64")).expect("an error"));
        let needs_login = details.is_some_and(|error| error.needs_login);
        Self {
            verdict: verdict_of_error(status.code(), status.message()),
            text: format!("{:?}: {} \"needs_login\":{needs_login}", status.code(), status.message()),
        }
    }

    /// Judges a response, or a message of a stream, in JSON.
    pub(super) fn of_message(message: &Value) -> Self {
        let text = message.to_string();
        let verdict = if !ERROR_FIELDS.iter().any(|field| message.pointer(field).is_some()) {
            PermissionVerdict::Permitted
        } else if is_refusal(&text) {
            PermissionVerdict::Refused
        } else {
            PermissionVerdict::Failed
        };
        Self { verdict, text }
    }

    /// Judges an HTTP response.
    pub(super) fn of_http(status: u16, text: String) -> Self {
        let body: Value = serde_json::from_str(&text).unwrap_or_default();
        let verdict = match (status, body["code"].as_i64()) {
            (200..300, _) => Self::of_message(body.get("result").unwrap_or(&body)).verdict,
            // The path does not exist.
            (404, _) if body.is_null() || body["error"] == "Not Found" => PermissionVerdict::Failed,
            (404, _) if body["details"]["code"] == "UNIMPLEMENTED" => PermissionVerdict::Failed,
            // A call in JSON has gRPC's code.
            (_, Some(code)) => {
                verdict_of_error(Code::from(code as i32), body["message"].as_str().unwrap_or_default())
            }
            _ if is_refusal(&text) => PermissionVerdict::Refused,
            (404 | 409 | 410, None) => PermissionVerdict::Permitted,
            _ => PermissionVerdict::Failed,
        };
        Self { verdict, text }
    }

    /// Returns whether the answer has a native error that asks for a login.
    pub fn needs_login(&self) -> bool {
        ["\"needs_login\":true", "\"needsLogin\":true"].iter().any(|field| self.text.contains(field))
    }
}

fn is_refusal(text: &str) -> bool {
    REFUSALS.iter().any(|phrase| text.contains(phrase))
}

fn verdict_of_error(code: Code, message: &str) -> PermissionVerdict {
    match code {
        _ if is_refusal(message) => PermissionVerdict::Refused,
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::OutOfRange => PermissionVerdict::Permitted,
        // etcd's locks and elections have this code for all errors, also for a missing quorum.
        Code::Unknown if message.starts_with("election: ") => PermissionVerdict::Permitted,
        _ => PermissionVerdict::Failed,
    }
}
