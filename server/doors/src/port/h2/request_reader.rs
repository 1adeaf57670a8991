//! Reads the request of a unary call until its message is complete.

use super::frame::{Limit, RequestBody};
use crate::port::memory_budget::{ConnectionBudget, MessageMemory, SMALL_BYTES};
use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// Unary request that is being read.
pub(super) struct RequestReader {
    headers: HeaderMap,
    stream: RecvStream,
    /// Number of bytes that were read, but not yet given back to the client's flow-control window.
    taken: usize,
    body: Option<RequestBody>,
    place: MessageMemory,
}

/// Result of reading a request.
pub(super) enum RequestReadResult {
    /// Complete request: its headers, which include the trailers, and the message.
    Message(HeaderMap, Bytes),
    /// Refusal, which may come before the request is complete.
    Refused(Status),
    /// Request that the client has cancelled, or whose connection has ended.
    Gone,
}

impl RequestReader {
    /// Creates the reader of a request with these headers, whose message must keep to `limit`.
    pub(super) fn new(headers: HeaderMap, stream: RecvStream, limit: Limit) -> Self {
        Self {
            headers,
            stream,
            taken: 0,
            body: Some(RequestBody::new(limit)),
            place: MessageMemory::default(),
        }
    }

    /// Returns true if the request waits for memory. Until it has some, [`poll`](Self::poll) does not notice that the
    /// client cancels.
    pub(super) fn is_waiting(&self) -> bool {
        self.place.is_waiting()
    }

    /// Reads what has arrived, and completes with the result. Must not be polled after that.
    pub(super) fn poll(
        &mut self,
        share: &Arc<ConnectionBudget>,
        context: &mut Context<'_>,
    ) -> Poll<RequestReadResult> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(RequestReadResult::Gone);
        };
        while !self.stream.is_end_stream() {
            match self.stream.poll_data(context) {
                Poll::Ready(Some(Ok(part))) => {
                    self.taken += part.len();
                    if self.place.note_arrival(part.len()) {
                        release(&mut self.stream, &mut self.taken);
                    }
                    if let Err(status) = body.push(part) {
                        return Poll::Ready(RequestReadResult::Refused(status));
                    }

                    // A buffer that grows would copy the message again.
                    let bytes = body.bytes();
                    if bytes > SMALL_BYTES.max(body.capacity()) && self.place.try_take(share, bytes) {
                        body.grow_to(bytes);
                    }
                }
                Poll::Ready(Some(Err(_))) => return Poll::Ready(RequestReadResult::Gone),
                Poll::Ready(None) => match ready!(self.stream.poll_trailers(context)) {
                    Ok(trailers) => {
                        self.headers.extend(trailers.unwrap_or_default());
                        break;
                    }
                    Err(_) => return Poll::Ready(RequestReadResult::Gone),
                },
                Poll::Pending => {
                    let bytes = body.bytes();
                    if bytes > SMALL_BYTES
                        && let Err(status) = ready!(self.place.poll_take(share, bytes, context))
                    {
                        return Poll::Ready(RequestReadResult::Refused(status));
                    }
                    release(&mut self.stream, &mut self.taken);
                    return self.place.poll_too_slow(share, context).map(RequestReadResult::Refused);
                }
            }
        }
        release(&mut self.stream, &mut self.taken);
        let (Some(body), headers) = (self.body.take(), std::mem::take(&mut self.headers)) else {
            return Poll::Ready(RequestReadResult::Gone);
        };
        Poll::Ready(match body.finish() {
            Ok(message) => RequestReadResult::Message(headers, message),
            Err(status) => RequestReadResult::Refused(status),
        })
    }
}

/// Gives the `taken` bytes back to the client's flow-control window.
pub(super) fn release(stream: &mut RecvStream, taken: &mut usize) {
    if *taken > 0 {
        // This fails for streams that have ended. Their bytes are given back anyway.
        let _ = stream.flow_control().release_capacity(std::mem::take(taken));
    }
}
