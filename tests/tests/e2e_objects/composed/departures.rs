//! `Departures.Depart`, and doctor's finding for shards that no instance can take.

use super::{RawClient, bytes, start};
use oarlock_proto::v1::shard_primary::State;
use oarlock_proto::v1::{self, ErrorCode, PoolMemberState};
use oarlock_test_cluster::{eventually, stays_pending};
use std::time::Duration;

const POOL: &str = "pool";

impl RawClient {
    async fn create_pool(&self) {
        let shards = Some(v1::ShardSet { kind: Some(v1::shard_set::Kind::Slots(1)) });
        let policy = v1::PoolPolicy {
            reassign_delay_ms: 600_000,
            handoff_ms: 600_000,
            moves_max: 1,
            moves_per_minute: 600,
            ..Default::default()
        };
        self.call(v1::CreatePoolRequest { pool: POOL.into(), shards, policy: Some(policy), options: None })
            .await;
    }

    async fn join(&self, instance: &str) {
        let join = v1::JoinPoolRequest { pool: POOL.into(), instance: bytes(instance), ..Default::default() };
        self.call(v1::JoinPoolRequest { session: self.session, ..join }).await;
    }

    fn departure(&self, wait_ms: u32) -> v1::DepartPoolRequest {
        v1::DepartPoolRequest {
            pool: POOL.into(),
            instance: "a".into(),
            session: self.session,
            wait_ms,
            options: None,
        }
    }

    async fn set_state(&self, state: PoolMemberState, options: Option<v1::WriteOptions>) {
        let state = state.into();
        self.call(v1::SetPoolMemberStateRequest { pool: POOL.into(), instance: "a".into(), state, options })
            .await;
    }

    async fn pool(&self) -> v1::PoolInfo {
        match self.call(v1::DescribePoolRequest { pool: POOL.into(), options: None }).await.answer {
            Some(v1::pool_answer::Answer::Described(pool)) => pool,
            other => panic!("{other:?}"),
        }
    }

    async fn primary(&self) -> State {
        self.pool().await.shards.remove(0).primary.and_then(|primary| primary.state).expect("a state")
    }

    /// Lets `a` join, act and die. Returns its state after a restart.
    async fn state_after_death(&self, act: impl AsyncFnOnce(&Self)) -> PoolMemberState {
        let dying = self.with_new_session(3000).await;
        dying.join("a").await;
        act(&dying).await;
        assert_eq!(self.pool().await.members[0].state(), PoolMemberState::Draining);
        eventually("the session expires", async || self.pool().await.members[0].session == 0).await;
        self.join("a").await;
        self.pool().await.members[0].state()
    }
}

#[tokio::test]
async fn an_instance_that_dies_while_it_departs_gets_shards_again() {
    let (_cluster, client) = start(1).await;
    client.create_pool().await;
    let state = client.state_after_death(async |a| assert!(a.call(a.departure(0)).await.finished)).await;
    assert_eq!(state, PoolMemberState::Active);
    eventually("it owns the shard", async || matches!(client.primary().await, State::Owned(_))).await;
}

#[tokio::test]
async fn a_drain_in_the_own_session_ends_with_it() {
    let (_cluster, client) = start(1).await;
    client.create_pool().await;
    let drain = async |a: &RawClient| {
        client.set_state(PoolMemberState::Cordoned, None).await;
        let request = Some(v1::RequestId { session: a.session, sequence: 1, acked_up_to: 0 });
        a.set_state(PoolMemberState::Draining, Some(v1::WriteOptions { request, ..Default::default() }))
            .await;
    };
    assert_eq!(client.state_after_death(drain).await, PoolMemberState::Cordoned);
}

#[tokio::test]
async fn an_operators_drain_lasts_and_doctor_reports_the_shards() {
    let (cluster, client) = start(1).await;
    client.create_pool().await;
    let drain = async |a: &RawClient| {
        a.call(a.departure(0)).await;
        client.set_state(PoolMemberState::Draining, None).await;
        a.call(a.departure(0)).await;
    };
    assert_eq!(client.state_after_death(drain).await, PoolMemberState::Draining);

    let oarlock = oarlock_test_cluster::Oarlock::new(&cluster.endpoints());
    let is_reported = async || oarlock.run(&["doctor"]).out.contains("has 1 shard without an owner");
    eventually("doctor reports the shard", is_reported).await;
    client.set_state(PoolMemberState::Active, None).await;
    eventually("the finding ends", async || !is_reported().await).await;
}

#[tokio::test]
async fn a_departure_is_finished_after_the_hand_over_or_without_a_successor() {
    let (_cluster, a) = start(1).await;
    a.create_pool().await;
    assert_eq!(a.refused(a.departure(0)).await, ErrorCode::Pool);
    a.join("a").await;
    eventually("a owns the shard", async || matches!(a.primary().await, State::Owned(_))).await;
    assert!(a.call(a.departure(5000)).await.finished);

    let b = a.with_new_session(600_000).await;
    b.join("b").await;
    assert!(!a.call(a.departure(50)).await.finished);
    eventually("the shard moves", async || matches!(a.primary().await, State::Moving(_))).await;
    let State::Moving(moving) = a.primary().await else { unreachable!("b is not ready") };
    let ready = v1::ShardsReadyRequest { pool: POOL.into(), shards: vec!["0".into()], ..Default::default() };
    b.call(v1::ShardsReadyRequest { instance: "b".into(), session: b.session, ..ready }).await;

    let mut departing = Box::pin(a.call(a.departure(5000)));
    assert!(stays_pending(Duration::from_millis(200), &mut departing).await);
    let shards = vec![v1::OwnedShard { shard: "0".into(), epoch: moving.from.expect("an owner").epoch }];
    let release = v1::ReleaseShardsRequest { pool: POOL.into(), shards, ..Default::default() };
    a.call(v1::ReleaseShardsRequest { instance: "a".into(), session: a.session, ..release }).await;
    assert!(departing.await.finished);
}
