//! Sorts the frames from the client: short calls are taken out, and `h2` gets everything else.
//!
//! Header blocks build on earlier ones. So the headers of all requests are decoded here, and encoded again for `h2`,
//! which sees only its own streams, in order. Any request that is unusual is left to `h2`.

use super::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, FrameHeader, HEAD_BYTES, HEADERS, PADDED, PING, PRIORITY,
    RST_STREAM, SETTINGS, WINDOW_UPDATE, put, put_headers, put_window,
};
use super::head::RequestHead;
use super::hpack::{Decoder, Malformed, TABLE_BYTES};
use super::outgoing::Outgoing;
use crate::port::h2::table::CallTable;
use crate::port::socket::PREFACE;
use bytes::Bytes;
use foldhash::fast::RandomState;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Maximum length of a message on the fast path. Longer ones are left to `h2`, where clients wait for memory if
/// necessary.
const MESSAGE_BYTES: usize = 16 << 10;
/// Maximum length of a header block, which has to be kept until it is complete. A longer one ends the connection.
const BLOCK_BYTES: usize = 64 << 10;
/// Maximum number of frames of a header block. Without this limit a client could send empty frames for ever.
const BLOCK_FRAMES: usize = 32;
/// Maximum number of calls that wait for their message. Further ones are left to `h2`.
const BEGUN: usize = 64;
/// Number of header blocks that are kept with their decoded form, because clients repeat them.
const KNOWN: usize = 4;
/// Maximum number of answers to pings that are held back. A server that stops waits for two.
const HELD_PONGS: usize = 2;

/// Short call that has arrived completely.
pub(in crate::port::h2) struct ShortCall<'s> {
    /// Stream that the response goes to.
    pub(in crate::port::h2) stream: u32,
    pub(in crate::port::h2) head: Arc<RequestHead<'s>>,
    /// Body of the request, which should be a gRPC message in its frame.
    pub(in crate::port::h2) body: Bytes,
}

/// Reader for the frames of one client.
pub(super) struct FastPathReader<'s> {
    calls: &'s CallTable,
    /// Maximum number of open calls. Further ones are left to `h2`, which has its own limit.
    open_max: usize,
    decoder: Decoder,
    known: Vec<Known<'s>>,
    /// Beginning of a frame that is needed whole.
    rest: Vec<u8>,
    /// Number of bytes that are still to come of a payload that is not needed whole.
    left: usize,
    /// Set if `h2` gets this payload. Otherwise it is dropped.
    is_passed: bool,
    /// Header block that continues in the next frame.
    block: Option<HeaderBlock>,
    /// Calls that wait for their message, in the order of their streams. They are left to `h2` if it has to get a later
    /// stream.
    begun: VecDeque<(u32, Arc<RequestHead<'s>>)>,
    /// Streams that `h2` serves.
    others: HashMap<u32, Side, RandomState>,
    /// Highest stream that the client has opened.
    newest: u32,
    /// Set if all further requests are left to `h2`.
    is_off: bool,
    /// Answers to pings that `h2` gets after the frames that came with them. `None` until the server stops.
    held_pongs: Option<Vec<[u8; 8]>>,
    /// Set if the client has violated the protocol and `h2` has got a frame that shows it.
    is_broken: bool,
    /// Data for `h2`.
    pub(super) passed: Vec<u8>,
    /// Short calls that have arrived completely.
    pub(super) arrived: Vec<ShortCall<'s>>,
}

/// Header block that was decoded before, with the result.
struct Known<'s> {
    block: Vec<u8>,
    /// Number of changes to the decoder's table when the block was decoded.
    changes: u64,
    head: Arc<RequestHead<'s>>,
}

/// Header block that continues in the next frame.
struct HeaderBlock {
    stream: u32,
    ends_stream: bool,
    bytes: Vec<u8>,
    frames: usize,
}

/// Side that has sent its last frame on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    None,
    Client,
    Server,
}

