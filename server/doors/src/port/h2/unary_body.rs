//! The bytes of a unary response. A long list is encoded part by part, as the socket takes it: in one piece, it would be
//! in memory twice, and keep the thread from all other work meanwhile.

use super::frame;
use bytes::{Buf, Bytes};
use oarlock_base::ledger::{Charge, ClientAccount};
use prost::Message;
use tonic::Status;

/// A response message in its frame.
pub struct UnaryBody {
    /// Encoded bytes that were not taken yet. Empty only at the end of the message.
    encoded: Bytes,
    later: Option<Box<LaterParts>>,
}

struct LaterParts {
    parts: Box<dyn Iterator<Item = Bytes> + Send>,
    /// Memory of the records from which the parts are made.
    memory_bytes: usize,
    _charge: Option<Charge>,
}

impl From<Bytes> for UnaryBody {
    fn from(encoded: Bytes) -> Self {
        Self { encoded, later: None }
    }
}

impl UnaryBody {
    /// Encodes a message at once.
    ///
    /// # Errors
    /// The message is too long for its frame.
    pub fn whole(message: &impl Message) -> Result<Self, Status> {
        frame::encode(message).map(Self::from)
    }

    /// Creates the body of a message whose `parts` have `length` bytes together, and hold `memory_bytes` until then.
    ///
    /// # Errors
    /// The message is too long for its frame.
    pub fn in_parts(
        length: usize,
        memory_bytes: usize,
        parts: impl Iterator<Item = Bytes> + Send + 'static,
    ) -> Result<Self, Status> {
        let later = LaterParts { parts: Box::new(parts), memory_bytes, _charge: None };
        Ok(Self { encoded: Bytes::copy_from_slice(&frame::prefix(length)?), later: Some(Box::new(later)) })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.later.as_ref().map_or(self.encoded.len(), |later| later.memory_bytes)
    }

    /// Charges the body's memory until all of it is sent.
    pub(super) fn charge_to(&mut self, account: &ClientAccount) {
        match &mut self.later {
            Some(later) => later._charge = Some(account.unsent(later.memory_bytes)),
            None => self.encoded = account.until_sent(std::mem::take(&mut self.encoded)),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }

    /// Moves the next `bytes_max` bytes to the end of `out`, or all the rest if that is less.
    pub(crate) fn append_to(&mut self, out: &mut Vec<u8>, bytes_max: usize) {
        let mut left = bytes_max;
        while left > 0 && !self.encoded.is_empty() {
            let count = left.min(self.encoded.len());
            out.extend_from_slice(&self.encoded[..count]);
            self.encoded.advance(count);
            left -= count;

            if self.encoded.is_empty()
                && let Some(later) = &mut self.later
                && let Some(part) = later.parts.find(|part| !part.is_empty())
            {
                self.encoded = part;
            }
        }
    }

    /// Encodes all the rest.
    pub fn into_bytes(self) -> Bytes {
        let Some(later) = self.later else { return self.encoded };
        let mut whole = Vec::with_capacity(later.memory_bytes);
        whole.extend_from_slice(&self.encoded);
        later.parts.for_each(|part| whole.extend_from_slice(&part));
        whole.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_arrive_whole_through_any_window() {
        for window in 1..8 {
            let parts = ["", "abc", "", "", "defgh", ""].map(Bytes::from);
            let mut body = UnaryBody::in_parts(8, 0, parts.into_iter()).expect("short");
            let mut sent = Vec::new();
            while !body.is_empty() {
                let expected = (sent.len() + window).min(13);
                body.append_to(&mut sent, window);
                assert_eq!(sent.len(), expected);
            }
            assert_eq!(sent, b"\0\0\0\0\x08abcdefgh");
        }
    }
}
