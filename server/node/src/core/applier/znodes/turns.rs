//! Turns of the reads of znodes, which bound the work of a round and the memory of replies.
//!
//! A read is *parked*, without its data and its watch, if its reply finds no room, or the round has copied enough.
//! The later reads of its connection wait behind it. Only one read at a time may collect a large reply.

use super::reads::{ReadContext, ZnodeReading};
use super::{ACTIVE_READS_MAX, ZnodeClients, answer, not_attached};
use crate::core::request::{Origin, Refusal, RequestResult};
use crate::core::watch::MachineReader;
use crate::core::watch::hub::AddressedFrame;
use crate::storage::table_damage::catch_damage;
use std::collections::VecDeque;

/// Divisor for the part of a round's records that one read may use, and that the long reads get together.
const TURN_DIVISOR: usize = 4;
/// Bytes of replies after which a round reads no more large values.
const ROUND_BYTES: usize = 4 << 20;
/// Bytes that each long read may hold between its turns.
const HELD_BYTES_MAX: usize = 256 << 10;
/// Size up to which the reply to a new read may take room that parked reads wait for.
const OVERTAKING_BYTES_MAX: usize = 64 << 10;

/// Order in which the connections' parked reads continue.
#[derive(Debug, Default)]
pub(super) struct ParkedZnodeReads {
    /// Connections with parked reads.
    connections: VecDeque<u64>,
    /// Number of those that have had no turn in this round.
    unvisited: usize,
    /// Connections whose read needs more than [`HELD_BYTES_MAX`]. Only the first one continues.
    large: VecDeque<u64>,
    /// True if this round has done something that a parked read may have waited for.
    has_progressed: bool,
    /// Bytes that the reads of this round have copied.
    copied_bytes: usize,
}

impl ParkedZnodeReads {
    /// Ends a connection's wait or turn for a large reply.
    pub(super) fn leave_large(&mut self, conn: u64) {
        self.has_progressed |= self.large.front() == Some(&conn);
        self.large.retain(|other| *other != conn);
    }
}

/// Result of a read's turn.
#[expect(clippy::large_enum_variant, reason = "nearly all turns end with a result")]
enum ZnodeTurn {
    Done(RequestResult),
    Unfinished,
    Parked,
}

impl ZnodeClients {
    /// Gives a new read its first turn, unless earlier ones of its connection are parked.
    pub(super) fn begin_read(
        &mut self,
        state: MachineReader<'_>,
        origin: Origin,
        mut reading: ZnodeReading,
        out: &mut Vec<AddressedFrame>,
    ) -> Option<RequestResult> {
        let mut turn_bytes_max = usize::MAX;
        if !self.parked.connections.is_empty() {
            if self.clients.get(&origin.conn).is_some_and(|client| !client.parked.is_empty()) {
                self.park(origin, reading);
                return None;
            }
            turn_bytes_max = OVERTAKING_BYTES_MAX;
        }

        match self.take_turn(state, origin, &mut reading, turn_bytes_max, out) {
            ZnodeTurn::Done(result) => return Some(result),
            ZnodeTurn::Unfinished => self.queue_long(origin, reading),
            ZnodeTurn::Parked => self.park(origin, reading),
        }
        None
    }

    /// Continues parked and long reads until one is complete, or this round has done enough. Its reply must be sent
    /// before anything else is done.
    pub(in crate::core::applier) fn continue_read(
        &mut self,
        state: MachineReader<'_>,
        out: &mut Vec<AddressedFrame>,
    ) -> Option<(Origin, RequestResult)> {
        while self.parked.unvisited > 0 && self.parked.copied_bytes < ROUND_BYTES {
            self.parked.unvisited -= 1;
            if let Some(done) = self.continue_parked(state, out) {
                return Some(done);
            }
        }

        // Restoring a watch takes several times as long as reading a record, and writes need many rounds.
        self.records_left = self.records_left.min(self.round_records.div_ceil(TURN_DIVISOR));
        while self.records_left > 0 {
            let (origin, mut reading) = self.long_reads.pop_front()?;
            match self.take_turn(state, origin, &mut reading, usize::MAX, out) {
                ZnodeTurn::Done(result) => return Some((origin, result)),
                ZnodeTurn::Unfinished => {
                    self.long_reads
                        .insert(self.long_reads.len().min(ACTIVE_READS_MAX - 1), (origin, reading));
                }
                ZnodeTurn::Parked => self.park(origin, reading),
            }
        }
        None
    }

