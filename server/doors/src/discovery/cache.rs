//! Cache of the registry on this member, for many concurrent readers. Readers can wait for changes.
//!
//! The cache is eventually consistent and reports its age. It answers while the cluster has no leader. It is
//! filled, and follows the registry, from the first request on.

use super::feed;
use super::roster::Instances;
use super::table::ServiceTable;
use oarlock_base::observe::discovery::DiscoveryCounts;
use oarlock_base::tasks::Tasks;
use oarlock_node::shell::handle::{Handle, StreamPurpose};
use oarlock_types::{Event, Revision};
use slog::Logger;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, Once, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

/// Number of notification channels for waiting requests. A service's channel follows from the hash of its name,
/// so that a change wakes few requests that wait for other services.
const CHANNELS: usize = 64;
/// Time that a request waits for the registry to be read for the first time.
const LOAD_PATIENCE: Duration = Duration::from_secs(5);
/// Age of data that no quorum has confirmed since the member started. Its milliseconds fit into 32 bits with a sign.
const AGE_UNKNOWN: Duration = Duration::from_millis((1 << 31) - 1);

/// The cache of the registry.
pub struct Cache {
    table: RwLock<ServiceTable>,
    /// Time at which the cache was last known to be up to date; `None` until a quorum has confirmed it.
    confirmed_at: Mutex<Option<Instant>>,
    loaded: watch::Sender<bool>,
    through: watch::Sender<Revision>,
    channels: Vec<watch::Sender<()>>,
    begun: Once,
    source: CacheSource,
}

/// Dependencies of a cache.
pub struct CacheSource {
    /// The node.
    pub handle: Handle,
    /// Runs the task that follows the registry.
    pub tasks: Tasks,
    /// Counters of cached services and instances.
    pub counts: DiscoveryCounts,
    /// Limit on the memory of the instances.
    pub bytes_max: usize,
    /// Log for interruptions of the watch.
    pub logger: Logger,
}

/// A service in the cache.
#[derive(Clone, Debug)]
pub struct CachedService {
    /// Instances of the service.
    pub instances: Arc<Instances>,
    /// Revision after which the service did not change.
    pub changed: Revision,
    /// Revision up to which all changes are included.
    pub revision: Revision,
    /// Upper limit of the data's age.
    pub age: Duration,
}

/// Error: the registry has not been read yet, or is outdated.
#[derive(Clone, Copy, Debug)]
pub struct NotLoaded;

/// Error: the answer may lack instances that have found no room in the cache.
#[derive(Clone, Copy, Debug)]
pub struct RegistryFull;

impl Cache {
    /// Creates an empty cache.
    pub fn new(source: CacheSource) -> Arc<Self> {
        Arc::new(Self {
            table: RwLock::default(),
            confirmed_at: Mutex::default(),
            loaded: watch::Sender::new(false),
            through: watch::Sender::new(Revision(0)),
            channels: (0..CHANNELS).map(|_| watch::Sender::new(())).collect(),
            begun: Once::new(),
            source,
        })
    }

    /// Starts to follow the registry, unless that has been started before.
    pub fn begin(self: &Arc<Self>) {
        self.begun.call_once(|| {
            let CacheSource { handle, tasks, logger, .. } = &self.source;
            tasks.spawn(feed::run(self.clone(), handle.clone(), logger.clone()));
        });
    }

    /// Starts the cache if necessary, and waits until the registry has been read once.
    ///
    /// # Errors
    /// Reading the registry takes longer than 5 s, or the member knows that its data is outdated.
    pub async fn ready(self: &Arc<Self>) -> Result<(), NotLoaded> {
        self.begin();
        let mut loaded = self.loaded.subscribe();
        match timeout(LOAD_PATIENCE, loaded.wait_for(|loaded| *loaded)).await {
            Ok(Ok(_)) if !self.source.handle.is_outdated() => Ok(()),
            Ok(_) | Err(_) => Err(NotLoaded),
        }
    }

    /// Returns whether the registry has been read at least once.
    pub fn is_loaded(&self) -> bool {
        *self.loaded.borrow()
    }

