//! Frames on the connections between members: each has a length, a checksum and a batch of messages (envelopes).
//!
//! ```text
//! frame = length of payload (u32, little-endian) | crc32 of length and payload (u32) | payload
//! ```
//!
//! TCP's own checksum misses about one damaged segment in ten million, and a damaged entry would be replicated. So
//! each frame has a stronger checksum.

use crate::core::consensus::options::ENTRY_BYTES_MAX;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use oarlock_proto::unstable::peer::{Envelope, envelope::Body};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::io;
use std::ops::Range;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Size of the header before the payload.
const HEADER_BYTES: usize = 8;
/// Size limit of a payload, in bytes. A message contains at most one entry above one megabyte.
pub const FRAME_BYTES_MAX: usize = 32 << 20;
/// Size limit of the first frame on a connection, whose sender is not known yet.
pub const HANDSHAKE_BYTES_MAX: usize = 4096;
/// Size in bytes at which a batch ends, so that the receiver can begin while the rest is encoded.
const BATCH_BYTES: usize = 1 << 20;
const READ_BYTES: usize = 64 * 1024;
/// Payloads up to this size are copied out of the read buffer. Parts of them may be kept for long, for example as
/// recent events, and would otherwise keep the whole buffer in memory. The next read would also need a new buffer.
const COPIED_BYTES_MAX: usize = 4096;
/// Sizes of the Raft messages that are sent without a copy. A smaller one is not worth a write of its own, and a larger
/// one may not fit into a frame together with its envelope.
const UNCOPIED_BYTES: Range<usize> = (32 << 10)..(FRAME_BYTES_MAX - 16);
/// Field number of `Envelope.raft`.
const RAFT_FIELD: u32 = 1;

// Entries that are too large for the log are refused before they are sent.
const _: () = assert!(FRAME_BYTES_MAX > ENTRY_BYTES_MAX + 2 * BATCH_BYTES);

/// Error of a connection: its data is invalid, or does not arrive.
#[derive(Debug, Error)]
pub enum FrameError {
    /// The connection failed.
    #[error("connection broke: {0}")]
    Io(#[from] io::Error),
    /// The announced length is not allowed. Either the data is damaged, or the sender uses another protocol.
    #[error(
        "a frame of {length} bytes is announced and at most {limit} are allowed; the sender does not speak this protocol, or bytes were damaged"
    )]
    TooLong {
        /// Announced length.
        length: usize,
        /// Allowed length.
        limit: usize,
    },
    /// The answer is that of a web server.
    #[error(
        "it answers in HTTP, so it is a client port, or a member of etcd. Members of etcd and Oarlock cannot be mixed; \
         docs/from-etcd.md shows how to move"
    )]
    Http,
    /// The payload does not match its checksum.
    #[error("a frame of {length} bytes does not match its checksum; bytes were damaged on the way")]
    Damaged {
        /// Length of the payload.
        length: usize,
    },
    /// The connection ended inside a frame.
    #[error("connection ended inside a frame, after {got} bytes of it")]
    Torn {
        /// Number of bytes received of that frame.
        got: usize,
    },
    /// The payload is not a valid message.
    #[error("a frame's payload does not decode: {0}")]
    Payload(#[from] prost::DecodeError),
    /// The timeout has passed without any data. Its duration is given in milliseconds.
    #[error("nothing came for {0} ms")]
    Silent(u128),
}

/// Reads frames from a stream of bytes.
pub struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    limit: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads frames with payloads of at most `limit` bytes.
    pub fn new(stream: R, limit: usize) -> Self {
        Self { stream, buffer: BytesMut::new(), limit }
    }

    /// Changes the size limit of payloads.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Reads the next payload; `None` if the connection was closed between two frames. No data is lost if the future
    /// is dropped.
    ///
    /// # Errors
    /// All of [`FrameError`]. The connection cannot be used afterwards.
    pub async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some(payload) = self.parse()? {
                return Ok(Some(payload));
            }
            // After a header, the frame has its room. Asking for more would move all that has arrived.
            if self.buffer.len() < HEADER_BYTES {
                self.buffer.reserve(READ_BYTES);
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return match self.buffer.len() {
                    0 => Ok(None),
                    got => Err(FrameError::Torn { got }),
                };
            }
        }
    }

    /// Reads the next payload as a message.
    ///
    /// # Errors
    /// As for [`next`](Self::next), or if the payload is not such a message.
    pub async fn message<M: Message + Default>(&mut self) -> Result<Option<M>, FrameError> {
        Ok(self.next().await?.map(M::decode).transpose()?)
    }

    fn parse(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(mut header) = self.buffer.get(..HEADER_BYTES) else { return Ok(None) };
        let length = header.get_u32_le() as usize;
        let crc = header.get_u32_le();
        if length > self.limit {
            if self.buffer.starts_with(b"HTTP/") {
                return Err(FrameError::Http);
            }
            return Err(FrameError::TooLong { length, limit: self.limit });
        }
        if self.buffer.len() < HEADER_BYTES + length {
            self.buffer.reserve(HEADER_BYTES + length - self.buffer.len());
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let payload = if length <= COPIED_BYTES_MAX {
            let payload = Bytes::copy_from_slice(&self.buffer[..length]);
            self.buffer.advance(length);
            payload
        } else {
            self.buffer.split_to(length).freeze()
        };
        if crc != checksum(&payload, &[]) {
            return Err(FrameError::Damaged { length });
        }
        Ok(Some(payload))
    }
}

