//! Asks other members for their reports.

use super::SiteOperations;
use crate::core::io::CoreInput;
use crate::core::sites::wire::report_from_proto;
use crate::core::sites::{Reaction, SiteReport, reaction};
use crate::shell::peer::PeerTransport;
use crate::shell::peer::site_request::ask_about_sites;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use oarlock_base::config::Url;
use oarlock_proto::unstable::peer::{SiteReply, SiteRequest};
use oarlock_types::command::ClusterMember;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Time in which a member must answer before a failover, which waits that long for a site without a network.
pub(super) const FAILOVER_SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time in which a member must answer for a command that is in no hurry.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two questions to a member that may be in a later timeline, and their timeout.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

impl SiteOperations {
    /// Sends a request to the addresses of a member. Returns `None` if no reply arrives in time.
    pub(super) async fn ask(
        &self,
        urls: &[String],
        request: &SiteRequest,
        timeout: Duration,
    ) -> Option<SiteReply> {
        let urls: Vec<Url> = urls.iter().filter_map(|url| Url::parse("peer-urls", url).ok()).collect();
        tokio::time::timeout(timeout, ask_about_sites(&self.local, &urls, request)).await.ok()?.ok()
    }

    async fn report_of(&self, member: &ClusterMember, timeout: Duration) -> Option<SiteReport> {
        self.ask(&member.peer_urls, &SiteRequest::default(), timeout).await?.report.map(report_from_proto)
    }

    /// Collects the reports of the other members, including those that a failover has removed.
    pub(super) async fn survey(&self, own: &SiteReport, timeout: Duration) -> Vec<SiteReport> {
        let others =
            own.members.iter().chain(&own.record.former_members).filter(|member| member.node != own.node);
        let reports = join_all(others.map(|member| self.report_of(member, timeout))).await;
        let mut seen = BTreeSet::from([own.node]);
        reports
            .into_iter()
            .flatten()
            .filter(|report| own.is_related(report) && seen.insert(report.node))
            .collect()
    }

    /// Looks for later timelines among the members that this one is not connected to, until its task ends.
    pub(in crate::shell::runtime) async fn search_timelines(self: Arc<Self>, transport: PeerTransport) {
        let (mut asked, mut replies) = (BTreeSet::new(), FuturesUnordered::new());
        let mut pauses = tokio::time::interval(SEARCH_EVERY);
        pauses.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = pauses.tick() => {
                    for member in self.members_out_of_touch(&transport) {
                        if asked.insert(member.node) {
                            let this = &self;
                            replies.push(async move { (member.node, this.report_of(&member, SEARCH_TIMEOUT).await) });
                        }
                    }
                }
                Some((node, report)) = replies.next() => {
                    asked.remove(&node);
                    self.note_condition(node, report.as_ref());
                    if let Some(report) = report {
                        self.react(&report).await;
                    }
                }
            }
        }
    }

    fn members_out_of_touch(&self, transport: &PeerTransport) -> Vec<ClusterMember> {
        let (status, sites) = (self.handle.status_now(), self.handle.site_status());
        if !sites.record.has_several_sites() {
            return Vec::new();
        }
        let others = status.members.iter().filter(|member| member.node != self.local.node);
        let others = others.filter(|member| !transport.is_connected(member.node));
        others.chain(&sites.record.former_members).cloned().collect()
    }

    pub(super) async fn react(&self, other: &SiteReport) {
        let Ok(own) = self.own_report().await else { return };
        match reaction(&own, other) {
            Some(Reaction::TakeOrder(order)) => {
                if let Err(reason) = self.take_failover_order(&order, Duration::ZERO).await {
                    slog::warn!(self.logger, "the order of this member's site cannot be taken"; "reason" => reason);
                }
            }
            Some(Reaction::Succeeded(timeline)) => {
                self.handle.mailbox().put_own(CoreInput::Successor(timeline))
            }
            None => {}
        }
    }
}
