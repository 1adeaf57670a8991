//! The identity of the cluster for clients: `Identity.Identify`, and the refusal of calls that are meant for another one.
//!
//! Neither asks the node, so both work without a leader and under overload.

use super::door::NativeDoor;
use super::errors;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::HeaderMap;
use oarlock_node::core::agreement::StateTrust;
use oarlock_node::shell::handle::Handle;
use oarlock_proto::causes::WRONG_CLUSTER;
use oarlock_proto::v1::identity_server::Identity;
use oarlock_proto::{EXPECTED_CLUSTER_HEADER, v1};
use oarlock_types::site::Lineage;
use std::sync::Arc;
use tonic::Status;

/// Implements the `Identity` service.
pub struct IdentityService {
    door: Arc<NativeDoor>,
}

impl IdentityService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn identify(
        &self,
        _request: tonic::Request<v1::IdentifyRequest>,
    ) -> Result<tonic::Response<v1::IdentifyResponse>, Status> {
        Ok(tonic::Response::new(identify(&self.door)))
    }
}

/// Returns the identity of this member's cluster.
fn identify(door: &NativeDoor) -> v1::IdentifyResponse {
    let handle = door.handle();
    let status = handle.status_now();
    let sites = handle.site_status();

    // During a failover, a member has the new cluster id before its state has the new timeline.
    let is_settled = status.trust == StateTrust::Trusted && sites.order.is_none();
    v1::IdentifyResponse {
        lineage: lineage_text(sites.record.lineage),
        origin: door.origin(),
        timeline: sites.record.timeline.get(),
        cluster_id: handle.local_member().cluster_id,
        revision: handle.revision_now().get(),
        has_leader: is_settled && handle.takes_clients() && !handle.is_outdated(),
        members: u32::try_from(status.members.len()).unwrap_or(u32::MAX),
    }
}

/// Checks that a call with these headers expects this cluster, or no particular one.
///
/// A client that expects no lineage is refused, too, once there is one. So it learns the lineage at its next call.
///
/// # Errors
/// The call expects another lineage or cluster id.
pub fn check_expected_cluster(handle: &Handle, headers: &HeaderMap) -> Result<(), Status> {
    let Some(expected) = headers.get(EXPECTED_CLUSTER_HEADER) else { return Ok(()) };
    let expected = expected.to_str().unwrap_or_default();
    let lineage = handle.site_status().record.lineage;
    let cluster_id = handle.local_member().cluster_id;
    if parse_expectation(expected) == Some((lineage, cluster_id)) {
        return Ok(());
    }

    let own = format!("{}/{cluster_id}", lineage_text(lineage));
    Err(errors::status(v1::Error {
        code: v1::ErrorCode::Unavailable.into(),
        certainty: v1::Certainty::NotProposed.into(),
        message: format!(
            "{WRONG_CLUSTER}this member is in {own}, but the client expects another; nothing was done"
        ),
        ..v1::Error::default()
    }))
}

/// Adds [`check_expected_cluster`] to all these gRPC routes. Calls in JSON pass through them, too.
pub fn refuse_other_clusters(routes: Router, handle: &Handle) -> Router {
    async fn serve(State(handle): State<Handle>, request: Request, next: Next) -> Response {
        match check_expected_cluster(&handle, request.headers()) {
            Ok(()) => next.run(request).await,
            Err(refusal) => refusal.into_http(),
        }
    }
    routes.layer(from_fn_with_state(handle.clone(), serve))
}

fn parse_expectation(text: &str) -> Option<(Option<Lineage>, u64)> {
    let (lineage, cluster_id) = text.split_once('/')?;
    let lineage = if lineage.is_empty() { None } else { Some(lineage.parse().ok()?) };
    Some((lineage, cluster_id.parse().ok()?))
}

fn lineage_text(lineage: Option<Lineage>) -> String {
    lineage.map(|lineage| lineage.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expectation_has_an_optional_lineage_and_an_id() {
        let lineage = Lineage(0xab);
        assert_eq!(parse_expectation(&format!("{lineage}/17")), Some((Some(lineage), 17)));
        assert_eq!(parse_expectation("/17"), Some((None, 17)));
        for wrong in ["", "17", "/", "ab/17", "/1f", "/17/"] {
            assert_eq!(parse_expectation(wrong), None, "{wrong}");
        }
    }
}
