//! Coordinator: begins transactions, and decides whether they commit.
//!
//! ```no_run
//! use oarlock_atomic::{Coordinator, Database, Error};
//! use oarlock_client::{Client, op};
//! use std::time::Duration;
//!
//! # async fn example<D: Database + 'static>(bank: D, shop: D) -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(["http://127.0.0.1:2379"]).await?;
//! let session = client.session().timeout(Duration::from_secs(5)).open().await?; // locks last 5 s after a crash
//! let coordinator =
//!     Coordinator::new(&session, "/atomic/shop").resource("bank", bank).resource("shop", shop).start().await?;
//!
//! let tx = coordinator.begin();
//! let _bank = tx.branch::<D>("bank").await?; // a connection to this database
//! let _shop = tx.branch::<D>("shop").await?;
//! tx.with(op::put("/orders/7", "paid"));
//! tx.commit().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//! * All branches commit, or none does. The decision is one write in Oarlock, which succeeds only while this
//!   coordinator's session is alive.
//! * A program that did not get the result of a commit can ask for the [outcome](Coordinator::outcome) as long as
//!   receipts are kept.
//!
//! # Failure model
//! Prepared branches hold their locks until they are finished. If this process dies, a [`Resolver`](crate::Resolver)
//! finishes them. So run a resolver in each process that has credentials for the databases.
//!
//! With several sites, branches are committed when the decision is covered; see `ClientBuilder::covered_wait`. A
//! switchover changes nothing. A failover ends the coordinator's session, and no coordinator starts until an operator
//! has confirmed the cluster.

pub use crate::core::Answer;

use crate::core::{CommitPlan, CoordinatorRegistration, Followers, ForgetQueue, TransactionProtocol};
use crate::error::{Error, NotCommitted};
use crate::id::{Domain, TxId, is_resource_name};
use crate::panics::catch_panic;
use crate::records::{DecisionRecord, ResourceRecord, TransactionKeys};
use crate::resource::{Database, Follower, Resource};
use crate::settings::Settings;
use crate::timed_resource::TimedResource;
use crate::trace::Event;
use crate::transaction::Transaction;
use bytes::Bytes;
use futures::FutureExt;
use oarlock_client::{Session, SessionState, Token};
use oarlock_steps::{Environment, OarlockEnvironment, micros};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, SystemTime};

/// Begins transactions, and decides whether they commit. Cheap to clone; all clones are the same coordinator. It ends
/// with its session, or when the last clone and the last transaction are dropped.
#[derive(Clone)]
pub struct Coordinator {
    shared: Arc<CoordinatorState>,
}

/// Builder of a [`Coordinator`].
#[must_use = "nothing happens until `start` is awaited"]
pub struct Builder {
    session: Session,
    keys: TransactionKeys,
    resources: BTreeMap<String, Arc<dyn Resource>>,
    databases: BTreeMap<String, AnyDatabase>,
    followers: Followers,
    settings: Option<Settings>,
    deadline: Option<Duration>,
    name: Option<String>,
    emit: EventListener,
}

/// Database of a type that is known only to the application.
type AnyDatabase = Arc<dyn Any + Send + Sync>;
type EventListener = Arc<dyn Fn(&Event) + Send + Sync>;

pub(crate) struct CoordinatorState {
    session: Session,
    /// Protocol for reads and writes that do not depend on the session.
    protocol: TransactionProtocol,
    registration: CoordinatorRegistration,
    domain: Domain,
    settings: Settings,
    databases: BTreeMap<String, AnyDatabase>,
    followers: Followers,
    last_number: AtomicU64,
    /// Transactions that have ended since the last cleanup of decisions.
    ended: Mutex<Vec<(TxId, DecisionRecord, Option<SystemTime>)>>,
    emit: EventListener,
}

impl Coordinator {
    /// Configures a coordinator of the transactions below `root`. Every user with the right to write there can decide
    /// transactions, so each application gets its own root.
    #[expect(clippy::new_ret_no_self, reason = "it is complete once it has started")]
    pub fn new(session: &Session, root: impl Into<String>) -> Builder {
        Builder {
            session: session.clone(),
            keys: TransactionKeys::new(root),
            resources: BTreeMap::new(),
            databases: BTreeMap::new(),
            followers: Followers::new(),
            settings: None,
            deadline: None,
            name: None,
            emit: Arc::new(|_| {}),
        }
    }

    /// Begins a transaction. Sends nothing yet.
    pub fn begin(&self) -> Transaction {
        Transaction::new(self.shared.clone(), self.shared.next_id())
    }

    /// Returns the outcome of any transaction of this root, also those of other coordinators. If the transaction has
    /// been undecided for too long, this call aborts it.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an id of another root; [`Error::Oarlock`] if Oarlock does not answer.
    pub async fn outcome(&self, id: TxId) -> Result<Answer, Error> {
        self.shared.protocol.outcome(id, false, "somebody who asked for its outcome").await
    }

