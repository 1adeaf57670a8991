//! Credit and watches of each connection.
//!
//! Sent data stays in memory until the client has read it. Each connection has its own credit for this. While the
//! ledger has many unsent responses, a connection may use only a little of its credit, so that a thousand clients that
//! stop reading do not use a thousand times as much memory.

use super::WatchId;
use super::subscription::Subscription;
use crate::core::client_room::ClientRoom;
use std::collections::{BTreeMap, VecDeque};

/// Number of unread bytes that each connection may always have, however much others have. Too low:
/// watches of clients that read promptly fall behind. Too high: many clients that stop reading use much memory.
const MIN_SHARE_BYTES: i64 = 16 << 10;

/// The connections that have watches.
#[derive(Debug)]
pub struct WatchConnections {
    open: BTreeMap<u64, WatchConnection>,
    first_credit: i64,
    /// Bytes of unsent responses in the ledger from which on each connection may only have its minimum share.
    buffer_bytes: usize,
}

/// A connection with watches.
#[derive(Debug, Default)]
pub struct WatchConnection {
    /// Number of bytes that may be sent. A single frame may make it negative.
    credit: i64,
    watches: BTreeMap<u64, WatchId>,
    /// Watches that wait for credit. All of them are behind or resyncing.
    parked: VecDeque<WatchId>,
}

impl WatchConnection {
    /// Bytes that were sent but not yet read by the client.
    fn unread(&self, first_credit: i64) -> i64 {
        first_credit.saturating_sub(self.credit).max(0)
    }
}

impl WatchConnections {
    /// Creates an empty set. Each new connection starts with `first_credit` bytes, and may use them while the ledger
    /// has fewer than `buffer_bytes` of unsent responses.
    pub fn new(first_credit: usize, buffer_bytes: usize) -> Self {
        Self { open: BTreeMap::new(), first_credit: clamp(first_credit), buffer_bytes }
    }

    fn entry(&mut self, conn: u64) -> &mut WatchConnection {
        let credit = self.first_credit;
        self.open.entry(conn).or_insert_with(|| WatchConnection { credit, ..WatchConnection::default() })
    }

    /// Registers a watch under the client's tag. Returns false if the tag is in use.
    pub fn add(&mut self, conn: u64, tag: u64, watch: WatchId) -> bool {
        let watches = &mut self.entry(conn).watches;
        if watches.contains_key(&tag) {
            return false;
        }
        watches.insert(tag, watch);
        true
    }

    /// The watch with this tag.
    pub fn find(&self, conn: u64, tag: u64) -> Option<WatchId> {
        self.open.get(&conn)?.watches.get(&tag).copied()
    }

    /// Removes a watch.
    pub fn remove(&mut self, conn: u64, tag: u64) {
        if let Some(connection) = self.open.get_mut(&conn) {
            connection.watches.remove(&tag);
        }
    }

    /// The watches of a connection.
    pub fn watches(&self, conn: u64) -> Vec<WatchId> {
        self.watches_of(conn).copied().collect()
    }

    /// The watches of a connection, as an iterator.
    pub fn watches_of(&self, conn: u64) -> impl Iterator<Item = &WatchId> {
        self.open.get(&conn).into_iter().flat_map(|found| found.watches.values())
    }

    /// Removes a connection, and returns its watches.
    pub fn close(&mut self, conn: u64) -> Vec<WatchId> {
        let Some(closed) = self.open.remove(&conn) else { return Vec::new() };
        closed.watches.into_values().collect()
    }

    /// Returns whether data may be sent to the connection. It needs credit, and either the connection itself or all
    /// of them together must have few unread bytes. So clients that stop reading do not delay those that read.
    pub fn may_send(&self, conn: u64, room: &dyn ClientRoom) -> bool {
        self.open.get(&conn).is_some_and(|connection| {
            let is_little = connection.unread(self.first_credit) < MIN_SHARE_BYTES;
            let is_below_cap = || room.response_bytes() < self.buffer_bytes.min(room.response_bytes_max());
            connection.credit > 0 && (is_little || is_below_cap())
        })
    }

    /// Uses up credit.
    pub fn spend(&mut self, conn: u64, bytes: usize) {
        self.change(conn, -clamp(bytes));
    }

    /// Adds credit. Returns the parked watches once half of the first credit is available: with less, most of a page
    /// would be read in vain.
    pub fn grant(&mut self, conn: u64, bytes: usize, room: &dyn ClientRoom) -> VecDeque<WatchId> {
        self.change(conn, clamp(bytes));
        let goes_on = self.may_send(conn, room);
        match self.open.get_mut(&conn) {
            Some(connection) if goes_on && connection.credit >= self.first_credit / 2 => {
                std::mem::take(&mut connection.parked)
            }
            // Without a watch there is no entry yet. The first watch starts with the full first credit.
            Some(_) | None => VecDeque::new(),
        }
    }

    fn change(&mut self, conn: u64, by: i64) {
        let Some(connection) = self.open.get_mut(&conn) else { return };
        connection.credit = connection.credit.saturating_add(by);
    }

    /// Parks a watch until its connection has credit. Grants of locks and shards then go first.
    pub fn park(&mut self, id: WatchId, watch: &Subscription) {
        let Some(connection) = self.open.get_mut(&watch.origin.conn) else { return };
        if watch.carries_grants() {
            connection.parked.push_front(id);
        } else {
            connection.parked.push_back(id);
        }
    }
}

fn clamp(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
