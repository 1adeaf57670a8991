//! Resolver: finishes transactions that dead coordinators have left behind. Every process that has credentials for the
//! databases may run a resolver; they can run concurrently.
//!
//! ```no_run
//! use oarlock_atomic::{Resolver, Resource};
//! use oarlock_client::Client;
//! use std::sync::Arc;
//!
//! # async fn example(bank: Arc<dyn Resource>, shop: Arc<dyn Resource>) -> oarlock_client::Result<()> {
//! let client = Client::connect(["http://127.0.0.1:2379"]).await?;
//! let running = Resolver::new(&client, "/atomic/shop")
//!     .resource("bank", bank)
//!     .resource("shop", shop)
//!     .on_event(|event| eprintln!("{event}"))
//!     .start();
//! println!("in doubt for {:?}", running.oldest_in_doubt());
//! running.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # What it does
//! * Every second, and at once when a coordinator ends, the resolver lists the prepared branches and finishes them as
//!   decided. It rolls back transactions whose coordinator cannot commit them any more.
//! * It delivers payloads to followers, until they confirm.
//! * It publishes the number of branches in doubt in an ephemeral key, for `oarlock doctor`.
//! * It deletes ("forgets") decisions of ended coordinators, some time after the last branch has ended.
//! * Every day, it compares the receipts of all databases, records missing ones, and removes old ones. It also removes
//!   old receipts of messages, even if no transaction was ever begun.
//!
//! # Failure model
//! A panic in a driver or in this crate ends one pass over one database. The panic is reported as an event, and the
//! next pass runs as usual.

use crate::coordinator::lock;
use crate::core::{BranchScan, FollowerDeliveries, Followers, ForgetQueue, InDoubt, TransactionProtocol};
use crate::error::Error;
use crate::id::Domain;
use crate::in_doubt_report::InDoubtPublisher;
use crate::panics::catch_panic;
use crate::purge::purge;
use crate::records::TransactionKeys;
use crate::resource::{Follower, Resource};
use crate::settings::Settings;
use crate::timed_resource::TimedResource;
use crate::trace::{Event, Report};
use futures::StreamExt;
use oarlock_client::{Client, WatchItem, prefix};
use oarlock_steps::{Environment, OarlockEnvironment};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Pause before a watch is restarted after it has ended.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// Time for which a resolver that stops tries to remove its ephemeral key.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Resolver: finishes branches in doubt, forgets decisions, and compares and purges receipts.
#[must_use = "nothing happens until it is started, or passes once"]
pub struct Resolver {
    context: ResolverContext,
    scan: BranchScan,
    deliveries: FollowerDeliveries,
    upkeep: ResolverUpkeep,
}

/// Root, databases and settings that all tasks of a resolver use.
struct ResolverContext {
    client: Client,
    keys: TransactionKeys,
    resources: BTreeMap<String, Arc<dyn Resource>>,
    followers: Followers,
    /// New settings for the root, until they are stored.
    wanted: Mutex<Option<Settings>>,
    /// Interval between passes, from the root's settings.
    pause: Mutex<Duration>,
    emit: Arc<dyn Fn(&Event) + Send + Sync>,
}

/// Periodic maintenance: forgetting, comparing, purging.
#[derive(Default)]
struct ResolverUpkeep {
    forget_queue: ForgetQueue,
    forgot: Option<Instant>,
    /// Time at which receipts of messages were last purged, for roots without a domain.
    purged: Option<Instant>,
}

/// Report and time of the last pass over each database.
type LatestReports = BTreeMap<String, (Report, Instant)>;

/// Running resolver. Dropping it stops the resolver at once.
pub struct Running {
    reports: watch::Receiver<LatestReports>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Resolver {
    /// Creates a resolver for the transactions below `root`.
    pub fn new(client: &Client, root: impl Into<String>) -> Self {
        let context = ResolverContext {
            client: client.clone(),
            keys: TransactionKeys::new(root),
            resources: BTreeMap::new(),
            followers: Followers::new(),
            wanted: Mutex::default(),
            pause: Mutex::new(Settings::default().scan_every),
            emit: Arc::new(|_| {}),
        };
        let (scan, deliveries, upkeep) =
            (BranchScan::default(), FollowerDeliveries::default(), ResolverUpkeep::default());
        Self { context, scan, deliveries, upkeep }
    }

    /// Adds a database.
    pub fn resource(mut self, name: impl Into<String>, resource: Arc<dyn Resource>) -> Self {
        self.context.resources.insert(name.into(), resource);
        self
    }

    /// Adds a follower, which carries out its part after the decision.
    pub fn follower(mut self, name: impl Into<String>, follower: Arc<dyn Follower>) -> Self {
        self.context.followers.insert(name.into(), follower);
        self
    }

    /// Sets new timeouts and intervals. They are stored in the root, and apply to all its users.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.context.wanted = Mutex::new(Some(settings));
        self
    }

