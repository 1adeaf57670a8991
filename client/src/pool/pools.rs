//! Administration of pools.

use super::policy::{Policy, Shards};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::milliseconds::whole_ms;
use crate::rpc;
use bytes::Bytes;
use oarlock_proto::v1::{self, PoolMemberState, pool_answer::Answer};
use std::time::Duration;

/// Administration of pools, for operators and for programs at their start. Created by [`Client::pools`]. The client
/// repeats writes safely after a lost response; see
/// [`ClientBuilder::remember_writes`](crate::ClientBuilder::remember_writes). [`Error::pool_refusal`] returns the
/// reason of a rejection for programs.
#[derive(Clone)]
pub struct Pools {
    client: Client,
}

impl Client {
    /// Administers pools: `client.pools().create("carts", Shards::Slots(256), Policy::default()).await?`.
    pub fn pools(&self) -> Pools {
        Pools { client: self.clone() }
    }
}

macro_rules! writes {
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $type:ty),*) $method:ident $request:expr;)*) => {
        $(
            $(#[$doc])*
            pub async fn $name(&self, pool: impl Into<Bytes>, $($argument: $type),*) -> Result<u64> {
                let make: fn(Bytes, $($type),*) -> _ = $request;
                let mut request = make(pool.into(), $($argument),*);
                let options = request.options.get_or_insert_default();
                options.idempotency = self.client.new_idempotency_key();
                let named = options.idempotency.is_some();
                let client = &self.client;
                let send = |connection, not_after_ms| {
                    let mut request = request.clone();
                    let options = request.options.get_or_insert_default();
                    options.timeout_ms = client.timeout_ms(&connection, named);
                    options.not_after_ms = not_after_ms;
                    rpc::pools::$method(connection, request)
                };
                let answer = client.named_write(named, send, |response| response.header.as_ref()).await?;
                Ok(answer.header.unwrap_or_default().revision)
            }
        )*
    };
}

