//! Frames of HTTP/2 (RFC 9113, 4.1): a header of nine bytes, and the payload.

/// Length of the header of a frame.
pub(super) const HEAD_BYTES: usize = 9;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

/// Flag of SETTINGS and PING frames that confirm those of the other side.
pub(super) const ACK: u8 = 1;
/// Flag of the last DATA or HEADERS frame that a side sends on a stream.
pub(super) const END_STREAM: u8 = 1;
/// Flag of the last frame of a header block.
pub(super) const END_HEADERS: u8 = 4;
pub(super) const PADDED: u8 = 8;
pub(super) const PRIORITY: u8 = 0x20;

/// Header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    /// Length of the payload in bytes.
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    /// Stream that the frame belongs to. Zero stands for the connection.
    pub(super) stream: u32,
}

impl FrameHeader {
    pub(super) fn read(head: &[u8; HEAD_BYTES]) -> Self {
        let [a, b, c, kind, flags, rest @ ..] = *head;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        Self { length, kind, flags, stream: u32::from_be_bytes(rest) & 0x7fff_ffff }
    }

    /// Appends the encoded header to `out`.
    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.length as u32).to_be_bytes()[1..]);
        out.extend_from_slice(&[self.kind, self.flags]);
        out.extend_from_slice(&self.stream.to_be_bytes());
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns true if the sender sends no more frames on the stream.
    pub(super) fn ends_stream(&self) -> bool {
        matches!(self.kind, DATA | HEADERS) && self.has(END_STREAM)
    }
}

/// Appends a frame to `out`.
pub(super) fn put(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    FrameHeader { length: payload.len(), kind, flags, stream }.put(out);
    out.extend_from_slice(payload);
}

/// Appends a DATA frame to `out`, whose payload `append_payload` adds. Returns the length of the payload.
pub(super) fn put_data(out: &mut Vec<u8>, stream: u32, append_payload: impl FnOnce(&mut Vec<u8>)) -> usize {
    let start = out.len();
    FrameHeader { length: 0, kind: DATA, flags: 0, stream }.put(out);
    append_payload(out);

    let length = out.len() - start - HEAD_BYTES;
    out[start..start + 3].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
    length
}

/// Appends a header block to `out`, in frames whose payload has at most `bytes_max`.
pub(super) fn put_headers(out: &mut Vec<u8>, stream: u32, ends_stream: bool, block: &[u8], bytes_max: usize) {
    let (first, mut rest) = block.split_at(block.len().min(bytes_max));
    let last = |rest: &[u8]| if rest.is_empty() { END_HEADERS } else { 0 };
    put(out, HEADERS, last(rest) | if ends_stream { END_STREAM } else { 0 }, stream, first);
    while !rest.is_empty() {
        let (next, after) = rest.split_at(rest.len().min(bytes_max));
        put(out, CONTINUATION, last(after), stream, next);
        rest = after;
    }
}

/// Appends a window update to `out`: the receiver may send `bytes` more on the stream, or on the connection if `stream`
/// is zero.
pub(super) fn put_window(out: &mut Vec<u8>, stream: u32, bytes: u32) {
    put(out, WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_frame_gets_the_length_of_its_payload() {
        let payload = vec![7; 70_000];
        let mut expected = vec![1, 2];
        put(&mut expected, DATA, 0, 5, &payload);

        let mut out = vec![1, 2];
        let length = put_data(&mut out, 5, |out| out.extend_from_slice(&payload));
        assert_eq!(length, payload.len());
        assert!(out == expected);
    }

    #[test]
    fn long_headers_take_several_frames() {
        let mut out = Vec::new();
        put_headers(&mut out, 5, true, &[7; 10], 4);
        let mut frames = Vec::new();
        while let Some((head, rest)) = out.split_first_chunk() {
            let frame = FrameHeader::read(head);
            frames.push((frame.length, frame.kind, frame.flags, frame.stream));
            out = rest[frame.length..].to_vec();
        }
        let flags = END_STREAM | END_HEADERS;
        assert_eq!(
            frames,
            [(4, HEADERS, END_STREAM, 5), (4, CONTINUATION, 0, 5), (2, CONTINUATION, END_HEADERS, 5)]
        );
        put_headers(&mut out, 5, true, &[7; 4], 4);
        assert_eq!(out, [0, 0, 4, HEADERS, flags, 0, 0, 0, 5, 7, 7, 7, 7]);
    }
}
