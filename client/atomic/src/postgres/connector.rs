//! Opens connections to the primary of a PostgreSQL database, with TLS if its address or the server demands it.
//!
//! ```no_run
//! use oarlock_atomic::postgres::PostgresConnector;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let bank = PostgresConnector::new("postgres://shop@db1,db2/bank?sslmode=verify-full&sslrootcert=/etc/bank.crt")?;
//! let (client, connection) = bank.connect().await?;
//! tokio::spawn(connection);
//! client.execute("UPDATE account SET cents = 0", &[]).await?;
//! # Ok(())
//! # }
//! ```

use super::failure::failure;
use super::options::{AddressOptions, Encryption};
use crate::connect::invalid;
use crate::error::Error;
use crate::resource::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use oarlock_tls::{Tls, TlsError};
use rand::seq::SliceRandom;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::config::{Host, LoadBalanceHosts, SslMode, TargetSessionAttrs};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, SimpleQueryMessage, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Timeout for opening a connection, unless the address contains another one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the next host is tried beside one that is silent. Callers may give up before [`CONNECT_TIMEOUT`].
const HEAD_START: Duration = Duration::from_secs(1);
/// Query whether the server is a replica, and whether the setting of [`READ_ONLY`] has reached the server.
const ABOUT_SERVER: &str = "SELECT pg_is_in_recovery(), current_setting('default_transaction_read_only')";
/// Connection option that makes transactions read-only by default. Unlike a `SET` statement, it is restored by `RESET
/// ALL`, and a connection pool never passes it on to other clients.
pub(super) const READ_ONLY: &str = "-c default_transaction_read_only=on";
/// Error code for a client that the server's `pg_hba.conf` admits only with TLS, or only without.
const NOT_ADMITTED: &str = "28000";

/// Task that drives a connection. Await it in a separate task.
pub type PostgresConnection =
    tokio_postgres::Connection<Socket, <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream>;

/// Opens connections to a PostgreSQL database, with the options that PostgreSQL addresses usually have. Clones are
/// cheap.
#[derive(Clone)]
pub struct PostgresConnector {
    address: Arc<str>,
    /// Hosts, in the order of the address.
    servers: Arc<[PostgresHost]>,
    is_shuffled: bool,
    encryption: Encryption,
    tls: Tls,
}

struct PostgresHost {
    /// Host and port.
    name: String,
    config: Config,
    /// True if a connection pool has refused connection options.
    refuses_options: AtomicBool,
}

/// Open connection, with properties of its server.
pub(super) struct OpenedConnection {
    pub(super) client: Client,
    pub(super) connection: PostgresConnection,
    /// Host and port that answered.
    pub(super) server: String,
    pub(super) is_replica: bool,
    /// True if a connection pool such as pgbouncer is in between, and may lend the server's connection to other
    /// clients. Then no setting may stay on the connection.
    pub(super) is_shared: bool,
}

/// Reason why connecting to a server has failed.
enum NotConnected {
    Driver(tokio_postgres::Error),
    /// A file with certificates cannot be used.
    Files(TlsError),
    /// The server closed the connection without a message.
    Closed,
}

impl PostgresConnector {
    /// Creates a connector for the database at this address, which is a URL or in libpq's key/value form. Does not
    /// connect yet.
    ///
    /// If there are several hosts, the first primary that answers is used. TLS follows `sslmode`, `sslrootcert`, `sslcert`, `sslkey`
    /// and `sslcrl`, which have libpq's meanings and defaults, with one exception: `verify-full` without `sslrootcert`
    /// trusts the CAs that the operating system trusts.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is wrong, or if its password or a certificate cannot be read.
    pub fn new(address: &str) -> Result<Self, Error> {
        let AddressOptions { config, encryption, tls } = AddressOptions::read(address)?;
        let names = server_names(&config)?;
        let Some(database) = config.get_dbname() else {
            return Err(invalid(format!(
                "the address of PostgreSQL at {} names no database",
                names.join(",")
            )));
        };
        let address = format!("PostgreSQL at {}/{database}", names.join(","));
        let server = |(index, name)| PostgresHost {
            name,
            config: config_for_server(&config, index),
            refuses_options: AtomicBool::new(false),
        };
        Ok(Self {
            address: address.into(),
            servers: names.into_iter().enumerate().map(server).collect(),
            is_shuffled: config.get_load_balance_hosts() == LoadBalanceHosts::Random,
            encryption,
            tls,
        })
    }