/// Appends a frame whose payload `fill` writes. The output is a `Vec`, because encoding a message into `BytesMut`
/// takes twice as many instructions.
///
/// # Panics
/// The payload is larger than [`FRAME_BYTES_MAX`], which limits elsewhere prevent.
pub fn put_frame(out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    put_frame_before(out, &[], fill);
}

/// Appends a frame without `tail`, the end of its payload.
fn put_frame_before(out: &mut Vec<u8>, tail: &[u8], fill: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.put_bytes(0, HEADER_BYTES);
    fill(out);
    let head = &out[start + HEADER_BYTES..];
    let length = head.len() + tail.len();
    assert!(length <= FRAME_BYTES_MAX, "a frame of {length} bytes was about to be sent");
    let crc = checksum(head, tail);
    let mut header = &mut out[start..start + HEADER_BYTES];
    header.put_u32_le(length as u32);
    header.put_u32_le(crc);
}

/// Appends a frame with one message.
pub fn put_message(out: &mut Vec<u8>, message: &impl Message) {
    put_frame(out, |out| message.encode(out).expect("a growing buffer has room"));
}

/// Appends frames with these envelopes, in order. Returns the number of envelopes that were dropped because they are
/// larger than a frame, which limits elsewhere prevent.
pub fn put_envelopes(out: &mut Vec<u8>, envelopes: &[Envelope]) -> usize {
    let (mut rest, mut lost) = (envelopes, 0);
    while !rest.is_empty() {
        let mut taken = 0;
        put_frame(out, |out| {
            let start = out.len();
            while taken < rest.len() && out.len() - start < BATCH_BYTES {
                let length = rest[taken].encoded_len();
                let bytes = prost::length_delimiter_len(length) + length;
                if out.len() - start + bytes <= FRAME_BYTES_MAX {
                    // A buffer that grows value by value would copy the earlier ones again.
                    out.reserve(bytes);
                    prost::encoding::encode_varint(length as u64, out);
                    rest[taken].encode_raw(out);
                } else if out.len() > start {
                    // It may fit into a frame of its own.
                    return;
                } else {
                    lost += 1;
                }
                taken += 1;
            }
        });
        rest = &rest[taken..];
    }
    lost
}

/// Returns the envelope's Raft message if it is large enough to be sent without a copy.
pub(super) fn uncopied_message(envelope: &Envelope) -> Option<&[u8]> {
    let Envelope { body: Some(Body::Raft(message)) } = envelope else { return None };
    UNCOPIED_BYTES.contains(&message.len()).then_some(&message[..])
}

/// Like [`put_envelopes`], but leaves out the [`uncopied_message`] of the last envelope. Also returns these bytes, which
/// must be sent right after `out`.
pub(super) fn put_envelopes_before_tail<'a>(
    out: &mut Vec<u8>,
    envelopes: &'a [Envelope],
) -> (usize, &'a [u8]) {
    if let Some((last, earlier)) = envelopes.split_last()
        && let Some(tail) = uncopied_message(last)
    {
        let lost = put_envelopes(out, earlier);
        put_frame_before(out, tail, |out| {
            encode_varint(last.encoded_len() as u64, out);
            encode_key(RAFT_FIELD, WireType::LengthDelimited, out);
            encode_varint(tail.len() as u64, out);
        });
        return (lost, tail);
    }
    (put_envelopes(out, envelopes), &[])
}

/// Decodes the envelopes in a payload. Their data refers to the payload, without copies.
///
/// # Errors
/// The payload is not a sequence of envelopes.
pub fn envelopes(mut payload: Bytes) -> Result<Vec<Envelope>, FrameError> {
    let mut envelopes = Vec::new();
    while payload.has_remaining() {
        envelopes.push(Envelope::decode_length_delimited(&mut payload)?);
    }
    Ok(envelopes)
}

