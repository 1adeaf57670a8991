//! Fuzz targets `hpack` and `h2_frames`: header blocks, and the frames of a client.

use super::frame::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PADDED, RST_STREAM, SETTINGS, WINDOW_UPDATE, put,
    put_headers,
};
use super::hpack::{self, Decoder, Field, Malformed, TABLE_BYTES};
use super::incoming::FastPathReader;
use super::outgoing::Outgoing;
use crate::fuzzing::{PieceSizes, pieces};
use crate::port::h2::{CallTable, Limit};
use crate::port::socket::PREFACE;
use crate::port::unary::{CallStep, Unary, UnaryRequest};
use bytes::Bytes;
use futures::FutureExt;
use oarlock_node::core::request::RequestResult;
use std::future::poll_fn;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

/// Number of stream ids that the steps of `h2_frames` use.
const STREAMS: usize = 256;

/// Checks that decoded header blocks, encoded again, decode to the same fields, and that the dynamic table keeps its
/// size. The input is a list of blocks, each after its length in two bytes.
pub fn check_hpack(mut input: &[u8]) {
    let mut decoder = Decoder::default();
    while let Some((length, rest)) = input.split_first_chunk() {
        let (block, after) = rest.split_at(rest.len().min(u16::from_le_bytes(*length).into()));
        input = after;
        let changes = decoder.changes();
        // Few valid blocks have long texts, so each block also serves as a value.
        check_encoding(vec![Field { name: "name".into(), value: Bytes::copy_from_slice(block) }]);
        let Ok(fields) = decode(&mut decoder, block) else { return };
        if decoder.changes() == changes {
            // The reader relies on this when it keeps the result of a block.
            assert_eq!(decode(&mut decoder, block).as_ref(), Ok(&fields), "the same block, the same table");
        }
        check_encoding(fields);
        assert!(decoder.table_bytes() <= TABLE_BYTES, "a table of {} bytes", decoder.table_bytes());
    }
}

/// Returns the first inputs of [`check_hpack`]. The first three blocks are from RFC 7541, C.4.
pub fn hpack_seeds() -> Vec<Vec<u8>> {
    let blocks: [&[u8]; 5] = [
        b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
        b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf",
        b"\xbe",
        b"\x3f\xe1\x1f\x82",
        &call_headers(&[b'v'; 200]),
    ];
    let with_length = |block: &[u8]| [&(block.len() as u16).to_le_bytes(), block].concat();
    vec![blocks.map(with_length).concat()]
}

fn check_encoding(fields: Vec<Field>) {
    let mut encoded = Vec::new();
    fields.iter().for_each(|field| hpack::put(&mut encoded, &field.name, &field.value));
    assert_eq!(decode(&mut Decoder::default(), &encoded), Ok(fields));
}

