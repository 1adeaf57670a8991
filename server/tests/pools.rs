//! Tests the planner of shard pools in a cluster of three members: the leader assigns shards, moves them when members
//! join, drain and leave, and a new leader continues.

mod members;

use bytes::Bytes;
use oarlock_base::config::{Config, Settings};
use oarlock_base::net::ports;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_node::storage::data_dir::DataDir;
use oarlock_server::start::RunningServer;
use oarlock_types::command::{OpenSession, QueryReply};
use oarlock_types::pool::{
    PoolJoin, PoolMemberState, PoolOp, PoolPolicy, PoolQuery, PoolReply, PoolState, ShardPrimary, ShardSet,
    ShardToken,
};
use oarlock_types::{Caller, Command, Query, SessionId};
use oarlock_wait::PATIENCE;
use slog::{Logger, o};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

const SHARDS: u32 = 24;

fn settings(dir: &Path, ports: &[u16], place: usize) -> Settings {
    let members = ports.iter().enumerate().map(|(at, port)| format!("n{at}=http://127.0.0.1:{port}"));
    Settings {
        name: Some(format!("n{place}")),
        data_dir: Some(dir.join(format!("n{place}")).display().to_string()),
        listen_client_urls: Some("http://127.0.0.1:0".into()),
        listen_peer_urls: Some(format!("http://127.0.0.1:{}", ports[place])),
        initial_cluster: Some(members.collect::<Vec<_>>().join(",")),
        heartbeat_interval: Some(50),
        // A stall of the machine changes no leader.
        election_timeout: Some(10_000),
        reserve_disk_bytes: Some(1 << 20),
        ..Settings::default()
    }
}

async fn start(dir: &Path) -> Vec<RunningServer> {
    let ports = ports::free(3);
    let mut members = Vec::new();
    for place in 0..3 {
        let config =
            Config::from_settings(settings(dir, &ports, place), DataDir::has_member).expect("good settings");
        members
            .push(RunningServer::start(&config, &Logger::root(slog::Discard, o!())).await.expect("started"));
    }
    members
}

/// A pool, accessed through all members of the cluster.
struct Pool {
    handles: Vec<Handle>,
}

impl Pool {
    /// Sends a request to one member after another until one of them replies.
    async fn ask(&self, request: MemberRequest) -> MemberReply {
        let begun = Instant::now();
        loop {
            for handle in &self.handles {
                match handle.call_as(&Caller::Server, request.clone()).await {
                    Ok(response) => return response,
                    Err(Refusal::Rejected(rejection)) => panic!("{request:?}: {rejection}"),
                    Err(refusal) => assert!(begun.elapsed() < PATIENCE, "{request:?}: {refusal}"),
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn act(&self, op: PoolOp) {
        self.ask(MemberRequest::Write(WriteRequest::of(Command::Pool(op)))).await;
    }

    async fn state(&self) -> PoolState {
        let query = Query::Pool(PoolQuery::State { pool: name() });
        let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        match self.ask(read).await {
            MemberReply::Answer { answer: QueryReply::Pool(PoolReply::State(state)), .. } => *state,
            other => panic!("not a pool: {other:?}"),
        }
    }

    async fn join(&self, number: u64) {
        let session = SessionId(number);
        let open = OpenSession {
            id: session,
            secret: [0; 16],
            timeout_ms: 600_000,
            principal: String::new(),
            is_lease: false,
        };
        self.ask(MemberRequest::Write(WriteRequest::of(Command::OpenSession(open)))).await;
        let join = PoolJoin {
            instance: instance(number),
            session,
            zone: String::new(),
            capacity: 1,
            address: String::new(),
            metadata: Bytes::new(),
        };
        self.act(PoolOp::Join { pool: name(), join }).await;
    }

    /// Carries out the moves that the planner requests of pool members. Returns the number of shards of each member.
    async fn serve(&self) -> BTreeMap<Bytes, u32> {
        let state = self.state().await;
        let mut counts: BTreeMap<Bytes, u32> = BTreeMap::new();
        for shard in &state.shards {
            if let Some(owner) = shard.primary.owner() {
                *counts.entry(owner.instance.clone()).or_default() += 1;
            }
            let ShardPrimary::Moving { from, to, session, draining, .. } = &shard.primary else { continue };
            let shard = shard.shard.clone();
            if *draining {
                let shards = vec![ShardToken { shard, epoch: from.epoch }];
                let (instance, session) = (from.instance.clone(), from.session);
                self.act(PoolOp::Release { pool: name(), instance, session, shards }).await;
            } else {
                let (instance, session, shards) = (to.clone(), *session, vec![shard]);
                self.act(PoolOp::Ready { pool: name(), instance, session, shards }).await;
            }
        }
        counts
    }

    /// Carries out moves until each pool member has the wanted number of shards. Without `gaps`, every shard must have
    /// an owner all the time.
    async fn serve_until(&self, wanted: &[(u64, u32)], gaps: bool) {
        let begun = Instant::now();
        let wanted: BTreeMap<Bytes, u32> =
            wanted.iter().map(|(number, count)| (instance(*number), *count)).collect();
        loop {
            let counts = self.serve().await;
            if counts == wanted {
                return;
            }
            assert!(gaps || counts.values().sum::<u32>() == SHARDS, "unowned for a moment: {counts:?}");
            assert!(begun.elapsed() < PATIENCE, "{counts:?} instead of {wanted:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn name() -> Bytes {
    Bytes::from("pool")
}

fn instance(number: u64) -> Bytes {
    Bytes::from(format!("m{number}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_plans_pools_whoever_it_is() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut members = start(dir.path()).await;
    let mut pool = Pool { handles: members.iter().map(|member| member.node.handle().clone()).collect() };
    let policy = PoolPolicy { moves_max: 3, tolerance_percent: 0, ..PoolPolicy::default() };
    pool.act(PoolOp::Create { pool: name(), shards: ShardSet::Slots(SHARDS), policy }).await;
    pool.join(1).await;
    pool.serve_until(&[(1, 24)], true).await;
    pool.join(2).await;
    pool.serve_until(&[(1, 12), (2, 12)], false).await;

    let leader = members::leader(&members).await;
    pool.handles.swap_remove(leader);
    members::stop(members.swap_remove(leader)).await;

    pool.join(3).await;
    pool.serve_until(&[(1, 8), (2, 8), (3, 8)], false).await;
    let state = PoolMemberState::Draining;
    pool.act(PoolOp::SetMemberState { pool: name(), instance: instance(1), state }).await;
    pool.serve_until(&[(2, 12), (3, 12)], false).await;
    pool.act(PoolOp::Leave { pool: name(), instance: instance(2), session: SessionId(2) }).await;
    pool.serve_until(&[(3, 24)], true).await;

    members::stop_all(members).await;
}