    /// Returns the timeouts and intervals that the coordinator uses: those that were stored in the root when the
    /// coordinator started.
    pub fn settings(&self) -> &Settings {
        &self.shared.settings
    }
}

impl Builder {
    /// Adds a database in which transactions can have branches.
    pub fn resource<D: Database + 'static>(self, name: impl Into<String>, database: D) -> Self {
        self.shared(name, Arc::new(database))
    }

    /// Adds a database that a resolver or another part of the program uses, too. Otherwise like
    /// [`resource`](Self::resource).
    pub fn shared<D: Database + 'static>(mut self, name: impl Into<String>, database: Arc<D>) -> Self {
        let name = name.into();
        self.databases.insert(name.clone(), database.clone());
        self.foreign(name, database)
    }

    /// Adds a database whose branches other programs prepare; see [`Transaction::foreign`].
    pub fn foreign(mut self, name: impl Into<String>, resource: Arc<dyn Resource>) -> Self {
        self.resources.insert(name.into(), resource);
        self
    }

    /// Adds a follower, which carries out its part after the decision. This process notifies the follower at once; if
    /// that fails, resolvers do.
    pub fn follower(mut self, name: impl Into<String>, follower: Arc<dyn Follower>) -> Self {
        self.followers.insert(name.into(), follower);
        self
    }

    /// Sets new timeouts and intervals. They are stored in the root, and apply to all its users.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = Some(settings);
        self
    }

    /// Sets the maximum time from the beginning of a transaction to its last vote. It is stored in the root, and
    /// applies to all its users. The other settings of the root stay unchanged. Default: 10 s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sets the coordinator's name, which must be unique among the coordinators of the root. Default: a random name.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets a function that is called for each failure after a decision, and when decisions are forgotten.
    pub fn on_event(mut self, then: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.emit = Arc::new(then);
        self
    }

    /// Registers the coordinator and its resources.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names and settings; [`Error::OtherCluster`] after Oarlock was restored from a
    /// backup or has failed over to another site.
    pub async fn start(self) -> Result<Coordinator, Error> {
        let name = self.name.unwrap_or_else(|| format!("{:016x}", rand::random::<u64>()));
        let named = self.resources.keys().chain(self.followers.keys()).chain([&name]);
        named.map(String::as_str).try_for_each(check_name)?;
        if let Some(both) = self.resources.keys().find(|name| self.followers.contains_key(*name)) {
            return Err(Error::Invalid { message: format!("{both:?} names a database and a follower") });
        }
        let votes = self.resources.iter().map(|(name, resource)| (name, resource.describe(), false));
        let follows = self.followers.iter().map(|(name, follower)| (name, follower.describe(), true));
        let records: Vec<(String, ResourceRecord)> = votes
            .chain(follows)
            .map(|(name, address, follows)| (name.clone(), ResourceRecord { address, follows }))
            .collect();
        // After a failover nothing is decided until an operator has confirmed the cluster, which `join` checks.
        self.session.end_at_failover();
        let environment: Arc<dyn Environment> = Arc::new(OarlockEnvironment::new(self.session.client()));
        let mut protocol = TransactionProtocol { environment, keys: self.keys, resources: BTreeMap::new() };
        let mut domain = protocol.join(Domain(rand::random()), self.settings.as_ref()).await?;
        if let Some(deadline) = self.deadline.filter(|deadline| *deadline != domain.settings.deadline) {
            let settings = domain.settings.clone().with_deadline(deadline);
            domain = protocol.join(domain.id, Some(&settings)).await?;
        }
        protocol.resources = TimedResource::all(&self.resources, domain.settings.patience);
        let registration = protocol_with_session(&protocol, &self.session).register(&name, &records).await?;
        let shared = Arc::new(CoordinatorState {
            session: self.session,
            protocol,
            registration: registration.clone(),
            domain: domain.id,
            settings: domain.settings,
            databases: self.databases,
            followers: self.followers,
            last_number: AtomicU64::new(0),
            ended: Mutex::default(),
            emit: self.emit,
        });
        tokio::spawn(forget(Arc::downgrade(&shared), registration));
        Ok(Coordinator { shared })
    }
}

