//! Meters for request bodies. A meter counts the bytes that the reader of a body has to keep, and lets the client send
//! the rest of a large body only when the memory budget ([`super::memory_budget`]) has space for it.

use super::memory_budget::{ConnectionBudget, MessageMemory, SMALL_BYTES, STREAM_WINDOW};
use axum::BoxError;
use bytes::Bytes;
use http::{HeaderMap, Request, header};
use hyper::body::{Body, Frame, SizeHint};
use oarlock_types::limits::PROPOSAL_BYTES_MAX;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tonic::{Code, Status};

/// Length of the prefix of a gRPC message: one byte for compression, and four for the length of the message.
pub const MESSAGE_PREFIX_BYTES: usize = 5;
/// Bytes that are reserved for a body of unknown length. No door reads a longer one.
const UNKNOWN_LENGTH_BYTES: usize = 2 * PROPOSAL_BYTES_MAX;

/// Number of bytes that the reader of a body keeps in memory. By default all bytes that have arrived count. A reader
/// that processes a body message by message finds this value in the request's extensions, and lowers it.
#[derive(Clone, Debug, Default)]
pub struct BufferedBytes(Arc<AtomicUsize>);

impl BufferedBytes {
    /// Sets the number of bytes that are kept now.
    pub fn set(&self, bytes: usize) {
        self.0.store(bytes, Relaxed);
    }
}

/// Meter for one request body.
pub struct Meter {
    share: Arc<ConnectionBudget>,
    place: MessageMemory,
    kind: MeteredBody,
}

enum MeteredBody {
    /// Stream of gRPC messages. The reader processes each message once it is complete.
    Messages(Messages),
    /// Body that the reader processes only when it is complete, with its length if that is known.
    Whole(BufferedBytes, Option<usize>),
}

impl Meter {
    /// Creates a meter for the body of `request`. With `is_stream`, the client may send any number of gRPC messages.
    pub fn new<B>(request: &mut Request<B>, is_stream: bool, share: Arc<ConnectionBudget>) -> Self {
        let is_grpc = text(request.headers(), header::CONTENT_TYPE).starts_with("application/grpc");
        let kind = if is_grpc && is_stream {
            MeteredBody::Messages(Messages::default())
        } else {
            let kept = BufferedBytes::default();
            if !is_grpc {
                request.extensions_mut().insert(kept.clone());
            }
            MeteredBody::Whole(kept, text(request.headers(), header::CONTENT_LENGTH).parse().ok())
        };
        Self { share, place: MessageMemory::default(), kind }
    }

    /// Counts data that goes to the reader. Returns true if the client may send as many bytes again.
    pub fn pass(&mut self, part: &[u8]) -> bool {
        let mut goes_on = self.place.note_arrival(part.len());
        match &mut self.kind {
            MeteredBody::Messages(messages) => {
                if messages.pass(part) {
                    // The reader does not poll the body while it processes a message, so a reservation could not be
                    // taken back from a slow client meanwhile.
                    self.place.release();
                    goes_on = false;
                }
            }
            MeteredBody::Whole(BufferedBytes(kept), _) => {
                kept.fetch_add(part.len(), Relaxed);
            }
        }
        goes_on || self.bytes() == 0
    }

    /// Bytes that the reader has to keep until it can process them; zero if they are few.
    fn bytes(&self) -> usize {
        match &self.kind {
            MeteredBody::Messages(messages) if messages.unfinished() > SMALL_BYTES => messages.unfinished(),
            MeteredBody::Whole(BufferedBytes(kept), told) if kept.load(Relaxed) > SMALL_BYTES => {
                told.unwrap_or(UNKNOWN_LENGTH_BYTES)
            }
            MeteredBody::Messages(_) | MeteredBody::Whole(..) => 0,
        }
    }

