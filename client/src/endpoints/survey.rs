//! Connections to members of the client's own cluster, and the surveys that choose or change that cluster.
//!
//! A survey asks several endpoints at once for their cluster. [`binding`](super::binding) decides what follows.

use super::binding::{
    ClusterChangeKind, ClusterIdentity, EndpointAnswer, MemberVerdict, OUTAGE_MIN, is_unknown,
    may_be_same_cluster,
};
use super::channel::MemberChannel;
use super::identify::{describe, identify, wrong_cluster};
use super::{EndpointList, Endpoints};
use crate::calls::not_sent;
use crate::cluster_change::ClusterChange;
use crate::error::{Error, Result};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use std::time::{Duration, Instant};
use tokio::time::{timeout, timeout_at};

/// Time that the other given endpoints get after the first has answered a new client.
const STRAGGLER_TIME: Duration = Duration::from_millis(250);
/// Time limit for an endpoint in a later survey, and the shortest time between two of them.
const SURVEY_TIME: Duration = Duration::from_secs(1);

/// Time limits for reaching one member.
#[derive(Clone, Copy)]
pub(crate) struct OpenLimits {
    pub(crate) connect: Duration,
    /// Limit for the member's first answer. The kernel of a frozen member still accepts connections.
    pub(crate) answer: Duration,
}

const SURVEY_LIMITS: OpenLimits = OpenLimits { connect: SURVEY_TIME, answer: SURVEY_TIME };

/// Answers of a survey, each with its endpoint.
#[derive(Default)]
struct SurveyAnswers {
    urls: Vec<String>,
    answers: Vec<EndpointAnswer>,
}

impl SurveyAnswers {
    /// Describes two endpoints of different clusters, if there are such.
    fn disagreement(&self) -> Option<String> {
        let all = || self.urls.iter().zip(self.answers.iter().map(|answer| &answer.identity));
        all().find_map(|(url, one)| {
            let (other_url, other) = all().find(|(_, other)| !may_be_same_cluster(one, other))?;
            Some(format!("{url} belongs to {}, but {other_url} to {}", describe(one), describe(other)))
        })
    }
}

impl Endpoints {
    /// Connects to an endpoint, if its member belongs to the client's cluster. An error means that nothing was sent.
    pub(crate) async fn open(&self, url: &str, limits: OpenLimits) -> Result<MemberChannel> {
        let is_bound = self.lock().binding.own().is_some();
        let (channel, identity) =
            if is_bound { self.ask(url, limits).await? } else { self.bind(url, limits).await? };

        let mut accepted = self.accept(channel.clone(), &identity);
        if accepted.is_err() && is_bound && self.is_given(url) && self.lock().begin_survey(SURVEY_TIME) {
            // The settings name this endpoint, so its cluster may have taken the place of the client's.
            let others = self.urls().into_iter().filter(|other| other != url).collect();
            let mut answers = self.ask_all(others).await;
            self.add_answer(&mut answers, url, identity.clone());
            self.choose(&answers);
            accepted = self.accept(channel, &identity);
        }

        if accepted.is_err() && is_bound && self.lock().skipped.insert(url.to_owned()) {
            log::warn!("{url} is not used for now, because it belongs to {}", describe(&identity));
        }
        accepted
    }

    /// Connects to an endpoint, and asks for its cluster.
    pub(crate) async fn ask(
        &self,
        url: &str,
        limits: OpenLimits,
    ) -> Result<(MemberChannel, ClusterIdentity)> {
        let begun = Instant::now();
        let connected = self.options.connect(url, limits.connect).await;
        if connected.is_err() && begun.elapsed() >= limits.connect {
            self.silent.note_silence();
        }
        let channel = connected?;
        let Ok(identity) = timeout(limits.answer, identify(&channel)).await else {
            self.silent.note_silence();
            return Err(not_sent(&format!("{url} gives no sign of life")));
        };
        Ok((channel, identity?))
    }

