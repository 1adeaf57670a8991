//! Tests of the streams that tell a client the state of its claims and shards, and of heartbeats.

use bytes::Bytes;
use oarlock_proto::v1::{self, claim_state, shard_state};
use oarlock_proto::v1::{locks_client::LocksClient, pools_client::PoolsClient};
use oarlock_proto::v1::{sessions_client::SessionsClient, watch_client::WatchClient};
use oarlock_test_cluster::{Cluster, PATIENCE, eventually, stays_pending};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

const POOL: Bytes = Bytes::from_static(b"pool");

/// A session that outlives the test without keep-alives.
struct RawSession {
    channel: Channel,
    id: u64,
    secret: Bytes,
}

impl RawSession {
    async fn open(cluster: &Cluster) -> Self {
        let channel = cluster.members[0].channel().await.expect("it listens");
        let open = v1::OpenSessionRequest { timeout_ms: 600_000, ..Default::default() };
        let opened = SessionsClient::new(channel.clone()).open(open).await.expect("a session").into_inner();
        Self { channel, id: opened.session, secret: opened.secret }
    }

    fn locks(&self) -> LocksClient<Channel> {
        LocksClient::new(self.channel.clone())
    }

    fn pools(&self) -> PoolsClient<Channel> {
        PoolsClient::new(self.channel.clone())
    }

    fn claim(&self, request: u64) -> Option<v1::Claim> {
        Some(v1::Claim { session: self.id, request })
    }

    /// Campaigns in the election `lead`. Returns the revision of the request.
    async fn campaign(&self, request: u64, priority: u32) -> u64 {
        let kind = v1::ObjectKind { kind: v1::object_kind::Kind::Election.into(), capacity: 0 };
        let acquire = v1::AcquireRequest {
            parts: vec![v1::ObjectPart {
                name: "lead".into(),
                kind: Some(kind),
                mode: Some(Default::default()),
            }],
            claim: self.claim(request),
            wait: true,
            priority,
            preempt: true,
            ..Default::default()
        };
        let response = self.locks().acquire(acquire).await.expect("a candidate").into_inner();
        response.header.expect("a header").revision
    }

    async fn close(&self) {
        let close = v1::CloseSessionRequest { session: self.id, secret: self.secret.clone() };
        SessionsClient::new(self.channel.clone()).close(close).await.expect("it is open");
    }

    async fn follow_claims(&self) -> Streaming<v1::ClaimStates> {
        let request = v1::FollowSessionRequest { session: self.id, secret: self.secret.clone() };
        self.locks().follow_session(request).await.expect("a stream").into_inner()
    }

    async fn follow_shards(&self, instance: &'static str) -> Streaming<v1::ShardStates> {
        let request = v1::FollowMemberRequest { pool: POOL, instance: instance.into(), session: self.id };
        self.pools().follow_member(request).await.expect("a stream").into_inner()
    }
}

async fn next<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    let message = tokio::time::timeout(PATIENCE, stream.message()).await.expect("the stream is silent");
    message.map(|message| message.expect("a stream ends with an error"))
}

fn states(message: v1::ClaimStates) -> Vec<(u64, claim_state::State)> {
    message.claims.into_iter().map(|claim| (claim.request, claim.state.expect("a state"))).collect()
}

