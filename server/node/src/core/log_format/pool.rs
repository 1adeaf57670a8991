//! Conversion of operations on shard pools. A single message serves all kinds, each of which uses some of its fields.
//! All except `elapse` use `pool`:
//!
//! | kind | operation | fields |
//! | --- | --- | --- |
//! | 1 | create | `slots`, `policy` |
//! | 2 | set the policy | `policy` |
//! | 3 | delete | `force` |
//! | 4 | add shards | `shards`: name, work |
//! | 5 | remove shards | `shards`: name |
//! | 6 | join | `instance`, `session`, `zone`, `capacity`, `address`, `metadata` |
//! | 7 | leave | `instance`, `session` |
//! | 8 | ready | `instance`, `session`, `shards`: name |
//! | 9 | release | `instance`, `session`, `shards`: name, epoch |
//! | 10 | report | `instance`, `session`, `shards`: name, work |
//! | 11 | set a member's state | `instance`, `state` |
//! | 12 | pin | `shard`, `to` |
//! | 13 | set weights | `shards`: name, work |
//! | 14 | pause | `for_ms`, `reason` |
//! | 15 | move | `shard`, `to` |
//! | 16 | force | `shard` |
//! | 17 | assign | `basis`, `steps` |
//! | 18 | elapse | none |
//! | 19 | depart | `instance`, `session` |

use super::{FormatError, FormatResult, required};
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_types::pool::{
    PlanStep, PoolJoin, PoolMemberState, PoolOp, PoolPolicy, ShardSet, ShardToken, ZoneSpread,
};
use oarlock_types::{Revision, SessionId};

const CREATE: u32 = 1;
const SET_POLICY: u32 = 2;
const DELETE: u32 = 3;
const ADD_SHARDS: u32 = 4;
const REMOVE_SHARDS: u32 = 5;
const JOIN: u32 = 6;
const LEAVE: u32 = 7;
const READY: u32 = 8;
const RELEASE: u32 = 9;
const REPORT: u32 = 10;
const SET_MEMBER_STATE: u32 = 11;
const PIN: u32 = 12;
const SET_WEIGHTS: u32 = 13;
const PAUSE: u32 = 14;
const MOVE: u32 = 15;
const FORCE: u32 = 16;
const ASSIGN: u32 = 17;
const ELAPSE: u32 = 18;
const DEPART: u32 = 19;

pub(super) fn to_proto(op: &PoolOp) -> pb::Pool {
    match op {
        PoolOp::Create { pool, shards, policy } => pb::Pool {
            slots: match shards {
                ShardSet::Slots(count) => *count,
                ShardSet::Named => 0,
            },
            policy: Some(policy_to_proto(policy)),
            ..of(CREATE, pool)
        },
        PoolOp::SetPolicy { pool, policy } => {
            pb::Pool { policy: Some(policy_to_proto(policy)), ..of(SET_POLICY, pool) }
        }
        PoolOp::Delete { pool, force } => pb::Pool { force: *force, ..of(DELETE, pool) },
        PoolOp::AddShards { pool, shards } => pb::Pool { shards: weighed(shards), ..of(ADD_SHARDS, pool) },
        PoolOp::RemoveShards { pool, shards } => {
            pb::Pool { shards: shards.iter().map(named).collect(), ..of(REMOVE_SHARDS, pool) }
        }
        PoolOp::Join { pool, join } => pb::Pool {
            zone: join.zone.clone(),
            capacity: join.capacity,
            address: join.address.clone(),
            metadata: join.metadata.clone(),
            ..by_instance(JOIN, pool, &join.instance, join.session)
        },
        PoolOp::Leave { pool, instance, session } => by_instance(LEAVE, pool, instance, *session),
        PoolOp::Depart { pool, instance, session } => by_instance(DEPART, pool, instance, *session),
        PoolOp::Ready { pool, instance, session, shards } => pb::Pool {
            shards: shards.iter().map(named).collect(),
            ..by_instance(READY, pool, instance, *session)
        },
        PoolOp::Release { pool, instance, session, shards } => pb::Pool {
            shards: shards.iter().map(token_to_proto).collect(),
            ..by_instance(RELEASE, pool, instance, *session)
        },
        PoolOp::Report { pool, instance, session, loads } => {
            pb::Pool { shards: weighed(loads), ..by_instance(REPORT, pool, instance, *session) }
        }
        PoolOp::SetMemberState { pool, instance, state } => pb::Pool {
            instance: instance.clone(),
            state: match state {
                PoolMemberState::Active => 0,
                PoolMemberState::Cordoned => 1,
                PoolMemberState::Draining => 2,
            },
            ..of(SET_MEMBER_STATE, pool)
        },
        PoolOp::Pin { pool, shard, to } => {
            pb::Pool { shard: shard.clone(), to: to.clone().unwrap_or_default(), ..of(PIN, pool) }
        }
        PoolOp::SetWeights { pool, weights } => {
            pb::Pool { shards: weighed(weights), ..of(SET_WEIGHTS, pool) }
        }
        PoolOp::Pause { pool, for_ms, reason } => {
            pb::Pool { for_ms: *for_ms, reason: reason.clone(), ..of(PAUSE, pool) }
        }
        PoolOp::Move { pool, shard, to } => {
            pb::Pool { shard: shard.clone(), to: to.clone(), ..of(MOVE, pool) }
        }
        PoolOp::Force { pool, shard } => pb::Pool { shard: shard.clone(), ..of(FORCE, pool) },
        PoolOp::Assign { pool, basis, steps } => pb::Pool {
            basis: basis.get(),
            steps: steps.iter().map(step_to_proto).collect(),
            ..of(ASSIGN, pool)
        },
        PoolOp::Elapse => pb::Pool { kind: ELAPSE, ..pb::Pool::default() },
    }
}