    /// Chooses the first cluster, by a survey of the given endpoints. Returns the answer of `url`.
    async fn bind(&self, url: &str, limits: OpenLimits) -> Result<(MemberChannel, ClusterIdentity)> {
        if !self.is_given(url) {
            return self.bind_to_remembered(url, limits).await;
        }
        let ask = |url| self.ask(url, limits).map(move |answer| (url, answer));
        let mut pending: FuturesUnordered<_> = self.given.iter().map(|url| ask(url)).collect();
        let mut answers = SurveyAnswers::default();
        let mut wanted = None;
        let mut end = tokio::time::Instant::now() + limits.connect + limits.answer;

        while let Ok(Some((answered, answer))) = timeout_at(end, pending.next()).await {
            if let Ok((_, identity)) = &answer {
                self.add_answer(&mut answers, answered, identity.clone());
                end = end.min(tokio::time::Instant::now() + STRAGGLER_TIME);
            }
            if answered == url {
                wanted = Some(answer);
            }
            if self.lock().binding.has_majority(&answers.answers) {
                break;
            }
        }

        self.choose(&answers);
        if let Some(disagreement) = answers.disagreement() {
            if self.lock().binding.own().is_none() && self.lock().binding.pinned_lineage().is_none() {
                return Err(tie(&disagreement));
            }
            if let Some(own) = self.lock().binding.own() {
                log::warn!("{disagreement}. The client uses {}; list only its members", describe(own));
            }
        }

        // The survey need not wait for this endpoint, but the caller does.
        while wanted.is_none() {
            let (answered, answer) =
                pending.next().await.expect("the endpoint is among those that were asked");
            if answered == url {
                wanted = Some(answer);
            }
        }
        wanted.expect("the loop has ended")
    }

    /// Binds to the cluster at an address from an earlier run, which is tried only after the given endpoints have failed.
    async fn bind_to_remembered(
        &self,
        url: &str,
        limits: OpenLimits,
    ) -> Result<(MemberChannel, ClusterIdentity)> {
        let (channel, identity) = self.ask(url, limits).await?;
        let mut list = self.lock();
        let is_same_data = list.remembered_lineage.is_empty() || list.remembered_lineage == identity.lineage;
        if is_same_data && list.binding.own().is_none() {
            list.binding
                .choose(&[EndpointAnswer { identity: identity.clone(), is_given: true }], Instant::now());
        }
        Ok((channel, identity))
    }

    /// Returns the connection with its expected cluster, if the member may be used.
    fn accept(&self, channel: MemberChannel, identity: &ClusterIdentity) -> Result<MemberChannel> {
        let answer = EndpointAnswer { identity: identity.clone(), is_given: self.is_given(&channel.url) };
        let mut list = self.lock();
        match list.binding.check(&answer) {
            MemberVerdict::Skip => return Err(wrong_cluster(&channel.url, identity, &list.binding)),
            MemberVerdict::Move(kind) => self.change_cluster(&mut list, kind, &channel.url, identity),
            MemberVerdict::Use => {}
        }
        list.skipped.remove(&*channel.url);
        Ok(channel.expecting(identity, self.epoch()))
    }

    /// Returns whether a client that uses this endpoint must [survey](Self::survey) now. If so, the caller has to.
    pub(crate) fn is_survey_due(&self, in_use: &str) -> bool {
        let mut list = self.lock();
        // A site that is cut off never learns that another has taken over, so its members cannot tell the client.
        let is_needed = list.binding.is_in_outage() || list.sites.is_any_elsewhere(&self.given, in_use);
        is_needed && list.begin_survey(OUTAGE_MIN)
    }

    /// Asks all endpoints during an outage, and otherwise the given ones and the one in use. Follows what they show.
    pub(crate) async fn survey(&self, in_use: &str) {
        let mut urls = self.urls();
        if !self.lock().binding.is_in_outage() {
            urls.retain(|url| self.is_given(url) || url == in_use);
        }
        self.choose(&self.ask_all(urls).await);
    }

    /// Connects to an endpoint whose site a failover has left behind. Also returns the client's timeline.
    pub(crate) async fn connect_to_earlier_timeline(&self, url: &str) -> Option<(MemberChannel, u64)> {
        let own = self.lock().binding.own().cloned().filter(|own| own.timeline > 0)?;
        let (channel, seen) = self.ask(url, SURVEY_LIMITS).await.ok()?;
        let is_earlier =
            seen.lineage == own.lineage && seen.origin == own.origin && seen.timeline < own.timeline;
        is_earlier.then(|| (channel.expecting(&seen, self.epoch()), own.timeline))
    }

