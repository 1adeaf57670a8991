//! Planner and operator of the shard pool. The leader's planner task needs Tokio, so this client proposes the plans of
//! the real [`plan`] in its place. During the faults it also gives random orders and proposes wrong plans, which must
//! break no promise.

use super::pool_member::POOL;
use super::{ClientContext, RETAIN_MS, RequestPurpose, SimulatedClient};
use crate::sim::chance::Chance;
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_state::pool::placement::plan;
use oarlock_types::Command;
use oarlock_types::command::IdempotencyKey;
use oarlock_types::pool::{
    PlanStep, PoolMemberState, PoolOp, PoolPolicy, PoolState, ShardInfo, ShardPrimary, ShardSet, ZoneSpread,
};

impl SimulatedClient {
    /// Creates the pool with a random policy.
    pub(super) fn create_pool(&mut self, context: &mut ClientContext<'_>) {
        let shards = ShardSet::Slots(self.chance.between(2, 8) as u32);
        let policy = draw_policy(&mut self.chance);
        self.ask_as_planner(context, PoolOp::Create { pool: POOL, shards, policy });
    }

    /// Proposes the next plan or order for the pool, if there is one.
    pub(super) fn manage_pool(&mut self, context: &mut ClientContext<'_>, state: &PoolState) {
        let op = if !self.active {
            next_repair(state)
        } else if self.chance.one_in(4) {
            draw_order(&mut self.chance, state)
        } else {
            next_plan(state)
        };
        if let Some(op) = op {
            self.ask_as_planner(context, op);
        }
    }

    /// Sends an operation whose idempotency key is its number, so that checks find the time at which it was sent.
    fn ask_as_planner(&mut self, context: &mut ClientContext<'_>, op: PoolOp) {
        let number = context.history.len() + 1;
        let key = IdempotencyKey {
            key: number.to_string().into(),
            retain_ms: RETAIN_MS,
            not_after_ms: 0,
            checksum: 0,
        };
        let write = WriteRequest { idempotency: Some(key), ..WriteRequest::of(Command::Pool(op)) };
        self.ask(context, MemberRequest::Write(write), RequestPurpose::Pool);
    }
}

fn next_plan(state: &PoolState) -> Option<PoolOp> {
    let steps = plan(state).steps;
    (!steps.is_empty()).then_some(PoolOp::Assign { pool: POOL, basis: state.changed, steps })
}

/// Returns the next operation after the faults. Members answer no handoffs by then, so plans are made only while a
/// shard is unassigned. The shards of a sticky pool are forced away from absent members, as an operator would.
fn next_repair(state: &PoolState) -> Option<PoolOp> {
    let is_stuck = |info: &&ShardInfo| matches!(info.primary, ShardPrimary::Withheld { until_ms: 0, .. });
    if let Some(info) = state.shards.iter().find(is_stuck) {
        return Some(PoolOp::Force { pool: POOL, shard: info.shard.clone() });
    }
    let is_unassigned = |info: &ShardInfo| matches!(info.primary, ShardPrimary::Unassigned { .. });
    if state.shards.iter().any(is_unassigned) { next_plan(state) } else { None }
}

/// Draws an operator's order, or a plan that ignores the state of its shard.
fn draw_order(chance: &mut Chance, state: &PoolState) -> Option<PoolOp> {
    if state.members.is_empty() {
        return None;
    }
    let shard = chance.pick(&state.shards).shard.clone();
    let to = chance.pick(&state.members).instance.clone();
    let assign = |step| PoolOp::Assign { pool: POOL, basis: state.changed, steps: vec![step] };
    Some(match chance.below(16) {
        0 => PoolOp::Force { pool: POOL, shard },
        1 => PoolOp::Pause { pool: POOL, for_ms: chance.below(2_000), reason: String::new() },
        2 => PoolOp::SetPolicy { pool: POOL, policy: draw_policy(chance) },
        3 => {
            let state = *chance.pick(&[PoolMemberState::Cordoned, PoolMemberState::Draining]);
            PoolOp::SetMemberState { pool: POOL, instance: to, state }
        }
        4..8 => PoolOp::SetMemberState { pool: POOL, instance: to, state: PoolMemberState::Active },
        8..11 => assign(PlanStep::Grant { shard, to }),
        11 => assign(PlanStep::CancelMove { shard }),
        _ => PoolOp::Move { pool: POOL, shard, to },
    })
}

fn draw_policy(chance: &mut Chance) -> PoolPolicy {
    PoolPolicy {
        secondaries: chance.below(2) as u32,
        spread: *chance.pick(&[ZoneSpread::Ignore, ZoneSpread::Prefer, ZoneSpread::Require]),
        lock_delay_ms: if chance.one_in(2) { 0 } else { chance.between(200, 2_000) },
        reassign_delay_ms: if chance.one_in(4) { 0 } else { chance.between(500, 4_000) },
        handoff_ms: chance.between(300, 1_500),
        moves_max: chance.between(1, 4) as u32,
        sticky: chance.one_in(8),
        ..PoolPolicy::default()
    }
}
