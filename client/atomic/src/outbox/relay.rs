//! Relay of an outbox: its settings, and the ways to run it.

use super::broker::Broker;
use super::clock::{RelayClock, TokioClock};
use super::relay_term::RelayTerm;
use super::table::{PAGE_BYTES, Refusal, Table};
use crate::resource::Failure;
use oarlock_client::recipes::singleton::{Running, Singleton};
use std::sync::Arc;
use std::time::Duration;

/// Default number of attempts. With the pauses between them, they take about a quarter of an hour.
const ATTEMPTS: u32 = 20;
/// Time limit for a call of the table.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

type RefusalListener = Arc<dyn Fn(&Refusal) + Send + Sync>;

/// Relay that sends the messages of an outbox to a broker. Only one relay may run at a time: [`start`](Self::start)
/// ensures that.
#[derive(Clone)]
pub struct Relay {
    pub(super) table: Arc<dyn Table>,
    pub(super) broker: Arc<dyn Broker>,
    pub(super) clock: Arc<dyn RelayClock>,
    pub(super) limits: RelayLimits,
    pub(super) attempts: u32,
    /// `None` works like [`WhenRefused::Skip`], but ends no hold that the table has already.
    pub(super) when_refused: Option<WhenRefused>,
    pub(super) keep: Option<Duration>,
    pub(super) report: RefusalListener,
}

/// Fate of the later messages of a key, after a message with that key was set aside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenRefused {
    /// They are sent. If an operator revives the message, it arrives after them.
    #[default]
    Skip,
    /// They wait until the message is sent or discarded. Each relay tries it once at its start.
    Hold,
}

/// Sizes that a relay works with. The simulation has small ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct RelayLimits {
    /// Number of rows in a read. The table has no index of keys, so each read passes over all rows that wait behind
    /// their keys. A large page makes up for that.
    pub(super) page: usize,
    /// Number of rows that are written to the table together, loaded for a retry together, or given to a broker
    /// that takes batches.
    pub(super) batch: usize,
    /// Number of keys that a read leaves out, because drivers accept only some ten thousand parameters.
    pub(super) keys_max: usize,
    /// Memory for rows that wait for an earlier row of their key.
    pub(super) follower_bytes_max: usize,
}

impl Relay {
    /// Creates a relay between a table and a broker.
    pub fn new(table: impl Table + 'static, broker: impl Broker + 'static) -> Self {
        Self::between(Arc::new(table), Arc::new(broker))
    }

    /// Creates a relay between a table and a broker whose types are known only when the program runs.
    pub fn between(table: Arc<dyn Table>, broker: Arc<dyn Broker>) -> Self {
        Self {
            table,
            broker,
            clock: Arc::new(TokioClock),
            limits: RelayLimits {
                page: 2048,
                batch: 128,
                keys_max: 1000,
                follower_bytes_max: 2 * PAGE_BYTES,
            },
            attempts: ATTEMPTS,
            when_refused: None,
            keep: None,
            report: Arc::new(|_| {}),
        }
    }

    /// Sets how often a message is tried that the broker refuses, before the message is set aside; at least 1. Default:
    /// 20, which takes about a quarter of an hour.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts.max(1);
        self
    }

    /// Sets whether a message that is set aside holds its key, so that no later message overtakes it. The table needs
    /// no change, but must [support it](Table::can_hold_keys). Default: like [`WhenRefused::Skip`], except that a
    /// message that holds its key already goes on holding it.
    pub fn when_refused(mut self, when_refused: WhenRefused) -> Self {
        self.when_refused = Some(when_refused);
        self
    }

    /// Keeps sent messages in the table for this time, so that the [journal](crate::journal) can compare them with
    /// receipts and send them again. The table needs no change. Default: they are deleted at once.
    pub fn keep(mut self, time: Duration) -> Self {
        self.keep = Some(time);
        self
    }

    /// Sets a function that is called for each refusal, for example to log it. For postponed messages, it is called
    /// once for each new reason. [`Table::list`] shows all these messages, too.
    pub fn report(mut self, report: impl Fn(&Refusal) + Send + Sync + 'static) -> Self {
        self.report = Arc::new(report);
        self
    }

    /// Runs the relay in one process at a time, under an election. All processes of a service must use the same name
    /// for it.
    pub fn start(self, singleton: Singleton) -> Running {
        singleton.start(move |term| {
            let relay = self.clone();
            async move { RelayTerm::lead(relay, term.stopping()).await }
        })
    }

    /// Sends the messages that are in the table now, without an election. Use this in a scheduled job of which only one
    /// instance runs at a time. Refused messages stay in the table. Returns the number of sent messages.
    ///
    /// # Errors
    /// [`Failure`] if the database or the broker refuses or does not answer. Messages that were not removed from the
    /// table will be sent again.
    pub async fn pass(&self) -> Result<u64, Failure> {
        if let Some(age) = self.keep {
            while self.answer(self.table.drop_kept(age)).await? {}
        }
        RelayTerm::pass(self.clone()).await
    }

    /// Waits for a call of the table. A server that hangs keeps its connections open, also after a replica has taken over.
    pub(super) async fn answer<T>(
        &self,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            result = call => return result,
            () = self.clock.sleep_until(self.clock.now() + ANSWER_TIMEOUT) => {}
        }
        self.table.disconnect().await;
        let reason = format!("no answer for {ANSWER_TIMEOUT:?}");
        Err(Failure::Unreachable { resource: "the outbox".to_owned(), reason })
    }
}
