//! Relay during its term: one loop works with the table, and another with the broker, so that neither waits for the
//! other.
//!
//! The table's loop makes one call at a time. It [reads](super::reading) rows into the
//! [`SendQueue`](super::send_queue::SendQueue), and [records](super::recording) the broker's answers. Only recording
//! frees a key, so no key becomes free while a read is under way.

use super::broker::Publication;
use super::relay::Relay;
use super::relay_state::{Outage, RelayMode, RelayState};
use super::send_queue::Attempt;
use crate::message::Message;
use crate::resource::Failure;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Maximum time without a query for new rows.
const IDLE: Duration = Duration::from_secs(60);

/// Relay that is running, as the leader or for one pass.
pub(super) struct RelayTerm {
    pub(super) relay: Relay,
    state: Mutex<RelayState>,
    /// Signal for the broker's loop: there may be rows to send.
    pub(super) rows_ready: Notify,
    /// Signal for the table's loop: the broker has answered.
    answered: Notify,
    /// Signal for the table's loop: the term ends.
    stopped: Notify,
}

impl RelayTerm {
    fn new(relay: Relay, mode: RelayMode) -> Self {
        let state = Mutex::new(RelayState::new(&relay, mode));
        Self { relay, state, rows_ready: Notify::new(), answered: Notify::new(), stopped: Notify::new() }
    }

    /// Sends the messages that are in the table now, and returns their number.
    pub(super) async fn pass(relay: Relay) -> Result<u64, Failure> {
        let term = Self::new(relay, RelayMode::OnePass);
        term.run_both_loops().await?;
        let mut state = term.state();
        state.given_up.take().map_or(Ok(state.sent), Err)
    }

    /// Sends messages until `stopping` completes. Then waits for the messages in flight, and records their answers.
    pub(super) async fn lead(relay: Relay, stopping: impl Future<Output = ()>) -> Result<(), Failure> {
        let term = Self::new(relay, RelayMode::Leading);
        let mut work = pin!(term.run_through_outages());
        tokio::select! {
            biased;
            () = stopping => {}
            ended = &mut work => return ended,
        }

        term.state().is_stopping = true;
        term.stopped.notify_one();
        work.await
    }

    pub(super) fn state(&self) -> MutexGuard<'_, RelayState> {
        self.state.lock().expect("a panic ends the term")
    }

    pub(super) fn now(&self) -> Instant {
        self.relay.clock.now()
    }

    /// Starts the loops again after each failure of the table, until it has failed for too long.
    async fn run_through_outages(&self) -> Result<(), Failure> {
        loop {
            let Err(failure) = self.run_both_loops().await else {
                return self.state().given_up.take().map_or(Ok(()), Err);
            };

            let now = self.now();
            let outage = {
                let mut state = self.state();
                if state.is_stopping {
                    return Ok(());
                }
                state.forget_rows();
                let outage = Outage::after_failure(state.table_outage, now);
                *state.table_outage.insert(outage)
            };
            if outage.is_too_long(now) {
                return Err(failure);
            }

            tokio::select! {
                biased;
                () = self.stopped.notified() => return Ok(()),
                () = self.relay.clock.sleep_until(outage.pause_end) => {}
            }
        }
    }

    /// Runs until the work is done, or the table fails. A failure cancels the requests to the broker.
    async fn run_both_loops(&self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            ended = self.table_loop() => ended,
            () = self.broker_loop() => unreachable!("the broker's loop does not end"),
        }
    }

    async fn table_loop(&self) -> Result<(), Failure> {
        loop {
            // Recording comes before a read, because the read leaves out all keys with an unrecorded answer.
            let now = self.now();
            let is_read_due = self.state().read_time().is_some_and(|time| time <= now);
            let is_record_due = self.state().record_time().is_some_and(|time| time <= now);
            if is_read_due || is_record_due {
                self.record().await?;
            }

            if !self.state().is_ending() {
                self.do_chores().await?;
                // New rows come before retries, so that a thousand messages that no queue takes do not delay them.
                if is_read_due {
                    self.read_page().await?;
                }
                self.load_retries().await?;
            }

            if self.state().is_done() {
                return Ok(());
            }
            self.wait_for_work().await;
        }
    }

    async fn wait_for_work(&self) {
        let now = self.now();
        let next = self.state().next_work().unwrap_or(now + IDLE).min(now + IDLE);
        if next <= now {
            return;
        }

        // Without a row in the relay, no answer can come, and the table knows best when to look for new rows.
        if self.state().sending.is_empty() {
            tokio::select! {
                biased;
                () = self.stopped.notified() => {}
                () = self.relay.table.wait(next - now) => self.state().is_read_wanted = true,
            }
            return;
        }
        tokio::select! {
            biased;
            () = self.stopped.notified() => {}
            () = self.answered.notified() => {}
            () = self.relay.clock.sleep_until(next) => {}
        }
    }

    async fn broker_loop(&self) {
        let mut requests = FuturesUnordered::new();
        loop {
            let now = self.now();
            while let Some(attempts) = self.state().next_request(now) {
                requests.push(self.request(attempts));
            }

            let pause_end =
                self.state().broker_outage.map(|outage| outage.pause_end).filter(|end| *end > now);
            tokio::select! {
                biased;
                Some(()) = requests.next() => self.answered.notify_one(),
                () = self.rows_ready.notified() => {}
                () = async { self.relay.clock.sleep_until(pause_end.unwrap_or(now)).await }, if pause_end.is_some() => {}
            }
        }
    }

    /// Offers rows to the broker, and hands its answers to the state. A row with a flaw is refused without the broker.
    async fn request(&self, attempts: Vec<Attempt>) {
        let rows = attempts.iter().map(|attempt| &attempt.row);
        let good: Vec<&Message> = rows.filter(|row| row.flaw.is_none()).map(|row| &row.message).collect();
        let mut answers = self.relay.broker.offer_with_pauses(&good).await.into_iter();

        let now = self.now();
        let mut state = self.state();
        for attempt in attempts {
            let (publication, pause) = match attempt.row.flaw.clone() {
                Some(reason) => {
                    let failure = Failure::Refused { resource: "the outbox".to_owned(), reason };
                    (Publication::Failed(failure), Duration::ZERO)
                }
                None => answers.next().expect("a broker says what became of each message"),
            };
            state.take_answer(attempt, publication, pause, now);
        }
    }
}
