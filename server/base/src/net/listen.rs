//! Binds listening sockets and accepts connections.

use super::connection_limit::ConnectionLimit;
use super::{NetStream, proxy};
use crate::tasks::Tasks;
use crate::tls::CertificateStore;
use socket2::{Domain, SockRef, Socket, Type};
use std::future::{Future, ready};
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// Maximum number of connections that wait to be accepted. After a restart many clients connect at once, and a client
/// that finds the queue full tries again only after a second.
const BACKLOG: i32 = 1024;
/// Number of new connections after which the other tasks run.
const ACCEPTS_PER_TURN: u64 = 8;
/// Pause after the system has failed to accept a connection, for example because it has no more file descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// Bytes that the system holds for a client beside those on the wire. They count towards a container's memory.
const UNSENT_BYTES_MAX: u32 = 64 << 10;
/// Memory that TLS adds to an idle connection, in bytes.
const TLS_BYTES: usize = 12 << 10;

/// Sets the options that the sockets of all clients have.
///
/// # Errors
/// Returns the error of the system.
pub fn prepare_client(socket: &TcpStream) -> io::Result<()> {
    // Some sandboxes lack this option, which only saves memory.
    let _ = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    socket.set_nodelay(true)
}

/// Listens on all addresses of a host and port, as [`bind_all`] describes. `reuse_port` allows other processes to use
/// the same port.
///
/// # Errors
/// Returns an error of the system if no address can be used.
pub async fn listen(authority: &str, listed: &[String], reuse_port: bool) -> io::Result<Vec<TcpListener>> {
    bind_all(authority, listed, |address| address.bind_tcp(reuse_port)).await
}

/// Binds to all addresses of a host and port; `bind` is called for each.
///
/// As in etcd, `0.0.0.0` and `[::]` each stand for IPv4 and IPv6. They keep to their own family if `listed`, the hosts
/// and ports of the whole setting, has an address of the other family with the same port.
///
/// # Errors
/// Returns an error of the system if no address can be used.
pub async fn bind_all<T>(
    authority: &str,
    listed: &[String],
    bind: impl Fn(BindAddress) -> io::Result<T>,
) -> io::Result<Vec<T>> {
    let mut all = Vec::new();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in lookup_host(authority).await? {
        let is_dual_stack = address.ip().is_unspecified() && !lists_other_family(listed, address).await;
        let given = BindAddress { address, is_dual_stack };
        let bound = if is_dual_stack && address.is_ipv4() {
            // IPv4 alone remains if the machine has no IPv6, or if the port is taken there.
            let address = (Ipv6Addr::UNSPECIFIED, address.port()).into();
            bind(BindAddress { address, is_dual_stack }).or_else(|_| bind(given))
        } else {
            bind(given)
        };
        match bound {
            Ok(socket) => all.push(socket),
            // A name may have an IPv6 address on a machine without IPv6.
            Err(error) => last = error,
        }
    }
    if all.is_empty() { Err(last) } else { Ok(all) }
}

async fn lists_other_family(listed: &[String], own: SocketAddr) -> bool {
    let is_other = |other: SocketAddr| other.port() == own.port() && other.is_ipv4() != own.is_ipv4();
    for authority in listed {
        if lookup_host(authority).await.is_ok_and(|mut addresses| addresses.any(is_other)) {
            return true;
        }
    }
    false
}

/// Address of a listening socket.
#[derive(Clone, Copy, Debug)]
pub struct BindAddress {
    /// IP address and port.
    pub address: SocketAddr,
    /// True if a socket at `[::]` serves IPv4, too.
    pub is_dual_stack: bool,
}

