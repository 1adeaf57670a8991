//! Checks in true time that the shards of an expired session are withheld: from everybody for the lock delay, and from
//! other instances for the reassign delay, or without limit in a sticky pool. An operator may end both delays. The
//! return of the instance ends the reassign delay.
//!
//! Sources: `docs/guides/sharding.md`; `docs/internals/decisions/0007-pools.md`.

use super::Violation;
use crate::pool_record::TimedPoolEvent;
use bytes::Bytes;
use oarlock_types::Cause;
use oarlock_types::pool::{PoolEvent, PoolPolicy};
use std::collections::BTreeMap;

/// A shard whose owner's session has expired.
#[derive(Debug)]
struct OrphanedShard<'e> {
    loss: &'e TimedPoolEvent,
    former_owner: &'e Bytes,
    /// Policy at the time of the loss.
    policy: &'e PoolPolicy,
    has_owner_returned: bool,
}

impl OrphanedShard<'_> {
    /// Returns whether `end` makes the shard available too early.
    fn ends_early(&self, end: &TimedPoolEvent, skew_ppm: u64) -> bool {
        let is_within = |delay_ms| end.is_within(delay_ms, self.loss, skew_ppm);
        let is_reserved = self.policy.sticky || is_within(self.policy.reassign_delay_ms);
        is_within(self.policy.lock_delay_ms) || is_reserved && !self.has_owner_returned
    }
}

/// Checks the end of every delay. Returns the number of delays that were measured.
pub fn check(events: &[TimedPoolEvent], skew_ppm: u64) -> Result<u64, Violation> {
    let mut current_policy = None;
    let mut orphans: BTreeMap<&Bytes, OrphanedShard<'_>> = BTreeMap::new();
    let mut measured = 0;
    for event in events {
        match &event.what {
            PoolEvent::Created { policy, .. } | PoolEvent::PolicySet(policy) => current_policy = Some(policy),
            PoolEvent::Lost { shard, instance, .. } if event.cause == Cause::Expired => {
                let Some(policy) = current_policy else { continue };
                let orphan =
                    OrphanedShard { loss: event, former_owner: instance, policy, has_owner_returned: false };
                orphans.insert(shard, orphan);
            }
            PoolEvent::Joined { instance, .. } => {
                for orphan in orphans.values_mut().filter(|orphan| orphan.former_owner == instance) {
                    orphan.has_owner_returned = true;
                }
            }
            PoolEvent::Available { shard } if event.cause == Cause::Admin => {
                orphans.remove(shard);
            }
            PoolEvent::Available { shard } | PoolEvent::Granted { shard, .. } => {
                let Some(orphan) = orphans.remove(shard) else { continue };
                if orphan.ends_early(event, skew_ppm) {
                    let what = format!("{event:?} is too early for {orphan:?}");
                    return Err(Violation::new("shard_delay_kept", what));
                }
                let has_delay = orphan.policy.lock_delay_ms.max(orphan.policy.reassign_delay_ms) > 0;
                measured += u64::from(has_delay && orphan.loss.earliest.is_some());
            }
            _ => {}
        }
    }
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool_record::samples::{SHARD, at, created, expired, granted, joined};

    fn after_expiry(sticky: bool, later: &[TimedPoolEvent]) -> Result<u64, Violation> {
        let policy =
            PoolPolicy { lock_delay_ms: 100, reassign_delay_ms: 500, sticky, ..PoolPolicy::default() };
        check(&[&[created(policy), granted(2, 1), expired(10, 1, 2)], later].concat(), 0)
    }

    #[test]
    fn a_delay_that_ends_early_is_found() {
        assert_eq!(after_expiry(false, &[granted(510, 2)]), Ok(1));
        assert!(after_expiry(false, &[granted(500, 2)]).is_err(), "within the reassign delay");
        assert_eq!(after_expiry(false, &[joined(20, 1), granted(110, 1)]), Ok(1));
        assert!(after_expiry(false, &[joined(20, 1), granted(100, 1)]).is_err(), "within the lock delay");
        assert!(after_expiry(true, &[granted(9_000, 2)]).is_err(), "the pool is sticky");
        let forced = at(11, Cause::Admin, PoolEvent::Available { shard: SHARD });
        assert_eq!(after_expiry(true, &[forced, granted(12, 2)]), Ok(0));
    }
}
