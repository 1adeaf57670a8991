//! The unary calls that usually need one request to the member: reads, puts, deletes and transactions.
//!
//! They need more requests only for a response that is larger than a reply of the log, or than one page of the state.

use super::answer::{self, KvTxnOutcome};
use super::exactly_once::{self, WriteName};
use super::gather::{self, Gathered};
use super::plan::ReadPlan;
use super::txn::{self, TxnShape};
use super::{EtcdKvService, check, consistency, delete, list_body, reads};
use crate::etcd::door::{EtcdCaller, read_request};
use crate::etcd::errors;
use crate::port::h2::UnaryBody;
use crate::port::unary::{CallResult, CallStep, Unary, UnaryRequest};
use futures::FutureExt;
use oarlock_node::core::request::{self, Consistency, MemberRequest, WriteRequest};
use oarlock_proto::etcd::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    TxnRequest, TxnResponse,
};
use oarlock_types::command::{self, KeyRange, KvOp};
use oarlock_types::{Command, Query};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

/// Returns the request for a transaction, with the name that makes it exactly-once.
fn write(name: WriteName, txn: command::KvTxn) -> MemberRequest {
    MemberRequest::Write(name.on(WriteRequest::of(Command::Txn(txn))))
}

fn write_one(name: WriteName, op: KvOp) -> MemberRequest {
    write(name, command::KvTxn { then: vec![op], ..command::KvTxn::default() })
}

/// Returns the outcome of a write or a transaction.
fn txn_outcome(client: &EtcdCaller, reply: request::RequestResult) -> Result<KvTxnOutcome, Status> {
    KvTxnOutcome::of(reply.map_err(|refusal| client.refusal_to_status(&refusal))?)
}

/// A call of `Range`.
pub struct RangeCall {
    client: EtcdCaller,
    plan: ReadPlan,
    fresh: Consistency,
}

impl Unary for RangeCall {
    type Service = EtcdKvService;
    type RequestMessage = RangeRequest;
    type ResponseMessage = RangeResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Range";

    fn begin(
        service: &EtcdKvService,
        metadata: &MetadataMap,
        message: RangeRequest,
    ) -> Result<UnaryRequest<Self>, Status> {
        let client = service.door.identify_caller(metadata)?;
        check::range(&message)?;
        let fresh = consistency(message.serializable);
        let plan = ReadPlan::of(message);
        let (who, ask) = (client.caller().clone(), read_request(Query::Range(plan.query.clone()), fresh));
        Ok(UnaryRequest { who, ask, call: Self { client, plan, fresh } })
    }

    fn end(self, service: &EtcdKvService, reply: request::RequestResult) -> CallStep<RangeResponse> {
        let first = match gather::answered(&self.client, reply) {
            Ok(first) => first,
            Err(status) => return CallStep::Now(Err(status)),
        };
        if gather::is_whole(&self.plan.query, &first.reply, first.revision) {
            let gathered = gather::sort_and_cut(&self.plan, first);
            return CallStep::Now(Ok(Response::new(answer::range(&service.door, gathered))));
        }
        CallStep::Later(self.go_on(service.clone(), first).boxed())
    }

    fn encode(response: RangeResponse) -> Result<UnaryBody, Status> {
        list_body::encode(response)
    }
}

impl RangeCall {
    async fn go_on(self, service: EtcdKvService, first: Gathered) -> CallResult<RangeResponse> {
        let mut share = service.share();
        let Self { client, plan, fresh } = self;
        let pages = plan.pages(fresh).restartable().after_first_page(&first.reply, first.revision);
        let mut gathered = gather::gather(&service.door, &client, &plan, pages, first, &mut share).await;
        if share.wait_for_turn().await {
            let pages = plan.pages(fresh).restartable();
            gathered =
                gather::gather(&service.door, &client, &plan, pages, Gathered::default(), &mut share).await;
        }
        Ok(Response::new(answer::range(&service.door, gathered?)))
    }
}

/// A call of `Put`.
pub struct PutCall {
    client: EtcdCaller,
}

impl Unary for PutCall {
    type Service = EtcdKvService;
    type RequestMessage = PutRequest;
    type ResponseMessage = PutResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Put";

    fn begin(
        service: &EtcdKvService,
        metadata: &MetadataMap,
        message: PutRequest,
    ) -> Result<UnaryRequest<Self>, Status> {
        let client = service.door.identify_caller(metadata)?;
        let name = WriteName::of(metadata)?;
        check::put(&message)?;
        service.fits(&message)?;
        let ask = write_one(name, KvOp::Put(txn::put(message)));
        Ok(UnaryRequest { who: client.caller().clone(), ask, call: Self { client } })
    }

    fn end(self, service: &EtcdKvService, reply: request::RequestResult) -> CallStep<PutResponse> {
        CallStep::Now(txn_outcome(&self.client, reply).map(|done| {
            let repeated = done.repeated;
            exactly_once::marked(Response::new(answer::put(&service.door, done)), repeated)
        }))
    }
}

