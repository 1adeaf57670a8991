//! Validates an operation of a session stream and converts it into a request for the node.

use super::convert::{Form, invalid, key, read, watch, write};
use super::tags::{ID_END, ReplyKind};
use super::{locks, pools};
use oarlock_node::core::request::{MemberRequest, WatchSpec, WriteRequest};
use oarlock_proto::v1::{self, client_op::Op};
use oarlock_types::command::KeyRange;
use oarlock_types::limits::VALUE_BYTES_MAX;
use oarlock_types::{Command, Query, RequestId, SessionId};
use prost::Message;

/// Size in bytes up to which a stream always accepts a transaction, even if the largest request is configured
/// smaller.
const TXN_BYTES: usize = 2 << 20;

/// An operation of a session stream after validation.
pub enum StreamRequest {
    /// A request for the node, and the kind of its reply.
    Node(ReplyKind, Box<MemberRequest>),
    /// Starts a watch with this id.
    Watch(u64, WatchSpec),
    /// Cancels the watch with this id.
    CancelWatch(u64),
    /// A ping, which is answered without the node.
    Ping,
}

/// The session of a stream and its acknowledged writes.
#[derive(Clone, Copy, Default)]
pub struct StreamCaller {
    /// The stream's session, if it has one.
    pub session: Option<SessionId>,
    /// Sequence up to which the client has the outcomes of all its writes.
    pub acked_up_to: u64,
}

/// Refuses a write that exceeds the largest request. Other operations are limited only by the size of a frame.
pub fn fits(op: &v1::ClientOp, request_bytes: usize) -> Form<()> {
    let (bytes, always) = match &op.op {
        Some(Op::Put(put)) => (put.value.len(), VALUE_BYTES_MAX),
        Some(Op::Txn(txn)) => (txn.encoded_len(), TXN_BYTES),
        _ => return Ok(()),
    };
    within(bytes, request_bytes.max(always))
}

/// Refuses a write of more than `most` bytes.
pub fn within(bytes: usize, most: usize) -> Form<()> {
    if bytes > most {
        let what = format!("the write has {bytes} bytes, and the limit is {most}; see --max-request-bytes");
        return Err(invalid(what));
    }
    Ok(())
}

/// Validates an operation and converts it.
pub fn stream_request(op: v1::ClientOp, caller: StreamCaller) -> Form<StreamRequest> {
    if op.id >= ID_END {
        return Err(invalid("the operation's id is 2^60 or above; count from 1"));
    }
    let Some(body) = op.op else {
        return Err(invalid("the operation is empty, or of a later version"));
    };
    let around = OperationContext { id: op.id, guards: op.guards, exactly_once: op.exactly_once, caller };
    match body {
        Op::Put(request) => around.write(ReplyKind::Put, write::put(request)?),
        Op::Delete(request) => around.write(ReplyKind::Delete, write::delete(request)?),
        Op::Txn(request) => around.txn(request),
        Op::Range(request) => {
            let ask = read::range(&request)?;
            around.read(range_kind(&ask), ask)
        }
        Op::CheckToken(request) => around.read(ReplyKind::CheckToken, read::check_token(request)?),
        Op::GetOutcome(request) => around.read(ReplyKind::GetOutcome, read::outcome(request)?),
        Op::Object(request) => around.write(ReplyKind::LockOp, locks::op::op(request)?),
        Op::ObjectQuery(request) => around.read(ReplyKind::SubjectQuery, locks::op::query(request)?),
        Op::Pool(request) => around.write(ReplyKind::PoolOp, pools::op::op(request)?),
        Op::PoolQuery(request) => around.read(ReplyKind::SubjectQuery, pools::op::query(request)?),
        Op::Watch(request) => {
            around.plain("watch")?;
            Ok(StreamRequest::Watch(watch_id(request.watch_id)?, watch::spec(request)?))
        }
        Op::CancelWatch(request) => {
            around.plain("cancel_watch")?;
            Ok(StreamRequest::CancelWatch(watch_id(request.watch_id)?))
        }
        Op::CloseSession(_) => around.close_session(),
        Op::Ping(_) => {
            around.plain("ping")?;
            Ok(StreamRequest::Ping)
        }
    }
}

/// Checks the id that a client chose for a watch.
pub fn watch_id(id: u64) -> Form<u64> {
    match id {
        1..ID_END => Ok(id),
        _ => Err(invalid("the watch_id is 0, or 2^60 or above; count from 1")),
    }
}

/// Returns the kind of reply for a range read: of a single key, or of several.
fn range_kind(ask: &MemberRequest) -> ReplyKind {
    match ask {
        MemberRequest::Read { query: Query::Range(query), .. } if matches!(query.range, KeyRange::Key(_)) => {
            ReplyKind::Point
        }
        _ => ReplyKind::Span,
    }
}

/// Fields of an operation besides its body.
struct OperationContext {
    id: u64,
    guards: Vec<v1::Guard>,
    exactly_once: bool,
    caller: StreamCaller,
}

impl OperationContext {
    fn write(self, kind: ReplyKind, mut write: WriteRequest) -> Form<StreamRequest> {
        if !self.guards.is_empty() {
            write.guards.extend(key::guards(self.guards)?);
        }
        if self.exactly_once {
            let named = write.request.is_some() || write.idempotency.is_some();
            if named {
                return Err(invalid(
                    "exactly_once names the write by its id; leave out the names in its options",
                ));
            }
            write.request = Some(name(self.id, self.caller)?);
        }
        Ok(StreamRequest::Node(kind, Box::new(MemberRequest::Write(write))))
    }

    /// Converts a transaction. One that only reads goes through the log, too, if it is exactly-once or has
    /// guards.
    fn txn(self, request: v1::TxnRequest) -> Form<StreamRequest> {
        match write::txn(request)? {
            MemberRequest::Write(write) => self.write(ReplyKind::Txn, write),
            MemberRequest::Read { query: Query::ReadTxn(body), .. }
                if self.exactly_once || !self.guards.is_empty() =>
            {
                self.write(ReplyKind::Txn, WriteRequest::of(Command::Txn(body)))
            }
            ask => Ok(StreamRequest::Node(ReplyKind::Txn, Box::new(ask))),
        }
    }

    fn read(self, kind: ReplyKind, ask: MemberRequest) -> Form<StreamRequest> {
        self.plain("a read")?;
        Ok(StreamRequest::Node(kind, Box::new(ask)))
    }

    fn close_session(self) -> Form<StreamRequest> {
        self.plain("close_session")?;
        let Some(session) = self.caller.session else {
            return Err(invalid("this stream has no session to close"));
        };
        let close = WriteRequest::of(Command::CloseSession { session });
        Ok(StreamRequest::Node(ReplyKind::Close, Box::new(MemberRequest::Write(close))))
    }

    /// Refuses `guards` and `exactly_once` on an operation that does not support them.
    fn plain(&self, what: &str) -> Form<()> {
        if self.exactly_once || !self.guards.is_empty() {
            return Err(invalid(format!(
                "{what} has no use for guards or exactly_once; they go with writes"
            )));
        }
        Ok(())
    }
}

/// Returns the request id of an exactly-once write.
fn name(id: u64, caller: StreamCaller) -> Form<RequestId> {
    let Some(session) = caller.session else {
        return Err(invalid("exactly_once needs a session; open or attach to one with the first frame"));
    };
    if id == 0 {
        return Err(invalid("the id of an exactly_once write is its sequence, and sequences count from 1"));
    }
    Ok(RequestId { session, sequence: id, acked_up_to: caller.acked_up_to.min(id - 1) })
}
