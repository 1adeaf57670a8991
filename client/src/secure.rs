//! TLS connections for gRPC clients: for this library and for others.

use crate::endpoints::RotatingResolver;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use oarlock_tls::Tls;
use std::future::poll_fn;
use std::net::IpAddr;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tonic::codegen::{Service, StdError};

/// Connector that opens TCP connections with TLS. Use it with `connect_with_connector` of tonic's `Endpoint`.
#[derive(Clone, Debug)]
pub struct Secure {
    sockets: HttpConnector<RotatingResolver>,
    tls: Tls,
}

impl Secure {
    /// Creates a connector for connections from the address `from` (`None`: the system's choice). A connection must be
    /// set up within `timeout`.
    pub fn new(tls: &Tls, from: Option<IpAddr>, timeout: Duration) -> Self {
        Self::over(sockets(RotatingResolver::default(), from, timeout), tls)
    }

    pub(crate) fn over(sockets: HttpConnector<RotatingResolver>, tls: &Tls) -> Self {
        Self { sockets, tls: tls.clone().protocols(&["h2"]) }
    }
}

/// Returns a connector for plain TCP.
pub(crate) fn sockets(
    resolver: RotatingResolver,
    from: Option<IpAddr>,
    timeout: Duration,
) -> HttpConnector<RotatingResolver> {
    let mut sockets = HttpConnector::new_with_resolver(resolver);
    sockets.enforce_http(false);
    sockets.set_nodelay(true);
    sockets.set_connect_timeout(Some(timeout));
    sockets.set_local_address(from);
    sockets
}

impl Service<Uri> for Secure {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { mut sockets, tls } = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().to_owned();
            poll_fn(|context| sockets.poll_ready(context)).await?;
            let socket = sockets.call(uri).await?.into_inner();
            Ok(TokioIo::new(tls.connect(&host, socket).await?))
        })
    }
}
