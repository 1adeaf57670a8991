//! Listener for client connections. Each is served with the version of HTTP that the client begins with.

use super::charged_body::ChargedBody;
use super::h2::{self, Services};
use super::memory_budget::MemoryBudget;
use super::meter::Metered;
use super::socket::{HttpVersion, Socket};
use super::spare;
use futures::TryFutureExt;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use oarlock_base::config::IpNetwork;
use oarlock_base::net::NetStream;
use oarlock_base::net::connection_limit::{ConnectionLimit, ConnectionPlace};
use oarlock_base::net::listen::{Protocol, TransportSecurity, accept, prepare_client};
use oarlock_base::net::remote::{self, Remote};
use oarlock_base::net::shutdown::{ConnectionShutdown, ShutdownGuard};
use oarlock_base::observe::counted::{ClientBytes, CountedStream};
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::tasks::Tasks;
use oarlock_base::turns::Turns;
use slog::{Logger, debug, info, warn};
use socket2::{SockRef, TcpKeepalive};
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tower::Service;

/// Time limit for the first bytes of a new connection, and for the head of an HTTP/1 request.
const PATIENCE: Duration = Duration::from_secs(30);
/// Silence after which the system sends a TCP keep-alive probe, and the pause before the next probe. Probes end watches
/// over HTTP/1, which has no pings, when the client has vanished.
const TCP_KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Unanswered probes after which the system closes the connection.
const TCP_KEEP_ALIVE_TRIES: u32 = 4;
/// Memory of an idle connection, in bytes.
const CONNECTION_BYTES: usize = 24 << 10;

/// Context that all listeners for clients share.
pub struct ListenerContext {
    /// Services that handle the requests.
    pub services: Arc<Services>,
    /// Limit on the connections.
    pub connections: Arc<ConnectionLimit>,
    /// Turns of new connections. A client may open thousands, and only then send on all of them.
    pub newcomers: Turns,
    /// Status with [`spare::REFUSAL`], whose details tell clients that nothing was done.
    pub spare_refusal: tonic::Status,
    /// Maximum number of concurrent streams on an HTTP/2 connection.
    pub streams: u32,
    /// Memory budget for requests that arrive in pieces.
    pub room: Arc<MemoryBudget>,
    /// Counters of the bytes that clients send and receive.
    pub bytes: ClientBytes,
    /// Signal that closes the connections.
    pub closing: ConnectionShutdown,
    /// Spawner for the tasks of the connections.
    pub tasks: Tasks,
    /// Networks of proxies, which name their client first (PROXY protocol).
    pub proxies: Vec<IpNetwork>,
    /// Log for connections that fail.
    pub logger: Logger,
    /// Rate limit for log lines about refused clients, because these try again and again.
    pub refusals: LogRateLimit,
}

/// Error for clients that speak plain HTTP on a port with TLS.
const PLAINTEXT_ERROR: &str = "this address speaks TLS: write https:// in the place of http://";
/// Response head that HTTP/1 clients get before [`PLAINTEXT_ERROR`].
const HTTP1_ERROR_HEAD: &str =
    "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n";
/// Maximum number of bytes that are read and discarded after [`PLAINTEXT_ERROR`] was sent.
const PLAINTEXT_DISCARD_BYTES: usize = 64 << 10;
/// Time limit for a connection that gets [`PLAINTEXT_ERROR`].
const PLAINTEXT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that calls in progress have to finish when the client's certificate is no longer valid. The client may already
/// have a new certificate, and then none of its calls fails. A write can take a second, because members whose
/// certificates are replaced reconnect as well.
const CERTIFICATE_GRACE: Duration = Duration::from_secs(2);

/// Accepts clients on this socket until its task ends or the shutdown of client connections begins.
pub async fn run(listener: TcpListener, opening: TransportSecurity, port: Arc<ListenerContext>) {
    tokio::select! {
        () = accept(listener, opening, port.connections.files(), port.tasks.clone(), port.clone()) => {}
        () = port.closing.wait_for_begin() => {}
    }
}

