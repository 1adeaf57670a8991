//! Decides which rows of an outbox may be sent now: rows with the same key in order, and refused rows after a pause.

use super::table::Row;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

/// First and longest pause after a refusal.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Longest pause that a broker can ask for. A wrong header must not hold a message for days.
const ASKED_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Maximum number of blocked keys that a query excludes, because drivers accept only some ten thousand parameters.
/// [`RetryQueue::is_blocked`] filters the rest.
const KEYS_MAX: usize = 1000;

/// Splits sorted rows into those that may be sent concurrently, and the rest. Concurrently sent are the first row of
/// each key, and all rows without a key.
pub(super) fn round(rows: Vec<Row>) -> (Vec<Row>, Vec<Row>) {
    let mut keys = HashSet::new();
    rows.into_iter().partition(|row| match &row.message.key {
        Some(key) => keys.insert(key.clone()),
        None => true,
    })
}

/// Rows that the broker has not accepted yet. Each delays later rows with the same key.
#[derive(Default)]
pub(super) struct RetryQueue {
    rows: BTreeMap<i64, RetryRow>,
    by_due: BTreeSet<(Instant, i64)>,
    /// Number of these rows for each key.
    keys: HashMap<String, usize>,
    /// Keys of rows that were set aside in this pass. Earlier pages left out later rows with these keys, which the next
    /// pages must not overtake.
    keys_set_aside: HashSet<String>,
}

struct RetryRow {
    key: Option<String>,
    due: Instant,
    setbacks: u32,
    /// Hash of the last reason, to recognise a new one.
    reason: u64,
}

impl RetryQueue {
    /// Adds a row that another relay has tried before. It is due at once.
    pub(super) fn learn(&mut self, number: i64, key: Option<String>, setbacks: u32, now: Instant) {
        if !self.rows.contains_key(&number) {
            self.put(number, RetryRow { key, due: now, setbacks, reason: 0 });
        }
    }

    /// Adds a row that the broker has not accepted, and for which it asks for at least this pause. Returns whether the
    /// reason differs from the last one.
    pub(super) fn add_failed(&mut self, row: &Row, reason: &str, now: Instant, asked: Duration) -> bool {
        let before = self.release(row.number);
        let setbacks = before.as_ref().map_or(row.attempts, |before| before.setbacks).saturating_add(1);
        let pause = PAUSE.saturating_mul(2_u32.saturating_pow(setbacks - 1)).min(PAUSE_MAX);
        let pause = pause.max(asked.min(ASKED_PAUSE_MAX));
        let mut hasher = DefaultHasher::new();
        reason.hash(&mut hasher);
        let reason = hasher.finish();
        let held = RetryRow { key: row.message.key.clone(), due: now + pause, setbacks, reason };
        self.put(row.number, held);
        before.is_none_or(|before| before.reason != reason)
    }

    /// Removes a row that was set aside. Messages with the same key are sent from the next pass on.
    pub(super) fn set_aside(&mut self, row: &Row) {
        self.release(row.number);
        self.keys_set_aside.extend(row.message.key.clone());
    }

    /// Begins a pass, which reads all rows again.
    pub(super) fn begin_pass(&mut self) {
        self.keys_set_aside.clear();
    }

    fn put(&mut self, number: i64, row: RetryRow) {
        self.by_due.insert((row.due, number));
        if let Some(key) = &row.key {
            *self.keys.entry(key.clone()).or_default() += 1;
        }
        self.rows.insert(number, row);
    }

    /// Removes a row that was sent or deleted. Messages with the same key can be sent again.
    pub(super) fn forget(&mut self, number: i64) {
        self.release(number);
    }

    fn release(&mut self, number: i64) -> Option<RetryRow> {
        let row = self.rows.remove(&number)?;
        self.by_due.remove(&(row.due, number));
        if let Some(key) = &row.key {
            let count = self.keys.get_mut(key).expect("each row's key is counted");
            *count -= 1;
            if *count == 0 {
                self.keys.remove(key);
            }
        }
        Some(row)
    }

