//! Sends frames to the client: those of `h2`, and the responses of short calls between them.
//!
//! Both share the client's flow-control windows. `h2` knows only of the data that it has sent itself, so it may expect
//! a larger window than there is. Its data then waits here, and so do later frames that must not overtake it.

use super::frame::{
    CONTINUATION, DATA, END_STREAM, FrameHeader, GOAWAY, HEAD_BYTES, HEADERS, PUSH_PROMISE, RST_STREAM, put,
    put_data, put_headers, put_window,
};
use super::hpack;
use crate::port::h2::UnaryBody;
use crate::port::unary::CallResult;
use foldhash::fast::RandomState;
use futures::future::AbortHandle;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// Initial flow-control window of a client (RFC 9113, 6.9.2).
const WINDOW_BYTES: i64 = 65_535;
/// Maximum size of frames that a client accepts by default (RFC 9113, 6.5.2).
const FRAME_BYTES: usize = 16_384;
/// Maximum flow-control window (RFC 9113, 6.9.1).
const WINDOW_MAX: i64 = 0x7fff_ffff;
/// Number of bytes that wait for the socket before no further frames are made ready. Too low: more system calls for
/// large responses. Too high: memory for clients that do not read.
const READY_BYTES: usize = 60 << 10;
/// Number of waiting bytes at which a response's frame is cut. The kernel passes a little less than 64 KiB through its
/// network stack as one packet, and the short rest of a longer write would need a second one.
const PACKET_BYTES: usize = 62 << 10;
/// Capacity up to which an empty buffer is kept. Larger ones are freed, because most connections are idle most of the
/// time.
const KEPT_BYTES: usize = 4096;
/// Number of received bytes after which the client gets a window update, instead of one for each call.
const TOLD_BYTES: usize = 16 << 10;

/// Header block with `:status: 200` and `content-type: application/grpc`, encoded without a dynamic table.
const HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";
/// Header block with `grpc-status: 0`.
const TRAILERS: &[u8] = b"\0\x0bgrpc-status\x010";

/// Writer for the frames to one client.
pub(super) struct Outgoing {
    /// Complete frames for the socket.
    ready: Vec<u8>,
    /// Number of bytes of `ready` that the socket has taken.
    written: usize,
    is_flushed: bool,
    /// Header of the frame that `h2` is writing, as far as it is there.
    head: Vec<u8>,
    /// Number of bytes that are still to come of this frame's payload.
    left: usize,
    way: PayloadHandling,
    /// Payload of a GOAWAY frame that `h2` is writing.
    farewell: Vec<u8>,
    /// Streams on which `h2` has sent its last frame. The flag is set if it has reset the stream.
    pub(super) ended: Vec<(u32, bool)>,
    /// Frames of `h2` that wait for the client's window, and later ones that must not overtake them.
    blocked: VecDeque<(FrameHeader, Vec<u8>)>,
    /// Flow-control window of the connection.
    window: i64,
    /// Flow-control window of the connection that `h2` expects.
    lent: i64,
    /// Initial flow-control window of each stream.
    pub(super) stream_window: i64,
    /// Maximum size of frames that the client accepts.
    pub(super) frame_bytes: usize,
    /// Short calls that are not answered yet, by stream.
    calls: HashMap<u32, UnansweredCall, RandomState>,
    /// Response messages that wait for the client's windows.
    answers: VecDeque<UnsentMessage>,
    /// Number of received bytes that the client has got no window update for.
    came: usize,
    /// Highest stream of a short call.
    newest: u32,
    /// Last stream that the server serves, if the client was told of one.
    pub(super) last: Option<u32>,
}

/// Destination of the payload that `h2` is writing.
#[derive(Clone, Copy, Debug)]
enum PayloadHandling {
    /// Buffer for the socket.
    Ready,
    /// Queue of frames that wait for the client's window.
    Behind,
    /// Buffer for a GOAWAY frame, which is changed before it is sent.
    Farewell,
}

