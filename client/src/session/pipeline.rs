//! Operations of a session that have no response yet.

use super::task::QueuedOperation;
use crate::error::{Error, Result};
use crate::hedging::requests::KvRequest;
use oarlock_proto::v1::{self, client_op::Op, server_item::Item};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

/// Bit that is set in the ids of operations without a sequence number. Only writes that must happen exactly once have
/// one. All ids are below 2^60.
const NOT_A_WRITE: u64 = 1 << 59;
/// Id of a read whose response no caller waits for.
pub(super) const PROBE_ID: u64 = NOT_A_WRITE;
/// Maximum number of operations without a response. Beyond it, callers wait.
const UNANSWERED_MAX: usize = 2048;
/// Maximum distance from the oldest write without a response to the newest one: well within the servers' window.
const SEQUENCES_MAX: u64 = 3072;
/// Maximum number of operations in one frame.
const FRAME_OPS_MAX: usize = 512;
/// Maximum size of one frame in bytes, unless a single operation is larger. Servers accept several times as many.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// Operations of a session without a response, in the order in which they were submitted.
///
/// Invariant: the ids of writes are the session's sequence numbers, in that order.
pub(super) struct Pipeline {
    waiting: BTreeMap<u64, UnansweredOp>,
    /// Turns and ids of operations that a server has refused temporarily. They are sent again.
    refused: BTreeSet<(u64, u64)>,
    next_sequence: u64,
    next_read: u64,
    /// Position of the next operation in the order of submission. A new stream keeps that order.
    next_turn: u64,
}

struct UnansweredOp {
    turn: u64,
    op: v1::ClientOp,
    /// True if an earlier attempt may have been executed.
    maybe_executed: bool,
    reply: oneshot::Sender<Result<Item>>,
}

impl Pipeline {
    pub(super) fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            refused: BTreeSet::new(),
            next_sequence: 1,
            next_read: NOT_A_WRITE | 1,
            next_turn: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the number of operations that may be added now. Zero while refused operations wait to be sent again,
    /// because new ones would overtake them.
    pub(super) fn free_slots(&self) -> usize {
        if !self.refused.is_empty() {
            return 0;
        }
        let sequences = SEQUENCES_MAX.saturating_sub(self.next_sequence - 1 - self.acked_up_to());
        let unanswered = UNANSWERED_MAX.saturating_sub(self.waiting.len());
        unanswered.min(FRAME_OPS_MAX).min(usize::try_from(sequences).unwrap_or(usize::MAX))
    }

    /// Adds an operation and returns its message.
    pub(super) fn add(&mut self, operation: QueuedOperation) -> v1::ClientOp {
        let QueuedOperation { op, guards, exactly_once, reply } = operation;
        let counter = if exactly_once { &mut self.next_sequence } else { &mut self.next_read };
        let id = *counter;
        *counter += 1;
        let op = v1::ClientOp { id, guards, op: Some(op), exactly_once };
        let waiting = UnansweredOp { turn: self.next_turn, op: op.clone(), maybe_executed: false, reply };
        self.waiting.insert(id, waiting);
        self.next_turn += 1;
        op
    }

    /// Returns all operations without a response in the order of submission, to send them over a new stream.
    pub(super) fn take_unanswered(&mut self) -> Vec<v1::ClientOp> {
        self.refused.clear();
        self.waiting.retain(|_, waiting| waiting.op.exactly_once || !waiting.reply.is_closed());
        let mut waiting: Vec<&mut UnansweredOp> = self.waiting.values_mut().collect();
        waiting.sort_by_key(|waiting| waiting.turn);
        waiting
            .into_iter()
            .map(|waiting| {
                // If there was a response on the old stream, it was lost.
                waiting.maybe_executed = true;
                waiting.op.clone()
            })
            .collect()
    }

    /// Returns the refused operations in the order of submission, to send them again. Drops those whose caller has
    /// given up, if they certainly did not happen.
    pub(super) fn take_refused(&mut self) -> Vec<v1::ClientOp> {
        let refused = std::mem::take(&mut self.refused);
        let mut again = Vec::with_capacity(refused.len());
        for (_, id) in refused {
            let Some(waiting) = self.waiting.get(&id) else { continue };
            if waiting.reply.is_closed() && !waiting.maybe_executed {
                self.waiting.remove(&id);
            } else {
                again.push(waiting.op.clone());
            }
        }
        again
    }

    /// Returns whether refused operations wait to be sent again.
    pub(super) fn has_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Returns whether a write without a response could lose its results if it were sent again.
    pub(super) fn may_lose_results(&self) -> bool {
        self.waiting.values().any(|waiting| match &waiting.op.op {
            Some(Op::Put(put)) => put.may_lose_results(),
            Some(Op::Delete(delete)) => delete.may_lose_results(),
            Some(Op::Txn(txn)) => txn.may_lose_results(),
            Some(Op::Pool(pool)) => matches!(pool.op, Some(v1::pool_op::Op::Join(_))),
            // After the session has ended, it cannot attach to another member and get the responses there.
            Some(Op::CloseSession(_)) => true,
            _ => false,
        })
    }

