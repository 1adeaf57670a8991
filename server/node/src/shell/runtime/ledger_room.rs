//! Answers the core's questions about its clients from the ledger.

use crate::core::client_room::ClientRoom;
use crate::core::request::Origin;
use crate::shell::handle::ReplySink;
use foldhash::fast::RandomState;
use oarlock_base::ledger::{
    Charge, ClientAccount, Ledger, MemoryUse, SMALL_RESPONSE_BYTES, STALL_CHECK_EVERY,
};
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

/// The ledger, with the account of each connection. Only the core's thread uses it.
pub(super) struct LedgerRoom {
    pub(super) ledger: Arc<Ledger>,
    state: Mutex<LedgerRoomState>,
}

#[derive(Default)]
struct LedgerRoomState {
    connections: HashMap<u64, ChargedConnection, RandomState>,
    /// Charges for the replies and frames of this round.
    reserved: Vec<Charge>,
    has_refused: bool,
}

struct ChargedConnection {
    sink: Arc<dyn ReplySink>,
    account: ClientAccount,
    standing: Charge,
}

impl LedgerRoom {
    pub(super) fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { ledger: Ledger::new(bytes), state: Mutex::default() })
    }

    pub(super) fn open(&self, conn: u64, sink: Arc<dyn ReplySink>, account: ClientAccount) {
        let standing = account.charge(MemoryUse::Standing, 0);
        self.lock().connections.insert(conn, ChargedConnection { sink, account, standing });
    }

    pub(super) fn close(&self, conn: u64) {
        self.lock().connections.remove(&conn);
    }

    /// Ends the reservations of a round, whose outputs the sinks have charged. Returns true if one was refused.
    pub(super) fn end_round(&self) -> bool {
        let mut state = self.lock();
        state.reserved.clear();
        std::mem::take(&mut state.has_refused)
    }

    fn lock(&self) -> MutexGuard<'_, LedgerRoomState> {
        self.state.lock().expect("no code panics while it holds the connections")
    }
}

impl ClientRoom for LedgerRoom {
    fn reserve_response(&self, origin: Origin, bytes: usize) -> bool {
        if bytes <= SMALL_RESPONSE_BYTES && self.ledger.is_relaxed() {
            return true;
        }

        let mut state = self.lock();
        let Some(connection) = state.connections.get(&origin.conn) else { return true };
        if bytes > SMALL_RESPONSE_BYTES && connection.sink.is_full() {
            state.has_refused = true;
            return false;
        }

        let of_call = connection.sink.account(origin.tag);
        let charge = of_call.as_ref().unwrap_or(&connection.account).try_charge(MemoryUse::Responses, bytes);
        let has_room = charge.is_some();
        state.reserved.extend(charge);
        state.has_refused |= !has_room;
        has_room
    }

    fn hold_response(&self, origin: Origin, bytes: usize) -> Option<Charge> {
        let mut state = self.lock();
        let connection = state.connections.get(&origin.conn);
        let charge =
            connection.and_then(|connection| connection.account.try_charge(MemoryUse::Responses, bytes));
        state.has_refused |= charge.is_none();
        charge
    }

    fn response_bytes(&self) -> usize {
        self.ledger.used(MemoryUse::Responses)
    }

    fn response_bytes_max(&self) -> usize {
        self.ledger.response_bytes_max()
    }

    fn reserve_standing(&self, conn: u64, bytes: usize) -> bool {
        let mut state = self.lock();
        let Some(connection) = state.connections.get_mut(&conn) else { return true };
        let has_room = connection.account.has_room_for_stream(bytes);
        if has_room {
            connection.standing.add(bytes);
        }
        has_room
    }

    fn release_standing(&self, conn: u64, bytes: usize) {
        if let Some(connection) = self.lock().connections.get_mut(&conn) {
            connection.standing.release(bytes);
        }
    }

    fn is_cancelled(&self, origin: Origin) -> bool {
        self.lock()
            .connections
            .get(&origin.conn)
            .is_none_or(|connection| connection.sink.is_cancelled(origin.tag))
    }
}

impl fmt::Debug for LedgerRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LedgerRoom").finish_non_exhaustive()
    }
}

/// Closes the sockets of clients that do not read while others wait, until its task ends.
pub(super) async fn close_stalled(ledger: Arc<Ledger>) {
    loop {
        tokio::time::sleep(STALL_CHECK_EVERY).await;
        ledger.close_stalled();
    }
}
