//! The work on a shard, a term, an item or a run, and the calls that start the last three.

use crate::connection::DriverConnection;
use crate::holds::{CHECK_INTERVAL, DriverGrant, NamedHold};
use crate::protocol::{CallFailure, CallOutcome, DriverCall, NameTable};
use crate::protocol::{boot_time_ns, encode, lock_loss_name, print_line};
use bytes::Bytes;
use futures::FutureExt;
use oarlock_client::once::{OnceError, OnceRun};
use oarlock_client::recipes::Queue;
use oarlock_client::recipes::queue::{Claim, PutOptions};
use oarlock_client::recipes::singleton::Term;
use oarlock_client::{Client, Token};
use serde_json::json;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The library's handle of something that has a work.
pub trait WorkSignals: Send + Sync {
    fn guard(&self) -> Token;

    /// Returns the protocol's name for the cause if the program may not act.
    fn loss(&self) -> Option<&'static str>;

    /// Returns whether the library has asked the work to end.
    fn is_stopping(&self) -> bool;

    /// Returns whether the library has told the work of its loss. Otherwise it drops the work.
    fn is_loss_reported(&self) -> bool {
        false
    }

    fn attempt(&self) -> Option<u64> {
        None
    }
}

impl WorkSignals for Term {
    fn guard(&self) -> Token {
        self.guard()
    }

    fn loss(&self) -> Option<&'static str> {
        let cause = if self.session().valid_for().is_zero() { "unconfirmed" } else { "revoked" };
        self.valid_for().is_zero().then_some(cause)
    }

    fn is_stopping(&self) -> bool {
        self.stopping().now_or_never().is_some()
    }
}

impl WorkSignals for Claim {
    fn guard(&self) -> Token {
        self.token()
    }

    fn loss(&self) -> Option<&'static str> {
        self.valid_for().is_zero().then_some("unconfirmed")
    }

    fn is_stopping(&self) -> bool {
        self.stopping().now_or_never().is_some()
    }

    fn attempt(&self) -> Option<u64> {
        Some(self.attempt())
    }
}

/// A run, and the first cause of its loss. The library closes the run's session afterwards, which is another cause.
struct DriverRun(OnceRun, OnceLock<&'static str>);

impl WorkSignals for DriverRun {
    fn guard(&self) -> Token {
        self.0.guard()
    }

    fn loss(&self) -> Option<&'static str> {
        self.0.lost().now_or_never().map(|lost| *self.1.get_or_init(|| lock_loss_name(lost.cause)))
    }

    fn is_stopping(&self) -> bool {
        self.0.stopping().now_or_never().is_some()
    }

    fn attempt(&self) -> Option<u64> {
        Some(self.0.attempt().into())
    }
}

/// The fields of a call that describe its work.
#[derive(Clone)]
pub struct WorkPlan {
    client: Client,
    holds: Arc<NameTable<NamedHold>>,
    seconds: Option<Duration>,
    linger: Duration,
    key: Option<Bytes>,
    lock: Option<Bytes>,
    fails: bool,
}

/// Prints the last notices of a work, also if the library drops it.
struct WorkReport {
    name: String,
    signals: Arc<dyn WorkSignals>,
    /// The work's own result; `None` while it runs.
    outcome: Option<CallOutcome<()>>,
}

impl Drop for WorkReport {
    fn drop(&mut self) {
        let cause = self.signals.loss();
        if self.outcome.is_none() || self.signals.is_loss_reported() {
            print_line(json!({ "notice": "lost", "hold": self.name, "cause": cause }), boot_time_ns());
        }
        let error =
            self.outcome.take().and_then(Result::err).map(|failure| failure.to_json()["error"].clone());
        print_line(
            json!({ "notice": "stopped", "hold": self.name, "cause": cause, "error": error }),
            boot_time_ns(),
        );
    }
}

impl WorkPlan {
    pub fn new(client: &Client, holds: &Arc<NameTable<NamedHold>>, call: &DriverCall) -> CallOutcome<Self> {
        Ok(Self {
            client: client.clone(),
            holds: holds.clone(),
            seconds: call.seconds("seconds")?,
            linger: call.seconds("linger")?.unwrap_or_default(),
            key: call.has("key").then(|| call.bytes("key")).transpose()?,
            lock: call.has("lock").then(|| call.bytes("lock")).transpose()?,
            fails: call.flag("fail"),
        })
    }