impl Protocol for ListenerContext {
    fn prepare(&self, socket: &TcpStream) -> io::Result<()> {
        prepare_client(socket)?;
        let keep_alive = TcpKeepalive::new().with_time(TCP_KEEP_ALIVE).with_interval(TCP_KEEP_ALIVE);
        SockRef::from(socket).set_tcp_keepalive(&keep_alive.with_retries(TCP_KEEP_ALIVE_TRIES))
    }

    fn client_limit(&self) -> Option<(&Arc<ConnectionLimit>, usize)> {
        Some((&self.connections, CONNECTION_BYTES))
    }

    fn is_proxy(&self, from: SocketAddr) -> bool {
        self.proxies.iter().any(|network| network.has(from.ip()))
    }

    async fn refuse_clear(&self, mut socket: TcpStream) {
        let told = async {
            let mut begun = [0; 4];
            socket.peek(&mut begun).await?;
            let answer = match &begun {
                b"PRI " => {
                    // Some clients show the reason only to a call that they have sent. Others send none before a response.
                    let _ = timeout(PLAINTEXT_TIMEOUT / 4, skip_to_first_call(&mut socket)).await;
                    refusal_in_http2()
                }
                _ => format!("{HTTP1_ERROR_HEAD}{PLAINTEXT_ERROR}\n").into_bytes(),
            };
            socket.write_all(&answer).await?;
            socket.shutdown().await?;
            // If unread bytes were left, the system would reset the connection, and the client would lose the response.
            let mut rest = socket.take(PLAINTEXT_DISCARD_BYTES as u64);
            tokio::io::copy(&mut rest, &mut tokio::io::sink()).await
        };
        // Errors are ignored, because the client is refused in any case.
        let _ = timeout(PLAINTEXT_TIMEOUT, told).await;
    }

    async fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) {
        let stream = match stream {
            Ok(stream) => stream,
            Err(error) => return self.report(&error, from),
        };
        let certificate = stream.certificate().cloned();
        let ended = async {
            match &certificate {
                Some(certificate) => certificate.ended().await,
                None => std::future::pending().await,
            }
        };
        let (address, is_secure) = (from.ip(), stream.is_secure());
        let account = ConnectionPlace::current().account.clone();
        let remote =
            Remote { address, is_secure, certificate: certificate.clone(), account: account.clone() };
        let closing = self.closing.for_connection();
        let mut serving = pin!(remote.serve(serve(stream, from, self, &closing)));
        tokio::select! {
            biased;
            () = account.stalled() => {
                let why = "it does not read its responses, and other clients wait for their memory";
                warn!(self.logger, "client disconnected"; "address" => %from, "because" => why);
            }
            why = ended => {
                info!(self.logger, "client disconnected"; "address" => %from, "because" => why);
                closing.begin();
                // Calls that take longer, such as watches, end with the connection.
                let _ = timeout(CERTIFICATE_GRACE, serving).await;
            }
            served = serving.as_mut() => {
                if let Err(error) = served {
                    debug!(self.logger, "client connection ended"; "address" => %from, "error" => %error);
                }
            }
        }
    }

    fn refused(&self, error: &io::Error) {
        warn!(self.logger, "cannot accept a client's connection"; "error" => %error);
    }
}

impl ListenerContext {
    /// Logs a connection that failed before it could be served.
    fn report(&self, error: &io::Error, from: SocketAddr) {
        if self.refusals.is_time_for_refusal(error, from) {
            warn!(self.logger, "a client cannot be let in"; "address" => %from, "because" => %error);
        } else {
            debug!(self.logger, "client connection did not come about"; "address" => %from, "error" => %error);
        }
    }
}

/// Reads and discards what an HTTP/2 client sends before its first HEADERS frame.
async fn skip_to_first_call(socket: &mut TcpStream) -> io::Result<()> {
    const PREFACE_BYTES: u32 = 24;
    const HEADERS: u8 = 1;

    let mut skipped = PREFACE_BYTES;
    let mut head = [0; 9];
    while head[3] != HEADERS {
        tokio::io::copy(&mut (&mut *socket).take(skipped.into()), &mut tokio::io::sink()).await?;
        socket.read_exact(&mut head).await?;
        skipped = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    }
    Ok(())
}

