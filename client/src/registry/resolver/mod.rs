//! Resolver: a cache of a service's instances, from which one is picked for each call.
//!
//! ```text
//!   table                every record, kept up to date; the last known one while the cluster is unreachable
//!      │  tags, health, reported failures    ── too few left? health is ignored (panic)
//!      │  zone                               ── too few left? other zones are used, too (spill-over)
//!      ▼
//!   usable instances ── policy ──►  a Pick, which reports the result of its call
//! ```

mod choice;
mod ejection;
mod pick;
mod saved_table;
mod select;
mod update_task;

pub use choice::Policy;
pub use ejection::Ejection;
pub use pick::Pick;

use super::check_name;
use super::listing::Listed;
use super::names::has_target;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::recipes::informer::{Delta, Informer};
use crate::types::prefix;
use choice::InstanceLoad;
use ejection::Ejections;
use futures::{Stream, StreamExt};
use oarlock_proto::registry::{self as records, Instance, parse_key};
use saved_table::SavedTable;
use select::{InstanceCandidate, InstanceFilter, Selection};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum time that a start waits for the cluster if the file contains a table.
const FRESH_WAIT: Duration = Duration::from_secs(1);
/// Time for which instances with expired sessions are kept. They are used only if health is ignored.
const EXPIRED_KEPT: Duration = Duration::from_secs(60);

/// Builder of a resolver.
#[must_use = "nothing happens until it is started"]
pub struct ResolverBuilder {
    client: Client,
    service: String,
    filter: InstanceFilter,
    policy: Policy,
    ejection: Ejection,
    file: Option<PathBuf>,
}

impl ResolverBuilder {
    pub(super) fn new(client: Client, service: &str) -> Self {
        let (tags, zone) = (Vec::new(), String::new());
        let filter = InstanceFilter { tags, zone, spill_below: 0.5, panic_threshold: 0.0 };
        let (policy, ejection) = (Policy::default(), Ejection::default());
        Self { client, service: service.to_owned(), filter, policy, ejection, file: None }
    }

    /// Uses only instances with this tag. With several tags, an instance must have all of them.
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.filter.tags.push(tag.into());
        self
    }

    /// Prefers instances in this zone; see [`spill_below`](Self::spill_below).
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.filter.zone = zone.into();
        self
    }

    /// Uses all zones when less than this fraction of the preferred zone's instances is usable, so that the
    /// remaining ones are not overloaded. 0: only when there is none. Default: 0.5.
    pub fn spill_below(mut self, share: f64) -> Self {
        self.filter.spill_below = share;
        self
    }

    /// Ignores health when less than this fraction of the known instances is usable. Then all instances except draining
    /// ones are used, including those whose session expired within the last minute. If most instances seem dead, the
    /// cause is probably their monitoring. Default: 0, which never ignores health.
    pub fn panic_threshold(mut self, share: f64) -> Self {
        self.filter.panic_threshold = share;
        self
    }

    /// Sets how one of several instances is picked. Default: [`Policy::WeightedRandom`].
    pub fn policy(mut self, policy: Policy) -> Self {
        self.policy = policy;
        self
    }

    /// Sets the rules by which reported failures eject an instance; see [`Pick::failed`].
    pub fn ejection(mut self, ejection: Ejection) -> Self {
        self.ejection = ejection;
        self
    }

    /// Stores the last table in this file, and starts with it if the cluster is unreachable. Each process and service
    /// needs its own file.
    pub fn persist(mut self, file: impl Into<PathBuf>) -> Self {
        self.file = Some(file.into());
        self
    }

    /// Starts the resolver, and waits for the first table: up to the client's deadline, or one second if the
    /// file has an older table.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names, fractions and files; the error if the cluster rejects the request;
    /// [`Error::NotProposed`] if the cluster does not respond. If the file contains a table, only the first one is an
    /// error.
    pub async fn start(self) -> Result<Resolver> {
        check_name("service", &self.service)?;
        for (what, share) in [
            ("spill_below", self.filter.spill_below),
            ("panic_threshold", self.filter.panic_threshold),
            ("the largest share of ejections", self.ejection.share_max),
        ] {
            if !(0.0..=1.0).contains(&share) {
                return Err(Error::Invalid { message: format!("{what} is {share}, not from 0 to 1") });
            }
        }
        let loaded = self.file.as_ref().map(|path| SavedTable::load(path, &self.service));
        let saved = loaded.transpose()?.flatten();
        let deadline = self.client.inner.options.deadline;
        let timeout = if saved.is_some() { FRESH_WAIT.min(deadline) } else { deadline };
        let has_table = saved.is_some();
        let resolver = Resolver::follow(self, saved);
        match tokio::time::timeout(timeout, resolver.inner.informer.synced()).await {
            Ok(Ok(())) => resolver.inner.take_listing(None),
            Ok(Err(_)) | Err(_) if has_table => {}
            Ok(Err(error)) => return Err(error),
            Err(_late) => {
                let why = resolver.failure().map_or_else(String::new, |failure| format!(": {failure}"));
                let service = resolver.service();
                let message = format!("{service} cannot be resolved; no answer within {deadline:?}{why}");
                let code = oarlock_proto::v1::ErrorCode::Unavailable;
                return Err(Error::NotProposed { code, message });
            }
        }
        Ok(resolver)
    }
}

