//! Reads of a relay: finds the rows that may be sent now.
//!
//! A row may be sent only when no lower row of its key is left. Writers that lock their key commit in the order of the
//! numbers, so one snapshot that shows a row also shows its predecessors. That is why a read begins at the lowest number.

use super::relay_term::RelayTerm;
use super::rules::RelayRule;
use super::table::{KeyRows, PAGE_BYTES, Row};
use crate::resource::Failure;
use std::collections::{BTreeMap, BTreeSet};

/// Position behind pages that were mostly filled with waiting rows. That happens if more keys wait than a query can
/// leave out.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadCursor {
    after: i64,
    /// Number of useful pages after which reads begin at the lowest number again. It grows with each wasted page, so
    /// that at most half of the pages are wasted, and a row that commits late does not wait for the end of a backlog.
    pages_left: usize,
}

impl ReadCursor {
    /// Returns the position for the read after a full page that ends with `last`.
    fn after_full_page(before: Option<Self>, last: i64, is_wasted: bool) -> Option<Self> {
        let pages_left = before.map_or(0, |cursor| cursor.pages_left);
        let pages_left = if is_wasted && RelayRule::PassWaitingRows.holds() {
            pages_left + 1
        } else if RelayRule::ReadFromLowest.holds() {
            pages_left.checked_sub(1)?
        } else {
            0
        };
        Some(Self { after: last, pages_left })
    }
}

/// Result of reading rows by their numbers.
pub(super) struct LoadedRows {
    pub(super) rows: Vec<Row>,
    /// Numbers of the rows that were removed or set aside.
    pub(super) missing: Vec<i64>,
}

impl RelayTerm {
    /// Reads a page, and queues the rows that may be sent.
    pub(super) async fn read_page(&self) -> Result<(), Failure> {
        let start = self.now();
        let page = self.relay.limits.page;
        let cursor = self.state().cursor;
        let (without, are_all_left_out) = self.state().begin_read();

        // If the query cannot leave out all waiting keys, their tried rows would fill the pages.
        let after = cursor.map_or(i64::MIN, |cursor| cursor.after);
        let table = &self.relay.table;
        let mut rows = if are_all_left_out && RelayRule::ReadTriedRows.holds() {
            self.relay.answer(table.unsent(after, &without, page)).await?
        } else {
            self.relay.answer(table.new_rows(after, &without, page)).await?
        };
        let count = rows.len();
        let last = rows.last().map_or(after, |row| row.number);
        let is_full = count >= page || is_cut(&rows);

        {
            let mut state = self.state();
            state.forget_replaced_rows(
                &rows.iter().map(|row| (row.number, row.message.key.as_deref())).collect(),
            )?;
            rows.retain(|row| !state.is_blocked(row));
        }
        // A read behind a cursor, or without tried rows, is no proof that a row is the first of its key.
        let may_have_missed = !are_all_left_out || (cursor.is_some() && RelayRule::ReadFromLowest.holds());
        let mut unfinished = BTreeSet::new();
        if may_have_missed && RelayRule::CheckKeys.holds() {
            let in_table = self.rows_of_keys(&rows, last).await?;
            unfinished = retain_first_rows(&mut rows, &in_table);
        }

        let is_wasted = 2 * rows.len() < count;
        self.queue(rows, is_full, unfinished);
        let now = self.now();
        let mut state = self.state();
        state.cursor = if is_full { ReadCursor::after_full_page(cursor, last, is_wasted) } else { None };
        state.end_read(start, now, is_full);
        self.rows_ready.notify_one();
        Ok(())
    }

    /// Queues rows that have no unknown predecessor. `unfinished` has the keys of which some rows were left out.
    fn queue(&self, rows: Vec<Row>, is_full: bool, mut unfinished: BTreeSet<String>) {
        let mut state = self.state();
        let begun = state.begun;
        let mut stopped = BTreeSet::new();
        for row in rows {
            let key = row.message.key.clone();
            if key.as_ref().is_some_and(|key| stopped.contains(key)) {
                continue;
            }
            if row.attempts == 0 {
                unfinished.extend(key.filter(|_| is_full));
                state.sending.add(row);
                continue;
            }

            // Another relay has tried the row, and may have set it aside. A retry finds that out. Behind other rows of
            // its key, the row waits for a later read.
            if !state.sending.has(row.number, key.as_deref()) {
                state.retries.learn(row.number, key.clone(), row.attempts, begun);
            }
            stopped.extend(key);
        }
        unfinished.union(&stopped).for_each(|key| state.sending.expect_more(key));
    }

