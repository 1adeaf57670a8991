//! MariaDB and MySQL as participants in transactions, by `XA`.
//!
//! ```no_run
//! use oarlock_atomic::mysql::MySql;
//! use oarlock_atomic::Coordinator;
//!
//! # async fn example(session: &oarlock_client::Session) -> Result<(), Box<dyn std::error::Error>> {
//! let shop = MySql::new("mariadb://shop@db2/shop?password_file=/run/secrets/shop")?;
//! let coordinator = Coordinator::new(session, "/atomic/shop").resource("shop", shop).start().await?;
//!
//! let tx = coordinator.begin();
//! let shop = tx.branch::<MySql>("shop").await?;
//! shop.exec_drop("INSERT INTO paid VALUES (?)", (7,)).await?;
//! tx.commit().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Failure model
//! On MariaDB a prepared branch belongs to its connection while that is open: other connections see the branch and
//! cannot finish it. So the connection is kept until the decision, and the branch is finished through it. If the owner
//! dies or is suspended, the server closes the connection after [`silence`](MySql::silence), and any other connection
//! can finish the branch.
//!
//! MySQL detaches a branch from its connection when it is prepared, so any connection can finish it at once.
//!
//! Files in reading order: `work` (a branch until its vote), `finish` (the decision and the evidence), `check`,
//! `connections`, `connector`, `options` (parses addresses), `role` (recognizes replicas), `tls`.

mod check;
mod connections;
mod connector;
mod finish;
mod options;
mod role;
mod tls;
mod work;

pub(crate) use connector::with_control_settings;
pub(crate) use role::{DeclaredRole, MySqlRole};
pub use work::{Connection, Work};

use crate::error::Error;
use crate::id::{BranchName, Domain};
use crate::resource::{
    Branch, Database, Decision, Evidence, Failure, Finished, OtherPrepared, Problem, Receipt, Resource,
    Wanted,
};
use crate::sql::{RECEIPTS, hex};
use async_trait::async_trait;
use bytes::Bytes;
use connections::{MySqlDriver, MySqlLease, MySqlPool, PreparedConnections};
use connector::MySqlConnector;
use mysql_async::prelude::Queryable;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Maximum number of connections for deciding, listing and receipts. The work in branches has its own pool.
const CONTROL_CONNECTIONS_MAX: usize = 16;
/// Settings of Oarlock's own connections. If `autocommit` is off in the server's configuration, the first query would
/// open a transaction that never ends. In a time zone with daylight saving time, the server's clock is ambiguous for an
/// hour each autumn. The driver's character set can lack the characters of four bytes, which would be read as `?`.
const CONTROL_SETTINGS: &str = "SET NAMES utf8mb4, SESSION autocommit = 1, time_zone = '+00:00'";
/// Query whether the server is read-only. Newer versions return `OFF`, others 0.
const IS_READ_ONLY: &str = "SELECT concat(@@global.read_only) NOT IN ('0', 'OFF')";
/// Interval between two looks at the replication status, which costs more than a look at `read_only`.
const ROLE_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Error codes for a missing privilege on a table or a database.
const NOT_GRANTED: [u16; 2] = [1142, 1044];
/// Maximum number of receipts that one statement looks for or removes.
const BATCH: usize = 1000;

/// MariaDB or MySQL database. Clones share their connections.
#[derive(Clone)]
pub struct MySql {
    connector: Arc<MySqlConnector>,
    /// Name of the database, quoted.
    schema: Arc<str>,
    /// Name of the receipts' table with its database, because applications may change the current database.
    receipts: Arc<str>,
    /// Connections for applications.
    work: Arc<MySqlPool>,
    prepared: Arc<PreparedConnections>,
    /// Connections for decisions, lists and receipts. Applications never get them.
    control: Arc<MySqlPool>,
    /// Last time at which the replication status showed no replica.
    role_checked: Arc<Mutex<Option<Instant>>>,
    silence: Duration,
}

impl MySql {
    /// Creates a participant for the database at this address. Does not connect yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is wrong, or if its password cannot be read.
    pub fn new(url: &str) -> Result<Self, Error> {
        let connector = Arc::new(MySqlConnector::new(url)?);
        let pool = |setup, connections_max| {
            MySqlPool::new(MySqlDriver { connector: connector.clone(), setup }, connections_max)
        };
        let schema = format!("`{}`", connector.database().replace('`', "``"));
        Ok(Self {
            receipts: format!("{schema}.{RECEIPTS}").into(),
            schema: schema.into(),
            work: pool("", usize::MAX),
            prepared: Arc::default(),
            control: pool(CONTROL_SETTINGS, CONTROL_CONNECTIONS_MAX),
            connector,
            role_checked: Arc::default(),
            silence: Duration::from_secs(5),
        })
    }

