//! The stream of a pool member's shards.

use super::{event, op, reply};
use crate::ask::follow::Feed;
use crate::native::door::{NativeDoor, signed};
use crate::native::following::{FollowedState, read_session};
use bytes::Bytes;
use oarlock_node::core::request::{EventFilter, Refusal, WatchSpec};
use oarlock_proto::v1::{self, pool_event::Loss, pool_refusal::Reason, shard_state::State};
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::pool::{PoolEvent, PoolState, ShardInfo, ShardPrimary};
use oarlock_types::{Event, Revision, SessionId};
use std::collections::BTreeMap;

signed!(ShardStates);

/// The shards of an instance under one session.
pub struct MemberShards {
    pool: Bytes,
    instance: Bytes,
    session: SessionId,
    is_member: bool,
    /// Shards that the member owns, or must prepare for.
    shards: BTreeMap<Bytes, ShardDuty>,
}

/// A member's part in one shard.
#[derive(Clone, Copy, Default)]
struct ShardDuty {
    /// Epoch under which the member owns the shard.
    epoch: Option<Revision>,
    is_draining: bool,
    /// The shard moves to the member as soon as that is ready.
    is_awaited_as_owner: bool,
    /// The member keeps a copy that is not ready yet.
    is_awaited_as_copy: bool,
}

impl ShardDuty {
    fn state(self) -> Option<State> {
        match self.epoch {
            Some(epoch) if self.is_draining => Some(State::DrainingEpoch(epoch.get())),
            Some(epoch) => Some(State::OwnedEpoch(epoch.get())),
            None if self.is_awaited_as_owner || self.is_awaited_as_copy => Some(State::Preparing(true)),
            None => None,
        }
    }
}

impl FollowedState for MemberShards {
    type Message = v1::ShardStates;

    async fn read(&mut self, door: &NativeDoor) -> Result<(Revision, v1::ShardStates), v1::Error> {
        let before = read_session(door, self.session).await?;
        let read = op::state(self.pool.clone(), None).map_err(|refusal| door.error(&refusal))?;
        match door.ask(read).await.and_then(reply::state) {
            Ok((header, pool)) => Ok((Revision(header.revision), self.replace(Some(&pool)))),
            // A rejection has no revision. An earlier one does no harm: events count only after a join, and a join makes
            // the stream read again.
            Err(error) if error.pool.as_ref().is_some_and(|pool| pool.reason() == Reason::PoolNotFound) => {
                Ok((before, self.replace(None)))
            }
            Err(error) => Err(error),
        }
    }

    fn watch(&self, door: &NativeDoor, start: Revision) -> Result<Feed, Refusal> {
        let whole_pool = WatchSpec::of(Keyspace::Pool, KeyRange::Key(self.pool.clone()), start);
        let spec = WatchSpec { concern: EventFilter::Member(self.instance.clone()), ..whole_pool };
        Feed::open(door.handle(), door.who().clone(), spec)
    }

    fn apply(&mut self, events: Vec<Event>) -> Option<v1::ShardStates> {
        let mut shards = Vec::new();
        for event in events.iter().filter_map(Event::pool) {
            match event {
                PoolEvent::Joined { instance, session, .. }
                    if !self.is_member && self.is(instance, *session) =>
                {
                    return None;
                }
                _ if !self.is_member => {}
                PoolEvent::Deleted => shards.extend(self.end_membership(Loss::Forced)),
                PoolEvent::Away { instance, .. } | PoolEvent::Left { instance }
                    if *instance == self.instance =>
                {
                    shards.extend(self.end_membership(Loss::Closed));
                }
                _ => shards.extend(self.apply_to_shard(event)),
            }
        }
        Some(v1::ShardStates { header: None, whole: false, is_member: self.is_member, shards })
    }
}

impl MemberShards {
    /// Creates the state of an instance that is not known to be a member yet.
    pub fn new(pool: Bytes, instance: Bytes, session: SessionId) -> Self {
        Self { pool, instance, session, is_member: false, shards: BTreeMap::new() }
    }

    fn is(&self, instance: &Bytes, session: SessionId) -> bool {
        *instance == self.instance && session == self.session
    }