    /// Completes when the client may send more. To be polled while there is no data to read.
    pub fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match self.bytes() {
            0 => {
                self.place.release();
                Poll::Ready(Ok(()))
            }
            bytes => self.place.poll_take(&self.share, bytes, context),
        }
    }

    /// Completes when the client is too slow and other messages wait for its memory. To be polled after
    /// [`poll_room`](Self::poll_room) has completed.
    pub fn poll_too_slow(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        self.place.poll_too_slow(&self.share, context)
    }

    /// Returns true if no more data may be read until memory is reserved. Clients of HTTP/1 have no other limit, while
    /// those of HTTP/2 have flow-control windows.
    fn must_wait(&mut self) -> bool {
        let is_much = match &self.kind {
            MeteredBody::Messages(_) => false,
            MeteredBody::Whole(BufferedBytes(kept), _) => kept.load(Relaxed) > STREAM_WINDOW as usize,
        };
        self.place.is_waiting() || is_much && !self.place.note_arrival(0)
    }
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Position in a stream of gRPC messages.
#[derive(Debug, Default)]
struct Messages {
    /// Prefix of the next message, as far as it has arrived.
    head: [u8; MESSAGE_PREFIX_BYTES],
    /// Number of bytes of the prefix that have arrived.
    seen: usize,
    /// Length of the last message.
    length: usize,
    /// Number of bytes of the last message that have not arrived yet.
    missing: usize,
}

impl Messages {
    /// Advances by `part`. Returns true if a message that is not empty ended in it.
    fn pass(&mut self, mut part: &[u8]) -> bool {
        let mut ended = false;
        loop {
            let here = self.missing.min(part.len());
            self.missing -= here;
            ended |= here > 0 && self.missing == 0;
            let (head, rest) =
                part[here..].split_at((part.len() - here).min(MESSAGE_PREFIX_BYTES - self.seen));
            if head.is_empty() {
                return ended;
            }
            self.head[self.seen..][..head.len()].copy_from_slice(head);
            self.seen += head.len();
            if self.seen == MESSAGE_PREFIX_BYTES {
                let [_, length @ ..] = self.head;
                self.length = u32::from_be_bytes(length) as usize;
                (self.seen, self.missing) = (0, self.length);
            }
            part = rest;
        }
    }

    /// Length of the incomplete message, or zero if there is none.
    fn unfinished(&self) -> usize {
        if self.missing > 0 { self.length } else { 0 }
    }
}

/// Request body whose client is slowed down by not reading from the connection, as in HTTP/1.
pub struct Metered<B> {
    body: B,
    meter: Meter,
}