    /// Sets how long a branch's connection may be idle before the server closes it. Default: 5 s, in whole seconds.
    /// With a shorter time, slow work in another database may end this branch before its vote. With a longer time, it
    /// takes longer until others can finish a prepared branch whose owner is suspended.
    #[must_use]
    pub fn silence(mut self, at_most: Duration) -> Self {
        self.silence = at_most;
        self
    }

    /// Creates a pool of the driver for this database, for use outside of transactions over several databases. It uses
    /// TLS if the address demands it, but not if TLS is only preferred.
    pub(crate) fn driver_pool(&self) -> mysql_async::Pool {
        self.connector.driver_pool()
    }

    pub(crate) fn declared_role(&self) -> DeclaredRole {
        self.connector.declared_role()
    }

    fn failure(&self, error: &mysql_async::Error) -> Failure {
        self.connector.failure(error)
    }

    fn refused(&self, reason: impl Into<String>) -> Failure {
        Failure::Refused { resource: self.describe(), reason: reason.into() }
    }

    /// Refuses a server whose version loses prepared branches. The version is known after the first connection.
    fn check_version(&self) -> Result<(), Failure> {
        self.connector.version_problem().map_or(Ok(()), |flaw| Err(self.refused(flaw)))
    }

    /// Takes a connection, and checks that it leads to the primary.
    async fn control(&self) -> Result<MySqlLease, Failure> {
        let (mut control, said) = self.control.lease_for(IS_READ_ONLY).await?;
        self.check_version()?;
        self.judge_primary(said)?;
        self.check_replication(&mut control).await?;
        Ok(control)
    }

    /// Refuses a replica that accepts writes.
    async fn check_replication(&self, control: &mut MySqlLease) -> Result<(), Failure> {
        let checked = || self.role_checked.lock().unwrap_or_else(PoisonError::into_inner);
        if checked().is_some_and(|at| at.elapsed() < ROLE_CHECK_EVERY) {
            return Ok(());
        }
        let role = MySqlRole::read(control, self.declared_role()).await;
        if let Some(reason) = role.map_err(|error| self.failure(&error))?.replica_reason() {
            return Err(self.refused(reason));
        }
        *checked() = Some(Instant::now());
        Ok(())
    }

    /// Refuses a replica, which may lack recent receipts and branches. A primary can become a replica without a
    /// restart.
    async fn check_primary(&self, control: &mut MySqlLease) -> Result<(), Failure> {
        self.judge_primary(control.query_first(IS_READ_ONLY).await)
    }

    fn judge_primary(&self, said: Result<Option<bool>, mysql_async::Error>) -> Result<(), Failure> {
        match said {
            Ok(Some(true)) => Err(self.refused("it is read-only: a replica, or closed for maintenance")),
            Ok(_) => Ok(()),
            Err(error) => Err(self.failure(&error)),
        }
    }

    /// Executes a query that returns one set of rows.
    async fn read<R>(&self, query: String) -> Result<Vec<R>, Failure>
    where
        R: mysql_async::prelude::FromRow + Send + 'static,
    {
        let mut control = self.control().await?;
        let rows = control.query(query).await.map_err(|error| self.failure(&error))?;
        control.give_back();
        Ok(rows)
    }

    /// Reads the receipts that meet a condition.
    async fn receipts_where(&self, condition: &str) -> Result<Vec<Receipt>, Failure> {
        // Whole microseconds, because a fraction would be rounded.
        let query = format!(
            "SELECT id, result, CAST(UNIX_TIMESTAMP(at) * 1000000 AS SIGNED) FROM {} WHERE {condition}",
            self.receipts
        );
        let rows: Vec<(Vec<u8>, Option<Vec<u8>>, u64)> = self.read(query).await?;
        let receipt = |(id, result, at): (Vec<u8>, Option<Vec<u8>>, u64)| Receipt {
            id: String::from_utf8_lossy(&id).into_owned(),
            result: Bytes::from(result.unwrap_or_default()),
            at: UNIX_EPOCH + Duration::from_micros(at),
        };
        Ok(rows.into_iter().map(receipt).collect())
    }
}

/// Formats ids as a list for SQL. They may contain any characters.
fn listed<'a>(ids: impl IntoIterator<Item = &'a String>) -> String {
    let ids: Vec<String> = ids.into_iter().map(|id| format!("X'{}'", hex(id.as_bytes()))).collect();
    ids.join(",")
}

#[async_trait]
impl Resource for MySql {
    fn describe(&self) -> String {
        self.connector.describe()
    }

    async fn prepared(&self, domain: Domain) -> Result<Vec<Branch>, Failure> {
        let mut control = self.control().await?;
        let prepared = finish::prepared(&mut control).await.map_err(|error| self.failure(&error))?;
        control.give_back();
        let ours = prepared.into_iter().filter(|name| name.tx.domain == domain);
        Ok(ours.map(|name| Branch { name, since: None }).collect())
    }

