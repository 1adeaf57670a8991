//! Connections for an operator's calls to single members.
//!
//! An operator must also reach earlier timelines and abandoned members. So these calls compare only lineages, and do
//! not bind the client. Below release level 5, the origin stands in for the lineage.

use super::binding::{ClusterIdentity, is_unknown, may_be_same_cluster};
use super::channel::MemberChannel;
use super::identify::{identity_from_sites, wrong_cluster};
use super::survey::tie;
use super::{Endpoints, OpenLimits};
use crate::error::Result;
use oarlock_proto::v1;

/// Cluster that an operator's calls accept at an address that a member has named.
#[derive(PartialEq, Eq)]
pub(super) enum ReportedAddress {
    OwnCluster,
    AnyCluster,
}

/// Comparison of one endpoint's lineage with those that the given endpoints have shown.
pub(crate) struct LineageVotes {
    /// Number of given endpoints that may have the same lineage.
    agreeing: usize,
    /// Given endpoints of other lineages.
    differing: Vec<String>,
    /// Number of all given endpoints, also of silent ones.
    given: usize,
}

impl LineageVotes {
    pub(crate) fn is_winner(&self) -> bool {
        self.differing.is_empty() || self.agreeing > self.differing.len()
    }

    /// Returns whether no further answer can outvote this lineage.
    pub(crate) fn is_majority(&self) -> bool {
        2 * self.agreeing > self.given
    }

    /// Warns of other lineages, or fails if the one at `url` is not the most frequent one.
    pub(crate) fn check(&self, url: &str) -> Result<()> {
        let Some(other) = self.differing.first() else { return Ok(()) };
        let disagreement = format!("{url} and {other} belong to different clusters");
        if !self.is_winner() {
            return Err(tie(&disagreement));
        }
        log::warn!("{disagreement}. The client uses that of {url}; list only its members");
        Ok(())
    }
}

/// Confidence that a member speaks for the cluster that the operator means, from the lowest to the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EndpointStanding {
    /// At least as many given endpoints have shown other lineages.
    Outvoted,
    /// Another member has shown a failover that this one has missed.
    LeftBehind,
    /// No answer speaks against the member.
    Accepted,
}

impl Endpoints {
    /// Connects to one endpoint. Its lineage must be the pinned one, and at a reported address that of a given endpoint.
    pub(crate) async fn open_for_operator(
        &self,
        endpoint: &str,
        limits: OpenLimits,
    ) -> Result<MemberChannel> {
        let url = self.url_of(endpoint);
        let (channel, identity) = self.ask(&url, limits).await?;
        self.lock().identities.insert(url.clone(), identity.clone());
        let votes = self.lineage_votes(&url);

        let list = self.lock();
        let is_foreign = match list.binding.pinned_lineage() {
            Some(pinned) => pinned != identity.lineage,
            None => {
                list.reported.get(&url) == Some(&ReportedAddress::OwnCluster)
                    && votes.agreeing == 0
                    && !votes.differing.is_empty()
            }
        };
        if is_foreign { Err(wrong_cluster(&url, &identity, &list.binding)) } else { Ok(channel) }
    }

    /// Records the cluster of a member of release 0.4 that has told it only after a login.
    pub(crate) fn note_site_status(&self, url: &str, status: &v1::SiteStatusResponse) {
        if let Some(identity) = self.lock().identities.get_mut(url)
            && is_unknown(identity)
        {
            *identity = identity_from_sites(status);
        }
    }

    /// Returns the lineage that an endpoint has last shown, or an empty text.
    pub(crate) fn lineage_of(&self, endpoint: &str) -> String {
        let url = self.url_of(endpoint);
        self.lock().identities.get(&url).map(|identity| identity.lineage.clone()).unwrap_or_default()
    }

    fn url_of(&self, endpoint: &str) -> String {
        self.options.urls(&[endpoint.to_owned()]).into_iter().next().unwrap_or_default()
    }

    /// Compares the lineage that this endpoint has shown with those of the given endpoints.
    pub(crate) fn lineage_votes(&self, url: &str) -> LineageVotes {
        let list = self.lock();
        let mut votes = LineageVotes { agreeing: 0, differing: Vec::new(), given: self.given.len() };
        let is_pinned = list.binding.pinned_lineage().is_some();
        let own = list.identities.get(url);
        for given in &self.given {
            let Some(other) = list.identities.get(given) else { continue };
            if own.is_none_or(|own| may_share_lineage(own, other)) {
                votes.agreeing += 1;
            } else if !is_pinned && list.reported.get(given) != Some(&ReportedAddress::AnyCluster) {
                votes.differing.push(given.clone());
            }
        }
        votes
    }

    /// Judges an endpoint by what the members have shown without a login.
    pub(crate) fn standing(&self, url: &str) -> EndpointStanding {
        let votes = self.lineage_votes(url);
        let list = self.lock();
        let is_left_behind = list.identities.get(url).is_some_and(|own| {
            let mut later = list.identities.values().filter(|other| other.timeline > own.timeline);
            later.any(|other| may_be_same_cluster(own, other))
        });

        if list.identities.values().any(is_unknown) {
            // Members of release 0.4 that need a password would outvote their own successors.
            EndpointStanding::Accepted
        } else if !votes.is_winner() {
            EndpointStanding::Outvoted
        } else if is_left_behind {
            EndpointStanding::LeftBehind
        } else {
            EndpointStanding::Accepted
        }
    }

    /// Returns whether the member at `url` may be a present or former one of the cluster at `own`.
    pub(crate) fn is_related(&self, own: &str, url: &str) -> bool {
        let list = self.lock();
        let identities = list.identities.get(own).zip(list.identities.get(url));
        list.reported.get(url) == Some(&ReportedAddress::AnyCluster)
            || identities.is_none_or(|(own, other)| may_share_lineage(own, other))
    }

    /// Returns those of the URLs in a member's answer that an operator's calls may use.
    pub(crate) fn follow_reported(&self, reported: &[String]) -> Vec<String> {
        let urls = self.acceptable(reported);
        for url in &urls {
            self.lock().reported.entry(url.clone()).or_insert(ReportedAddress::OwnCluster);
        }
        urls
    }

    /// Lets an operator's calls use these reported URLs whatever their lineage is.
    pub(crate) fn allow_any_cluster_at(&self, reported: &[String]) {
        let urls = self.acceptable(reported);
        self.lock().reported.extend(urls.into_iter().map(|url| (url, ReportedAddress::AnyCluster)));
    }
}

fn may_share_lineage(one: &ClusterIdentity, other: &ClusterIdentity) -> bool {
    match (one.lineage.is_empty(), other.lineage.is_empty()) {
        (false, false) => one.lineage == other.lineage,
        // In an unfinished failover, a member without a leader can show a new origin. That must not stop the operator.
        (true, true) if !one.has_leader || !other.has_leader => true,
        _ => may_be_same_cluster(one, other),
    }
}
