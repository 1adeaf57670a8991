//! Reads everything that is attached to a session, in pages.
//!
//! Attachments have no history, so each page shows the present state. A key that stays attached is listed exactly once.

use oarlock_base::ledger::MemoryUse;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal};
use oarlock_node::shell::handle::Handle;
use oarlock_types::command::{QueryReply, SessionInfo};
use oarlock_types::size::records_bytes;
use oarlock_types::{Caller, Query};
use std::time::Duration;

/// Adds the further pages to a session that was read with the first page of its attached keys.
///
/// # Errors
/// The member refuses a page, or has no memory for the whole list.
pub async fn complete(handle: &Handle, caller: &Caller, info: &mut SessionInfo) -> Result<(), Refusal> {
    let account = remote::account();
    let mut charge = account.charge(MemoryUse::Responses, 0);
    while info.has_more_attached
        && let Some(after) = info.attached.last().cloned()
    {
        let bytes = records_bytes(&info.attached, |(_, key)| key.len());
        // A lone client gets half of the capacity, and the list counts twice. Beyond that, no retry could succeed.
        if bytes > handle.ledger().capacity(MemoryUse::Responses) / 4 {
            let what = "the list of this session's keys is too large for the member's --memory-limit-bytes; read the \
                        keys by their prefix";
            return Err(Refusal::Invalid { what: what.to_owned() });
        }
        // The list is in memory twice while it is encoded. Two lists that waited for room could block each other.
        let further = 2 * bytes - charge.bytes();
        if !account.has_room(MemoryUse::Responses, further) {
            return Err(Refusal::Busy { queue: "reads of many keys" });
        }
        charge.add(further);

        let query = Query::Attached { session: info.session, after };
        let read = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
        match handle.call_as(caller, read).await {
            Ok(MemberReply::Answer { answer: QueryReply::Session(page), .. }) => {
                info.attached.extend(page.attached);
                info.has_more_attached = page.has_more_attached;
            }
            Ok(other) => unreachable!("a query for a session was answered with {other:?}"),
            Err(Refusal::OverRate { retry_ms, .. }) => {
                tokio::time::sleep(Duration::from_millis(retry_ms)).await
            }
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(())
}
