//! Reads the requests of one watch stream.

use super::super::errors;
use super::create;
use super::registry::{STREAM_PROGRESS, WatchRegistry};
use crate::ask::offer::offer;
use crate::ask::outbox::{OpenRequestKind, Outbox};
use oarlock_node::core::request::{MemberRequest, Refusal, TaggedRequest};
use oarlock_node::shell::handle::Conn;
use oarlock_proto::etcd::etcdserverpb::watch_request::RequestUnion as Asked;
use oarlock_proto::etcd::etcdserverpb::{WatchCreateRequest, WatchRequest};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status, Streaming};

/// Reads the requests of a stream and submits them to the member.
pub struct WatchRequestReader {
    outbox: Arc<Outbox<Status>>,
    conn: Arc<Conn>,
    registry: Arc<WatchRegistry>,
}

impl WatchRequestReader {
    /// Creates the reader of a stream.
    pub fn new(outbox: Arc<Outbox<Status>>, conn: Arc<Conn>, registry: Arc<WatchRegistry>) -> Self {
        Self { outbox, conn, registry }
    }

    /// Reads requests until there are no more. The client's watches go on after that.
    pub async fn run(self, mut incoming: Streaming<WatchRequest>) {
        if let Err(reason) = self.serve(&mut incoming).await {
            self.outbox.push(reason);
        }
    }

    async fn serve(&self, incoming: &mut Streaming<WatchRequest>) -> Result<(), Status> {
        loop {
            self.outbox.admit(OpenRequestKind::Counted).await;
            let request = match incoming.message().await {
                Ok(Some(request)) => request,
                Ok(None) => return Ok(()),
                Err(status) if is_unreadable(&status) => return Err(status),
                Err(_) => return Ok(()), // the client is gone
            };
            match request.request_union {
                Some(Asked::CreateRequest(create)) => self.create(create).await?,
                Some(Asked::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await?,
                Some(Asked::ProgressRequest(_)) => {
                    self.submit(STREAM_PROGRESS, MemberRequest::ConnProgress).await?
                }
                // A kind of request from a later version, which etcd ignores, too.
                None => self.outbox.answered(OpenRequestKind::Counted),
            }
        }
    }

    async fn create(&self, create: WatchCreateRequest) -> Result<(), Status> {
        let (wish, fragment) = (create.watch_id, create.fragment);
        let begun = create::spec(create).and_then(|spec| Ok((self.registry.begin(wish, fragment)?, spec)));
        match begun {
            Ok((tag, spec)) => self.submit(tag, MemberRequest::Watch(spec)).await,
            // No watch has this tag, so nothing is cancelled. The request is made for the member's reply: that comes in
            // order, and then the client is told of the refusal.
            Err(reason) => self.submit(self.registry.refuse(reason), MemberRequest::CancelWatch).await,
        }
    }

    async fn cancel(&self, id: i64) -> Result<(), Status> {
        match self.registry.cancel(id) {
            Some(tag) => self.submit(tag, MemberRequest::CancelWatch).await,
            None => {
                self.outbox.answered(OpenRequestKind::Counted); // etcd says nothing to this either
                Ok(())
            }
        }
    }

    /// Submits a request to the member. Waits while the client exceeds its request rate. Any other refusal ends the
    /// stream with all its watches.
    async fn submit(&self, tag: u64, ask: MemberRequest) -> Result<(), Status> {
        let mut request = vec![TaggedRequest::new(tag, ask)];
        loop {
            match offer(&self.conn, &mut request).await {
                Err(Refusal::OverRate { retry_ms, .. }) => {
                    tokio::time::sleep(Duration::from_millis(retry_ms)).await
                }
                offered => return offered.map_err(|refusal| errors::refusal_to_status(&refusal)),
            }
        }
    }
}

/// Returns true if the client sent something that cannot be read, and false if it is gone.
fn is_unreadable(status: &Status) -> bool {
    matches!(status.code(), Code::OutOfRange | Code::Internal | Code::ResourceExhausted)
}