/// Administrative changes. Each returns the revision of the change.
impl Pools {
    writes! {
        /// Creates a pool. Also succeeds if exactly the same pool exists.
        create(shards: Shards, policy: Policy) create |pool, shards, policy| v1::CreatePoolRequest {
            pool, shards: Some(shards.into()), policy: Some(policy.into()), options: None,
        };
        /// Replaces the policy.
        set_policy(policy: Policy) set_policy |pool, policy| v1::SetPoolPolicyRequest {
            pool, policy: Some(policy.into()), options: None,
        };
        /// Removes a pool without members; with `force`, also one that has members.
        delete(force: bool) delete |pool, force| v1::DeletePoolRequest { pool, force, options: None };
        /// Adds shards with their weights to a pool of named shards. Existing shards stay as they are.
        add_shards(shards: Vec<(Bytes, u32)>) add_shards |pool, shards| v1::AddShardsRequest {
            pool, shards: numbers(shards), options: None,
        };
        /// Removes named shards: at once if they have no owner, otherwise when they are released.
        remove_shards(shards: Vec<Bytes>) remove_shards |pool, shards| v1::RemoveShardsRequest {
            pool, shards, options: None,
        };
        /// Cordons a member: it keeps its shards, but gets no new ones.
        cordon(instance: Bytes) set_member_state |pool, instance| state(pool, instance, PoolMemberState::Cordoned);
        /// Moves all shards away from a member, each as soon as its next owner is warm.
        drain(instance: Bytes) set_member_state |pool, instance| state(pool, instance, PoolMemberState::Draining);
        /// Allows a member to get shards again, after a cordon or a drain.
        activate(instance: Bytes) set_member_state |pool, instance| state(pool, instance, PoolMemberState::Active);
        /// Pins a shard to an instance, which need not be a member yet. `None` removes the pin.
        pin(shard: Bytes, to: Option<Bytes>) pin |pool, shard, to| v1::PinShardRequest {
            pool, shard, to: to.unwrap_or_default(), options: None,
        };
        /// Replaces the weights of shards; each must be at least 1.
        set_weights(weights: Vec<(Bytes, u32)>) set_weights |pool, weights| v1::SetShardWeightsRequest {
            pool, weights: numbers(weights), options: None,
        };
        /// Suspends planned moves and reassignments for `duration`; zero resumes them at once.
        pause(duration: Duration, reason: String) pause |pool, duration, reason| v1::PausePoolRequest {
            pool, for_ms: whole_ms(duration), reason, options: None,
        };
        /// Begins a planned move, regardless of balance.
        move_shard(shard: Bytes, to: Bytes) r#move |pool, shard, to| v1::MoveShardRequest {
            pool, shard, to, options: None,
        };
        /// Takes a shard at once from its owner, or from an absent owner for which it is reserved. The former owner may
        /// not know that yet, but its token is refused from now on.
        force(shard: Bytes) force |pool, shard| v1::ForceShardRequest { pool, shard, options: None };
    }

    /// Lists the pools whose name begins with `prefix`, ordered by name. An empty prefix lists all pools.
    pub async fn list(&self, prefix: impl Into<Bytes>) -> Result<Vec<v1::PoolSummary>> {
        let prefix = prefix.into();
        let mut after = Bytes::new();
        let mut all = Vec::new();
        loop {
            let request = v1::ListPoolsRequest { prefix: prefix.clone(), after, limit: 0, options: None };
            let answer = self.client.call(true, |connection| rpc::pools::list(connection, request.clone()));
            let Some(Answer::Listed(listed)) = answer.await?.answer else { return Err(mismatch()) };
            all.extend(listed.pools);
            match all.last() {
                Some(last) if listed.more => after = last.pool.clone(),
                _ => return Ok(all),
            }
        }
    }

    /// Returns a pool with all its members and shards, and the revision that was read.
    pub async fn describe(&self, pool: impl Into<Bytes>) -> Result<(v1::PoolInfo, u64)> {
        let request = v1::DescribePoolRequest { pool: pool.into(), options: None };
        let answer = self.client.call(true, |connection| rpc::pools::describe(connection, request.clone()));
        let answer = answer.await?;
        match answer.answer {
            Some(Answer::Described(info)) => Ok((info, answer.header.unwrap_or_default().revision)),
            _ => Err(mismatch()),
        }
    }

    /// Returns a single shard.
    pub async fn shard(&self, pool: impl Into<Bytes>, shard: impl Into<Bytes>) -> Result<v1::PoolShard> {
        let request = v1::DescribeShardRequest { pool: pool.into(), shard: shard.into(), options: None };
        let answer =
            self.client.call(true, |connection| rpc::pools::describe_shard(connection, request.clone()));
        match answer.await?.answer {
            Some(Answer::Shard(shard)) => Ok(shard),
            _ => Err(mismatch()),
        }
    }

    /// Explains a shard's placement, and why each other member was not chosen.
    pub async fn explain(
        &self,
        pool: impl Into<Bytes>,
        shard: impl Into<Bytes>,
    ) -> Result<v1::ExplainShardResponse> {
        let request = v1::ExplainShardRequest { pool: pool.into(), shard: shard.into(), options: None };
        self.client.call(true, |connection| rpc::pools::explain(connection, request.clone())).await
    }

    /// Returns the next planned steps of placement, without executing them. With `changes`, also returns all steps that
    /// would follow, regardless of a pause and of the limits on moves.
    pub async fn plan(
        &self,
        pool: impl Into<Bytes>,
        changes: Vec<v1::WhatIf>,
    ) -> Result<v1::PlanPoolResponse> {
        let request = v1::PlanPoolRequest { pool: pool.into(), changes, options: None };
        self.client.call(true, |connection| rpc::pools::plan(connection, request.clone())).await
    }
}

fn state(pool: Bytes, instance: Bytes, state: PoolMemberState) -> v1::SetPoolMemberStateRequest {
    v1::SetPoolMemberStateRequest { pool, instance, state: state.into(), options: None }
}

fn numbers(numbers: Vec<(Bytes, u32)>) -> Vec<v1::ShardNumber> {
    numbers.into_iter().map(|(shard, number)| v1::ShardNumber { shard, number }).collect()
}

fn mismatch() -> Error {
    Error::Unknown { message: "the server answered with something else than was asked".into() }
}
