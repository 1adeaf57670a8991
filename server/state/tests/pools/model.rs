//! A model of shard pools, as simple as possible: whole tables in memory, searched from start to end.

use bytes::Bytes;
use oarlock_types::pool::{
    PlanStep, PoolJoin, PoolMemberState, PoolOp, PoolPolicy, ShardSet, ShardToken, ZoneSpread,
};
use oarlock_types::{Revision, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// The state of a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimaryState {
    Free,
    Owned { by: Bytes, epoch: u64 },
    Moving { by: Bytes, epoch: u64, to: Bytes, warm: bool, late_ms: u64 },
    Withheld { of: Bytes, lock_ms: u64, until_ms: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub fate: PrimaryState,
    pub pin: Option<Bytes>,
    pub retired: bool,
    /// Members with a copy; true if the copy is ready.
    pub copies: BTreeMap<Bytes, bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelMember {
    /// Session of the member; `None` while the member is absent.
    pub session: Option<SessionId>,
    pub zone: String,
    pub state: PoolMemberState,
    /// State after the end of the session, if the member departs.
    pub later_state: Option<PoolMemberState>,
    /// End of the member's absence.
    pub until_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Pool {
    pub kind: ShardSet,
    pub policy: PoolPolicy,
    pub members: BTreeMap<Bytes, ModelMember>,
    pub shards: BTreeMap<Bytes, Shard>,
    pub paused_until_ms: u64,
    window_ms: u64,
    begun: u32,
}

/// The state of the model: all pools, and the living sessions.
#[derive(Clone, Default)]
pub struct Model {
    pub now_ms: u64,
    pub sessions: BTreeSet<SessionId>,
    pub pools: BTreeMap<Bytes, Pool>,
}

/// A rejection, for any reason.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejected;

type OpResult = Result<(), Rejected>;

fn ensure(holds: bool) -> OpResult {
    if holds { Ok(()) } else { Err(Rejected) }
}

const FOR_EVER: u64 = u64::MAX;

impl Model {
    /// Executes an operation. `revision` is its revision if it changes something. A rejection changes nothing. A plan
    /// always applies to the present state.
    pub fn execute(&mut self, op: &PoolOp, revision: Revision) -> OpResult {
        let mut after = self.clone();
        after.attempt(op, revision.get())?;
        *self = after;
        Ok(())
    }

    fn attempt(&mut self, op: &PoolOp, revision: u64) -> OpResult {
        let (now_ms, sessions) = (self.now_ms, self.sessions.clone());
        let name = match op {
            PoolOp::Create { pool, shards, policy } => return self.create(pool, *shards, policy),
            PoolOp::Elapse => {
                self.pools.values_mut().for_each(|pool| pool.elapse(now_ms, revision));
                return Ok(());
            }
            PoolOp::Delete { pool, force } => {
                let found = self.pools.remove(pool).ok_or(Rejected)?;
                let is_empty = found.members.is_empty() && found.shards.values().all(is_free);
                return ensure(is_empty || *force);
            }
            PoolOp::SetPolicy { pool, .. }
            | PoolOp::AddShards { pool, .. }
            | PoolOp::RemoveShards { pool, .. }
            | PoolOp::Join { pool, .. }
            | PoolOp::Leave { pool, .. }
            | PoolOp::Depart { pool, .. }
            | PoolOp::Ready { pool, .. }
            | PoolOp::Release { pool, .. }
            | PoolOp::Report { pool, .. }
            | PoolOp::SetMemberState { pool, .. }
            | PoolOp::Pin { pool, .. }
            | PoolOp::SetWeights { pool, .. }
            | PoolOp::Pause { pool, .. }
            | PoolOp::Move { pool, .. }
            | PoolOp::Force { pool, .. }
            | PoolOp::Assign { pool, .. } => pool,
        };
        let pool = self.pools.get_mut(name).ok_or(Rejected)?;
        match op {
            PoolOp::Join { join, .. } => {
                ensure(sessions.contains(&join.session))?;
                pool.join(join, now_ms, revision)
            }
            other => pool.attempt(other, now_ms, revision),
        }
    }

    fn create(&mut self, name: &Bytes, kind: ShardSet, policy: &PoolPolicy) -> OpResult {
        if let Some(found) = self.pools.get(name) {
            return ensure(found.kind == kind && found.policy == *policy);
        }
        let shards = match kind {
            ShardSet::Slots(count) => (0..count).map(|number| (number.to_string().into(), fresh())).collect(),
            ShardSet::Named => BTreeMap::new(),
        };
        let (members, policy) = (BTreeMap::new(), policy.clone());
        let pool = Pool { kind, policy, members, shards, paused_until_ms: 0, window_ms: 0, begun: 0 };
        self.pools.insert(name.clone(), pool);
        Ok(())
    }

    /// Ends a session. Returns true if it existed.
    pub fn end(&mut self, session: SessionId, expired: bool, revision: Revision) -> bool {
        for pool in self.pools.values_mut() {
            let carried = |member: &ModelMember| member.session == Some(session);
            let instances: Vec<Bytes> = pool
                .members
                .iter()
                .filter(|(_, member)| carried(member))
                .map(|(instance, _)| instance.clone())
                .collect();
            instances.iter().for_each(|instance| pool.drop_plans(instance));
            for instance in &instances {
                pool.depart(instance, expired, self.now_ms, revision.get());
            }
        }
        self.sessions.remove(&session)
    }
}

fn fresh() -> Shard {
    Shard { fate: PrimaryState::Free, pin: None, retired: false, copies: BTreeMap::new() }
}

fn is_free(shard: &Shard) -> bool {
    shard.fate == PrimaryState::Free
}

fn owner(shard: &Shard) -> Option<(&Bytes, u64)> {
    match &shard.fate {
        PrimaryState::Owned { by, epoch } | PrimaryState::Moving { by, epoch, .. } => Some((by, *epoch)),
        PrimaryState::Free | PrimaryState::Withheld { .. } => None,
    }
}

impl Pool {
    fn attempt(&mut self, op: &PoolOp, now_ms: u64, revision: u64) -> OpResult {
        match op {
            PoolOp::SetPolicy { policy, .. } => self.policy = policy.clone(),
            PoolOp::AddShards { shards, .. } => {
                ensure(self.kind == ShardSet::Named)?;
                for (shard, _) in shards {
                    self.shards.entry(shard.clone()).or_insert_with(fresh).retired = false;
                }
            }
            PoolOp::RemoveShards { shards, .. } => {
                ensure(self.kind == ShardSet::Named)?;
                shards.iter().for_each(|shard| self.retire(shard));
            }
            PoolOp::Leave { instance, session, .. } => {
                self.demand_member(instance, *session)?;
                self.drop_plans(instance);
                self.depart(instance, false, now_ms, revision);
            }
            PoolOp::Depart { instance, session, .. } => {
                self.demand_member(instance, *session)?;
                let member = self.members.get_mut(instance).ok_or(Rejected)?;
                if member.state != PoolMemberState::Draining {
                    member.later_state = Some(member.state);
                    member.state = PoolMemberState::Draining;
                }
            }
            PoolOp::Ready { instance, session, shards, .. } => {
                self.demand_member(instance, *session)?;
                shards.iter().for_each(|shard| self.ready(instance, shard));
            }
            PoolOp::Release { instance, session, shards, .. } => {
                self.demand_member(instance, *session)?;
                for ShardToken { shard, epoch } in shards {
                    let found = self.shards.get(shard).ok_or(Rejected)?;
                    ensure(owner(found) == Some((instance, epoch.get())))?;
                    self.lose(shard, revision);
                }
            }
            PoolOp::Report { instance, session, .. } => self.demand_member(instance, *session)?,
            PoolOp::SetMemberState { instance, state, .. } => {
                let member = self.members.get_mut(instance).ok_or(Rejected)?;
                member.state = *state;
                member.later_state = None;
            }
            PoolOp::Pin { shard, to, .. } => self.shards.get_mut(shard).ok_or(Rejected)?.pin = to.clone(),
            PoolOp::SetWeights { weights, .. } => {
                ensure(weights.iter().all(|(shard, _)| self.shards.contains_key(shard)))?;
            }
            PoolOp::Pause { for_ms, .. } => {
                self.paused_until_ms = if *for_ms == 0 { 0 } else { now_ms + for_ms };
            }
            PoolOp::Move { shard, to, .. } => self.order(shard, to, now_ms, revision)?,
            PoolOp::Force { shard, .. } => self.force(shard, revision)?,
            PoolOp::Assign { steps, .. } => {
                for step in steps {
                    self.step(step, now_ms, revision)?;
                }
            }
            PoolOp::Create { .. } | PoolOp::Delete { .. } | PoolOp::Join { .. } | PoolOp::Elapse => {
                unreachable!("told elsewhere")
            }
        }
        Ok(())
    }

    fn demand_member(&self, instance: &Bytes, session: SessionId) -> OpResult {
        ensure(self.members.get(instance).is_some_and(|member| member.session == Some(session)))
    }

    fn is_away(&self, instance: &Bytes) -> bool {
        self.members.get(instance).is_some_and(|member| member.session.is_none())
    }

    fn join(&mut self, join: &PoolJoin, now_ms: u64, revision: u64) -> OpResult {
        let old = self.members.get(&join.instance);
        let present = old.and_then(|member| member.session);
        ensure(present.is_none_or(|session| session == join.session))?;
        let state = old.map_or(PoolMemberState::Active, |member| member.state);
        let session = Some(join.session);
        let later_state = old.and_then(|member| member.later_state);
        let member = ModelMember { session, zone: join.zone.clone(), state, later_state, until_ms: 0 };
        self.members.insert(join.instance.clone(), member);
        if present.is_none() {
            self.end_withholding(Some(&join.instance), now_ms, revision);
        }
        Ok(())
    }

    /// Ends the withholding of shards whose time has passed, for one instance or for all.
    fn end_withholding(&mut self, only: Option<&Bytes>, now_ms: u64, revision: u64) {
        for (shard, found) in self.shards.clone() {
            let PrimaryState::Withheld { of, lock_ms, until_ms } = &found.fate else { continue };
            if only.is_some_and(|only| only != of) {
                continue;
            }
            let is_due = match self.members.get(of) {
                Some(member) if member.session.is_some() => now_ms >= *lock_ms,
                Some(_) => now_ms >= *until_ms && now_ms >= self.paused_until_ms,
                None => now_ms >= *lock_ms,
            };
            if !is_due {
                continue;
            }
            let back = self.members.get(of).filter(|member| member.session.is_some()).is_some_and(|member| {
                !found.retired
                    && match &found.pin {
                        Some(pin) => pin == of,
                        None => member.state != PoolMemberState::Draining,
                    }
            });
            if back {
                self.grant(&shard, of, revision);
            } else {
                self.free(&shard);
            }
        }
    }

    fn elapse(&mut self, now_ms: u64, revision: u64) {
        self.end_withholding(None, now_ms, revision);
        for shard in self.shards.values_mut() {
            if let PrimaryState::Moving { by, epoch, warm: false, late_ms, .. } = &shard.fate
                && now_ms >= *late_ms
            {
                shard.fate = PrimaryState::Owned { by: by.clone(), epoch: *epoch };
            }
        }
        if now_ms >= self.paused_until_ms {
            self.paused_until_ms = 0;
            self.members.retain(|_, member| member.session.is_some() || now_ms < member.until_ms);
        }
    }

    fn free(&mut self, shard: &Bytes) {
        let found = self.shards.get_mut(shard).expect("it was looked up");
        found.fate = PrimaryState::Free;
        if found.retired {
            self.shards.remove(shard);
        }
    }

    fn zone(&self, instance: &Bytes) -> Option<&str> {
        self.members.get(instance).map(|member| member.zone.as_str())
    }

    fn share_zone(&self, one: &Bytes, other: &Bytes) -> bool {
        self.policy.spread == ZoneSpread::Require && self.zone(one) == self.zone(other)
    }

    fn grant(&mut self, shard: &Bytes, to: &Bytes, epoch: u64) {
        let copies = self.shards[shard].copies.clone();
        let stays = |copy: &Bytes| copy != to && !self.share_zone(copy, to);
        let copies = copies.into_iter().filter(|(copy, _)| stays(copy)).collect();
        let found = self.shards.get_mut(shard).expect("it was looked up");
        (found.fate, found.copies) = (PrimaryState::Owned { by: to.clone(), epoch }, copies);
    }

    /// Ends an ownership; a ready target becomes the owner.
    fn lose(&mut self, shard: &Bytes, revision: u64) {
        match self.shards[shard].fate.clone() {
            PrimaryState::Moving { to, warm: true, .. } => self.grant(shard, &to, revision),
            _ => self.free(shard),
        }
    }

    fn cancel(&mut self, shard: &Bytes) {
        let found = self.shards.get_mut(shard).expect("it was looked up");
        if let PrimaryState::Moving { by, epoch, .. } = &found.fate {
            found.fate = PrimaryState::Owned { by: by.clone(), epoch: *epoch };
        }
    }

    fn drop_plans(&mut self, instance: &Bytes) {
        for shard in self.shards.keys().cloned().collect::<Vec<_>>() {
            if matches!(&self.shards[&shard].fate, PrimaryState::Moving { to, .. } if to == instance) {
                self.cancel(&shard);
            }
            self.shards.get_mut(&shard).expect("it was listed").copies.remove(instance);
        }
    }

    fn depart(&mut self, instance: &Bytes, expired: bool, now_ms: u64, revision: u64) {
        let PoolPolicy { lock_delay_ms, reassign_delay_ms, sticky, .. } = self.policy;
        let longest_ms = lock_delay_ms.max(reassign_delay_ms);
        let waits = expired && (longest_ms > 0 || sticky);
        for (shard, found) in self.shards.clone() {
            if owner(&found).is_some_and(|(by, _)| by == instance) {
                if waits {
                    let until_ms = if sticky { FOR_EVER } else { now_ms + longest_ms };
                    let (of, lock_ms) = (instance.clone(), now_ms + lock_delay_ms);
                    let fate = PrimaryState::Withheld { of, lock_ms, until_ms };
                    self.shards.get_mut(&shard).expect("it was listed").fate = fate;
                } else {
                    self.lose(&shard, revision);
                }
            }
        }
        let mut member = self.members.remove(instance).expect("it takes part");
        if !waits {
            self.end_withholding(Some(instance), now_ms, revision);
            return;
        }
        let ends = self.shards.values().filter_map(|shard| match &shard.fate {
            PrimaryState::Withheld { of, until_ms, .. } if of == instance => Some(*until_ms),
            _ => None,
        });
        member.until_ms = ends.chain([now_ms + longest_ms]).max().expect("there is one");
        member.session = None;
        member.state = member.later_state.take().unwrap_or(member.state);
        if member.until_ms > now_ms {
            self.members.insert(instance.clone(), member);
        }
    }

    fn retire(&mut self, shard: &Bytes) {
        let Some(found) = self.shards.get(shard) else { return };
        if is_free(found) {
            self.shards.remove(shard);
            return;
        }
        // A repeated request finds no move to cancel.
        self.cancel(shard);
        self.shards.get_mut(shard).expect("it was looked up").retired = true;
    }

    fn ready(&mut self, instance: &Bytes, shard: &Bytes) {
        let late = self.policy.handoff_ms;
        let Some(found) = self.shards.get_mut(shard) else { return };
        if let Some(warm) = found.copies.get_mut(instance) {
            *warm = true;
        }
        if let PrimaryState::Moving { to, warm, late_ms, .. } = &mut found.fate
            && to == instance
            && !*warm
        {
            // A ready move has no deadline, so this time has no effect.
            (*warm, *late_ms) = (true, late);
        }
    }

    fn force(&mut self, shard: &Bytes, revision: u64) -> OpResult {
        match self.shards.get(shard).ok_or(Rejected)?.fate.clone() {
            PrimaryState::Free => return Err(Rejected),
            PrimaryState::Owned { .. } | PrimaryState::Moving { .. } => self.lose(shard, revision),
            PrimaryState::Withheld { of, .. } => {
                self.free(shard);
                let waits = |shard: &Shard| matches!(&shard.fate, PrimaryState::Withheld { of: one, .. } if *one == of);
                let for_ever = self.members.get(&of).is_some_and(|member| member.until_ms == FOR_EVER);
                if for_ever && self.is_away(&of) && !self.shards.values().any(waits) {
                    self.members.remove(&of);
                }
            }
        }
        Ok(())
    }

    fn order(&mut self, shard: &Bytes, to: &Bytes, now_ms: u64, revision: u64) -> OpResult {
        let found = self.shards.get(shard).ok_or(Rejected)?;
        if matches!(&found.fate, PrimaryState::Moving { to: target, .. } if target == to) {
            return Ok(());
        }
        if is_free(found) {
            return self.step(&PlanStep::Grant { shard: shard.clone(), to: to.clone() }, now_ms, revision);
        }
        self.cancel(shard);
        self.begin_move(shard, to, now_ms)
    }

    fn may_have(&self, shard: &Shard, to: &Bytes) -> OpResult {
        ensure(!shard.retired && shard.pin.as_ref().is_none_or(|pin| pin == to))?;
        let member = self.members.get(to).ok_or(Rejected)?;
        ensure(member.session.is_some() && (member.state == PoolMemberState::Active || shard.pin.is_some()))
    }

    fn begin_move(&mut self, shard: &Bytes, to: &Bytes, now_ms: u64) -> OpResult {
        let found = &self.shards[shard];
        let PrimaryState::Owned { by, epoch } = found.fate.clone() else { return Err(Rejected) };
        ensure(by != *to)?;
        self.may_have(found, to)?;
        let late_ms = now_ms + self.policy.handoff_ms;
        let fate = PrimaryState::Moving { by, epoch, to: to.clone(), warm: false, late_ms };
        self.shards.get_mut(shard).expect("it was looked up").fate = fate;
        Ok(())
    }

    fn step(&mut self, step: &PlanStep, now_ms: u64, revision: u64) -> OpResult {
        match step {
            PlanStep::Grant { shard, to } => {
                let found = self.shards.get(shard).ok_or(Rejected)?;
                ensure(is_free(found))?;
                self.may_have(found, to)?;
                self.grant(shard, to, revision);
            }
            PlanStep::Move { shard, to } => {
                ensure(self.shards.contains_key(shard) && now_ms >= self.paused_until_ms)?;
                let moving = |shard: &&Shard| matches!(shard.fate, PrimaryState::Moving { .. });
                let under_way = self.shards.values().filter(moving).count();
                if now_ms >= self.window_ms + 60_000 {
                    (self.window_ms, self.begun) = (now_ms, 0);
                }
                ensure(
                    under_way < self.policy.moves_max as usize && self.begun < self.policy.moves_per_minute,
                )?;
                self.begin_move(shard, to, now_ms)?;
                self.begun += 1;
            }
            PlanStep::CancelMove { shard } => {
                let found = self.shards.get(shard).ok_or(Rejected)?;
                ensure(matches!(found.fate, PrimaryState::Moving { .. }))?;
                self.cancel(shard);
            }
            PlanStep::AddSecondary { shard, to } => {
                let found = self.shards.get(shard).ok_or(Rejected)?;
                let wanted = self.policy.secondaries as usize;
                ensure(!found.retired && !found.copies.contains_key(to))?;
                ensure(wanted > 0 && found.copies.len() <= wanted)?;
                ensure(owner(found).is_none_or(|(by, _)| by != to))?;
                let member = self.members.get(to).ok_or(Rejected)?;
                ensure(member.session.is_some() && member.state == PoolMemberState::Active)?;
                let mut others: Vec<&Bytes> = found.copies.keys().collect();
                others.extend(owner(found).map(|(by, _)| by));
                if let PrimaryState::Moving { to, .. } = &found.fate {
                    others.push(to);
                }
                ensure(!others.into_iter().any(|other| other != to && self.share_zone(other, to)))?;
                self.shards.get_mut(shard).expect("it was looked up").copies.insert(to.clone(), false);
            }
            PlanStep::DropSecondary { shard, from } => {
                let found = self.shards.get_mut(shard).ok_or(Rejected)?;
                ensure(found.copies.remove(from).is_some())?;
            }
        }
        Ok(())
    }
}
