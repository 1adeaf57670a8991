//! Submits a stream's requests to the member, in order.

use oarlock_node::core::request::{Refusal, TaggedRequest};
use oarlock_node::shell::handle::Conn;
use std::time::Duration;

/// Number of attempts to submit requests to a busy member, and the pause between them.
const TRIES: u32 = 100;
const PAUSE: Duration = Duration::from_millis(5);

/// Submits all these requests to the member, or none. While the member's queue is full, the stream waits a little:
/// refusing one write and accepting the next would break their order.
///
/// # Errors
/// The member refuses the requests, or is still busy after half a second. `requests` still has them then.
pub async fn offer(conn: &Conn, requests: &mut Vec<TaggedRequest>) -> Result<(), Refusal> {
    for _ in 1..TRIES {
        match conn.submit_all(requests) {
            Err(Refusal::Busy { .. } | Refusal::OverShare { .. } | Refusal::OverRate { .. }) => {
                tokio::time::sleep(PAUSE).await;
            }
            offered => return offered,
        }
    }
    conn.submit_all(requests)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::outbox::{Outbox, StreamLimits};
    use oarlock_node::core::request::MemberRequest;
    use oarlock_node::shell::handle::{Handle, LocalMember};
    use oarlock_node::shell::mailbox::MailboxLimits;
    use std::convert::Infallible;
    use std::sync::Arc;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_full_node_is_asked_again_for_a_while() {
        let limits = MailboxLimits { requests: 1, ..MailboxLimits::default() };
        let handle = Handle::new(LocalMember::default(), limits);
        let conn = handle.open_conn(Arc::new(Outbox::<Infallible>::new(StreamLimits::default())));
        let mut requests = vec![TaggedRequest::new(1, MemberRequest::Status)];
        let begun = Instant::now();
        assert_eq!(offer(&conn, &mut requests).await, Ok(()));
        assert!(requests.is_empty() && begun.elapsed().is_zero());
        // Nothing takes requests out of this member's mailbox.
        requests.push(TaggedRequest::new(2, MemberRequest::Status));
        let refused = offer(&conn, &mut requests).await;
        assert!(matches!(refused, Err(Refusal::Busy { .. })), "{refused:?}");
        assert!(begun.elapsed() >= PAUSE * (TRIES - 1));
        assert_eq!(requests.len(), 1, "it can still be answered");
    }
}
