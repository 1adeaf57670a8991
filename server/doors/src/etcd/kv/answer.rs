//! Converts replies of the state to etcd's responses.

use super::gather::Gathered;
use super::txn::{OpShape, TxnShape};
use crate::etcd::convert::{record, records};
use crate::etcd::door::{EtcdDoor, to_i64};
use crate::etcd::errors;
use oarlock_node::core::request::MemberReply;
use oarlock_proto::etcd::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse, response_op,
};
use oarlock_types::Revision;
use oarlock_types::command::{CommandReply, KvOpReply, QueryReply, RangeReply, ReplyBody, TxnReply};
use tonic::Status;

/// Converts a read.
pub fn range(door: &EtcdDoor, gathered: Gathered) -> RangeResponse {
    range_reply(Some(door.header(gathered.revision)), gathered.reply)
}

/// Converts a read to a response with this header.
pub fn range_reply(header: Option<ResponseHeader>, reply: RangeReply) -> RangeResponse {
    RangeResponse { header, kvs: records(reply.records), more: reply.more, count: to_i64(reply.count) }
}

/// Outcome of a transaction that was written to the log, or that only read the state.
pub struct KvTxnOutcome {
    /// Results of the operations.
    pub txn: TxnReply,
    /// Revision of the state after the transaction.
    pub revision: Revision,
    /// True if this is the remembered outcome of an earlier request.
    pub repeated: bool,
}

impl KvTxnOutcome {
    /// Returns the outcome in the member's reply.
    ///
    /// # Errors
    /// The reply is of another kind: the client has given two writes the same name, or the server has a bug.
    pub fn of(response: MemberReply) -> Result<Self, Status> {
        match response {
            MemberReply::Written(CommandReply { body: ReplyBody::Txn(txn), revision, repeated, .. }) => {
                Ok(Self { txn, revision, repeated })
            }
            MemberReply::Answer { answer: QueryReply::Txn(txn), revision, .. } => {
                Ok(Self { txn, revision, repeated: false })
            }
            MemberReply::Written(CommandReply { revision, repeated: true, .. }) => Err(other_write(revision)),
            other => Err(errors::unexpected(&other)),
        }
    }
}

/// Returns the error for a request whose name belongs to the write of this revision.
pub fn other_write(revision: Revision) -> Status {
    Status::invalid_argument(format!(
        "etcdserver: this request was not executed, because its idempotency key or sequence belongs to another \
         write, of revision {revision}; give each write its own"
    ))
}

/// Converts a single put. The previous record may be missing from the response to a repeated request.
pub fn put(door: &EtcdDoor, done: KvTxnOutcome) -> PutResponse {
    let prev_kv = match done.txn.results.into_iter().next() {
        Some(KvOpReply::Put { previous }) => previous.map(record),
        Some(_) | None => None,
    };
    PutResponse { header: Some(door.header(done.revision)), prev_kv }
}

/// Converts a single delete.
pub fn delete(door: &EtcdDoor, done: KvTxnOutcome) -> DeleteRangeResponse {
    let (deleted, previous) = match done.txn.results.into_iter().next() {
        Some(KvOpReply::Delete { deleted, previous }) => (deleted, previous),
        Some(_) | None => (0, Vec::new()),
    };
    DeleteRangeResponse {
        header: Some(door.header(done.revision)),
        deleted: to_i64(deleted),
        prev_kvs: records(previous),
    }
}

/// Converts a transaction. As in etcd, the header of an operation has only the revision that the operation saw or made,
/// and the header of a nested transaction is empty.
pub fn txn(door: &EtcdDoor, done: KvTxnOutcome, shape: &TxnShape) -> TxnResponse {
    let changed = changes(&done.txn);
    let before = Revision(done.revision.get() - u64::from(changed));
    let mut within = NestedHeaders { before, changed: false };
    let header = Some(door.header(done.revision));
    within.txn(header, done.txn, shape)
}

fn changes(reply: &TxnReply) -> bool {
    reply.results.iter().any(|result| match result {
        KvOpReply::Range(_) => false,
        KvOpReply::Delete { deleted, .. } => *deleted > 0,
        KvOpReply::Txn(inner) => changes(inner),
        KvOpReply::Put { .. } | KvOpReply::Update { .. } | KvOpReply::PutSequential { .. } => true,
    })
}

/// Position within a transaction, from which headers of operations are made.
struct NestedHeaders {
    /// Revision before the transaction.
    before: Revision,
    /// True once an operation has changed something.
    changed: bool,
}

impl NestedHeaders {
    fn txn(&mut self, header: Option<ResponseHeader>, reply: TxnReply, shape: &TxnShape) -> TxnResponse {
        let shapes = shape.branch(reply.succeeded);
        let responses = reply
            .results
            .into_iter()
            .zip(shapes)
            .map(|(result, shape)| ResponseOp { response: self.operation(result, shape) });
        let responses = responses.collect();
        TxnResponse { header, succeeded: reply.succeeded, responses }
    }

    fn operation(&mut self, result: KvOpReply, shape: &OpShape) -> Option<response_op::Response> {
        let response = match (result, shape) {
            (KvOpReply::Range(reply), OpShape::Range(_)) => {
                response_op::Response::ResponseRange(range_reply(self.header(), reply))
            }
            (KvOpReply::Put { previous }, OpShape::Write) => {
                self.changed = true;
                let prev_kv = previous.map(record);
                response_op::Response::ResponsePut(PutResponse { header: self.header(), prev_kv })
            }
            (KvOpReply::Delete { deleted, previous }, OpShape::Write) => {
                self.changed |= deleted > 0;
                response_op::Response::ResponseDeleteRange(DeleteRangeResponse {
                    header: self.header(),
                    deleted: to_i64(deleted),
                    prev_kvs: records(previous),
                })
            }
            (KvOpReply::Txn(inner), OpShape::Txn(shape)) => {
                let header = Some(ResponseHeader::default());
                response_op::Response::ResponseTxn(self.txn(header, inner, shape))
            }
            // Not reached: the state returns a result of the operation's kind.
            (_, OpShape::Range(_) | OpShape::Write | OpShape::Txn(_)) => return None,
        };
        Some(response)
    }

    fn header(&self) -> Option<ResponseHeader> {
        let revision = self.before.get() + u64::from(self.changed);
        Some(ResponseHeader { revision: to_i64(revision), ..ResponseHeader::default() })
    }
}