    pub async fn work(self, name: String, signals: Arc<dyn WorkSignals>) -> CallOutcome<()> {
        let hold = self.holds.insert(&name, NamedHold::of_grant(DriverGrant::Work(signals.clone())));
        let started = json!({ "notice": "started", "hold": name, "token": hold.guard.revision, "attempt": signals.attempt() });
        print_line(started, boot_time_ns());

        let mut report = WorkReport { name, signals, outcome: None };
        let outcome = self.rounds(&report.name, &hold, &*report.signals).await;
        report.outcome = Some(outcome.clone());
        outcome.and_then(|()| hold.check())
    }

    async fn rounds(&self, name: &str, hold: &NamedHold, signals: &dyn WorkSignals) -> CallOutcome<()> {
        let mut end = self.seconds.map(|seconds| Instant::now() + seconds);
        let mut has_seen_stop = false;
        while !signals.is_loss_reported() {
            if signals.is_stopping() && !std::mem::replace(&mut has_seen_stop, true) {
                print_line(json!({ "notice": "stop", "hold": name }), boot_time_ns());
                end.get_or_insert(Instant::now() + self.linger);
            }
            hold.report_validity(name);
            if let Some(key) = &self.key {
                self.client
                    .txn()
                    .guard(hold.guard.clone())
                    .then(oarlock_client::op::add(key.clone(), 1))
                    .await?;
            }
            if end.is_some_and(|end| Instant::now() >= end) {
                break;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if let Some(lock) = &self.lock {
            let session = self.client.session().open().await?;
            session.mutex(lock.clone()).acquire().await?.release().await?;
        }
        if self.fails { Err(CallFailure::Failed) } else { Ok(()) }
    }
}

pub async fn lead(connection: &DriverConnection, plan: WorkPlan, call: &DriverCall) -> CallOutcome {
    let name = call.text("as")?;
    let singleton = connection.client.lead(call.bytes("name")?).value(name.to_owned());
    let work = |term| plan.clone().work(name.to_owned(), Arc::new(term));
    singleton.timeout(connection.session_timeout).run(work).await?;
    Ok(json!({}))
}

pub async fn enqueue(client: &Client, call: &DriverCall) -> CallOutcome {
    let priority = call.field::<Option<u8>>("priority")?.unwrap_or(PutOptions::default().priority);
    let options = PutOptions { priority, delay: call.seconds("delay")?.unwrap_or_default() };
    Queue::new(client, call.text("queue")?).put_with(call.bytes("payload")?, options).await?;
    Ok(json!({}))
}

pub async fn consume(connection: &DriverConnection, plan: WorkPlan, call: &DriverCall) -> CallOutcome {
    let name = call.text("as")?;
    let mut queue = Queue::new(&connection.client, call.text("queue")?);
    if let Some(attempts) = call.field("attempts")? {
        queue = queue.attempts(attempts);
    }
    let consumer = queue.consumer(name).retry_pause(call.seconds("pause")?.unwrap_or_default());
    let work = |item: Arc<Claim>| plan.clone().work(format!("{name}/{}", encode(item.payload())), item);
    consumer.timeout(connection.session_timeout).run(work).await?;
    Ok(json!({}))
}

pub async fn once(connection: &DriverConnection, plan: WorkPlan, call: &DriverCall) -> CallOutcome {
    let name = call.text("as")?.to_owned();
    let mut once = connection.client.once(call.text("name")?, call.text("slot")?);
    if let Some(attempts) = call.field("attempts")? {
        once = once.attempts(attempts);
    }
    let work = |run| plan.work(name, Arc::new(DriverRun(run, OnceLock::new())));
    match once.timeout(connection.session_timeout).run(work).await {
        Ok(ran) => Ok(json!({ "ran": ran.is_some() })),
        Err(OnceError::Failed(failure)) => Err(failure),
        Err(OnceError::Exhausted { .. }) => Err(CallFailure::Exhausted),
        Err(OnceError::Client(error)) => Err(error.into()),
    }
}
