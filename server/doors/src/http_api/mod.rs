//! Shared code of the HTTP APIs that are not made from a schema, `discovery` and `rest`: callers,
//! bodies, and error responses.

pub mod body;
mod error;

pub use error::HttpApiError;

use crate::auth::{Authenticator, InvalidToken};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use oarlock_types::Caller;
use serde::Serialize;
use std::time::Duration;
use tonic::metadata::MetadataMap;

/// Message for `curl -u`.
const NO_BASIC_LOGIN: &str = "Basic authentication is not supported; POST your name and password to \
    /v1/api/Auth/Login, and send its token in the header `Authorization: Bearer TOKEN`";

/// Returns the caller that the headers authenticate, or the connection's certificate.
///
/// # Errors
/// The login token is not valid.
pub fn caller(gate: &Authenticator, headers: &HeaderMap) -> Result<Caller, HttpApiError> {
    let metadata = MetadataMap::from_headers(headers.clone());
    gate.caller(&metadata).map_err(|InvalidToken| {
        let is_basic =
            headers.get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"Basic "));
        let text = if is_basic { NO_BASIC_LOGIN.to_owned() } else { InvalidToken.to_string() };
        HttpApiError::new(StatusCode::UNAUTHORIZED, "unauthenticated", text)
    })
}

/// Parses a duration such as `30s`. A number without a unit means seconds.
pub fn time(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => humantime::parse_duration(text).ok(),
    }
}

/// Creates a response with a body in JSON.
pub fn as_json(status: StatusCode, body: &impl Serialize) -> Response {
    let text = serde_json::to_string(body).expect("plain data");
    (status, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// Error response for a bug of the server: the node's reply does not fit the request.
pub fn unexpected() -> HttpApiError {
    let text = "fault of the server: the node gave another request's answer. Please report it";
    HttpApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", text)
}
