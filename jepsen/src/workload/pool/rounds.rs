//! Second part of the pool workload: about twenty members share a thousand shards, and are killed, frozen, drained and
//! added. Each round disturbs one or two members, and waits until the pool is stable.
//!
//! The servers' faults are over by then, so each move has a known cause, and the check can find needless ones.

use super::observer::{self, ShardOwners};
use super::{OwnedShards, PoolSettings, TenureEnd, create, hand_over, join, serve};
use crate::check::owners::changes::{Disturbance, PoolNote, Round};
use crate::workload::{WorkloadContext, library};
use oarlock_client::pool::Policy;
use rand::Rng;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const LARGE: PoolSettings = PoolSettings {
    name: "large",
    shards: 1_000,
    check_every: Duration::from_millis(500),
    write_probability: 0.002,
    answer_probability: 1.0,
};
const MEMBERS: usize = 20;
const MEMBERS_MIN: usize = 15;
const MEMBERS_MAX: usize = 24;
const DISTURBANCES: [Disturbance; 4] =
    [Disturbance::Killed, Disturbance::Started, Disturbance::Drained, Disturbance::Frozen];
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
const FREEZE: Duration = Duration::from_secs(5);
/// Time without an event after which a balanced pool counts as stable.
const QUIET: Duration = Duration::from_millis(1_500);
/// Time limit for a member to hand over its shards, and for the pool to become stable.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs one round for each kind of disturbance, and then random rounds for a tenth of the time that the run has taken.
pub(super) async fn run(values: Arc<AtomicU64>, context: WorkloadContext) {
    let random_time = Duration::from_micros(context.common.journal.now()) / 10;
    let policy = Policy { moves_max: 32, moves_per_minute: 100_000, ..Policy::default() };
    let created = create(&context, &LARGE, policy).await;
    let owners = observer::start(&LARGE, created, context.common.clone());
    let mut pool = LargePool { context, values, owners, members: Vec::new(), started: 0 };

    let mut is_stable = pool.round(&[Disturbance::Started; MEMBERS]).await;
    for disturbance in DISTURBANCES {
        is_stable = is_stable && pool.round(&[disturbance]).await;
    }

    let end = Instant::now() + random_time;
    while is_stable && Instant::now() < end {
        let count = if pool.context.chance.random_bool(0.3) { 2 } else { 1 };
        let disturbances: Vec<_> = (0..count).map(|_| pool.draw_disturbance()).collect();
        is_stable = pool.round(&disturbances).await;
    }

    futures::future::join_all(pool.members.into_iter().map(MemberThread::kill)).await;
}

struct LargePool {
    context: WorkloadContext,
    values: Arc<AtomicU64>,
    owners: watch::Receiver<ShardOwners>,
    members: Vec<MemberThread>,
    /// Number of members that were ever started.
    started: usize,
}

impl LargePool {
    /// Runs and records a round. Returns whether the pool became stable.
    async fn round(&mut self, planned: &[Disturbance]) -> bool {
        let mut disturbances = Vec::new();
        for &disturbance in planned {
            disturbances.push((disturbance, self.disturb(disturbance).await));
        }
        let is_stable = timeout(TIMEOUT, self.wait_until_stable()).await.is_ok();
        let round =
            Round { disturbances, shards: LARGE.shards as usize, members: self.members.len(), is_stable };
        PoolNote::Round(round).record(&mut self.context.process, LARGE.name);
        is_stable
    }

    /// Draws a disturbance such that the number of members stays nearly the same.
    fn draw_disturbance(&mut self) -> Disturbance {
        match DISTURBANCES[self.context.chance.random_range(0..DISTURBANCES.len())] {
            Disturbance::Killed | Disturbance::Drained if self.members.len() <= MEMBERS_MIN => {
                Disturbance::Started
            }
            Disturbance::Started if self.members.len() >= MEMBERS_MAX => Disturbance::Drained,
            drawn => drawn,
        }
    }