impl BindAddress {
    /// Creates a TCP listener. `reuse_port` allows other processes to use the same port.
    ///
    /// # Errors
    /// Returns the error of the system.
    pub fn bind_tcp(self, reuse_port: bool) -> io::Result<TcpListener> {
        let socket = self.socket(Type::STREAM)?;
        socket.set_reuse_address(true)?;
        if reuse_port {
            socket.set_reuse_port(true)?;
        }
        socket.bind(&self.address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    }

    /// Creates a UDP socket.
    ///
    /// # Errors
    /// Returns the error of the system.
    pub fn bind_udp(self) -> io::Result<UdpSocket> {
        let socket = self.socket(Type::DGRAM)?;
        socket.bind(&self.address.into())?;
        UdpSocket::from_std(socket.into())
    }

    fn socket(self, kind: Type) -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(self.address), kind, None)?;
        socket.set_nonblocking(true)?;
        if self.address.ip() == Ipv6Addr::UNSPECIFIED {
            socket.set_only_v6(!self.is_dual_stack)?;
        }
        Ok(socket)
    }
}

/// Time limit for each step before a protocol starts: the PROXY header, the first bytes, and the TLS handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
/// Interval at which the first bytes of a connection are checked.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Transport security of the connections to a socket.
#[derive(Clone, Default)]
pub enum TransportSecurity {
    /// Clear text.
    #[default]
    Clear,
    /// TLS only.
    Tls(Arc<CertificateStore>),
    /// TLS or clear text, as the first bytes of a connection show.
    Either(Arc<CertificateStore>),
}

impl TransportSecurity {
    fn certificate_store(&self) -> Option<&Arc<CertificateStore>> {
        match self {
            Self::Clear => None,
            Self::Tls(shelf) | Self::Either(shelf) => Some(shelf),
        }
    }
}

/// Protocol that is served on the connections to a socket.
pub trait Protocol: Send + Sync + 'static {
    /// Sets the socket options of a new connection.
    ///
    /// # Errors
    /// Returns the error of the system. The connection is closed then.
    fn prepare(&self, _socket: &TcpStream) -> io::Result<()> {
        Ok(())
    }

    /// Returns whether a connection comes from a proxy, which sends a PROXY header with the client's address first.
    fn is_proxy(&self, _from: SocketAddr) -> bool {
        false
    }

    /// Returns the limit for clients if it applies, and the memory of an idle connection without TLS, in bytes.
    fn client_limit(&self) -> Option<(&Arc<ConnectionLimit>, usize)> {
        None
    }

    /// Sends an error message to a client that uses clear text on a port for TLS.
    fn refuse_clear(&self, _socket: TcpStream) -> impl Future<Output = ()> + Send {
        ready(())
    }

    /// Serves a connection until it ends. Also called with the error if a connection could not be set up; its kind is
    /// `InvalidData` if the two ends are not compatible.
    fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) -> impl Future<Output = ()> + Send;

    /// Called when the system has failed to accept a connection.
    fn refused(&self, _error: &io::Error) {}
}

/// Accepts connections until its task ends, and serves each in a task of its own. Each connection holds one permit of
/// `places`; while none is left, further connections wait to be accepted.
pub async fn accept(
    listener: TcpListener,
    opening: TransportSecurity,
    places: Arc<Semaphore>,
    tasks: Tasks,
    protocol: Arc<impl Protocol>,
) {
    for count in 1_u64.. {
        if count.is_multiple_of(ACCEPTS_PER_TURN) {
            yield_now().await;
        }

        let place = places.clone().acquire_owned().await.expect("the semaphore is never closed");
        if let Some(shelf) = opening.certificate_store() {
            shelf.wait_for_turn().await;
        }
        match listener.accept().await {
            Ok((socket, mut from)) => {
                // A dual-stack socket shows an IPv4 client as `::ffff:a.b.c.d`.
                from.set_ip(from.ip().to_canonical());
                let (protocol, opening) = (protocol.clone(), opening.clone());
                tasks.spawn(async move {
                    open(socket, from, &opening, &*protocol).await;
                    drop(place);
                });
            }
            Err(error) => {
                protocol.refused(&error);
                sleep(PAUSE).await;
            }
        }
    }
}

