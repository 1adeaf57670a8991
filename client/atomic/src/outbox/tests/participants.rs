//! Table, broker and clock of the simulated relay. Each call is an effect that the scheduler may delay or lose.

use super::model::{OutboxModel, RelayIdentity};
use crate::message::Message;
use crate::outbox::clock::RelayClock;
use crate::outbox::{Broker, EntryFilter, KeyRows, OutboxEntry, Publication, Refusal, Row, Setback, Table};
use crate::resource::Failure;
use async_trait::async_trait;
use futures::channel::oneshot;
use futures::future::join_all;
use oarlock_steps::testing::{EffectKind, WorldHandle};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Names of all effects.
pub(super) const EFFECTS: [&str; 3] = [READS, WRITES, SENDS];
const READS: &str = "reads the table";
const WRITES: &str = "writes the table";
const SENDS: &str = "sends";

/// Access of a relay to the model: its clock, and its table with all methods.
#[derive(Clone)]
pub(super) struct ModelAccess(pub(super) WorldHandle<OutboxModel>, pub(super) RelayIdentity);

/// Table with only the methods that have no default, as other crates implement it.
pub(super) struct MinimalTable(pub(super) ModelAccess);

/// Broker that hands messages to the model's receiver.
pub(super) struct ModelBroker {
    pub(super) access: ModelAccess,
    pub(super) requests_max: Option<NonZeroUsize>,
    pub(super) is_in_batch: AtomicBool,
}

/// Marks a broker as busy with a batch, until the call ends or is cancelled.
struct BatchGuard<'a>(&'a AtomicBool);

impl Drop for BatchGuard<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl ModelAccess {
    async fn call<T: Send + 'static>(
        &self,
        name: &'static str,
        act: impl FnOnce(&mut OutboxModel) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let kind = if name == READS { EffectKind::Read } else { EffectKind::Write };
        let answer = self.0.effect(kind, name, move |world| act(&mut world.model)).await;
        answer.ok_or_else(|| Failure::Unreachable { resource: name.to_owned(), reason: "lost".to_owned() })
    }

    async fn read_page(
        &self,
        after: i64,
        without: &[String],
        most: usize,
        condition: fn(&OutboxEntry) -> bool,
    ) -> Result<Vec<Row>, Failure> {
        let without = without.to_vec();
        self.call(READS, move |model| model.page(after, &without, most, condition)).await
    }

    async fn entries(
        &self,
        after: i64,
        most: usize,
        condition: fn(&OutboxEntry) -> bool,
    ) -> Result<Vec<OutboxEntry>, Failure> {
        self.call(READS, move |model| {
            let entries = model.table.values().filter(|entry| entry.number > after && condition(entry));
            entries.take(most).cloned().collect()
        })
        .await
    }

    async fn sleep(&self, time: Duration) {
        self.sleep_until(self.now() + time).await;
    }
}

fn is_new(entry: &OutboxEntry) -> bool {
    !entry.is_aside && entry.attempts == 0 && entry.reason.is_none()
}

fn is_unsent(entry: &OutboxEntry) -> bool {
    is_new(entry) || (entry.key.is_some() && (!entry.is_aside || entry.holds_key()))
}

#[async_trait]
impl RelayClock for ModelAccess {
    fn now(&self) -> Instant {
        let world = self.0.lock();
        world.model.start + world.model.elapsed
    }

    async fn sleep_until(&self, time: Instant) {
        if time <= self.now() {
            return;
        }
        let (wake, woken) = oneshot::channel();
        let start = self.0.lock().model.start;
        self.0.lock().model.timers.push((time - start, wake));
        woken.await.expect("a timer stays while its sleeper does");
    }
}

