//! Events of a shard pool, with the true times of their entries. The checks of pools judge these.

use crate::checks::log_time::measured_at_most;
use crate::history::Time;
use oarlock_types::Cause;
use oarlock_types::pool::PoolEvent;

/// An event of a pool, with bounds for the true time at which the leader stamped its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimedPoolEvent {
    /// The event.
    pub what: PoolEvent,
    /// Reason of the event.
    pub cause: Cause,
    /// Revision of the event.
    pub revision: u64,
    /// Revision after the event's entry.
    pub entry_revision: u64,
    /// Lower bound of the time. `None` if it is unknown, and below the release level from which delays are independent
    /// of wall clocks.
    pub earliest: Option<Time>,
    /// Upper bound of the time.
    pub latest: Time,
}

impl TimedPoolEvent {
    /// Returns whether this event certainly happened less than `delay_ms` after `start`, even by a clock that is fast
    /// by `skew_ppm`.
    pub fn is_within(&self, delay_ms: u64, start: &Self, skew_ppm: u64) -> bool {
        let Some(began) = start.earliest else { return false };
        measured_at_most(self.latest.saturating_sub(began), skew_ppm) < delay_ms * 1_000
    }
}

/// Events for the tests of checks. There is one shard, and each event's revision is also its time in milliseconds.
#[cfg(test)]
pub(crate) mod samples {
    use super::*;
    use bytes::Bytes;
    use oarlock_types::pool::{PoolPolicy, ShardLossReason, ShardSet};
    use oarlock_types::{Revision, SessionId};

    pub(crate) const SHARD: Bytes = Bytes::from_static(b"0");

    /// Returns the name of the instance that has the session with this id.
    pub(crate) fn instance(session: u64) -> Bytes {
        session.to_string().into()
    }

    pub(crate) fn at(revision: u64, cause: Cause, what: PoolEvent) -> TimedPoolEvent {
        let time = revision * 1_000;
        TimedPoolEvent { what, cause, revision, entry_revision: revision, earliest: Some(time), latest: time }
    }

    pub(crate) fn created(policy: PoolPolicy) -> TimedPoolEvent {
        at(1, Cause::Request, PoolEvent::Created { shards: ShardSet::Slots(1), policy })
    }

    pub(crate) fn joined(revision: u64, session: u64) -> TimedPoolEvent {
        let what = PoolEvent::Joined {
            instance: instance(session),
            session: SessionId(session),
            zone: String::new(),
            capacity: 1,
            address: String::new(),
            metadata: Bytes::new(),
        };
        at(revision, Cause::Request, what)
    }

    pub(crate) fn granted(revision: u64, session: u64) -> TimedPoolEvent {
        let what = PoolEvent::Granted {
            shard: SHARD,
            instance: instance(session),
            session: SessionId(session),
            epoch: Revision(revision),
        };
        at(revision, Cause::Request, what)
    }

    pub(crate) fn expired(revision: u64, session: u64, epoch: u64) -> TimedPoolEvent {
        let what = PoolEvent::Lost {
            shard: SHARD,
            instance: instance(session),
            epoch: Revision(epoch),
            loss: ShardLossReason::Expired,
            withheld_until_ms: 0,
        };
        at(revision, Cause::Expired, what)
    }
}
