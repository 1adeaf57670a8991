//! SQLite as a follower in transactions. SQLite cannot prepare transactions, so a decision contains statements for it.
//! They are delivered until a receipt in the file shows that they were executed.
//!
//! ```no_run
//! use oarlock_atomic::Coordinator;
//! use oarlock_atomic::sqlite::{Sqlite, Statements};
//! use rusqlite::params;
//! use std::sync::Arc;
//!
//! # async fn example(session: &oarlock_client::Session) -> Result<(), Box<dyn std::error::Error>> {
//! let cache = Sqlite::new("sqlite:/var/lib/shop/cache.db")?;
//! let coordinator = Coordinator::new(session, "/atomic/shop").follower("cache", Arc::new(cache)).start().await?;
//!
//! let tx = coordinator.begin();
//! let statements = Statements::new().execute("UPDATE stock SET n = n - ? WHERE item = ?", params![1, "cup"])?;
//! tx.follow("cache", statements);
//! tx.commit().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//! The statements of one decision are executed exactly once, in one transaction, and only after the decision.
//! Statements of different decisions may be executed in any order.
//!
//! # Failure model
//! Refused statements are tried again until they succeed. So use only statements that cannot violate a constraint.

mod receipts;
mod statements;

pub use statements::Statements;

use crate::connect::invalid;
use crate::error::Error;
use crate::id::BranchName;
use crate::local::sqlite_is_temporary;
use crate::resource::{Failure, Follower};
use async_trait::async_trait;
use bytes::Bytes;
use rusqlite::{Connection, OpenFlags, Transaction, TransactionBehavior};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS oarlock_receipts (id text PRIMARY KEY, result blob, \
    at text NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ'))) WITHOUT ROWID";
/// Timeout while another program writes to the file.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);

/// SQLite file. It is opened for each delivery.
#[derive(Clone, Debug)]
pub struct Sqlite {
    path: PathBuf,
}

impl Sqlite {
    /// Creates a follower for the file at an address `sqlite:PATH`. The file must exist.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this is not an address of SQLite.
    pub fn new(url: &str) -> Result<Self, Error> {
        let path = url.strip_prefix("sqlite:").map(|path| path.strip_prefix("//").unwrap_or(path));
        match path {
            Some(path) if !path.is_empty() => Ok(Self { path: path.into() }),
            _ => Err(invalid(format!("{url:?} is no address of SQLite: sqlite:PATH is"))),
        }
    }

    fn failure(&self, error: &rusqlite::Error) -> Failure {
        let (resource, reason) = (self.describe(), error.to_string());
        if sqlite_is_temporary(error) {
            Failure::Unreachable { resource, reason }
        } else {
            Failure::Refused { resource, reason }
        }
    }

    /// Runs `work` in one transaction, in a thread that may block.
    async fn write<T, F>(&self, work: F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: FnOnce(&Transaction<'_>) -> rusqlite::Result<T> + Send + 'static,
    {
        let path = self.path.clone();
        let whole = move || -> rusqlite::Result<T> {
            // Creating a missing file would hide a typo in its path.
            let mut file = Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
            file.busy_timeout(BUSY_TIMEOUT)?;
            // Confirmed work must survive a power failure. FULL does not sync the directory after the journal was
            // deleted, so the journal could reappear and undo a transaction.
            file.pragma_update(None, "synchronous", "EXTRA")?;
            let tx = file.transaction_with_behavior(TransactionBehavior::Immediate)?;
            tx.execute_batch(CREATE)?;
            let answer = work(&tx)?;
            tx.commit()?;
            Ok(answer)
        };
        let ended = tokio::task::spawn_blocking(whole).await;
        let ended = ended
            .map_err(|error| Failure::Unreachable { resource: self.describe(), reason: error.to_string() })?;
        ended.map_err(|error| self.failure(&error))
    }
}

#[async_trait]
impl Follower for Sqlite {
    fn describe(&self) -> String {
        format!("SQLite at {}", self.path.display())
    }

    async fn ping(&self) -> Result<(), Failure> {
        // Only reads, so that a long transaction of the application does not fail the check.
        let path = self.path.clone();
        let read = move || {
            let file = Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
            file.busy_timeout(BUSY_TIMEOUT)?;
            file.query_row("PRAGMA schema_version", [], |_| Ok(()))
        };
        let ended = tokio::task::spawn_blocking(read).await;
        let ended = ended
            .map_err(|error| Failure::Unreachable { resource: self.describe(), reason: error.to_string() })?;
        ended.map_err(|error| self.failure(&error))
    }

    async fn deliver(&self, branch: &BranchName, payload: &Bytes) -> Result<(), Failure> {
        const RECORD: &str = "INSERT INTO oarlock_receipts (id) VALUES (?) ON CONFLICT (id) DO NOTHING";
        let statements = Statements::read(payload)
            .map_err(|error| Failure::Refused { resource: self.describe(), reason: error.to_string() })?;
        let id = branch.to_string();
        self.write(move |tx| match tx.execute(RECORD, [&id])? {
            0 => Ok(()),
            _ => statements.run(tx),
        })
        .await
    }

    fn with_receipts(self: Arc<Self>) -> Option<Arc<dyn crate::resource::Resource>> {
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that SQLite syncs the directory after deleting the journal. In the journal mode DELETE, only EXTRA (3)
    /// does. Otherwise the journal may reappear after a power failure, and undo confirmed work.
    #[tokio::test]
    async fn what_is_confirmed_survives_a_power_cut() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache.db");
        Connection::open(&path).unwrap().execute_batch("CREATE TABLE t (n int)").unwrap();
        let cache = Sqlite::new(&format!("sqlite:{}", path.display())).unwrap();
        let mode = cache.write(|tx| tx.query_row("PRAGMA synchronous", [], |row| row.get::<_, i64>(0)));
        assert_eq!(mode.await, Ok(3));
    }
}
