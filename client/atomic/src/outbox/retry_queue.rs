//! Rows that the broker has not accepted yet. Each blocks its key, and waits for the end of a pause or for an operator.

use super::table::Row;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

/// First and longest pause after a refusal.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Longest pause that a broker can ask for. A wrong header must not hold a message for days.
const ASKED_PAUSE_MAX: Duration = Duration::from_secs(300);

/// Rows that the broker has not accepted yet, without their messages.
#[derive(Default)]
pub(super) struct RetryQueue {
    rows: BTreeMap<i64, RetryRow>,
    /// Rows in the state [`RetryState::Due`].
    by_due: BTreeSet<(Instant, i64)>,
    /// Rows in the state [`RetryState::Holding`].
    holding: BTreeSet<i64>,
    /// Rows of each key. Only the lowest is tried.
    keys: BTreeMap<String, BTreeSet<i64>>,
}

struct RetryRow {
    key: Option<String>,
    state: RetryState,
    /// True if the row is due or being sent although it is set aside, and holds its key.
    is_held: bool,
    setbacks: u32,
    /// Hash of the last reason, to recognise a new one.
    reason: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryState {
    /// The row is tried at this time.
    Due(Instant),
    /// The row is being sent.
    Taken,
    /// The row is set aside, and holds its key.
    Holding,
}

impl RetryQueue {
    /// Adds a row that another relay has tried before, unless it is known.
    pub(super) fn learn(&mut self, number: i64, key: Option<String>, setbacks: u32, due: Instant) {
        if !self.rows.contains_key(&number) {
            self.put(
                number,
                RetryRow { key, state: RetryState::Due(due), is_held: false, setbacks, reason: 0 },
            );
        }
    }

    /// Notes whether a due row is set aside in the table, and holds its key.
    pub(super) fn set_held(&mut self, number: i64, is_held: bool) {
        if let Some(row) = self.rows.get_mut(&number) {
            row.is_held = is_held;
        }
    }

    /// Returns whether a row is due or being sent although it holds its key.
    pub(super) fn is_held(&self, number: i64) -> bool {
        self.rows.get(&number).is_some_and(|row| row.is_held)
    }

    /// Adds a row that the broker has not accepted, and for which it asks for at least this pause. Returns whether the
    /// reason differs from the last one.
    pub(super) fn add_failed(&mut self, row: &Row, reason: &str, now: Instant, asked: Duration) -> bool {
        let before = self.remove(row.number);
        let setbacks = before.as_ref().map_or(row.attempts, |before| before.setbacks).saturating_add(1);
        let pause = PAUSE.saturating_mul(2_u32.saturating_pow(setbacks - 1)).min(PAUSE_MAX);
        let state = RetryState::Due(now + pause.max(asked.min(ASKED_PAUSE_MAX)));

        let mut hasher = DefaultHasher::new();
        reason.hash(&mut hasher);
        let reason = hasher.finish();
        self.put(
            row.number,
            RetryRow { key: row.message.key.clone(), state, is_held: false, setbacks, reason },
        );
        before.is_none_or(|before| before.reason != reason)
    }

    /// Marks a due row as being sent.
    pub(super) fn take(&mut self, number: i64) {
        assert!(self.is_first_of_key(number), "only the lowest row of a key is tried");
        self.change(number, |row| row.state = RetryState::Taken);
    }

    /// Makes all rows due that were being sent.
    pub(super) fn put_back_all(&mut self, due: Instant) {
        let taken = self.rows.iter().filter(|(_, row)| row.state == RetryState::Taken);
        for number in taken.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.change(number, |row| row.state = RetryState::Due(due));
        }
    }

    /// Makes a row hold its key without being tried. A row without a key holds nothing, and is forgotten.
    pub(super) fn hold(&mut self, number: i64) {
        if self.key_of(number).is_some() {
            self.change(number, |row| {
                row.state = RetryState::Holding;
                row.is_held = false;
            });
        } else {
            self.remove(number);
        }
    }

    /// Makes a row due that held its key. Its pauses begin anew.
    pub(super) fn revive(&mut self, number: i64, due: Instant) {
        assert!(self.holding.contains(&number), "row {number} holds its key");
        self.change(number, |row| {
            row.state = RetryState::Due(due);
            row.setbacks = 0;
        });
    }

    /// Removes a row, if it is known. Returns whether it has blocked a key.
    pub(super) fn forget(&mut self, number: i64) -> bool {
        self.remove(number).is_some_and(|row| row.key.is_some())
    }

    fn change(&mut self, number: i64, change: impl FnOnce(&mut RetryRow)) {
        let mut row = self.remove(number).expect("the row is in the queue");
        change(&mut row);
        self.put(number, row);
    }

