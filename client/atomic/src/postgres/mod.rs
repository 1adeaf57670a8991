//! PostgreSQL as a participant in transactions, by `PREPARE TRANSACTION`. The server's setting
//! `max_prepared_transactions` must allow it.
//!
//! ```no_run
//! use oarlock_atomic::postgres::Postgres;
//! use oarlock_atomic::Coordinator;
//!
//! # async fn example(session: &oarlock_client::Session) -> Result<(), Box<dyn std::error::Error>> {
//! let bank = Postgres::new("postgres://shop@db1/bank?password_file=/run/secrets/bank")?;
//! let coordinator = Coordinator::new(session, "/atomic/shop").resource("bank", bank).start().await?;
//!
//! let tx = coordinator.begin();
//! let bank = tx.branch::<Postgres>("bank").await?;
//! bank.execute("UPDATE account SET cents = cents - $1 WHERE id = $2", &[&500i64, &7i64]).await?;
//! tx.commit().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Failure model
//! A branch that is not prepared is rolled back when its connection is closed, or when its owner has been idle for too
//! long. A prepared branch survives everything except the restore of a backup. It can be finished only in its own
//! database, by the role that has prepared it, by a user who may `SET ROLE` to that role, or by a superuser.
//!
//! # Limits of branches
//! PostgreSQL does not prepare a transaction that has used temporary tables, made a cursor `WITH HOLD`, or executed
//! `LISTEN`, `UNLISTEN` or `NOTIFY`, itself or in a trigger.
//!
//! # Connection pools
//! Branches also work behind a connection pool that lends a connection for one transaction at a time (pgbouncer with
//! `pool_mode = transaction`), and leave no setting on its connections. Still, give resolvers the server's own address:
//! when all of the pool's connections wait for a branch's locks, none is left to finish it.
//!
//! Files in reading order: `options` (addresses), [`connector`], `failure`, `connections`, `statements`, `work` (a branch
//! until its vote), `finish` (the decision and the evidence), `receipts`, `check`.

mod check;
mod connections;
pub mod connector;
mod failure;
mod finish;
mod options;
mod receipts;
mod statements;
mod work;

pub use connector::{PostgresConnection, PostgresConnector};
pub use statements::ProgramBranch;
pub use work::Work;

use crate::error::Error;
use crate::id::{BranchName, Domain};
use crate::resource::{
    Branch, Database, Decision, Evidence, Failure, Finished, OtherPrepared, Problem, Receipt, Resource,
    Wanted,
};
use async_trait::async_trait;
use connections::{PostgresDriver, PostgresPool};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of connections for deciding, listing and receipts. The work in branches has its own pool.
const CONTROL_CONNECTIONS_MAX: usize = 16;

/// PostgreSQL database. Clones share their connections.
#[derive(Clone)]
pub struct Postgres {
    connector: PostgresConnector,
    /// Connections for applications.
    work: Arc<PostgresPool>,
    /// Connections for decisions, lists and receipts. Applications never get them.
    control: Arc<PostgresPool>,
    silence: Duration,
}

impl Postgres {
    /// Creates a participant for the database at this address; see [`PostgresConnector::new`]. Does not connect yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is wrong, or if its password or a certificate cannot be read.
    pub fn new(url: &str) -> Result<Self, Error> {
        let connector = PostgresConnector::new(url)?;
        let pool = |options, connections_max| {
            PostgresPool::new(PostgresDriver { connector: connector.clone(), options }, connections_max)
        };
        Ok(Self {
            work: pool(Some(connector::READ_ONLY), usize::MAX),
            control: pool(None, CONTROL_CONNECTIONS_MAX),
            connector,
            silence: Duration::from_secs(10),
        })
    }

    /// Sets how long a branch's connection may be idle before the vote. Then the database rolls the branch back.
    /// Default: 10 s. With a shorter time, slow work in another database may end this branch. With a longer time, the
    /// locks of a suspended owner are held longer.
    #[must_use]
    pub fn silence(mut self, at_most: Duration) -> Self {
        self.silence = at_most;
        self
    }

    fn failure(&self, error: &tokio_postgres::Error) -> Failure {
        failure::failure(self.connector.describe(), error)
    }

    fn refused(&self, reason: impl Into<String>) -> Failure {
        Failure::Refused { resource: self.connector.describe().to_owned(), reason: reason.into() }
    }
}

#[async_trait]
impl Resource for Postgres {
    fn describe(&self) -> String {
        self.connector.describe().to_owned()
    }

    async fn prepared(&self, domain: Domain) -> Result<Vec<Branch>, Failure> {
        let control = self.control.lease().await?;
        let branches = finish::prepared(&control, domain).await.map_err(|error| self.failure(&error))?;
        control.give_back();
        Ok(branches)
    }

    async fn finish(&self, branch: &BranchName, decision: Decision) -> Result<Finished, Failure> {
        finish::finish(self, branch, decision).await
    }

    async fn evidence(&self, branches: &[BranchName]) -> Result<Vec<Evidence>, Failure> {
        let control = self.control.lease().await?;
        let evidence = finish::evidence(&control, branches).await.map_err(|error| self.failure(&error))?;
        control.give_back();
        Ok(evidence)
    }

    async fn prepared_by_others(&self, domain: Domain) -> Result<Vec<OtherPrepared>, Failure> {
        let control = self.control.lease().await?;
        let others =
            finish::prepared_by_others(&control, domain).await.map_err(|error| self.failure(&error))?;
        control.give_back();
        Ok(others)
    }

    async fn receipts(&self, wanted: Wanted) -> Result<Vec<Receipt>, Failure> {
        receipts::read(self, wanted).await
    }

    async fn receipts_table(&self) -> Result<String, Failure> {
        receipts::table(self).await
    }

    async fn purge(&self, ids: &[String]) -> Result<(), Failure> {
        receipts::purge(self, ids).await
    }

    async fn init(&self) -> Result<(), Failure> {
        receipts::create(self).await
    }

    async fn check(&self) -> Result<Vec<Problem>, Failure> {
        check::check(self).await
    }

    async fn notes(&self) -> Result<Vec<String>, Failure> {
        check::notes(self).await
    }
}

#[async_trait]
impl Database for Postgres {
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
            |url: &str| Postgres::new(url).map(|bank| bank.describe()).map_err(|error| error.to_string());
        assert_eq!(describe("postgres://shop:s3cret@db1/bank").unwrap(), "PostgreSQL at db1:5432/bank");
        let two = describe("postgresql://shop:s3cret@db1:1,db2:2/bank").unwrap();
        assert_eq!(two, "PostgreSQL at db1:1,db2:2/bank");
        let usual = describe("postgres://shop:s3cret@db1:1,db2:2,db3/bank").unwrap();
        assert_eq!(usual, "PostgreSQL at db1:1,db2:2,db3:5432/bank");
        let socket = describe("postgres://shop@%2Frun%2Fpostgresql/bank").unwrap();
        assert_eq!(socket, "PostgreSQL at /run/postgresql:5432/bank");
        for wrong in [
            "postgres://shop:s3cret@db1",
            "postgres:///bank",
            "postgres://shop:s3cret@db1:x/bank",
            "postgres://shop:s3cret@db1/bank?sslmode=sometimes",
            "postgres://shop:s3cret@db1/bank?no=such",
        ] {
            let refused = describe(wrong).unwrap_err();
            assert!(!refused.contains("s3cret"), "{refused}");
        }
    }
}
