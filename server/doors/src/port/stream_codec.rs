//! Bodies of gRPC streams that keep no memory between their messages.
//!
//! tonic has one buffer for each direction of a stream, which stays as large as its largest message for as long as the
//! stream lives. Thousands of idle watch streams would hold gigabytes that the ledger does not know.

use super::meter::MESSAGE_PREFIX_BYTES;
use bytes::{Buf, BufMut, Bytes};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http::HeaderMap;
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};
use tonic::{Status, Streaming};

/// Size up to which messages that are ready are sent together.
const CHUNK_BYTES: usize = 32 << 10;

/// Appends the prefix of a message, and allocates memory for the message itself.
///
/// # Errors
/// The message is too large for gRPC.
pub fn put_prefix(chunk: &mut Vec<u8>, length: usize) -> Result<(), Status> {
    let Ok(prefix) = u32::try_from(length) else {
        return Err(Status::resource_exhausted(format!("a message of {length} bytes is too large for gRPC")));
    };
    chunk.reserve(MESSAGE_PREFIX_BYTES + length);
    chunk.put_u8(0);
    chunk.put_u32(prefix);
    Ok(())
}

/// Returns the body of a response with these messages. Its trailers have the status.
pub fn encode_stream<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> Body {
    Body::new(EncodedMessages { messages: Some(messages.boxed()), status: None })
}

struct EncodedMessages<M> {
    /// The source; `None` after its end.
    messages: Option<BoxStream<'static, Result<M, Status>>>,
    /// Status with which the source has ended, until it is sent.
    status: Option<Status>,
}

impl<M: Message> HttpBody for EncodedMessages<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(messages) = &mut self.messages
            && let Poll::Ready(next) = messages.poll_next_unpin(context)
        {
            let encoded = next.unwrap_or_else(|| Err(Status::ok(""))).and_then(|message| {
                put_prefix(&mut chunk, message.encoded_len())?;
                message.encode_raw(&mut chunk);
                Ok(())
            });
            if let Err(status) = encoded {
                self.messages = None;
                self.status = Some(status);
            }
        }

        if !chunk.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        if self.messages.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.status.take().map(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }))
    }
}

/// Returns the messages of a request's body, of at most `limit` bytes each.
pub fn decode_requests<M: Message + Default + 'static>(body: Body, limit: usize) -> Streaming<M> {
    let body = MessageSplitter::new(body, limit);
    let decoder = BypassDecoder { whole: body.whole.clone(), decode: oarlock_proto::methods::decode };
    Streaming::new_request(decoder, body, None, Some(limit))
}

/// Returns the encoded messages of a response.
pub fn split_response(response: http::Response<Body>) -> Streaming<Bytes> {
    let status = response.status();
    let needs_trailers = !response.headers().contains_key("grpc-status");
    let body = MessageSplitter::new(response.into_body(), usize::MAX);
    let decoder = BypassDecoder { whole: body.whole.clone(), decode: Ok };
    if needs_trailers {
        Streaming::new_response(decoder, body, status, None, None)
    } else {
        Streaming::new_empty(decoder, body)
    }
}

/// Collects each message of a body in memory of its own, and shows tonic an empty message instead. tonic decodes that
/// before it reads on, and the [`BypassDecoder`] then takes the real one. Invalid prefixes are left to tonic's errors.
struct MessageSplitter {
    body: Body,
    limit: usize,
    /// Rest of the last chunk of the body.
    chunk: Bytes,
    prefix: Vec<u8>,
    /// Beginning of the current message.
    partial: Vec<u8>,
    whole: Arc<Mutex<Bytes>>,
}

impl MessageSplitter {
    fn new(body: Body, limit: usize) -> Self {
        Self {
            body,
            limit,
            chunk: Bytes::new(),
            prefix: Vec::new(),
            partial: Vec::new(),
            whole: Arc::default(),
        }
    }

