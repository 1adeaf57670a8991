//! Random operations of shard pools.

use super::state_view::StateView;
use bytes::Bytes;
use oarlock_state::pool::placement::plan;
use oarlock_types::command::QueryReply;
use oarlock_types::pool::{
    PlanStep, PoolJoin, PoolMemberState, PoolOp, PoolPolicy, PoolQuery, PoolReply, PoolState, ShardSet,
    ShardToken, ZoneSpread,
};
use oarlock_types::{Gate, Query, Revision, SessionId};

/// Names of the pools: one with a fixed number of shards, one with named shards, and one that is created and deleted
/// repeatedly.
pub(super) const POOLS: [&str; 3] = ["slots", "named", "short"];
const INSTANCES: [&str; 4] = ["i1", "i2", "i3", "i4"];
const SHARDS: [&str; 6] = ["0", "1", "2", "x", "y", "z"];

fn policy(state_view: &mut StateView<'_>) -> PoolPolicy {
    PoolPolicy {
        secondaries: state_view.chance.below(3) as u32,
        spread: *state_view.chance.pick(&[ZoneSpread::Ignore, ZoneSpread::Prefer, ZoneSpread::Require]),
        lock_delay_ms: state_view.chance.below(3) * 1000,
        reassign_delay_ms: state_view.chance.below(3) * 1000,
        handoff_ms: state_view.chance.between(1, 4) * 2000,
        moves_max: state_view.chance.between(1, 3) as u32,
        moves_per_minute: state_view.chance.between(2, 9) as u32,
        sticky: state_view.chance.one_in(12),
        ..PoolPolicy::default()
    }
}

/// Returns an operation that creates a pool.
pub(super) fn create(state_view: &mut StateView<'_>, pool: &'static str) -> PoolOp {
    let shards = if pool == "named" { ShardSet::Named } else { ShardSet::Slots(3) };
    PoolOp::Create { pool: Bytes::from_static(pool.as_bytes()), shards, policy: policy(state_view) }
}

fn state(state_view: &StateView<'_>, pool: &Bytes) -> Option<PoolState> {
    match state_view.ask(&Query::Pool(PoolQuery::State { pool: pool.clone() })) {
        Some(QueryReply::Pool(PoolReply::State(state))) => Some(*state),
        _ => None,
    }
}

fn shard(state_view: &mut StateView<'_>, state: Option<&PoolState>) -> Bytes {
    match state {
        Some(state) if !state.shards.is_empty() && !state_view.chance.one_in(12) => {
            state_view.chance.pick(&state.shards).shard.clone()
        }
        _ => state_view.name(&SHARDS),
    }
}

/// Returns an instance, with its session if it is a member of the pool.
fn instance(state_view: &mut StateView<'_>, state: Option<&PoolState>) -> (Bytes, SessionId) {
    match state {
        Some(state) if !state.members.is_empty() && !state_view.chance.one_in(12) => {
            let member = state_view.chance.pick(&state.members);
            (member.instance.clone(), member.session)
        }
        _ => (state_view.name(&INSTANCES), state_view.session()),
    }
}

/// Returns the epoch of a shard, if it has an owner.
pub(super) fn epoch(state_view: &StateView<'_>, pool: &Bytes, shard: &Bytes) -> Option<Revision> {
    let state = state(state_view, pool)?;
    let found = state.shards.iter().find(|info| info.shard == *shard)?;
    found.primary.owner().map(|owner| owner.epoch)
}

/// Returns the planner's next step, or another step that may be allowed.
fn assign(state_view: &mut StateView<'_>, pool: Bytes, state: Option<&PoolState>) -> PoolOp {
    let basis = state.map_or(Revision(1), |state| state.changed);
    let planned = state.map(|state| plan(state).steps).unwrap_or_default();
    if !planned.is_empty() && !state_view.chance.one_in(3) {
        return PoolOp::Assign { pool, basis, steps: planned };
    }
    let (shard, (to, _)) = (shard(state_view, state), instance(state_view, state));
    let step = match state_view.chance.below(8) {
        0 => PlanStep::Grant { shard, to },
        1..5 => PlanStep::Move { shard, to },
        5 => PlanStep::CancelMove { shard },
        6 => PlanStep::AddSecondary { shard, to },
        _ => PlanStep::DropSecondary { shard, from: to },
    };
    let basis = if state_view.chance.one_in(15) { state_view.revision() } else { basis };
    PoolOp::Assign { pool, basis, steps: vec![step] }
}

