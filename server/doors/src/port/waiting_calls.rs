//! Middleware that ends gRPC streams and long polls when the member stops serving, or falls behind. Calls in JSON pass through it, too.
//!
//! The status is `UNAVAILABLE` without details, as for a lost connection: clients resume at another member, and assume
//! nothing about their unanswered writes.

use crate::etcd::leader;
use crate::native::errors;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::HeaderMap;
use hyper::body::{Body as HttpBody, Frame};
use oarlock_node::core::request::Refusal;
use oarlock_node::shell::handle::{Handle, OutOfService, StreamPurpose};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::Status;

/// Time for which a member without a leader serves a new watch. Its client can read history, and find out that no member
/// has a majority.
const LEADERLESS_WATCH: Duration = Duration::from_secs(1);

/// Adds the middleware to these routes.
pub fn end_when_out_of_service(routes: Router, handle: &Handle) -> Router {
    routes.layer(from_fn_with_state(handle.clone(), serve))
}

/// Returns the purpose of a call that waits. Other calls end by themselves, and operators need some of them for the
/// repair, such as snapshots.
fn purpose(path: &str) -> Option<StreamPurpose> {
    match path {
        "/etcdserverpb.Lease/LeaseKeepAlive" | "/oarlock.v1.Sessions/Stream" => Some(StreamPurpose::Session),
        "/v3lockpb.Lock/Lock"
        | "/v3electionpb.Election/Campaign"
        | "/v3electionpb.Election/Observe"
        | "/oarlock.v1.Locks/FollowSession"
        | "/oarlock.v1.Pools/FollowMember"
        | "/oarlock.v1.Queues/Wait"
        | "/oarlock.v1.Sites/WaitUntilCovered" => Some(StreamPurpose::Grant),
        "/oarlock.v1.Leaders/FollowLeader" | "/oarlock.v1.Pools/Route" | "/oarlock.v1.Watch/Watch" => {
            Some(StreamPurpose::Watch)
        }
        "/etcdserverpb.Watch/Watch" => Some(StreamPurpose::EtcdWatch),
        "/oarlock.v1.Archive/FollowLog" => Some(StreamPurpose::Copy),
        _ => None,
    }
}

async fn serve(State(handle): State<Handle>, request: Request, next: Next) -> Response {
    let Some(purpose) = purpose(request.uri().path()) else {
        return next.run(request).await;
    };
    let leader_lost = leader::wait_until_lost(&handle, request.headers());
    let out_of_service = handle.wait_until_out_of_service(purpose);
    let has_grace = purpose == StreamPurpose::Watch && handle.freshness().lacks_leader();
    let mut end = Box::pin(async move {
        if has_grace {
            tokio::time::sleep(LEADERLESS_WATCH).await;
        }

        // Clients of etcd know the first error by its text.
        tokio::select! {
            biased;
            status = leader_lost => status,
            reason = out_of_service => end_status(reason, purpose),
        }
    });

    // A call that would be ended at once must not queue for a lock first.
    if let Some(status) = (&mut end).now_or_never() {
        return status.into_http();
    }
    tokio::select! {
        biased;
        response = next.run(request) => response.map(|body| Body::new(InterruptibleBody { body, end: Some(end) })),
        status = &mut end => status.into_http(),
    }
}

fn end_status(reason: OutOfService, purpose: StreamPurpose) -> Status {
    // A native watch has no unanswered writes, so its error may have details. The protocol promises this code.
    if reason == OutOfService::NoLeader && purpose == StreamPurpose::Watch {
        return errors::status(errors::plain(&Refusal::NoLeader));
    }
    Status::unavailable(reason.to_string())
}

/// Response body that ends early with the status of `end`. Frames hold whole messages, so no message is cut.
struct InterruptibleBody {
    body: Body,
    /// `None` after the interruption.
    end: Option<BoxFuture<'static, Status>>,
}

impl HttpBody for InterruptibleBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(end) = &mut self.end else { return Poll::Ready(None) };
        let Poll::Ready(status) = end.poll_unpin(context) else {
            return Pin::new(&mut self.body).poll_frame(context);
        };
        self.end = None;

        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).map_err(axum::Error::new)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
