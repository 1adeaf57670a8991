//! Client of a stream of etcd's Watch service.

use oarlock_proto::etcd::etcdserverpb::watch_client::WatchClient;
use oarlock_proto::etcd::etcdserverpb::watch_request::RequestUnion;
use oarlock_proto::etcd::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use oarlock_proto::etcd::mvccpb::Event;
use oarlock_test_cluster::{MemberProcess, PATIENCE, stays_pending};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;
use tonic::{Request, Status, Streaming};

/// An open stream, which can carry several watches.
pub struct EtcdWatch {
    sender: Option<mpsc::Sender<WatchRequest>>,
    responses: Streaming<WatchResponse>,
}

impl EtcdWatch {
    /// Opens a stream at a member.
    ///
    /// # Errors
    /// If the member does not answer, or refuses the stream.
    pub async fn open(member: &MemberProcess) -> Result<Self, Status> {
        Self::open_at(member.client_url(), MetadataMap::new()).await
    }

    /// Opens a stream with this metadata.
    ///
    /// # Errors
    /// If the member does not answer, or refuses the stream.
    pub async fn open_with(member: &MemberProcess, metadata: MetadataMap) -> Result<Self, Status> {
        Self::open_at(member.client_url(), metadata).await
    }

    /// Opens a stream at this URL, with this metadata.
    ///
    /// # Errors
    /// If the member does not answer, or refuses the stream.
    pub async fn open_at(url: String, metadata: MetadataMap) -> Result<Self, Status> {
        let endpoint = Endpoint::from_shared(url).expect("our own URL is well-formed");
        let channel = endpoint.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (sender, requests) = mpsc::channel(64);
        let requests = futures::stream::unfold(requests, |mut requests| async move {
            requests.recv().await.map(|request| (request, requests))
        });
        let request = Request::from_parts(metadata, tonic::Extensions::new(), requests);
        let responses =
            WatchClient::new(channel).max_decoding_message_size(64 << 20).watch(request).await?.into_inner();
        Ok(Self { sender: Some(sender), responses })
    }

    /// Sends a request.
    ///
    /// # Panics
    /// If the stream has ended.
    pub async fn ask(&self, union: RequestUnion) {
        self.try_ask(union).await.expect("the stream is open");
    }

    /// Sends a request.
    ///
    /// # Errors
    /// If the stream has ended.
    ///
    /// # Panics
    /// If [`finish`](Self::finish) was called before.
    pub async fn try_ask(&self, union: RequestUnion) -> Result<(), Status> {
        let request = WatchRequest { request_union: Some(union) };
        let sender = self.sender.as_ref().expect("requests go on");
        sender.send(request).await.map_err(|_| Status::unavailable("the stream is over"))
    }

    /// Requests a watch, without waiting for the response.
    pub async fn create(&self, create: WatchCreateRequest) {
        self.ask(RequestUnion::CreateRequest(create)).await;
    }

    /// Requests the end of a watch.
    pub async fn cancel(&self, watch_id: i64) {
        self.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })).await;
    }

    /// Requests a progress response.
    pub async fn progress(&self) {
        self.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
    }

    /// Ends the requests of the stream. Responses continue to arrive.
    pub fn finish(&mut self) {
        self.sender = None;
    }

    /// Returns the next response.
    ///
    /// # Panics
    /// If no response arrives in time, or the stream has ended.
    pub async fn next(&mut self) -> WatchResponse {
        self.try_next().await.expect("the stream goes on")
    }

    /// Returns the next response, or the error with which the stream ended.
    ///
    /// # Errors
    /// If the stream has ended.
    ///
    /// # Panics
    /// If no response arrives in time.
    pub async fn try_next(&mut self) -> Result<WatchResponse, Status> {
        let next = tokio::time::timeout(PATIENCE, self.responses.message()).await;
        next.expect("a response comes in time")?.ok_or_else(|| Status::ok("the stream ended"))
    }

    /// Returns whether no response arrives for this time.
    pub async fn is_silent(&mut self, duration: Duration) -> bool {
        stays_pending(duration, self.responses.message()).await
    }

    /// Requests a watch and returns the first response.
    pub async fn created(&mut self, create: WatchCreateRequest) -> WatchResponse {
        self.create(create).await;
        let response = self.next().await;
        assert!(response.created, "events of watch {} came before it was created", response.watch_id);
        response
    }

    /// Collects events until there are at least `count`.
    pub async fn events(&mut self, count: usize) -> Vec<Event> {
        let mut events = Vec::new();
        while events.len() < count {
            events.extend(self.next().await.events);
        }
        events
    }
}

/// Describes an event briefly: kind, key and revision.
pub fn describe(event: &Event) -> String {
    let kv = event.kv.as_ref().expect("every event has a record");
    let what = if event.r#type == 0 { "put" } else { "delete" };
    format!("{what} {}@{}", String::from_utf8_lossy(&kv.key), kv.mod_revision)
}