    /// Returns the numbers of the first due rows in order, at most `most`.
    pub(super) fn due(&self, now: Instant, most: usize) -> Vec<i64> {
        let due = self.by_due.iter().take_while(|(due, _)| *due <= now).take(most);
        let mut numbers: Vec<i64> = due.map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Returns the keys that queries for new rows exclude.
    pub(super) fn keys(&self) -> Vec<String> {
        self.keys.keys().chain(&self.keys_set_aside).take(KEYS_MAX).cloned().collect()
    }

    /// Returns whether a row has to wait, because of its own failure or because of an earlier row with the same key.
    pub(super) fn is_blocked(&self, row: &Row) -> bool {
        let is_held = |key: &String| self.keys.contains_key(key) || self.keys_set_aside.contains(key);
        row.message.key.as_ref().is_some_and(is_held) || self.rows.contains_key(&row.number)
    }

    /// Returns the time at which the next row is due.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        if self.keys_set_aside.is_empty() { self.by_due.first().map(|(due, _)| *due) } else { Some(now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    fn row(number: i64, key: Option<&str>) -> Row {
        let message = Message { key: key.map(str::to_owned), ..Message::new("t", "") };
        Row::new(number, 0, message, "{}")
    }

    fn numbers(rows: &[Row]) -> Vec<i64> {
        rows.iter().map(|row| row.number).collect()
    }

    #[test]
    fn a_round_has_one_row_of_each_key_and_all_without() {
        let rows = [(1, Some("a")), (2, None), (3, Some("a")), (4, Some("b")), (5, None), (6, Some("a"))];
        let (first, rest) = round(rows.map(|(number, key)| row(number, key)).into());
        assert_eq!((numbers(&first), numbers(&rest)), (vec![1, 2, 4, 5], vec![3, 6]));
        let (second, rest) = round(rest);
        assert_eq!((numbers(&second), numbers(&rest)), (vec![3], vec![6]));
    }

    #[test]
    fn what_was_not_taken_waits_longer_each_time_with_its_key() {
        let (mut held, now) = (RetryQueue::default(), Instant::now());
        assert!(held.add_failed(&row(1, Some("a")), "full", now, Duration::ZERO));
        assert!(
            held.is_blocked(&row(1, Some("a")))
                && held.is_blocked(&row(9, Some("a")))
                && !held.is_blocked(&row(9, None))
        );
        assert_eq!((held.keys(), held.next_due(now)), (vec!["a".to_owned()], Some(now + PAUSE)));
        assert_eq!((held.due(now, 9), held.due(now + PAUSE, 9)), (vec![], vec![1]));
        assert!(!held.add_failed(&row(1, Some("a")), "full", now, Duration::ZERO), "this is no news");
        assert!(held.add_failed(&row(1, Some("a")), "down", now, Duration::ZERO));
        assert_eq!(held.next_due(now), Some(now + 4 * PAUSE));
        for _ in 0..40 {
            held.add_failed(&row(1, Some("a")), "down", now, Duration::ZERO);
        }
        assert_eq!(held.next_due(now), Some(now + PAUSE_MAX));
        held.set_aside(&row(1, Some("a")));
        assert!(
            held.is_blocked(&row(9, Some("a"))) && held.next_due(now) == Some(now),
            "the next pass has it"
        );
        held.begin_pass();
        assert!(!held.is_blocked(&row(9, Some("a"))) && held.next_due(now).is_none());
    }

    #[test]
    fn a_pause_that_the_broker_asks_for_has_a_limit() {
        let now = Instant::now();
        for (asked, pause) in
            [(Duration::ZERO, PAUSE), (90 * PAUSE, 90 * PAUSE), (Duration::MAX, ASKED_PAUSE_MAX)]
        {
            let mut held = RetryQueue::default();
            held.add_failed(&row(1, None), "full", now, asked);
            assert_eq!(held.next_due(now), Some(now + pause));
        }
    }

    #[test]
    fn what_others_have_tried_is_due_at_once_and_goes_on_from_there() {
        let (mut held, now) = (RetryQueue::default(), Instant::now());
        for number in (1..=2000).rev() {
            held.learn(number, Some(number.to_string()), 2, now);
        }
        assert_eq!((held.keys().len(), held.due(now, 3).len()), (KEYS_MAX, 3));
        assert!(held.is_blocked(&row(9999, Some("1999"))), "also those that the database is not told of");
        held.add_failed(&row(5, Some("5")), "", now, Duration::ZERO);
        held.learn(5, Some("5".to_owned()), 0, now);
        assert_eq!(held.due(now, usize::MAX).len(), 1999, "it waits for its pause");
        assert_eq!(held.due(now + 4 * PAUSE, usize::MAX).len(), 2000);
    }
}
