//! Checks in true time that the target of a planned move gets the whole handoff timeout to prepare, and that no timeout
//! cancels the move once the target is ready.
//!
//! Sources: `docs/guides/sharding.md`; `docs/internals/decisions/0007-pools.md`.

use super::Violation;
use crate::pool_record::TimedPoolEvent;
use bytes::Bytes;
use oarlock_types::Cause;
use oarlock_types::pool::PoolEvent;
use std::collections::BTreeMap;

/// Checks every move that a timeout has cancelled. Returns the number of timeouts that were measured.
pub fn check(events: &[TimedPoolEvent], skew_ppm: u64) -> Result<u64, Violation> {
    let mut handoff_ms = 0;
    let mut preparing: BTreeMap<&Bytes, (&TimedPoolEvent, u64)> = BTreeMap::new();
    let mut measured = 0;
    for event in events {
        match &event.what {
            PoolEvent::Created { policy, .. } | PoolEvent::PolicySet(policy) => {
                handoff_ms = policy.handoff_ms
            }
            PoolEvent::Preparing { shard, .. } => {
                preparing.insert(shard, (event, handoff_ms));
            }
            PoolEvent::MoveCancelled { shard, .. } if event.cause == Cause::TimedOut => {
                let Some((start, timeout_ms)) = preparing.remove(shard) else {
                    return Err(wrong(format!("{event:?} cancels a move that does not wait for its target")));
                };
                if event.is_within(timeout_ms, start, skew_ppm) {
                    return Err(wrong(format!("{event:?} is not {timeout_ms} ms after {start:?}")));
                }
                measured += u64::from(start.earliest.is_some());
            }
            PoolEvent::MoveCancelled { shard, .. } | PoolEvent::Draining { shard, .. } => {
                preparing.remove(shard);
            }
            _ => {}
        }
    }
    Ok(measured)
}

fn wrong(what: String) -> Violation {
    Violation::new("shard_handoff_kept", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool_record::samples::{SHARD, at, created, instance};
    use oarlock_types::pool::PoolPolicy;

    #[test]
    fn a_timeout_that_is_early_or_hits_a_ready_target_is_found() {
        let preparing =
            PoolEvent::Preparing { shard: SHARD, from: instance(1), to: instance(2), deadline_ms: 0 };
        let draining =
            PoolEvent::Draining { shard: SHARD, from: instance(1), to: instance(2), deadline_ms: 0 };
        let policy = PoolPolicy { handoff_ms: 100, ..PoolPolicy::default() };
        let begun = [created(policy), at(10, Cause::Request, preparing)];
        let judge = |later: &[TimedPoolEvent]| check(&[&begun[..], later].concat(), 0);
        let cancelled = |ms, cause| at(ms, cause, PoolEvent::MoveCancelled { shard: SHARD, to: instance(2) });
        assert_eq!(judge(&[cancelled(110, Cause::TimedOut)]), Ok(1));
        assert_eq!(judge(&[cancelled(20, Cause::Expired)]), Ok(0));
        assert!(judge(&[cancelled(100, Cause::TimedOut)]).is_err(), "too early");
        assert!(judge(&[at(20, Cause::Request, draining), cancelled(900, Cause::TimedOut)]).is_err());
    }
}
