//! A pool of shards: members join, own shards, hand them over, leave, are paused and die.
//!
//! A member relies on a grant from the time at which it learned of it until it released the shard or got no token for
//! it any more. A grant that was lost before the member noticed it does not count. The member's writes carry the
//! shard's epoch.
//!
//! A small pool runs while the servers have faults, and a large one in [`rounds`] afterwards.

mod observer;
mod rounds;
#[cfg(test)]
mod tests;

use super::library::{self, ANY, freeze, lives, record, valid_until};
use super::{Deadline, Workload, WorkloadContext};
use crate::door::ClientApi;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use oarlock_client::pool::{Assignment, Member, MemberHandle, Policy, ShardLoss, Shards};
use oarlock_client::{Client, Error, Session};
use oarlock_faults::history::{Failure, FailureKind, Journal, Process};
use rand::Rng;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

const SMALL: PoolSettings = PoolSettings {
    name: "pool",
    shards: 12,
    check_every: Duration::from_millis(40),
    write_probability: 0.3,
    answer_probability: 0.9,
};

/// A pool, and the behaviour of its members.
struct PoolSettings {
    name: &'static str,
    shards: u32,
    /// Interval at which a member checks that it still owns a shard.
    check_every: Duration,
    /// Probability of a write after each check.
    write_probability: f64,
    /// Probability that a member acts on a request to prepare or release a shard.
    answer_probability: f64,
}

impl PoolSettings {
    /// Returns the key of a shard in the history.
    fn key(&self, shard: &[u8]) -> String {
        format!("{}/{}", self.name, String::from_utf8_lossy(shard))
    }
}

#[derive(Default)]
pub(super) struct Pool {
    values: Arc<AtomicU64>,
    /// Keeps the observer of the small pool running.
    observer: Arc<OnceLock<watch::Receiver<observer::ShardOwners>>>,
}

impl Workload for Pool {
    fn name(&self) -> &'static str {
        "pool"
    }
    fn about(&self) -> &'static str {
        "shards are owned by members who come, hand over, stop and die; each has one owner at a time"
    }
    fn apis(&self) -> &'static [ClientApi] {
        &[ClientApi::Native]
    }
    fn prepare(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        let observer = self.observer.clone();
        Box::pin(async move {
            let policy = Policy { handoff: Duration::from_secs(3), ..Policy::default() };
            let created = create(&context, &SMALL, policy).await;
            observer.get_or_init(|| observer::start(&SMALL, created, context.common));
        })
    }
    fn client(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        let values = self.values.clone();
        lives(context, async move |context: &mut WorkloadContext| match context.number {
            0 => operate(context).await,
            _ => life(&values, context).await,
        })
    }
    fn finish(&self, mut context: WorkloadContext) -> BoxFuture<'static, ()> {
        let values = self.values.clone();
        // At the end, one member gets all shards.
        let is_first = context.address() == context.common.addresses.borrow()[0];
        if !is_first {
            return Box::pin(async {});
        }
        Box::pin(async move {
            finish(&values, &mut context).await;
            rounds::run(values, context).await;
        })
    }
    fn checks(&self) -> &'static [&'static str] {
        &["owners"]
    }
}

/// Creates a pool, and returns a revision from which a watch gets all its events.
async fn create(context: &WorkloadContext, pool: &PoolSettings, policy: Policy) -> u64 {
    let deadline = Deadline::new();
    while deadline.again().await {
        let Some(client) = library::connect(context).await else { continue };
        match client.pools().create(pool.name, Shards::Slots(pool.shards), policy.clone()).await {
            Ok(revision) => return revision,
            // An earlier attempt succeeded, but its response was lost.
            Err(error) if error.pool_refusal().is_some() => break,
            Err(_) => {}
        }
    }
    1
}

/// Runs an operator, who moves shards.
async fn operate(context: &mut WorkloadContext) {
    let Some(client) = library::connect(context).await else { return };
    let pools = client.pools();
    while !context.is_over() {
        context.wait(Duration::from_millis(700)).await;
        let to = format!("m{}", context.chance.random_range(1..9));
        let shard = context.chance.random_range(0..SMALL.shards).to_string();
        let input = json!({ "to": to });
        let key = SMALL.key(shard.as_bytes());
        let call = pools.move_shard(SMALL.name, shard.into(), to.into());
        let _ = record(context, "move", Some(&key), input, call, |revision| json!({ "revision": revision }))
            .await;
    }
}