    /// Returns whether an id is the sequence number of a write without a response.
    pub(super) fn is_write(&self, id: u64) -> bool {
        id & NOT_A_WRITE == 0 && self.waiting.contains_key(&id)
    }

    /// Returns the sequence number up to which all writes have a response.
    pub(super) fn acked_up_to(&self) -> u64 {
        let oldest = self.waiting.keys().next().filter(|id| **id & NOT_A_WRITE == 0);
        oldest.copied().unwrap_or(self.next_sequence) - 1
    }

    /// Passes a response to the waiting caller, or keeps the operation to send it again.
    pub(super) fn take_response(&mut self, item: v1::ServerItem) {
        let answer = match item.item {
            Some(Item::Error(error)) => Err(Error::from_wire(error)),
            Some(other) => Ok(other),
            None => return, // Response of a later release.
        };
        let Some(waiting) = self.waiting.get_mut(&item.id) else { return };
        if let Err(error) = &answer {
            let lost = matches!(error, Error::Unknown { .. });
            waiting.maybe_executed |= lost;
            if error.is_passing() && (!lost || may_repeat(&waiting.op)) {
                self.refused.insert((waiting.turn, item.id));
                return;
            }
        }
        let Some(waiting) = self.waiting.remove(&item.id) else { return };
        let answer = match answer {
            // Both kinds of errors are returned without reading the log, and only the log shows whether the first
            // attempt was executed.
            Err(Error::NotProposed { message, .. } | Error::Invalid { message })
                if waiting.maybe_executed && waiting.op.exactly_once =>
            {
                Err(in_doubt(&message))
            }
            answer => answer,
        };
        // Fails if the caller has given up.
        let _ = waiting.reply.send(answer);
    }

    /// Keeps an operation that was refused for lack of a valid token, to send it again after a login.
    pub(super) fn keep_for_login(&mut self, id: u64) {
        if let Some(waiting) = self.waiting.get(&id) {
            self.refused.insert((waiting.turn, id));
        }
    }

    /// Fails the refused operations, because the cluster does not accept this client's credentials.
    pub(super) fn fail_refused(&mut self, error: &Error) {
        for (_, id) in std::mem::take(&mut self.refused) {
            if let Some(waiting) = self.waiting.remove(&id) {
                let error = match waiting.maybe_executed && waiting.op.exactly_once {
                    true => in_doubt(&error.to_string()),
                    false => error.clone(),
                };
                let _ = waiting.reply.send(Err(error));
            }
        }
    }

    /// Fails all operations, because the session is lost.
    pub(super) fn fail_all(&mut self, error: &Error) {
        self.refused.clear();
        for (_, waiting) in std::mem::take(&mut self.waiting) {
            let _ = waiting.reply.send(Err(error.clone()));
        }
    }

    /// Splits operations into frames of limited size.
    pub(super) fn frames(&self, ops: Vec<v1::ClientOp>) -> Vec<v1::ClientFrame> {
        let mut frames: Vec<v1::ClientFrame> = Vec::new();
        let mut bytes = 0;
        for op in ops {
            let size = op.encoded_len();
            match frames.last_mut() {
                Some(frame) if bytes + size <= FRAME_BYTES_MAX && frame.ops.len() < FRAME_OPS_MAX => {
                    bytes += size;
                    frame.ops.push(op);
                }
                _ => {
                    bytes = size;
                    let acked_up_to = self.acked_up_to();
                    frames.push(v1::ClientFrame { ops: vec![op], acked_up_to, ..Default::default() });
                }
            }
        }
        frames
    }
}

/// Returns the error for a refused operation that an earlier attempt may have executed.
fn in_doubt(refusal: &str) -> Error {
    Error::Unknown { message: format!("{refusal}; an earlier attempt may have happened") }
}

