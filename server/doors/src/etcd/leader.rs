//! Errors for clients that want to know when there is no leader.
//!
//! With the metadata `hasleader: true`, a client asks for an error from a member that knows no leader, instead of
//! waiting. A stream that is already open ends only after several election timeouts without a leader.

use super::errors;
use http::HeaderMap;
use oarlock_node::shell::handle::Handle;
use oarlock_types::MemberId;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Returns true if the client asks for a leader.
fn is_required(headers: &HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
}

/// Refuses a client that asks for a leader while none is known.
///
/// # Errors
/// `etcdserver: no leader`.
pub fn check(handle: &Handle, metadata: &MetadataMap) -> Result<(), Status> {
    if is_required(metadata.as_ref()) && handle.status_now().leader == MemberId(0) {
        Err(errors::NO_LEADER.into())
    } else {
        Ok(())
    }
}

/// Returns a future that completes with `etcdserver: no leader` after several election timeouts without a leader; never,
/// unless the client asks for that.
pub fn wait_until_lost(handle: &Handle, headers: &HeaderMap) -> impl Future<Output = Status> + Send + use<> {
    let is_required = is_required(headers);
    let lost = handle.wait_for_freshness(move |freshness| is_required && freshness.lacks_leader());
    async move {
        lost.await;
        errors::NO_LEADER.into()
    }
}