/// Way in which a member leaves the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkerEnd {
    HandOver,
    Leave,
    Die,
}

/// Runs one member until it leaves or dies.
async fn life(values: &Arc<AtomicU64>, context: &mut WorkloadContext) {
    let Some(client) = library::connect(context).await else { return };
    let timeout = Duration::from_millis(context.chance.random_range(2_000..4_000));
    let Some(session) = library::open(context, &client, timeout).await else { return };
    let name = format!("m{}", context.number);
    let Some(member) = join(context, &SMALL, &session, &name).await else { return };
    let end = match context.chance.random_range(0..10) {
        0..4 => WorkerEnd::HandOver,
        4..7 => WorkerEnd::Leave,
        _ => WorkerEnd::Die,
    };
    let mut owned = OwnedShards::new(context, &SMALL, client, member.handle(), name, values.clone());
    let mut member = member;
    let deadline = Instant::now() + Duration::from_millis(context.chance.random_range(2_000..15_000));
    while !context.is_over() && Instant::now() < deadline {
        serve(&mut member, &mut owned, context).await;
        if context.chance.random_bool(0.02) {
            freeze(context, timeout, 2.0);
            owned.record_tokens(context);
        }
    }
    if end == WorkerEnd::HandOver {
        hand_over(&mut member, &mut owned, context, Duration::from_secs(3)).await;
    }
    owned.end_all(if end == WorkerEnd::Die { TenureEnd::Died } else { TenureEnd::Stopped }).await;
    if end != WorkerEnd::Die {
        let _ = record(context, "leave", None, json!({}), member.leave(), |()| json!({})).await;
        library::close(context, session).await;
    }
}

/// Joins the pool. Under the name of a dead member, this waits until the dead member's session has ended.
async fn join(
    context: &mut WorkloadContext,
    pool: &PoolSettings,
    session: &Session,
    name: &str,
) -> Option<Member> {
    let call = session.pool(pool.name).join(name.to_owned()).start();
    let late = || Error::NotHeld { what: pool.name.to_owned(), cause: "it did not join in time".into() };
    let call =
        async { tokio::time::timeout(Duration::from_secs(10), call).await.unwrap_or_else(|_| Err(late())) };
    let input = json!({ "member": name, "session": session.id() });
    record(context, "join", None, input, call, |_| json!({})).await.ok()
}

/// Waits a moment for assignments, and acts on them.
async fn serve(member: &mut Member, owned: &mut OwnedShards, context: &mut WorkloadContext) {
    let Ok(Some(Ok(assignment))) = tokio::time::timeout(Duration::from_millis(100), member.next()).await
    else {
        // There was no assignment, or the member has ended. Its missing tokens show the latter.
        return;
    };
    let shard = assignment.shard().clone();
    match assignment {
        Assignment::Assigned { token, .. } => owned.begin(shard, token.revision).await,
        Assignment::Prepare { .. } | Assignment::Copy { .. } => {
            if context.chance.random_bool(owned.owner.pool.answer_probability) {
                // The next assignment shows the result.
                let _ = member.ready(shard).await;
            }
        }
        Assignment::Drain { .. } => {
            if context.chance.random_bool(owned.owner.pool.answer_probability) {
                owned.end(&shard, TenureEnd::Stopped).await;
                let _ = member.release(shard).await;
            }
        }
        // The result of the drain will tell whether the member gave the shard up, or the servers took it.
        Assignment::Lost { cause: ShardLoss::Closed, .. } if owned.is_draining() => {}
        Assignment::Lost { .. } => owned.end(&shard, TenureEnd::Stopped).await,
        Assignment::Keep { .. } | Assignment::Cancelled { .. } | Assignment::CopyDropped { .. } => {}
    }
}

