//! Listeners for ZooKeeper's clients, and what their connections share.

use crate::connection::ConnectionReport;
use crate::four_letter::LIST_WORDS;
use crate::kerberos::KerberosAcceptor;
use crate::shared_answer::SharedAnswer;
use crate::socket;
use oarlock_base::config::{IpNetwork, ZooKeeperSettings};
use oarlock_base::net::NetStream;
use oarlock_base::net::connection_limit::{ConnectionLimit, ConnectionPlace};
use oarlock_base::net::listen::{Protocol, TransportSecurity, accept, prepare_client};
use oarlock_base::net::remote::Remote;
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::observe::zookeeper::{ZooKeeperCounts, ZooKeeperTraffic};
use oarlock_base::tasks::Tasks;
use oarlock_base::turns::Turns;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::shell::handle::Handle;
use slog::{Logger, warn};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

/// Memory of an idle connection with its session and a few watches, in bytes.
const CONNECTION_BYTES: usize = 12 << 10;

/// Everything that the ports need from the member.
pub struct ZooKeeperPortSetup {
    /// Access to the member.
    pub handle: Handle,
    /// Settings of the ports.
    pub settings: ZooKeeperSettings,
    /// Checker of Kerberos logins, if the settings have a keytab.
    pub kerberos: Option<Arc<KerberosAcceptor>>,
    /// Data directory, which `conf` shows.
    pub data_dir: PathBuf,
    /// Counters for metrics and findings.
    pub counts: Arc<ZooKeeperCounts>,
    /// Limit on the connections.
    pub connections: Arc<ConnectionLimit>,
    /// Signal that closes the connections.
    pub closing: ConnectionShutdown,
    /// Spawner for the tasks of the connections.
    pub tasks: Tasks,
    /// Networks of proxies, which name their client first (PROXY protocol).
    pub proxies: Vec<IpNetwork>,
    /// Log for connections that fail.
    pub logger: Logger,
}

/// An open connection, as the four-letter words show it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListedConnection {
    pub(crate) from: SocketAddr,
    pub(crate) opened_ms: u64,
    pub(crate) report: ConnectionReport,
    pub(crate) traffic: ZooKeeperTraffic,
}

/// The ports of a member that speak ZooKeeper's protocol.
pub struct ZooKeeperPort {
    pub(crate) setup: ZooKeeperPortSetup,
    pub(crate) settings: Arc<ZooKeeperSettings>,
    /// Start of the connections' clock.
    pub(crate) started: Instant,
    pub(crate) warnings: LogRateLimit,
    pub(crate) failed_logins: AtomicU64,
    /// Turns of the connections that send or receive much.
    bulk_turns: Turns,
    /// Answers to the four-letter words that list connections, sessions or watches.
    pub(crate) list_answers: BTreeMap<&'static str, SharedAnswer>,
    connections: Mutex<BTreeMap<u64, Arc<Mutex<ListedConnection>>>>,
}

impl ZooKeeperPort {
    /// Waits until a connection may decode or encode these many bytes. It serves no pings meanwhile, so the wait is limited.
    pub(crate) async fn wait_for_bulk_turn(&self, bytes: usize) {
        const WAIT_MAX: std::time::Duration = std::time::Duration::from_millis(500);
        let _ = tokio::time::timeout(WAIT_MAX, self.bulk_turns.wait(bytes)).await;
    }

    /// Prepares to serve clients.
    pub fn new(setup: ZooKeeperPortSetup) -> Arc<Self> {
        Arc::new(Self {
            settings: Arc::new(setup.settings.clone()),
            setup,
            started: Instant::now(),
            warnings: LogRateLimit::default(),
            failed_logins: AtomicU64::new(0),
            bulk_turns: Turns::default(),
            list_answers: LIST_WORDS.map(|word| (word, SharedAnswer::default())).into(),
            connections: Mutex::default(),
        })
    }

    /// Accepts clients on a socket until the shutdown of client connections begins.
    pub async fn run(self: Arc<Self>, listener: TcpListener, security: TransportSecurity) {
        let ZooKeeperPortSetup { connections, tasks, closing, .. } = &self.setup;
        tokio::select! {
            () = accept(listener, security, connections.files(), tasks.clone(), self.clone()) => {}
            () = closing.wait_for_begin() => {}
        }
    }

    /// Microseconds on the connections' clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Adds a connection to the list, and returns its entry.
    pub(crate) fn list(&self, id: u64, from: SocketAddr) -> Arc<Mutex<ListedConnection>> {
        let report = ConnectionReport::default();
        let listed =
            ListedConnection { from, opened_ms: now_ms(), report, traffic: ZooKeeperTraffic::default() };
        let listed = Arc::new(Mutex::new(listed));
        let mut connections = lock(&self.connections);
        connections.insert(id, listed.clone());
        self.setup.counts.set_connections(connections.len());
        listed
    }

    /// Removes a connection from the list.
    pub(crate) fn unlist(&self, id: u64) {
        let mut connections = lock(&self.connections);
        connections.remove(&id);
        self.setup.counts.set_connections(connections.len());
    }

    /// Returns the open connections, oldest first.
    pub(crate) fn connections(&self) -> Vec<ListedConnection> {
        lock(&self.connections).values().map(|listed| *lock(listed)).collect()
    }
}

/// Locks a mutex of this crate.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds the lock")
}

impl Protocol for ZooKeeperPort {
    fn prepare(&self, socket: &TcpStream) -> io::Result<()> {
        prepare_client(socket)
    }

    fn client_limit(&self) -> Option<(&Arc<ConnectionLimit>, usize)> {
        Some((&self.setup.connections, CONNECTION_BYTES))
    }

    fn is_proxy(&self, from: SocketAddr) -> bool {
        self.setup.proxies.iter().any(|network| network.has(from.ip()))
    }

    async fn serve(&self, stream: io::Result<NetStream>, from: SocketAddr) {
        match stream {
            Ok(stream) => {
                let certificate = stream.certificate().cloned();
                let account = ConnectionPlace::current().account.clone();
                let remote =
                    Remote { address: from.ip(), is_secure: stream.is_secure(), certificate, account };
                remote.serve(socket::serve(self, stream, from)).await;
            }
            Err(error) if self.warnings.is_time_for_refusal(&error, from) => {
                warn!(self.setup.logger, "refused a ZooKeeper client"; "address" => %from, "because" => %error);
            }
            Err(_) => {}
        }
    }

    fn refused(&self, error: &io::Error) {
        warn!(self.setup.logger, "cannot accept a ZooKeeper client's connection"; "error" => %error);
    }
}