impl<B> Metered<B> {
    /// Wraps the body of a request, so that its memory comes from the connection's budget.
    pub fn request(mut request: Request<B>, share: Arc<ConnectionBudget>) -> Request<Self> {
        let meter = Meter::new(&mut request, false, share);
        request.map(|body| Self { body, meter })
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for Metered<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { body, meter } = &mut *self;
        if meter.must_wait()
            && let Err(status) = ready!(meter.poll_room(context))
        {
            return Poll::Ready(Some(Err(status.into())));
        }
        let Poll::Ready(frame) = Pin::new(body).poll_frame(context) else {
            return match ready!(meter.poll_room(context)) {
                Ok(()) => meter.poll_too_slow(context).map(|status| Some(Err(status.into()))),
                Err(status) => Poll::Ready(Some(Err(status.into()))),
            };
        };
        if let Some(Ok(frame)) = &frame
            && let Some(part) = frame.data_ref()
        {
            meter.pass(part);
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Extracts the refusal from the error of a body that there was no memory for. Returns `None` for other errors.
pub fn refusal(error: axum::Error) -> Option<Status> {
    let status = Status::try_from_error(error.into_inner()).ok()?;
    (status.code() == Code::ResourceExhausted).then_some(status)
}

#[cfg(test)]
mod tests {
    use super::super::memory_budget::{MemoryBudget, MemoryLimits};
    use super::*;
    use futures::FutureExt;
    use oarlock_base::ledger::Ledger;
    use std::future::poll_fn;

    const LARGE: usize = 10 * SMALL_BYTES;

    /// Creates a meter, its connection's budget of `LARGE` bytes, and the number of kept bytes.
    fn meter(
        headers: &[(header::HeaderName, &str)],
        is_stream: bool,
    ) -> (Meter, Arc<ConnectionBudget>, BufferedBytes) {
        let limits = MemoryLimits { message_bytes: LARGE, ..MemoryLimits::default() };
        let share = MemoryBudget::new(limits).of_socket(&Ledger::new(6 * LARGE));
        let mut request = Request::new(());
        for (name, value) in headers {
            request.headers_mut().insert(name, value.parse().expect("printable"));
        }
        let meter = Meter::new(&mut request, is_stream, share.clone());
        (meter, share, request.extensions_mut().remove().unwrap_or_default())
    }

    /// Returns true if the client may send more at once.
    fn has_room(meter: &mut Meter) -> bool {
        poll_fn(|context| meter.poll_room(context)).now_or_never().is_some_and(|room| room.is_ok())
    }

    fn is_all_free(share: &Arc<ConnectionBudget>) -> bool {
        let mut place = MessageMemory::default();
        poll_fn(|context| place.poll_take(share, LARGE, context)).now_or_never().is_some()
    }

    fn message(length: usize) -> Vec<u8> {
        [&[0][..], &(length as u32).to_be_bytes(), &vec![7; length]].concat()
    }

    #[tokio::test]
    async fn of_a_stream_only_what_is_not_whole_counts_however_it_is_cut() {
        let lengths = [0, 3, 300, 0, LARGE, LARGE, 2];
        let sent: Vec<u8> = lengths.into_iter().flat_map(message).collect();
        for size in [1, 2, 3, 4, 5, 6, 7, 300, SMALL_BYTES, LARGE, sent.len()] {
            let mut messages = Messages::default();
            let mut ends = 0;
            for part in sent.chunks(size) {
                ends += usize::from(messages.pass(part));
                assert!([0, 2, 3, 300, LARGE].contains(&messages.unfinished()), "in parts of {size}");
            }
            assert_eq!(messages.unfinished(), 0, "in parts of {size}");
            assert!(size > 7 || ends == 5, "in parts of {size}: {ends} of those that are not empty");
        }
        let (mut meter, share, _) = meter(&[(header::CONTENT_TYPE, "application/grpc+proto")], true);
        let large = message(LARGE);
        assert!(meter.pass(&[&message(SMALL_BYTES)[..], &large[..4]].concat()), "little is kept");
        assert!(has_room(&mut meter) && is_all_free(&share));
        assert!(!meter.pass(&large[4..5]), "a large one has begun");
        assert!(has_room(&mut meter) && !is_all_free(&share));
        assert!(meter.pass(&large[5..10]), "it has its place");
        assert!(!meter.pass(&[&large[10..], &large[..6]].concat()), "the next one has none");
        assert!(is_all_free(&share), "nothing is held while the first is worked on");
    }

    #[tokio::test]
    async fn of_http1_no_more_is_read_until_there_is_room() {
        let (_, share, _) = meter(&[], false);
        let mut other = MessageMemory::default();
        assert!(poll_fn(|context| other.poll_take(&share, LARGE, context)).await.is_ok());
        let parts =
            [STREAM_WINDOW as usize, 1, 1].map(|length| Ok::<_, BoxError>(Bytes::from(vec![7; length])));
        let request = Request::new(axum::body::Body::from_stream(futures::stream::iter(parts)));
        let mut body = Metered::request(request, share).into_body();
        let mut next = || poll_fn(|context| Pin::new(&mut body).poll_frame(context)).now_or_never();
        assert!(next().is_some_and(|part| part.is_some()) && next().is_some_and(|part| part.is_some()));
        assert!(next().is_none(), "the last part is there, and waits");
        other.release();
        assert!(next().is_some_and(|part| part.is_some()) && next().is_some_and(|part| part.is_none()));
    }

    #[tokio::test]
    async fn anything_else_counts_until_its_reader_has_done_with_it() {
        let (mut known, share, kept) = meter(&[(header::CONTENT_LENGTH, "8192")], false);
        assert!(known.pass(&[1; SMALL_BYTES]) && has_room(&mut known) && is_all_free(&share));
        assert!(!known.pass(&[1]) && has_room(&mut known) && !is_all_free(&share));
        kept.set(0);
        assert!(has_room(&mut known) && is_all_free(&share));
        let (mut call, share, _) = meter(&[(header::CONTENT_TYPE, "application/grpc")], false);
        assert!(!call.pass(&message(SMALL_BYTES)), "it is whole, and kept until the request ends");
        assert!(has_room(&mut call) && !is_all_free(&share));
    }
}
