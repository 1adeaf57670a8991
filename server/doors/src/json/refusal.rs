//! Errors in JSON, as grpc-gateway writes them. Its two major versions name the fields differently, and clients know
//! one version or the other, so an error has the fields of both. Errors of the native API also have `details`.

use super::as_json;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use tonic::{Code, Status};

/// Returns the response to a call that is refused as a whole.
pub(super) fn refused(status: &Status, details: Option<Value>) -> Response {
    let code = status.code() as i32;
    let body = json!({ "error": status.message(), "code": code, "message": status.message() });
    let mut response = as_json(Body::from(with_details(body, details).to_string()));
    *response.status_mut() = http_status(status.code());
    response
}

/// Returns the last line of a stream that ends with an error.
pub(super) fn last_line(status: &Status, details: Option<Value>) -> Value {
    let code = status.code() as i32;
    let http = http_status(status.code());
    let error = json!({
        "grpc_code": code,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason().unwrap_or_default(),
        "code": code,
    });
    json!({ "error": with_details(error, details) })
}

fn with_details(mut error: Value, details: Option<Value>) -> Value {
    if let Some(details) = details {
        error["details"] = details;
    }
    error
}

/// Returns the HTTP status that grpc-gateway uses for a gRPC code.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        // 499 means "client closed request" and is in no standard.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