    /// Sets a function that is called for each event.
    pub fn on_event(mut self, then: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.context.emit = Arc::new(then);
        self
    }

    /// Makes one pass over all databases, and does all maintenance that is due.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer. The report names databases that do not answer.
    pub async fn pass(&mut self) -> Result<Report, Error> {
        let events = Mutex::default();
        let names: Vec<&str> = self.context.resources.keys().map(String::as_str).collect();
        let in_doubt = self.context.scan(&names, &mut self.scan, &events).await?;
        self.context.deliver(&mut self.deliveries, &events).await?;
        self.upkeep.pass(&self.context, &events).await?;
        Ok(report(in_doubt, events))
    }

    /// Makes passes at regular intervals, and at once when a coordinator ends. The resolver continues while Oarlock is
    /// unreachable, and a database that does not answer does not delay the others.
    pub fn start(self) -> Running {
        let (stop, stopped) = watch::channel(false);
        let (latest, reports) = watch::channel(LatestReports::new());
        let (wake, woken) = watch::channel(());
        let wakeup = ResolverWakeup { stopped, woken };
        let context = Arc::new(self.context);
        let mut tasks = JoinSet::new();
        for name in context.resources.keys().cloned() {
            tasks.spawn(context.clone().resolve_database(name, latest.clone(), wakeup.clone()));
        }
        tasks.spawn(context.clone().keep_delivering(self.deliveries, wakeup.clone()));
        tasks.spawn(self.upkeep.run(context.clone(), wakeup.clone()));
        tasks.spawn(context.clone().keep_publishing(reports.clone(), wakeup.clone()));
        tasks.spawn(context.watch_coordinators(wake, wakeup));
        Running { reports, stop, tasks }
    }
}

fn report(in_doubt: InDoubt, events: Mutex<Vec<Event>>) -> Report {
    let events = events.into_inner().unwrap_or_default();
    Report { events, in_doubt: in_doubt.count, oldest: in_doubt.oldest }
}

fn oldest_in_doubt(reports: &LatestReports) -> Option<Duration> {
    reports.values().filter_map(|(report, at)| Some(report.oldest? + at.elapsed())).max()
}

/// Signals that end the pauses of the resolver's tasks.
#[derive(Clone)]
struct ResolverWakeup {
    stopped: watch::Receiver<bool>,
    /// Signal that a coordinator has ended.
    woken: watch::Receiver<()>,
}

impl ResolverWakeup {
    /// Waits for `pause`, or until a coordinator ends. Returns `false` when the resolver stops.
    async fn pause(&mut self, pause: Duration) -> bool {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = self.woken.changed() => {}
            _ = self.stopped.changed() => {}
        }
        !*self.stopped.borrow()
    }
}

/// Reason why a pass has no result.
enum Interruption {
    Failed,
    /// The pass panicked, and the state that it keeps between passes may be inconsistent.
    Panicked,
}

