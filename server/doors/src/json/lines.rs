//! Streams as text: request messages one after another in the HTTP body, each passed on while the body is still open,
//! and one line of JSON for each reply.

use super::WHOLE_REPLY_BYTES;
use super::refusal::last_line;
use super::schema::CallSchema;
use crate::port::meter::{self, BufferedBytes};
use axum::BoxError;
use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

/// Completes with the error when the body of the request cannot be read. Otherwise it never completes, so that a call
/// whose body has ended may go on waiting for it.
pub(super) type BodyError = BoxFuture<'static, Status>;

/// Returns the messages of a body as they arrive. If the body cannot be read, the stream of messages pauses forever,
/// and the future completes with the error.
pub(super) fn messages(
    call: CallSchema,
    (body, kept): (Body, BufferedBytes),
    bytes_max: usize,
    outlives_body: bool,
) -> (impl Stream<Item = Bytes> + Send + 'static, BodyError) {
    let (tell, told) = oneshot::channel();
    let broken: BodyError = Box::pin(async move {
        match told.await {
            Ok(status) => status,
            // The body has ended, and the sender with it.
            Err(_) => std::future::pending().await,
        }
    });
    let text = JsonMessageReader {
        call,
        body: body.into_data_stream(),
        left: BytesMut::new(),
        scan: MessageScan::default(),
        kept,
        bytes_max,
    };
    let messages = stream::unfold((text, Some(tell)), move |(mut text, mut tell)| async move {
        match text.next().await {
            Ok(Some(message)) => Some((message, (text, tell))),
            Ok(None) if !outlives_body => None,
            Ok(None) => std::future::pending().await,
            Err(status) => {
                // The receiver is gone if the call has ended.
                let _ = tell.take().map(|tell| tell.send(status));
                std::future::pending().await
            }
        }
    });
    (messages, broken)
}

/// Returns the refusal of a body that cannot be read: there is no memory for it, or the client has broken off.
pub(super) fn unreadable(error: axum::Error) -> Status {
    let text = error.to_string();
    meter::refusal(error).unwrap_or_else(|| Status::cancelled(text))
}

/// The body of a request, which is parsed message by message.
struct JsonMessageReader {
    call: CallSchema,
    body: BodyDataStream,
    /// Bytes that were received and not parsed yet.
    left: BytesMut,
    scan: MessageScan,
    kept: BufferedBytes,
    bytes_max: usize,
}

impl JsonMessageReader {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let is_too_large = self.left.len() > self.bytes_max;
            if (self.scan.is_due(&self.left) || is_too_large)
                && let Some(message) = self.parse().await?
            {
                return Ok(Some(message));
            }
            if is_too_large {
                return Err((self.call.api.too_large)());
            }
            match self.body.next().await {
                Some(Ok(more)) => self.left.extend_from_slice(&more),
                None => return self.parse_end().await,
                Some(Err(error)) => return Err(unreadable(error)),
            }
        }
    }

    /// Parses the first message of the text, and removes it; `None` if the text or the size limit ends
    /// before the message does.
    async fn parse(&mut self) -> Result<Option<Bytes>, Status> {
        let text = std::mem::take(&mut self.left).freeze();
        let allowed = text.slice(..text.len().min(self.bytes_max));
        let (message, taken) = self.call.convert_request(allowed, CallSchema::request_from_json).await?;

        // No other reference is left, so this does not copy.
        self.left = text.into();
        if message.is_some() {
            let _ = self.left.split_to(taken);
            if self.left.len() < taken {
                // The buffer would otherwise stay as large as the stream's largest message.
                self.left = BytesMut::from(&self.left[..]);
            }
            self.scan = MessageScan::default();
            self.kept.set(self.left.len());
        }
        Ok(message)
    }

    /// Parses the text that is left at the end of the body.
    async fn parse_end(&mut self) -> Result<Option<Bytes>, Status> {
        match self.parse().await? {
            None if !self.left.trim_ascii().is_empty() => {
                Err(Status::invalid_argument("unexpected end of JSON input"))
            }
            message => Ok(message),
        }
    }
}

/// Decides when the text of a message is parsed. A large message arrives in many chunks, and parsing all of its text
/// after each of them would take quadratic time.
#[derive(Default)]
pub(super) struct MessageScan {
    /// Number of bytes that were scanned. The other fields describe the text at this position.
    position: usize,
    /// Number of open objects and arrays.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// Length of the text when it was last parsed.
    parsed: usize,
}

impl MessageScan {
    /// Returns true if `text`, which has only grown since the last call, must be parsed now: it may have a whole
    /// message, or it has doubled. Because of the latter, text that is no JSON is refused early.
    pub(super) fn is_due(&mut self, text: &[u8]) -> bool {
        let is_due = self.reaches_end(text) || text.len() >= 2 * self.parsed;
        if is_due {
            self.parsed = text.len();
        }
        is_due
    }

    /// Scans the new part of the text, up to the end of the first object or array.
    fn reaches_end(&mut self, text: &[u8]) -> bool {
        while let Some(&byte) = text.get(self.position) {
            self.position += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth <= 1 => return true,
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        false
    }
}

/// Returns the replies as lines. Waits for the first one, so that a call that is refused at once gets an HTTP error
/// status.
///
/// # Errors
/// The call was refused before there was a reply.
pub(super) async fn reply_lines(
    call: CallSchema,
    replies: Streaming<Bytes>,
    broken: Option<BodyError>,
) -> Result<Body, Status> {
    let mut replies = JsonReplies { call, replies, broken, ended: false };
    let Some(first) = replies.next().await? else {
        return Ok(Body::empty());
    };
    let rest = stream::unfold(replies, |mut replies| async move {
        let line = match replies.next().await {
            Ok(line) => line?,
            Err(status) => {
                replies.ended = true;
                one_piece(format!("{}\n", last_line(&status, replies.call.error_details(&status))))
            }
        };
        Some((line, replies))
    });
    let lines = stream::once(std::future::ready(first)).chain(rest);
    Ok(Body::from_stream(lines.flatten()))
}

/// The pieces of a line.
type JsonLine = BoxStream<'static, Result<Bytes, BoxError>>;

fn one_piece(text: impl Into<Bytes>) -> JsonLine {
    stream::iter([Ok(text.into())]).boxed()
}

struct JsonReplies {
    call: CallSchema,
    replies: Streaming<Bytes>,
    broken: Option<BodyError>,
    ended: bool,
}

impl JsonReplies {
    /// Returns the next line; `None` at the end.
    async fn next(&mut self) -> Result<Option<JsonLine>, Status> {
        if self.ended {
            return Ok(None);
        }
        let reply = match &mut self.broken {
            None => self.replies.message().await?,
            Some(broken) => tokio::select! {
                biased;
                reply = self.replies.message() => reply?,
                status = broken => return Err(status),
            },
        };
        let Some(reply) = reply else {
            return Ok(None);
        };

        if reply.len() > WHOLE_REPLY_BYTES {
            let line = one_piece("{\"result\":").chain(self.call.reply_to_pieces(reply));
            return Ok(Some(line.chain(one_piece("}\n")).boxed()));
        }
        let mut line = b"{\"result\":".to_vec();
        line.extend(self.call.convert_reply(reply).await?);
        line.extend(b"}\n");
        Ok(Some(one_piece(line)))
    }
}
