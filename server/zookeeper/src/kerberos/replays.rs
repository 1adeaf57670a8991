//! Notices a login that is replayed at another member.
//!
//! Java's client does not ask the member to prove itself. Nothing in such a login comes from the member, so all of it is
//! valid at every member with the same principal, whose library has a replay cache of its own. The cluster therefore
//! remembers these logins as idempotency keys.

use bytes::Bytes;
use oarlock_node::core::request::{MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_types::command::IdempotencyKey;
use oarlock_types::tree::op::ANY_VERSION;
use oarlock_types::tree::{TreeOp, path};
use oarlock_types::{Caller, Command};

/// Time for which a token is valid: Kerberos allows five minutes of clock skew in each direction.
const RETAIN_MS: u64 = 600_000;

/// Records a login, and returns true if a member has recorded it before. Below release level 5, it returns false.
///
/// The fingerprint follows from the key and the random number that the client has encrypted,
/// while others can change parts of the client's own tokens.
pub(crate) async fn is_replayed(handle: &Handle, fingerprint: &[u8]) -> Result<bool, Refusal> {
    // The checksum tells another login from a repetition of this write.
    let idempotency = IdempotencyKey {
        key: [b"kerberos ", fingerprint].concat().into(),
        retain_ms: RETAIN_MS,
        not_after_ms: 0,
        checksum: rand::random_range(1..=u32::MAX),
    };
    let nothing = Command::Tree(TreeOp::Check { path: Bytes::from_static(path::ROOT), version: ANY_VERSION });
    let write = WriteRequest { idempotency: Some(idempotency), ..WriteRequest::of(nothing) };

    let reply = handle.call_as(&Caller::Server, MemberRequest::Write(write)).await?;
    Ok(matches!(reply, MemberReply::Written(written) if written.key_reused))
}