    fn put(&mut self, number: i64, row: RetryRow) {
        match row.state {
            RetryState::Due(due) => self.by_due.extend([(due, number)]),
            RetryState::Taken => {}
            RetryState::Holding => self.holding.extend([number]),
        }
        if let Some(key) = &row.key {
            self.keys.entry(key.clone()).or_default().insert(number);
        }
        self.rows.insert(number, row);
    }

    fn remove(&mut self, number: i64) -> Option<RetryRow> {
        let row = self.rows.remove(&number)?;
        if let RetryState::Due(due) = row.state {
            self.by_due.remove(&(due, number));
        }
        self.holding.remove(&number);
        if let Some(key) = &row.key {
            let numbers = self.keys.get_mut(key).expect("each row is listed under its key");
            numbers.remove(&number);
            if numbers.is_empty() {
                self.keys.remove(key);
            }
        }
        Some(row)
    }

    pub(super) fn key_of(&self, number: i64) -> Option<&str> {
        self.rows.get(&number)?.key.as_deref()
    }

    fn is_first_of_key(&self, number: i64) -> bool {
        self.key_of(number).is_none_or(|key| self.keys[key].first() == Some(&number))
    }

    /// Returns the rows that wait only for their time, by that time.
    fn in_turn(&self) -> impl Iterator<Item = &(Instant, i64)> {
        self.by_due.iter().filter(|(_, number)| self.is_first_of_key(*number))
    }

    /// Returns the numbers of the first due rows in order, at most `most`.
    pub(super) fn due(&self, now: Instant, most: usize) -> Vec<i64> {
        let due = self.in_turn().take_while(|(due, _)| *due <= now).take(most);
        let mut numbers: Vec<i64> = due.map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Returns the time at which the next row is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.in_turn().next().map(|(due, _)| *due)
    }

    pub(super) fn has_holds(&self) -> bool {
        !self.holding.is_empty()
    }

    /// Returns the numbers of the rows that hold their key, in order.
    pub(super) fn holds(&self) -> Vec<i64> {
        self.holding.iter().copied().collect()
    }

    /// Returns the blocked keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.keys()
    }

    /// Returns whether the queue has this row, or any row of its key.
    pub(super) fn has(&self, number: i64, key: Option<&str>) -> bool {
        self.rows.contains_key(&number) || key.is_some_and(|key| self.keys.contains_key(key))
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

    #[test]
    fn what_was_not_taken_waits_longer_each_time_with_its_key() {
        let (mut held, now) = (RetryQueue::default(), Instant::now());
        assert!(held.add_failed(&row(1, Some("a")), "full", now, Duration::ZERO));
        assert!(held.has(1, None) && held.has(9, Some("a")) && !held.has(9, None));
        assert_eq!(held.next_due(), Some(now + PAUSE));
        assert_eq!((held.due(now, 9), held.due(now + PAUSE, 9)), (vec![], vec![1]));
        assert!(!held.add_failed(&row(1, Some("a")), "full", now, Duration::ZERO), "this is no news");
        assert!(held.add_failed(&row(1, Some("a")), "down", now, Duration::ZERO));
        assert_eq!(held.next_due(), Some(now + 4 * PAUSE));
        for _ in 0..40 {
            held.add_failed(&row(1, Some("a")), "down", now, Duration::ZERO);
        }
        assert_eq!(held.next_due(), Some(now + PAUSE_MAX));

        held.hold(1);
        assert!(held.has(9, Some("a")) && held.next_due().is_none());
        assert!(held.forget(1) && !held.has(9, Some("a")));
    }

    #[test]
    fn a_pause_that_the_broker_asks_for_has_a_limit() {
        let now = Instant::now();
        for (asked, pause) in
            [(Duration::ZERO, PAUSE), (90 * PAUSE, 90 * PAUSE), (Duration::MAX, ASKED_PAUSE_MAX)]
        {
            let mut held = RetryQueue::default();
            held.add_failed(&row(1, None), "full", now, asked);
            assert_eq!(held.next_due(), Some(now + pause));
        }
    }

    #[test]
    fn what_others_have_tried_is_due_at_once_and_goes_on_from_there() {
        let (mut held, now) = (RetryQueue::default(), Instant::now());
        for number in (1..=2000).rev() {
            held.learn(number, Some(number.to_string()), 2, now);
        }
        assert_eq!(held.due(now, 3).len(), 3);
        held.add_failed(&row(5, Some("5")), "", now, Duration::ZERO);
        held.learn(5, Some("5".to_owned()), 0, now);
        assert_eq!(held.due(now, usize::MAX).len(), 1999, "it waits for its pause");
        assert_eq!(held.due(now + 4 * PAUSE, usize::MAX).len(), 2000);
    }
}