fn decode(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<Field>, Malformed> {
    let mut fields = Vec::new();
    decoder.decode(block, |field| fields.push(field))?;
    Ok(fields)
}

/// Call that only has to be in the table.
struct ListedCall;

impl Unary for ListedCall {
    type Service = ();
    type RequestMessage = ();
    type ResponseMessage = ();
    const PATH: &'static str = "/fuzz/Call";

    fn begin(_: &(), _: &MetadataMap, (): ()) -> Result<UnaryRequest<Self>, Status> {
        unreachable!("the fast path does not begin calls")
    }

    fn end(self, _: &(), _: RequestResult) -> CallStep<()> {
        unreachable!("the call never begins")
    }
}

/// Encodes the headers of a [`ListedCall`].
fn call_headers(token: &[u8]) -> Vec<u8> {
    // `:method: POST` and `:scheme: http`, from the static table.
    let mut block = vec![0x83, 0x86];
    hpack::put(&mut block, b":path", ListedCall::PATH.as_bytes());
    hpack::put(&mut block, b"content-type", b"application/grpc");
    hpack::put(&mut block, b"token", token);
    block
}

/// Everything that the fast path has made of a connection.
#[derive(Debug, Default, PartialEq)]
struct FastPathOutput {
    for_h2: Vec<u8>,
    for_client: Vec<u8>,
    /// Stream, headers and body of each short call.
    calls: Vec<(u32, Vec<u8>, Bytes)>,
}

/// Checks that the fast path gives the same result however the client's bytes are split, and keeps to its limits.
///
/// The input is a list of steps. Each has five bytes and a payload: the action, the type, flags and stream of a frame,
/// and the length of the payload.
pub(in crate::port::h2) fn check_fast_path(sizes: PieceSizes, steps: &[u8]) {
    let calls = CallTable::default().with::<ListedCall>(&(), Limit::of(100));
    assert_eq!(run_steps(&calls, steps, Some(sizes)), run_steps(&calls, steps, None));
}

fn run_steps(calls: &CallTable, mut steps: &[u8], sizes: Option<PieceSizes>) -> FastPathOutput {
    let mut connection = FuzzedConnection {
        reader: FastPathReader::new(calls, 4),
        outgoing: Outgoing::default(),
        sizes,
        sent: PREFACE.to_vec(),
        streams_max: STREAMS,
        output: FastPathOutput::default(),
    };
    while let [action, kind, flags, stream, length, rest @ ..] = steps {
        let (payload, after) = rest.split_at(rest.len().min(usize::from(*length)));
        steps = after;
        let stream = u32::from(*stream);
        let sent = &mut connection.sent;
        match action % 8 {
            0 => put(sent, *kind, *flags, stream, payload),
            1 => put_headers(sent, stream, flags & END_STREAM != 0, &call_headers(payload), 1 << 14),
            2 => {
                // A block that continues the usual one, in several frames.
                let block = [&call_headers(b""), payload].concat();
                put_headers(sent, stream, false, &block, usize::from(*kind) + 1);
            }
            // A frame around the reader's size limits. Only a few, because they are slow.
            3 if sent.len() + connection.output.for_h2.len() < 100_000 && rest.len() < 100 => {
                put(sent, *kind, *flags, stream, &vec![0x82; payload.len() << 10]);
            }
            4 => {
                sent.extend_from_slice(payload);
                connection.streams_max += payload.len();
            }
            5 => connection.answer(usize::from(*kind) << 4),
            6 => {
                connection.deliver();
                connection.reader.ended(stream, flags & 1 != 0);
            }
            _ => connection.deliver(),
        }
    }
    connection.answer(5);
    connection.output
}

/// Both directions of the fast path, between a client and a server that the input controls.
struct FuzzedConnection<'s> {
    reader: FastPathReader<'s>,
    outgoing: Outgoing,
    /// `None` if the bytes are not split.
    sizes: Option<PieceSizes>,
    /// Bytes of the client that the reader has not got yet.
    sent: Vec<u8>,
    /// Upper limit of the number of streams that the client has opened.
    streams_max: usize,
    output: FastPathOutput,
}

impl FuzzedConnection<'_> {
    fn deliver(&mut self) {
        let sent = std::mem::take(&mut self.sent);
        let parts = self.sizes.map_or_else(|| vec![&sent[..]], |sizes| pieces(&sent, sizes).collect());
        for part in parts {
            self.reader.take(part, &mut self.outgoing);
            self.reader.check_limits(self.streams_max);
        }
        self.output.for_h2.append(&mut self.reader.passed);
    }

    /// Answers all short calls with a message of this length.
    fn answer(&mut self, bytes: usize) {
        self.deliver();
        for call in self.reader.arrived.drain(..) {
            self.outgoing.answer(call.stream, Ok(Response::new(bytes::Bytes::from(vec![0; bytes]).into())));
            self.output.calls.push((call.stream, call.head.block(), call.body));
        }
        let write = poll_fn(|context| self.outgoing.poll_write(&mut self.output.for_client, context));
        assert!(matches!(write.now_or_never(), Some(Ok(()))), "a vector takes everything");
    }
}

/// Returns the first steps for [`check_fast_path`].
pub(in crate::port::h2) fn fast_path_seeds() -> Vec<Vec<u8>> {
    let step = |head: [u8; 4], payload: &[u8]| [&head[..], &[payload.len() as u8], payload].concat();
    let frame = |kind, flags, stream, payload: &[u8]| step([0, kind, flags, stream], payload);
    let call = |stream| step([1, 0, 0, stream], b"token");
    let message = |stream| frame(DATA, END_STREAM, stream, &[0, 0, 0, 0, 2, 8, 1]);
    vec![
        [call(1), message(1), call(3), frame(RST_STREAM, 0, 3, &[0; 4]), message(3)].concat(),
        [
            frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 9]),
            call(1),
            message(1),
            step([5, 9, 0, 0], b""),
            frame(WINDOW_UPDATE, 0, 1, &[0, 0, 1, 0]),
            frame(WINDOW_UPDATE, 0, 0, &[0, 0, 1, 0]),
        ]
        .concat(),
        [
            step([2, 20, 0, 1], b"\x40\x01a\x01b"),
            frame(HEADERS, PADDED, 3, &[1, 0x82, 0]),
            frame(CONTINUATION, END_HEADERS, 3, &[0xbe]),
            step([6, 0, 0, 3], b""),
            step([3, DATA, 0, 1], &[0; 17]),
        ]
        .concat(),
    ]
}