impl ResolverContext {
    /// Prepares a pass: returns the protocol and the root's settings, or `None` if no coordinator has used the root
    /// yet.
    async fn open_protocol(&self) -> Result<Option<(TransactionProtocol, Settings)>, Error> {
        let environment: Arc<dyn Environment> = Arc::new(OarlockEnvironment::new(&self.client));
        let mut protocol =
            TransactionProtocol { environment, keys: self.keys.clone(), resources: BTreeMap::new() };
        let wanted = lock(&self.wanted).clone();
        if let Some(settings) = wanted {
            match protocol.join(Domain(rand::random()), Some(&settings)).await {
                Ok(_) => *lock(&self.wanted) = None,
                // Branches with receipts can be finished even so.
                Err(Error::OtherCluster { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let Some(snapshot) = protocol.read_snapshot(&[]).await? else { return Ok(None) };
        let settings = snapshot.domain.settings;
        protocol.resources = TimedResource::all(&self.resources, settings.patience);
        *lock(&self.pause) = settings.scan_every;
        Ok(Some((protocol, settings)))
    }

    /// Returns the followers with receipts. They never have branches in doubt, but their old receipts are purged like
    /// those of databases.
    fn followers_with_receipts(&self) -> BTreeMap<String, Arc<dyn Resource>> {
        let with_receipts =
            self.followers.iter().map(|(name, follower)| (name, follower.clone().with_receipts()));
        with_receipts.filter_map(|(name, resource)| Some((name.clone(), resource?))).collect()
    }

    async fn scan(
        &self,
        names: &[&str],
        scan: &mut BranchScan,
        events: &Mutex<Vec<Event>>,
    ) -> Result<InDoubt, Error> {
        let Some((protocol, _)) = self.open_protocol().await? else { return Ok(InDoubt::default()) };
        Ok(scan.pass(&protocol, names, &|event| self.emit(events, event)).await?.unwrap_or_default())
    }

    async fn deliver(
        &self,
        deliveries: &mut FollowerDeliveries,
        events: &Mutex<Vec<Event>>,
    ) -> Result<(), Error> {
        if self.followers.is_empty() {
            return Ok(());
        }
        let Some((protocol, _)) = self.open_protocol().await? else { return Ok(()) };
        deliveries.pass(&protocol, &self.followers, &|event| self.emit(events, event)).await
    }

    /// Finishes branches in doubt in one database, at regular intervals.
    async fn resolve_database(
        self: Arc<Self>,
        name: String,
        latest: watch::Sender<LatestReports>,
        mut wakeup: ResolverWakeup,
    ) {
        let mut scan = BranchScan::default();
        loop {
            let events = Mutex::default();
            match self.guarded(&name, self.scan(&[&name], &mut scan, &events)).await {
                Ok(in_doubt) => {
                    let look = (report(in_doubt, events), Instant::now());
                    latest.send_modify(|reports| drop(reports.insert(name.clone(), look)));
                }
                Err(Interruption::Failed) => {}
                // The times at which branches were first seen are determined again.
                Err(Interruption::Panicked) => scan = BranchScan::default(),
            }
            if !wakeup.pause(self.pause()).await {
                return;
            }
        }
    }

    async fn keep_delivering(
        self: Arc<Self>,
        mut deliveries: FollowerDeliveries,
        mut wakeup: ResolverWakeup,
    ) {
        loop {
            let events = Mutex::default();
            let delivered = self.guarded("followers", self.deliver(&mut deliveries, &events)).await;
            if let Err(Interruption::Panicked) = delivered {
                deliveries = FollowerDeliveries::default();
            }
            if !wakeup.pause(self.pause()).await {
                return;
            }
        }
    }

    /// Publishes the branches in doubt, once every database has had a pass.
    async fn keep_publishing(
        self: Arc<Self>,
        mut reports: watch::Receiver<LatestReports>,
        mut wakeup: ResolverWakeup,
    ) {
        let mut publisher = InDoubtPublisher::new(&self.client, &self.keys);
        let publish = async {
            while reports.changed().await.is_ok() {
                let latest = reports.borrow_and_update().clone();
                if latest.len() == self.resources.len() {
                    let branches = latest.values().map(|(report, _)| report.in_doubt).sum();
                    let is_unreachable = |event: &Event| matches!(event, Event::Unreachable { .. });
                    let unreachable =
                        latest.iter().filter(|(_, (report, _))| report.events.iter().any(is_unreachable));
                    let unreachable = unreachable.map(|(name, _)| name.clone()).collect();
                    // The next pass tries again, and the passes report that Oarlock is unreachable.
                    let _ = publisher.publish(branches, oldest_in_doubt(&latest), unreachable).await;
                }
            }
        };
        tokio::select! {
            () = publish => {}
            _ = wakeup.stopped.changed() => {}
        }
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, publisher.close()).await;
    }

    /// Wakes the other tasks whenever a coordinator's key is deleted.
    async fn watch_coordinators(self: Arc<Self>, wake: watch::Sender<()>, mut wakeup: ResolverWakeup) {
        loop {
            let mut ends = self.client.watch(prefix(self.keys.coordinators())).deletes_only().start();
            loop {
                let item = tokio::select! {
                    item = ends.next() => item,
                    _ = wakeup.stopped.changed() => return,
                };
                match item {
                    Some(Ok(WatchItem::Events(_) | WatchItem::Resync { .. })) => wake.send_replace(()),
                    Some(Ok(WatchItem::Created { .. } | WatchItem::Progress { .. })) => {}
                    Some(Err(_)) | None => break,
                }
            }
            // Without the watch, the other tasks still wake up at their regular intervals.
            if !wakeup.pause(WATCH_PAUSE).await {
                return;
            }
        }
    }

    fn pause(&self) -> Duration {
        *lock(&self.pause)
    }

    fn emit(&self, events: &Mutex<Vec<Event>>, event: Event) {
        (self.emit)(&event);
        lock(events).push(event);
    }

    /// Runs a part of a task that must not end the task, and reports errors and panics as events.
    async fn guarded<T>(
        &self,
        what: &str,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Interruption> {
        let (resource, reason, interrupted) = match catch_panic(work).await {
            Ok(Ok(done)) => return Ok(done),
            // Databases that do not answer do not cause an error here.
            Ok(Err(error)) => ("Oarlock", error.to_string(), Interruption::Failed),
            Err(reason) => (what, reason, Interruption::Panicked),
        };
        let event = Event::Unreachable { resource: resource.to_owned(), reason };
        // The listener itself may have panicked, and the panic's message was printed.
        let _ = catch_panic(async { (self.emit)(&event) }).await;
        Err(interrupted)
    }
}

impl ResolverUpkeep {
    async fn pass(&mut self, context: &ResolverContext, events: &Mutex<Vec<Event>>) -> Result<(), Error> {
        let emit = |event| context.emit(events, event);
        let Some((mut protocol, settings)) = context.open_protocol().await? else {
            // A program that only has inboxes never begins a transaction, so its root has no settings.
            let settings = Settings::default();
            if self.purged.is_none_or(|last| last.elapsed() >= settings.compare_every) {
                self.purged = Some(Instant::now());
                let mut all = TimedResource::all(&context.resources, settings.patience);
                all.extend(TimedResource::all(&context.followers_with_receipts(), settings.patience));
                purge_messages(&all, &settings, &emit).await;
            }
            return Ok(());
        };
        if self.forgot.is_none_or(|last| last.elapsed() >= settings.forget_every) {
            self.forgot = Some(Instant::now());
            self.forget_queue.gather(&protocol).await?;
            self.forget_queue.forget(&protocol, &settings, None, &emit).await?;
        }
        protocol.resources.extend(TimedResource::all(&context.followers_with_receipts(), settings.patience));
        let compared = protocol.compare(false, &emit).await?;
        // Receipts of messages are in the same table.
        protocol.resources.retain(|name, _| compared.contains(name));
        purge_messages(&protocol.resources, &settings, &emit).await;
        Ok(())
    }

    async fn run(mut self, context: Arc<ResolverContext>, mut wakeup: ResolverWakeup) {
        loop {
            let events = Mutex::default();
            if let Err(Interruption::Panicked) = context.guarded("upkeep", self.pass(&context, &events)).await
            {
                self.forget_queue = ForgetQueue::default();
            }
            if !wakeup.pause(context.pause()).await {
                return;
            }
        }
    }
}

/// Removes the receipts of messages that cannot be delivered again.
async fn purge_messages(
    resources: &BTreeMap<String, Arc<dyn Resource>>,
    settings: &Settings,
    emit: &(dyn Fn(Event) + Send + Sync),
) {
    for (name, resource) in resources {
        let (purged, resource) = (purge(resource.as_ref(), settings).await, name.clone());
        match purged {
            Ok(0) => {}
            Ok(receipts) => emit(Event::Purged { resource, receipts }),
            Err(failure) => emit(Event::Unreachable { resource, reason: failure.to_string() }),
        }
    }
}

impl Running {
    /// Summarises the last passes over all databases.
    pub fn report(&self) -> Report {
        let reports = self.reports.borrow();
        let events = reports.values().flat_map(|(report, _)| report.events.iter().cloned()).collect();
        let in_doubt = reports.values().map(|(report, _)| report.in_doubt).sum();
        let oldest = reports.values().filter_map(|(report, _)| report.oldest).max();
        Report { events, in_doubt, oldest }
    }

    /// Returns how long the oldest branch has been in doubt. Alert on this value. It keeps rising while Oarlock or a
    /// database is unreachable. Transactions that are being decided also count, for moments.
    pub fn oldest_in_doubt(&self) -> Option<Duration> {
        oldest_in_doubt(&self.reports.borrow())
    }

    /// Stops the resolver after its current work.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        // A panic in a task is a bug in this crate, and was printed.
        while self.tasks.join_next().await.is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_told_and_ends_one_piece_of_work() {
        let client = Client::builder().connect_lazy(["http://127.0.0.1:1"]).expect("an address");
        let latest = Arc::new(Mutex::new(Vec::new()));
        let events = latest.clone();
        let resolver = Resolver::new(&client, "/t").on_event(move |event| {
            lock(&events).push(event.to_string());
            panic!("the listener, too");
        });
        let broken = async { panic!("a wrong index") };
        let done: Result<(), Interruption> = resolver.context.guarded("bank", broken).await;
        assert!(matches!(done, Err(Interruption::Panicked)));
        assert_eq!(*lock(&latest), ["bank: out of reach: a defect in this program: a wrong index"]);
        assert!(matches!(resolver.context.guarded("bank", async { Ok(7) }).await, Ok(7)));
    }
}
