//! Estimated memory of requests while they wait, in bytes. All limits on waiting requests use it.
//!
//! Commands and queries compute their own size (see [`oarlock_types::size`]), and this file adds the fields around
//! them. The matches have no wildcard, so that new fields and variants cannot be forgotten.

use super::{
    AdminRequest, InvitedMember, MemberReply, MemberRequest, Origin, RequestResult, WatchSpec, WriteRequest,
};
use oarlock_types::Caller;
use oarlock_types::command::{Guard, IdempotencyKey};
use oarlock_types::size::{RECORD_BYTES, list_bytes};

/// Bytes of memory that each request takes, whatever it contains.
const REQUEST_BYTES: usize = size_of::<(Origin, Caller, MemberRequest)>();

/// Estimates the memory of a request, in bytes. The limits of queues use it.
pub fn request_bytes(request: &MemberRequest) -> usize {
    REQUEST_BYTES
        + match request {
            MemberRequest::Write(write) => write_bytes(write),
            MemberRequest::Read { query, consistency: _, timeout_ms: _ } => query.content_bytes(),
            MemberRequest::Watch(WatchSpec { range, .. }) => range.content_bytes(),
            MemberRequest::Znodes(request) => request.content_bytes(),
            MemberRequest::Admin(admin) => admin_bytes(admin),
            MemberRequest::KeepAlive { session: _ }
            | MemberRequest::RenewLease { session: _ }
            | MemberRequest::SessionTimeLeft { session: _ }
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
            | MemberRequest::Status => 0,
        }
}

/// Estimates the size of a reply, in bytes.
pub fn reply_bytes(result: &RequestResult) -> usize {
    RECORD_BYTES
        + match result {
            Ok(MemberReply::Answer { answer, .. }) => answer.content_bytes(),
            Ok(MemberReply::Written(reply)) => reply.body.content_bytes(),
            Ok(_) => 0,
            Err(_) => RECORD_BYTES,
        }
}

/// A request of a connection, with its size, which is computed once for all queues that the request passes.
#[derive(Clone, Debug)]
pub struct TaggedRequest {
    /// Number of the request on its connection. The reply has the same number.
    pub tag: u64,
    /// Content of the request.
    pub request: MemberRequest,
    /// Size of the request, from [`request_bytes`].
    pub bytes: usize,
}

impl TaggedRequest {
    /// Computes the size of a request.
    pub fn new(tag: u64, request: MemberRequest) -> Self {
        let bytes = request_bytes(&request);
        Self { tag, request, bytes }
    }
}

fn write_bytes(write: &WriteRequest) -> usize {
    let WriteRequest { request: _, idempotency, guards, command, timeout_ms: _ } = write;
    let name = idempotency
        .as_ref()
        .map_or(0, |IdempotencyKey { key, retain_ms: _, not_after_ms: _, checksum: _ }| key.len());
    name + list_bytes(guards, Guard::content_bytes) + command.content_bytes()
}

fn admin_bytes(admin: &AdminRequest) -> usize {
    match admin {
        AdminRequest::AddMember { peer_urls, name, stay_learner: _, site: _ } => {
            name.len() + list_bytes(peer_urls, String::len)
        }
        AdminRequest::Join(InvitedMember { name, peer_urls, secret: _ }) => {
            name.len() + list_bytes(peer_urls, String::len)
        }
        AdminRequest::ReplaceMember { node: _, successor } => successor.content_bytes(),
        AdminRequest::Switchover { promote, demote } => size_of_val(&promote[..]) + size_of_val(&demote[..]),
        AdminRequest::RemoveMember(_) | AdminRequest::PromoteMember(_) | AdminRequest::MoveLeader(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::log_format::{encode_batch, samples};
    use crate::core::request::Consistency;
    use bytes::Bytes;
    use oarlock_types::EntryStamp;
    use oarlock_types::command::{KeyRange, NewInvitation, SecretHash, TokenScope};
    use oarlock_types::event::Keyspace;
    use oarlock_types::site::SiteId;
    use oarlock_types::{Command, MemberId, Query, Revision};

    const LONG: usize = 100_000;

    fn long() -> Bytes {
        vec![b'x'; LONG].into()
    }

    fn text() -> String {
        "x".repeat(LONG)
    }

    /// Checks that the size of a request includes its one long text.
    fn weighs(request: &MemberRequest) {
        let shown = format!("{request:?}").replace(&text(), "…");
        let extra =
            request_bytes(request).checked_sub(LONG).unwrap_or_else(|| panic!("passed over in {shown}"));
        assert!(extra < 2_000, "{extra} bytes too much for {shown}");
    }

    #[test]
    fn nothing_weighs_less_than_its_bytes_in_the_log() {
        let additions = samples::additions().into_iter().map(|(name, proposal)| (name, proposal.command));
        for (name, command) in samples::commands().into_iter().chain(additions) {
            let bytes =
                encode_batch(EntryStamp::single(u64::MAX), &[samples::proposal(command.clone())]).len();
            let weight = request_bytes(&MemberRequest::Write(WriteRequest::of(command)));
            assert!(weight >= bytes, "{name}: {weight} for {bytes} bytes");
        }
    }

    #[test]
    fn all_that_a_request_carries_counts() {
        let plain = || WriteRequest::of(Command::SetDowngrade { target: String::new() });
        let guard =
            Guard { scope: TokenScope::Shard { pool: Bytes::new(), shard: long() }, token: Revision(1) };
        let name = IdempotencyKey { key: long(), retain_ms: 1, not_after_ms: 0, checksum: 0 };
        weighs(&MemberRequest::Write(WriteRequest { guards: vec![guard.clone()], ..plain() }));
        weighs(&MemberRequest::Write(WriteRequest { idempotency: Some(name), ..plain() }));
        let query = Query::CheckToken(guard);
        weighs(&MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 });
        weighs(&MemberRequest::Watch(WatchSpec::of(Keyspace::Kv, KeyRange::Key(long()), Revision(0))));
        let name = String::new();
        weighs(&MemberRequest::Admin(AdminRequest::AddMember {
            peer_urls: vec![text()],
            name,
            stay_learner: false,
            site: SiteId(0),
        }));
        let successor = NewInvitation { name: text(), ..NewInvitation::default() };
        weighs(&MemberRequest::Admin(AdminRequest::ReplaceMember { node: MemberId(1), successor }));
        let (secret, name) = (SecretHash::default(), text());
        weighs(&MemberRequest::Admin(AdminRequest::Join(InvitedMember {
            secret,
            name,
            peer_urls: Vec::new(),
        })));
    }
}
