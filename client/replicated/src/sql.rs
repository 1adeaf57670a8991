//! Steps in a database. Each takes effect exactly once, however often its handler runs.
//!
//! The application opens the transaction with its own driver, and uses it as usual. The first commit writes a *receipt*
//! with the step's result to the table `oarlock_receipts`, which `oarlock atomic init` creates. A later run of the step
//! finds the receipt, and gets the result.
//!
//! ```no_run
//! # use oarlock_replicated::{Ctx, Result, sql::Step};
//! async fn checkout(ctx: Ctx, order: i64, mut shop: tokio_postgres::Client) -> Result<u64> {
//!     match ctx.transact("shop", shop.transaction().await?).await? {
//!         Step::Done(paid) => Ok(paid),
//!         Step::Open(work) => {
//!             let paid = work.execute("INSERT INTO paid VALUES ($1)", &[&order]).await?;
//!             Ok(work.commit(paid).await?)
//!         }
//!     }
//! }
//! ```
//!
//! Each new step costs three writes in Oarlock: its attempt, a check that this replica still owns the key, and its
//! result. A replica that is paused in a step holds up its successor until the database ends the transaction: in
//! PostgreSQL, set `idle_in_transaction_session_timeout`.
//!
//! Receipts outlast replies, so never use the id of a request for another one with the same key.
//!
//! **Receipts are removed after 7 days.** Until its result is in the journal, only its receipt shows that
//! a step is committed. If the replica dies in between, or the commit's response is lost, the request must reach that
//! database again within this time. After a longer outage, check the data, and end such requests with `oarlock work end`
//! before they run.
//!
//! A transaction of rusqlite cannot move between threads. Run its step in `spawn_blocking`, with a clone of the context
//! and `Handle::block_on`. Such a task may outlive its run. Its transactions then fail and its calls never return, so
//! limit its retries, and make no call in it. **Await it without a timeout**: it would go on, and commit beside a second try.

use crate::context::Ctx;
use crate::core::TransactionStep;
use crate::failed::{Failed, Result};
use crate::records::BODY_BYTES_MAX;
use oarlock_atomic::Failure;
use oarlock_atomic::inbox::{Consumer, Identity, Mark};
use oarlock_atomic::local::{KeepsResults, is_temporary};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::ops::{Deref, DerefMut};

/// Consumer name of these receipts, to distinguish them from others in the same database.
const CONSUMER: &str = "oarlock-replicated";

/// Step in a database.
pub enum Step<T, R> {
    /// The step was done before, with this result. The transaction was rolled back.
    Done(R),
    /// The step has to be done now.
    Open(Work<T>),
}

/// Transaction of a step. Dereferences to the application's own transaction. If it is dropped, the transaction is
/// rolled back, and the step is not done.
///
/// Once the handler has begun a later step after that, no run can commit this one. A run that tries gets an error, with
/// which `?` blocks the request. So **if the handler chooses its next step by what it has read, commit that choice** as
/// the result, even if nothing was written.
///
/// **If replicas [vote](crate::Service::vote), commit every step**, also one that refuses the request. They run it at
/// different times, and only a receipt gives all of them the same result: one could commit what another has dropped.
#[must_use = "dropped, it is rolled back"]
pub struct Work<T> {
    tx: T,
    mark: Mark,
    step: TransactionStep,
}

impl Ctx {
    /// Begins a step in a database, which takes effect exactly once. `tx` must be a new transaction. The name
    /// identifies the database or the step in messages, and is compared with the journal.
    ///
    /// # Errors
    /// [`Failed`](crate::Failed) if the database refuses or does not answer. If the database is unreachable, or its
    /// table or a privilege is missing, the handler runs again later, whatever it does with the error. It also runs
    /// again if it cancels this future or that of the commit, or if the stored result cannot be read as `R`.
    pub async fn transact<T: KeepsResults, R: DeserializeOwned>(
        &self,
        name: &str,
        mut tx: T,
    ) -> Result<Step<T, R>> {
        let Some((mut step, known)) = TransactionStep::begin(&self.run, name).await else {
            drop(tx);
            return Err(self.run.failure_after_end().await);
        };
        let result = if let Some(result) = known {
            result
        } else {
            let consumer = Consumer::new(CONSUMER).expect("the name is valid");
            let mark = consumer.mark(&Identity::Id(step.receipt()));
            if tx.record(&mark).await.map_err(|failure| step.fail(failed(failure)))? {
                step.check_owner().await?;
                step.settle();
                return Ok(Step::Open(Work { tx, mark, step }));
            }
            let result = tx.result(&mark).await.map_err(|failure| step.fail(failed(failure)))?;
            String::from_utf8_lossy(&result.unwrap_or_default()).into_owned()
        };
        tx.roll_back().await.map_err(|failure| step.fail(failed(failure)))?;

        let unreadable =
            |error| Failed::again(format!("the result of the step in {name:?} is unreadable: {error}"));
        let done = serde_json::from_str(&result).map_err(|error| step.fail(unreadable(error)))?;
        step.note_result(result).await?;
        Ok(Step::Done(done))
    }
}

