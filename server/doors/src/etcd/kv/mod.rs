//! The `KV` service: reads, puts, deletes, transactions and compaction.
//!
//! [`calls`] serves most requests, over gRPC and JSON alike. A request is checked as in etcd ([`check`]) and converted
//! to a read with a plan ([`plan`]) or to a transaction ([`txn`]). The member's reply is converted to etcd's response
//! ([`answer`], [`reads`]). Large reads are collected in pages ([`gather`]) or streamed ([`stream`]). Clients that opt
//! in have their writes executed exactly once ([`exactly_once`]).

pub mod answer;
pub mod calls;
pub mod check;
pub mod compact;
pub mod delete;
pub mod exactly_once;
pub mod gather;
mod list_body;
pub mod plan;
pub mod reads;
pub mod stream;
pub mod txn;

#[cfg(test)]
mod tests;

use super::door::EtcdDoor;
use super::errors;
use crate::port::unary;
use gather::GatherShare;
use oarlock_node::core::request::Consistency;
use oarlock_proto::etcd::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, kv_server::Kv,
};
use prost::Message;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The `KV` service. Clones take turns for large responses.
#[derive(Clone)]
pub struct EtcdKvService {
    door: Arc<EtcdDoor>,
    turns: Arc<tokio::sync::Mutex<()>>,
}

impl EtcdKvService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>) -> Self {
        Self { door, turns: Arc::default() }
    }

    /// Access to the member.
    pub fn door(&self) -> &EtcdDoor {
        &self.door
    }

    fn share(&self) -> GatherShare<'_> {
        GatherShare::new(self.door.handle().ledger(), &self.turns)
    }

    /// Refuses a write that is larger than a request may be.
    fn fits(&self, request: &impl Message) -> Result<(), Status> {
        if request.encoded_len() > self.door.limits().request_bytes {
            return Err(errors::REQUEST_TOO_LARGE.into());
        }
        Ok(())
    }
}

/// Returns the consistency of a read.
fn consistency(serializable: bool) -> Consistency {
    if serializable { Consistency::Serializable } else { Consistency::Linearizable }
}

#[tonic::async_trait]
impl Kv for EtcdKvService {
    type RangeStreamStream = stream::Chunks;

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        unary::run::<calls::RangeCall>(self, self.door.handle(), request).await
    }

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let request = request.into_inner();
        check::range_stream(&request)?;
        Ok(Response::new(stream::chunks(self.door.clone(), client, request)))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        unary::run::<calls::PutCall>(self, self.door.handle(), request).await
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        unary::run::<calls::DeleteRangeCall>(self, self.door.handle(), request).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        unary::run::<calls::TxnCall>(self, self.door.handle(), request).await
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let revision = compact::compact(&self.door, &client, request.into_inner()).await?;
        Ok(Response::new(CompactionResponse { header: Some(self.door.header(revision)) }))
    }
}