/// Instance that may be picked.
#[derive(Debug)]
struct ResolvedInstance {
    pub(super) id: String,
    pub(super) record: Instance,
    in_flight: AtomicUsize,
}

impl ResolvedInstance {
    fn new(id: &str, record: Instance) -> Self {
        Self { id: id.to_owned(), record, in_flight: AtomicUsize::new(0) }
    }

    fn to_listed(&self) -> Listed {
        Listed { id: self.id.clone(), record: self.record.clone() }
    }
}

/// Known instances of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// Revision of the cluster from which the table is.
    pub revision: u64,
    /// Upper limit for the age of the table.
    pub age: Duration,
    /// True if the table comes from the file, because the cluster has not answered yet.
    pub is_remembered: bool,
    /// The instances, ordered by name, whatever their health.
    pub instances: Vec<Listed>,
}

/// Change of a service's instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The instance is new, or its record has changed.
    Set(Listed),
    /// The instance does not exist any more.
    Gone(Listed),
}

/// Instances of a service, kept up to date. Cheap to clone; the resolver stops when the last clone is dropped.
#[derive(Clone)]
pub struct Resolver {
    inner: Arc<ResolverInner>,
}

struct ResolverInner {
    service: String,
    informer: Informer<Instance>,
    saved: Option<SavedTable>,
    filter: InstanceFilter,
    policy: Policy,
    state: Mutex<ResolverState>,
    turn: AtomicUsize,
    /// Number of times that the set of usable instances may have changed.
    ticks: watch::Sender<u64>,
    /// Reason why the table could not be saved.
    save_failure: Mutex<Option<String>>,
    task: Mutex<Option<tokio::task::JoinHandle<()>>>,
}

/// State that changes between two picks.
struct ResolverState {
    /// Listed instances, by name.
    endpoints: BTreeMap<String, Arc<ResolvedInstance>>,
    /// Instances whose sessions have expired, with the time at which they are removed here.
    expired: BTreeMap<String, (Arc<ResolvedInstance>, Instant)>,
    ejections: Ejections,
    /// Usable instances, and the time until which they stay usable if nothing changes.
    selected: Option<(Arc<Selection>, Option<Instant>)>,
}

