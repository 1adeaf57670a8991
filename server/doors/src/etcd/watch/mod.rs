//! The `Watch` service: any number of watches on one stream.
//!
//! | file | holds |
//! | --- | --- |
//! | [`create`] | checks and converts the request for a watch |
//! | [`registry`] | the stream's watches, by the client's ids and by tags of the server |
//! | [`reader`] | submits the client's requests to the member, in order |
//! | [`responses`] | converts what the member sends to responses, in order |
//! | [`fragment`] | splits responses that are too large for their client |
//!
//! The member replies to the requests of a connection in order, between the events, so that a response never overtakes
//! an event that it refers to. Requests that are refused without the member go through it, too: clients match "created"
//! responses to their requests by order alone.

pub mod create;
pub mod fragment;
pub mod reader;
pub mod registry;
pub mod responses;

use super::door::EtcdDoor;
use crate::ask::outbox::{DoorMessage, OpenRequestKind, Outbox, StreamLimits};
use futures::StreamExt;
use futures::stream::BoxStream;
use oarlock_proto::etcd::etcdserverpb::watch_server::Watch;
use oarlock_proto::etcd::etcdserverpb::{WatchRequest, WatchResponse};
use reader::WatchRequestReader;
use registry::WatchRegistry;
use responses::EtcdWatchResponses;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// Limits of one stream. Its requests get short responses.
const BOUNDS: StreamLimits = StreamLimits { open: 1024 };

/// Message type of watch streams: the only message of the door itself is the error with which the stream ends.
impl DoorMessage for Status {
    fn request_kind(_tag: u64) -> OpenRequestKind {
        OpenRequestKind::Counted
    }
}

/// The `Watch` service.
pub struct EtcdWatchService {
    door: Arc<EtcdDoor>,
}

impl EtcdWatchService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Watch for EtcdWatchService {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let incoming = request.into_inner();
        let outbox = Arc::new(Outbox::new(BOUNDS));
        let conn = Arc::new(self.door.open_conn(&client, outbox.clone()));
        let registry = Arc::new(WatchRegistry::new(self.door.limits().watches));
        let reader = WatchRequestReader::new(outbox.clone(), conn.clone(), registry.clone());
        let task = tokio::spawn(reader.run(incoming)).abort_handle();
        let answers = EtcdWatchResponses::new(self.door.clone(), outbox, conn, registry, task);
        Ok(Response::new(answers.boxed()))
    }
}