/// Encodes [`PLAINTEXT_ERROR`] for HTTP/2 clients: an empty SETTINGS frame, and a GOAWAY frame with the error
/// `INADEQUATE_SECURITY` that says that no stream was processed (RFC 9113, 6.8).
fn refusal_in_http2() -> Vec<u8> {
    let length = 8 + PLAINTEXT_ERROR.len() as u8;
    let (settings, kind, reason) = (b"\0\0\0\x04\0\0\0\0\0", b"\x07\0\0\0\0\0", b"\0\0\0\0\0\0\0\x0c");
    [&settings[..], &[0, 0, length], kind, reason, PLAINTEXT_ERROR.as_bytes()].concat()
}

async fn serve(
    stream: NetStream,
    from: SocketAddr,
    port: &ListenerContext,
    closing: &ConnectionShutdown,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let place = ConnectionPlace::current();
    let is_admitted = place.is_admitted();
    let services = if is_admitted {
        port.services.clone()
    } else {
        Arc::new(spare::services(&port.services, place, port.spare_refusal.clone()))
    };

    let is_http2 = stream.is_http2();
    let stream = CountedStream::new(stream, port.bytes.clone());
    if is_http2 {
        // The server sends its SETTINGS frame at once. It shows the client that its certificate was accepted.
        let socket = Socket::new(stream);
        return Ok(h2::serve(socket, &services, port.streams, &port.room, closing).await?);
    }
    let begun = tokio::select! {
        begun = timeout(PATIENCE, Socket::detect(stream)) => begun??,
        () = closing.wait_for_begin() => None,
    };
    let Some((socket, version)) = begun else { return Ok(()) };

    // A spare place lasts too briefly for a wait. A shutdown waits for the request, which has arrived.
    let busy = closing.guard();
    if is_admitted {
        port.newcomers.wait(0).await;
    }
    if version == HttpVersion::Http2 {
        drop(busy);
        return Ok(h2::serve(socket, &services, port.streams, &port.room, closing).await?);
    }

    // Bytes that are not HTTP get an HTTP/1 error in plain text, which shows clients of TLS what is wrong.
    let why = "it speaks TLS, and this address speaks clear text: write http:// in the place of https://";
    if version == HttpVersion::Tls && port.refusals.is_time_for(why, from.ip()) {
        warn!(port.logger, "a client cannot be served"; "address" => %from, "because" => why);
    }

    // A client of HTTP/1 has a connection, and so a task, for each of its open requests.
    remote::account().note_http1();
    let serving = pin!(serve_http1(socket, &services, port, closing, busy));
    match ConnectionPlace::current().turns_of_address() {
        Some(turns) => turns.run(serving).await,
        None => serving.await,
    }
}

async fn serve_http1(
    socket: Socket<CountedStream<NetStream>>,
    services: &Services,
    port: &ListenerContext,
    closing: &ConnectionShutdown,
    busy: ShutdownGuard,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (router, share) = (services.router.clone(), port.room.connection_budget(|| {}));
    let service = service_fn(move |request: Request<Incoming>| {
        router.clone().call(Metered::request(request, share.clone())).map_ok(ChargedBody::response)
    });
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(PATIENCE);
    // A spare place is free again after one response, because thousands of connections may wait for it.
    builder.keep_alive(ConnectionPlace::current().is_admitted());
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
    tokio::select! {
        // A request that has arrived is read before the shutdown can close its connection.
        biased;
        ended = connection.as_mut() => return Ok(ended?),
        () = closing.wait_for_begin() => {}
    }
    // Closes the connection at once, or after the response in progress.
    connection.as_mut().graceful_shutdown();
    Ok(ConnectionShutdown::finish(busy, connection).await?)
}
