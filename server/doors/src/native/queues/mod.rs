//! The `Queues` service: work queues in ordinary keys, which it shares with the libraries of earlier releases.
//!
//! [`keys`] has the layout, and [`search`] finds free items. [`claim`] and [`finish`] write, and [`waiting`] wakes idle
//! workers. Each call makes exactly one write with the client's options, so that a repetition gets its outcome.

mod claim;
mod finish;
mod keys;
mod search;
mod waiting;

use super::composed::{self, put, serve, unconditional};
use super::convert::outcome::Out;
use super::door::{NativeDoor, signed};
use super::ops::within;
use bytes::Bytes;
use keys::{QueueKeys, QueuePart};
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::Consistency;
use oarlock_proto::v1::{self, queues_server::Queues};
use oarlock_types::auth::Right;
use oarlock_types::command::{KvOpReply, QueryReply};
use oarlock_types::level::Gate;
use oarlock_types::{Query, Revision};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tonic::{Request, Response, Status};
use waiting::WatchedQueues;

signed!(PutItemResponse, ClaimItemResponse, WaitForItemResponse, FinishItemResponse);

const PRIORITY_DEFAULT: u8 = 100;

/// Implements the `Queues` service.
pub struct QueueService {
    door: Arc<NativeDoor>,
    watched: WatchedQueues,
    claims_in_progress: AtomicUsize,
}

/// Counts a call until it is dropped.
struct CountedCall<'c>(&'c AtomicUsize);

impl Drop for CountedCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl QueueService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        let watched = WatchedQueues::new(door.as_server());
        Self { door, watched, claims_in_progress: AtomicUsize::new(0) }
    }
}

#[tonic::async_trait]
impl Queues for QueueService {
    async fn put(
        &self,
        request: Request<v1::PutItemRequest>,
    ) -> Result<Response<v1::PutItemResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, put_item).await
    }

    async fn claim(
        &self,
        request: Request<v1::ClaimItemRequest>,
    ) -> Result<Response<v1::ClaimItemResponse>, Status> {
        let rivals = self.claims_in_progress.fetch_add(1, Relaxed);
        let _counted = CountedCall(&self.claims_in_progress);
        let call = move |door, request| claim::claim(door, request, rivals);
        serve(&self.door, Gate::ComposedCalls, request, call).await
    }

    async fn wait(
        &self,
        request: Request<v1::WaitForItemRequest>,
    ) -> Result<Response<v1::WaitForItemResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, |door, request| self.watched.wait(door, request))
            .await
    }

    async fn finish(
        &self,
        request: Request<v1::FinishItemRequest>,
    ) -> Result<Response<v1::FinishItemResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, finish::finish).await
    }
}

async fn put_item(door: Arc<NativeDoor>, request: v1::PutItemRequest) -> Out<v1::PutItemResponse> {
    let queue = door.valid(QueueKeys::new(&request.path))?;
    let door = door.needing(Right::Write, queue.all());
    let options = door.valid(composed::write_options(request.options))?;
    door.valid(within(request.payload.len(), door.limits().request_bytes))?;
    let priority = request.priority.map_or(Ok(PRIORITY_DEFAULT), u8::try_from);
    let priority = priority.map_err(|_| door.malformed("the priority is above 255"))?;

    let delayed_key = (request.delay_ms > 0).then(|| {
        let due_ms = now_ms().saturating_add(request.delay_ms);
        queue.key(QueuePart::Delayed, &keys::delayed_id(due_ms, priority, rand::random()))
    });
    let op = match &delayed_key {
        Some(key) => put(key.clone(), request.payload),
        None => queue.append(priority, request.payload),
    };
    let (header, mut reply) = door.write_txn(unconditional(vec![op]), &options).await?;

    let key = match reply.results.pop() {
        Some(KvOpReply::PutSequential { key }) => Some(key),
        _ if !header.repeated => delayed_key,
        // The first execution had another due time. An empty outcome was too large to be kept.
        Some(KvOpReply::Put { .. }) | None => key_changed_at(&door, Revision(header.revision)).await,
        Some(_) => None,
    };
    let id_in = |part| key.as_ref().and_then(|key| queue.id(part, key));
    let id = id_in(QueuePart::Items).or_else(|| id_in(QueuePart::Delayed)).unwrap_or_default().to_owned();
    Ok(v1::PutItemResponse { header: Some(header), id })
}

/// Returns the first key that a revision has changed, unless that is compacted. A producer need not be allowed to read.
async fn key_changed_at(door: &NativeDoor, revision: Revision) -> Option<Bytes> {
    let query = Query::History { from: revision, sub: 0, to: revision, byte_budget: 1 };
    match door.query_as_server(query, Consistency::Serializable).await {
        Ok((_, QueryReply::History { events, .. })) => events.into_iter().next().map(|event| event.key),
        Ok(_) | Err(_) => None,
    }
}