/// Treatment of a frame.
enum FrameHandling {
    /// Processed here, when it is complete.
    Whole,
    /// Passed to `h2`.
    Pass,
    /// Dropped.
    Drop,
}

impl<'s> FastPathReader<'s> {
    pub(super) fn new(calls: &'s CallTable, open_max: usize) -> Self {
        Self {
            calls,
            open_max,
            decoder: Decoder::default(),
            known: Vec::new(),
            rest: Vec::new(),
            // The connection preface, which `h2` reads.
            left: PREFACE.len(),
            is_passed: true,
            block: None,
            begun: VecDeque::new(),
            others: HashMap::default(),
            newest: 0,
            is_off: false,
            held_pongs: None,
            is_broken: false,
            passed: Vec::new(),
            arrived: Vec::new(),
        }
    }

    /// Processes data from the socket.
    pub(super) fn take(&mut self, mut bytes: &[u8], out: &mut Outgoing) {
        // A frame that has arrived in part gets only the bytes that it lacks, first for its header. So it is processed
        // entirely or not at all, and the frames behind it are not copied.
        while !self.rest.is_empty() && !bytes.is_empty() {
            let mut frame = std::mem::take(&mut self.rest);
            let payload_bytes =
                frame.first_chunk::<HEAD_BYTES>().map_or(0, |head| FrameHeader::read(head).length);
            let missing = HEAD_BYTES + payload_bytes - frame.len();
            let (part, later) = bytes.split_at(missing.min(bytes.len()));
            frame.extend_from_slice(part);
            bytes = later;
            if self.take_frames(&frame, out) == 0 {
                self.rest = frame;
            }
        }

        let taken = self.take_frames(bytes, out);
        self.rest.extend_from_slice(&bytes[taken..]);
        if self.left == 0 && self.rest.is_empty() && self.block.is_none() {
            for pong in self.held_pongs.iter_mut().flat_map(|pongs| pongs.drain(..)) {
                put(&mut self.passed, PING, ACK, 0, &pong);
            }
        }
    }

    /// Processes all frames whose data is there. Returns the number of processed bytes.
    fn take_frames(&mut self, bytes: &[u8], out: &mut Outgoing) -> usize {
        let mut at = 0;
        while at < bytes.len() {
            let rest = &bytes[at..];
            if self.left > 0 {
                let part = &rest[..self.left.min(rest.len())];
                if self.is_passed {
                    // The next frame's header would make the buffer grow, and copy this part again.
                    self.passed.reserve(rest.len());
                    self.passed.extend_from_slice(part);
                }
                (self.left, at) = (self.left - part.len(), at + part.len());
                continue;
            }
            let Some((head, payload)) = rest.split_first_chunk::<HEAD_BYTES>() else { break };
            let frame = FrameHeader::read(head);
            match self.way(&frame, out) {
                FrameHandling::Whole => {
                    let Some(payload) = payload.get(..frame.length) else { break };
                    self.take_whole(frame, payload, out);
                    at += frame.length;
                }
                FrameHandling::Pass => {
                    self.passed.extend_from_slice(head);
                    (self.left, self.is_passed) = (frame.length, true);
                }
                FrameHandling::Drop => (self.left, self.is_passed) = (frame.length, false),
            }
            at += HEAD_BYTES;
        }
        at
    }

