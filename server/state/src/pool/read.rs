//! Queries about pools.

use crate::entry::counters::Counters;
use crate::pool::editor::{self, check_name, is_name};
use crate::pool::records::{PoolMemberRecord, PoolRecord, ShardRecord};
use crate::pool::{layout, session_end};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::ids::Revision;
use oarlock_types::limits::RANGE_BYTES_MAX;
use oarlock_types::limits::{NAME_BYTES_MAX, SHARD_NAME_BYTES_MAX};
use oarlock_types::pool::reply::ShardPrimary;
use oarlock_types::pool::{PoolQuery, PoolRejection, PoolReply, PoolState, ShardInfo, ShardSet};
use std::ops::ControlFlow;

/// Approximate size of a pool in a list, without its name.
const SUMMARY_BYTES: u64 = 64;

/// Answers a query. Deadlines in the reply are in wall time.
pub(crate) fn read(view: &dyn View, counters: &Counters, query: &PoolQuery) -> Result<PoolReply, Rejection> {
    match query {
        PoolQuery::List { prefix, after, limit } => Ok(list(view, prefix, after, *limit)),
        PoolQuery::State { pool } => Ok(PoolReply::State(Box::new(state(view, counters, pool)?))),
        PoolQuery::Shard { pool, shard } => Ok(PoolReply::Shard(one(view, counters, pool, shard)?)),
        PoolQuery::NextDue => Ok(PoolReply::NextDue(next_due(view))),
    }
}

/// Log time of the next deadline; `None` if there is none.
pub(crate) fn next_due(view: &dyn View) -> Option<u64> {
    let first = session_end::due_notes(view, u64::MAX, 1).into_iter().next();
    first.map(|note| note.at_ms)
}

/// Returns the epoch under which the primary is owned.
pub(crate) fn epoch(view: &dyn View, pool: &[u8], shard: &[u8]) -> Option<Revision> {
    // An impossible name could lead to records of other pools.
    if !is_name(pool, NAME_BYTES_MAX) || !is_name(shard, SHARD_NAME_BYTES_MAX) {
        return None;
    }
    editor::shard(view, pool, shard)?.primary.owner().map(|owner| owner.epoch)
}

fn existing(view: &dyn View, pool: &Bytes) -> Result<PoolRecord, PoolRejection> {
    check_name(pool)?;
    editor::pool(view, pool).ok_or_else(|| PoolRejection::PoolNotFound { pool: pool.clone() })
}

fn one(
    view: &dyn View,
    counters: &Counters,
    pool: &Bytes,
    shard: &Bytes,
) -> Result<ShardInfo, PoolRejection> {
    existing(view, pool)?;
    let record = editor::shard(view, pool, shard);
    let absent = || PoolRejection::ShardNotFound { pool: pool.clone(), shard: shard.clone() };
    Ok(shard_info(record.ok_or_else(absent)?, counters, shard.clone()))
}

fn shard_info(record: ShardRecord, counters: &Counters, shard: Bytes) -> ShardInfo {
    let mut info = record.info(shard);
    match &mut info.primary {
        ShardPrimary::Moving { deadline_ms, .. } | ShardPrimary::Withheld { until_ms: deadline_ms, .. } => {
            counters.show_deadline(deadline_ms);
        }
        ShardPrimary::Unassigned { .. } | ShardPrimary::Owned(_) => {}
    }
    info
}

/// Returns the whole pool. Its size is bounded by the limits of members and shards.
fn state(view: &dyn View, counters: &Counters, name: &Bytes) -> Result<PoolState, PoolRejection> {
    let mut state = existing(view, name)?.state(name.clone(), counters.log_ms, counters.level);
    state.stamp_ms = counters.wall_ms();
    counters.show_deadline(&mut state.paused_until_ms);

    // The start of each span is the prefix of its keys.
    let (from, to) = layout::members(name);
    view.scan(&from, &to, false, &mut |key, record| {
        let mut member = PoolMemberRecord::decode(record).info(Bytes::copy_from_slice(&key[from.len()..]));
        counters.show_deadline(&mut member.away_until_ms);
        state.members.push(member);
        ControlFlow::Continue(())
    });
    let (from, to) = layout::shards(name);
    view.scan(&from, &to, false, &mut |key, record| {
        let shard = Bytes::copy_from_slice(&key[from.len()..]);
        state.shards.push(shard_info(ShardRecord::decode(record), counters, shard));
        ControlFlow::Continue(())
    });

    match state.shards_of {
        ShardSet::Named => {}
        // Orders slots by number: names of the same length are in order already. This sort moves each slot only once.
        ShardSet::Slots(_) => state.shards.sort_by_cached_key(|slot| slot.shard.len()),
    }
    Ok(state)
}

fn list(view: &dyn View, prefix: &[u8], after: &[u8], limit: u64) -> PoolReply {
    let (from, to) = layout::pools(prefix, after);
    let (mut pools, mut bytes, mut more) = (Vec::new(), 0, false);
    view.scan(&from, &to, false, &mut |key, record| {
        if pools.len() as u64 >= limit || bytes >= RANGE_BYTES_MAX {
            more = true;
            return ControlFlow::Break(());
        }
        let name = layout::parse_pool(key).unwrap_or_default();
        bytes += name.len() as u64 + SUMMARY_BYTES;
        pools.push(PoolRecord::decode(record).summary(name));
        ControlFlow::Continue(())
    });
    PoolReply::Listed { pools, more }
}

/// Returns true if there is a pool of this name.
pub(crate) fn exists(view: &dyn View, name: &[u8]) -> bool {
    view.get(&layout::pool(name)).is_some()
}
