//! Prefetched range: an informer, and a file that stands in for it until it has reached the cluster.
//!
//! The file has a checksum and a protobuf message. It is replaced as a whole, and ignored if it is damaged.

use super::file::{CACHE, LockedFolder};
use super::{AbortOnDrop, OfflineError, blocking};
use crate::client::Client;
use crate::milliseconds::{now_ms, whole_ms};
use crate::recipes::informer::{Informer, Snapshot};
use crate::types::KeyRange;
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use oarlock_proto::v1;
use prost::Message;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// Minimum time between two saves of a range that keeps changing.
const SAVE_PAUSE: Duration = Duration::from_secs(1);
/// Interval at which an unchanged range is saved, for its age. Long, to spare flash memory.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// Content of a cache's file.
#[derive(Message)]
struct SavedRange {
    #[prost(uint64, tag = "1")]
    revision: u64,
    /// Time at which the records were current, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    confirmed_ms: u64,
    /// Keys and values, in key order.
    #[prost(message, repeated, tag = "3")]
    records: Vec<v1::KeyValue>,
}

impl SavedRange {
    /// Reads a file; `None` if there is none.
    fn load(path: &Path) -> Result<Option<Self>, String> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| OfflineError::of_file(path, error).to_string())?,
        };
        let intact =
            bytes.split_first_chunk().filter(|(sum, body)| u64::from_le_bytes(**sum) == xxh3_64(body));
        let saved = intact.and_then(|(_, body)| Self::decode(body).ok());
        saved.map(Some).ok_or_else(|| format!("{} is damaged; its keys are fetched again", path.display()))
    }
}

/// Records of a range at one revision, with their age.
pub(super) struct RangeView {
    records: ViewedRecords,
    pub(super) age: Option<Duration>,
}

enum ViewedRecords {
    Fetched(Snapshot<Bytes>),
    Saved(Arc<SavedRange>),
}

impl RangeView {
    pub(super) fn revision(&self) -> u64 {
        match &self.records {
            ViewedRecords::Fetched(snapshot) => snapshot.revision(),
            ViewedRecords::Saved(saved) => saved.revision,
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        match &self.records {
            ViewedRecords::Fetched(snapshot) => snapshot.get(key).map(|item| item.value.clone()),
            ViewedRecords::Saved(saved) => {
                let index = saved.records.binary_search_by(|record| record.key[..].cmp(key)).ok()?;
                Some(saved.records[index].value.clone())
            }
        }
    }

    pub(super) fn records(&self) -> BTreeMap<Bytes, Bytes> {
        match &self.records {
            ViewedRecords::Fetched(snapshot) => {
                snapshot.iter().map(|item| (item.key.clone(), item.value.clone())).collect()
            }
            ViewedRecords::Saved(saved) => {
                saved.records.iter().map(|record| (record.key.clone(), record.value.clone())).collect()
            }
        }
    }
}

/// Range that is kept up to date in memory and on disk.
pub(super) struct CachedRange {
    range: v1::KeyRange,
    /// Content of the file at the start.
    saved: Option<Arc<SavedRange>>,
    saver: Arc<RangeSaver>,
    _task: AbortOnDrop,
}

impl CachedRange {
    /// Reads the range's file, and begins to fetch the range.
    pub(super) async fn open(client: &Client, folder: &Arc<LockedFolder>, range: KeyRange) -> Self {
        let path = folder.path.join(format!("{CACHE}{:016x}", xxh3_64(&range.0.encode_to_vec())));
        let file = path.clone();
        let loaded = blocking(move || SavedRange::load(&file)).await;
        let saver = Arc::new(RangeSaver {
            informer: Informer::raw(client, range.clone()),
            folder: folder.clone(),
            path,
            saving: Mutex::new(()),
            failure: Mutex::new(loaded.as_ref().err().cloned()),
        });
        let _task = AbortOnDrop(tokio::spawn(saver.clone().run()));
        Self { range: range.0, saved: loaded.ok().flatten().map(Arc::new), saver, _task }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match &self.range.range_end[..] {
            [] => self.range.key == key,
            [0] => key >= &self.range.key[..],
            end => key >= &self.range.key[..] && key < end,
        }
    }

    pub(super) fn view(&self) -> RangeView {
        // The age is read first, so that it is an upper limit for the snapshot, too.
        let informer = &self.saver.informer;
        match (informer.age(), &self.saved) {
            (None, Some(saved)) => {
                let age = now_ms().checked_sub(saved.confirmed_ms).map(Duration::from_millis);
                RangeView { records: ViewedRecords::Saved(saved.clone()), age }
            }
            (age, _) => RangeView { records: ViewedRecords::Fetched(informer.snapshot()), age },
        }
    }

    /// Waits until there are records on disk, or until saving them has failed.
    pub(super) async fn fetched(&self) {
        if self.saved.is_none() {
            self.save_revision(0).await;
        }
    }

    /// Waits until the informer has reached a revision, and saves its records.
    pub(super) async fn save_revision(&self, revision: u64) {
        self.saver.informer.confirmed().await;
        self.saver.informer.reached(revision).await;
        self.saver.save().await;
    }

    pub(super) fn failure(&self) -> Option<String> {
        let of_file = lock(&self.saver.failure).clone();
        of_file.or_else(|| Some(self.saver.informer.failure()?.to_string()))
    }
}

/// Writer of a range's file.
struct RangeSaver {
    informer: Informer<Bytes>,
    folder: Arc<LockedFolder>,
    path: PathBuf,
    /// Held during a save, so that older records never replace newer ones.
    saving: Mutex<()>,
    failure: Mutex<Option<String>>,
}

impl RangeSaver {
    /// Saves the records after each change, until it is aborted.
    async fn run(self: Arc<Self>) {
        self.informer.confirmed().await;
        let mut changes = self.informer.deltas();
        loop {
            while tokio::task::unconstrained(changes.next()).now_or_never().flatten().is_some() {}
            self.save().await;
            tokio::time::sleep(SAVE_PAUSE).await;
            while tokio::time::timeout(REFRESH_INTERVAL, changes.next()).await.is_err() {
                let is_confirmed_again = self.informer.age().is_some_and(|age| age < REFRESH_INTERVAL);
                if is_confirmed_again || lock(&self.failure).is_some() {
                    break;
                }
            }
        }
    }

    async fn save(self: &Arc<Self>) {
        let saver = self.clone();
        blocking(move || saver.write_file()).await;
    }

    fn write_file(&self) {
        let _saving = lock(&self.saving);
        let (now_ms, Some(age)) = (now_ms(), self.informer.age()) else { return };
        let snapshot = self.informer.snapshot();
        let records = snapshot.iter().map(|item| v1::KeyValue {
            key: item.key.clone(),
            value: item.value.clone(),
            ..v1::KeyValue::default()
        });
        let confirmed_ms = now_ms.saturating_sub(whole_ms(age) + 1);
        let saved = SavedRange { revision: snapshot.revision(), confirmed_ms, records: records.collect() };
        let body = saved.encode_to_vec();
        let written = self.folder.replace(&self.path, &[&xxh3_64(&body).to_le_bytes(), &body]);
        *lock(&self.failure) =
            written.err().map(|error| OfflineError::of_file(&self.path, error).to_string());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