    /// Returns the next prefix for tonic, or `None` when the chunk is used up.
    fn split(&mut self) -> Option<Bytes> {
        let missing = MESSAGE_PREFIX_BYTES - self.prefix.len();
        self.prefix.put((&mut self.chunk).take(missing));
        let [compression, length @ ..] = *self.prefix.first_chunk::<MESSAGE_PREFIX_BYTES>()?;
        let length = u32::from_be_bytes(length) as usize;
        if compression != 0 || length > self.limit {
            return Some(std::mem::take(&mut self.prefix).into());
        }

        // A small message is copied, because a slice would keep the connection's read buffer in memory.
        let message = if self.partial.is_empty() && (CHUNK_BYTES..=self.chunk.len()).contains(&length) {
            self.chunk.split_to(length)
        } else {
            let missing = length - self.partial.len();
            self.partial.reserve_exact(missing);
            self.partial.put((&mut self.chunk).take(missing));
            if self.partial.len() < length {
                return None;
            }
            std::mem::take(&mut self.partial).into()
        };

        *self.whole.lock().unwrap_or_else(PoisonError::into_inner) = message;
        self.prefix.clear();
        Some(Bytes::from_static(&[0; MESSAGE_PREFIX_BYTES]))
    }
}

impl HttpBody for MessageSplitter {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if !self.chunk.is_empty()
                && let Some(prefix) = self.split()
            {
                return Poll::Ready(Some(Ok(Frame::data(prefix))));
            }
            // An empty slice still keeps its buffer in memory.
            self.chunk = Bytes::new();

            match ready!(Pin::new(&mut self.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None if self.prefix.is_empty() => return Poll::Ready(None),
                None => return Poll::Ready(Some(Err(Status::internal("the stream ends within a message")))),
            }
        }
    }
}

/// Decodes the message that a [`MessageSplitter`] has collected.
struct BypassDecoder<M> {
    whole: Arc<Mutex<Bytes>>,
    decode: fn(Bytes) -> Result<M, Status>,
}

impl<M> Decoder for BypassDecoder<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, _empty: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        let message = std::mem::take(&mut *self.whole.lock().unwrap_or_else(PoisonError::into_inner));
        (self.decode)(message).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(MESSAGE_PREFIX_BYTES, CHUNK_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{TryStreamExt, stream};
    use tonic::Code;

    async fn decoded(bytes: &[u8], chunk_bytes: usize, limit: usize) -> Result<Vec<String>, Code> {
        let chunks: Vec<_> =
            bytes.chunks(chunk_bytes).map(Bytes::copy_from_slice).map(Ok::<_, Status>).collect();
        let body = Body::new(axum::body::Body::from_stream(stream::iter(chunks)));
        decode_requests(body, limit).try_collect().await.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn messages_arrive_however_they_are_cut_and_bad_ones_are_refused() {
        let messages = [0, 3, 0, 0, CHUNK_BYTES, 300, 0].map(|length| "x".repeat(length)).to_vec();
        let body = axum::body::Body::new(encode_stream(stream::iter(messages.clone()).map(Ok)));
        let bytes = axum::body::to_bytes(body, usize::MAX).await.expect("no error");
        for size in [1, 4, 5, 6, 1000, bytes.len()] {
            assert_eq!(decoded(&bytes, size, usize::MAX).await.as_ref(), Ok(&messages), "{size}");
            assert_eq!(decoded(&bytes, size, 1000).await, Err(Code::OutOfRange));
            assert_eq!(decoded(&bytes[..100], size, usize::MAX).await, Err(Code::Internal));
            assert_eq!(decoded(&[1, 0, 0, 0, 0], size, 1000).await, Err(Code::Internal));
        }
    }

    #[tokio::test]
    async fn an_open_stream_keeps_nothing_of_a_large_message_and_an_error_follows_it() {
        let messages = stream::iter([Ok("x".repeat(1 << 20)), Err(Status::aborted("over"))]);
        let mut received = split_response(http::Response::new(encode_stream(messages)));
        assert!(received.message().await.expect("no error").expect("a message").is_unique());
        assert_eq!(received.message().await.expect_err("the status").code(), Code::Aborted);
    }
}
