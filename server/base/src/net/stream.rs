//! A TCP connection with or without TLS.

use crate::tls::Certificate;
use nix::getsockopt_impl;
use nix::sys::socket::{getsockopt, sockopt::GetStruct};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// Socket option with the system's statistics about a TCP connection.
#[derive(Clone, Copy)]
struct TcpInfo;

getsockopt_impl!(TcpInfo, libc::IPPROTO_TCP, libc::TCP_INFO, libc::tcp_info, GetStruct<libc::tcp_info>);

/// A TCP connection with or without TLS. With TLS, written data may be buffered until a flush.
pub enum NetStream {
    /// Connection in clear text.
    Clear(TcpStream),
    /// Connection over TLS.
    Secure(Box<TlsConnection>),
}

/// A connection over TLS, with the certificate of the other end.
pub struct TlsConnection {
    tls: TlsStream<TcpStream>,
    certificate: Option<Arc<Certificate>>,
}

/// Reading half of a connection.
pub type ReadHalf<'s> = tokio::io::ReadHalf<&'s mut NetStream>;
/// Writing half of a connection.
pub type WriteHalf<'s> = tokio::io::WriteHalf<&'s mut NetStream>;

impl NetStream {
    pub(super) fn secure(tls: TlsStream<TcpStream>, certificate: Option<Arc<Certificate>>) -> Self {
        Self::Secure(Box::new(TlsConnection { tls, certificate }))
    }

    /// Returns the verified certificate of the other end, if it was asked for one.
    pub fn certificate(&self) -> Option<&Arc<Certificate>> {
        match self {
            Self::Clear(_) => None,
            Self::Secure(secure) => secure.certificate.as_ref(),
        }
    }

    /// Returns whether the connection is encrypted.
    pub fn is_secure(&self) -> bool {
        matches!(self, Self::Secure(_))
    }

    /// Returns whether both ends have negotiated HTTP/2 during the TLS handshake.
    pub fn is_http2(&self) -> bool {
        match self {
            Self::Clear(_) => false,
            Self::Secure(secure) => secure.tls.get_ref().1.alpn_protocol() == Some(b"h2"),
        }
    }

    /// Returns the round-trip time that the system has measured. Right after connecting it is that of the network
    /// alone, however busy the other end is.
    pub fn round_trip(&self) -> Option<Duration> {
        let socket = match self {
            Self::Clear(socket) => socket,
            Self::Secure(secure) => secure.tls.get_ref().0,
        };
        let info = getsockopt(socket, TcpInfo).ok()?;
        Some(Duration::from_micros(info.tcpi_rtt.into()))
    }

    /// Splits the connection into a reading and a writing half.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        tokio::io::split(self)
    }
}

impl AsyncRead for NetStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Clear(socket) => Pin::new(socket).poll_read(context, buffer),
            // A process that ends does not close TLS first. That is an ordinary end: all protocols on these connections
            // detect a message that is cut off.
            Self::Secure(secure) => match Pin::new(&mut secure.tls).poll_read(context, buffer) {
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    Poll::Ready(Ok(()))
                }
                other => other,
            },
        }
    }
}

impl AsyncWrite for NetStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Clear(socket) => Pin::new(socket).poll_write(context, bytes),
            Self::Secure(secure) => Pin::new(&mut secure.tls).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Clear(socket) => Pin::new(socket).poll_write_vectored(context, parts),
            Self::Secure(secure) => Pin::new(&mut secure.tls).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Clear(socket) => socket.is_write_vectored(),
            Self::Secure(secure) => secure.tls.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Clear(socket) => Pin::new(socket).poll_flush(context),
            Self::Secure(secure) => Pin::new(&mut secure.tls).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Clear(socket) => Pin::new(socket).poll_shutdown(context),
            Self::Secure(secure) => Pin::new(&mut secure.tls).poll_shutdown(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn the_system_knows_how_far_the_other_end_is() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let begun = std::time::Instant::now();
        let connected = TcpStream::connect(listener.local_addr().expect("it has one")).await;
        let round_trip =
            NetStream::Clear(connected.expect("it listens")).round_trip().expect("the system tells");
        assert!(round_trip > Duration::ZERO && round_trip <= begun.elapsed(), "{round_trip:?}");
    }
}