impl<T: KeepsResults> Work<T> {
    /// Commits the transaction, and stores the step's result for later runs of the handler.
    ///
    /// Keep results small. A result may have 1,472 KiB as JSON, and 2,016 KiB when the journal has escaped that JSON once
    /// more. With a larger one, the transaction is rolled back.
    ///
    /// # Errors
    /// [`Failed`](crate::Failed) if the database refuses or does not answer. If its response is lost, the handler
    /// runs again whatever it does with the error, and the receipt shows whether the transaction was committed. If an
    /// earlier run has [dropped](Work) this step and begun another, the commit fails with a temporary error.
    pub async fn commit<R: Serialize>(self, result: R) -> Result<R> {
        let Self { mut tx, mark, mut step } = self;
        step.check_not_dropped()?;
        let text = serde_json::to_string(&result)?;
        if text.len() > BODY_BYTES_MAX {
            return Err(Failed::too_large("the result of a step", text.len()));
        }
        step.check_size(&text)?;
        tx.keep(&mark, text.as_bytes()).await.map_err(failed)?;

        step.doubt();
        tx.commit().await.map_err(|failure| step.fail(failed(failure)))?;
        step.note_result(text).await?;
        Ok(result)
    }
}

impl<T> Deref for Work<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.tx
    }
}

impl<T> DerefMut for Work<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.tx
    }
}

/// Converts a failure of this module's statements into a handler's failure.
fn failed(failure: Failure) -> Failed {
    match &failure {
        Failure::Refused { reason, .. } if !is_about_rights(reason) => failure.into(),
        Failure::Refused { .. } | Failure::Unreachable { .. } => Failed::again(failure.to_string()),
    }
}

/// Returns whether the reason is a missing table `oarlock_receipts` or a missing privilege. An operator can correct that.
/// SQLite has no error code for it.
fn is_about_rights(reason: &str) -> bool {
    ["(42501)", "(42P01)", "(1142)", "(1143)", "(1146)", "no such table"]
        .iter()
        .any(|sign| reason.contains(sign))
}

/// Returns whether the same statements may succeed later: after a conflict with another transaction, while the database
/// is unreachable, or if an operator can grant a missing privilege.
pub(crate) fn is_not_now(error: &(dyn Error + 'static)) -> bool {
    is_temporary(error) || std::iter::successors(Some(error), |error| (*error).source()).any(is_for_operators)
}

/// Error codes of MariaDB and MySQL whose cause an operator can remove. 4150 and 4151 are MariaDB's; MySQL has them
/// only for bulk loads.
#[cfg(feature = "mysql")]
const MYSQL_CODES_FOR_OPERATORS: &[u16] = &[
    1044, 1142, 1143, 1370, // no privilege for a database, table, column or routine
    1045, 1698, // login refused
    1049, 1054, 1146, // no such database, column or table
    1129, 1130, // host blocked, or not allowed
    1524, // plugin of the login not loaded, which MySQL also says of a missing user
    1820, 1862, // password expired
    3032, // server in offline mode
    3118, 4151, // account locked
    3159, // TLS required
    3955, 4150, // account blocked after wrong passwords
];

/// Returns whether a login, a privilege, a table or a column is missing. This is temporary if a program was started
/// before its tables were changed.
fn is_for_operators(error: &(dyn Error + 'static)) -> bool {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return matches!(failure, Failure::Unreachable { .. });
    }
    #[cfg(feature = "postgres")]
    if let Some(said) = error.downcast_ref::<tokio_postgres::Error>().and_then(|error| error.as_db_error()) {
        // A fatal error refuses or ends the connection, and says nothing about the request.
        let is_fatal = said.parsed_severity() == Some(tokio_postgres::error::Severity::Fatal);
        let codes = ["28000", "28P01", "3D000", "3F000", "42501", "42P01", "42703"];
        return is_fatal || codes.contains(&said.code().code());
    }
    #[cfg(feature = "mysql")]
    if let Some(error) = error.downcast_ref() {
        return match error {
            mysql_async::Error::Server(said) => MYSQL_CODES_FOR_OPERATORS.contains(&said.code),
            // MySQL hides that a user is missing, by asking for any of its plugins.
            mysql_async::Error::Driver(mysql_async::DriverError::UnknownAuthPlugin { .. }) => true,
            _ => false,
        };
    }
    false
}