impl Resolver {
    fn follow(options: ResolverBuilder, saved: Option<SavedTable>) -> Self {
        let range = prefix(records::prefix(&options.service));
        let informer = Informer::with(&options.client, range, |record| {
            parse_key(&record.key).ok_or("its key does not name an instance")?;
            serde_json::from_slice::<Instance>(&record.value).map_err(|error| error.to_string())
        });
        if saved.is_some() {
            informer.note_saved_copy();
        }
        let known = saved.iter().flat_map(|table| &table.instances);
        let endpoints = known
            .map(|(id, record)| (id.clone(), Arc::new(ResolvedInstance::new(id, record.clone()))))
            .collect();
        let ejections = Ejections::new(options.ejection);
        let state = ResolverState { endpoints, expired: BTreeMap::new(), ejections, selected: None };
        let inner = Arc::new(ResolverInner {
            service: options.service,
            informer,
            saved,
            filter: options.filter,
            policy: options.policy,
            state: Mutex::new(state),
            turn: AtomicUsize::new(rand::random_range(0..1024)),
            ticks: watch::Sender::new(0),
            save_failure: Mutex::new(None),
            task: Mutex::new(None),
        });
        let task =
            tokio::spawn(update_task::run(Arc::downgrade(&inner), inner.informer.clone(), options.file));
        *inner.task.lock().expect("nobody panics while holding it") = Some(task);
        Self { inner }
    }

    /// Returns the name of the service.
    pub fn service(&self) -> &str {
        &self.inner.service
    }

    /// Picks an instance for one call, without waiting. Returns `None` if none is usable.
    pub fn pick(&self) -> Option<Pick> {
        self.pick_except(&[])
    }

    /// Picks an instance like [`pick`](Self::pick), but none of those with these names, which were already tried.
    pub fn pick_except(&self, tried: &[&str]) -> Option<Pick> {
        let selection = self.selection();
        let open: Vec<&Arc<ResolvedInstance>> =
            selection.endpoints.iter().filter(|endpoint| !tried.contains(&endpoint.id.as_str())).collect();
        let load = |endpoint: &&Arc<ResolvedInstance>| InstanceLoad {
            weight: endpoint.record.weight,
            in_flight: endpoint.in_flight.load(Relaxed),
        };
        let loads: Vec<InstanceLoad> = open.iter().map(load).collect();
        let draws = [rand::random_range(0.0..1.0), rand::random_range(0.0..1.0)];
        let turn = self.inner.turn.fetch_add(1, Relaxed);
        let chosen = choice::choose(self.inner.policy, &loads, turn, draws)?;
        Some(Pick::new(self.clone(), open[chosen].clone()))
    }

    /// Returns all usable instances, ordered by name.
    pub fn usable(&self) -> Vec<Listed> {
        self.selection().endpoints.iter().map(|endpoint| endpoint.to_listed()).collect()
    }

    /// Returns the instances whose sessions have expired within the last minute, and that were usable until then.
    pub(super) fn expired(&self) -> Vec<Listed> {
        let (mut candidates, _) = self.inner.state().candidates(Instant::now());
        // An operator may have taken the traffic from the instances of a name, which their old records do not show.
        candidates.retain(|candidate| !candidate.listed && !has_target(&candidate.endpoint.record));
        candidates.iter_mut().for_each(|candidate| candidate.listed = true);
        let selection = select::select(&candidates, &self.inner.filter);
        selection.endpoints.iter().map(|endpoint| endpoint.to_listed()).collect()
    }

    /// Returns all known instances, whatever their health.
    pub fn table(&self) -> Table {
        let is_remembered = !self.inner.informer.is_synced();
        let of_file = self.inner.saved.as_ref().map_or(0, |table| table.revision);
        let revision = if is_remembered { of_file } else { self.inner.informer.revision() };
        let state = self.inner.state();
        let instances = state.endpoints.values().map(|endpoint| endpoint.to_listed()).collect();
        Table { revision, age: self.age(), is_remembered, instances }
    }

    /// Returns an upper limit for the age of the table: the time since the cluster last confirmed it. It stays within
    /// some seconds while the cluster is available, and grows while it is not.
    pub fn age(&self) -> Duration {
        let of_file = || self.inner.saved.as_ref().map_or(Duration::MAX, SavedTable::age);
        self.inner.informer.age().unwrap_or_else(of_file)
    }

    /// Returns why the cluster cannot confirm the table at the moment, if it cannot.
    pub fn failure(&self) -> Option<Error> {
        self.inner.informer.failure()
    }