pub(super) fn from_proto(op: pb::Pool) -> FormatResult<PoolOp> {
    let pb::Pool { kind, pool, instance, shards, shard, .. } = op;
    let session = SessionId(op.session);
    Ok(match kind {
        CREATE => PoolOp::Create {
            pool,
            shards: if op.slots == 0 { ShardSet::Named } else { ShardSet::Slots(op.slots) },
            policy: policy_from_proto(op.policy)?,
        },
        SET_POLICY => PoolOp::SetPolicy { pool, policy: policy_from_proto(op.policy)? },
        DELETE => PoolOp::Delete { pool, force: op.force },
        ADD_SHARDS => PoolOp::AddShards { pool, shards: weights(shards) },
        REMOVE_SHARDS => PoolOp::RemoveShards { pool, shards: names(shards) },
        JOIN => PoolOp::Join {
            pool,
            join: PoolJoin {
                instance,
                session,
                zone: op.zone,
                capacity: op.capacity,
                address: op.address,
                metadata: op.metadata,
            },
        },
        LEAVE => PoolOp::Leave { pool, instance, session },
        READY => PoolOp::Ready { pool, instance, session, shards: names(shards) },
        RELEASE => {
            let token = |one: pb::PoolShard| ShardToken { shard: one.name, epoch: Revision(one.epoch) };
            PoolOp::Release { pool, instance, session, shards: shards.into_iter().map(token).collect() }
        }
        REPORT => PoolOp::Report { pool, instance, session, loads: weights(shards) },
        SET_MEMBER_STATE => {
            PoolOp::SetMemberState { pool, instance, state: member_state_from_proto(op.state)? }
        }
        PIN => PoolOp::Pin { pool, shard, to: (!op.to.is_empty()).then_some(op.to) },
        SET_WEIGHTS => PoolOp::SetWeights { pool, weights: weights(shards) },
        PAUSE => PoolOp::Pause { pool, for_ms: op.for_ms, reason: op.reason },
        MOVE => PoolOp::Move { pool, shard, to: op.to },
        FORCE => PoolOp::Force { pool, shard },
        ASSIGN => PoolOp::Assign {
            pool,
            basis: Revision(op.basis),
            steps: op.steps.into_iter().map(step_from_proto).collect::<FormatResult<_>>()?,
        },
        ELAPSE => PoolOp::Elapse,
        DEPART => PoolOp::Depart { pool, instance, session },
        0 | 20.. => {
            return Err(FormatError::Unknown { what: "an operation of a pool", number: kind.into() });
        }
    })
}

fn of(kind: u32, pool: &Bytes) -> pb::Pool {
    pb::Pool { kind, pool: pool.clone(), ..pb::Pool::default() }
}