/// Returns whether an operation can be repeated after a lost response without having a second effect.
fn may_repeat(op: &v1::ClientOp) -> bool {
    op.exactly_once
        || matches!(
            op.op,
            Some(
                Op::Range(_)
                    | Op::CheckToken(_)
                    | Op::GetOutcome(_)
                    | Op::ObjectQuery(_)
                    | Op::PoolQuery(_)
                    | Op::Ping(_)
                    | Op::CloseSession(_)
            )
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    type Answer = oneshot::Receiver<Result<Item>>;

    fn operation(exactly_once: bool) -> (QueuedOperation, Answer) {
        let (reply, answer) = oneshot::channel();
        (QueuedOperation { op: Op::Ping(true), guards: Vec::new(), exactly_once, reply }, answer)
    }

    fn add(pipeline: &mut Pipeline, exactly_once: bool) -> (u64, Answer) {
        let (operation, answer) = operation(exactly_once);
        (pipeline.add(operation).id, answer)
    }

    fn done(id: u64) -> v1::ServerItem {
        v1::ServerItem { id, item: Some(Item::Done(v1::Header::default())) }
    }

    fn error(id: u64, certainty: v1::Certainty, code: v1::ErrorCode) -> v1::ServerItem {
        let error = v1::Error { certainty: certainty.into(), code: code.into(), ..Default::default() };
        v1::ServerItem { id, item: Some(Item::Error(error)) }
    }

    fn ids(ops: &[v1::ClientOp]) -> Vec<u64> {
        ops.iter().map(|op| op.id).collect()
    }

    #[test]
    fn acknowledgements_stop_before_the_oldest_unanswered_write() {
        let mut pipeline = Pipeline::new();
        let answers = [true, false, true, true].map(|exactly_once| add(&mut pipeline, exactly_once));
        assert_eq!(pipeline.acked_up_to(), 0);
        pipeline.take_response(done(2));
        assert_eq!(pipeline.acked_up_to(), 0, "write 1 is still on its way");
        pipeline.take_response(done(1));
        assert_eq!(pipeline.acked_up_to(), 2);
        pipeline.take_response(done(3));
        assert_eq!(pipeline.acked_up_to(), 3, "a waiting read holds nothing back");
        drop(answers);
    }

    #[test]
    fn refused_operations_are_repeated_in_order_before_new_ones() {
        let mut pipeline = Pipeline::new();
        let (first, _one) = add(&mut pipeline, true);
        let (second, _two) = add(&mut pipeline, false);
        let (third, _three) = add(&mut pipeline, true);
        for id in [third, first] {
            pipeline.take_response(error(id, v1::Certainty::NotProposed, v1::ErrorCode::NoLeader));
        }
        assert_eq!(pipeline.free_slots(), 0);
        assert_eq!(ids(&pipeline.take_refused()), [first, third]);
        assert!(pipeline.free_slots() > 0);
        assert_eq!(ids(&pipeline.take_unanswered()), [first, second, third]);
    }

    #[test]
    fn operations_of_callers_that_gave_up_are_not_repeated() {
        let mut pipeline = Pipeline::new();
        let (certain, answer) = add(&mut pipeline, true);
        let (unknown, other) = add(&mut pipeline, true);
        drop((answer, other));
        pipeline.take_response(error(certain, v1::Certainty::NotProposed, v1::ErrorCode::Busy));
        pipeline.take_response(error(unknown, v1::Certainty::Unknown, v1::ErrorCode::TimedOut));
        assert_eq!(
            ids(&pipeline.take_refused()),
            [unknown],
            "an outcome is still owed to whoever asks for it"
        );
    }

    #[test]
    fn a_refusal_after_a_lost_answer_is_not_certain() {
        let mut pipeline = Pipeline::new();
        let (id, mut answer) = add(&mut pipeline, true);
        pipeline.take_unanswered();
        pipeline.take_response(error(id, v1::Certainty::NotProposed, v1::ErrorCode::NoSpace));
        assert!(matches!(answer.try_recv(), Ok(Err(Error::Unknown { .. }))));
        let (id, mut answer) = add(&mut pipeline, true);
        pipeline.take_unanswered();
        pipeline.take_response(error(id, v1::Certainty::NotProposed, v1::ErrorCode::PermissionDenied));
        assert!(
            matches!(answer.try_recv(), Ok(Err(Error::Unknown { .. }))),
            "it may have been allowed before"
        );
        let (id, mut answer) = add(&mut pipeline, true);
        pipeline.take_response(error(id, v1::Certainty::NotProposed, v1::ErrorCode::NoSpace));
        assert!(matches!(answer.try_recv(), Ok(Err(Error::NotProposed { .. }))));
    }

    #[test]
    fn responses_out_of_order_never_exceed_the_servers_window() {
        let mut pipeline = Pipeline::new();
        let (_oldest, _answer) = add(&mut pipeline, true);
        let mut sent = 1;
        while pipeline.free_slots() > 0 {
            let (id, _answer) = add(&mut pipeline, true);
            pipeline.take_response(done(id));
            sent += 1;
        }
        assert_eq!(sent, SEQUENCES_MAX);
    }

    #[test]
    fn frames_are_bounded_and_keep_the_order() {
        let pipeline = Pipeline::new();
        let large = |id| {
            let request = v1::PutRequest { value: vec![0; 400 * 1024].into(), ..Default::default() };
            v1::ClientOp { id, op: Some(Op::Put(request)), ..Default::default() }
        };
        let frames = pipeline.frames((1..=5).map(large).collect());
        let sizes: Vec<usize> = frames.iter().map(|frame| frame.ops.len()).collect();
        assert_eq!(sizes, [2, 2, 1]);
        let small = (0..600).map(|id| v1::ClientOp { id, op: Some(Op::Ping(true)), ..Default::default() });
        assert_eq!(pipeline.frames(small.collect()).len(), 2);
    }
}