    /// Returns type and address of the database, without user and password.
    pub fn describe(&self) -> &str {
        &self.address
    }

    /// Returns the user, if the address names one.
    pub fn user(&self) -> Option<&str> {
        self.servers.first()?.config.get_user()
    }

    /// Connects to the first host that accepts writes. The client works only while the returned connection is awaited
    /// in another task.
    ///
    /// # Errors
    /// [`Failure`] if no host is a reachable primary, or if the host refuses the user.
    pub async fn connect(&self) -> Result<(Client, PostgresConnection), Failure> {
        let OpenedConnection { client, connection, .. } = self.open(None, false).await?;
        Ok((client, connection))
    }

    /// Connects like [`connect`](Self::connect), but to a replica if no primary is reachable. Also returns whether it
    /// is a replica.
    pub(crate) async fn connect_to_any(&self) -> Result<(Client, PostgresConnection, bool), Failure> {
        let OpenedConnection { client, connection, is_replica, .. } = self.open(None, true).await?;
        Ok((client, connection, is_replica))
    }

    /// Returns whether the address names more than one host.
    pub(crate) fn has_several_hosts(&self) -> bool {
        self.servers.len() > 1
    }

    /// Returns each host of the address with its port, and a connector for it.
    pub(crate) fn of_each_host(&self) -> Vec<(String, Self)> {
        let of_host = |host: &PostgresHost| Self {
            address: format!("PostgreSQL at {}", host.name).into(),
            servers: Arc::new([PostgresHost {
                name: host.name.clone(),
                config: host.config.clone(),
                refuses_options: AtomicBool::new(false),
            }]),
            ..self.clone()
        };
        self.servers.iter().map(|host| (host.name.clone(), of_host(host))).collect()
    }

    /// Connects like [`connect`](Self::connect), with additional connection options. With `accepts_replica`, connects
    /// to a replica if no primary is reachable.
    pub(super) async fn open(
        &self,
        options: Option<&str>,
        accepts_replica: bool,
    ) -> Result<OpenedConnection, Failure> {
        let mut servers: Vec<&PostgresHost> = self.servers.iter().collect();
        if self.is_shuffled {
            servers.shuffle(&mut rand::rng());
        }
        let (mut replica, mut reasons, mut refused) = (None, Vec::new(), false);
        let (mut untried, mut attempts) = (servers.into_iter(), FuturesUnordered::new());
        loop {
            attempts.extend(untried.next().map(|server| self.open_in_time(server, options)));
            let Ok(attempt) = timeout(HEAD_START, attempts.next()).await else { continue };
            let Some((server, opened)) = attempt else { break };
            match opened {
                Ok(opened) if !opened.is_replica => return Ok(opened),
                Ok(opened) => {
                    reasons.push(format!("{} is a replica", server.name));
                    replica.get_or_insert(opened);
                }
                Err(Failure::Refused { reason, .. }) => {
                    refused = true;
                    reasons.push(self.with_server_name(server, reason));
                }
                Err(Failure::Unreachable { reason, .. }) => {
                    reasons.push(self.with_server_name(server, reason))
                }
            }
        }
        if let Some(replica) = replica.filter(|_| accepts_replica) {
            return Ok(replica);
        }
        let (resource, reason) = (self.address.to_string(), reasons.join("; "));
        Err(match refused {
            true => Failure::Refused { resource, reason },
            false => Failure::Unreachable { resource, reason },
        })
    }

    /// Adds the server's name to an error message, unless the address has only one host.
    fn with_server_name(&self, server: &PostgresHost, reason: String) -> String {
        if self.servers.len() == 1 { reason } else { format!("{}: {reason}", server.name) }
    }