    /// Decides what to do with a frame. Called again with the same frame until its data is complete, if it is needed
    /// whole.
    fn way(&mut self, frame: &FrameHeader, out: &mut Outgoing) -> FrameHandling {
        let FrameHeader { length, kind, stream, .. } = *frame;
        if self.is_broken {
            return FrameHandling::Drop;
        }
        if self.block.as_ref().is_some_and(|block| kind != CONTINUATION || block.stream != stream) {
            self.end_of_protocol();
            return FrameHandling::Drop;
        }
        match kind {
            HEADERS | CONTINUATION if length > BLOCK_BYTES => {
                self.end_of_protocol();
                FrameHandling::Drop
            }
            HEADERS => FrameHandling::Whole,
            CONTINUATION if self.block.is_some() => FrameHandling::Whole,
            // If the length is wrong, `h2` reports the error.
            SETTINGS if length <= BLOCK_BYTES && length.is_multiple_of(6) => FrameHandling::Whole,
            RST_STREAM | WINDOW_UPDATE if length == 4 => FrameHandling::Whole,
            PING if length == 8 && stream == 0 && frame.has(ACK) && self.held_pongs.is_some() => {
                FrameHandling::Whole
            }
            DATA => self.way_of_data(frame, out),
            _ => FrameHandling::Pass,
        }
    }

    fn way_of_data(&mut self, frame: &FrameHeader, out: &mut Outgoing) -> FrameHandling {
        let stream = frame.stream;
        if self.place(stream).is_some() {
            if !frame.has(PADDED) && frame.length <= MESSAGE_BYTES {
                return FrameHandling::Whole;
            }
            self.leave_begun();
        }
        if self.others.contains_key(&stream) {
            self.note_end(stream, frame.ends_stream());
            return FrameHandling::Pass;
        }
        if stream == 0 || stream > self.newest {
            return FrameHandling::Pass;
        }
        // The frame follows the message of a short call, or the client did not know yet that the stream had ended.
        out.came(frame.length);
        FrameHandling::Drop
    }

    fn take_whole(&mut self, frame: FrameHeader, payload: &[u8], out: &mut Outgoing) {
        match frame.kind {
            HEADERS => self.take_headers(frame, payload, out),
            CONTINUATION => self.go_on_with_headers(frame, payload, out),
            SETTINGS => self.take_settings(frame, payload, out),
            DATA => self.take_data(frame, payload, out),
            PING => match (&mut self.held_pongs, payload.try_into()) {
                (Some(pongs), Ok(pong)) if pongs.len() < HELD_PONGS => pongs.push(pong),
                _ => put(&mut self.passed, PING, ACK, 0, payload),
            },
            _ => self.take_control_frame(frame, payload, out),
        }
    }

    /// Processes the first DATA frame of a call. The call begins as soon as its message is complete, because clients
    /// that are built on tonic end the stream with a further, empty frame.
    fn take_data(&mut self, frame: FrameHeader, payload: &[u8], out: &mut Outgoing) {
        let is_complete = frame.ends_stream() || is_one_message(payload);
        let place = self.place(frame.stream).filter(|_| is_complete);
        if let Some((stream, head)) = place.and_then(|place| self.begun.remove(place)) {
            out.open(stream);
            out.came(payload.len());
            self.arrived.push(ShortCall { stream, head, body: Bytes::copy_from_slice(payload) });
        } else {
            self.leave_begun();
            put(&mut self.passed, DATA, frame.flags, frame.stream, payload);
        }
    }

