//! Deliberate bugs in locks; see [`crate::planted_bugs`].

use crate::lock::records::{ClaimRecord, LockRecord};
use crate::planted;

/// Returns true if a deliberate bug grants a lock that is not free. `grant_to_two` ignores the holders of a lock without
/// waiters, and `overtake_waiters` ignores the waiters.
pub(super) fn is_free(lock: Option<&LockRecord>, weight: Option<u64>) -> bool {
    let (Some(lock), Some(weight)) = (lock, weight) else { return false };
    (planted("grant_to_two") && lock.waiters == 0) || (planted("overtake_waiters") && lock.fits(weight))
}

/// Removes the lock-delay of a claim for the bug `ignore_lock_delay`, so that its hold is never withheld.
pub(super) fn without_delay(record: ClaimRecord) -> ClaimRecord {
    if planted("ignore_lock_delay") { ClaimRecord { lock_delay_ms: 0, ..record } } else { record }
}
