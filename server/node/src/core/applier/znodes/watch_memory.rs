//! Standing memory for the watches of ZooKeeper's clients, and for their events until the round ends. The protocol can
//! refuse neither, so the largest holder loses its connection, and keeps its session.

use super::ZnodeClients;
use crate::core::request::Refusal;
use crate::core::watch::hub::AddressedFrame;
use crate::planted_bugs::planted;

/// Unit of reservations, in bytes. A connection's own charge covers less than one, so a lock's waiter needs none.
const UNIT_BYTES: usize = 2 << 10;
/// Factor by which another connection must be larger to lose. Equal ones would otherwise displace each other forever.
const LARGER_FACTOR: usize = 8;

impl ZnodeClients {
    /// Adjusts a connection's reservation to what it holds. Returns the bytes that it needs, if there is no room.
    pub(super) fn settle_memory(&mut self, conn: u64) -> Option<usize> {
        let client = self.clients.get_mut(&conn)?;
        let needed = (self.table.bytes_of(conn) + client.event_bytes) / UNIT_BYTES * UNIT_BYTES;
        if needed < client.reserved_bytes {
            self.room.release_standing(conn, client.reserved_bytes - needed);
        }
        if needed > client.reserved_bytes && !self.room.reserve_standing(conn, needed - client.reserved_bytes)
        {
            return Some(needed);
        }
        client.reserved_bytes = needed;
        None
    }

    /// Finds memory for what a connection holds. Without room, cancels a far larger connection, or else this one.
    pub(super) fn charge_or_cancel(&mut self, conn: u64, out: &mut Vec<AddressedFrame>) {
        let Some(needed) = self.settle_memory(conn) else { return };
        let holders = self.clients.iter().map(|(conn, client)| (client.reserved_bytes, *conn));
        if let Some((bytes, largest)) = holders.max()
            && bytes > LARGER_FACTOR * needed
            && !planted("newcomer_evicted")
        {
            self.cancel(largest, self.no_room(largest), out);
            if self.settle_memory(conn).is_none() {
                return;
            }
        }
        self.cancel(conn, self.no_room(conn), out);
    }

    fn no_room(&self, conn: u64) -> Refusal {
        let session = self.clients[&conn].session.get();
        let watches = self.table.connections().get(&conn).map_or(0, |paths| paths.len());
        let what = format!(
            "the memory for watches and their events is full, and its session {session:#x} has {watches} watches; \
             see --memory-limit-bytes"
        );
        Refusal::Invalid { what }
    }
}
