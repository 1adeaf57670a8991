//! UDP and TCP sockets of the DNS server.

use super::datagrams::Datagrams;
use super::reply::DnsTransport;
use super::responder::{DnsOutcome, DnsResponder};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use oarlock_base::net::NetStream;
use oarlock_base::net::listen::{BindAddress, Protocol, TransportSecurity, accept, bind_all};
use oarlock_base::tasks::Tasks;
use oarlock_base::turns::Turns;
use slog::{Logger, debug};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

/// Largest size of a query in bytes.
const QUERY_BYTES_MAX: usize = 4096;
/// Timeout for the next query on a TCP connection, and for sending a reply.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pause after receiving failed.
const PAUSE: Duration = Duration::from_millis(100);

/// UDP and TCP sockets with the same address and port.
pub struct Sockets {
    udp: Datagrams,
    tcp: TcpListener,
}

impl Sockets {
    /// Binds sockets for all addresses of a host and port, as [`bind_all`] describes.
    ///
    /// # Errors
    /// The system refuses a socket.
    pub async fn bind(authority: &str, listed: &[String]) -> io::Result<Vec<Self>> {
        bind_all(authority, listed, Self::bind_one).await
    }

    fn bind_one(address: BindAddress) -> io::Result<Self> {
        let udp = address.bind_udp()?;
        let tcp = BindAddress { address: udp.local_addr()?, ..address }.bind_tcp(false)?;
        Ok(Self { udp: Datagrams::new(udp)?, tcp })
    }

    /// The sockets' address.
    pub fn address(&self) -> Option<SocketAddr> {
        self.udp.local_addr().ok()
    }

    /// Answers queries until the tasks are stopped.
    pub fn serve(self, desk: &Arc<DnsResponder>, tasks: &Tasks, logger: &Logger) {
        desk.begin();
        tasks.spawn(datagrams(self.udp, desk.clone()));
        let places = desk.connections().clone();
        let queries =
            Arc::new(Queries { desk: desk.clone(), turns: Turns::default(), logger: logger.clone() });
        tasks.spawn(accept(self.tcp, TransportSecurity::Clear, places, tasks.clone(), queries));
    }
}

async fn datagrams(socket: Datagrams, desk: Arc<DnsResponder>) {
    let mut buffer = [0; QUERY_BYTES_MAX];
    // Queries for leaders wait here, so that they do not hold up others.
    let mut waiting = FuturesUnordered::new();
    loop {
        let (reply, way) = tokio::select! {
            Some(answered) = waiting.next(), if !waiting.is_empty() => answered,
            received = socket.receive(&mut buffer) => {
                let Ok((length, way)) = received else {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                };
                match desk.answer(&buffer[..length], way.from.ip().to_canonical(), DnsTransport::Udp) {
                    DnsOutcome::Ready(reply) => (reply, way),
                    DnsOutcome::AfterRead(reply) => {
                        waiting.push(reply.map(move |reply| (reply, way)));
                        continue;
                    }
                }
            }
        };
        if let Some(reply) = reply {
            // An error can be ignored: clients without a reply ask again.
            let _ = socket.answer(&reply, &way);
        }
    }
}

/// Serves TCP connections.
struct Queries {
    desk: Arc<DnsResponder>,
    /// Turns of the connections. Each may send dozens of queries at once, and a large answer takes long to build.
    turns: Turns,
    logger: Logger,
}

impl Protocol for Queries {
    async fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) {
        if let Err(error) = self.turns.run(pin!(connection(stream, from.ip(), &self.desk))).await {
            debug!(self.logger, "connection of DNS ended"; "from" => %from, "error" => %error);
        }
    }
}

/// Answers the queries of a TCP connection one after the other. The length of a message precedes it.
async fn connection(stream: io::Result<NetStream>, from: IpAddr, desk: &Arc<DnsResponder>) -> io::Result<()> {
    let Some(_share) = desk.shares.admit(from, desk.connections().available_permits()) else {
        return Err(io::Error::other("this address has too many connections"));
    };

    let mut stream = stream?;
    let mut buffer = [0; QUERY_BYTES_MAX];
    loop {
        let length = match timeout(PATIENCE, stream.read_u16()).await? {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            length => usize::from(length?),
        };
        let Some(query) = buffer.get_mut(..length) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the query is too long"));
        };
        timeout(PATIENCE, stream.read_exact(query)).await??;
        let reply = match desk.answer(query, from, DnsTransport::Tcp) {
            DnsOutcome::Ready(reply) => reply,
            DnsOutcome::AfterRead(reply) => reply.await,
        };
        let Some(reply) = reply else { return Ok(()) };
        let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
        let framed = [&length.to_be_bytes()[..], &reply].concat();
        timeout(PATIENCE, stream.write_all(&framed)).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::cache::{Cache, CacheSource};
    use crate::discovery::dns::zone::Zone;
    use oarlock_base::config::{Config, Settings};
    use oarlock_base::observe::discovery::DiscoveryCounts;
    use oarlock_node::shell::handle::{Handle, LocalMember};
    use oarlock_node::shell::mailbox::MailboxLimits;
    use tokio::net::UdpSocket;

    #[tokio::test]
    async fn connections_to_all_addresses_share_one_limit() {
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        let (counts, logger) = (DiscoveryCounts::default(), Logger::root(slog::Discard, slog::o!()));
        let cache = Cache::new(CacheSource {
            handle: handle.clone(),
            tasks: tasks.clone(),
            counts: counts.clone(),
            bytes_max: usize::MAX,
            logger: logger.clone(),
        });
        let dns = Config::from_settings(Settings::default(), |_| false).expect("defaults are good").dns;
        let desk = DnsResponder::new(Zone::new(dns, Vec::new()), cache, handle, false, counts);
        let all = desk.connections().available_permits();
        for _ in 0..2 {
            let udp = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
            let tcp = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            Sockets { udp: Datagrams::new(udp).expect("IPv4"), tcp }.serve(&desk, &tasks, &logger);
        }
        // Each address takes a permit for its next connection.
        let both = async || desk.connections().available_permits() + 2 <= all;
        oarlock_wait::eventually("both addresses take permits of the same limit", both).await;
    }
}
