//! Offline use: a cache and an outbox on the local disk, for programs that must work while no member is reachable.
//!
//! ```no_run
//! use oarlock_client::{Client, prefix};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Unlike `connect`, this needs no member.
//! let client = Client::builder().connect_lazy(["10.0.0.1:2379", "10.1.0.1:2379"])?;
//! let offline = client.offline("/var/lib/till/oarlock").prefetch(prefix("/menu/")).open().await?;
//! let menu = offline.get("/menu/today");
//! println!("{:?}, at most {:?} old", menu.value, menu.age);
//! offline.enqueue("/queues/orders", "2 coffees").await?; // on disk now, in the cluster later
//! # Ok(())
//! # }
//! ```
//!
//! # Model
//! The outbox numbers its writes, and stores each on disk before it accepts it. A task sends them in order. The key
//! `{root}/{outbox}/last` has the number of the last write that has arrived. It changes in the same transaction as the
//! writes, and only if it is unchanged since the task read it. A write stays on disk until it is
//! [covered](crate::site). If a failover rewinds that key, the task sends the missing writes again.
//!
//! # Guarantees
//! * An accepted write takes effect in the cluster exactly once, after all earlier writes of its outbox.
//! * A [conditional write](Offline::cas) that finds another value changes nothing, and becomes a [`WriteConflict`].
//! * Reads are local, show the program's own writes, and have an upper limit for their age. If the cache cannot be
//!   updated or saved, a read may show the value from before a covered write.
//!
//! # Failure model
//! * A write that the cluster rejects, for example for a missing permission, is tried again, and later writes wait,
//!   until you [discard](Offline::discard) it. [`Offline::status`] has the reason.
//! * A full disk and a damaged file refuse new writes: [`OfflineError`]. Accepted writes are still sent.
//! * An inbox may book a queue entry that a failover then loses. The entry comes again with the same
//!   [id](OfflineEntry::id), by which the inbox recognises it.
//!
//! | module | holds |
//! | --- | --- |
//! | `format` | the outbox's file as bytes, and its parser |
//! | `file` | the folder, its lock, and durable changes of the outbox's file |
//! | `state` | the outbox in memory |
//! | `outbox` | changes of file and memory together |
//! | `sender` | tasks that send writes, and forget the covered ones |
//! | `cache` | prefetched ranges and their files |

mod builder;
mod cache;
mod conflict;
mod entry;
mod error;
mod file;
mod format;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod outbox;
mod sender;
mod state;

pub use builder::OfflineBuilder;
pub use conflict::WriteConflict;
pub use entry::OfflineEntry;
pub use error::OfflineError;
pub use state::{OfflineStatus, OutboxRepair};

use crate::client::Client;
use crate::members_file::MembersFile;
use crate::types::prefix;
use bytes::Bytes;
use cache::CachedRange;
use file::LockedFolder;
use format::{OutboxRecord, RecordKind};
use outbox::DiskOutbox;
use prost::Message;
use state::OutboxKeys;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Maximum size of a value. A conflict with both values must fit into one request.
pub const VALUE_BYTES_MAX: usize = 256 * 1024;
/// Maximum size of a key or of a queue's path. The cluster's limit is 16 KiB, and a queue adds to its path.
pub const KEY_BYTES_MAX: usize = 15 * 1024;
/// Interval at which [`Offline::next_conflict`] looks into the local cache.
const CONFLICT_POLL: Duration = Duration::from_millis(50);

/// Cache and outbox in a folder. Created by [`Client::offline`]. Cheap to clone. Dropping the last clone stops the
/// sending, and releases the folder.
///
/// Each write returns its number when it is on disk. If you drop its future, it may still be accepted.
#[derive(Clone)]
pub struct Offline(Arc<OpenOffline>);

struct OpenOffline {
    client: Client,
    folder: Arc<LockedFolder>,
    keys: OutboxKeys,
    outbox: Arc<DiskOutbox>,
    prefetched: Arc<[CachedRange]>,
    /// Replaced when a repair gives the outbox a new id.
    conflicts: Arc<Mutex<Arc<CachedRange>>>,
    _members: Arc<MembersFile>,
    _sender: AbortOnDrop,
}

/// Task that ends with this value.
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Result of a local read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalValue {
    /// Value of the key; `None` if it does not exist, or was never fetched.
    pub value: Option<Bytes>,
    /// Upper limit for the time since the cluster confirmed the cache. `None` if the key was never fetched, or if the
    /// clock was set back since.
    pub age: Option<Duration>,
    /// True if the value comes from a write of this outbox that the cache does not have yet.
    pub is_pending: bool,
}