/// Short call that is not answered yet.
#[derive(Default)]
struct UnansweredCall {
    /// Number of bytes that the client allows on this stream in addition to the initial window.
    credit: i64,
    /// Handle that aborts the work on the call.
    work: Option<AbortHandle>,
}

/// Response message of which some bytes are not sent yet.
struct UnsentMessage {
    stream: u32,
    window: i64,
    rest: UnaryBody,
}

impl Default for Outgoing {
    fn default() -> Self {
        Self {
            ready: Vec::new(),
            written: 0,
            is_flushed: true,
            head: Vec::new(),
            left: 0,
            way: PayloadHandling::Ready,
            farewell: Vec::new(),
            ended: Vec::new(),
            blocked: VecDeque::new(),
            window: WINDOW_BYTES,
            lent: WINDOW_BYTES,
            stream_window: WINDOW_BYTES,
            frame_bytes: FRAME_BYTES,
            calls: HashMap::default(),
            answers: VecDeque::new(),
            came: 0,
            newest: 0,
            last: None,
        }
    }
}

impl Outgoing {
    /// Takes data that `h2` writes. Returns the number of taken bytes, which is smaller than the length if the socket
    /// has to take earlier frames first.
    pub(super) fn take(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() {
            let rest = &bytes[at..];
            if self.left == 0 {
                if self.head.is_empty() && self.is_full() {
                    break;
                }
                let missing = (HEAD_BYTES - self.head.len()).min(rest.len());
                self.head.extend_from_slice(&rest[..missing]);
                at += missing;
                if let Some(head) = self.head.first_chunk() {
                    self.begin(FrameHeader::read(head));
                }
                continue;
            }
            let part = &rest[..self.left.min(rest.len())];
            match self.way {
                PayloadHandling::Ready => self.ready.extend_from_slice(part),
                PayloadHandling::Behind => {
                    self.blocked.back_mut().expect("it was put there").1.extend_from_slice(part)
                }
                PayloadHandling::Farewell => self.farewell.extend_from_slice(part),
            }
            at += part.len();
            self.left -= part.len();
            if self.left == 0 {
                self.end();
            }
        }
        at
    }

    fn begin(&mut self, frame: FrameHeader) {
        let FrameHeader { length, kind, stream, .. } = frame;
        if frame.ends_stream() || kind == RST_STREAM {
            self.ended.push((stream, kind == RST_STREAM));
        }
        self.left = length;
        self.way = match kind {
            GOAWAY => PayloadHandling::Farewell,
            DATA | HEADERS | CONTINUATION | RST_STREAM | PUSH_PROMISE if !self.blocked.is_empty() => {
                PayloadHandling::Behind
            }
            DATA if self.window < length as i64 => PayloadHandling::Behind,
            _ => PayloadHandling::Ready,
        };
        if kind == DATA {
            self.lent -= length as i64;
        }
        match self.way {
            PayloadHandling::Ready => {
                if kind == DATA {
                    self.window -= length as i64;
                }
                self.ready.extend_from_slice(&self.head);
            }
            PayloadHandling::Behind => self.blocked.push_back((frame, Vec::with_capacity(length))),
            PayloadHandling::Farewell => self.farewell.clear(),
        }
        if length == 0 {
            self.end();
        }
    }

    fn end(&mut self) {
        if matches!(self.way, PayloadHandling::Farewell) {
            self.send_goaway();
        }
        self.head.clear();
    }

    /// Sends a GOAWAY frame of `h2`, which names the last stream that is served. `h2` does not know of later streams
    /// with short calls. They are included here, or the client would assume that nothing was done for them, and repeat
    /// them.
    fn send_goaway(&mut self) {
        if let Some(place) = self.farewell.first_chunk_mut() {
            let last = u32::from_be_bytes(*place);
            if i64::from(last) < WINDOW_MAX {
                let last = last.max(self.newest);
                *place = last.to_be_bytes();
                self.last = Some(last);
            }
        }
        self.ready.extend_from_slice(&self.head);
        self.ready.append(&mut self.farewell);
    }

