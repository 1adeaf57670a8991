//! The first frame in each direction, which opens a session or reattaches to one.

use bytes::{BufMut, Bytes, BytesMut};
use oarlock_types::tree::jute::{JuteReader, MalformedJute, put_bytes};
use oarlock_types::{Revision, SessionId};

/// Limit on the bytes of the first frame. Clients send 45.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 1_024;

/// The first frame of a client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConnectRequest {
    /// Highest zxid that the client has seen.
    pub(crate) seen: Revision,
    pub(crate) timeout_ms: u64,
    /// Zero for a new session.
    pub(crate) session: SessionId,
    /// `None` if the password has a length that no secret has.
    pub(crate) secret: Option<[u8; 16]>,
    /// The request ends with the flag `readOnly`. Old clients send none, and fail on a response with one.
    has_read_only_flag: bool,
}

impl ConnectRequest {
    pub(crate) fn decode(frame: Bytes) -> Result<Self, MalformedJute> {
        let mut reader = JuteReader::new(frame);
        let _protocol_version = reader.int()?;
        Ok(Self {
            seen: Revision(reader.long()?.try_into().unwrap_or(0)),
            timeout_ms: reader.int()?.try_into().unwrap_or(0),
            session: SessionId(reader.long()?.cast_unsigned()),
            secret: reader.bytes()?[..].try_into().ok(),
            has_read_only_flag: !reader.is_empty(),
        })
    }

    /// Writes the response that accepts the client, with the fields of this request.
    pub(crate) fn put_response(&self, out: &mut BytesMut) {
        crate::response::put_frame(out, |out| {
            out.put_i32(0);
            out.put_i32(self.timeout_ms.try_into().unwrap_or(i32::MAX));
            out.put_u64(self.session.get());
            put_bytes(out, &self.secret.unwrap_or_default());
            if self.has_read_only_flag {
                out.put_u8(0);
            }
        });
    }

    /// Writes the response that tells the client that its session has expired.
    pub(crate) fn put_expired(&self, out: &mut BytesMut) {
        Self { has_read_only_flag: self.has_read_only_flag, ..Self::default() }.put_response(out);
    }
}
