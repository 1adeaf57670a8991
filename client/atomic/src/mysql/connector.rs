//! Opens connections to a database of MariaDB or MySQL, and remembers type and version of the server.

use super::CONTROL_SETTINGS;
use super::connections::is_away;
use super::options::MySqlOptions;
use super::role::DeclaredRole;
use super::tls::{MySqlTls, MySqlTlsMode, refusal};
use crate::error::Error;
use crate::local::mysql_server_name;
use crate::resource::Failure;
use mysql_async::{Conn, Opts, OptsBuilder, PoolConstraints, PoolOpts};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

/// MySQL error `ER_SECURE_TRANSPORT_REQUIRED`: the server has `require_secure_transport` enabled.
const TLS_REQUIRED: u16 = 3159;

/// Maximum number of connections in a pool that the driver manages.
const DRIVER_CONNECTIONS_MAX: usize = 4;

/// Major, minor and patch version.
type ServerVersion = (u16, u16, u16);

/// Opens connections to one database.
pub(super) struct MySqlConnector {
    opts: Opts,
    tls: MySqlTls,
    database: String,
    declared_role: DeclaredRole,
    /// Host, port and database.
    place: String,
    /// Name of the server according to its address. Many users write `mysql://` for MariaDB, too, so the server's own
    /// version has precedence.
    server: &'static str,
    /// Name and version of the server at the last connection.
    seen: Mutex<Option<(&'static str, ServerVersion)>>,
    /// True if the server did not support TLS when TLS was preferred.
    is_without_tls: AtomicBool,
}

impl MySqlConnector {
    /// Creates a connector for the database at this address. Does not connect yet.
    pub(super) fn new(address: &str) -> Result<Self, Error> {
        let MySqlOptions { opts, tls, database, declared_role } = MySqlOptions::read(address)?;
        let host = match opts.socket() {
            Some(path) => path.to_owned(),
            None => format!("{}:{}", opts.ip_or_hostname(), opts.tcp_port()),
        };
        Ok(Self {
            place: format!("{host}/{database}"),
            server: if address.starts_with("mariadb:") { "MariaDB" } else { "MySQL" },
            opts,
            tls,
            database,
            declared_role,
            seen: Mutex::default(),
            is_without_tls: AtomicBool::new(false),
        })
    }

    pub(super) fn database(&self) -> &str {
        &self.database
    }

    pub(super) fn declared_role(&self) -> DeclaredRole {
        self.declared_role
    }

    /// Returns type and address of the database, without user and password.
    pub(super) fn describe(&self) -> String {
        let server = self.seen().map_or(self.server, |(server, _)| server);
        format!("{server} at {}", self.place)
    }

    /// Returns whether the last connection was to MariaDB.
    pub(super) fn is_mariadb(&self) -> bool {
        self.seen().is_some_and(|(server, _)| server == "MariaDB")
    }

    /// Returns the reason why transactions are not safe on this server, if its version is too old.
    pub(super) fn version_problem(&self) -> Option<String> {
        let (server, (major, minor, _)) = self.seen()?;
        let flaw = match server {
            "MariaDB" if (major, minor) < (10, 5) => {
                "rolls prepared branches back when their connection ends. Use MariaDB 10.5 or later"
            }
            "MySQL" if major < 8 => "is too old for Oarlock. Use MySQL 8.0 or later",
            _ => return None,
        };
        Some(format!("{server} {major}.{minor} {flaw}"))
    }

    /// Converts an error of this database into a failure.
    pub(super) fn failure(&self, error: &mysql_async::Error) -> Failure {
        let resource = self.describe();
        match error {
            mysql_async::Error::Server(said) if !is_away(error) => {
                Failure::Refused { resource, reason: format!("{} ({})", said.message, said.code) }
            }
            error => {
                let reason = refusal(error).map_or_else(|| error.to_string(), |why| format!("TLS: {why}"));
                Failure::Unreachable { resource, reason }
            }
        }
    }

    /// Opens a connection. Uses TLS if the address demands it, or if TLS is only preferred and the server supports it.
    pub(super) async fn connect(&self) -> Result<Conn, mysql_async::Error> {
        let connected = match self.tls.mode() {
            MySqlTlsMode::Disabled => Conn::new(self.opts.clone()).await,
            MySqlTlsMode::Preferred if self.is_without_tls.load(Relaxed) => self.connect_plainly().await,
            MySqlTlsMode::Preferred => match Conn::new(self.tls.secure(&self.opts)).await {
                Err(error) if refusal(&error).is_some() => {
                    self.is_without_tls.store(true, Relaxed);
                    self.connect_plainly().await
                }
                connected => connected,
            },
            MySqlTlsMode::Required | MySqlTlsMode::VerifyCa | MySqlTlsMode::VerifyIdentity => {
                Conn::new(self.tls.secure(&self.opts)).await
            }
        }?;
        let seen = (mysql_server_name(&connected), connected.server_version());
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = Some(seen);
        Ok(connected)
    }

    pub(super) fn driver_pool(&self) -> mysql_async::Pool {
        let few = PoolConstraints::new(0, DRIVER_CONNECTIONS_MAX).expect("the first is not larger");
        let opts = match self.tls.mode() {
            MySqlTlsMode::Disabled | MySqlTlsMode::Preferred => self.opts.clone(),
            MySqlTlsMode::Required | MySqlTlsMode::VerifyCa | MySqlTlsMode::VerifyIdentity => {
                self.tls.secure(&self.opts)
            }
        };
        let opts = with_control_settings(opts).pool_opts(PoolOpts::default().with_constraints(few));
        mysql_async::Pool::new(opts)
    }

    async fn connect_plainly(&self) -> Result<Conn, mysql_async::Error> {
        let connected = Conn::new(self.opts.clone()).await;
        if let Err(mysql_async::Error::Server(said)) = &connected
            && said.code == TLS_REQUIRED
        {
            // The server supports TLS now.
            self.is_without_tls.store(false, Relaxed);
        }
        connected
    }

    fn seen(&self) -> Option<(&'static str, ServerVersion)> {
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the settings of Oarlock's own connections. The driver applies them again after each reset of a connection.
pub(crate) fn with_control_settings(opts: Opts) -> OptsBuilder {
    let mut statements = opts.setup().to_vec();
    statements.push(CONTROL_SETTINGS.to_owned());
    OptsBuilder::from_opts(opts).setup(statements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_lose_prepared_branches_are_refused_by_name() {
        let flaw = |server, version| {
            let shop = MySqlConnector::new("mysql://db1/shop").unwrap();
            *shop.seen.lock().unwrap() = Some((server, version));
            shop.version_problem().unwrap_or_default()
        };
        assert!(flaw("MariaDB", (10, 4, 34)).starts_with("MariaDB 10.4 rolls prepared branches back"));
        assert!(flaw("MySQL", (5, 7, 44)).contains("MySQL 5.7 is too old"));
        for (server, version) in [("MariaDB", (10, 5, 0)), ("MariaDB", (11, 4, 2)), ("MySQL", (8, 0, 30))] {
            assert_eq!(flaw(server, version), "", "{server} {version:?}");
        }
    }
}
