//! The part of HTTP/2 and gRPC that the benchmark's clients need for short unary calls.
//!
//! A general library would cost more than Oarlock's own fast path, and so would show no limit. Headers are not read:
//! a message with a value is a put, and any other with a key is a get. Responses ignore flow control, because those
//! that a connection waits for are far smaller than its window.

use oarlock_proto::etcd::etcdserverpb::{PutRequest, PutResponse, RangeResponse, ResponseHeader};
use oarlock_proto::etcd::mvccpb::KeyValue;
use prost::Message;
use std::collections::HashMap;
use std::io;

/// Length of the greeting with which a client begins.
const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
/// Length of the flag and the length before a gRPC message.
const MESSAGE_HEAD_BYTES: usize = 5;
const READ_BYTES: usize = 64 << 10;
/// Flow-control window of streams and of the connection. The largest put fits.
const WINDOW_BYTES: u32 = 4 << 20;
/// Received bytes after which the client may send as many more.
const WINDOW_STEP_BYTES: usize = 16 << 10;
/// Length of the values of the benchmark.
const VALUE_BYTES: usize = 256;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// Headers and trailers of the first response, which add two fields to the client's table (RFC 7541, 6.2.1).
const FIRST_FIELDS: [&[u8]; 2] = [b"\x88\x5f\x10application/grpc", b"\x40\x0bgrpc-status\x010"];
/// Headers and trailers of later responses, as indexes into that table.
const INDEXED_FIELDS: [&[u8]; 2] = [b"\x88\xbf", b"\xbe"];

/// The calls of one connection.
pub struct CallReader {
    input: Vec<u8>,
    is_greeted: bool,
    /// Request bodies by stream, until they are complete.
    bodies: HashMap<u32, Vec<u8>>,
    /// Bytes of the connection's window that the client has used up.
    received: usize,
    fields: [&'static [u8]; 2],
    put_response: Vec<u8>,
    get_response: Vec<u8>,
}

/// The calls that have arrived together.
#[derive(Default)]
pub struct CallBatch {
    /// The messages of the puts, one after the other.
    pub puts: Vec<u8>,
    /// Frames to send once the puts are stored.
    pub responses: Vec<u8>,
}

impl CallReader {
    pub fn new() -> Self {
        let header = Some(ResponseHeader { revision: 1, ..ResponseHeader::default() });
        let value = vec![0; VALUE_BYTES].into();
        let record = KeyValue { key: "/bench/000000000000".into(), value, version: 1, ..KeyValue::default() };
        Self {
            input: Vec::new(),
            is_greeted: false,
            bodies: HashMap::new(),
            received: 0,
            fields: FIRST_FIELDS,
            put_response: message(&PutResponse { header, prev_kv: None }),
            get_response: message(&RangeResponse { header, kvs: vec![record], more: false, count: 1 }),
        }
    }

    /// Returns the buffer to which received bytes must be appended.
    pub fn input(&mut self) -> &mut Vec<u8> {
        self.input.reserve(READ_BYTES);
        &mut self.input
    }

    /// Takes all complete frames from the input.
    pub fn take_calls(&mut self) -> io::Result<CallBatch> {
        let mut batch = CallBatch::default();
        if !self.is_greeted {
            if self.input.len() < PREFACE_BYTES {
                return Ok(batch);
            }
            self.input.drain(..PREFACE_BYTES);
            self.is_greeted = true;
            batch.greeting();
        }
        let mut input = std::mem::take(&mut self.input);
        let mut rest = &input[..];
        while let Some((head, after_head)) = rest.split_first_chunk::<FRAME_HEAD_BYTES>()
            && let length = u32::from_be_bytes([0, head[0], head[1], head[2]])
            && let Some((payload, after_frame)) = after_head.split_at_checked(length as usize)
        {
            let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
            match (head[3], head[4]) {
                (DATA, flags) => self.take_data(stream, flags, payload, &mut batch)?,
                (SETTINGS, 0) => batch.frame(SETTINGS, ACK, 0, &[]),
                (PING, 0) => batch.frame(PING, ACK, 0, payload),
                _ => {}
            }
            rest = after_frame;
        }
        input.drain(..input.len() - rest.len());
        self.input = input;
        if self.received >= WINDOW_STEP_BYTES {
            let step = std::mem::take(&mut self.received) as u32;
            batch.frame(WINDOW_UPDATE, 0, 0, &step.to_be_bytes());
        }
        Ok(batch)
    }

