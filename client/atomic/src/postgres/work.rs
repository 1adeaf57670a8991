//! Branch in PostgreSQL, from its beginning to its vote.

use super::connections::PostgresLease;
use super::failure::why;
use super::{Postgres, statements};
use crate::id::BranchName;
use crate::resource::{Failure, Vote};
use crate::sql::{RECEIPTS, name_for_sql};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

/// Statements that reset a connection. Outside of a branch, the connection is read-only, because it was opened with
/// [`READ_ONLY`]. An application may still have the connection when its transaction is over, and could otherwise write
/// outside of a transaction.
///
/// [`READ_ONLY`]: super::connector::READ_ONLY
const RESET_STATEMENTS: &str =
    "SET SESSION AUTHORIZATION DEFAULT; RESET ALL; SELECT pg_advisory_unlock_all()";
/// Error message for a branch that did something that PostgreSQL cannot prepare.
const NOT_IN_BRANCHES: &str = "a branch may not use temporary tables, cursors WITH HOLD, LISTEN or NOTIFY, nor cause a \
    trigger to do so";
/// Timeout for a rollback. After it, the connection is closed, which also rolls back.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(5);

/// Connection on which a branch has begun. Use it as [`tokio_postgres::Client`].
///
/// Do not execute `BEGIN`, `COMMIT` or `ROLLBACK`: if the application ends the branch itself, the vote fails and the
/// transaction is rolled back. Savepoints are allowed.
#[derive(Clone)]
pub struct Work {
    lease: Arc<PostgresLease>,
    name: Arc<str>,
    database: Postgres,
}

impl Work {
    pub(super) async fn begin(database: &Postgres, branch: &BranchName) -> Result<Self, Failure> {
        let name = name_for_sql(branch, database.connector.describe())?;
        let begin = statements::begin(&name, database.silence);
        let (lease, begun) = database.work.lease_for(&begin).await?;
        begun.map_err(|error| database.failure(&error))?;
        Ok(Self { lease: Arc::new(lease), name: name.into(), database: database.clone() })
    }

    /// Returns the statements that prepare the branch and reset the connection. They are sent in one message: if the
    /// server refuses one of them, it skips the rest.
    fn vote(&self, result: &[u8]) -> String {
        format!("{}; {}", statements::prepare(&self.name, result), self.reset_statements())
    }

    /// Returns the statements that reset the connection. Settings of other clients on a shared connection are not
    /// changed.
    fn reset_statements(&self) -> &'static str {
        if self.lease.is_shared { "" } else { RESET_STATEMENTS }
    }

    /// Closes the connection at once, even if others still use it.
    fn close(&self) {
        self.lease.set_reusable(false);
        self.lease.close();
    }

    /// Marks the branch as ended on this connection. After that, the connection writes nothing.
    fn mark_ended(&self) {
        if self.lease.is_shared {
            self.close();
        } else {
            self.lease.set_reusable(true);
        }
    }
}

impl Deref for Work {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.lease
    }
}

#[async_trait]
impl Vote for Work {
    async fn prepare(&self, result: Bytes) -> Result<(), Failure> {
        let Err(error) = self.lease.batch_execute(&self.vote(&result)).await else {
            self.mark_ended();
            return Ok(());
        };
        self.roll_back().await;
        if error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED) {
            return Err(self.database.refused(format!("{}; {NOT_IN_BRANCHES}", why(&error))));
        }
        // The application has ended the branch: outside of a transaction the connection is read-only, and in another
        // transaction the receipt's time is NULL.
        let ended = [&SqlState::READ_ONLY_SQL_TRANSACTION, &SqlState::NOT_NULL_VIOLATION];
        let table = error.as_db_error().and_then(|said| said.table());
        let is_ended = error.code().is_some_and(|code| ended.contains(&code))
            && table.is_none_or(|table| table == RECEIPTS);
        if is_ended {
            let reason =
                "its transaction was ended before the vote; leave BEGIN, COMMIT and ROLLBACK to Oarlock";
            return Err(self.database.refused(reason));
        }
        Err(self.database.failure(&error))
    }

    async fn roll_back(&self) {
        let all = format!("ROLLBACK; {}", self.reset_statements());
        match tokio::time::timeout(ROLLBACK_TIMEOUT, self.lease.batch_execute(&all)).await {
            Ok(Ok(())) => self.mark_ended(),
            Ok(Err(_)) | Err(_) => self.close(),
        }
    }
}
