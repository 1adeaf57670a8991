//! TLS connection of an HTTP/1 client that reports a server's refusal of the client's certificate to the request.
//!
//! With TLS 1.3 the server checks the certificate when the handshake is already complete for the client. Its alert can
//! arrive before the request is written, or while it is written. The HTTP client would then report a closed connection,
//! after which the caller cannot tell whether the server has read the request.

use crate::http::refused_certificate;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// A TLS connection on which a refusal of the client's certificate is the error of the first request.
#[derive(Debug)]
pub struct RefusalReportingStream {
    stream: TlsStream<TcpStream>,
    has_written: bool,
    /// Refusal that arrived before the first request.
    early_refusal: Option<io::Error>,
}

impl RefusalReportingStream {
    pub(crate) fn new(stream: TlsStream<TcpStream>) -> Self {
        Self { stream, has_written: false, early_refusal: None }
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.stream.get_ref().0
    }

    /// Returns the result of a write. If the server has closed the connection after a refusal, returns the refusal.
    fn explain<T>(&mut self, context: &mut Context<'_>, written: io::Result<T>) -> Poll<io::Result<T>> {
        let is_closed =
            |error: &io::Error| matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
        if written.as_ref().is_err_and(is_closed) {
            // Processes the received TLS messages without taking application data. A closed socket becomes readable.
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut ReadBuf::new(&mut [])));
            if let Some(refusal) = read.err().filter(is_refusal) {
                return Poll::Ready(Err(refusal));
            }
        }
        Poll::Ready(written)
    }
}

fn is_refusal(error: &io::Error) -> bool {
    refused_certificate(error).is_some()
}

impl AsyncRead for RefusalReportingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.early_refusal.is_none() {
            match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
                Err(error) if !self.has_written && is_refusal(&error) => self.early_refusal = Some(error),
                read => return Poll::Ready(read),
            }
        }
        // The request wakes the task, and its first write fails.
        Poll::Pending
    }
}

impl AsyncWrite for RefusalReportingStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        if let Some(refusal) = self.early_refusal.take() {
            return Poll::Ready(Err(refusal));
        }
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts));
        self.explain(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The HTTP client also flushes while it is idle, and would get the refusal here.
        if !self.has_written {
            return Poll::Ready(Ok(()));
        }
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        self.explain(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
