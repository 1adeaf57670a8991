//! Members of pools, and the work on their shards.

use crate::connection::DriverConnection;
use crate::protocol::{CallFailure, CallOutcome, DriverCall};
use crate::protocol::{boot_time_ns, encode, print_line, shard_loss_name};
use crate::work::{WorkPlan, WorkSignals};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use oarlock_client::pool::{Handler, Member, MemberHandle, Owned, Policy, ShardLoss, Shards};
use oarlock_client::{Client, Token, as_running_work};
use serde_json::json;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

/// Time for which a member that leaves waits for successors.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before the work on a shard begins again, after it has ended by itself.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

pub async fn create_pool(client: &Client, call: &DriverCall) -> CallOutcome {
    client
        .pools()
        .create(call.bytes("name")?, Shards::Slots(call.field("slots")?), Policy::default())
        .await?;
    Ok(json!({}))
}

/// Member that joins its pool in the background.
pub struct DriverPoolMember {
    joined: Shared<BoxFuture<'static, CallOutcome<MemberHandle>>>,
    /// Completes when the member has left, and all its work has returned.
    ended: Shared<BoxFuture<'static, CallOutcome<()>>>,
}

/// Begins to join a pool. Once the member has joined, the library replaces its sessions.
pub fn join(
    connection: Arc<DriverConnection>,
    plan: WorkPlan,
    call: &DriverCall,
) -> CallOutcome<DriverPoolMember> {
    let pool = call.bytes("pool")?;
    let instance = call.bytes("instance")?;
    let name = call.text("as")?.to_owned();
    let reports_preparation = call.flag("prepare");
    let (sender, joined) = tokio::sync::oneshot::channel();
    let ended = async move {
        let member = start_member(&connection, pool, instance).await;
        let _ = sender.send(member.as_ref().map(Member::handle).map_err(Clone::clone));
        let member = member?;
        let owned = member.owned().clone();
        let runs = Mutex::default();
        Ok(member.run(ScenarioShardHandler { name, plan, reports_preparation, owned, runs }).await?)
    };
    let ended = ended.boxed().shared();
    tokio::spawn(
        ended.clone().map(|ended| ended.inspect_err(|failure| eprintln!("a member ended: {failure:?}"))),
    );
    let joined = joined.map(|joined| joined.unwrap_or(Err(CallFailure::Closed)));
    Ok(DriverPoolMember { joined: joined.boxed().shared(), ended })
}

async fn start_member(connection: &DriverConnection, pool: Bytes, instance: Bytes) -> CallOutcome<Member> {
    loop {
        let session = connection.session_after_outage().await?;
        let member = session.pool(pool.clone()).join(instance.clone()).start().await.map_err(Into::into);
        if !connection.discard_lost_session(&member).await {
            return member;
        }
    }
}

impl DriverPoolMember {
    /// Hands the shards over, and leaves.
    pub async fn drain(&self) -> CallOutcome<()> {
        self.joined.clone().await?.depart(DRAIN_TIMEOUT).await?;
        self.ended.clone().await
    }

    /// Leaves at once.
    pub async fn leave(&self) -> CallOutcome<()> {
        Ok(self.joined.clone().await?.leave().await?)
    }
}

/// One run of the work on a shard.
struct ShardRun {
    token: Token,
    shard: Bytes,
    owned: Owned,
    /// The loss that the library has reported.
    reported_loss: OnceLock<ShardLoss>,
    is_stopping: AtomicBool,
    has_returned: watch::Sender<bool>,
}

impl WorkSignals for ShardRun {
    fn guard(&self) -> Token {
        self.token.clone()
    }

    fn loss(&self) -> Option<&'static str> {
        let is_owned = self.owned.token(&self.shard).is_ok_and(|token| token == self.token);
        let cause = match self.reported_loss.get() {
            Some(cause) => *cause,
            None if is_owned => return None,
            None if self.owned.valid_for().is_zero() => ShardLoss::Unconfirmed,
            None if *self.has_returned.borrow() => ShardLoss::Released,
            // The handler gets the cause a moment later.
            None => ShardLoss::Unobserved,
        };
        Some(shard_loss_name(cause))
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }

    fn is_loss_reported(&self) -> bool {
        self.reported_loss.get().is_some()
    }
}

struct ScenarioShardHandler {
    /// The runner's name for the member.
    name: String,
    plan: WorkPlan,
    reports_preparation: bool,
    owned: Owned,
    /// The latest run on each shard.
    runs: Mutex<HashMap<Bytes, Arc<ShardRun>>>,
}

impl ScenarioShardHandler {
    fn hold_name(&self, shard: &Bytes) -> String {
        format!("{}/{}", self.name, encode(shard))
    }

    /// Tells the work on a shard to stop, and waits until it has returned.
    async fn stop(&self, shard: &Bytes, loss: Option<ShardLoss>) {
        let Some(run) = self.runs.lock().expect("no panic").get(shard).cloned() else { return };
        if let Some(loss) = loss {
            run.reported_loss.get_or_init(|| loss);
        }
        run.is_stopping.store(true, SeqCst);
        let _ = run.has_returned.subscribe().wait_for(|has_returned| *has_returned).await;
    }
}

impl Handler for ScenarioShardHandler {
    async fn assigned(&self, shard: Bytes, token: Token) {
        // After a cancelled move, the library has dropped the callback that waited for the previous run.
        self.stop(&shard, None).await;
        let name = self.hold_name(&shard);
        let run = Arc::new(ShardRun {
            token,
            shard: shard.clone(),
            owned: self.owned.clone(),
            reported_loss: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
            has_returned: watch::Sender::new(false),
        });
        self.runs.lock().expect("no panic").insert(shard, run.clone());
        let plan = self.plan.clone();
        tokio::spawn(async move {
            // A Rust program restarts the work on a shard by itself. The other libraries do that for it.
            loop {
                let _ = as_running_work(plan.clone().work(name.clone(), run.clone())).await;
                if run.is_stopping() {
                    break;
                }
                tokio::time::sleep(RESTART_PAUSE).await;
                if run.is_stopping() {
                    break;
                }
            }
            run.has_returned.send_replace(true);
        });
    }

    async fn prepare(&self, shard: Bytes, _deadline: SystemTime) {
        if self.reports_preparation {
            print_line(json!({ "notice": "prepared", "hold": self.hold_name(&shard) }), boot_time_ns());
        }
    }

    async fn drain(&self, shard: Bytes, _to: Option<Bytes>, _deadline: SystemTime) {
        self.stop(&shard, None).await;
    }

    async fn lost(&self, shard: Bytes, cause: ShardLoss) {
        self.stop(&shard, Some(cause)).await;
    }
}
