//! Rows between their read and the record of their answer. Decides which of them the broker gets next.
//!
//! A row is *ready*, then *in flight*, then *answered*, and leaves when the table knows the answer. At most one row of a
//! key is ready or in flight. Later rows of the key are its *followers*.

use super::rules::RelayRule;
use super::table::Row;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;

/// Estimated memory of a row without its body.
const ROW_BYTES: usize = 512;

/// Row in flight.
pub(super) struct Attempt {
    pub(super) row: Row,
    is_retry: bool,
}

/// Key with a row that is ready, in flight or answered.
#[derive(Default)]
struct ActiveKey {
    /// Number of such rows.
    rows: usize,
    followers: VecDeque<Row>,
    /// True if the table may have rows of this key that were not read.
    has_more: bool,
}

/// Rows that a relay is sending.
pub(super) struct SendQueue {
    /// Maximum number of rows in flight.
    capacity: usize,
    /// True if the broker gets all of them in one request.
    is_batch: bool,
    ready: BTreeMap<i64, Row>,
    ready_retries: BTreeMap<i64, Row>,
    in_flight: usize,
    retries_in_flight: usize,
    /// Key of each row that is ready, in flight or answered.
    rows: BTreeMap<i64, Option<String>>,
    keys: BTreeMap<String, ActiveKey>,
}

