//! Progress of the sites, as one member knows it.

use super::FailoverOrder;
use oarlock_types::site::{SiteId, SiteRecord, Timeline};
use oarlock_types::{MemberId, Revision};
use std::sync::Arc;

/// A position in the log, with the revision that the state has there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SitePosition {
    /// Index of an entry.
    pub index: u64,
    /// Revision after that entry.
    pub revision: Revision,
}

/// Progress of one site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteProgress {
    /// The site.
    pub site: SiteId,
    /// Number of its members.
    pub members: usize,
    /// Members that the leader has not heard from for an election timeout.
    pub silent: Vec<MemberId>,
    /// Members that have not caught up since they were added. They do not count for a majority of the site.
    pub uncounted: Vec<MemberId>,
    /// Highest revision that a majority of the site knows to be committed.
    pub revision: Revision,
    /// Upper bound of the lag: the site has every write that is older. `None` while that is not known.
    pub lag_ms: Option<u64>,
    /// A majority of the site answers the leader, and the leader answers this member.
    pub is_reachable: bool,
}

/// Status of all sites, as one member knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SiteStatus {
    /// The sites and timelines in this member's state.
    pub record: Arc<SiteRecord>,
    /// Site of this member.
    pub own_site: SiteId,
    /// Progress of the sites that have members.
    pub sites: Vec<SiteProgress>,
    /// Last position that this member has applied, and knows to be committed even after a power cut.
    pub known: SitePosition,
    /// Highest revision that a majority of every site knows to be committed.
    pub covered: Revision,
    /// Upper bound of the age of the oldest write that is not covered.
    pub covered_lag_ms: Option<u64>,
    /// Revision of the leader, as last heard.
    pub revision: Revision,
    /// Time since this member has heard from a leader; `None` if it has not since its start.
    pub leader_silent_ms: Option<u64>,
    /// The order that this member has taken, until its timeline has begun here.
    pub order: Option<FailoverOrder>,
    /// The order with which the current timeline has begun, if this member took it.
    pub begun_order: Option<FailoverOrder>,
    /// A later timeline that another site has begun. This one takes no more writes.
    pub successor: Option<Timeline>,
    /// A later timeline that a client has seen. No member has confirmed it, so it stops nothing.
    pub told_timeline: Option<Timeline>,
    /// Locks and sessions wait for the end of a failover's pause.
    pub is_paused: bool,
    /// Rest of the pause by this member's clock, once it has begun here. The leader's clock decides when it ends.
    pub pause_left_ms: Option<u64>,
    /// True if the member cannot follow the current timeline with its data, and must be returned.
    pub is_stranded: bool,
    /// True if the member is in a joint configuration, as during a switchover.
    pub is_changing_voters: bool,
}

/// Answer to the question whether a write survives the loss of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCoverage {
    /// A majority of every site has the write.
    Covered,
    /// Some site does not have the write yet.
    NotYet,
    /// Some site does not have the write, and does not answer.
    SiteSilent,
    /// A failover has lost the write.
    Lost,
}

impl SiteStatus {
    /// Reason in the refusal of a keep-alive during the pause.
    pub(crate) const KEEP_ALIVE_PAUSED: &str =
        "sessions get no promise during the pause after a failover or a recovery";

    /// Returns the status as it is after `age_ms` without news. A single site has no lag at any age.
    pub fn aged_by(&self, age_ms: u64) -> Self {
        let mut aged = self.clone();
        aged.pause_left_ms = self.pause_left_ms.map(|left_ms| left_ms.saturating_sub(age_ms));
        if aged.sites.len() > 1 {
            let lags = aged.sites.iter_mut().map(|site| &mut site.lag_ms).chain([&mut aged.covered_lag_ms]);
            lags.flatten().for_each(|lag_ms| *lag_ms += age_ms);
        }
        aged
    }

    /// Returns the coverage of a revision. `applied` is a revision that this member had applied when the status was
    /// current.
    pub fn coverage(&self, revision: Revision, applied: Revision) -> WriteCoverage {
        // A cluster that has lost its other sites, or never had any, needs no confirmation.
        let is_alone = self.sites.len() <= 1 && self.successor.is_none();
        let blocks = |site: &SiteProgress| !site.is_reachable && site.uncounted.len() < site.members;
        if self.record.is_lost(revision) {
            WriteCoverage::Lost
        } else if revision <= if is_alone { applied } else { self.covered } {
            WriteCoverage::Covered
        } else if self.successor.is_some() || self.sites.len() > 1 && self.sites.iter().any(blocks) {
            WriteCoverage::SiteSilent
        } else {
            WriteCoverage::NotYet
        }
    }
}
