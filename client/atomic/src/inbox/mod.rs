//! Inbox: applies the effect of each message to a database exactly once, however often the message is delivered.
//!
//! # Model
//! Brokers deliver a message again if it was not acknowledged, for example after a crash, a lost connection or a
//! timeout. The inbox adds a *receipt* to the transaction with the message's effect. A message whose receipt exists is
//! acknowledged, and nothing else happens. This needs neither a broker transaction nor two-phase commit, and the only
//! lock is the one on the receipt's row.
//!
//! The application opens the transaction with its own driver, and uses it as usual. [`Incoming::begin`] adds the
//! receipt, and [`Work::commit`] commits before it acknowledges.
//!
//! | messages come from | source |
//! | --- | --- |
//! | a queue in Oarlock | [`Items`] |
//! | offline outboxes, through a queue | [`OfflineEntries`] |
//! | RabbitMQ | [`Deliveries`](crate::amqp::Deliveries) |
//! | a log with partitions, or anything else | an implementation of [`Source`] |
//!
//! # Tables
//! The table `oarlock_receipts` is in the database that the messages change. `oarlock atomic init` creates it. A
//! message has a row whose id is `{consumer}/{message}`. A partition of a log has one row for all of its messages,
//! `{consumer}@{log}`, with the position of the last message that was done. The position never decreases.
//!
//! # Guarantees
//! * The effect and the receipt are committed together, or not at all.
//! * If two workers have the same message, one waits at the receipt's unique index until the other has committed or
//!   rolled back.
//! * A message is acknowledged after the commit, never before. If the database has rolled the transaction back before
//!   its commit, the commit returns an error, and the message is delivered again.
//!
//! # Failure model
//! * A repeated message is recognised for as long as its receipt exists: 7 days, unless the settings say otherwise. A
//!   [purge](crate::purge) removes older ones.
//! * The work on a message may begin more than once. Effects outside of the transaction happen each time.
//! * When [`Work::commit`] reports [`Unreachable`](crate::Failure::Unreachable), the effect may have happened. The
//!   message is delivered again, and its receipt shows whether it was done.
//! * A message that [fails](Work::fail) is tried again after a growing pause, and set aside after some
//!   [attempts](Inbox::attempts). A message that is only dropped, for example after a database error, is returned
//!   without counting an attempt.
//! * Messages of a log's partition must be processed in order, one after another, because a position acknowledges all
//!   messages before it.
//!
//! ```no_run
//! use oarlock_atomic::inbox::{Inbox, Items};
//! use oarlock_client::Client;
//!
//! # async fn example(client: Client, mut database: tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let mut orders = Inbox::new("billing", Items::new(&client, "/queues/orders", "billing-1"))?;
//! loop {
//!     let order = orders.next().await?;
//!     let tx = database.transaction().await?;
//!     let Some(work) = order.begin(tx).await? else { continue }; // it was done before
//!     work.execute("INSERT INTO bill (text) VALUES (convert_from($1, 'UTF8'))", &[&work.body()]).await?;
//!     work.commit().await?;
//! }
//! # }
//! ```

mod items;
mod offline;
mod source;
mod work;

pub use crate::mark::{Consumer, Identity, Mark};
pub(crate) use items::failure as oarlock_failure;
pub use items::{Item, Items};
pub use offline::{OfflineDelivery, OfflineEntries};
pub use source::{Delivery, Source};
pub use work::{Incoming, Work};

use crate::local::LocalTransaction;
use crate::resource::Failure;

/// Default number of attempts.
const ATTEMPTS: u64 = 10;

/// Inbox of a consumer, which returns its messages one after another. To process several messages concurrently, create
/// several inboxes.
pub struct Inbox<S> {
    consumer: Consumer,
    source: S,
    attempts: u64,
}

impl<S: Source> Inbox<S> {
    /// Creates the inbox of a consumer. All processes of the consumer must use the same name, and the name must never
    /// change: under a new name, all messages count as new.
    ///
    /// # Errors
    /// [`Failure`] if the name has more than 64 characters, or others than letters, digits, `-`, `_` and `.`.
    pub fn new(consumer: impl Into<String>, source: S) -> Result<Self, Failure> {
        Ok(Self { consumer: Consumer::new(consumer)?, source, attempts: ATTEMPTS })
    }

    /// Sets the number of attempts before a message is set aside; at least 1. Default: 10.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = u64::from(attempts.max(1));
        self
    }

    /// Waits for the next message, also while the source is unreachable. Cancel safe.
    ///
    /// # Errors
    /// [`Failure`] if the source refuses, for example because the queue does not exist.
    pub async fn next(&mut self) -> Result<Incoming<S::Delivery>, Failure> {
        let delivery = self.source.next().await?;
        let mark = self.consumer.mark(&delivery.identity());
        Ok(Incoming::new(delivery, mark, self.attempts))
    }

    /// Returns the position up to which this consumer has processed a log. Read on from there after a start.
    ///
    /// # Errors
    /// [`Failure`] if the database refuses or does not answer.
    pub async fn position<T: LocalTransaction>(&self, tx: &mut T, log: &str) -> Result<Option<u64>, Failure> {
        let row = self.consumer.mark(&Identity::Position { log: log.to_owned(), position: 0 });
        tx.position(&row).await
    }
}