impl SendQueue {
    /// Creates a queue for a broker with this [limit](super::Broker::requests_max).
    pub(super) fn new(requests_max: Option<NonZeroUsize>, batch: usize) -> Self {
        Self {
            capacity: requests_max.map_or(batch, NonZeroUsize::get),
            is_batch: requests_max.is_none(),
            ready: BTreeMap::new(),
            ready_retries: BTreeMap::new(),
            in_flight: 0,
            retries_in_flight: 0,
            rows: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { is_batch: self.is_batch, ..Self::new(None, self.capacity) };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns whether the broker could take more rows than are ready.
    pub(super) fn has_room(&self) -> bool {
        self.ready.len() + self.in_flight < self.capacity
    }

    pub(super) fn has_ready_retries(&self) -> bool {
        !self.ready_retries.is_empty()
    }

    /// Returns whether the queue has this row, or any row of its key.
    pub(super) fn has(&self, number: i64, key: Option<&str>) -> bool {
        self.rows.contains_key(&number) || key.is_some_and(|key| self.keys.contains_key(key))
    }

    /// Returns the number and the key of each row, with the followers.
    pub(super) fn numbers(&self) -> impl Iterator<Item = (i64, Option<&str>)> {
        let followers = self.keys.values().flat_map(|active| &active.followers);
        let followers = followers.map(|row| (row.number, row.message.key.as_deref()));
        self.rows.iter().map(|(number, key)| (*number, key.as_deref())).chain(followers)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.keys()
    }

    /// Adds a row of a read. All earlier rows of its key must come from the same read.
    pub(super) fn add(&mut self, row: Row) {
        let Some(active) = row.message.key.as_ref().and_then(|key| self.keys.get_mut(key)) else {
            self.activate(&row);
            self.ready.insert(row.number, row);
            return;
        };
        assert!(active.followers.back().is_none_or(|last| last.number < row.number), "a read is in order");
        active.followers.push_back(row);
    }

    /// Adds a row that was tried before.
    pub(super) fn add_retry(&mut self, row: Row) {
        assert!(!self.has(row.number, row.message.key.as_deref()), "a retry is the only row of its key");
        self.activate(&row);
        self.ready_retries.insert(row.number, row);
    }

    fn activate(&mut self, row: &Row) {
        let before = self.rows.insert(row.number, row.message.key.clone());
        assert!(before.is_none(), "row {} is sent twice at a time", row.number);
        if let Some(key) = &row.message.key {
            self.keys.entry(key.clone()).or_default().rows += 1;
        }
    }

    /// Notes that the table may have further rows of a key, so that they are read as soon as the key is free.
    pub(super) fn expect_more(&mut self, key: &str) {
        if let Some(active) = self.keys.get_mut(key) {
            active.has_more = true;
        }
    }

    pub(super) fn expect_more_of_all_keys(&mut self) {
        self.keys.values_mut().for_each(|active| active.has_more = true);
    }

    /// Drops the followers of the keys with the most bytes, until the others fit. They are read again later. Waiting for
    /// them instead would let a few slow keys stop all reads.
    pub(super) fn trim(&mut self, bytes_max: usize) {
        let bytes =
            |active: &ActiveKey| active.followers.iter().map(|row| ROW_BYTES + row.message.body.len()).sum();
        let mut by_size: Vec<(usize, &mut ActiveKey)> =
            self.keys.values_mut().map(|active| (bytes(active), active)).collect();
        by_size.sort_by_key(|(bytes, _)| *bytes);

        let mut total = 0;
        for (bytes, active) in by_size {
            total += bytes;
            if total > bytes_max {
                active.followers.clear();
                active.has_more = true;
            }
        }
    }

    /// Returns the rows for one request, if the broker may get another.
    pub(super) fn next_request(&mut self) -> Option<Vec<Attempt>> {
        if !self.is_batch {
            return Some(vec![self.next_attempt()?]);
        }
        if self.in_flight > 0 {
            return None;
        }
        let mut batch: Vec<Attempt> = std::iter::from_fn(|| self.next_attempt()).collect();
        // A broker may work through a batch in order, and a retry is likely to fail again.
        batch.sort_by_key(|attempt| attempt.is_retry);
        (!batch.is_empty()).then_some(batch)
    }

    fn next_attempt(&mut self) -> Option<Attempt> {
        if self.in_flight == self.capacity {
            return None;
        }

        // Retries come first, or a backlog would starve them. They leave half of the requests to other rows.
        let retries_max =
            if RelayRule::HalfForRetries.holds() { self.capacity.div_ceil(2) } else { self.capacity };
        let is_retry = self.has_ready_retries() && self.retries_in_flight < retries_max;
        let (_, row) = if is_retry { self.ready_retries.pop_first() } else { self.ready.pop_first() }?;

        self.in_flight += 1;
        self.retries_in_flight += usize::from(is_retry);
        Some(Attempt { row, is_retry })
    }

    /// Ends an attempt that the broker has confirmed, and makes the next row of its key ready. Returns whether that row
    /// has to be read first.
    pub(super) fn confirm(&mut self, attempt: &Attempt) -> bool {
        let Some(active) = self.land(attempt) else { return false };
        let Some(next) = active.followers.pop_front() else { return active.has_more };
        assert!(next.number > attempt.row.number, "the rows of a key are sent in order");
        self.activate(&next);
        self.ready.insert(next.number, next);
        false
    }

    /// Ends an attempt that the broker has not accepted. Its followers are read again when the key is free.
    pub(super) fn fail(&mut self, attempt: &Attempt) {
        if let Some(active) = self.land(attempt) {
            active.followers.clear();
        }
    }

    /// Ends an attempt that has not reached the broker, and makes its row ready again.
    pub(super) fn put_back(&mut self, attempt: Attempt) {
        self.land(&attempt);
        let ready = if attempt.is_retry { &mut self.ready_retries } else { &mut self.ready };
        ready.insert(attempt.row.number, attempt.row);
    }

    /// Counts an attempt as ended, and returns its key.
    fn land(&mut self, attempt: &Attempt) -> Option<&mut ActiveKey> {
        assert!(self.in_flight > 0 && self.rows.contains_key(&attempt.row.number), "the row was in flight");
        self.in_flight -= 1;
        self.retries_in_flight -= usize::from(attempt.is_retry);
        let key = attempt.row.message.key.as_ref()?;
        Some(self.keys.get_mut(key).expect("the key of a row in flight is active"))
    }

    /// Removes a row whose answer the table knows. Returns whether this frees a key with rows that were not read.
    pub(super) fn release(&mut self, number: i64) -> bool {
        let Some(key) = self.rows.remove(&number).expect("an answered row is in the queue") else {
            return false;
        };
        let active = self.keys.get_mut(&key).expect("the key of an answered row is active");
        active.rows -= 1;
        if active.rows > 0 {
            return false;
        }

        assert!(active.followers.is_empty(), "a follower has an earlier row that is ready or in flight");
        self.keys.remove(&key).is_some_and(|active| active.has_more)
    }
}
