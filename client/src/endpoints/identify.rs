//! The question to a member which cluster it belongs to, and the messages about the answer.

use super::binding::{ClusterBinding, ClusterIdentity, is_unknown};
use super::channel::MemberChannel;
use crate::error::{Error, Result};
use crate::rpc::{self, CallConnection};
use oarlock_proto::v1;
use std::time::Duration;

/// Asks a member for its cluster. No credentials are sent, because it may be anybody's.
pub(super) async fn identify(channel: &MemberChannel) -> Result<ClusterIdentity> {
    let connection = CallConnection { channel: channel.clone(), login: None, time_left: Duration::MAX };
    let failure = |error: Error| Error::NotProposed {
        code: v1::ErrorCode::Unavailable,
        message: format!("cannot connect to {}: {}", channel.url, without_prefix(&error.to_string())),
    };

    match rpc::identity::identify(connection.clone(), v1::IdentifyRequest {}).await {
        Ok(response) => return Ok(response.into_inner()),
        Err(status) if status.code() == tonic::Code::Unimplemented => {}
        Err(status) => return Err(failure(Error::from_status(&status))),
    }

    // The member has release 0.4 or an earlier one.
    match rpc::sites::status(connection, v1::SiteStatusRequest {}).await {
        Ok(response) => Ok(identity_from_sites(response.get_ref())),
        Err(status) => match Error::from_status(&status) {
            error if error.is_passing() => Err(failure(error)),
            _ => Ok(ClusterIdentity { has_leader: true, ..ClusterIdentity::default() }),
        },
    }
}

fn without_prefix(message: &str) -> &str {
    message.strip_prefix("connection lost: ").unwrap_or(message)
}

pub(super) fn identity_from_sites(status: &v1::SiteStatusResponse) -> ClusterIdentity {
    let header = status.header.unwrap_or_default();
    ClusterIdentity {
        lineage: String::new(),
        origin: status.breaks.first().map_or(header.cluster_id, |first| first.cluster_id),
        timeline: status.timeline,
        cluster_id: header.cluster_id,
        revision: header.revision,
        has_leader: status.leader_id != 0 && status.order.is_none() && status.successor.is_none(),
        members: u32::try_from(status.members.len()).unwrap_or(u32::MAX),
    }
}

/// Names a cluster as `oarlock status` does.
pub(super) fn describe(identity: &ClusterIdentity) -> String {
    if is_unknown(identity) {
        "a cluster of release 0.4".to_owned()
    } else if identity.lineage.is_empty() {
        format!("cluster {:x} without a lineage", identity.cluster_id)
    } else {
        format!("cluster {:x} of lineage {}", identity.cluster_id, identity.lineage)
    }
}

/// Returns the error for a member that the client does not use.
pub(super) fn wrong_cluster(url: &str, seen: &ClusterIdentity, binding: &ClusterBinding) -> Error {
    let reason = match (binding.own(), binding.pinned_lineage()) {
        (_, Some(pinned)) if pinned != seen.lineage => format!("the client is pinned to lineage {pinned}"),
        (Some(own), _) => format!("the client works with {}", describe(own)),
        (None, _) => "the other endpoints belong to another cluster".to_owned(),
    };
    // With a wrong pin, `oarlock status` itself ends with this error.
    let advice = match binding.pinned_lineage() {
        Some(_) => "Check the endpoints and the setting `lineage`",
        None => "Check the endpoints with `oarlock status`",
    };
    let message = format!("{url} belongs to {}, but {reason}; nothing was done. {advice}", describe(seen));
    Error::wrong_cluster(&message)
}