    /// Processes a frame that resets a stream, or that widens the window of a stream or the connection.
    fn take_control_frame(&mut self, frame: FrameHeader, payload: &[u8], out: &mut Outgoing) {
        let stream = frame.stream;
        let number = payload.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes) & 0x7fff_ffff);
        let is_update = frame.kind == WINDOW_UPDATE;
        if is_update && number > 0 && stream == 0 {
            let more = out.widen(number);
            if more > 0 {
                put_window(&mut self.passed, 0, more);
            }
            return;
        }
        if let Some(place) = self.place(stream) {
            if !is_update {
                self.begun.remove(place);
                return;
            }
            self.leave_begun();
        }
        let is_mine = stream > 0 && stream <= self.newest && !self.others.contains_key(&stream);
        if is_mine && is_update && number > 0 {
            out.widen_stream(stream, number);
        } else if is_mine && !is_update {
            out.close(stream);
        } else {
            if !is_update {
                self.others.remove(&stream);
            }
            put(&mut self.passed, frame.kind, frame.flags, stream, payload);
        }
    }

    fn take_settings(&mut self, frame: FrameHeader, payload: &[u8], out: &mut Outgoing) {
        if !frame.has(ACK) {
            for setting in payload.chunks_exact(6) {
                let (kind, value) = (u16::from_be_bytes([setting[0], setting[1]]), &setting[2..]);
                let value = value.first_chunk().map_or(0, |value| u32::from_be_bytes(*value));
                match kind {
                    // The next header block to the client must confirm the smaller table, which only `h2` does.
                    1 if (value as usize) < TABLE_BYTES => self.stop(),
                    4 if value <= 0x7fff_ffff => out.set_stream_window(value),
                    5 => out.frame_bytes = (value as usize).clamp(16_384, 1 << 20),
                    _ => {}
                }
            }
        }
        put(&mut self.passed, frame.kind, frame.flags, frame.stream, payload);
    }

    fn take_headers(&mut self, frame: FrameHeader, payload: &[u8], out: &mut Outgoing) {
        let Some(block) = without_padding(frame, payload) else { return self.end_of_protocol() };
        if frame.has(END_HEADERS) {
            return self.take_block(frame.stream, frame.ends_stream(), block, out);
        }
        let (stream, ends_stream) = (frame.stream, frame.ends_stream());
        self.block = Some(HeaderBlock { stream, ends_stream, bytes: block.to_vec(), frames: 1 });
    }

    fn go_on_with_headers(&mut self, frame: FrameHeader, payload: &[u8], out: &mut Outgoing) {
        let Some(mut block) = self.block.take() else { return };
        block.bytes.extend_from_slice(payload);
        block.frames += 1;
        if frame.has(END_HEADERS) {
            self.take_block(block.stream, block.ends_stream, &block.bytes, out);
        } else if block.bytes.len() > BLOCK_BYTES || block.frames > BLOCK_FRAMES {
            self.end_of_protocol();
        } else {
            self.block = Some(block);
        }
    }

    /// Processes a header block that begins a request, or that ends one as trailers.
    fn take_block(&mut self, stream: u32, ends_stream: bool, block: &[u8], out: &Outgoing) {
        let Ok(head) = self.head(block) else {
            // `h2` gets a block that is invalid, too: no table has an entry 0.
            self.is_broken = true;
            return put(&mut self.passed, HEADERS, END_HEADERS, (self.newest + 2) | 1, &[0x80]);
        };
        if self.place(stream).is_some() {
            self.leave_begun();
        }
        if self.others.contains_key(&stream) {
            self.note_end(stream, ends_stream);
        } else {
            let is_over = stream > 0 && stream <= self.newest;
            self.newest = self.newest.max(stream);
            if is_over || out.last.is_some_and(|last| stream > last) {
                // The stream has ended, or the client knows that it will not be served.
                return;
            }
            let is_call = head.call.is_some() && !ends_stream && !stream.is_multiple_of(2);
            let has_room = self.begun.len() < BEGUN && out.open_calls() < self.open_max;
            if is_call && has_room && !self.is_off {
                return self.begun.push_back((stream, head));
            }
            self.leave_begun();
            self.others.insert(stream, if ends_stream { Side::Client } else { Side::None });
        }
        // A single frame may have this length, because `h2` accepts longer ones.
        put_headers(&mut self.passed, stream, ends_stream, &head.block(), BLOCK_BYTES);
    }

    fn head(&mut self, block: &[u8]) -> Result<Arc<RequestHead<'s>>, Malformed> {
        let changes = self.decoder.changes();
        if let Some(known) = self.known.iter().find(|known| known.changes == changes && known.block == block)
        {
            return Ok(known.head.clone());
        }
        let head = Arc::new(RequestHead::read(&mut self.decoder, block, self.calls)?);
        if self.decoder.changes() == changes && head.call.is_some() {
            self.known.retain(|known| known.changes == changes);
            self.known.truncate(KNOWN - 1);
            self.known.insert(0, Known { block: block.to_vec(), changes, head: head.clone() });
        }
        Ok(head)
    }

    /// Position in `begun` of the call on this stream.
    fn place(&self, stream: u32) -> Option<usize> {
        self.begun.iter().position(|(begun, _)| *begun == stream)
    }

    /// Leaves all calls that wait for their message to `h2`, which has to see its streams in order.
    fn leave_begun(&mut self) {
        for (stream, head) in std::mem::take(&mut self.begun) {
            self.others.insert(stream, Side::None);
            put_headers(&mut self.passed, stream, false, &head.block(), BLOCK_BYTES);
        }
    }

    /// Prepares for a graceful shutdown. `h2` refuses all streams that follow the answer to its ping, and clients send
    /// this answer ahead of the requests that they have queued. So it is held back behind them.
    pub(super) fn begin_shutdown(&mut self) {
        self.stop();
        self.held_pongs = Some(Vec::new());
    }

    /// Leaves all further requests to `h2`.
    fn stop(&mut self) {
        self.leave_begun();
        self.is_off = true;
    }

    /// Notes that the client has sent its last frame on a stream of `h2`, if `ends_stream` is set.
    fn note_end(&mut self, stream: u32, ends_stream: bool) {
        if ends_stream && self.others.insert(stream, Side::Client) == Some(Side::Server) {
            self.others.remove(&stream);
        }
    }

    /// Notes that `h2` has sent its last frame on a stream, or has reset the stream.
    pub(super) fn ended(&mut self, stream: u32, is_broken_off: bool) {
        match self.others.get_mut(&stream) {
            Some(side) if *side == Side::None && !is_broken_off => *side = Side::Server,
            _ => drop(self.others.remove(&stream)),
        }
    }

    /// Ends the connection after a violation of the protocol. `h2` gets a frame that continues headers that never
    /// began, and so reports an error to the client.
    fn end_of_protocol(&mut self) {
        self.is_broken = true;
        put(&mut self.passed, CONTINUATION, END_HEADERS, 1, &[]);
    }

    /// Panics if the reader keeps more than it may. `others_max` is the number of streams that `h2` has open.
    #[cfg(any(test, fuzzing))]
    pub(super) fn check_limits(&self, others_max: usize) {
        assert!(self.rest.len() < HEAD_BYTES + BLOCK_BYTES, "{} bytes of a frame", self.rest.len());
        let (bytes, frames) = self.block.as_ref().map_or((0, 0), |block| (block.bytes.len(), block.frames));
        assert!(
            bytes <= BLOCK_BYTES && frames <= BLOCK_FRAMES,
            "{bytes} bytes of headers in {frames} frames"
        );
        assert!(self.known.len() <= KNOWN, "{} known header blocks", self.known.len());
        assert!(self.begun.len() <= BEGUN, "{} calls without their message", self.begun.len());
        assert!(self.others.len() <= others_max, "{} streams of h2", self.others.len());
    }
}

/// Returns true if the payload is exactly one gRPC message with its prefix.
fn is_one_message(payload: &[u8]) -> bool {
    payload
        .split_first_chunk()
        .is_some_and(|(&[_, a, b, c, d], message)| u32::from_be_bytes([a, b, c, d]) as usize == message.len())
}

/// Header block in the payload of a HEADERS frame. `None` if the payload is too short for its padding or priority.
fn without_padding(frame: FrameHeader, mut payload: &[u8]) -> Option<&[u8]> {
    let mut padding = 0;
    if frame.has(PADDED) {
        let (length, rest) = payload.split_first()?;
        (padding, payload) = (usize::from(*length), rest);
    }
    if frame.has(PRIORITY) {
        payload = payload.get(5..)?;
    }
    payload.get(..payload.len().checked_sub(padding)?)
}
