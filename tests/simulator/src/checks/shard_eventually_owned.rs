//! Checks that every shard has an owner some time after the faults, if the pool has a live member that accepts shards.
//!
//! Source: "When something fails" in `docs/guides/sharding.md`.

use super::Violation;
use crate::pool_record::TimedPoolEvent;
use bytes::Bytes;
use oarlock_types::pool::{PoolEvent, PoolMemberState, ShardSet};
use std::collections::BTreeSet;

/// Checks the state after the last event of a pool with slots. Returns whether the pool has a member that accepts
/// shards. Without one, nothing is promised.
pub fn check(events: &[TimedPoolEvent]) -> Result<bool, Violation> {
    let mut unowned: BTreeSet<Bytes> = BTreeSet::new();
    let mut present: BTreeSet<&Bytes> = BTreeSet::new();
    let mut cordoned: BTreeSet<&Bytes> = BTreeSet::new();
    for event in events {
        match &event.what {
            PoolEvent::Created { shards: ShardSet::Slots(count), .. } => {
                unowned.extend((0..*count).map(|slot| Bytes::from(slot.to_string())));
            }
            PoolEvent::Granted { shard, .. } => _ = unowned.remove(shard),
            PoolEvent::Lost { shard, .. } => _ = unowned.insert(shard.clone()),
            PoolEvent::Joined { instance, .. } => _ = present.insert(instance),
            PoolEvent::Away { instance, .. } => _ = present.remove(instance),
            PoolEvent::Left { instance } => {
                present.remove(instance);
                cordoned.remove(instance);
            }
            PoolEvent::MemberStateSet { instance, state: PoolMemberState::Active } => {
                cordoned.remove(instance);
            }
            PoolEvent::MemberStateSet { instance, .. } => _ = cordoned.insert(instance),
            _ => {}
        }
    }
    let Some(member) = present.difference(&cordoned).next() else { return Ok(false) };
    if unowned.is_empty() {
        return Ok(true);
    }
    let what = format!("the shards {unowned:?} have no owner, although {member:?} accepts shards");
    Err(Violation::new("shard_eventually_owned", what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool_record::samples::{created, expired, granted, joined};
    use oarlock_types::pool::PoolPolicy;

    #[test]
    fn a_shard_without_an_owner_is_found() {
        let events =
            [created(PoolPolicy::default()), joined(2, 1), granted(3, 1), joined(4, 2), expired(5, 1, 3)];
        assert_eq!(check(&events[..1]), Ok(false));
        assert!(check(&events[..2]).is_err(), "never granted");
        assert_eq!(check(&events[..4]), Ok(true));
        assert!(check(&events).is_err(), "not granted again");
    }
}
