//! Frames around gRPC messages: one byte for compression, four for the length, and the message.
//!
//! Refusals have the texts of tonic, which serves all other calls.

use crate::port::meter::MESSAGE_PREFIX_BYTES;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use tonic::Status;

/// Maximum length of a message, with the refusal of longer ones.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// Maximum length in bytes.
    pub bytes: usize,
    /// Creates the refusal from the length of the message and the maximum.
    pub refuse: fn(usize, usize) -> Status,
}

impl Limit {
    /// Creates a limit of `bytes`, with the refusal that tonic gives.
    pub fn of(bytes: usize) -> Self {
        let refuse = |found, limit| {
            Status::out_of_range(format!(
                "Error, decoded message length too large: found {found} bytes, the limit is: {limit} bytes"
            ))
        };
        Self { bytes, refuse }
    }
}

/// Limit on the bytes of a unary request besides its message. Further messages within it are ignored.
const SURPLUS_BYTES_MAX: usize = 4_096;

/// Body of a unary request, collected from the parts that arrive.
pub(super) struct RequestBody {
    limit: Limit,
    parts: FrameParts,
}

enum FrameParts {
    /// Data of a single HTTP/2 frame, which is nearly always the whole body. It is not copied.
    One(Bytes),
    /// Data of several HTTP/2 frames.
    Many(BytesMut),
}

impl RequestBody {
    /// Creates an empty body.
    pub(super) fn new(limit: Limit) -> Self {
        Self { limit, parts: FrameParts::One(Bytes::new()) }
    }

    /// Adds a part.
    ///
    /// # Errors
    /// Fails if the message is compressed or too long, which is known before all of it has arrived, or if much follows it.
    pub(super) fn push(&mut self, part: Bytes) -> Result<(), Status> {
        match &mut self.parts {
            FrameParts::One(one) if one.is_empty() => *one = part,
            // Some clients end the stream with an empty frame.
            FrameParts::One(_) if part.is_empty() => {}
            FrameParts::One(one) => {
                let received_bytes = one.len() + part.len();
                let announced_bytes =
                    length(one, self.limit)?.map_or(0, |length| MESSAGE_PREFIX_BYTES + length);

                // The client chooses the announced length, so reserve at most twice what has arrived.
                let capacity = announced_bytes.clamp(received_bytes, 2 * received_bytes);
                let mut buffer = BytesMut::with_capacity(capacity);
                buffer.put_slice(one);
                buffer.put_slice(&part);
                self.parts = FrameParts::Many(buffer);
            }
            FrameParts::Many(many) => many.put_slice(&part),
        }

        // The memory budget has granted only the announced length.
        let announced_bytes = length(self.seen(), self.limit)?.unwrap_or(0);
        if self.seen().len() > announced_bytes + SURPLUS_BYTES_MAX {
            return Err(Status::invalid_argument("this call takes one request message, but more were sent"));
        }
        Ok(())
    }

    /// Length that the body will have, as far as that is known. At least the number of bytes that have arrived.
    pub(super) fn bytes(&self) -> usize {
        let seen = self.seen();
        let told = length(seen, self.limit).ok().flatten().map_or(0, |length| MESSAGE_PREFIX_BYTES + length);
        told.max(seen.len())
    }

    /// Length that the body can reach without being copied.
    pub(super) fn capacity(&self) -> usize {
        match &self.parts {
            FrameParts::One(one) => one.len(),
            FrameParts::Many(many) => many.capacity(),
        }
    }

    /// Moves the body into a buffer of `bytes`, which the memory budget must have granted.
    pub(super) fn grow_to(&mut self, bytes: usize) {
        let mut buffer = BytesMut::with_capacity(bytes);
        buffer.put_slice(self.seen());
        self.parts = FrameParts::Many(buffer);
    }

    fn seen(&self) -> &[u8] {
        match &self.parts {
            FrameParts::One(one) => one,
            FrameParts::Many(many) => many,
        }
    }