    /// Gives the first parked read of the next connection a turn.
    fn continue_parked(
        &mut self,
        state: MachineReader<'_>,
        out: &mut Vec<AddressedFrame>,
    ) -> Option<(Origin, RequestResult)> {
        let conn = self.parked.connections.pop_front()?;
        let mut reads = std::mem::take(&mut self.clients.get_mut(&conn)?.parked);
        let (origin, mut reading) = reads.pop_front()?;

        let is_its_turn = !reading.is_large || self.parked.large.front() == Some(&conn);
        let turn = if !is_its_turn {
            ZnodeTurn::Parked
        } else if reading.reserve(&*self.room, origin) {
            self.parked.has_progressed = true;
            self.take_turn(state, origin, &mut reading, usize::MAX, out)
        } else {
            // A client that does not read must not hold up the large reads of others.
            self.end_large(conn, &mut reading);
            ZnodeTurn::Parked
        };

        let mut done = None;
        match turn {
            ZnodeTurn::Done(result) => done = Some((origin, result)),
            ZnodeTurn::Unfinished => self.queue_long(origin, reading),
            ZnodeTurn::Parked => reads.push_front((origin, reading)),
        }
        if !reads.is_empty()
            && let Some(client) = self.clients.get_mut(&conn)
        {
            client.parked = reads;
            self.parked.connections.push_back(conn);
        }
        done
    }

    /// Advances a read. A reply above `turn_bytes_max` is parked even if there is room.
    fn take_turn(
        &mut self,
        state: MachineReader<'_>,
        origin: Origin,
        reading: &mut ZnodeReading,
        turn_bytes_max: usize,
        out: &mut Vec<AddressedFrame>,
    ) -> ZnodeTurn {
        let conn = origin.conn;
        let Some(client) = self.clients.get_mut(&conn) else { return ZnodeTurn::Done(Err(not_attached())) };
        // A read of a small value goes on, or it would wait for a turn of each connection with large ones.
        if self.parked.copied_bytes >= ROUND_BYTES
            && catch_damage(|| reading.copies_much_at_once(state, client)).unwrap_or(true)
        {
            return ZnodeTurn::Parked;
        }

        let watches_before = self.table.len();
        let budget = self.records_left.min(self.round_records.div_ceil(TURN_DIVISOR));
        let mut context = ReadContext {
            state,
            origin,
            client,
            table: &mut self.table,
            children_cache: &mut self.children_cache,
            room: &*self.room,
            reserved_bytes: std::mem::take(&mut reading.reserved_bytes),
            turn_bytes_max,
            reply_bytes: None,
            budget,
            out,
        };
        let result = catch_damage(|| reading.advance(&mut context));
        let result = result.unwrap_or_else(|_| Err(Refusal::damaged_table())).transpose();
        let reply_bytes = context.reply_bytes;
        self.records_left -= budget - context.budget;
        self.parked.copied_bytes += reply_bytes.unwrap_or(0);
        if self.table.len() != watches_before {
            self.charge_or_cancel(conn, out);
        }

        if let Some(result) = result {
            self.end_large(conn, reading);
            return ZnodeTurn::Done(result.map(|reply| answer(state.machine, reply)));
        }
        if let Some(bytes) = reply_bytes {
            // The reply was complete, and has found no room.
            self.end_large(conn, reading);
            reading.needed_bytes = bytes;
            reading.drop_data();
            return ZnodeTurn::Parked;
        }
        if !reading.is_large && reading.held_bytes() > HELD_BYTES_MAX {
            reading.is_large = true;
            self.parked.large.push_back(conn);
            if self.parked.large.len() > 1 {
                reading.drop_data();
                return ZnodeTurn::Parked;
            }
        }
        ZnodeTurn::Unfinished
    }

    fn end_large(&mut self, conn: u64, reading: &mut ZnodeReading) {
        if std::mem::take(&mut reading.is_large) {
            self.parked.leave_large(conn);
        }
    }

    fn queue_long(&mut self, origin: Origin, mut reading: ZnodeReading) {
        if self.long_reads.len() >= ACTIVE_READS_MAX {
            reading.drop_data();
        }
        self.long_reads.push_back((origin, reading));
    }

    fn park(&mut self, origin: Origin, reading: ZnodeReading) {
        let Some(client) = self.clients.get_mut(&origin.conn) else { return };
        if client.parked.is_empty() {
            self.parked.connections.push_back(origin.conn);
        }
        client.parked.push_back((origin, reading));
    }

    /// Lets reads do the work of a whole round again.
    pub(in crate::core::applier) fn renew_budget(&mut self) {
        self.records_left = self.round_records;
        self.parked.copied_bytes = 0;
        self.parked.unvisited = self.parked.connections.len();
    }

    /// Ends a round. Returns true if there is more to do at once.
    pub(in crate::core::applier) fn end_round(&mut self) -> bool {
        self.renew_budget();
        while let Some(conn) = self.notified.pop() {
            if let Some(client) = self.clients.get_mut(&conn) {
                client.event_bytes = 0;
                self.settle_memory(conn);
            }
        }

        let may_unpark =
            std::mem::take(&mut self.parked.has_progressed) && !self.parked.connections.is_empty();
        self.table.remove_closed(self.round_records) || !self.long_reads.is_empty() || may_unpark
    }
}
