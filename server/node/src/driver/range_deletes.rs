//! Queue of writes that remove ranges of keys, while these keys are counted.
//!
//! Only the applier can count the keys of a range, and that may take several rounds. Later writes of the same
//! connection wait in the meantime, so that all writes enter the log in the order in which they arrived.

use super::RaftDriver;
use crate::io::Now;
use crate::messages::{IncomingWrite, RequestToCheck, ToApplier};
use crate::request::{Refusal, SINGLE_CALLS, WriteRequest};
use oarlock_proto::internal::peer::{RemovalAhead, envelope::Body};
use oarlock_state::machine::range_delete::RangeDeleteCheck;
use oarlock_types::command::KeyRange;
use oarlock_types::{Gate, Rejection};
use std::collections::{BTreeMap, VecDeque};

/// Size of the state in bytes below which keys need not be counted: such a state has fewer keys than one write may
/// remove.
const STATE_BYTES: u64 = 4 << 20;

/// Writes that wait behind a write whose keys are being counted, by connection.
#[derive(Debug, Default)]
pub(super) struct RangeDeleteQueue {
    behind: BTreeMap<u64, VecDeque<IncomingWrite>>,
    /// Number of these writes, including those whose keys are being counted.
    len: usize,
    bytes: usize,
}

impl RangeDeleteQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn add(&mut self, write: &IncomingWrite) {
        (self.len, self.bytes) = (self.len + 1, self.bytes + write.bytes);
    }

    fn remove(&mut self, write: &IncomingWrite) {
        (self.len, self.bytes) = (self.len - 1, self.bytes - write.bytes);
    }
}

/// Returns true for a write with a request id or an idempotency key. The keys that it removes are not counted here. If
/// the write is a repetition, it must get the outcome of its first execution, whatever the range contains now. Only the
/// replicated state can tell. It also rejects a write that removes too many keys.
fn has_idempotent_name(write: &WriteRequest) -> bool {
    write.request.is_some() || write.idempotency.is_some()
}

impl RaftDriver {
    /// Admits a write to the queue for the log, or first has the keys counted that the write removes.
    pub(super) fn admit_write(&mut self, now: Now, write: IncomingWrite) -> Result<(), Refusal> {
        let conn = write.origin.conn;
        let must_wait = self.range_deletes.behind.contains_key(&conn);
        let is_weighed = self.state_bytes >= STATE_BYTES
            && !has_idempotent_name(&write.write)
            && RangeDeleteCheck::of(&write.write.command).is_some();
        if !must_wait && !is_weighed {
            return self.queue_write(now, write);
        }
        self.check_queue(&write.write.command, write.bytes)?;
        self.range_deletes.add(&write);
        if must_wait {
            self.range_deletes.behind.entry(conn).or_default().push_back(write);
            return Ok(());
        }
        // Single calls share a connection, but are independent of each other.
        if conn != SINGLE_CALLS {
            self.range_deletes.behind.insert(conn, VecDeque::new());
        }
        self.to_applier.push(ToApplier::Check(RequestToCheck::RangeDelete(Box::new(write))));
        Ok(())
    }

    /// Lets the other members scan a range while this one does.
    pub(super) fn announce_removal(&mut self, range: KeyRange) {
        let KeyRange::Span { start, end } = range else { return };
        for member in self.connected_with(Gate::MemberChecks) {
            let removal = RemovalAhead { start: start.clone(), end: end.clone() };
            self.outgoing.push((member, Body::RemovalAhead(removal)));
        }
    }

    /// Continues with a write whose keys were counted, and with the writes that waited behind it.
    pub(super) fn range_counted(&mut self, now: Now, write: IncomingWrite, result: Result<(), Rejection>) {
        self.range_deletes.remove(&write);
        let origin = write.origin;
        let later = self.range_deletes.behind.remove(&origin.conn).unwrap_or_default();
        let admitted = result.map_err(Refusal::Rejected).and_then(|()| self.queue_write(now, write));
        let mut answers = vec![(origin, admitted)];
        for write in later {
            self.range_deletes.remove(&write);
            let origin = write.origin;
            answers.push((origin, self.admit_write(now, write)));
        }
        for (origin, admitted) in answers {
            if let Err(refusal) = admitted {
                self.to_applier.push(ToApplier::Reply { origin, result: Err(refusal) });
            }
        }
    }
}