/// Checksum of a payload in two parts.
fn checksum(head: &[u8], tail: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&((head.len() + tail.len()) as u32).to_le_bytes());
    hasher.update(head);
    if !tail.is_empty() {
        hasher.update(tail);
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::unstable::peer::ReadIndexRequest;

    fn envelope(context: u64) -> Envelope {
        Envelope { body: Some(Body::ReadIndex(ReadIndexRequest { context })) }
    }

    fn raft(length: usize) -> Envelope {
        Envelope { body: Some(Body::Raft(vec![7; length].into())) }
    }

    async fn read_all(bytes: &[u8], limit: usize) -> Result<Vec<Envelope>, FrameError> {
        let mut reader = FrameReader::new(bytes, limit);
        let mut all = Vec::new();
        while let Some(payload) = reader.next().await? {
            all.extend(envelopes(payload)?);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn envelopes_arrive_as_they_were_sent() {
        let sent: Vec<_> = (0..1000).map(envelope).chain([raft(3 << 20), raft(0)]).collect();
        let mut bytes = Vec::new();
        put_envelopes(&mut bytes, &sent);
        assert_eq!(read_all(&bytes, FRAME_BYTES_MAX).await.expect("good"), sent);
    }

    #[tokio::test]
    async fn a_large_last_message_is_sent_without_a_copy() {
        let Range { start, end } = UNCOPIED_BYTES;
        for (length, tail_bytes) in [(start - 1, 0), (start, start), (end - 1, end - 1), (end, 0)] {
            let sent = [envelope(1), raft(start), raft(length)];
            let mut bytes = Vec::new();
            let (lost, tail) = put_envelopes_before_tail(&mut bytes, &sent);
            assert_eq!((lost, tail.len()), (0, tail_bytes));

            bytes.extend_from_slice(tail);
            let got = read_all(&bytes, FRAME_BYTES_MAX).await.expect("good");
            assert!(got == sent, "{length} bytes");
        }
    }

    #[tokio::test]
    async fn oversized_envelopes_are_dropped_and_the_others_arrive() {
        let fits = FRAME_BYTES_MAX - 10;
        let sent = [envelope(1), raft(fits), envelope(2), raft(FRAME_BYTES_MAX), envelope(3)];
        let mut bytes = Vec::new();
        assert_eq!(put_envelopes(&mut bytes, &sent), 1);
        let got = read_all(&bytes, FRAME_BYTES_MAX).await.expect("good");
        assert!(got == [envelope(1), raft(fits), envelope(2), envelope(3)], "{} came", got.len());
    }

    #[tokio::test]
    async fn frames_may_arrive_byte_by_byte() {
        let mut bytes = Vec::new();
        put_envelopes(&mut bytes, &[envelope(1), envelope(2)]);
        let (mut far, near) = tokio::io::duplex(1);
        let writer = tokio::spawn(async move {
            tokio::io::AsyncWriteExt::write_all(&mut far, &bytes).await.expect("written");
        });
        let mut reader = FrameReader::new(near, 100);
        let payload = reader.next().await.expect("good").expect("one frame");
        assert_eq!(envelopes(payload).expect("good").len(), 2);
        writer.await.expect("done");
        assert!(reader.next().await.expect("clean end").is_none());
    }

    #[tokio::test]
    async fn a_small_payload_does_not_keep_the_read_buffer() {
        let mut bytes = Vec::new();
        put_message(&mut bytes, &envelope(1));
        put_message(&mut bytes, &raft(2 * COPIED_BYTES_MAX));
        put_message(&mut bytes, &envelope(2));
        let mut reader = FrameReader::new(&bytes[..], FRAME_BYTES_MAX);
        for is_copied in [true, false, true] {
            let payload = reader.next().await.expect("good").expect("a frame");
            assert_eq!(payload.is_unique(), is_copied, "{} bytes", payload.len());
        }
    }

    #[tokio::test]
    async fn garbage_is_named_and_never_allocated_for() {
        let error =
            read_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", HANDSHAKE_BYTES_MAX).await.expect_err("garbage");
        assert!(matches!(error, FrameError::TooLong { .. }), "{error}");
        assert!(error.to_string().contains("does not speak this protocol"));

        let error = read_all(b"HTTP/1.1 400 Bad Request\r\n", HANDSHAKE_BYTES_MAX).await.expect_err("etcd");
        assert!(error.to_string().contains("etcd and Oarlock cannot be mixed"), "{error}");
    }

    #[tokio::test]
    async fn every_damaged_byte_is_noticed() {
        let mut bytes = Vec::new();
        put_envelopes(&mut bytes, &[envelope(3), raft(40)]);
        for place in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[place] ^= 0x10;
            assert!(read_all(&damaged, FRAME_BYTES_MAX).await.is_err(), "byte {place}");
        }
    }

    #[tokio::test]
    async fn a_torn_frame_is_not_a_clean_end() {
        let mut bytes = Vec::new();
        put_envelopes(&mut bytes, &[raft(40)]);
        for length in 1..bytes.len() {
            let error = read_all(&bytes[..length], FRAME_BYTES_MAX).await.expect_err("torn");
            assert!(matches!(error, FrameError::Torn { got } if got == length), "{length}: {error}");
        }
    }

    #[tokio::test]
    async fn a_good_frame_with_a_wrong_payload_is_refused() {
        let mut bytes = Vec::new();
        put_frame(&mut bytes, |out| out.put_slice(&[200, 1, 2, 3]));
        assert!(matches!(read_all(&bytes, 100).await, Err(FrameError::Payload(_))));
    }
}