    /// Starts a member, or disturbs a random one. Returns its name.
    async fn disturb(&mut self, disturbance: Disturbance) -> String {
        let member = if disturbance == Disturbance::Started {
            self.started += 1;
            let context = WorkloadContext::new(self.context.common.clone(), self.started);
            MemberThread::start(context, self.values.clone())
        } else {
            let victim = self.context.chance.random_range(0..self.members.len());
            self.members.remove(victim)
        };

        let name = member.name.clone();
        match disturbance {
            Disturbance::Started => self.members.push(member),
            Disturbance::Frozen => {
                member.send(MemberCommand::Freeze).await;
                self.members.push(member);
                // The pool looks stable until the session expires.
                sleep(FREEZE).await;
            }
            Disturbance::Killed => {
                member.kill().await;
                sleep(SESSION_TIMEOUT).await;
            }
            Disturbance::Drained => {
                member.send(MemberCommand::Drain).await;
                member.kill().await;
            }
        }
        name
    }

    async fn wait_until_stable(&mut self) {
        loop {
            // Silence alone is not enough, because a busy machine may stall in the middle of the moves.
            let is_quiet = timeout(QUIET, self.owners.changed()).await.is_err();
            if is_quiet && self.is_balanced() {
                return;
            }
        }
    }

    /// Returns whether the living members own all shards, each its fair share within the tolerance, and none moves.
    fn is_balanced(&self) -> bool {
        let owners = self.owners.borrow();
        let counts: Vec<usize> = self.members.iter().map(|member| owners.count_of(&member.name)).collect();
        let shards = LARGE.shards as usize;
        let tolerance = shards * Policy::default().tolerance_percent as usize / 100;
        let is_fair = |count: &usize| (count * counts.len()).abs_diff(shards) <= tolerance;
        !owners.has_moves() && counts.iter().sum::<usize>() == shards && counts.iter().all(is_fair)
    }
}

enum MemberCommand {
    Freeze,
    Drain,
}

/// A member with a thread and a runtime of its own, so that the library's tasks freeze and die with it.
struct MemberThread {
    name: String,
    commands: mpsc::Sender<MemberCommand>,
    thread: JoinHandle<()>,
}

impl MemberThread {
    fn start(mut context: WorkloadContext, values: Arc<AtomicU64>) -> Self {
        let name = format!("m{}", context.number);
        let instance = name.clone();
        let (commands, mut received) = mpsc::channel(1);
        let thread = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime for a member").block_on(async {
                while !received.is_closed() {
                    run_member(&mut context, &instance, &values, &mut received).await;
                }
            });
        });
        Self { name, commands, thread }
    }

    async fn send(&self, command: MemberCommand) {
        self.commands.send(command).await.expect("a member runs until it is drained or killed");
    }

    /// Lets the member carry out its commands, and then stops it without closing its session.
    async fn kill(self) {
        drop(self.commands);
        self.thread.await.expect("a member does not panic");
    }
}

/// Runs a member until it is drained or killed. Returns earlier if it cannot join.
async fn run_member(
    context: &mut WorkloadContext,
    name: &str,
    values: &Arc<AtomicU64>,
    commands: &mut mpsc::Receiver<MemberCommand>,
) {
    let Some(client) = library::connect(context).await else { return };
    let Some(session) = library::open(context, &client, SESSION_TIMEOUT).await else { return };
    let Some(mut member) = join(context, &LARGE, &session, name).await else { return };
    let mut owned = OwnedShards::new(context, &LARGE, client, member.handle(), name.into(), values.clone());

    loop {
        match commands.try_recv() {
            Err(TryRecvError::Empty) => serve(&mut member, &mut owned, context).await,
            Err(TryRecvError::Disconnected) => return owned.end_all(TenureEnd::Died).await,
            Ok(MemberCommand::Freeze) => {
                library::freeze_for(context, FREEZE);
                owned.record_tokens(context);
            }
            Ok(MemberCommand::Drain) => {
                commands.close();
                return hand_over(&mut member, &mut owned, context, TIMEOUT).await;
            }
        }
    }
}
