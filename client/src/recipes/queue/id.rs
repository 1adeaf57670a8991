//! Ids of items, which determine their order in the queue.

use crate::milliseconds::whole_ms;
use std::time::Duration;

/// Returns the prefix of all ids with a priority. The server appends a number.
pub(super) fn prefix(priority: u8) -> String {
    format!("{priority:03}-")
}

/// Returns the time that is `delay` after now, in milliseconds since 1970.
pub(super) fn due(now_ms: u64, delay: Duration) -> u64 {
    now_ms.saturating_add(whole_ms(delay))
}

/// Returns the id of a delayed item that is put now and due after `delay`.
pub(super) fn delayed(now_ms: u64, delay: Duration, priority: u8) -> String {
    let due = due(now_ms, delay);
    format!("{due:020}-{priority:03}-{:016x}", rand::random::<u64>())
}

/// Returns a new value for the key of a claim by this worker.
pub(super) fn mark(worker: &str) -> String {
    format!("{worker} {:016x}", rand::random::<u64>())
}

/// Returns the due time and the priority in the id of a delayed item; `None` for other ids.
pub(super) fn parse_delayed(id: &str) -> Option<(u64, u8)> {
    let mut parts = id.split('-');
    let due = parts.next()?.parse().ok()?;
    let priority = parts.next()?.parse().ok()?;
    Some((due, priority))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_items_are_in_the_order_in_which_they_are_due() {
        let soon = delayed(1_000, Duration::from_millis(5), 7);
        let late = delayed(999, Duration::from_secs(100), 0);
        assert!(soon < late);
        assert_eq!(parse_delayed(&soon), Some((1_005, 7)));
        assert_eq!(parse_delayed("x-1-2"), None);
        assert!(prefix(9) < prefix(10));
        assert!(parse_delayed(&delayed(u64::MAX, Duration::MAX, 0)).is_some());
    }
}
