//! The times of one session, from which a leader computes its deadline.

use oarlock_types::{Index, SessionId};

/// A new leader waits for the timeout divided by this number before it ends a session, so that clients can find it.
const GRACE_DIVISOR: u64 = 4;
/// Limit on that wait, in microseconds. Clients need no longer, however long their timeout is.
const GRACE_US_MAX: u64 = 10_000_000;

/// Data about an existing session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrackedSessionInfo {
    /// Id of the session.
    pub session: SessionId,
    /// Timeout, in milliseconds.
    pub timeout_ms: u64,
    /// Entry with the last touch, or with the opening.
    pub last_touch: Index,
    /// Log time of that entry, if the log had such a time then.
    pub touched_ms: Option<u64>,
    /// User that owns the session; empty if it has no owner.
    pub owner: String,
}

/// A session in the [tracker](super::tracker).
#[derive(Debug)]
pub(super) struct TrackedSession {
    /// Empty if the session has no owner.
    pub(super) owner: Box<str>,
    pub(super) timeout_us: u64,
    pub(super) last_touch: Index,
    /// Fair time at which this member applied the opening or the last touch.
    pub(super) seen_us: u64,
    /// Log time of the opening or the last touch, if the log had such a time then.
    pub(super) touched_ms: Option<u64>,
    /// Time by which the last touch is known to be older than `seen_us`.
    pub(super) earlier_us: u64,
    /// Fair time of the deadline. Only valid on the leader.
    pub(super) deadline_us: u64,
    /// Fair time with which the session is in the heap. If a session ended and a new one has the same id, the heap
    /// may also contain an older time, which is ignored.
    pub(super) heap_time_us: u64,
    /// Monotonic time at which this leader proposed the last applied touch.
    pub(super) touched_us: Option<u64>,
    /// Monotonic time at which this leader proposed the last committed touch.
    pub(super) committed_us: Option<u64>,
    /// This leader has decided an expiry that names `last_touch`.
    pub(super) is_expiring: bool,
    /// Monotonic time at which this leader proposed a touch that is not committed yet.
    pub(super) touching_us: Option<u64>,
    /// The session is in `touches`, to be proposed.
    pub(super) queued: bool,
}

impl TrackedSession {
    /// Begins to track a session, whose last sign of life counts as fair time `now_us`.
    pub(super) fn new(known: TrackedSessionInfo, now_us: u64) -> Self {
        Self {
            owner: known.owner.into(),
            timeout_us: known.timeout_ms * 1_000,
            last_touch: known.last_touch,
            seen_us: now_us,
            touched_ms: known.touched_ms,
            earlier_us: 0,
            deadline_us: 0,
            heap_time_us: 0,
            touched_us: None,
            committed_us: None,
            is_expiring: false,
            touching_us: None,
            queued: false,
        }
    }

    /// Records a sign of life at fair time `now_us`, of which the log time is not known.
    pub(super) fn see(&mut self, now_us: u64) {
        (self.seen_us, self.touched_ms, self.earlier_us) = (now_us, None, 0);
    }

    /// Learns from the log clock how old the last touch is. This member may have started long after the touch.
    pub(super) fn count_from_log_time(&mut self, log_ms: u64, now_us: u64) {
        let Some(touched_ms) = self.touched_ms else { return };
        // Both times are rounded to milliseconds.
        let age_us = log_ms.saturating_sub(touched_ms + 1).saturating_mul(1_000);
        self.earlier_us = age_us.saturating_sub(now_us - self.seen_us);
    }

    /// Extends the deadline after a sign of life at fair time `now_us`.
    pub(super) fn extend(&mut self, now_us: u64) {
        if oarlock_state::planted("expire_early") {
            self.deadline_us = self.deadline_us.max(now_us + self.timeout_us / 4);
            return;
        }
        self.deadline_us = self.deadline_us.max(now_us + self.timeout_us);
    }

    /// Records the commit of a touch that this leader proposed at monotonic time `proposed_us`.
    pub(super) fn touch_committed(&mut self, proposed_us: u64) {
        self.committed_us = self.committed_us.max(Some(proposed_us));
        self.touching_us.take_if(|at| *at <= proposed_us);
    }

    /// Records the decision to expire the session. The next keep-alive needs a new touch, which saves the session if the
    /// expiry is lost or rejected.
    pub(super) fn begin_expiry(&mut self) {
        self.is_expiring = true;
        self.touched_us = None;
        self.committed_us = None;
    }

    /// Returns whether a touch that this leader proposed at `at_us` is recent enough to acknowledge a keep-alive from
    /// `arrived_us`.
    pub(super) fn covers(&self, at_us: Option<u64>, arrived_us: u64) -> bool {
        at_us.is_some_and(|at| at + self.timeout_us / 8 >= arrived_us)
    }

    /// Fair time at which the leader ends the session, unless its deadline is extended. `ready_us` is when the leader
    /// was ready.
    pub(super) fn due_us(&self, ready_us: u64) -> u64 {
        self.deadline_us.max(ready_us + (self.timeout_us / GRACE_DIVISOR).min(GRACE_US_MAX))
    }

    pub(super) fn inherited_deadline_us(&self) -> u64 {
        if oarlock_state::planted("inherit_nothing") {
            return self.seen_us;
        }
        (self.seen_us + self.timeout_us + self.timeout_us / 8).saturating_sub(self.earlier_us)
    }
}