    /// Takes over the state of the pool, or of a pool that does not exist. Returns the whole state.
    pub fn replace(&mut self, pool: Option<&PoolState>) -> v1::ShardStates {
        let mut members = pool.into_iter().flat_map(|pool| &pool.members);
        self.is_member = members.any(|member| self.is(&member.instance, member.session));
        self.shards.clear();
        let mut shards = Vec::new();
        for info in pool.into_iter().flat_map(|pool| &pool.shards) {
            let duty = self.duty_in(info);
            if let Some(state) = duty.state() {
                self.shards.insert(info.shard.clone(), duty);
                shards.push(v1::ShardState { shard: info.shard.clone(), state: Some(state) });
            }
        }
        v1::ShardStates { header: None, whole: true, is_member: self.is_member, shards }
    }

    fn duty_in(&self, info: &ShardInfo) -> ShardDuty {
        let owner = info.primary.owner().filter(|owner| self.is(&owner.instance, owner.session));
        let is_handed_over = matches!(info.primary, ShardPrimary::Moving { draining: true, .. });
        ShardDuty {
            epoch: owner.map(|owner| owner.epoch),
            is_draining: owner.is_some() && (is_handed_over || info.retired),
            is_awaited_as_owner: matches!(
                &info.primary,
                ShardPrimary::Moving { to, session, draining: false, .. } if self.is(to, *session)
            ),
            is_awaited_as_copy: info
                .secondaries
                .iter()
                .any(|copy| !copy.ready && self.is(&copy.instance, copy.session)),
        }
    }

    /// Ends the membership. Returns the losses that no event has told yet.
    fn end_membership(&mut self, loss: Loss) -> Vec<v1::ShardState> {
        self.is_member = false;
        let lost = |shard| v1::ShardState { shard, state: Some(State::Lost(loss.into())) };
        std::mem::take(&mut self.shards).into_keys().map(lost).collect()
    }

    /// Applies an event of a shard while the instance is a member. Returns the shard's state, if that has changed.
    fn apply_to_shard(&mut self, event: &PoolEvent) -> Option<v1::ShardState> {
        let me = self.instance.clone();
        match event {
            // A failover grants a shard to its owner again, and a drain goes on.
            PoolEvent::Granted { shard, instance, epoch, .. } if *instance == me => {
                self.change(shard, |duty| {
                    *duty = ShardDuty {
                        epoch: Some(*epoch),
                        is_draining: duty.is_draining,
                        ..ShardDuty::default()
                    };
                })
            }
            PoolEvent::Lost { shard, instance, loss, .. } if *instance == me => {
                self.shards.remove(shard)?;
                Some(v1::ShardState {
                    shard: shard.clone(),
                    state: Some(State::Lost(event::loss(*loss).into())),
                })
            }
            PoolEvent::Draining { shard, from, .. } if *from == me => {
                self.change(shard, |duty| duty.is_draining = true)
            }
            PoolEvent::Preparing { shard, to, .. } if *to == me => {
                self.change(shard, |duty| duty.is_awaited_as_owner = true)
            }
            PoolEvent::Draining { shard, to, .. } | PoolEvent::MoveCancelled { shard, to } if *to == me => {
                self.change(shard, |duty| duty.is_awaited_as_owner = false)
            }
            // The owner keeps the shard after all. A shard is added again if it was about to be removed.
            PoolEvent::MoveCancelled { shard, .. } | PoolEvent::ShardAdded { shard, .. } => {
                self.change(shard, |duty| duty.is_draining = false)
            }
            PoolEvent::SecondaryAdded { shard, instance, .. } if *instance == me => {
                self.change(shard, |duty| duty.is_awaited_as_copy = true)
            }
            PoolEvent::SecondaryReady { shard, instance }
            | PoolEvent::SecondaryDropped { shard, instance }
                if *instance == me =>
            {
                self.change(shard, |duty| duty.is_awaited_as_copy = false)
            }
            PoolEvent::ShardRemoved { shard } => self.change(shard, |duty| *duty = ShardDuty::default()),
            _ => None,
        }
    }

    /// Changes the member's part in a shard. Returns the shard's state, if that has changed.
    fn change(&mut self, shard: &Bytes, change: impl FnOnce(&mut ShardDuty)) -> Option<v1::ShardState> {
        let mut duty = self.shards.remove(shard).unwrap_or_default();
        let before = duty.state();
        change(&mut duty);
        let after = duty.state();
        if after.is_some() {
            self.shards.insert(shard.clone(), duty);
        }
        let state = after.unwrap_or(State::Lost(Loss::Released.into()));
        (after != before).then(|| v1::ShardState { shard: shard.clone(), state: Some(state) })
    }
}
