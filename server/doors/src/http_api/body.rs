//! Reads the bodies of requests, up to a limit.

use super::HttpApiError;
use crate::port::meter;
use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;

/// Reads a body of at most `bytes_max` bytes.
///
/// # Errors
/// The body is too large or incomplete, or the member has no memory for it.
pub async fn read_bytes(body: Body, bytes_max: usize) -> Result<Bytes, HttpApiError> {
    axum::body::to_bytes(body, bytes_max).await.map_err(|error| match meter::refusal(error) {
        Some(busy) => HttpApiError::new(StatusCode::TOO_MANY_REQUESTS, "busy", busy.message().to_owned()),
        None => {
            let text = format!("the body is longer than {bytes_max} bytes, or was cut off");
            HttpApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", text)
        }
    })
}