    /// Returns true if the socket has to take some data before further frames are made ready.
    pub(super) fn is_full(&self) -> bool {
        self.ready.len() - self.written >= READY_BYTES
    }

    /// Registers a short call on this stream.
    pub(super) fn open(&mut self, stream: u32) {
        self.newest = self.newest.max(stream);
        self.calls.insert(stream, UnansweredCall::default());
    }

    /// Counts received data that `h2` does not know of, and sends a window update for it now and then.
    pub(super) fn came(&mut self, bytes: usize) {
        self.came += bytes;
        if self.came >= TOLD_BYTES {
            put_window(&mut self.ready, 0, self.came as u32);
            self.came = 0;
        }
    }

    /// Drops a call that the client has cancelled, and aborts the work on it.
    pub(super) fn close(&mut self, stream: u32) {
        if let Some(UnansweredCall { work: Some(work), .. }) = self.calls.remove(&stream) {
            work.abort();
        }
        self.answers.retain(|answer| answer.stream != stream);
    }

    /// Registers the work on a call, which is aborted if the client cancels the call.
    pub(super) fn works(&mut self, stream: u32, work: AbortHandle) {
        match self.calls.get_mut(&stream) {
            Some(call) => call.work = Some(work),
            None => work.abort(),
        }
    }

    /// Returns true if the client still waits for the response on this stream.
    pub(super) fn is_awaited(&self, stream: u32) -> bool {
        self.calls.contains_key(&stream)
    }