    /// Connects to a host, and returns it with the result. One of several hosts must also finish the login in time,
    /// because the kernel of a server that hangs still accepts connections.
    async fn open_in_time<'a>(
        &self,
        server: &'a PostgresHost,
        options: Option<&str>,
    ) -> (&'a PostgresHost, Result<OpenedConnection, Failure>) {
        let opening = self.open_at(server, options);
        if !self.has_several_hosts() {
            return (server, opening.await);
        }
        let limit = server.config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        let late = |_| Failure::Unreachable {
            resource: self.address.to_string(),
            reason: format!("no login within {limit:?}"),
        };
        (server, timeout(limit, opening).await.map_err(late).flatten())
    }

    async fn open_at(
        &self,
        server: &PostgresHost,
        options: Option<&str>,
    ) -> Result<OpenedConnection, Failure> {
        let mut opened = None;
        if let Some(options) = options.filter(|_| !server.refuses_options.load(Relaxed)) {
            let mut config = server.config.clone();
            let own = config.get_options().map_or_else(String::new, |own| format!("{own} "));
            config.options(format!("{own}{options}"));
            opened = match self.open_with(server, &config).await {
                Err(NotConnected::Driver(error)) if refuses_options(&error) => {
                    server.refuses_options.store(true, Relaxed);
                    None
                }
                opened => Some(opened),
            };
        }
        let opened = match opened {
            Some(opened) => opened,
            None => self.open_with(server, &server.config).await.map(|mut opened| {
                // A PostgreSQL server never refuses these options, so there is a connection pool in between.
                opened.is_shared = options.is_some();
                opened
            }),
        };
        opened.map_err(|reason| {
            let away = |reason| Failure::Unreachable { resource: self.address.to_string(), reason };
            match reason {
                NotConnected::Driver(error) => failure(&self.address, &error),
                NotConnected::Files(error) => away(format!("TLS: {error}")),
                NotConnected::Closed => away("it closed the connection".to_owned()),
            }
        })
    }

    async fn open_with(
        &self,
        server: &PostgresHost,
        config: &Config,
    ) -> Result<OpenedConnection, NotConnected> {
        let (client, mut connection) = self.secure(config).await?;
        let about = tokio::select! {
            about = client.simple_query(ABOUT_SERVER) => about.map_err(NotConnected::Driver)?,
            ended = &mut connection => {
                return Err(ended.err().map_or(NotConnected::Closed, NotConnected::Driver));
            }
        };
        let row = about.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some((row.get(0) == Some("t"), row.get(1) == Some("on"))),
            _ => None,
        });
        let (is_replica, is_read_only) = row.unwrap_or_default();
        let is_asked = config.get_options().is_some_and(|options| options.ends_with(READ_ONLY));
        // If the option has no effect, there is a connection pool in between.
        let is_shared = is_asked && !is_read_only;
        Ok(OpenedConnection { client, connection, server: server.name.clone(), is_replica, is_shared })
    }

    /// Connects with or without TLS, according to `sslmode`.
    async fn secure(&self, config: &Config) -> Result<(Client, PostgresConnection), NotConnected> {
        let (first, second) = match self.encryption {
            // As in libpq, the modes do not apply to Unix sockets.
            _ if matches!(config.get_hosts(), [Host::Unix(_)]) => (SslMode::Disable, None),
            Encryption::Disable => (SslMode::Disable, None),
            Encryption::Allow => (SslMode::Disable, Some(SslMode::Require)),
            Encryption::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            Encryption::Require => (SslMode::Require, None),
        };
        match (self.once(config, first).await, second) {
            // If both attempts fail, the first error is more useful, because it is about the preferred way.
            (Err(reason), Some(second)) if reason.depends_on_tls() => {
                self.once(config, second).await.map_err(|_| reason)
            }
            (connected, _) => connected,
        }
    }

    async fn once(
        &self,
        config: &Config,
        mode: SslMode,
    ) -> Result<(Client, PostgresConnection), NotConnected> {
        let mut config = config.clone();
        config.ssl_mode(mode);
        let tls = match mode {
            // TLS files are not needed then, and may be missing.
            SslMode::Disable => Tls::new().without_verification().client_config(),
            _ => self.tls.client_config(),
        };
        let tls = MakeRustlsConnect::new((*tls.map_err(NotConnected::Files)?).clone());
        config.connect(tls).await.map_err(NotConnected::Driver)
    }
}