impl Offline {
    /// Reads a prefetched key. Sends no request.
    pub fn get(&self, key: impl AsRef<[u8]>) -> LocalValue {
        let key = key.as_ref();
        // Borrowed before the cache is read, so that no write is forgotten in between.
        let state = self.0.outbox.state.borrow();
        let Some(range) = self.0.prefetched.iter().find(|range| range.contains(key)) else {
            return LocalValue::default();
        };
        let view = range.view();
        match state.pending_write(key, view.revision()) {
            Some(record) => LocalValue { value: record.new_value(), age: view.age, is_pending: true },
            None => LocalValue { value: view.get(key), age: view.age, is_pending: false },
        }
    }

    /// Reads the prefetched keys that begin with a prefix. Sends no request.
    pub fn list(&self, prefix: impl AsRef<[u8]>) -> BTreeMap<Bytes, LocalValue> {
        let mut keys: Vec<Bytes> = self.0.outbox.state.borrow().written_keys().cloned().collect();
        keys.extend(self.0.prefetched.iter().flat_map(|range| range.view().records()).map(|(key, _)| key));
        let wanted = keys.into_iter().filter(|key| key.starts_with(prefix.as_ref()));
        wanted.map(|key| (key.clone(), self.get(key))).filter(|(_, local)| local.value.is_some()).collect()
    }

    /// Waits until all prefetched ranges have records, from the cluster or from an earlier run.
    pub async fn fetched(&self) {
        for range in self.0.prefetched.iter() {
            range.fetched().await;
        }
    }

    /// Puts an [entry](OfflineEntry) into the [queue](crate::recipes::queue) at a path.
    pub async fn enqueue(&self, queue: &str, body: impl Into<Bytes>) -> Result<u64, OfflineError> {
        self.enqueue_named(queue, &format!("{:032x}", rand::random::<u128>()), body).await
    }

    /// Puts an entry with a name, such as the number of a sale. An inbox books only the first of this outbox's entries
    /// with the same queue and name. So after a crash you can repeat a write of which you do not know whether it was
    /// accepted, but not after the repair of a mismatch, which changes the outbox's id. A name has 1 to 128 visible ASCII characters.
    pub async fn enqueue_named(
        &self,
        queue: &str,
        name: &str,
        body: impl Into<Bytes>,
    ) -> Result<u64, OfflineError> {
        let (path, body) = (Bytes::from(queue.trim_end_matches('/').to_owned()), body.into());
        self.check(&path, &body)?;
        let item = entry::encode(self.outbox_id(), name, &body)?;
        self.append(OutboxRecord::new(RecordKind::Enqueue, path, item)).await
    }

