//! Connections for an operator's calls to single members.
//!
//! An operator must also reach earlier timelines and abandoned members. So these calls compare only lineages, and do
//! not bind the client.

use super::channel::MemberChannel;
use super::identify::wrong_cluster;
use super::survey::tie;
use super::{Endpoints, OpenLimits};
use crate::error::Result;

/// Cluster that an operator's calls accept at an address that a member has named.
#[derive(PartialEq, Eq)]
pub(super) enum ReportedAddress {
    OwnCluster,
    AnyCluster,
}

/// Comparison of one endpoint's lineage with those that the given endpoints have shown.
pub(crate) struct LineageVotes {
    /// Number of given endpoints that may have the same lineage.
    pub(crate) agreeing: usize,
    /// Given endpoints of other lineages.
    pub(crate) differing: Vec<String>,
}

impl LineageVotes {
    pub(crate) fn is_winner(&self) -> bool {
        self.differing.is_empty() || self.agreeing > self.differing.len()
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

impl Endpoints {
    /// Connects to one endpoint. Its lineage must be the pinned one, and at a reported address that of a given endpoint.
    pub(crate) async fn open_for_operator(
        &self,
        endpoint: &str,
        limits: OpenLimits,
    ) -> Result<MemberChannel> {
        let url = self.url_of(endpoint);
        let (channel, identity) = self.ask(&url, limits).await?;
        self.lock().lineages.insert(url.clone(), identity.lineage.clone());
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

    /// Returns the lineage that an endpoint has last shown, or an empty text.
    pub(crate) fn lineage_of(&self, endpoint: &str) -> String {
        let url = self.url_of(endpoint);
        self.lock().lineages.get(&url).cloned().unwrap_or_default()
    }

    fn url_of(&self, endpoint: &str) -> String {
        self.options.urls(&[endpoint.to_owned()]).into_iter().next().unwrap_or_default()
    }

    /// Compares the lineage that this endpoint has shown with those of the given endpoints.
    pub(crate) fn lineage_votes(&self, url: &str) -> LineageVotes {
        let list = self.lock();
        let mut votes = LineageVotes { agreeing: 0, differing: Vec::new() };
        let is_pinned = list.binding.pinned_lineage().is_some();
        let own = list.lineages.get(url).map_or("", String::as_str);
        for given in &self.given {
            let Some(lineage) = list.lineages.get(given) else { continue };
            if own.is_empty() || lineage.is_empty() || lineage == own {
                votes.agreeing += 1;
            } else if !is_pinned && list.reported.get(given) != Some(&ReportedAddress::AnyCluster) {
                votes.differing.push(given.clone());
            }
        }
        votes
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
