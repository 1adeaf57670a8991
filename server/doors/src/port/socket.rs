//! Client socket that reads ahead to find out which protocol the client speaks, and limits the reads of HTTP/1.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Connection preface of HTTP/2 (RFC 9113, 3.4).
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Protocol that a client begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1, or an unknown protocol, which the HTTP/1 parser refuses.
    Http1,
    /// HTTP/2.
    Http2,
    /// TLS, on a port that does not use it.
    Tls,
}

/// First byte of every TLS handshake. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;
/// Size of the longest read of HTTP/1. hyper doubles its buffer whenever a read fills it, and keeps it with the connection:
/// 400 KiB after one large request, which no account counts.
const HTTP1_READ_BYTES: usize = 15 << 10;
/// Bytes of HTTP/1 after which the task lets others run, so that a small request waits for no whole large ones.
const HTTP1_STEP_BYTES: usize = 64 << 10;

/// Socket whose first bytes were read ahead. Readers get these bytes first, and then the rest.
pub struct Socket<S> {
    stream: S,
    /// Bytes that were read ahead.
    prefix: [u8; PREFACE.len()],
    /// Number of bytes that were read ahead.
    read: usize,
    /// Number of the read-ahead bytes that readers have got.
    replayed: usize,
    /// Bytes that were read since the task last let others run; `None` for HTTP/2, whose reads have no limit.
    step_bytes: Option<usize>,
}

impl<S> Socket<S> {
    /// Wraps a socket without reading ahead.
    pub fn new(stream: S) -> Self {
        Self { stream, prefix: [0; PREFACE.len()], read: 0, replayed: 0, step_bytes: None }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Reads ahead until the protocol is clear. Returns `None` if the client closes the connection without sending a
    /// byte.
    ///
    /// # Errors
    /// Fails if the socket fails.
    pub async fn detect(mut stream: S) -> io::Result<Option<(Self, HttpVersion)>> {
        let (mut begun, mut read) = ([0; PREFACE.len()], 0);
        let version = loop {
            match stream.read(&mut begun[read..]).await? {
                0 if read == 0 => return Ok(None),
                0 => break HttpVersion::Http1,
                more => read += more,
            }
            if begun[0] == TLS_HANDSHAKE {
                break HttpVersion::Tls;
            }
            if begun[..read] != PREFACE[..read] {
                break HttpVersion::Http1;
            }
            if read == PREFACE.len() {
                break HttpVersion::Http2;
            }
        };
        let step_bytes = (version != HttpVersion::Http2).then_some(0);
        Ok(Some((Self { stream, prefix: begun, read, replayed: 0, step_bytes }, version)))
    }
}

impl<S: AsyncRead + Unpin> Socket<S> {
    fn poll_stream(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream = Pin::new(&mut self.stream);
        let Some(step_bytes) = &mut self.step_bytes else { return stream.poll_read(context, buffer) };
        let read_before = std::mem::take(step_bytes);
        if read_before >= HTTP1_STEP_BYTES {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }

        let length = buffer.remaining().min(HTTP1_READ_BYTES);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(length));
        ready!(stream.poll_read(context, &mut part))?;
        let count = part.filled().len();
        buffer.advance(count);
        *step_bytes = read_before + count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let me = &mut *self;
        let left = &me.prefix[me.replayed..me.read];
        if left.is_empty() {
            return me.poll_stream(context, buffer);
        }
        let count = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..count]);
        me.replayed += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    async fn begin(parts: &[&[u8]]) -> Option<(Vec<u8>, HttpVersion)> {
        let (mut far, near) = tokio::io::duplex(8);
        let parts: Vec<Vec<u8>> = parts.iter().map(|part| part.to_vec()).collect();
        let client = async move {
            for part in parts {
                far.write_all(&part).await.expect("read");
            }
        };
        let server = async {
            let (mut socket, version) = Socket::detect(near).await.expect("no error")?;
            let mut all = Vec::new();
            socket.read_to_end(&mut all).await.expect("no error");
            Some((all, version))
        };
        tokio::join!(client, server).1
    }

    #[tokio::test]
    async fn a_large_request_of_http1_is_read_in_small_parts_with_breaks() {
        const BYTES: usize = 1 << 20;
        let (mut far, near) = tokio::io::duplex(BYTES);
        far.write_all(&vec![b'x'; BYTES]).await.expect("there is room");
        let (mut socket, _) = Socket::detect(near).await.expect("no error").expect("it has sent bytes");

        let mut buffer = vec![0; BYTES];
        let mut total = 0;
        let mut breaks = 0;
        while total < BYTES {
            let Some(read) = futures::FutureExt::now_or_never(socket.read(&mut buffer)) else {
                breaks += 1;
                tokio::task::yield_now().await;
                continue;
            };
            let count = read.expect("no error");
            assert!((1..=HTTP1_READ_BYTES).contains(&count), "{count} bytes at once");
            total += count;
        }
        assert!(breaks >= BYTES / (2 * HTTP1_STEP_BYTES), "{breaks} breaks");
    }

    #[tokio::test]
    async fn nothing_is_lost_by_looking() {
        for (parts, version) in [
            (&[&PREFACE[..], b"more"][..], HttpVersion::Http2),
            (&[&PREFACE[..3], &PREFACE[3..], b"more"], HttpVersion::Http2),
            (&[b"GET / HTTP/1.1\r\n\r\n"], HttpVersion::Http1),
            (&[b"P", b"UT / HTTP/1.1\r\n\r\n"], HttpVersion::Http1),
            (&[b"PRI"], HttpVersion::Http1),
        ] {
            assert_eq!(begin(parts).await, Some((parts.concat(), version)), "{parts:?}");
        }
        assert_eq!(begin(&[]).await, None);
    }
}