/// Sets up an accepted connection, and serves it. The PROXY header comes first, because the limit for clients needs
/// their address.
async fn open(
    mut socket: TcpStream,
    mut from: SocketAddr,
    opening: &TransportSecurity,
    protocol: &impl Protocol,
) {
    if protocol.is_proxy(from) {
        let late = |_| Err(io::ErrorKind::TimedOut.into());
        match timeout(HANDSHAKE_TIME, proxy::client(&mut socket, from)).await.unwrap_or_else(late) {
            Ok(client) => from = client,
            Err(error) => return Box::pin(protocol.serve(Err(error), from)).await,
        }
    }

    let start = move || async move {
        // The box frees the state of the TLS handshake afterwards.
        let stream = Box::pin(secure(socket, from, opening, protocol)).await;
        protocol.serve(stream, from).await;
    };
    let tls_bytes = if opening.certificate_store().is_some() { TLS_BYTES } else { 0 };
    match protocol.client_limit() {
        Some((limit, bytes)) => limit.serve(from.ip(), bytes + tls_bytes, start).await,
        None => Box::pin(start()).await,
    }
}

async fn secure(
    socket: TcpStream,
    from: SocketAddr,
    opening: &TransportSecurity,
    protocol: &impl Protocol,
) -> io::Result<NetStream> {
    protocol.prepare(&socket)?;
    let Some(shelf) = opening.certificate_store() else { return Ok(NetStream::Clear(socket)) };
    let late = |_| io::Error::from(io::ErrorKind::TimedOut);
    if timeout(HANDSHAKE_TIME, speaks_tls(&socket)).await.map_err(late)?? {
        let (tls, certificate) = timeout(HANDSHAKE_TIME, shelf.accept(socket)).await.map_err(late)??;
        if let Some(certificate) = &certificate {
            certificate.record_use(from.ip());
        }
        return Ok(NetStream::secure(tls.into(), certificate));
    }
    if let TransportSecurity::Either(_) = opening {
        return Ok(NetStream::Clear(socket));
    }
    protocol.refuse_clear(socket).await;
    Err(io::Error::new(io::ErrorKind::InvalidData, "it speaks clear text, and this address speaks TLS"))
}

/// Detects TLS by the first bytes, which stay in the socket. A handshake begins with 0x16, 3 and a small number other
/// than zero. No text begins like that, and in the greeting of a member the third byte is zero.
async fn speaks_tls(socket: &TcpStream) -> io::Result<bool> {
    let mut begun = [0; 3];
    loop {
        let come = socket.peek(&mut begun).await?;
        match begun[..come] {
            [] => return Err(io::ErrorKind::UnexpectedEof.into()),
            [0x16] | [0x16, 3] => sleep(LOOK_EVERY).await,
            [0x16, 3, minor, ..] => return Ok(minor != 0),
            _ => return Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    #[derive(Default)]
    struct ConnectionCounter(AtomicU64);

    impl Protocol for ConnectionCounter {
        async fn serve(&self, _stream: io::Result<NetStream>, _from: SocketAddr) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[tokio::test]
    async fn other_tasks_run_within_a_flood_of_connections() {
        const FLOOD: u64 = 100;
        let listener = listen("127.0.0.1:0", &[], false).await.expect("a port").remove(0);
        let address = listener.local_addr().expect("an address");
        let _clients: Vec<_> = (0..FLOOD)
            .map(|_| std::net::TcpStream::connect(address).expect("a place in the backlog"))
            .collect();

        let counter = Arc::new(ConnectionCounter::default());
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        let places = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        tokio::spawn(accept(listener, TransportSecurity::Clear, places, tasks, counter.clone()));

        let mut seen = 0;
        while seen < FLOOD {
            yield_now().await;
            let before = std::mem::replace(&mut seen, counter.0.load(Relaxed));
            assert!(seen - before <= 2 * ACCEPTS_PER_TURN, "{} were served in a row", seen - before);
        }
    }
}