    /// Returns why the latest write of the file failed, if it did.
    pub fn persist_failure(&self) -> Option<String> {
        self.inner.save_failure.lock().expect("nobody panics while holding it").clone()
    }

    /// Returns whether health is ignored, because too few instances are healthy.
    pub fn is_panicking(&self) -> bool {
        self.selection().panicking
    }

    /// Returns whether other zones are used, because too few instances of the preferred zone are usable.
    pub fn is_spilling(&self) -> bool {
        self.selection().spilled
    }

    /// Returns a stream of the listed instances, and of every change from then on. A slow reader gets the latest state
    /// of each instance, but not every change. The stream ends with the resolver.
    pub fn changes(&self) -> impl Stream<Item = Change> + Send + Unpin + use<> {
        let named = |key: &[u8], record: &Instance| {
            let (_, id) = parse_key(key)?;
            Some(Listed { id: id.to_owned(), record: record.clone() })
        };
        let change = move |delta: Delta<Instance>| {
            let change = match delta {
                Delta::Upsert { item, .. } => named(&item.key, &item.value).map(Change::Set),
                Delta::Remove { previous, .. } => named(&previous.key, &previous.value).map(Change::Gone),
            };
            std::future::ready(change)
        };
        self.inner.informer.deltas().filter_map(change)
    }

    /// Waits until the set of usable instances may have changed.
    pub(super) async fn changed(&self, ticks: &mut watch::Receiver<u64>) {
        let until = self.inner.state().selected.as_ref().and_then(|(_, until)| *until);
        let due = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = ticks.changed() => {}
            () = due => {}
        }
    }

    pub(super) fn ticks(&self) -> watch::Receiver<u64> {
        self.inner.ticks.subscribe()
    }

    fn selection(&self) -> Arc<Selection> {
        let now = Instant::now();
        let mut state = self.inner.state();
        if let Some((selected, until)) = &state.selected
            && until.is_none_or(|until| until > now)
        {
            return selected.clone();
        }
        let (candidates, until) = state.candidates(now);
        let selection = Arc::new(select::select(&candidates, &self.inner.filter));
        state.selected = Some((selection.clone(), until));
        selection
    }

    /// Records the result of a call to an instance.
    fn report(&self, id: &str, went_well: bool) {
        let mut state = self.inner.state();
        if went_well {
            return state.ejections.succeeded(id);
        }
        let total = state.endpoints.len();
        if state.ejections.failed(id, total, Instant::now()) {
            state.selected = None;
            drop(state);
            self.inner.ticks.send_modify(|tick| *tick += 1);
        }
    }
}

impl ResolverInner {
    fn state(&self) -> MutexGuard<'_, ResolverState> {
        self.state.lock().expect("nobody panics while holding it")
    }

    fn change(&self, change: impl FnOnce(&mut ResolverState)) {
        let mut state = self.state();
        change(&mut state);
        state.selected = None;
        drop(state);
        self.ticks.send_modify(|tick| *tick += 1);
    }
}

impl Drop for ResolverInner {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut().ok().and_then(Option::take) {
            task.abort();
        }
    }
}

impl ResolverState {
    /// Returns all instances that could be selected, and the time until which this holds if nothing changes.
    fn candidates(&mut self, now: Instant) -> (Vec<InstanceCandidate>, Option<Instant>) {
        self.expired.retain(|_, (_, until)| *until > now);
        let candidate = |endpoint: &Arc<ResolvedInstance>, listed| InstanceCandidate {
            endpoint: endpoint.clone(),
            listed,
            ejected: self.ejections.is_ejected(&endpoint.id, now),
        };
        let listed = self.endpoints.values().map(|endpoint| candidate(endpoint, true));
        let expired = self.expired.values().map(|(endpoint, _)| candidate(endpoint, false));
        let candidates = listed.chain(expired).collect();
        let ends = self.expired.values().map(|(_, until)| *until);
        (candidates, ends.chain(self.ejections.next_end(now)).min())
    }
}