    /// Returns true if responses wait for the client.
    pub(super) fn is_backed_up(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Number of calls that are not answered, or whose response the client has not taken completely.
    pub(super) fn open_calls(&self) -> usize {
        self.calls.len() + self.answers.len()
    }

    /// Returns true if no call is open and everything is written.
    pub(super) fn is_idle(&self) -> bool {
        self.open_calls() == 0 && self.blocked.is_empty() && self.is_written()
    }

    /// Returns true if the socket has taken all frames that were ready.
    pub(super) fn is_written(&self) -> bool {
        self.ready.is_empty() && self.is_flushed
    }

    /// Sends the response of a call. Does nothing if the client has cancelled the call.
    pub(super) fn answer(&mut self, stream: u32, answer: CallResult<UnaryBody>) {
        let Some(UnansweredCall { credit, .. }) = self.calls.remove(&stream) else { return };
        match answer {
            Ok(response) => {
                let (metadata, rest, _) = response.into_parts();
                if metadata.is_empty() {
                    put_headers(&mut self.ready, stream, false, HEAD, self.frame_bytes);
                } else {
                    self.put_block(stream, false, HEAD, &metadata.into_headers());
                }
                let window = self.stream_window + credit;
                self.answers.push_back(UnsentMessage { stream, window, rest });
                self.go_on();
            }
            Err(status) => {
                let (head, ()) = status.into_http::<()>().into_parts();
                // The HTTP status is always 200. The other headers tell how the call ended.
                self.put_block(stream, true, &HEAD[..1], &head.headers);
            }
        }
    }

    fn put_block(&mut self, stream: u32, ends_stream: bool, begins: &[u8], headers: &http::HeaderMap) {
        let mut block = begins.to_vec();
        headers
            .iter()
            .for_each(|(name, value)| hpack::put(&mut block, name.as_str().as_bytes(), value.as_bytes()));
        put_headers(&mut self.ready, stream, ends_stream, &block, self.frame_bytes);
    }

    /// Widens the connection's window by `bytes`. Returns the number of bytes that `h2` has to be told of.
    pub(super) fn widen(&mut self, bytes: u32) -> u32 {
        self.window += i64::from(bytes);
        if self.window > WINDOW_MAX {
            // The protocol forbids this. `h2` reports the error, because its own window becomes too large as well.
            return WINDOW_MAX as u32;
        }
        self.go_on();
        let more = (self.window - self.lent).max(0);
        self.lent += more;
        more as u32
    }

    /// Widens the window of a stream with a short call.
    pub(super) fn widen_stream(&mut self, stream: u32, bytes: u32) {
        if let Some(call) = self.calls.get_mut(&stream) {
            call.credit += i64::from(bytes);
        } else if let Some(answer) = self.answers.iter_mut().find(|answer| answer.stream == stream) {
            answer.window += i64::from(bytes);
            self.go_on();
        }
    }

    /// Changes the initial window of all streams.
    pub(super) fn set_stream_window(&mut self, bytes: u32) {
        let more = i64::from(bytes) - self.stream_window;
        self.stream_window += more;
        self.answers.iter_mut().for_each(|answer| answer.window += more);
        self.go_on();
    }

    /// Makes all frames ready that the client's windows allow.
    fn go_on(&mut self) {
        while !self.is_full()
            && let Some((frame, payload)) = self.blocked.front_mut()
        {
            if frame.kind == DATA {
                let room = self.window.max(0) as usize;
                if room < payload.len() {
                    if room > 0 {
                        put(&mut self.ready, DATA, frame.flags & !END_STREAM, frame.stream, &payload[..room]);
                        payload.drain(..room);
                        self.window = 0;
                    }
                    return;
                }
                self.window -= payload.len() as i64;
            }
            put(&mut self.ready, frame.kind, frame.flags, frame.stream, payload);
            self.blocked.pop_front();
        }
        for _ in 0..self.answers.len() {
            if self.is_full() || self.window <= 0 {
                return;
            }
            if let Some(mut answer) = self.answers.pop_front()
                && !self.send(&mut answer)
            {
                self.answers.push_back(answer);
            }
        }
    }

    /// Makes as much of a response message ready as the client's windows allow. Returns true if that is all of it.
    fn send(&mut self, answer: &mut UnsentMessage) -> bool {
        while !answer.rest.is_empty() {
            let packet_room = PACKET_BYTES.saturating_sub(self.ready.len() - self.written + HEAD_BYTES);
            let room = packet_room.min(self.window.min(answer.window).max(0) as usize);
            if room == 0 || self.is_full() {
                return false;
            }
            let bytes_max = room.min(self.frame_bytes);
            let length =
                put_data(&mut self.ready, answer.stream, |out| answer.rest.append_to(out, bytes_max));
            self.window -= length as i64;
            answer.window -= length as i64;
        }
        put_headers(&mut self.ready, answer.stream, true, TRAILERS, self.frame_bytes);
        true
    }

    /// Writes everything that may be sent now.
    pub(super) fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        socket: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            while self.written < self.ready.len() {
                self.is_flushed = false;
                if self.written >= READY_BYTES {
                    self.ready.drain(..self.written);
                    self.written = 0;
                }
                let left = &self.ready[self.written..];
                match ready!(Pin::new(&mut *socket).poll_write(context, left))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.written += count,
                }
            }
            self.ready.clear();
            self.written = 0;
            self.go_on();
            if self.ready.is_empty() {
                break;
            }
        }
        if self.ready.capacity() > KEPT_BYTES {
            self.ready = Vec::new();
        }
        if !self.is_flushed {
            ready!(Pin::new(socket).poll_flush(context))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use tonic::Response;

    #[test]
    fn each_write_of_a_long_response_fills_one_packet() {
        for frame_bytes in [FRAME_BYTES, 1 << 20] {
            let mut outgoing =
                Outgoing { frame_bytes, window: 1 << 20, stream_window: 1 << 20, ..Outgoing::default() };
            outgoing.open(1);
            outgoing.answer(1, Ok(Response::new(Bytes::from(vec![0; 500_000]).into())));

            let mut writes = Vec::new();
            while outgoing.is_backed_up() {
                writes.push(std::mem::take(&mut outgoing.ready).len());
                outgoing.go_on();
            }
            assert_eq!(writes, [PACKET_BYTES; 7]);
        }
    }
}
