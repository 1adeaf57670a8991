//! Waiting until a write is covered: until it survives the loss of any one site.

use super::timeline_of;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::rpc;
use futures::future::BoxFuture;
use oarlock_proto::v1::{self, wait_until_covered_response};
use std::future::IntoFuture;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// First word of the errors for writes and sessions that a failover has lost.
pub(crate) const REWOUND: &str = "rewound";
/// Divisor of a call's time limit: one request waits for a quarter of it, so that its member does not count as stuck.
const REQUESTS_PER_DEADLINE: u32 = 4;

/// Result of [`Client::coverage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Coverage {
    /// The revision survives the loss of any one site, or there is only one site.
    Covered,
    /// The revision was not covered in time.
    NotYet,
    /// A site does not answer, so nothing more is covered until it is back.
    SiteSilent,
    /// A failover has lost the revision.
    Lost,
}

/// Revisions for which a client need not ask whether they are covered.
#[derive(Default)]
pub(crate) struct KnownCoverage {
    /// Highest revision in a response of a cluster with several sites.
    at_risk: AtomicU64,
    /// Highest revision that a member has called covered.
    covered: AtomicU64,
}

impl KnownCoverage {
    /// Records the revision of a response.
    pub(crate) fn note_response(&self, revision: u64, several_sites: bool) {
        if several_sites {
            self.at_risk.fetch_max(revision, SeqCst);
        }
    }

    /// Forgets the revisions of a cluster that the client has left.
    pub(crate) fn forget(&self) {
        self.at_risk.store(0, SeqCst);
        self.covered.store(0, SeqCst);
    }

    /// Returns whether a member has called the revision covered. A covered revision says nothing about earlier
    /// timelines, whose last revisions may be lost.
    fn is_covered(&self, revision: u64) -> bool {
        let covered = self.covered.load(SeqCst);
        revision <= covered && timeline_of(revision) == timeline_of(covered)
    }

    fn is_at_risk(&self, revision: u64) -> bool {
        revision <= self.at_risk.load(SeqCst) && !self.is_covered(revision)
    }
}

/// Write that completes when it is covered. Created by `covered` of [`Put`](crate::kv::Put),
/// [`Delete`](crate::kv::Delete) and [`Txn`](crate::txn::Txn).
///
/// Besides the errors of the write, it has those of [`Client::wait_until_covered`]. With one site it costs nothing.
#[must_use = "nothing happens until it is awaited"]
pub struct Covered<T> {
    pub(crate) client: Client,
    pub(crate) write: BoxFuture<'static, Result<T>>,
    pub(crate) revision_of: fn(&T) -> u64,
}

impl<T: Send + 'static> IntoFuture for Covered<T> {
    type Output = Result<T>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let written = self.write.await?;
            let revision = (self.revision_of)(&written);
            if self.client.is_at_risk(revision) {
                self.client.wait_until_covered(revision).await?;
            }
            Ok(written)
        })
    }
}

impl Client {
    /// Returns whether a failover could lose a revision, as far as the client knows without asking. The revision must
    /// be that of a read or write of keys by this client or one of its sessions. Always false with one site.
    pub fn is_at_risk(&self, revision: u64) -> bool {
        self.inner.endpoints.coverage.is_at_risk(revision)
    }

    /// Waits until a revision is covered, also while a site is silent. The token of a lock or shard is such a revision.
    ///
    /// # Errors
    /// Always [`Error::Unknown`]: the write has happened, but may not last. If a failover has lost it,
    /// [`Error::is_rewound`] is true. Otherwise it was not covered within the client's time limit.
    pub async fn wait_until_covered(&self, revision: u64) -> Result<()> {
        let deadline = self.inner.options.deadline;
        let message = match self.ask_coverage(revision, deadline, false).await {
            Ok(Coverage::Covered) => return Ok(()),
            Ok(Coverage::Lost) => return Err(rewound(revision)),
            Ok(Coverage::NotYet | Coverage::SiteSilent) => format!(
                "revision {revision} is written, but not covered after {deadline:.1?}: a site is behind or silent, so \
                 a failover could lose it"
            ),
            Err(error) => format!("revision {revision} is written, but perhaps not covered: {error}"),
        };
        Err(Error::Unknown { message })
    }