    /// Returns the message. Further messages in the body are ignored.
    ///
    /// # Errors
    /// Fails if there is no message, or if one is incomplete.
    pub(super) fn finish(self) -> Result<Bytes, Status> {
        let mut rest = match self.parts {
            FrameParts::One(one) => one,
            FrameParts::Many(many) => many.freeze(),
        };
        let mut first = None;
        while !rest.is_empty() {
            let length = length(&rest, self.limit)?;
            match length.filter(|length| rest.len() - MESSAGE_PREFIX_BYTES >= *length) {
                Some(length) => {
                    rest.advance(MESSAGE_PREFIX_BYTES);
                    let message = rest.split_to(length);
                    first.get_or_insert(message);
                }
                None => return Err(Status::internal("Unexpected EOF decoding stream.")),
            }
        }
        first.ok_or_else(|| Status::internal("Missing request message."))
    }
}

/// Reads the length of a message from the first bytes of its frame. Returns `None` if they have not all arrived.
fn length(bytes: &[u8], limit: Limit) -> Result<Option<usize>, Status> {
    let Some((&[flag, a, b, c, d], _)) = bytes.split_first_chunk() else {
        return Ok(None);
    };
    match flag {
        0 => {}
        1 => {
            return Err(Status::internal(
                "protocol error: received message with compressed-flag but no grpc-encoding was specified",
            ));
        }
        other => {
            return Err(Status::internal(format!(
                "protocol error: received message with invalid compression flag: {other} (valid flags are 0 \
                 and 1), while sending request"
            )));
        }
    }
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > limit.bytes {
        return Err((limit.refuse)(length, limit.bytes));
    }
    Ok(Some(length))
}

/// Decodes a request message.
///
/// # Errors
/// Fails if the bytes are not such a message.
pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// Encodes a message with its frame.
///
/// # Errors
/// Fails if the length does not fit into four bytes.
pub(super) fn encode(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let prefix = prefix(length)?;
    // Encoding into a `Vec` takes half the instructions of encoding into a `BytesMut`.
    let mut frame = Vec::with_capacity(MESSAGE_PREFIX_BYTES + length);
    frame.put_slice(&prefix);
    message.encode(&mut frame).expect("the room was made");
    Ok(frame.into())
}