/// Returns the next changes, and skips heartbeats.
async fn changes(stream: &mut Streaming<v1::ClaimStates>) -> Result<Vec<(u64, claim_state::State)>, Status> {
    loop {
        let message = next(stream).await?;
        assert!(!message.whole, "{message:?}");
        if !message.claims.is_empty() {
            return Ok(states(message));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_hears_of_its_own_claims_until_it_ends() {
    use claim_state::State::{Lost, Token, Waiting};
    let lost = |loss: claim_state::Loss| Lost(loss.into());
    let cluster = Cluster::start(1, &[]).await;
    let mine = RawSession::open(&cluster).await;
    let rival = RawSession::open(&cluster).await;
    let token = mine.campaign(1, 0).await;
    mine.campaign(2, 0).await;

    let mut stream = mine.follow_claims().await;
    let first = next(&mut stream).await.expect("the whole state");
    assert!(first.whole);
    assert_eq!(states(first), [(1, Token(token)), (2, Waiting(true))]);

    let cancel = v1::CancelRequest { name: "lead".into(), claim: mine.claim(2), options: None };
    mine.locks().cancel(cancel).await.expect("it waits");
    assert_eq!(changes(&mut stream).await.expect("news"), [(2, lost(claim_state::Loss::Released))]);

    rival.campaign(1, 9).await;
    let preempted = [(1, lost(claim_state::Loss::Preempted)), (1, Waiting(true))];
    assert_eq!(changes(&mut stream).await.expect("news"), preempted);

    rival.close().await;
    let granted = changes(&mut stream).await.expect("news");
    assert!(matches!(granted[..], [(1, Token(again))] if again > token), "{granted:?}");

    mine.close().await;
    assert_eq!(changes(&mut stream).await.expect("news"), [(1, lost(claim_state::Loss::Closed))]);
    assert_eq!(changes(&mut stream).await.expect_err("the session is gone").code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_secret_opens_the_claims_of_a_session() {
    let cluster = Cluster::start(1, &[]).await;
    let session = RawSession::open(&cluster).await;
    for secret in [Bytes::new(), Bytes::from(vec![7; 16])] {
        let refused =
            session.locks().follow_session(v1::FollowSessionRequest { session: session.id, secret }).await;
        assert_eq!(refused.expect_err("the secret is wrong").code(), Code::PermissionDenied);
    }
}

/// Reads messages until the stream ends, or is silent for three heartbeats.
async fn until_silent<T>(stream: &mut Streaming<T>) {
    eventually("the heartbeats stop", async || {
        let mut has_ended = false;
        let read = async { has_ended = !matches!(stream.message().await, Ok(Some(_))) };
        stays_pending(Duration::from_secs(6), read).await || has_ended
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn heartbeats_come_only_while_the_member_reaches_a_majority() {
    let cluster = Cluster::start(3, &[]).await;
    let session = RawSession::open(&cluster).await;
    let mut claims = session.follow_claims().await;
    let mut shards = session.follow_shards("nobody").await;
    let range = Some(v1::KeyRange { key: "/quiet".into(), ..Default::default() });
    let create = v1::WatchCreate { watch_id: 1, range, heartbeat: true, ..Default::default() };
    let create = v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) };
    let mut watch = WatchClient::new(session.channel.clone());
    let mut watch = watch.watch(futures::stream::iter([create])).await.expect("a stream").into_inner();

    for is_first in [true, false, false] {
        assert_eq!(next(&mut claims).await.expect("a sign of life").whole, is_first);
        assert_eq!(next(&mut shards).await.expect("a sign of life").whole, is_first);
    }
    let mut kinds = Vec::new();
    for _ in 0..3 {
        kinds.push(next(&mut watch).await.expect("a sign of life").frame.and_then(|frame| frame.kind));
    }
    use v1::watch_frame::Kind::{Created, Progress};
    assert!(matches!(kinds[..], [Some(Created(_)), None, Some(Progress(_))]), "{kinds:?}");

    cluster.members[1..].iter().for_each(|member| member.pause());
    tokio::join!(until_silent(&mut claims), until_silent(&mut shards), until_silent(&mut watch));
    cluster.members[1..].iter().for_each(|member| member.resume());
    next(&mut claims).await.expect("the heartbeats are back");
    next(&mut shards).await.expect("the heartbeats are back");
}

/// The shards of a member, as a client computes them from the messages.
#[derive(Debug, Default, PartialEq)]
struct ToldShards {
    is_member: bool,
    shards: BTreeMap<Bytes, shard_state::State>,
}

impl ToldShards {
    fn after<'m>(messages: impl IntoIterator<Item = &'m v1::ShardStates>) -> Self {
        let mut told = Self::default();
        for message in messages {
            told.is_member = message.is_member;
            if message.whole {
                told.shards.clear();
            }
            for shard in &message.shards {
                match shard.state.expect("a state") {
                    shard_state::State::Lost(_) => assert!(told.shards.remove(&shard.shard).is_some()),
                    state => assert_ne!(told.shards.insert(shard.shard.clone(), state), Some(state)),
                }
            }
        }
        told
    }
}

fn revision(message: &v1::ShardStates) -> u64 {
    message.header.expect("a header").revision
}

/// Sends a random request for a member that has these shards. The pool may reject it.
async fn change_pool(session: &RawSession, instance: &'static str, has: &ToldShards, random: &mut StdRng) {
    use shard_state::State::{DrainingEpoch, OwnedEpoch, Preparing};
    let mut pools = session.pools();
    let pool = POOL;
    let instance = Bytes::from(instance);
    let session = session.id;
    let shard = Bytes::from(random.random_range(0..4).to_string());
    let prepared =
        has.shards.iter().find(|(_, state)| matches!(state, Preparing(_))).map(|(shard, _)| shard.clone());
    let options = None;
    let _ = match random.random_range(0..40) {
        0 => pools.delete(v1::DeletePoolRequest { pool, force: true, options }).await,
        1 => pools.leave(v1::LeavePoolRequest { pool, instance, session, options }).await,
        2..5 => pools.remove_shards(v1::RemoveShardsRequest { pool, shards: vec![shard], options }).await,
        5..7 => pools.force(v1::ForceShardRequest { pool, shard, options }).await,
        7..11 => {
            let shards = Some(v1::ShardSet { kind: Some(v1::shard_set::Kind::Named(true)) });
            let policy = v1::PoolPolicy {
                secondaries: 1,
                handoff_ms: 2_000,
                moves_max: 8,
                moves_per_minute: 600,
                ..Default::default()
            };
            pools.create(v1::CreatePoolRequest { pool, shards, policy: Some(policy), options }).await
        }
        11..16 => pools.join(v1::JoinPoolRequest { pool, instance, session, ..Default::default() }).await,
        16..23 => {
            let shards = vec![v1::ShardNumber { shard, number: 1 }];
            pools.add_shards(v1::AddShardsRequest { pool, shards, options }).await
        }
        23..30 => pools.r#move(v1::MoveShardRequest { pool, shard, to: instance, options }).await,
        30..37 => {
            let shards = vec![prepared.unwrap_or(shard)];
            pools.ready(v1::ShardsReadyRequest { pool, instance, session, shards, options }).await
        }
        _ => {
            let Some(&(OwnedEpoch(epoch) | DrainingEpoch(epoch))) = has.shards.get(&shard) else { return };
            let shards = vec![v1::OwnedShard { shard, epoch }];
            pools.release(v1::ReleaseShardsRequest { pool, instance, session, shards, options }).await
        }
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_changes_of_a_members_shards_add_up_to_their_whole_state() {
    const INSTANCES: [&str; 3] = ["a", "b", "c"];
    let cluster = Cluster::start(1, &[]).await;
    let session = RawSession::open(&cluster).await;
    let mut stream = session.follow_shards("a").await;
    let mut random = StdRng::seed_from_u64(1);

    // Placement runs by itself, so the run goes on until `a` has been in every state a few times.
    let mut wholes = Vec::new();
    let mut seen = [0; 3];
    while seen.iter().any(|count| *count < 15) {
        assert!(wholes.len() < 10_000, "too few shards were prepared, owned and drained: {seen:?}");
        let instance = INSTANCES[random.random_range(0..3)];
        let whole = next(&mut session.follow_shards(instance).await).await.expect("the whole state");
        let has = ToldShards::after([&whole]);
        change_pool(&session, instance, &has, &mut random).await;
        if instance == "a" {
            let kinds: BTreeSet<usize> = has.shards.values().map(kind_of).collect();
            kinds.into_iter().for_each(|kind| seen[kind] += 1);
            wholes.push(whole);
        }
    }

    println!("{} whole states, of which {seen:?} have prepared, owned and drained shards", wholes.len());
    let mut messages = vec![next(&mut stream).await.expect("the whole state")];
    while messages.last().map(revision) < wholes.last().map(revision) {
        messages.push(next(&mut stream).await.expect("it goes on"));
    }
    for whole in &wholes {
        let count = messages.partition_point(|message| revision(message) <= revision(whole));
        // A whole state, and the changes that follow it first, may skip revisions.
        let may_be_skipped = messages[count.saturating_sub(1)..].iter().take(2).any(|message| message.whole);
        if !may_be_skipped {
            assert_eq!(
                ToldShards::after(&messages[..count]),
                ToldShards::after([whole]),
                "{}",
                revision(whole)
            );
        }
    }
}

fn kind_of(state: &shard_state::State) -> usize {
    match state {
        shard_state::State::Preparing(_) => 0,
        shard_state::State::OwnedEpoch(_) => 1,
        shard_state::State::DrainingEpoch(_) | shard_state::State::Lost(_) => 2,
    }
}