/// Returns an operation by which an instance takes or gives up its shards.
fn work(state_view: &mut StateView<'_>, pool: Bytes, state: Option<&PoolState>) -> PoolOp {
    let (instance, session) = instance(state_view, state);
    let named = shard(state_view, state);
    let may_depart = state_view.replica.machine.level().allows(Gate::Departures);
    match state_view.chance.below(9) {
        0 => PoolOp::Leave { pool, instance, session },
        1..4 => {
            let all = state.map(|state| state.shards.iter().map(|info| info.shard.clone()).collect());
            let shards = all.filter(|_| !state_view.chance.one_in(6)).unwrap_or_else(|| vec![named]);
            PoolOp::Ready { pool, instance, session, shards }
        }
        4..7 => {
            let shards = state.iter().flat_map(|state| &state.shards);
            let own = shards.filter_map(|info| {
                let owner = info.primary.owner().filter(|owner| owner.instance == instance)?;
                Some(ShardToken { shard: info.shard.clone(), epoch: owner.epoch })
            });
            let mut shards: Vec<ShardToken> = own.take(1).collect();
            if shards.is_empty() {
                shards.push(ShardToken { shard: named, epoch: state_view.revision() });
            }
            PoolOp::Release { pool, instance, session, shards }
        }
        7 if may_depart => PoolOp::Depart { pool, instance, session },
        _ => PoolOp::Report { pool, instance, session, loads: vec![(named, 7)] },
    }
}

fn join(state_view: &mut StateView<'_>, pool: Bytes) -> PoolOp {
    let (instance, session) = (state_view.name(&INSTANCES), state_view.session());
    let (zone, address) = (state_view.text(&["", "east", "west"]), "host:1".to_owned());
    let capacity = state_view.chance.below(40).min(3) as u32;
    let metadata = Bytes::from_static(b"metadata");
    PoolOp::Join { pool, join: PoolJoin { instance, session, zone, capacity, address, metadata } }
}

/// Returns a command of an operator.
fn order(state_view: &mut StateView<'_>, pool: Bytes, state: Option<&PoolState>) -> PoolOp {
    let (shard, (instance, _)) = (shard(state_view, state), instance(state_view, state));
    let states = [
        PoolMemberState::Active,
        PoolMemberState::Active,
        PoolMemberState::Cordoned,
        PoolMemberState::Draining,
    ];
    match state_view.chance.below(12) {
        0 => {
            let name = *state_view.chance.pick(&POOLS);
            create(state_view, name)
        }
        1 => PoolOp::SetPolicy { pool, policy: policy(state_view) },
        2 => PoolOp::Delete { pool, force: state_view.chance.one_in(3) },
        3 | 4 => PoolOp::AddShards {
            pool,
            shards: vec![(state_view.name(&SHARDS), 1), (state_view.name(&SHARDS), 2)],
        },
        5 => PoolOp::RemoveShards { pool, shards: vec![shard] },
        6 => PoolOp::SetMemberState { pool, instance, state: *state_view.chance.pick(&states) },
        7 => PoolOp::Pin { pool, shard, to: (!state_view.chance.one_in(2)).then_some(instance) },
        8 => PoolOp::SetWeights { pool, weights: vec![(shard, state_view.chance.below(4) as u32)] },
        9 => PoolOp::Pause {
            pool,
            for_ms: state_view.chance.below(3) * 1000,
            reason: "maintenance".to_owned(),
        },
        10 => PoolOp::Move { pool, shard, to: instance },
        _ => PoolOp::Force { pool, shard },
    }
}

/// Returns a random operation.
pub(super) fn op(state_view: &mut StateView<'_>) -> PoolOp {
    let pool = state_view.name(&["slots", "slots", "named", "named", "short", "none"]);
    let state = state(state_view, &pool);
    match state_view.chance.below(20) {
        0..5 => join(state_view, pool),
        5..10 => assign(state_view, pool, state.as_ref()),
        10..14 => work(state_view, pool, state.as_ref()),
        14..18 => order(state_view, pool, state.as_ref()),
        _ => PoolOp::Elapse,
    }
}
