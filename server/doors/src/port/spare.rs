//! Calls on a connection that the [limit](oarlock_base::net::connection_limit) has not admitted. Monitoring and
//! operators are served, and a session that reconnects gets its connection admitted. Other calls are refused.

use super::h2::{CallTable, Services};
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Method, StatusCode, header};
use hyper::body::{Frame, SizeHint};
use oarlock_base::net::connection_limit::{ConnectionPlace, ConnectionPurpose, SpareCallGuard};
use oarlock_proto::v1::ClientFrame;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// Beginnings of the paths for monitoring and operators. Logins are among them, which reconnects need, too.
const OPERATOR_PATHS: &[&str] = &[
    "/health",
    "/livez",
    "/readyz",
    "/metrics",
    "/version",
    "/console",
    "/v1/api/Auth/",
    "/v1/api/Identity/Identify",
    "/v3/auth/",
    "/grpc.health.v1.Health/Check",
    "/oarlock.v1.Auth/",
    "/oarlock.v1.Cluster/",
    "/oarlock.v1.Doctor/",
    "/oarlock.v1.Identity/",
    "/oarlock.v1.Maintenance/",
    "/oarlock.v1.Sites/",
    "/oarlock.v1.Sessions/Close",
    "/oarlock.v1.Sessions/Get",
    "/oarlock.v1.Sessions/List",
    "/oarlock.v1.Znodes/ListClients",
    "/oarlock.v1.Locks/Describe",
    "/oarlock.v1.Locks/List",
    "/oarlock.v1.Locks/OfSession",
    "/oarlock.v1.Locks/Revoke",
    "/etcdserverpb.Auth/",
    "/etcdserverpb.Cluster/",
    "/etcdserverpb.Maintenance/",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Lease/LeaseRevoke",
];
/// Time for the first message of a session's stream. A client may wait for the response's headers before it sends one.
const HELLO_TIMEOUT: Duration = Duration::from_millis(100);
/// Message for the calls that a spare connection does not serve.
pub const REFUSAL: &str = "this member has no room for another connection from this address; \
    close unused ones, or raise --max-connections, --memory-limit-bytes or the limit of open files";

/// Returns the services for a spare connection. All its calls go through the router, where they are checked.
pub(super) fn services(all: &Services, place: Arc<ConnectionPlace>, refusal: Status) -> Services {
    let router =
        Router::new().fallback_service(all.router.clone()).layer(from_fn_with_state((place, refusal), serve));
    Services { calls: CallTable::default(), router, node: all.node.clone() }
}

async fn serve(
    State((place, refusal)): State<(Arc<ConnectionPlace>, Status)>,
    mut request: Request,
    next: Next,
) -> Response {
    if place.is_admitted() || place.admit(purpose(&mut request).await) {
        return next.run(request).await;
    }

    if OPERATOR_PATHS.iter().any(|path| request.uri().path().starts_with(path)) {
        let call = place.begin_operator_call();
        return next.run(request).await.map(|body| Body::new(SpareCallBody { body, _call: call }));
    }

    let kind = request.headers().get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return refusal.into_http();
    }
    (StatusCode::SERVICE_UNAVAILABLE, format!("{REFUSAL}\n")).into_response()
}

async fn purpose(request: &mut Request) -> ConnectionPurpose {
    let path = request.uri().path().to_ascii_lowercase();
    let has_session = if path == "/oarlock.v1.sessions/stream" {
        !opens_session(request.body_mut()).await
    } else if path.starts_with("/v1/locks/") || path.starts_with("/v1/elections/") {
        // Renewals and releases.
        matches!(*request.method(), Method::PUT | Method::DELETE)
    } else {
        // Keep-alives of both APIs, also in JSON, and the heartbeats of registered instances.
        path.ends_with("alive") && !path.starts_with("/v1/kv/")
    };
    if has_session { ConnectionPurpose::Reconnect } else { ConnectionPurpose::NewWork }
}

/// Returns true if a session's stream is known to attach to no earlier session. The body keeps all its bytes.
async fn opens_session(body: &mut Body) -> bool {
    let mut rest = std::mem::take(body).into_data_stream().fuse();
    let first = timeout(HELLO_TIMEOUT, rest.next()).await.ok().flatten();
    let frame = first.iter().flatten().find_map(|bytes| first_frame(bytes));
    *body = Body::from_stream(stream::iter(first).chain(rest));
    frame.and_then(|frame| frame.hello).is_some_and(|hello| hello.attach == 0)
}

/// Decodes the first gRPC message in these bytes.
fn first_frame(bytes: &[u8]) -> Option<ClientFrame> {
    let (length, rest) = bytes.get(1..)?.split_first_chunk()?;
    ClientFrame::decode(rest.get(..u32::from_be_bytes(*length) as usize)?).ok()
}

/// Response body that keeps its spare connection open, however long it takes.
struct SpareCallBody {
    body: Body,
    _call: SpareCallGuard,
}

impl HttpBody for SpareCallBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