    /// Waits for at most `timeout` until a revision is covered, and not at all while a site is silent. For programs
    /// that must go on when the second site is lost.
    pub async fn coverage(&self, revision: u64, timeout: Duration) -> Result<Coverage> {
        self.ask_coverage(revision, timeout, true).await
    }

    /// Waits briefly until a revision is covered that this client has read or written, before the program acts on it
    /// outside of the cluster. Waits for at most [`covered_wait`](crate::ClientBuilder::covered_wait), not at all while
    /// a site is silent, and sends nothing if there is one site.
    ///
    /// # Errors
    /// Only if a failover has lost the revision: [`Error::is_rewound`].
    pub async fn cover_before_acting(&self, revision: u64) -> Result<()> {
        let wait = self.inner.options.covered_wait;
        if wait.is_zero() || !self.is_at_risk(revision) {
            return Ok(());
        }
        // Boxed, so that the futures of callers do not grow by what only clusters with several sites need.
        match Box::pin(self.coverage(revision, wait)).await {
            Ok(Coverage::Lost) => Err(rewound(revision)),
            // The loss of the second site must not stop the work at the first.
            Ok(Coverage::Covered | Coverage::NotYet | Coverage::SiteSilent) | Err(_) => Ok(()),
        }
    }

    async fn ask_coverage(
        &self,
        revision: u64,
        timeout: Duration,
        give_up_if_silent: bool,
    ) -> Result<Coverage> {
        let known = &self.inner.endpoints.coverage;
        if known.is_covered(revision) {
            return Ok(Coverage::Covered);
        }
        let end = Instant::now().checked_add(timeout);
        loop {
            let left = end.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()));
            let wait = left.min(self.inner.options.deadline / REQUESTS_PER_DEADLINE);
            let timeout_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
            let request = v1::WaitUntilCoveredRequest { revision, timeout_ms, give_up_if_silent };
            let asked = self.ask_member_for_coverage(request);
            // With a timeout of zero, the caller wants the member's present answer.
            let coverage = match end.filter(|_| !timeout.is_zero()) {
                Some(end) => timeout_at(end, asked).await.unwrap_or(Ok(Coverage::NotYet))?,
                None => asked.await?,
            };
            if coverage == Coverage::Covered {
                known.covered.fetch_max(revision, SeqCst);
            }
            // A member also reports a silent site when the time of one request is over.
            let is_pending =
                coverage == Coverage::NotYet || coverage == Coverage::SiteSilent && !give_up_if_silent;
            if !is_pending || end.is_some_and(|end| Instant::now() >= end) {
                return Ok(coverage);
            }
        }
    }

    async fn ask_member_for_coverage(&self, request: v1::WaitUntilCoveredRequest) -> Result<Coverage> {
        use wait_until_covered_response::Coverage as Wire;
        let ask = |connection| async move {
            match rpc::coverage::wait_until_covered(connection, request).await {
                // A cluster with a member of a release before sites has one site.
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Ok(tonic::Response::new(Wire::Covered))
                }
                other => other.map(|response| response.map(|response| response.coverage())),
            }
        };
        Ok(match self.call(true, ask).await? {
            Wire::Covered => Coverage::Covered,
            Wire::NotYet => Coverage::NotYet,
            Wire::SiteSilent => Coverage::SiteSilent,
            Wire::Lost => Coverage::Lost,
        })
    }
}

fn rewound(revision: u64) -> Error {
    Error::Unknown { message: format!("{REWOUND}: a failover has lost revision {revision}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::first_revision_of;

    #[test]
    fn only_revisions_of_clusters_with_several_sites_are_at_risk() {
        let known = KnownCoverage::default();
        known.note_response(5, false);
        assert!(!known.is_at_risk(5));
        known.note_response(9, true);
        assert!(known.is_at_risk(9));
        known.note_response(12, false);
        assert!(known.is_at_risk(9) && !known.is_at_risk(12));
    }

    #[test]
    fn a_covered_revision_covers_only_its_own_timeline() {
        let (known, later) = (KnownCoverage::default(), first_revision_of(1) + 7);
        known.note_response(later, true);
        known.covered.store(later, SeqCst);
        assert!(!known.is_at_risk(later - 1));
        assert!(known.is_at_risk(9), "the failover may have lost it");
    }
}