    /// Creates the table for a new read of the registry.
    pub(super) fn empty_table(&self) -> ServiceTable {
        ServiceTable::limited(self.source.bytes_max)
    }

    /// Returns the cached instances of a service.
    ///
    /// # Errors
    /// Some of them may be missing.
    pub fn service(&self, name: &str) -> Result<CachedService, RegistryFull> {
        self.read(|table| {
            if !table.has_whole(name) {
                return Err(RegistryFull);
            }
            let (instances, changed) = table.service(name);
            Ok(CachedService { instances, changed, revision: table.through(), age: self.age() })
        })
    }

    /// Runs `look` on the whole table. It must be quick, because changes wait for it.
    pub fn read<T>(&self, look: impl FnOnce(&ServiceTable) -> T) -> T {
        look(&self.table.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Revision up to which the cache has all changes.
    pub fn revision(&self) -> Revision {
        *self.through.borrow()
    }

    /// Upper limit of the cache's age. Before the first confirmation by a quorum, the member's state can be of any
    /// age, and this is a very long time.
    pub fn age(&self) -> Duration {
        let fresh = *self.confirmed_at.lock().unwrap_or_else(PoisonError::into_inner);
        fresh.map_or(AGE_UNKNOWN, |fresh| fresh.elapsed())
    }

    /// Waits until the service has changed after this revision, until the deadline, or until the member stops
    /// serving. If this member has not reached the revision yet, it must do so first.
    pub async fn changed_after(&self, name: &str, after: Revision, until: Instant) {
        let mut bell = self.channel(name).subscribe();
        loop {
            bell.mark_unchanged();
            // No instances are borrowed while waiting: the next change would have to copy them.
            if self.read(|table| table.changed(name)) > after {
                return;
            }
            tokio::select! {
                rung = bell.changed() => if rung.is_err() { return },
                () = sleep_until(until.into()) => return,
                _ = self.source.handle.wait_until_out_of_service(StreamPurpose::Copy) => return,
            }
        }
    }

    /// Waits until the cache has all changes up to this revision, or until the deadline. Returns whether the
    /// revision was reached.
    pub async fn reach(&self, revision: Revision, until: Instant) -> bool {
        let mut through = self.through.subscribe();
        let reached = through.wait_for(|through| *through >= revision);
        matches!(tokio::time::timeout_at(until.into(), reached).await, Ok(Ok(_)))
    }

    /// Replaces the table by one that was read from the state, and wakes all waiting requests.
    pub(super) fn replace(&self, table: ServiceTable) {
        let through = table.through();
        self.change(|known| *known = table);
        self.move_to(through);
        self.loaded.send_replace(true);
        self.channels.iter().for_each(|bell| bell.send_replace(()));
    }

    /// Applies the events of whole revisions, and wakes the requests that wait for their services.
    pub(super) fn apply(&self, events: &[Event], through: Revision) {
        let changed = self.change(|table| table.apply(events, through));
        self.move_to(through);
        changed.iter().for_each(|service| self.channel(service).send_replace(()));
    }

    /// Records that nothing in the registry changed up to this revision.
    pub(super) fn pass(&self, through: Revision) {
        self.change(|table| table.pass(through));
        self.move_to(through);
    }

    /// Records that the cache was up to date at this time.
    pub(super) fn confirm(&self, asked: Instant) {
        *self.confirmed_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(asked);
    }

    fn change<T>(&self, change: impl FnOnce(&mut ServiceTable) -> T) -> T {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        let changed = change(&mut table);
        let (services, instances) = table.size();
        drop(table);
        self.source.counts.services.set(services as u64);
        self.source.counts.instances.set(instances as u64);
        changed
    }

    fn move_to(&self, through: Revision) {
        self.through.send_if_modified(|known| {
            let moves = through > *known;
            *known = through.max(*known);
            moves
        });
    }

    fn channel(&self, service: &str) -> &watch::Sender<()> {
        let mut hasher = DefaultHasher::new();
        service.hash(&mut hasher);
        &self.channels[(hasher.finish() % CHANNELS as u64) as usize]
    }
}