/// A call of `DeleteRange`.
pub struct DeleteRangeCall {
    client: EtcdCaller,
    /// Range to delete with [`delete::large`] if one reply cannot hold the removed records. `None` if the client does
    /// not want them, or if the write is named.
    large_range: Option<KeyRange>,
}

impl Unary for DeleteRangeCall {
    type Service = EtcdKvService;
    type RequestMessage = DeleteRangeRequest;
    type ResponseMessage = DeleteRangeResponse;
    const PATH: &'static str = "/etcdserverpb.KV/DeleteRange";

    fn begin(
        service: &EtcdKvService,
        metadata: &MetadataMap,
        message: DeleteRangeRequest,
    ) -> Result<UnaryRequest<Self>, Status> {
        let client = service.door.identify_caller(metadata)?;
        let name = WriteName::of(metadata)?;
        check::delete(&message)?;
        service.fits(&message)?;
        let op = txn::delete(message);
        let again = match &op {
            KvOp::Delete { range, want_previous: true, limit: _ } if name.is_none() => Some(range.clone()),
            _ => None,
        };
        Ok(UnaryRequest {
            who: client.caller().clone(),
            ask: write_one(name, op),
            call: Self { client, large_range: again },
        })
    }

    fn end(self, service: &EtcdKvService, reply: request::RequestResult) -> CallStep<DeleteRangeResponse> {
        match (txn_outcome(&self.client, reply), self.large_range) {
            (Err(refusal), Some(range)) if errors::is_answer_too_large(&refusal) => {
                CallStep::Later(delete_large(service.clone(), self.client, range, refusal).boxed())
            }
            (done, _) => CallStep::Now(done.and_then(|done| deleted(service, done))),
        }
    }
}

async fn delete_large(
    service: EtcdKvService,
    client: EtcdCaller,
    range: KeyRange,
    refusal: Status,
) -> CallResult<DeleteRangeResponse> {
    let mut share = service.share();
    let done = delete::large(&service.door, &client, &range, &mut share).await?.ok_or(refusal)?;
    deleted(&service, done)
}

fn deleted(service: &EtcdKvService, done: KvTxnOutcome) -> CallResult<DeleteRangeResponse> {
    exactly_once::check_remembered(&done, 1)?;
    let repeated = done.repeated;
    Ok(exactly_once::marked(Response::new(answer::delete(&service.door, done)), repeated))
}

/// A call of `Txn`.
pub struct TxnCall {
    client: EtcdCaller,
    shape: TxnShape,
    reads_only: bool,
}

impl Unary for TxnCall {
    type Service = EtcdKvService;
    type RequestMessage = TxnRequest;
    type ResponseMessage = TxnResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Txn";

    fn begin(
        service: &EtcdKvService,
        metadata: &MetadataMap,
        message: TxnRequest,
    ) -> Result<UnaryRequest<Self>, Status> {
        let client = service.door.identify_caller(metadata)?;
        let name = WriteName::of(metadata)?;
        check::txn(&message, service.door.limits().txn_ops)?;
        let kind = txn::kind(&message);
        let reads_only = kind.reads_only && name.is_none();
        if !reads_only {
            service.fits(&message)?;
        }
        let (txn, shape) = txn::txn(message, !reads_only);
        let ask = if reads_only {
            read_request(Query::ReadTxn(txn), consistency(kind.serializable))
        } else {
            write(name, txn)
        };
        Ok(UnaryRequest { who: client.caller().clone(), ask, call: Self { client, shape, reads_only } })
    }

    fn end(self, service: &EtcdKvService, reply: request::RequestResult) -> CallStep<TxnResponse> {
        let mut done = match txn_outcome(&self.client, reply) {
            Ok(done) => done,
            Err(status) => return CallStep::Now(Err(status)),
        };
        if self.reads_only && !reads::are_whole(&mut done, &self.shape) {
            return CallStep::Later(self.go_on(service.clone(), done).boxed());
        }
        let arrange = |mut done: KvTxnOutcome| {
            exactly_once::check_remembered(&done, self.shape.branch(done.txn.succeeded).len())?;
            reads::arrange(&mut done.txn, &self.shape);
            Ok(txn_response(service, done, &self.shape))
        };
        CallStep::Now(arrange(done))
    }
}

impl TxnCall {
    async fn go_on(self, service: EtcdKvService, mut done: KvTxnOutcome) -> CallResult<TxnResponse> {
        let mut share = service.share();
        reads::complete(&service.door, &self.client, &mut done, &self.shape, &mut share).await?;
        Ok(txn_response(&service, done, &self.shape))
    }
}

fn txn_response(service: &EtcdKvService, done: KvTxnOutcome, shape: &TxnShape) -> Response<TxnResponse> {
    let repeated = done.repeated;
    exactly_once::marked(Response::new(answer::txn(&service.door, done, shape)), repeated)
}
