//! Memory sizes of operations, queries, replies and events of shard pools.

use crate::pool::{
    PlanStep, PoolEvent, PoolJoin, PoolMemberInfo, PoolOp, PoolQuery, PoolReply, ShardInfo, ShardSecondary,
    ShardToken,
};
use crate::size::{RECORD_BYTES, list_bytes, records_bytes};
use bytes::Bytes;

impl PoolOp {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        let weighed = |shards: &[(Bytes, u32)]| list_bytes(shards, |(shard, _)| shard.len());
        match self {
            Self::Create { pool, shards: _, policy: _ }
            | Self::SetPolicy { pool, policy: _ }
            | Self::Delete { pool, force: _ } => pool.len(),
            Self::AddShards { pool, shards } | Self::SetWeights { pool, weights: shards } => {
                pool.len() + weighed(shards)
            }
            Self::RemoveShards { pool, shards } => pool.len() + list_bytes(shards, Bytes::len),
            Self::Join { pool, join } => {
                let PoolJoin { instance, session: _, zone, capacity: _, address, metadata } = join;
                pool.len() + instance.len() + zone.len() + address.len() + metadata.len()
            }
            Self::Leave { pool, instance, session: _ }
            | Self::Depart { pool, instance, session: _ }
            | Self::SetMemberState { pool, instance, state: _ } => pool.len() + instance.len(),
            Self::Ready { pool, instance, session: _, shards } => {
                pool.len() + instance.len() + list_bytes(shards, Bytes::len)
            }
            Self::Release { pool, instance, session: _, shards } => {
                pool.len() + instance.len() + list_bytes(shards, |ShardToken { shard, epoch: _ }| shard.len())
            }
            Self::Report { pool, instance, session: _, loads } => {
                pool.len() + instance.len() + weighed(loads)
            }
            Self::Pin { pool, shard, to } => pool.len() + shard.len() + to.as_ref().map_or(0, Bytes::len),
            Self::Pause { pool, for_ms: _, reason } => pool.len() + reason.len(),
            Self::Move { pool, shard, to } => pool.len() + shard.len() + to.len(),
            Self::Force { pool, shard } => pool.len() + shard.len(),
            Self::Assign { pool, basis: _, steps } => pool.len() + list_bytes(steps, PlanStep::content_bytes),
            Self::Elapse => 0,
        }
    }
}

impl PlanStep {
    fn content_bytes(&self) -> usize {
        match self {
            Self::Grant { shard, to }
            | Self::Move { shard, to }
            | Self::AddSecondary { shard, to }
            | Self::DropSecondary { shard, from: to } => shard.len() + to.len(),
            Self::CancelMove { shard } => shard.len(),
        }
    }
}

impl PoolQuery {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::List { prefix, after, limit: _ } => prefix.len() + after.len(),
            Self::State { pool } => pool.len(),
            Self::Shard { pool, shard } => pool.len() + shard.len(),
            Self::NextDue => 0,
        }
    }
}

impl PoolReply {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Joined { owned } => records_bytes(owned, |(shard, _)| shard.len()),
            Self::Listed { pools, more: _ } => records_bytes(pools, |one| one.pool.len()),
            Self::State(state) => {
                records_bytes(&state.members, PoolMemberInfo::content_bytes)
                    + records_bytes(&state.shards, ShardInfo::content_bytes)
                    + size_of_val(&state.shards[..])
            }
            Self::Shard(info) => RECORD_BYTES + info.content_bytes(),
            Self::Done | Self::NextDue(_) => 0,
        }
    }
}

impl PoolMemberInfo {
    fn content_bytes(&self) -> usize {
        self.instance.len() + self.zone.len() + self.address.len() + self.metadata.len()
    }
}

impl ShardInfo {
    fn content_bytes(&self) -> usize {
        let owner = self.primary.owner().map_or(0, |owner| owner.instance.len());
        let copies = |copy: &ShardSecondary| copy.instance.len();
        self.shard.len() + owner + records_bytes(&self.secondaries, copies)
    }
}

impl PoolEvent {
    /// Estimated heap memory in bytes, without the name of the pool. Names of shards are short and not counted.
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Joined { instance, zone, address, metadata, .. } => {
                instance.len() + zone.len() + address.len() + metadata.len()
            }
            Self::Paused { reason, .. } => reason.len(),
            Self::Away { instance, .. }
            | Self::Left { instance }
            | Self::MemberStateSet { instance, .. }
            | Self::Granted { instance, .. }
            | Self::Lost { instance, .. }
            | Self::SecondaryAdded { instance, .. }
            | Self::SecondaryReady { instance, .. }
            | Self::SecondaryDropped { instance, .. } => instance.len(),
            Self::Preparing { from, to, .. } | Self::Draining { from, to, .. } => from.len() + to.len(),
            Self::MoveCancelled { to, .. } => to.len(),
            Self::ShardTuned { pin, .. } => pin.as_ref().map_or(0, Bytes::len),
            Self::Created { .. }
            | Self::PolicySet(_)
            | Self::Deleted
            | Self::ShardAdded { .. }
            | Self::ShardRetired { .. }
            | Self::ShardRemoved { .. }
            | Self::Available { .. } => 0,
        }
    }
}
