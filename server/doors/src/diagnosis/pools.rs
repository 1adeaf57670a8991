//! Finds shards that stay without an owner although instances of their pool run. A pool without instances is not
//! reported: its service may be switched off.

use super::read_state;
use super::records::{PAUSE_PER_READ, PAUSE_PER_RECORD};
use bytes::Bytes;
use oarlock_findings::{BlockedPool, RecordFacts, UncheckedPart};
use oarlock_node::core::request::Refusal;
use oarlock_node::shell::handle::Handle;
use oarlock_types::command::{QueryReply, shown};
use oarlock_types::pool::{PoolMemberState, PoolQuery, PoolReply, PoolState, ShardInfo, ShardPrimary};
use oarlock_types::{Query, SessionId};
use std::collections::BTreeSet;
use std::time::Duration;

const POOLS_MAX: u64 = 2_000;
/// Number of shards and members after which no further pool is read.
const RECORDS_MAX: usize = 20_000;

/// Adds the blocked pools to the facts. Returns the addition to the pause until the next read.
pub(super) async fn read(handle: &Handle, facts: &mut RecordFacts) -> Result<Duration, Refusal> {
    let list = PoolQuery::List { prefix: Bytes::new(), after: Bytes::new(), limit: POOLS_MAX };
    let QueryReply::Pool(PoolReply::Listed { pools, mut more }) =
        read_state(handle, Query::Pool(list)).await?
    else {
        unreachable!("the reply to a list of pools has pools")
    };

    let mut records = pools.len();
    let mut pause = Duration::ZERO;
    for summary in pools.into_iter().filter(|pool| pool.member_count > 0 && pool.owned < pool.shard_count) {
        if records > RECORDS_MAX {
            more = true;
            break;
        }
        pause += PAUSE_PER_READ;
        match read_state(handle, Query::Pool(PoolQuery::State { pool: summary.pool })).await {
            Ok(QueryReply::Pool(PoolReply::State(pool))) => {
                records += pool.shards.len() + pool.members.len();
                facts.blocked_pools.extend(blocked(&pool));
            }
            // The pool was deleted in the meantime.
            Ok(_) | Err(Refusal::Rejected(_)) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    if more {
        let reason = "Some pools were not checked: there are too many.".to_owned();
        facts.unchecked.push(UncheckedPart { subject: "pools".to_owned(), reason });
    }
    Ok(pause + PAUSE_PER_RECORD * records as u32)
}

fn blocked(pool: &PoolState) -> Option<BlockedPool> {
    let present = || pool.members.iter().filter(|member| member.session != SessionId(0));
    let running: BTreeSet<&Bytes> = present().map(|member| &member.instance).collect();
    let has_active_member = present().any(|member| member.state == PoolMemberState::Active);
    let is_blocked = |shard: &&ShardInfo| {
        let has_taker = shard.pin.as_ref().map_or(has_active_member, |pin| running.contains(pin));
        matches!(shard.primary, ShardPrimary::Unassigned { .. }) && !has_taker
    };
    let shards = pool.shards.iter().filter(is_blocked).count() as u64;
    (shards > 0 && !running.is_empty()).then(|| BlockedPool {
        name: Some(shown(&pool.pool)),
        shards,
        has_active_member,
    })
}