/// Begins the message of an operation that an instance of the pool performs itself.
fn by_instance(kind: u32, pool: &Bytes, instance: &Bytes, session: SessionId) -> pb::Pool {
    pb::Pool { instance: instance.clone(), session: session.get(), ..of(kind, pool) }
}

fn named(shard: &Bytes) -> pb::PoolShard {
    pb::PoolShard { name: shard.clone(), ..pb::PoolShard::default() }
}

fn names(shards: Vec<pb::PoolShard>) -> Vec<Bytes> {
    shards.into_iter().map(|shard| shard.name).collect()
}

fn weighed(shards: &[(Bytes, u32)]) -> Vec<pb::PoolShard> {
    shards.iter().map(|(shard, work)| pb::PoolShard { work: *work, ..named(shard) }).collect()
}

fn weights(shards: Vec<pb::PoolShard>) -> Vec<(Bytes, u32)> {
    shards.into_iter().map(|shard| (shard.name, shard.work)).collect()
}

fn token_to_proto(token: &ShardToken) -> pb::PoolShard {
    pb::PoolShard { epoch: token.epoch.get(), ..named(&token.shard) }
}

fn member_state_from_proto(state: u32) -> FormatResult<PoolMemberState> {
    Ok(match state {
        0 => PoolMemberState::Active,
        1 => PoolMemberState::Cordoned,
        2 => PoolMemberState::Draining,
        3.. => return Err(FormatError::Unknown { what: "a state of a member", number: state.into() }),
    })
}

fn policy_to_proto(policy: &PoolPolicy) -> pb::PoolPolicy {
    pb::PoolPolicy {
        secondaries: policy.secondaries,
        spread: match policy.spread {
            ZoneSpread::Ignore => 0,
            ZoneSpread::Prefer => 1,
            ZoneSpread::Require => 2,
        },
        lock_delay_ms: policy.lock_delay_ms,
        reassign_delay_ms: policy.reassign_delay_ms,
        handoff_ms: policy.handoff_ms,
        moves_max: policy.moves_max,
        moves_per_minute: policy.moves_per_minute,
        tolerance_percent: policy.tolerance_percent,
        sticky: policy.sticky,
    }
}

fn policy_from_proto(policy: Option<pb::PoolPolicy>) -> FormatResult<PoolPolicy> {
    let policy = required(policy, "a pool's policy")?;
    Ok(PoolPolicy {
        secondaries: policy.secondaries,
        spread: match policy.spread {
            0 => ZoneSpread::Ignore,
            1 => ZoneSpread::Prefer,
            2 => ZoneSpread::Require,
            3.. => return Err(FormatError::Unknown { what: "a spread", number: policy.spread.into() }),
        },
        lock_delay_ms: policy.lock_delay_ms,
        reassign_delay_ms: policy.reassign_delay_ms,
        handoff_ms: policy.handoff_ms,
        moves_max: policy.moves_max,
        moves_per_minute: policy.moves_per_minute,
        tolerance_percent: policy.tolerance_percent,
        sticky: policy.sticky,
    })
}

fn step_to_proto(step: &PlanStep) -> pb::PoolStep {
    let (kind, shard, instance) = match step {
        PlanStep::Grant { shard, to } => (1, shard, to.clone()),
        PlanStep::Move { shard, to } => (2, shard, to.clone()),
        PlanStep::CancelMove { shard } => (3, shard, Bytes::new()),
        PlanStep::AddSecondary { shard, to } => (4, shard, to.clone()),
        PlanStep::DropSecondary { shard, from } => (5, shard, from.clone()),
    };
    pb::PoolStep { kind, shard: shard.clone(), instance }
}

fn step_from_proto(step: pb::PoolStep) -> FormatResult<PlanStep> {
    let pb::PoolStep { kind, shard, instance } = step;
    Ok(match kind {
        1 => PlanStep::Grant { shard, to: instance },
        2 => PlanStep::Move { shard, to: instance },
        3 => PlanStep::CancelMove { shard },
        4 => PlanStep::AddSecondary { shard, to: instance },
        5 => PlanStep::DropSecondary { shard, from: instance },
        0 | 6.. => return Err(FormatError::Unknown { what: "a step of a plan", number: kind.into() }),
    })
}
