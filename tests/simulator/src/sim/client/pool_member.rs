//! Member of the shard pool. It joins with its session, answers handoffs or stalls, writes under the tokens of its
//! shards, departs, leaves, and crashes. It polls the state of the pool, where the client library has a watch.

use super::{ClientContext, ClientKind, RequestPurpose, SimulatedClient};
use crate::history::{SimulatedOutcome, put, value_of};
use crate::sim::queue::{MS, Time};
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_types::command::{Guard, QueryReply, TokenScope};
use oarlock_types::pool::{
    PoolJoin, PoolOp, PoolQuery, PoolRejection, PoolReply, PoolState, ShardInfo, ShardPrimary, ShardToken,
};
use oarlock_types::{Command, Gate, Query, Rejection, SessionId};

/// Name of the pool.
pub(super) const POOL: Bytes = Bytes::from_static(b"pool");

/// A client's knowledge of the pool, and its plans.
#[derive(Debug, Default)]
pub(super) struct PoolClientState {
    next_poll: Time,
    /// Session with which the client was a member at its last poll.
    member_as: Option<SessionId>,
    /// Shards that the client owned at its last poll. It keeps them after a crash, like a paused owner.
    tokens: Vec<ShardToken>,
    /// Time until which the client answers no handoffs.
    stalled_until: Time,
    /// Time before which the client does not join again.
    absent_until: Time,
}

impl SimulatedClient {
    /// Reads the pool if that is due. Sometimes a member crashes instead.
    pub(super) fn poll_pool(&mut self, context: &mut ClientContext<'_>) {
        let is_waiting = self.calls.values().any(|call| call.purpose == RequestPurpose::Pool);
        if is_waiting || context.now < self.pool.next_poll {
            return;
        }
        self.pool.next_poll = context.now + self.chance.between(100, 400) * MS;
        if self.kind == ClientKind::PoolMember {
            let Some(session) = &self.session else { return };
            if !self.active && self.pool.member_as == Some(session.id) {
                return;
            }
            if self.active && self.chance.one_in(30) {
                context.stats.count("pool: members crashed");
                self.die(context);
                self.frozen_until = context.now + self.chance.below(8_000) * MS;
                return;
            }
        }
        let consistency = *self.chance.pick(&[Consistency::Linearizable, Consistency::Serializable]);
        let query = Query::Pool(PoolQuery::State { pool: POOL });
        self.ask(context, MemberRequest::Read { query, consistency, timeout_ms: 0 }, RequestPurpose::Pool);
    }

    /// Reacts to the outcome of a request about the pool.
    pub(super) fn pool_answered(&mut self, context: &mut ClientContext<'_>, fate: &SimulatedOutcome) {
        let is_planner = self.kind == ClientKind::PoolPlanner;
        match fate {
            SimulatedOutcome::Done(MemberReply::Answer {
                answer: QueryReply::Pool(PoolReply::State(state)),
                ..
            }) => {
                if is_planner {
                    self.manage_pool(context, state);
                } else {
                    self.act_as_member(context, state);
                }
            }
            SimulatedOutcome::Rejected(Rejection::Pool(PoolRejection::PoolNotFound { .. })) if is_planner => {
                self.create_pool(context);
            }
            SimulatedOutcome::Rejected(Rejection::Fenced { .. }) => {
                context.stats.count("pool: former owners fenced");
            }
            _ => {}
        }
    }

