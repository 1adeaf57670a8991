//! Status of the sites for doors, and waiting until a write is covered.

use super::Handle;
use crate::core::request::Refusal;
use crate::core::sites::{SiteStatus, WriteCoverage};
use oarlock_types::site::Timeline;
use oarlock_types::{MemberId, Rejection, Revision};
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Pause between two looks at the applied revision, which has no notification.
const LOOK_EVERY: Duration = Duration::from_millis(10);

impl Handle {
    /// Returns the status of the sites without a request. With several sites it is at most 50 ms old. With one, its
    /// revisions are those of the last change of the members.
    pub fn site_status(&self) -> Arc<SiteStatus> {
        self.shared.sites.borrow().clone()
    }

    /// Returns the status of the sites with its own age added to the lags, so that they are still upper bounds.
    pub fn aged_site_status(&self) -> SiteStatus {
        let status = self.shared.sites.borrow();
        let age = self.shared.sites_time.lock().unwrap_or_else(PoisonError::into_inner).elapsed();
        status.aged_by(age.as_micros().div_ceil(1_000) as u64)
    }

    /// Returns the rest of the pause, at least 1 ms, if the pause is the reason for a refusal. Otherwise returns 0.
    pub fn pause_left_ms(&self, refusal: &Refusal, election_timeout: Duration) -> u64 {
        let is_paused = match refusal {
            Refusal::Rejected(Rejection::Paused) => true,
            // The member refuses keep-alives by itself. If it would miss the end of the pause, clients must leave it.
            Refusal::NotProposed { reason } if reason == SiteStatus::KEEP_ALIVE_PAUSED => {
                self.hears_leader(election_timeout) && self.site_status().successor.is_none()
            }
            _ => false,
        };
        if is_paused { self.aged_site_status().pause_left_ms.unwrap_or(0).max(1) } else { 0 }
    }

    fn hears_leader(&self, election_timeout: Duration) -> bool {
        let sites = self.site_status();
        if sites.sites.len() > 1 {
            return sites.leader_silent_ms.is_some_and(|ms| Duration::from_millis(ms) < election_timeout);
        }
        // A learner never campaigns, so it keeps a leader that is gone.
        let status = self.status_now();
        let own = self.local_member().node;
        let is_voter = status.members.iter().any(|member| member.node == own && !member.learner);
        is_voter && status.leader != MemberId(0)
    }

    /// Waits until the write with this revision survives the loss of a site, or is known to be lost, or the time is
    /// over. With `give_up_if_silent`, does not wait for a site that is out of reach.
    pub async fn wait_until_covered(
        &self,
        revision: Revision,
        timeout: Duration,
        give_up_if_silent: bool,
    ) -> WriteCoverage {
        let (deadline, mut statuses) = (Instant::now() + timeout, self.shared.sites.subscribe());
        loop {
            // The status must be at least as new as the revision: an entry in between may have added a site.
            let applied = self.revision_now();
            let status = statuses.borrow_and_update().clone();
            let coverage = status.coverage(revision, applied);
            let waits = coverage == WriteCoverage::NotYet
                || coverage == WriteCoverage::SiteSilent && !give_up_if_silent;
            if !waits || Instant::now() >= deadline {
                return coverage;
            }
            let until =
                if status.sites.len() > 1 { deadline } else { deadline.min(Instant::now() + LOOK_EVERY) };
            // The loop looks again in any case.
            let _ = tokio::time::timeout_at(until, statuses.changed()).await;
        }
    }

    /// Records that a client has seen a revision of this timeline. Operators see it in the status if it is a later one.
    pub fn hear_of_timeline(&self, timeline: Timeline) {
        self.shared.sites.send_if_modified(|status| {
            let is_news = timeline > status.record.timeline && Some(timeline) > status.told_timeline;
            if is_news {
                Arc::make_mut(status).told_timeline = Some(timeline);
            }
            is_news
        });
    }

    /// Publishes a new status of the sites, which was current at `time`.
    pub(crate) fn publish_sites(&self, mut new: Arc<SiteStatus>, time: std::time::Instant) {
        self.shared.sites.send_modify(|status| {
            if let Some(told) = status.told_timeline.filter(|told| *told > new.record.timeline) {
                Arc::make_mut(&mut new).told_timeline = Some(told);
            }
            *status = new;
            *self.shared.sites_time.lock().unwrap_or_else(PoisonError::into_inner) = time;
        });
    }
}