    /// Queues the rows whose pause has ended.
    pub(super) async fn load_retries(&self) -> Result<(), Failure> {
        let now = self.now();
        let numbers = {
            let state = self.state();
            let due_time = state.due_time(now);
            if state.retry_time().is_none_or(|time| time > due_time) {
                return Ok(());
            }
            state.retries.due(due_time, self.relay.limits.batch)
        };
        let LoadedRows { rows, missing } = self.load_due(&numbers).await?;
        let last = rows.last().map_or(i64::MIN, |row| row.number);
        let in_table = self.rows_of_keys(&rows, last).await?;

        let mut state = self.state();
        let begun = state.begun;
        state.forget_replaced_rows(
            &in_table.iter().map(|(key, rows)| (rows.first, Some(key.as_str()))).collect(),
        )?;
        // A missing row may have been set aside by a late write, so it holds its key until the next check of holds.
        for number in missing {
            state.retries.hold(number);
            state.chores.check_holds = begun;
        }
        for row in rows {
            let key = row.message.key.as_deref();
            let first = key.and_then(|key| in_table.get(key)).map_or(row.number, |rows| rows.first);
            if !state.retries.has(row.number, None) || state.retries.key_of(row.number) != key {
                // The database was restored, and has given the number to another message.
                state.retries.forget(row.number);
                state.is_read_wanted = true;
            } else if first < row.number && RelayRule::CheckRetries.holds() {
                // A lower row was revived, has committed late, or is repeated by the journal. It goes first.
                state.retries.learn(first, row.message.key, 0, begun);
            } else {
                state.retries.take(row.number);
                state.sending.add_retry(row);
            }
        }
        self.rows_ready.notify_one();
        Ok(())
    }

    /// Reads due rows like [`load`](Self::load), and also those that get an attempt while they hold their key.
    async fn load_due(&self, numbers: &[i64]) -> Result<LoadedRows, Failure> {
        let LoadedRows { mut rows, missing } = self.load(numbers).await?;
        // These rows are not set aside, so an operator has revived any that held its key.
        rows.iter().for_each(|row| self.state().retries.set_held(row.number, false));

        let (held, mut missing): (Vec<i64>, Vec<i64>) =
            missing.into_iter().partition(|number| self.state().retries.is_held(*number));
        for number in held {
            if is_cut(&rows) {
                break;
            }
            let next = self.relay.answer(self.relay.table.unsent(number.saturating_sub(1), &[], 1)).await?;
            match next.into_iter().find(|row| row.number == number) {
                Some(row) => rows.push(row),
                None => missing.push(number),
            }
        }
        rows.sort_by_key(|row| row.number);
        Ok(LoadedRows { rows, missing })
    }

    /// Reads rows by their sorted numbers. Rows behind the end of a full page are neither returned nor missing.
    pub(super) async fn load(&self, numbers: &[i64]) -> Result<LoadedRows, Failure> {
        assert!(numbers.is_sorted());
        let rows = self.relay.answer(self.relay.table.rows(numbers)).await?;
        let end = rows.last().filter(|_| is_cut(&rows)).map_or(i64::MAX, |row| row.number);
        let is_missing =
            |number: &i64| *number <= end && rows.binary_search_by_key(number, |row| row.number).is_err();
        let missing = numbers.iter().copied().filter(is_missing).collect();
        Ok(LoadedRows { rows, missing })
    }

    /// Asks the table for the rows up to `last` that have the keys of these rows. The query begins after these rows were
    /// seen, so it sees all their predecessors.
    async fn rows_of_keys(&self, rows: &[Row], last: i64) -> Result<BTreeMap<String, KeyRows>, Failure> {
        let keys: BTreeSet<&String> = rows.iter().filter_map(|row| row.message.key.as_ref()).collect();
        if keys.is_empty() {
            return Ok(BTreeMap::new());
        }
        let keys: Vec<String> = keys.into_iter().cloned().collect();
        self.relay.answer(self.relay.table.key_rows(&keys, last)).await
    }
}

/// Returns whether the table has ended a page because of the size of its bodies.
fn is_cut(rows: &[Row]) -> bool {
    rows.iter().map(|row| row.message.body.len()).sum::<usize>() >= PAGE_BYTES
}

/// Removes the rows that may have a predecessor outside of the page. Returns the keys that have lost rows.
fn retain_first_rows(rows: &mut Vec<Row>, in_table: &BTreeMap<String, KeyRows>) -> BTreeSet<String> {
    let mut in_page = BTreeMap::new();
    rows.iter().for_each(|row| KeyRows::count_row(&mut in_page, row));

    let mut unfinished = BTreeSet::new();
    rows.retain(|row| {
        let Some(key) = &row.message.key else { return true };
        let known = in_table.get(key);
        let is_kept = known == in_page.get(key) || known.is_some_and(|known| known.first == row.number);
        if !is_kept {
            unfinished.insert(key.clone());
        }
        is_kept
    });
    unfinished
}