    fn act_as_member(&mut self, context: &mut ClientContext<'_>, state: &PoolState) {
        let Some(session) = self.session.as_ref().map(|session| session.id) else { return };
        let instance = Bytes::from(format!("instance {}", self.number));
        if self.active && self.chance.one_in(3) {
            self.write_to_shard(context);
        }
        let token_of = |info: &ShardInfo| {
            let owner = info.primary.owner().filter(|owner| owner.session == session)?;
            Some(ShardToken { shard: info.shard.clone(), epoch: owner.epoch })
        };
        self.pool.tokens = state.shards.iter().filter_map(token_of).collect();
        let is_member = state.members.iter().any(|member| member.session == session);
        self.pool.member_as = is_member.then_some(session);
        if !is_member {
            return self.join_pool(context, instance, session);
        }
        if !self.active {
            return;
        }
        match self.chance.below(100) {
            0 => self.close_session(context),
            1 | 2 => {
                self.pool.absent_until = context.now + self.chance.below(2_000) * MS;
                self.ask_as_member(context, PoolOp::Leave { pool: POOL, instance, session });
            }
            3 | 4 if !self.pool.tokens.is_empty() => {
                let shards = vec![self.chance.pick(&self.pool.tokens).clone()];
                self.ask_as_member(context, PoolOp::Release { pool: POOL, instance, session, shards });
            }
            5 if context.level.allows(Gate::Departures) => {
                self.ask_as_member(context, PoolOp::Depart { pool: POOL, instance, session });
            }
            5..12 => self.pool.stalled_until = context.now + self.chance.between(200, 2_500) * MS,
            _ if context.now < self.pool.stalled_until => {}
            _ => self.answer_handoffs(context, state, &instance, session),
        }
    }

    fn join_pool(&mut self, context: &mut ClientContext<'_>, instance: Bytes, session: SessionId) {
        if context.now < self.pool.absent_until {
            return;
        }
        let join = PoolJoin {
            instance,
            session,
            zone: format!("zone {}", self.number % 2),
            capacity: self.chance.between(1, 2) as u32,
            address: String::new(),
            metadata: Bytes::new(),
        };
        self.ask_as_member(context, PoolOp::Join { pool: POOL, join });
    }

    /// Reports the shards and copies that the member has prepared, and releases those whose target is ready.
    fn answer_handoffs(
        &mut self,
        context: &mut ClientContext<'_>,
        state: &PoolState,
        instance: &Bytes,
        session: SessionId,
    ) {
        let mut prepared = Vec::new();
        let mut drained = Vec::new();
        for info in &state.shards {
            match &info.primary {
                ShardPrimary::Moving { to, draining: false, .. } if to == instance => {
                    prepared.push(info.shard.clone());
                }
                ShardPrimary::Moving { from, draining: true, .. } if from.session == session => {
                    drained.push(ShardToken { shard: info.shard.clone(), epoch: from.epoch });
                }
                _ if info.secondaries.iter().any(|copy| copy.session == session && !copy.ready) => {
                    prepared.push(info.shard.clone());
                }
                _ => {}
            }
        }
        if !prepared.is_empty() {
            let ready = PoolOp::Ready { pool: POOL, instance: instance.clone(), session, shards: prepared };
            self.ask_as_member(context, ready);
        }
        if !drained.is_empty() {
            let release =
                PoolOp::Release { pool: POOL, instance: instance.clone(), session, shards: drained };
            self.ask_as_member(context, release);
        }
    }

    /// Writes under a token of the previous poll, which may be out of date.
    fn write_to_shard(&mut self, context: &mut ClientContext<'_>) {
        if self.pool.tokens.is_empty() {
            return;
        }
        let ShardToken { shard, epoch } = self.chance.pick(&self.pool.tokens).clone();
        let key: Bytes = [b"s/", &shard[..]].concat().into();
        let command = Command::Txn(put(&key, value_of(context.history.len() as u64 + 1)));
        let guards = vec![Guard { scope: TokenScope::Shard { pool: POOL, shard }, token: epoch }];
        let write = WriteRequest { request: self.next_name(), guards, ..WriteRequest::of(command) };
        self.ask(context, MemberRequest::Write(write), RequestPurpose::Pool);
    }

    fn ask_as_member(&mut self, context: &mut ClientContext<'_>, op: PoolOp) {
        let write = WriteRequest { request: self.next_name(), ..WriteRequest::of(Command::Pool(op)) };
        self.ask(context, MemberRequest::Write(write), RequestPurpose::Pool);
    }
}