    /// Sets a key, whatever its value is when the write arrives.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, OfflineError> {
        let (key, value) = (key.into(), value.into());
        self.check(&key, &value)?;
        self.append(OutboxRecord::new(RecordKind::Put, key, value)).await
    }

    /// Removes a key, whatever its value is when the write arrives.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<u64, OfflineError> {
        let key = key.into();
        self.check(&key, &[])?;
        self.append(OutboxRecord::new(RecordKind::Delete, key, Bytes::new())).await
    }

    /// Sets a key if it has the expected value when the write arrives (`None`: if it does not exist). Otherwise the key
    /// stays as it is, and the write becomes a [conflict](Self::conflicts).
    pub async fn cas(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<u64, OfflineError> {
        let (key, value) = (key.into(), value.into());
        self.check(&key, &value)?;
        self.append(OutboxRecord { expected, ..OutboxRecord::new(RecordKind::Cas, key, value) }).await
    }

    /// Returns the conflicts that you have not dismissed, oldest first. They last over restarts. Sends no request.
    pub fn conflicts(&self) -> Vec<WriteConflict> {
        let cache = self.0.conflicts.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (state, view) = (self.0.outbox.state.borrow(), cache.view());
        let open =
            view.records().into_iter().filter(|(key, _)| state.pending_write(key, view.revision()).is_none());
        open.filter_map(|(_, value)| WriteConflict::decode(value).ok()).collect()
    }

    /// Waits until there is a conflict, and returns the oldest. Returns the same one until you dismiss it.
    pub async fn next_conflict(&self) -> WriteConflict {
        loop {
            if let Some(conflict) = self.conflicts().into_iter().next() {
                return conflict;
            }
            tokio::time::sleep(CONFLICT_POLL).await;
        }
    }

    /// Removes the conflict of the write with this number. The removal is a write of the outbox, too.
    pub async fn dismiss(&self, number: u64) -> Result<u64, OfflineError> {
        let key = self.0.keys.conflict(self.outbox_id(), number);
        self.append(OutboxRecord::new(RecordKind::Delete, key.into(), Bytes::new())).await
    }

    /// Waits until the cluster has the write with this number. A failover may still make the outbox send it again.
    pub async fn wait_until_sent(&self, number: u64) {
        self.0.outbox.wait_for(|state| state.sent >= number).await;
    }

    /// Waits until the write with this number survives the loss of a site, and the outbox has forgotten it.
    pub async fn wait_until_covered(&self, number: u64) {
        self.0.outbox.wait_for(|state| state.header.covered >= number).await;
    }

    /// Returns how far the writes have come, and what holds them up.
    pub fn status(&self) -> OfflineStatus {
        let cache_failure = self.0.prefetched.iter().find_map(CachedRange::failure);
        OfflineStatus { cache_failure, ..self.0.outbox.state.borrow().status() }
    }

    /// Lets the outbox go on after [damage](OfflineStatus::damage) or a [mismatch](OfflineStatus::mismatch), and does
    /// nothing otherwise. Returns the numbers of the unreadable writes.
    ///
    /// After damage, it keeps a copy of the file, and skips the unreadable writes. After a mismatch, the outbox gets a
    /// new id, and sends all writes that it has: an inbox recognises repeated entries, but keys may be written twice.
    ///
    /// # Errors
    /// [`OfflineError::Invalid`] if the member's site seems to be left behind by a failover, and the errors of the disk.
    pub async fn repair(&self) -> Result<OutboxRepair, OfflineError> {
        self.repair_outbox(false).await
    }

    /// Repairs like [`repair`](Self::repair), and also accepts a cluster in an earlier timeline. If that is really an
    /// abandoned site, the writes that are sent there are lost.
    pub async fn repair_for_new_cluster(&self) -> Result<OutboxRepair, OfflineError> {
        self.repair_outbox(true).await
    }

    /// Gives up the [rejected](OfflineStatus::rejected) write, so that later ones are sent. The write still takes
    /// effect if the cluster accepts an attempt that is under way.
    ///
    /// # Errors
    /// [`OfflineError::Invalid`] for any other number, [`OfflineError::Damaged`], and the errors of the disk.
    pub async fn discard(&self, number: u64) -> Result<(), OfflineError> {
        let outbox = self.0.outbox.clone();
        blocking(move || outbox.discard(number)).await
    }

    async fn repair_outbox(&self, is_new_cluster: bool) -> Result<OutboxRepair, OfflineError> {
        let (open, before) = (&self.0, self.outbox_id());
        let outbox = open.outbox.clone();
        let report = blocking(move || outbox.repair(is_new_cluster)).await?;
        if self.outbox_id() != before {
            let range = prefix(open.keys.conflicts(self.outbox_id()));
            let cache = CachedRange::open(&open.client, &open.folder, range).await;
            *open.conflicts.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(cache);
        }
        Ok(report)
    }

    fn outbox_id(&self) -> u64 {
        self.0.outbox.state.borrow().header.id
    }

    /// Refuses a write that the cluster would never take, because it would hold up all later ones.
    fn check(&self, key: &[u8], value: &[u8]) -> Result<(), OfflineError> {
        let message = if key.is_empty() || key.len() > KEY_BYTES_MAX {
            format!("a key or a queue's path has 1 to {KEY_BYTES_MAX} bytes, not {}", key.len())
        } else if value.len() > VALUE_BYTES_MAX {
            format!("a value has at most {VALUE_BYTES_MAX} bytes, not {}", value.len())
        } else if self.0.keys.is_reserved(key) {
            format!("{:?} is among the keys that outboxes keep for themselves", String::from_utf8_lossy(key))
        } else {
            return Ok(());
        };
        Err(OfflineError::Invalid(message))
    }

    async fn append(&self, record: OutboxRecord) -> Result<u64, OfflineError> {
        let outbox = self.0.outbox.clone();
        blocking(move || outbox.append(record)).await
    }
}

/// Runs work on files in a thread that may block.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task next.
        Err(_) => std::future::pending().await,
    }
}
