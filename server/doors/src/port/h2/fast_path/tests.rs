//! Tests of the fast path with frames that clients can send, but no HTTP/2 library does.

use super::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHeader, GOAWAY, HEADERS, PING, PRIORITY,
    RST_STREAM, SETTINGS, WINDOW_UPDATE, put, put_headers, put_window,
};
use super::hpack;
use super::incoming::FastPathReader;
use super::outgoing::Outgoing;
use crate::port::h2::tests::Measure;
use crate::port::h2::{CallTable, Limit};
use crate::port::socket::PREFACE;
use crate::port::unary::Unary;
use bytes::Bytes;
use oarlock_base::observe::calls::Calls;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::future::poll_fn;
use tonic::Response;

/// Limit of open calls that most tests do not reach.
const MANY: usize = 1000;
/// Number of streams that random frames belong to.
const STREAMS: u32 = 40;

fn calls() -> CallTable {
    let counts = Calls::of(oarlock_proto::DESCRIPTORS).expect("the schemas read");
    CallTable::new(counts).with::<Measure>(&(), Limit::of(100))
}

/// Encodes the headers of a request to `path`, and `more` headers.
fn block(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    let usual =
        [(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc")];
    usual
        .iter()
        .chain(more)
        .for_each(|(name, value)| hpack::put(&mut block, name.as_bytes(), value.as_bytes()));
    block
}

fn begun(stream: u32, block: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_headers(&mut out, stream, false, block, 1 << 14);
    out
}

fn ended(stream: u32, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, DATA, END_STREAM, stream, body);
    out
}

/// Creates both directions of a connection, after the client's preface.
fn connection(calls: &CallTable) -> (FastPathReader<'_>, Outgoing) {
    let (mut incoming, mut outgoing) = (FastPathReader::new(calls, MANY), Outgoing::default());
    incoming.take(PREFACE, &mut outgoing);
    assert_eq!(std::mem::take(&mut incoming.passed), PREFACE);
    (incoming, outgoing)
}

/// Returns the type and the stream of each frame that `h2` gets.
fn passed(incoming: &mut FastPathReader<'_>) -> Vec<(u8, u32)> {
    let mut frames = Vec::new();
    let passed = std::mem::take(&mut incoming.passed);
    let mut rest = &passed[..];
    while let Some((head, payload)) = rest.split_first_chunk() {
        let frame = FrameHeader::read(head);
        frames.push((frame.kind, frame.stream));
        rest = &payload[frame.length..];
    }
    frames
}

#[test]
fn only_what_is_usual_comes_by_the_short_way() {
    let calls = calls();
    let call = block(Measure::PATH, &[]);
    for (name, head) in [
        ("another path", block("/test/Other", &[])),
        ("compressed", block(Measure::PATH, &[("grpc-encoding", "gzip")])),
        ("with its length", block(Measure::PATH, &[("content-length", "5")])),
        ("two paths", [call.clone(), block(Measure::PATH, &[])].concat()),
        ("capitals", block(Measure::PATH, &[("Token", "x")])),
        ("a line break", block(Measure::PATH, &[("token", "x\r\ny: z")])),
        ("of HTTP/1", block(Measure::PATH, &[("connection", "close")])),
    ] {
        let (mut incoming, mut outgoing) = connection(&calls);
        incoming.take(&[begun(1, &head), ended(1, &[0; 5])].concat(), &mut outgoing);
        assert!(incoming.arrived.is_empty(), "{name}");
        assert_eq!(passed(&mut incoming), [(HEADERS, 1), (DATA, 1)], "{name}");
    }
    let (mut incoming, mut outgoing) = connection(&calls);
    let head = block(Measure::PATH, &[("te", "trailers"), ("token", "x"), ("grpc-timeout", "1S")]);
    incoming.take(&[begun(1, &head), ended(1, &[0; 5])].concat(), &mut outgoing);
    let [call] = &incoming.arrived[..] else { panic!("it is usual") };
    let (_, metadata) = call.head.call.as_ref().expect("a call");
    assert_eq!((metadata.len(), metadata.get("token").expect("kept").as_bytes()), (1, &b"x"[..]));
    assert!(passed(&mut incoming).is_empty());
}

#[test]
fn frames_arrive_whole_however_the_reads_divide_them() {
    let calls = calls();
    let call = block(Measure::PATH, &[]);
    let other = block("/test/Other", &[]);
    let message = [0, 0, 0, 0, 2, 8, 1];
    let streams = [(1, &call), (3, &other), (5, &call)];
    let sent = streams.map(|(stream, head)| [begun(stream, head), ended(stream, &message)].concat()).concat();
    for read_bytes in 1..=sent.len() {
        let (mut incoming, mut outgoing) = connection(&calls);
        for read in sent.chunks(read_bytes) {
            incoming.take(read, &mut outgoing);
        }
        assert_eq!(passed(&mut incoming), [(HEADERS, 3), (DATA, 3)], "{read_bytes}");
        let arrived: Vec<_> = incoming.arrived.iter().map(|call| (call.stream, &call.body[..])).collect();
        assert_eq!(arrived, [(1, &message[..]), (5, &message[..])], "{read_bytes}");
    }
}

/// tonic sends the message in one frame, and ends the stream with another.
#[test]
fn a_whole_message_is_a_short_call_before_its_stream_ends() {
    let calls = calls();
    let call = block(Measure::PATH, &[]);
    let message = [0, 0, 0, 0, 2, 8, 1];
    let unended = |stream, body: &[u8]| {
        let mut out = begun(stream, &call);
        put(&mut out, DATA, 0, stream, body);
        out
    };
    for piece_bytes in [1, 1000] {
        let (mut incoming, mut outgoing) = connection(&calls);
        let whole = [unended(1, &message), unended(3, &message), ended(1, &[]), ended(3, &[])].concat();
        whole.chunks(piece_bytes).for_each(|piece| incoming.take(piece, &mut outgoing));
        let arrived: Vec<_> = incoming.arrived.drain(..).map(|call| (call.stream, call.body)).collect();
        assert_eq!(arrived, [1, 3].map(|stream| (stream, Bytes::copy_from_slice(&message))));
        assert!(passed(&mut incoming).is_empty());
        for (stream, cut) in (5..).step_by(2).zip(0..message.len()) {
            let parts = [unended(stream, &message[..cut]), ended(stream, &message[cut..])].concat();
            parts.chunks(piece_bytes).for_each(|piece| incoming.take(piece, &mut outgoing));
            assert!(incoming.arrived.is_empty(), "{cut} bytes are no whole message");
            assert_eq!(passed(&mut incoming), [(HEADERS, stream), (DATA, stream), (DATA, stream)]);
        }
    }
}

#[test]
fn the_library_sees_its_streams_in_order() {
    let calls = calls();
    let (mut incoming, mut outgoing) = connection(&calls);
    let (call, other) = (block(Measure::PATH, &[]), block("/test/Other", &[]));
    let parts = [
        begun(1, &call),
        begun(3, &call),
        ended(3, &[0; 5]),
        begun(5, &call),
        begun(7, &other),
        ended(5, &[0; 5]),
    ];
    incoming.take(&parts.concat(), &mut outgoing);
    assert_eq!(incoming.arrived.iter().map(|call| call.stream).collect::<Vec<_>>(), [3]);
    assert_eq!(passed(&mut incoming), [(HEADERS, 1), (HEADERS, 5), (HEADERS, 7), (DATA, 5)]);
    // `h2` gets no frames of streams with short calls that have ended, but it does of a stream that was never opened.
    let mut words = Vec::new();
    put_window(&mut words, 3, 5);
    put(&mut words, RST_STREAM, 0, 3, &[0; 4]);
    put_window(&mut words, 9, 5);
    incoming.take(&words, &mut outgoing);
    assert_eq!(passed(&mut incoming), [(WINDOW_UPDATE, 9)]);
}

#[test]
fn who_breaks_the_protocol_is_the_librarys() {
    let calls = calls();
    let headers = |flags, payload: &[u8]| {
        let mut out = Vec::new();
        put(&mut out, HEADERS, flags, 1, payload);
        out
    };
    let endless =
        [headers(0, &[]), (0..100).flat_map(|_| [0, 0, 0, CONTINUATION, 0, 0, 0, 0, 1]).collect()].concat();
    for (name, bytes, told) in [
        ("a block of nothing", headers(END_HEADERS, &[0x80]), HEADERS),
        ("a padding longer than the frame", headers(END_HEADERS | 8, &[9, 0x82]), CONTINUATION),
        ("a priority cut off", headers(END_HEADERS | PRIORITY, &[0x82]), CONTINUATION),
        ("headers in between", [headers(0, &[0x82]), headers(END_HEADERS, &[0x82])].concat(), CONTINUATION),
        ("headers without an end", endless, CONTINUATION),
        ("headers of a megabyte", vec![0x10, 0, 0, HEADERS, 0, 0, 0, 0, 1], CONTINUATION),
    ] {
        let (mut incoming, mut outgoing) = connection(&calls);
        incoming.take(&bytes, &mut outgoing);
        incoming.take(&[begun(3, &block(Measure::PATH, &[])), ended(3, &[0; 5])].concat(), &mut outgoing);
        assert_eq!(passed(&mut incoming).iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), [told], "{name}");
        assert!(incoming.arrived.is_empty(), "{name}: the connection is over");
    }
}

