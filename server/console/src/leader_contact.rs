//! The time at which this member last knew a leader, which is the age of its state while it has no majority.

use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_node::shell::handle::Handle;
use oarlock_types::MemberId;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Time between two looks at the member's published status.
const INTERVAL: Duration = Duration::from_secs(1);

/// The last time at which the member knew a leader. A member notices the loss up to an election timeout later.
pub struct LeaderContact(watch::Sender<Option<Instant>>);

impl LeaderContact {
    /// Follows the member's status until `closing` begins.
    pub fn track(handle: Handle, closing: &ConnectionShutdown) -> Self {
        let contact = watch::Sender::new(None);
        let sender = contact.clone();
        let mut closing = Box::pin(closing.wait_for_begin());
        tokio::spawn(async move {
            while tokio::time::timeout(INTERVAL, &mut closing).await.is_err() {
                if handle.status_now().leader != MemberId(0) {
                    sender.send_replace(Some(Instant::now()));
                }
            }
        });
        Self(contact)
    }

    /// Records that a majority has just confirmed the leader.
    pub fn note(&self) {
        self.0.send_replace(Some(Instant::now()));
    }

    /// Returns the time since then; `None` if the member has known no leader since its start.
    pub fn age_ms(&self) -> Option<u64> {
        self.0.borrow().map(|at| at.elapsed().as_millis() as u64)
    }
}