/// Implements the methods of [`Table`] that have no default, and these further ones.
macro_rules! implement_table {
    ($table:ty, $access:expr, { $($further:tt)* }) => {
        #[async_trait]
        impl Table for $table {
            async fn page(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
                $access(self).read_page(after, without, most, |entry| !entry.is_aside).await
            }

            async fn remove(&self, numbers: &[i64]) -> Result<(), Failure> {
                let numbers = numbers.to_vec();
                $access(self).call(WRITES, move |model| model.table.retain(|number, _| !numbers.contains(number))).await
            }

            async fn refuse(&self, number: i64, reason: &str, is_aside: bool) -> Result<(), Failure> {
                let setback = Setback { number, reason: reason.to_owned(), is_counted: true, is_aside };
                let relay = $access(self).1;
                $access(self).call(WRITES, move |model| model.note(&setback, relay)).await
            }

            async fn wait(&self, most: Duration) {
                $access(self).sleep(most.min(Duration::from_millis(100))).await;
            }

            async fn init(&self) -> Result<(), Failure> {
                unreachable!("a relay creates no table")
            }

            async fn refused(&self, _most: usize) -> Result<Vec<Refusal>, Failure> {
                unreachable!("only operators list refusals")
            }

            async fn revive(&self, _number: i64) -> Result<bool, Failure> {
                unreachable!("only operators revive rows")
            }

            async fn discard(&self, _number: i64) -> Result<bool, Failure> {
                unreachable!("only operators discard rows")
            }

            $($further)*
        }
    };
}

impl MinimalTable {
    fn access(&self) -> &ModelAccess {
        &self.0
    }
}

implement_table!(MinimalTable, MinimalTable::access, {});

implement_table!(ModelAccess, std::convert::identity, {
    async fn new_rows(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.read_page(after, without, most, is_new).await
    }

    async fn unsent(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.read_page(after, without, most, is_unsent).await
    }

    async fn key_rows(&self, keys: &[String], last: i64) -> Result<BTreeMap<String, KeyRows>, Failure> {
        let mut by_key = BTreeMap::new();
        let rows = self.read_page(i64::MIN, &[], usize::MAX, is_unsent).await?;
        rows.iter().filter(|row| row.number <= last).for_each(|row| KeyRows::count_row(&mut by_key, row));
        by_key.retain(|key, _| keys.contains(key));
        Ok(by_key)
    }

    fn can_hold_keys(&self) -> bool {
        true
    }

    async fn tried(&self, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        self.entries(after, most, |entry| !entry.is_aside && !is_new(entry)).await
    }

    async fn rows(&self, numbers: &[i64]) -> Result<Vec<Row>, Failure> {
        let mut rows = self.page(i64::MIN, &[], usize::MAX).await?;
        rows.retain(|row| numbers.contains(&row.number));
        Ok(rows)
    }

    async fn remove_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        let rows = rows.to_vec();
        self.call(WRITES, move |model| {
            model.table.retain(|number, entry| !rows.contains(&(*number, entry.id.clone())))
        })
        .await
    }

    async fn note_by_id(&self, setbacks: &[(Setback, String)]) -> Result<(), Failure> {
        let setbacks = setbacks.to_vec();
        let relay = self.1;
        self.call(WRITES, move |model| {
            for (setback, id) in setbacks {
                if model.has_row(setback.number, &id) {
                    model.note(&setback, relay);
                }
            }
        })
        .await
    }

    async fn list(&self, filter: EntryFilter, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        assert_eq!(filter, EntryFilter::Aside);
        self.entries(after, most, |entry| entry.is_aside).await
    }
});

impl ModelBroker {
    async fn send(&self, message: &Message) -> Publication {
        let id = message.id.parse().expect("the id is a number");
        let latency = self.access.0.lock().model.offer(id);
        self.access.sleep(latency).await;
        self.access.call(SENDS, move |model| model.receive(id)).await.unwrap_or_else(Publication::Failed)
    }
}

#[async_trait]
impl Broker for ModelBroker {
    async fn publish(&self, _messages: &[&Message]) -> Vec<Result<(), Failure>> {
        unreachable!("the relay offers messages")
    }

    async fn offer(&self, messages: &[&Message]) -> Vec<Publication> {
        let was_in_batch = self.is_in_batch.swap(true, Ordering::Relaxed);
        assert!(self.requests_max.is_some() || !was_in_batch, "a broker gets one batch at a time");
        let _guard = BatchGuard(&self.is_in_batch);
        join_all(messages.iter().map(|message| self.send(message))).await
    }

    fn requests_max(&self) -> Option<NonZeroUsize> {
        self.requests_max
    }
}