    /// Describes two given endpoints of different clusters, if there are such.
    pub(crate) async fn compare_given(&self) -> Option<String> {
        self.ask_all(self.given.clone()).await.disagreement()
    }

    /// Returns the given endpoints without those that belong to another cluster, or to an earlier timeline.
    pub(crate) async fn given_of_own_cluster(&self) -> Result<Vec<String>> {
        let survey = self.ask_all(self.given.clone()).await;
        self.choose(&survey);
        let Some(own) = self.lock().binding.own().cloned() else {
            return survey.disagreement().map_or_else(|| Ok(self.given.clone()), |text| Err(tie(&text)));
        };

        let mut urls = self.given.clone();
        for (url, answer) in survey.urls.iter().zip(&survey.answers) {
            let seen = &answer.identity;
            let is_left_behind =
                !is_unknown(seen) && seen.cluster_id != own.cluster_id && seen.timeline < own.timeline;
            if is_left_behind || !may_be_same_cluster(&own, seen) {
                log::warn!("{url} is not used, because it belongs to {}", describe(&answer.identity));
                urls.retain(|given| given != url);
            }
        }
        Ok(urls)
    }

    async fn ask_all(&self, urls: Vec<String>) -> SurveyAnswers {
        let ask = |url| timeout(SURVEY_TIME, self.ask(url, SURVEY_LIMITS));
        let results = futures::future::join_all(urls.iter().map(|url| ask(url))).await;
        let mut answers = SurveyAnswers::default();
        for (channel, identity) in results.into_iter().flatten().flatten() {
            self.add_answer(&mut answers, &channel.url, identity);
        }
        answers
    }

    fn add_answer(&self, answers: &mut SurveyAnswers, url: &str, identity: ClusterIdentity) {
        answers.urls.push(url.to_owned());
        answers.answers.push(EndpointAnswer { identity, is_given: self.is_given(url) });
    }

    fn choose(&self, survey: &SurveyAnswers) {
        let mut list = self.lock();
        if let Some((chosen, Some(kind))) = list.binding.choose(&survey.answers, Instant::now()) {
            self.change_cluster(&mut list, kind, &survey.urls[chosen], &survey.answers[chosen].identity);
        }
    }

    /// Moves all calls, streams and sessions to the cluster at `url`.
    fn change_cluster(
        &self,
        list: &mut EndpointList,
        kind: ClusterChangeKind,
        url: &str,
        to: &ClusterIdentity,
    ) {
        let has_new_origin = kind != ClusterChangeKind::Failover;
        if has_new_origin {
            list.urls.clone_from(&self.given);
            list.first_discovery = Some(Instant::now());
            list.sites = Default::default();
            self.floor.forget(self.floor.get());
            self.coverage.forget();
        }
        list.at = list.urls.iter().position(|known| known == url).unwrap_or(0);
        list.failed.remove(url);
        list.second = None;
        list.drop_connection();

        // The epoch rises under the lock, so that no connection to the new cluster has an earlier one.
        self.epoch.send_modify(|epoch| {
            epoch.moves += 1;
            epoch.origins += u32::from(has_new_origin);
            epoch.lineages += u32::from(kind == ClusterChangeKind::Replacement);
        });

        let cause = format!("{kind:?}").to_lowercase();
        log::warn!("the client has followed a {cause} to {} at {url}", describe(to));
        let change = ClusterChange {
            kind,
            endpoint: url.to_owned(),
            lineage: to.lineage.clone(),
            cluster_id: to.cluster_id,
        };
        // Fails if nobody listens.
        let _ = self.changes.send(change);
    }
}

pub(super) fn tie(disagreement: &str) -> Error {
    Error::wrong_cluster(&format!("{disagreement}; nothing was done. List the members of one cluster only"))
}

impl EndpointList {
    /// Returns whether the last survey is at least this old. If so, records a new one.
    fn begin_survey(&mut self, interval: Duration) -> bool {
        let is_due = self.surveyed.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            self.surveyed = Some(Instant::now());
        }
        is_due
    }
}