#[test]
fn the_last_stream_that_a_client_is_told_is_a_calls() {
    let calls = calls();
    let (mut incoming, mut outgoing) = connection(&calls);
    let call = block(Measure::PATH, &[]);
    incoming.take(&[begun(5, &call), ended(5, &[0; 5])].concat(), &mut outgoing);
    let mut farewell = Vec::new();
    put(&mut farewell, GOAWAY, 0, 0, &[0; 8]);
    assert_eq!(outgoing.take(&farewell), farewell.len());
    assert_eq!(outgoing.last, Some(5));
    incoming.take(&[begun(7, &call), ended(7, &[0; 5])].concat(), &mut outgoing);
    assert_eq!((incoming.arrived.len(), passed(&mut incoming).len()), (1, 0), "it is repeated elsewhere");
}

#[test]
fn a_shutdown_serves_the_calls_that_come_with_the_answer_to_its_ping() {
    let calls = calls();
    let mut bytes = Vec::new();
    put(&mut bytes, PING, ACK, 0, &[7; 8]);
    let pong_bytes = bytes.len();
    bytes.extend([begun(1, &block(Measure::PATH, &[])), ended(1, &[0; 5])].concat());
    for cut in [0, pong_bytes - 1, pong_bytes + 1, bytes.len() - 1] {
        let (mut incoming, mut outgoing) = connection(&calls);
        incoming.begin_shutdown();
        incoming.take(&bytes[..cut], &mut outgoing);
        incoming.take(&bytes[cut..], &mut outgoing);
        assert_eq!(passed(&mut incoming), [(HEADERS, 1), (DATA, 1), (PING, 0)], "cut at {cut}");
    }
}

