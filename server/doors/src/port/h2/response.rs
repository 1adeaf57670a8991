//! Sends the response of a unary call through the `h2` crate.

use crate::port::unary::CallResult;
use bytes::Bytes;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderName, HeaderValue, header};

/// Trailer with the status of a call.
const STATUS: HeaderName = HeaderName::from_static("grpc-status");

pub(super) fn send(mut respond: SendResponse<Bytes>, answer: CallResult<Bytes>) {
    // This fails if the client has cancelled the request or is gone.
    let _ = match answer {
        Ok(response) => send_message(&mut respond, response),
        Err(status) => respond.send_response(status.into_http(), true).map(drop),
    };
}

fn send_message(
    respond: &mut SendResponse<Bytes>,
    response: tonic::Response<Bytes>,
) -> Result<(), h2::Error> {
    let (metadata, message, _) = response.into_parts();
    let mut head = http::Response::new(());
    *head.headers_mut() = metadata.into_headers();
    head.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut stream = respond.send_response(head, false)?;
    stream.send_data(message, false)?;
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(STATUS, HeaderValue::from_static("0"));
    stream.send_trailers(trailers)
}