/// Returns the bytes before a message of this length.
///
/// # Errors
/// Fails if the length does not fit into four bytes.
pub(super) fn prefix(length: usize) -> Result<[u8; MESSAGE_PREFIX_BYTES], Status> {
    let Ok([a, b, c, d]) = u32::try_from(length).map(u32::to_be_bytes) else {
        return Err(Status::resource_exhausted(format!(
            "Cannot return body with more than 4GB of data but got {length} bytes"
        )));
    };
    Ok([0, a, b, c, d])
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::etcd::etcdserverpb::PutRequest;
    use tonic::Code;

    fn put() -> PutRequest {
        PutRequest { key: "k".into(), value: vec![7; 600].into(), ..PutRequest::default() }
    }

    fn gather(parts: &[&[u8]], bytes_max: usize) -> Result<Bytes, Status> {
        let mut body = RequestBody::new(Limit::of(bytes_max));
        for part in parts {
            body.push(Bytes::copy_from_slice(part))?;
        }
        body.finish()
    }

    #[test]
    fn a_message_survives_however_it_is_cut() {
        let frame = encode(&put()).expect("short");
        for at in [0, 1, 4, 5, 6, 300, frame.len()] {
            let (one, other) = frame.split_at(at);
            let message = gather(&[one, other], 1 << 20).expect("whole");
            assert_eq!(decode::<PutRequest>(message).expect("a put"), put(), "cut at {at}");
        }
        let bytewise: Vec<&[u8]> = frame.chunks(1).collect();
        assert_eq!(gather(&bytewise, 1 << 20).expect("whole"), frame.slice(MESSAGE_PREFIX_BYTES..));
        let empty = gather(&[&[0; MESSAGE_PREFIX_BYTES]], 0).expect("a message without fields");
        assert_eq!(decode::<PutRequest>(empty).expect("a put"), PutRequest::default());
    }

    #[test]
    fn a_message_in_one_part_is_not_copied() {
        let frame = encode(&put()).expect("short");
        let mut body = RequestBody::new(Limit::of(1 << 20));
        body.push(frame.clone()).expect("good");
        body.push(Bytes::new()).expect("the stream ends");
        assert_eq!(body.finish().expect("whole").as_ptr(), frame[MESSAGE_PREFIX_BYTES..].as_ptr());
    }

    #[test]
    fn a_body_that_has_its_room_stays_in_place() {
        let frame = encode(&put()).expect("short");
        let mut body = RequestBody::new(Limit::of(1 << 20));
        body.push(frame.slice(..10)).expect("good");
        assert_eq!(body.capacity(), 10);
        body.grow_to(frame.len());
        let start = body.seen().as_ptr();

        for part in frame[10..].chunks(10) {
            body.push(Bytes::copy_from_slice(part)).expect("good");
        }
        assert_eq!((body.seen().as_ptr(), body.capacity()), (start, frame.len()));
        assert_eq!(body.finish().expect("whole"), frame.slice(MESSAGE_PREFIX_BYTES..));
    }

    #[test]
    fn the_length_is_known_with_the_head() {
        let frame = encode(&put()).expect("short");
        let mut body = RequestBody::new(Limit::of(1 << 20));
        assert_eq!(body.bytes(), 0);
        for (part, bytes) in
            [(0..4, 4), (4..5, frame.len()), (5..300, frame.len()), (300..frame.len(), frame.len())]
        {
            body.push(frame.slice(part.clone())).expect("good");
            assert_eq!(body.bytes(), bytes, "{part:?}");
        }
        body.push(frame.clone()).expect("others are passed over");
        assert_eq!(body.bytes(), 2 * frame.len());
    }

    #[test]
    fn what_is_no_message_is_refused() {
        let too_long = [0, 0, 0, 0, 9];
        let two = [0, 0, 0, 0, 1, 8, 0, 0, 0, 0, 1, 9];
        assert_eq!(gather(&[&two], 8).expect("the first counts").as_ref(), [8]);
        for (bytes, code, text) in [
            (&[][..], Code::Internal, "Missing request message."),
            (&[0, 0, 0], Code::Internal, "Unexpected EOF"),
            (&[0, 0, 0, 0, 8, 1], Code::Internal, "Unexpected EOF"),
            (&two[..11], Code::Internal, "Unexpected EOF"),
            (&[1, 0, 0, 0, 0], Code::Internal, "no grpc-encoding"),
            (&[2, 0, 0, 0, 0], Code::Internal, "invalid compression flag: 2"),
            (&too_long, Code::OutOfRange, "found 9 bytes, the limit is: 8 bytes"),
        ] {
            let status = gather(&[bytes], 8).expect_err("no message");
            assert_eq!(status.code(), code, "{bytes:?}");
            assert!(status.message().contains(text), "{status:?}");
        }
        let wrong = decode::<PutRequest>(Bytes::from_static(&[0xff])).expect_err("no put");
        assert_eq!(wrong.code(), Code::Internal);
    }

    #[test]
    fn a_body_that_never_ends_is_refused() {
        let frame = encode(&put()).expect("short");
        let mut body = RequestBody::new(Limit::of(1 << 20));
        let refusal = (0..1_000).find_map(|_| body.push(frame.clone()).err()).expect("it is refused");
        assert_eq!(refusal.code(), Code::InvalidArgument);
        assert!(body.bytes() <= 2 * frame.len() + SURPLUS_BYTES_MAX);
    }

    #[test]
    fn a_message_that_is_too_long_is_refused_before_it_is_there() {
        let mut body = RequestBody::new(Limit::of(8));
        body.push(Bytes::from_static(&[0, 0, 0])).expect("not known yet");
        body.push(Bytes::from_static(&[1, 0])).expect_err("known now");
    }
}
