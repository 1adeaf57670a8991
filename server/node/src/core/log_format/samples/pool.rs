//! Samples of operations on shard pools, and of guards for shards.

use super::{bytes, guarded, proposal};
use oarlock_types::command::{Guard, TokenScope};
use oarlock_types::pool::{
    PlanStep, PoolJoin, PoolMemberState, PoolOp, PoolPolicy, ShardSet, ShardToken, ZoneSpread,
};
use oarlock_types::{Command, Proposal, Revision, SessionId};

/// Samples of all operations on shard pools, with their names.
pub(super) fn samples() -> Vec<(&'static str, Proposal)> {
    let all = ops().into_iter().map(|(name, op)| (name, proposal(Command::Pool(op))));
    all.chain([("guarded by a shard", guarded_by_a_shard())]).collect()
}

fn ops() -> Vec<(&'static str, PoolOp)> {
    let (pool, instance, session) = (|| bytes("p"), || bytes("x"), SessionId(4));
    let weights = || vec![(bytes("1"), 2), (bytes("2"), 300)];
    let shards = || vec![bytes("1"), bytes("2")];
    let token = ShardToken { shard: bytes("1"), epoch: Revision(300) };
    let join = PoolJoin {
        instance: instance(),
        session,
        zone: "z".to_owned(),
        capacity: 2,
        address: "a".to_owned(),
        metadata: bytes("m"),
    };
    let state = PoolMemberState::Draining;
    let reason = "r".to_owned();
    vec![
        (
            "create slots",
            PoolOp::Create { pool: pool(), shards: ShardSet::Slots(300), policy: pool_policy() },
        ),
        (
            "create named",
            PoolOp::Create { pool: pool(), shards: ShardSet::Named, policy: PoolPolicy::default() },
        ),
        ("set policy", PoolOp::SetPolicy { pool: pool(), policy: pool_policy() }),
        ("delete pool", PoolOp::Delete { pool: pool(), force: true }),
        ("add shards", PoolOp::AddShards { pool: pool(), shards: weights() }),
        ("remove shards", PoolOp::RemoveShards { pool: pool(), shards: shards() }),
        ("join", PoolOp::Join { pool: pool(), join }),
        ("leave", PoolOp::Leave { pool: pool(), instance: instance(), session }),
        ("ready", PoolOp::Ready { pool: pool(), instance: instance(), session, shards: shards() }),
        (
            "release shards",
            PoolOp::Release { pool: pool(), instance: instance(), session, shards: vec![token] },
        ),
        ("report", PoolOp::Report { pool: pool(), instance: instance(), session, loads: weights() }),
        ("set member state", PoolOp::SetMemberState { pool: pool(), instance: instance(), state }),
        ("pin", PoolOp::Pin { pool: pool(), shard: bytes("1"), to: Some(instance()) }),
        ("unpin", PoolOp::Pin { pool: pool(), shard: bytes("1"), to: None }),
        ("set weights", PoolOp::SetWeights { pool: pool(), weights: weights() }),
        ("pause", PoolOp::Pause { pool: pool(), for_ms: 1000, reason }),
        ("move", PoolOp::Move { pool: pool(), shard: bytes("1"), to: instance() }),
        ("force", PoolOp::Force { pool: pool(), shard: bytes("1") }),
        ("assign", PoolOp::Assign { pool: pool(), basis: Revision(300), steps: steps() }),
        ("elapse pools", PoolOp::Elapse),
    ]
}

fn pool_policy() -> PoolPolicy {
    PoolPolicy {
        secondaries: 1,
        spread: ZoneSpread::Require,
        lock_delay_ms: 2,
        reassign_delay_ms: 3,
        handoff_ms: 4,
        moves_max: 5,
        moves_per_minute: 6,
        tolerance_percent: 7,
        sticky: true,
    }
}

fn steps() -> Vec<PlanStep> {
    let (shard, to) = (|| bytes("1"), || bytes("x"));
    vec![
        PlanStep::Grant { shard: shard(), to: to() },
        PlanStep::Move { shard: shard(), to: to() },
        PlanStep::CancelMove { shard: shard() },
        PlanStep::AddSecondary { shard: shard(), to: to() },
        PlanStep::DropSecondary { shard: shard(), from: to() },
    ]
}

/// A command with a guard for a shard.
pub(crate) fn guarded_by_a_shard() -> Proposal {
    let scope = TokenScope::Shard { pool: bytes("p"), shard: bytes("1") };
    guarded(vec![Guard { scope, token: Revision(300) }])
}