#[test]
fn calls_beyond_those_that_may_be_open_are_the_librarys() {
    let calls = calls();
    let (mut incoming, mut outgoing) = (FastPathReader::new(&calls, 2), Outgoing::default());
    incoming.take(PREFACE, &mut outgoing);
    let call = |stream| [begun(stream, &block(Measure::PATH, &[])), ended(stream, &[0; 5])].concat();
    // This client accepts no data, so a response counts as an open call.
    outgoing.set_stream_window(0);
    incoming.take(&[call(1), call(3)].concat(), &mut outgoing);
    outgoing.answer(1, Ok(Response::new(Bytes::from_static(&[0; 5]).into())));
    incoming.passed.clear();
    incoming.take(&call(5), &mut outgoing);
    assert_eq!((incoming.arrived.len(), passed(&mut incoming)), (2, vec![(HEADERS, 5), (DATA, 5)]));
    outgoing.widen_stream(1, 5);
    incoming.take(&call(7), &mut outgoing);
    assert_eq!((incoming.arrived.len(), passed(&mut incoming)), (3, vec![]), "there is room again");
}

/// Sends requests without their messages, and then headers without an end. `h2` refuses the streams that it gets.
#[test]
fn a_client_that_finishes_nothing_takes_little_memory() {
    let calls = calls();
    let (mut incoming, mut outgoing) = connection(&calls);
    for stream in (1_u32..1000).step_by(2) {
        let token = stream.to_string();
        let head = block(Measure::PATH, &[("token", token.as_str())]);
        incoming.take(&begun(stream, &head), &mut outgoing);
        for (_, refused) in passed(&mut incoming) {
            incoming.ended(refused, true);
        }
        incoming.check_limits(0);
    }
    let mut endless = Vec::new();
    for kind in [HEADERS, CONTINUATION, CONTINUATION] {
        put(&mut endless, kind, 0, 1001, &[0; 60_000]);
    }
    for part in endless.chunks(1000) {
        incoming.take(part, &mut outgoing);
        incoming.check_limits(0);
    }
}

/// Sends random frames in random pieces. Nothing may panic, and the reader may keep only a little.
#[tokio::test]
async fn any_frames_are_survived() {
    let calls = calls();
    let mut sent = Vec::new();
    for seed in 0..300 {
        let mut chance = SmallRng::seed_from_u64(seed);
        let (mut incoming, mut outgoing) = connection(&calls);
        for _ in 0..200 {
            let bytes = any(&mut chance);
            for part in bytes.chunks(chance.random_range(1..=bytes.len())) {
                incoming.take(part, &mut outgoing);
                incoming.check_limits(STREAMS as usize);
            }
            let written = std::mem::take(&mut incoming.passed);
            // The input of `h2` also serves as its output, which consists of similar frames.
            if chance.random_ratio(1, 2) && written.len() > 9 && outgoing.take(&written) == written.len() {
                outgoing.ended.drain(..).for_each(|(stream, is_over)| incoming.ended(stream, is_over));
            }
            for call in incoming.arrived.drain(..) {
                let length = chance.random_range(0..50_000);
                outgoing.answer(call.stream, Ok(Response::new(Bytes::from(vec![0; length]).into())));
            }
            sent.clear();
            poll_fn(|context| outgoing.poll_write(&mut sent, context)).await.expect("there is room");
        }
    }
}

/// Creates a random frame, often a valid one.
fn any(chance: &mut SmallRng) -> Vec<u8> {
    let stream = chance.random_range(0..STREAMS);
    match chance.random_range(0..10) {
        0..4 => [begun(stream, &block(Measure::PATH, &[])), ended(stream, &[0; 5])].concat(),
        4 => begun(stream, &block("/test/Other", &[])),
        5 => {
            let mut update = Vec::new();
            put_window(&mut update, stream * chance.random_range(0..2), chance.random_range(0..100_000));
            update
        }
        _ => {
            let kind = *[DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE, CONTINUATION]
                .choose(chance)
                .expect("some");
            let payload: Vec<u8> = (0..chance.random_range(0..20)).map(|_| chance.random()).collect();
            let mut frame = Vec::new();
            put(&mut frame, kind, chance.random(), stream, &payload);
            frame
        }
    }
}
