//! Notice for streams that their member has been without a leader for a while, and so hears of no changes.

use oarlock_node::handle::Handle;
use oarlock_types::MemberId;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// Number of election timeouts without a leader after which streams end. Opening all of them again costs more than an
/// election.
const TIMEOUTS_WITHOUT_LEADER: u32 = 3;

/// Source of the notices. One task looks for the leader on behalf of all streams, and starts with the first of them.
pub struct LeaderLosses {
    handle: Handle,
    election: Duration,
    notices: OnceLock<watch::Sender<()>>,
}

impl LeaderLosses {
    /// Creates the source for a member with this election timeout.
    pub fn new(handle: Handle, election: Duration) -> Arc<Self> {
        Arc::new(Self { handle, election, notices: OnceLock::new() })
    }

    /// Returns whether the member knows a leader now.
    pub fn has_leader(&self) -> bool {
        self.handle.status_now().leader != MemberId(0)
    }

    /// Returns a future that completes when no leader was known for several election timeouts in a row.
    pub fn next(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let start = || {
            let notices = watch::Sender::new(());
            tokio::spawn(report(Arc::downgrade(self), self.election, notices.clone()));
            notices
        };
        let mut notices = self.notices.get_or_init(start).subscribe();
        async move {
            // Without a sender, the server is stopping, which ends the stream in another way.
            if notices.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

async fn report(losses: Weak<LeaderLosses>, election: Duration, notices: watch::Sender<()>) {
    let mut without = 0;
    loop {
        tokio::time::sleep(election).await;
        let Some(losses) = losses.upgrade() else { return };
        without = if losses.has_leader() { 0 } else { without + 1 };
        if without == TIMEOUTS_WITHOUT_LEADER {
            without = 0;
            notices.send_replace(());
        }
    }
}
