//! Connections of HTTP clients to `http://` and `https://` addresses.
//!
//! [`Connector`] is for hyper's client. When a server closes a connection, hyper cannot know whether the
//! server has read the request. [`refused_certificate`] recognizes a case in which it has not.

use crate::refusal::RefusalReportingStream;
use crate::{Tls, reasons};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::AlertDescription;
use std::error::Error;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tower_service::Service;

/// Opens connections for HTTP/1.1: plain ones for `http://`, and ones over TLS for `https://`.
#[derive(Clone, Debug)]
pub struct Connector {
    sockets: HttpConnector,
    tls: Tls,
}

/// A connection that [`Connector`] opened.
#[derive(Debug)]
pub enum Stream {
    /// A plain connection, for `http://`.
    Plain(TokioIo<TcpStream>),
    /// A connection over TLS, for `https://`.
    Tls(Box<TokioIo<RefusalReportingStream>>),
}

impl Connector {
    /// Creates a connector. `connect_timeout` limits the time for a TCP connection to each of a host's
    /// addresses; `None` leaves it to the operating system.
    pub fn new(tls: &Tls, connect_timeout: Option<Duration>) -> Self {
        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        sockets.set_nodelay(true);
        sockets.set_connect_timeout(connect_timeout);
        Self { sockets, tls: tls.clone().protocols(&["http/1.1"]) }
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { mut sockets, tls } = self.clone();
        Box::pin(async move {
            let host = (uri.scheme_str() == Some("https")).then(|| uri.host().unwrap_or_default().to_owned());
            poll_fn(|context| sockets.poll_ready(context)).await?;
            let socket = sockets.call(uri).await?;
            let Some(host) = host else { return Ok(Stream::Plain(socket)) };
            let secure = tls.connect(&host, socket.into_inner()).await?;
            Ok(Stream::Tls(Box::new(TokioIo::new(RefusalReportingStream::new(secure)))))
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        match self {
            Self::Plain(plain) => plain.connected(),
            Self::Tls(secure) => secure.inner().socket().connected(),
        }
    }
}

/// Calls the same method on the plain or the TLS connection.
macro_rules! either {
    ($stream:expr, $method:ident, $($argument:expr),*) => {
        match $stream.get_mut() {
            Stream::Plain(plain) => Pin::new(plain).$method($($argument),*),
            Stream::Tls(secure) => Pin::new(&mut **secure).$method($($argument),*),
        }
    };
}

impl Read for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self, poll_read, context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        either!(self, poll_write, context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_flush, context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_shutdown, context)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(plain) => plain.is_write_vectored(),
            Self::Tls(secure) => secure.is_write_vectored(),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, poll_write_vectored, context, parts)
    }
}

/// Returns the reason if an error means that the server rejected this program's certificate. With TLS 1.3 the client
/// learns that only after it has sent its request, but the server never reads the request. So it is safe to send it
/// again.
pub fn refused_certificate(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        let tls = inner.and_then(|inner| inner.downcast_ref()).or_else(|| error.downcast_ref());
        if let Some(tls @ rustls::Error::AlertReceived(alert)) = tls
            && is_about_certificate(*alert)
        {
            return Some(reasons::words(tls));
        }
        next = error.source();
    }
    None
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription as A;
    matches!(
        alert,
        A::CertificateRequired
            | A::UnknownCA
            | A::BadCertificate
            | A::UnsupportedCertificate
            | A::CertificateExpired
            | A::CertificateRevoked
            | A::CertificateUnknown
            | A::AccessDenied
            // The server knows another authority with the same name. Only handshakes end with this alert (RFC
            // 8446, 6.2).
            | A::DecryptError
    )
}
