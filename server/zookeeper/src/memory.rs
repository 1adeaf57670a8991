//! Charges for a connection's requests and output. Without room, the connection's socket is not read.

use crate::connection::ZooKeeperClientConnection;
use crate::response::LENGTH_BYTES;
use oarlock_base::ledger::{Charge, ClientAccount, MemoryUse};

/// Bytes that are read at once from a quiet connection.
const SMALL_READ_BYTES: usize = 512;
/// Bytes that are read at once from a busy connection.
const LARGE_READ_BYTES: usize = 16 << 10;
/// Factor by which small requests grow when they are decoded.
const DECODING_FACTOR: usize = 16;
/// Length above which a frame is charged before its rest is read.
const SMALL_FRAME_BYTES: usize = 2 << 10;
/// Open requests below which small frames are read without room, so that pings and releases get through.
const PREPAID_REQUESTS: usize = 8;
/// Bytes of events between two checks for room.
const EVENT_CHECK_BYTES: usize = 16 << 10;
/// Size from which requests or replies wait for a turn.
pub(crate) const BULK_BYTES: usize = 32 << 10;

/// Charges of a connection.
pub(crate) struct ZooKeeperCharges {
    account: ClientAccount,
    requests: Charge,
    output: Charge,
    /// Charge for the large frame that has arrived in part.
    pub(crate) frame: Option<Charge>,
    /// Memory of the output that is being sent.
    pub(crate) sending_bytes: usize,
    unchecked_event_bytes: usize,
    last_read_bytes: usize,
    /// Bytes that were received since the other tasks last had to run.
    bulk_bytes: usize,
}

impl ZooKeeperCharges {
    pub(crate) fn new(account: ClientAccount) -> Self {
        Self {
            requests: account.charge(MemoryUse::Requests, 0),
            output: account.unsent(0),
            account,
            frame: None,
            sending_bytes: 0,
            unchecked_event_bytes: 0,
            last_read_bytes: 0,
            bulk_bytes: 0,
        }
    }

    /// Adjusts the charges to what the connection holds.
    pub(crate) fn settle(&mut self, connection: &ZooKeeperClientConnection) {
        let output_bytes = self.sending_bytes + connection.output_capacity();
        for (charge, bytes) in
            [(&mut self.requests, connection.request_bytes()), (&mut self.output, output_bytes)]
        {
            if bytes > charge.bytes() {
                charge.add(bytes - charge.bytes());
            } else if bytes < charge.bytes() {
                charge.release(charge.bytes() - bytes);
            }
        }
    }

    /// Counts an event in the output. Events cannot wait, so the connection must end if this returns false. That
    /// happens only when the ledger is nearly full, and first to those that are furthest behind.
    pub(crate) fn keeps_event(&mut self, connection: &ZooKeeperClientConnection, bytes: usize) -> bool {
        self.unchecked_event_bytes += bytes;
        if self.unchecked_event_bytes < EVENT_CHECK_BYTES {
            return true;
        }
        self.unchecked_event_bytes = 0;
        self.settle(connection);
        self.account.has_room(MemoryUse::Responses, 0)
    }

    /// Takes the length of the frame that has arrived in part. Returns the charge that it lacks, in bytes.
    pub(crate) fn missing_for_frame(&mut self, incomplete: Option<usize>) -> Option<usize> {
        let needed =
            incomplete.filter(|length| *length > SMALL_FRAME_BYTES).map(|length| LENGTH_BYTES + length);
        self.frame.take_if(|charge| Some(charge.bytes()) != needed);
        if self.frame.is_some() { None } else { needed }
    }

    /// Returns the size of the received data if it must wait for a turn now. A large frame waits once, when it is whole.
    pub(crate) fn take_bulk_bytes(&mut self, buffered: usize) -> Option<usize> {
        let is_whole = self.frame.as_ref().is_none_or(|frame| buffered >= frame.bytes());
        (is_whole && self.bulk_bytes >= BULK_BYTES).then(|| std::mem::take(&mut self.bulk_bytes))
    }

    /// Returns the bytes that may be read beside `buffered` ones. Zero means that a reply must come first.
    pub(crate) fn read_limit(&self, connection: &ZooKeeperClientConnection, buffered: usize) -> usize {
        if let Some(frame) = &self.frame {
            return frame.bytes() - buffered;
        }
        let wanted = (4 * self.last_read_bytes).clamp(SMALL_READ_BYTES, LARGE_READ_BYTES);
        let prepaid = if connection.open_requests() < PREPAID_REQUESTS { SMALL_READ_BYTES } else { 0 };
        if wanted > prepaid && self.account.has_room(MemoryUse::Requests, DECODING_FACTOR * wanted) {
            wanted
        } else {
            prepaid
        }
    }

    /// Notes that the connection is quiet, so that its next read is short.
    pub(crate) fn note_idle(&mut self) {
        self.last_read_bytes = 0;
    }

    /// Notes the size of a read, which the next one follows. `buffered` includes its bytes.
    pub(crate) fn note_read(&mut self, bytes: usize, limit: usize, buffered: usize) {
        // After a short read, the socket is empty, and the other tasks run anyway.
        let unbroken_bytes = if bytes < limit { 0 } else { self.bulk_bytes + bytes };
        self.bulk_bytes = unbroken_bytes.max(buffered);

        // A large frame is usually followed by another. That needs a second read anyway, and the bytes of the first one
        // are copied into its buffer, so they should be few.
        let is_large = self.frame.as_ref().is_some_and(|frame| frame.bytes() > LARGE_READ_BYTES);
        self.last_read_bytes = if is_large { 0 } else { bytes };
    }
}