/// Hands all shards over to other members, and continues to serve assignments meanwhile.
async fn hand_over(
    member: &mut Member,
    owned: &mut OwnedShards,
    context: &mut WorkloadContext,
    timeout: Duration,
) {
    let handle = member.handle();
    // After the timeout, the member leaves with its remaining shards, so it must not rely on them any more.
    let reliance = timeout - Duration::from_millis(500);
    let early = Instant::now() + reliance;
    owned.rely_at_most(reliance);

    let mut drained = std::pin::pin!(handle.drain(timeout));
    let result = loop {
        if let Some(result) = drained.as_mut().now_or_never() {
            break result;
        }
        if Instant::now() >= early {
            for shard in handle.owned().shards() {
                owned.end(&shard, TenureEnd::Stopped).await;
            }
            break drained.await;
        }
        serve(member, owned, context).await;
    };

    // The member has ended. Losses that it has not seen yet may have other causes than its departure.
    while let Some(Ok(assignment)) = member.next().await {
        if let Assignment::Lost { shard, cause, .. } = assignment
            && cause != ShardLoss::Closed
        {
            owned.end(&shard, TenureEnd::Stopped).await;
        }
    }

    let given_up = match result {
        Ok(left_over) => left_over,
        // The member may have left, and lost the response.
        Err(Error::Unknown { .. }) => owned.running.keys().cloned().collect(),
        Err(_) => Vec::new(),
    };
    for shard in given_up {
        owned.end(&shard, TenureEnd::LeftEarly).await;
    }
    owned.end_all(TenureEnd::Stopped).await;
}

/// Reason why an owner stops using a shard. It determines how long the history says that the owner relied on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TenureEnd {
    /// The owner relied on the shard until now, or until its term was over.
    Stopped,
    /// The owner may have relied on the shard for its whole term.
    Died,
    /// The member drained, and left at once because nobody could take over. It has cut its term short itself, at some
    /// time after its last token.
    LeftEarly,
}

/// Shards that a member owns, with a task for each.
struct OwnedShards {
    journal: Journal,
    owner: OwningClient,
    running: BTreeMap<Bytes, (oneshot::Sender<TenureEnd>, JoinHandle<()>)>,
}

/// Settings of the task that owns a shard.
#[derive(Clone)]
struct OwningClient {
    pool: &'static PoolSettings,
    client: Client,
    handle: MemberHandle,
    name: String,
    values: Arc<AtomicU64>,
    /// Time in the history after which the owner does not rely on the shard, even if a later time was promised. The
    /// owner may be unable to check while it waits for a write.
    relies_until: Arc<AtomicU64>,
}

impl OwnedShards {
    fn new(
        context: &WorkloadContext,
        pool: &'static PoolSettings,
        client: Client,
        handle: MemberHandle,
        name: String,
        values: Arc<AtomicU64>,
    ) -> Self {
        let owner =
            OwningClient { pool, client, handle, name, values, relies_until: Arc::new(u64::MAX.into()) };
        Self { journal: context.common.journal.clone(), owner, running: BTreeMap::new() }
    }

    /// Makes all owners stop relying on their shards after this time.
    fn rely_at_most(&self, time: Duration) {
        self.owner.relies_until.store(self.journal.now() + time.as_micros() as u64, Relaxed);
    }

    fn is_draining(&self) -> bool {
        self.owner.relies_until.load(Relaxed) != u64::MAX
    }

    /// Records the tokens that the library hands out at this moment. After a freeze, this shows what a program sees
    /// before the library's tasks have run again.
    fn record_tokens(&self, context: &mut WorkloadContext) {
        let OwningClient { pool, handle, name, .. } = &self.owner;
        for shard in self.running.keys() {
            let Ok(token) = handle.token(shard) else { continue };
            let input = json!({ "member": name, "epoch": token.revision });
            let grant = context.process.invoke("grant", Some(&pool.key(shard)), input, ANY);
            // Only a token from after the recorded times proves that the member relied on the shard then.
            let asked = self.journal.now();
            let outcome = match handle.token(shard) {
                Ok(_) => Ok(json!({ "valid_until": asked })),
                Err(_) => Err(super::refused("it was lost before it was looked at")),
            };
            grant.settle(outcome);
        }
    }