impl NotConnected {
    /// Returns whether a connection that failed without TLS may succeed with TLS, or the other way round.
    fn depends_on_tls(&self) -> bool {
        match self {
            Self::Driver(error) => match error.code() {
                Some(code) => code.code() == NOT_ADMITTED,
                None => error.to_string().contains("TLS"),
            },
            Self::Files(_) => true,
            Self::Closed => false,
        }
    }
}

/// Returns whether a connection pool has refused the options with which a connection begins. In pgbouncer they are
/// called startup parameters.
fn refuses_options(error: &tokio_postgres::Error) -> bool {
    let said = error.as_db_error().map(|said| said.message().to_lowercase()).unwrap_or_default();
    said.contains("startup parameter") || said.contains("command-line options")
}

/// Returns host and port of each server.
fn server_names(config: &Config) -> Result<Vec<String>, Error> {
    let hosts: Vec<String> = match (config.get_hosts(), config.get_hostaddrs()) {
        ([], []) => return Err(invalid("the address of PostgreSQL names no host")),
        ([], addresses) => addresses.iter().map(ToString::to_string).collect(),
        (hosts, _) => hosts.iter().map(shown).collect(),
    };
    let ports = config.get_ports();
    let is_each = [0, 1, hosts.len()].contains(&ports.len());
    let addresses = config.get_hostaddrs().len();
    if !is_each || ![0, hosts.len()].contains(&addresses) {
        return Err(invalid("the address of PostgreSQL has not as many ports, or hostaddr, as hosts"));
    }
    Ok(hosts.iter().enumerate().map(|(index, host)| format!("{host}:{}", port(config, index))).collect())
}

fn shown(host: &Host) -> String {
    match host {
        Host::Tcp(name) => name.clone(),
        Host::Unix(path) => path.display().to_string(),
    }
}

/// Returns the port of a host. A single port applies to all hosts.
fn port(config: &Config, index: usize) -> u16 {
    let ports = config.get_ports();
    ports.get(index).or(ports.first()).copied().unwrap_or(5432)
}

/// Copies the settings of the address for one of its servers. This is necessary because the driver has no function to
/// remove hosts.
fn config_for_server(all: &Config, index: usize) -> Config {
    let mut config = Config::new();
    match (all.get_hosts().get(index), all.get_hostaddrs().get(index)) {
        (Some(Host::Tcp(name)), _) => drop(config.host(name)),
        (Some(Host::Unix(path)), _) => drop(config.host_path(path)),
        // A certificate can also be issued for an IP address.
        (None, Some(address)) => drop(config.host(address.to_string())),
        (None, None) => {}
    }
    if let Some(address) = all.get_hostaddrs().get(index) {
        config.hostaddr(*address);
    }
    config.port(port(all, index));
    if let Some(user) = all.get_user() {
        config.user(user);
    }
    if let Some(password) = all.get_password() {
        config.password(password);
    }
    if let Some(database) = all.get_dbname() {
        config.dbname(database);
    }
    if let Some(options) = all.get_options() {
        config.options(options);
    }
    if let Some(name) = all.get_application_name() {
        config.application_name(name);
    }
    if let Some(timeout) = all.get_tcp_user_timeout() {
        config.tcp_user_timeout(*timeout);
    }
    if let Some(interval) = all.get_keepalives_interval() {
        config.keepalives_interval(interval);
    }
    if let Some(retries) = all.get_keepalives_retries() {
        config.keepalives_retries(retries);
    }
    config.keepalives(all.get_keepalives()).keepalives_idle(all.get_keepalives_idle());
    config.connect_timeout(all.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT));
    config.ssl_negotiation(all.get_ssl_negotiation()).channel_binding(all.get_channel_binding());
    // The connector itself checks for a primary, because the driver would mistake a primary whose transactions are
    // read-only by default for a replica.
    config.target_session_attrs(TargetSessionAttrs::Any).load_balance_hosts(all.get_load_balance_hosts());
    config
}
