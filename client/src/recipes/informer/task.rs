//! Task that keeps an informer up to date.

use super::{Decode, Delta, SharedState};
use crate::client::Client;
use crate::endpoints::ClusterEpoch;
use crate::error::{Error, Result};
use crate::types::{KeyRange, KeyValue};
use crate::watch::{Watch, WatchItem};
use futures::StreamExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between reads of the cluster's revision.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Maximum time for a watch to reach a revision that the cluster is known to have.
const LAG_MAX: Duration = Duration::from_secs(6);
/// First and longest pause after a failure; pauses double.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);

pub(super) struct InformerTask<T> {
    client: Client,
    range: KeyRange,
    decode: Box<Decode<T>>,
    shared: Arc<SharedState<T>>,
}

/// Revision that the cluster had when it was asked, and that the watch has to reach.
#[derive(Clone, Copy)]
struct Milestone {
    revision: u64,
    asked: Instant,
}

impl<T: Send + Sync + 'static> InformerTask<T> {
    pub(super) fn new(
        client: Client,
        range: KeyRange,
        decode: Box<Decode<T>>,
        shared: Arc<SharedState<T>>,
    ) -> Self {
        Self { client, range, decode, shared }
    }

    /// Runs until it is aborted. Reads the whole range, and then watches it.
    pub(super) async fn run(self) {
        let mut pause = PAUSE;
        loop {
            let begun = Instant::now();
            let Err(error) = self.follow().await;
            self.note(|state| state.failure = Some(error));
            if begun.elapsed() > PAUSE_MAX {
                pause = PAUSE;
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.5))).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Reads the range, then watches it until an error that the watch itself cannot recover from.
    async fn follow(&self) -> Result<std::convert::Infallible> {
        let asked = Instant::now();
        let epoch = self.client.inner.endpoints.epoch();
        let page = self.client.range(self.range.clone()).all().await?;
        self.list(page.revision, &page.records);
        self.note(|state| (state.confirmed, state.failure) = (Some(asked), None));
        loop {
            self.watch(epoch).await?;
        }
    }

    /// Watches the changes after the known state, which was first read in `epoch`, until the member that serves the
    /// watch is found to be cut off.
    async fn watch(&self, epoch: ClusterEpoch) -> Result<()> {
        let from = self.shared.state().revision + 1;
        let mut watch = self.client.watch(self.range.clone()).from(from).resync().progress_every(CHECK_EVERY);
        watch.epoch = epoch;
        let mut items: Watch = watch.start();
        let mut pages = ResyncPages::default();
        let mut checks = Box::pin(futures::stream::unfold((), |()| async {
            tokio::time::sleep(CHECK_EVERY).await;
            Some((self.milestone().await, ()))
        }));
        let mut awaited: Option<Milestone> = None;
        loop {
            tokio::select! {
                item = items.next() => {
                    let ended = || Error::Unknown { message: "the watch ended".into() };
                    self.take(item.ok_or_else(ended)??, &mut pages);
                }
                milestone = checks.next() => {
                    let milestone = milestone.transpose()?.flatten();
                    awaited = awaited.or(milestone);
                }
            }
            let revision = self.shared.state().revision;
            match awaited {
                Some(milestone) if milestone.revision <= revision => {
                    self.note(|state| (state.confirmed, state.failure) = (Some(milestone.asked), None));
                    awaited = None;
                }
                // The read succeeded but the watch did not catch up, so its member is cut off. A new watch
                // uses another one.
                Some(milestone) if milestone.asked.elapsed() > LAG_MAX => return Ok(()),
                Some(_) | None => {}
            }
        }
    }

    /// Reads the cluster's current revision linearizably. Returns `None` while the cluster is unreachable.
    ///
    /// # Errors
    /// Fails if the cluster's revision is lower than before, which means that it is another cluster.
    async fn milestone(&self) -> Result<Option<Milestone>> {
        let asked = Instant::now();
        let seen = self.shared.state().revision;
        match self.client.range(self.range.clone()).limit(1).keys_only().await {
            Ok(page) if page.revision < seen => {
                let now = page.revision;
                let message = format!("the cluster is at revision {now} and was at {seen}; reading it anew");
                Err(Error::Unknown { message })
            }
            Ok(page) => Ok(Some(Milestone { revision: page.revision, asked })),
            Err(error) => {
                self.note(|state| state.failure = Some(error));
                Ok(None)
            }
        }
    }

    fn take(&self, item: WatchItem, pages: &mut ResyncPages) {
        match item {
            WatchItem::Created { .. } => {}
            WatchItem::Progress { revision } => {
                self.note(|state| state.revision = state.revision.max(revision))
            }
            WatchItem::Events(events) => {
                let mut state = self.shared.state();
                for event in &events {
                    let delta = state.apply(event, &*self.decode);
                    self.tell(delta);
                }
                drop(state);
                self.shared.tick();
            }
            WatchItem::Resync { revision, records, last } => {
                if let Some(all) = pages.add(revision, records, last) {
                    self.list(revision, &all);
                }
            }
        }
    }

    fn list(&self, revision: u64, records: &[KeyValue]) {
        let mut state = self.shared.state();
        state.next_origins = self.client.inner.endpoints.epoch().origins;
        let deltas = state.replace(revision, records, &*self.decode);
        self.tell(deltas);
        drop(state);
        self.shared.tick();
    }

    /// Sends changes to the readers. The caller holds the lock, so that a new reader sees each change exactly
    /// once.
    fn tell(&self, deltas: impl IntoIterator<Item = Delta<T>>) {
        for delta in deltas {
            // Fails if there are no readers.
            let _ = self.shared.deltas.send(delta);
        }
    }

    fn note(&self, change: impl FnOnce(&mut super::InformerState<T>)) {
        change(&mut self.shared.state());
        self.shared.tick();
    }
}

/// The pages of a resync, until they are complete.
#[derive(Default)]
struct ResyncPages {
    revision: u64,
    records: Vec<KeyValue>,
}

impl ResyncPages {
    /// Adds a page. Returns all records with the last one. A page of another revision starts over.
    fn add(&mut self, revision: u64, page: Vec<KeyValue>, last: bool) -> Option<Vec<KeyValue>> {
        if self.revision != revision {
            *self = Self { revision, records: Vec::new() };
        }
        self.records.extend(page);
        last.then(|| std::mem::take(self).records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_another_revision_begin_anew() {
        let record = |key: &'static str| KeyValue { key: key.into(), ..KeyValue::default() };
        let mut pages = ResyncPages::default();
        assert_eq!(pages.add(7, vec![record("a")], false), None);
        assert_eq!(pages.add(9, vec![record("b")], false), None);
        assert_eq!(pages.add(9, vec![record("c")], true), Some(vec![record("b"), record("c")]));
        assert_eq!(pages.add(9, vec![record("d")], true), Some(vec![record("d")]));
    }
}