    async fn begin(&mut self, shard: Bytes, epoch: u64) {
        self.end(&shard, TenureEnd::Stopped).await;
        let (stop, stopped) = oneshot::channel();
        let process = self.journal.process();
        let task = tokio::spawn(own(self.owner.clone(), process, shard.clone(), epoch, stopped));
        self.running.insert(shard, (stop, task));
    }

    /// Waits until the owner has stopped using the shard.
    async fn end(&mut self, shard: &Bytes, end: TenureEnd) {
        if let Some((stop, task)) = self.running.remove(shard) {
            // An error means that the task has ended already.
            let _ = stop.send(end);
            let _ = task.await;
        }
    }

    async fn end_all(&mut self, end: TenureEnd) {
        let shards: Vec<Bytes> = self.running.keys().cloned().collect();
        for shard in shards {
            self.end(&shard, end).await;
        }
    }
}

/// Writes to a shard until the shard is released or lost.
async fn own(
    owner: OwningClient,
    mut process: Process,
    shard: Bytes,
    epoch: u64,
    mut stopped: oneshot::Receiver<TenureEnd>,
) {
    let key = owner.pool.key(&shard);
    let journal = process.journal().clone();
    let mut writer = journal.process();
    let grant = process.invoke("grant", Some(&key), json!({ "member": owner.name, "epoch": epoch }), ANY);

    let mut until = 0;
    let mut last_token_at = 0;
    let end = loop {
        let now = journal.now();
        let valid = valid_until(&journal, || owner.handle.owned().valid_for());
        match owner.handle.token(&shard) {
            Ok(token) if token.revision == epoch => {
                until = until.max(valid);
                last_token_at = now;
            }
            Ok(_) | Err(_) => {
                // Only the member learns why the token is gone.
                until = until.min(journal.now());
                break stopped.await;
            }
        }
        if rand::random_bool(owner.pool.write_probability) {
            write(&owner, &mut writer, &shard, epoch).await;
        }
        if let Ok(end) = tokio::time::timeout(owner.pool.check_every, &mut stopped).await {
            break end;
        }
    };

    if until == 0 {
        grant.failed(Failure::new(FailureKind::Rejected, "it was lost before it was looked at"));
        return;
    }
    if end == Ok(TenureEnd::LeftEarly) {
        until = until.min(last_token_at);
    }
    let until = until.min(owner.relies_until.load(Relaxed));
    grant.ok(json!({ "epoch": epoch, "valid_until": until, "died": end == Ok(TenureEnd::Died) }));
}

/// Makes a write that is only accepted while the epoch is current.
async fn write(owner: &OwningClient, writer: &mut Process, shard: &Bytes, epoch: u64) {
    let key = owner.pool.key(shard);
    let value = owner.values.fetch_add(1, Relaxed);
    let input = json!({ "token": epoch, "value": value });
    let pending = writer.invoke("guarded", Some(&key), input, ANY);
    let token = oarlock_client::Token::of_shard(owner.pool.name, shard.clone(), epoch);
    let put = owner.client.put(format!("{key}/data"), value.to_string()).guard(token).await;
    pending
        .settle(put.map(|put| json!({ "revision": put.revision })).map_err(|error| library::failure(&error)));
}

/// Waits until a single member owns every shard.
async fn finish(values: &Arc<AtomicU64>, context: &mut WorkloadContext) {
    let deadline = Deadline::new();
    while deadline.again().await {
        let Some(client) = library::connect_to_member(context).await else { continue };
        let Some(session) = library::open(context, &client, Duration::from_secs(10)).await else {
            continue;
        };
        let Some(mut member) = join(context, &SMALL, &session, "last").await else { continue };
        let mut owned =
            OwnedShards::new(context, &SMALL, client, member.handle(), "last".into(), values.clone());
        let mut everything = false;
        while !everything && deadline.again().await {
            serve(&mut member, &mut owned, context).await;
            everything = member.owned().len() == SMALL.shards as usize;
        }
        let count = member.owned().len();
        owned.end_all(TenureEnd::Stopped).await;
        let pending = context.process.invoke("own", None, json!({ "final": true }), ANY);
        pending.ok(json!({ "owned": count, "of": SMALL.shards }));
        let _ = record(context, "leave", None, json!({}), member.leave(), |()| json!({})).await;
        return;
    }
}