    async fn prepared_by_others(&self, domain: Domain) -> Result<Vec<OtherPrepared>, Failure> {
        let mut control = self.control().await?;
        let rows =
            finish::list_prepared_transactions(&mut control).await.map_err(|error| self.failure(&error))?;
        control.give_back();
        let others = rows.iter().filter_map(|row| match finish::branch_name(row) {
            Some(name) if name.tx.domain == domain => None,
            Some(name) => Some(name.to_string()),
            None => Some(finish::xid_literal(row)),
        });
        Ok(others.map(|name| OtherPrepared { name, owner: None, since: None }).collect())
    }

    async fn finish(&self, branch: &BranchName, decision: Decision) -> Result<Finished, Failure> {
        finish::finish(self, branch, decision).await
    }

    async fn evidence(&self, branches: &[BranchName]) -> Result<Vec<Evidence>, Failure> {
        let mut control = self.control().await?;
        let evidence = finish::evidence(self, &mut control, branches).await?;
        control.give_back();
        Ok(evidence)
    }

    async fn receipts(&self, wanted: Wanted) -> Result<Vec<Receipt>, Failure> {
        match wanted {
            Wanted::Ids(mut ids) => {
                ids.sort_unstable();
                let mut receipts = Vec::new();
                for batch in ids.chunks(BATCH) {
                    receipts.extend(
                        self.receipts_where(&format!("id IN ({}) ORDER BY id", listed(batch))).await?,
                    );
                }
                Ok(receipts)
            }
            Wanted::After { id, limit } => {
                self.receipts_where(&format!("id > X'{}' ORDER BY id LIMIT {limit}", hex(id.as_bytes())))
                    .await
            }
        }
    }

    async fn receipts_table(&self) -> Result<String, Failure> {
        Ok(self.receipts.to_string())
    }

    async fn purge(&self, ids: &[String]) -> Result<(), Failure> {
        let mut control = self.control().await?;
        for batch in ids.chunks(BATCH) {
            let purge = format!("DELETE FROM {} WHERE id IN ({})", self.receipts, listed(batch));
            control.query_drop(purge).await.map_err(|error| self.failure(&error))?;
        }
        control.give_back();
        Ok(())
    }

    async fn init(&self) -> Result<(), Failure> {
        // CREATE TABLE would wait for all prepared branches, even if the table exists.
        if check::table(self).await?.is_some() {
            return Ok(());
        }
        // The ids are stored as bytes, because texts are compared case-insensitively.
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {} (id varbinary(160) PRIMARY KEY, result longblob, \
             at timestamp(6) NOT NULL DEFAULT current_timestamp(6)) ENGINE = InnoDB",
            self.receipts
        );
        let mut control = self.control().await?;
        match control.query_drop(create).await {
            Ok(()) => control.give_back(),
            Err(mysql_async::Error::Server(said)) if NOT_GRANTED.contains(&said.code) => {
                return Err(self.refused(format!(
                    "this user may not create the table {RECEIPTS}. GRANT CREATE ON {schema}.* to it; or have an \
                     administrator run `oarlock atomic init`, and then GRANT SELECT, INSERT, UPDATE, DELETE ON {} to \
                     it",
                    self.receipts,
                    schema = self.schema
                )));
            }
            Err(error) => return Err(self.failure(&error)),
        }
        Ok(())
    }

    async fn check(&self) -> Result<Vec<Problem>, Failure> {
        check::check(self).await
    }
}

#[async_trait]
impl Database for MySql {
    type Work = Work;

    async fn open(&self, branch: &BranchName) -> Result<Work, Failure> {
        Work::begin(self, branch).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_shows_no_secret() {
        let describe =
            |url: &str| MySql::new(url).map(|shop| shop.describe()).map_err(|error| error.to_string());
        assert_eq!(describe("mariadb://shop:s3cret@db1/shop").unwrap(), "MariaDB at db1:3306/shop");
        assert_eq!(describe("mysql://shop:s3cret@db1:1/shop").unwrap(), "MySQL at db1:1/shop");
        let socket = describe("mysql://shop@localhost/shop?socket=%2Frun%2Fmysqld.sock").unwrap();
        assert_eq!(socket, "MySQL at /run/mysqld.sock/shop");
        for wrong in [
            "mariadb://shop:s3cret@db1",
            "mysql://shop:s3cret@db1:x/shop",
            "mysql://shop:s3cret@db1/s?no=such",
        ] {
            let refused = describe(wrong).unwrap_err();
            assert!(!refused.contains("s3cret"), "{refused}");
        }
    }

    #[test]
    fn a_database_may_have_any_name() {
        let shop = MySql::new("mysql://shop@db1/a%60b").unwrap();
        assert_eq!(&*shop.receipts, "`a``b`.oarlock_receipts");
    }
}