/// Copies the protocol, with writes that depend on a session.
fn protocol_with_session(protocol: &TransactionProtocol, session: &Session) -> TransactionProtocol {
    TransactionProtocol {
        environment: Arc::new(OarlockEnvironment::with_session(session)),
        ..protocol.clone()
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    if is_resource_name(name) {
        return Ok(());
    }
    let message = format!("{name:?} cannot be a name: 1 to 64 letters, digits, '-', '_' and '.' can");
    Err(Error::Invalid { message })
}

/// Forgets ended transactions at regular intervals, until the coordinator ends.
async fn forget(shared: Weak<CoordinatorState>, mut registration: CoordinatorRegistration) {
    let mut forget_queue = ForgetQueue::default();
    loop {
        let Some(pause) = shared.upgrade().map(|shared| shared.settings.forget_every) else { return };
        tokio::time::sleep(pause).await;
        let Some(shared) = shared.upgrade() else { return };
        if matches!(shared.session.state(), SessionState::Lost { .. }) {
            return;
        }
        for (tx, record, confirmed) in std::mem::take(&mut *lock(&shared.ended)) {
            forget_queue.put(tx, record, confirmed);
        }
        let protocol = protocol_with_session(&shared.protocol, &shared.session);
        let emit = |event| shared.emit(&event);
        // Decisions that cannot be forgotten now are tried again. After this coordinator's epoch, resolvers forget
        // them.
        let forgotten =
            catch_panic(forget_queue.forget(&protocol, &shared.settings, Some(&mut registration), &emit))
                .await;
        if let Err(reason) = forgotten {
            // Resolvers forget the dropped decisions after the epoch.
            forget_queue = ForgetQueue::default();
            shared.emit(&Event::Unreachable { resource: "decisions".to_owned(), reason });
        }
    }
}

impl CoordinatorState {
    /// Returns a new, unique id. It contains the time.
    fn next_id(&self) -> TxId {
        let now = micros(SystemTime::now());
        let next = |last: u64| now.max(last + 1);
        let last =
            self.last_number.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(next(last)));
        let number = next(last.unwrap_or_else(|last| last));
        TxId { domain: self.domain, epoch: self.registration.epoch, number }
    }

    /// Reports an event. A branch that has ended as decided is expected here, and not reported.
    fn emit(&self, event: &Event) {
        if !matches!(event, Event::Finished { .. }) {
            (self.emit)(event);
        }
    }

    /// Refuses work while no decision could be written, because its branches would stay in doubt.
    pub(crate) fn check_ready(&self) -> Result<(), Error> {
        let cause = match (self.session.lost().now_or_never(), self.session.state()) {
            (Some(cause), _) => {
                let cause = cause.unwrap_or_else(|| "it was closed".to_owned());
                format!("the coordinator's session is over: {cause}. Start another coordinator")
            }
            (None, SessionState::Healthy) if !self.session.valid_for().is_zero() => return Ok(()),
            (None, _) => "Oarlock has not answered for some time. It may have no quorum".to_owned(),
        };
        Err(Error::NotReady { cause })
    }

    pub(crate) fn database<D: Database + 'static>(&self, name: &str) -> Result<Arc<D>, Error> {
        let database = self.databases.get(name).cloned().map(Arc::downcast::<D>);
        database.and_then(Result::ok).ok_or_else(|| Error::Invalid {
            message: format!("the coordinator has no {} named {name:?}", std::any::type_name::<D>()),
        })
    }

    pub(crate) fn has_resource(&self, name: &str) -> bool {
        self.protocol.resources.contains_key(name)
    }

    pub(crate) fn has_follower(&self, name: &str) -> bool {
        self.followers.contains_key(name)
    }

    /// Rolls back branches that other programs may have prepared for an aborted transaction.
    pub(crate) async fn abort(&self, tx: TxId, branches: Vec<String>) {
        self.protocol.give_up(&self.settings, tx, &branches, &|event| self.emit(&event)).await;
    }

    /// Commits or aborts a transaction, and starts the deliveries to followers. Returns the databases that have not
    /// committed yet.
    pub(crate) async fn commit(self: Arc<Self>, plan: CommitPlan) -> Result<Vec<String>, NotCommitted> {
        let tx = plan.tx;
        let deliveries = plan.deliveries.clone();
        let session = OarlockEnvironment::with_session(&self.session);
        let emit = |event| self.emit(&event);
        let ended = self.protocol.commit(&session, &self.registration.key, &self.settings, plan, &emit).await;
        if let Some((record, is_done)) = ended.decided {
            let confirmed = is_done.then(SystemTime::now);
            lock(&self.ended).push((tx, record, confirmed));
            if !deliveries.is_empty() {
                tokio::spawn(self.clone().deliver(tx, deliveries));
            }
        }
        ended.answer.map(|()| ended.unfinished)
    }

    async fn deliver(self: Arc<Self>, tx: TxId, deliveries: Vec<(String, Bytes)>) {
        let emit = |event| self.emit(&event);
        for (name, payload) in deliveries {
            if let Some(follower) = self.followers.get(&name) {
                // Resolvers repeat deliveries that were not confirmed.
                let _ = self.protocol.deliver(follower.as_ref(), &tx.branch(name), &payload, &emit).await;
            }
        }
    }
}

impl Drop for CoordinatorState {
    fn drop(&mut self) {
        // Ends the epoch at once. If this fails, the epoch ends with the session.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let token = Token::of_key(self.registration.key.clone(), self.registration.epoch);
        let end = self.session.delete(self.registration.key.clone()).guard(token);
        runtime.spawn(async move { drop(end.await) });
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // A panic cannot leave the value half-changed, because each use is a single change.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
