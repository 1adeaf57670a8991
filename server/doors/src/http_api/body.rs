//! Reads the bodies of requests, up to a limit.

use super::HttpApiError;
use crate::port::meter;
use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use futures::StreamExt;

/// Reads a body of at most `bytes_max` bytes.
///
/// # Errors
/// The body is too large or incomplete, or the member has no memory for it.
pub async fn read_bytes(body: Body, bytes_max: usize) -> Result<Bytes, HttpApiError> {
    let mut stream = body.into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next().await {
        let chunk = chunk.map_err(|error| match meter::refusal(error) {
            Some(busy) => HttpApiError::new(StatusCode::TOO_MANY_REQUESTS, "busy", busy.message().to_owned()),
            None => HttpApiError::bad("the body was cut off, or is malformed; nothing was done"),
        })?;
        if bytes.len() + chunk.len() > bytes_max {
            let text = format!("the body is longer than {bytes_max} bytes");
            return Err(HttpApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", text));
        }
        bytes.extend_from_slice(&chunk);
    }

    // A stored value must not keep spare capacity.
    Ok(bytes.into_boxed_slice().into())
}