    fn take_data(&mut self, stream: u32, flags: u8, data: &[u8], batch: &mut CallBatch) -> io::Result<()> {
        self.received += data.len();
        let mut body = self.bodies.remove(&stream).unwrap_or_default();
        body.extend_from_slice(data);
        if flags & END_STREAM == 0 {
            self.bodies.insert(stream, body);
            return Ok(());
        }
        let request = PutRequest::decode(body.get(MESSAGE_HEAD_BYTES..).unwrap_or_default())?;
        let is_put = !request.value.is_empty();
        if is_put {
            batch.puts.extend_from_slice(&body);
        }
        // The response to a put has only a header, so it also suits calls without a key, such as `Status`.
        let response = if is_put || request.key.is_empty() { &self.put_response } else { &self.get_response };
        let [headers, trailers] = std::mem::replace(&mut self.fields, INDEXED_FIELDS);
        batch.frame(HEADERS, END_HEADERS, stream, headers);
        batch.frame(DATA, 0, stream, response);
        batch.frame(HEADERS, END_HEADERS | END_STREAM, stream, trailers);
        Ok(())
    }
}

impl CallBatch {
    fn greeting(&mut self) {
        let window = WINDOW_BYTES.to_be_bytes();
        self.frame(SETTINGS, 0, 0, &[&INITIAL_WINDOW_SIZE[..], &window].concat());
        self.frame(WINDOW_UPDATE, 0, 0, &window);
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.responses.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
        self.responses.extend_from_slice(&[kind, flags]);
        self.responses.extend_from_slice(&stream.to_be_bytes());
        self.responses.extend_from_slice(payload);
    }
}

/// Encodes a message as gRPC sends it.
fn message(response: &impl Message) -> Vec<u8> {
    let encoded = response.encode_to_vec();
    [&[0][..], &(encoded.len() as u32).to_be_bytes(), &encoded].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::etcd::etcdserverpb::RangeRequest;

    #[test]
    fn calls_get_the_same_responses_however_their_bytes_arrive() {
        let put = message(&PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() });
        let mut sent = CallBatch { puts: Vec::new(), responses: vec![0; PREFACE_BYTES] };
        sent.frame(DATA, 0, 1, &put);
        sent.frame(
            DATA,
            END_STREAM,
            3,
            &message(&RangeRequest { key: "k".into(), ..RangeRequest::default() }),
        );
        sent.frame(DATA, END_STREAM, 1, &[]);
        for piece in 1..=sent.responses.len() {
            let mut reader = CallReader::new();
            let mut whole = CallBatch::default();
            for bytes in sent.responses.chunks(piece) {
                reader.input().extend_from_slice(bytes);
                let batch = reader.take_calls().expect("the messages are valid");
                whole.puts.extend(batch.puts);
                whole.responses.extend(batch.responses);
            }
            let mut expected = CallBatch::default();
            expected.greeting();
            for (stream, fields, response) in
                [(3, FIRST_FIELDS, &reader.get_response), (1, INDEXED_FIELDS, &reader.put_response)]
            {
                expected.frame(HEADERS, END_HEADERS, stream, fields[0]);
                expected.frame(DATA, 0, stream, response);
                expected.frame(HEADERS, END_HEADERS | END_STREAM, stream, fields[1]);
            }
            assert_eq!((&whole.puts, whole.responses), (&put, expected.responses), "pieces of {piece}");
        }
    }
}
