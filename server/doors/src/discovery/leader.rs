//! Reads the leader of an election, and finds the address in its value.
//!
//! Leaders are not in the [cache](super::cache): it would have to follow the events of all locks.

use super::feed::READ_MS;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal};
use oarlock_node::shell::handle::Handle;
use oarlock_proto::registry::Instance;
use oarlock_types::command::QueryReply;
use oarlock_types::lock::reply::ClaimState;
use oarlock_types::lock::{LockKind, LockQuery, LockRejection, LockReply};
use oarlock_types::{Caller, Query, Rejection, Revision};
use std::net::IpAddr;
use std::time::Duration;

/// Age of the member's state above which it does not name a leader by itself, nor say that a name does not exist.
pub(super) const AGE_MAX: Duration = Duration::from_secs(5);

/// The leader of an election.
pub struct ElectedLeader {
    /// Value that the leader has proclaimed.
    pub value: Bytes,
    /// Fencing token of its term.
    pub token: Revision,
    /// Revision of the state that was read.
    pub revision: Revision,
}

/// Returns how a member reads a leader if its state has this age. A member that is cut off must fail, so that its
/// clients ask another one, and do not stay with a former leader.
pub fn consistency_at(age: Duration) -> Consistency {
    if age <= AGE_MAX { Consistency::Serializable } else { Consistency::Linearizable }
}

/// Reads the leader of an election. Returns `None` if there is none, or if the name is that of a lock.
///
/// # Errors
/// The member refuses the read.
pub async fn read_leader(
    handle: &Handle,
    caller: &Caller,
    election: &str,
    consistency: Consistency,
) -> Result<Option<ElectedLeader>, Refusal> {
    let name = Bytes::copy_from_slice(election.as_bytes());
    let query = Query::Lock(LockQuery::Describe { name, skip: 0, limit: 0 });
    let read = MemberRequest::Read { query, consistency, timeout_ms: READ_MS };
    match handle.call_as(caller, read).await {
        Ok(MemberReply::Answer {
            answer: QueryReply::Lock(LockReply::Described(info)), revision, ..
        }) if info.summary.kind == LockKind::Election => {
            Ok(info.holders.into_iter().find_map(|holder| match holder.state {
                ClaimState::Holding { token, .. } => {
                    Some(ElectedLeader { value: holder.metadata, token, revision })
                }
                ClaimState::Waiting { .. } | ClaimState::Withheld { .. } => None,
            }))
        }
        Ok(_) | Err(Refusal::Rejected(Rejection::Lock(LockRejection::NotFound { .. }))) => Ok(None),
        Err(refusal) => Err(refusal),
    }
}

/// Returns the address and the port in a leader's value: `HOST`, `HOST:PORT` or a URL. The port is 0 if the value has
/// none. Returns `None` for any other value.
pub fn leader_address(value: &[u8]) -> Option<Instance> {
    let value = std::str::from_utf8(value).ok()?.trim();
    let authority = match value.split_once("://") {
        Some((scheme, rest)) if scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
            // A login ends at the last `@`, because people do not escape a `/` or `#` in their password.
            rest.rsplit('@').next()?.split(['/', '?', '#']).next()?
        }
        Some(_) | None => value,
    };
    let (host, port) = match authority.rsplit_once(':') {
        // The last colon of an IPv6 address without a port is part of the address.
        Some((host, port)) if !authority.ends_with(']') && authority.parse::<IpAddr>().is_err() => {
            (host, port.parse().ok()?)
        }
        Some(_) | None => (authority, 0),
    };
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let instance = Instance::new(bracketed.unwrap_or(host), port);
    instance.check().is_ok().then_some(instance)
}
