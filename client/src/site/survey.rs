//! Asks all members for the status of the sites. After a failover they differ, so no single member will do.

use crate::client::Client;
use crate::endpoints::{LineageVotes, OpenLimits};
use crate::error::{Error, Result};
use crate::member_discovery::SERIALIZABLE_MEMBERS;
use crate::rpc::{self, CallConnection, ResponseFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use oarlock_proto::v1;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Time that the other members still get after the latest answer.
const STRAGGLER_TIME: Duration = Duration::from_secs(2);
/// Time that the given endpoints get to contradict the lineage of an answer that is enough.
const LINEAGE_TIME: Duration = Duration::from_millis(250);

/// Answer of one member.
pub(super) struct SiteAnswer {
    pub(super) endpoint: String,
    pub(super) status: v1::SiteStatusResponse,
}

impl Client {
    /// Returns the status of the sites as the best informed member sees it; see [`site_statuses`](Self::site_statuses).
    pub async fn site_status(&self) -> Result<v1::SiteStatusResponse> {
        Ok(self.survey(is_leader).await?.swap_remove(0).status)
    }

    /// Asks all endpoints, and all members that they know, for the status of the sites. Returns one answer of each
    /// member, and at least one. The best informed member comes first: the leader of the latest timeline, or else the
    /// member of it that knows most.
    pub async fn site_statuses(&self) -> Result<Vec<v1::SiteStatusResponse>> {
        Ok(self.survey(|_| false).await?.into_iter().map(|answer| answer.status).collect())
    }

    /// Returns the status of the sites as one endpoint sees it. Makes only one attempt.
    pub async fn site_status_of(&self, endpoint: &str, timeout: Duration) -> Result<v1::SiteStatusResponse> {
        let ask = |connection| rpc::sites::status(connection, v1::SiteStatusRequest {});
        self.call_endpoint(endpoint, timeout, ask).await
    }

    /// Sends one request to one endpoint, over a connection of its own.
    pub(crate) async fn call_endpoint<T>(
        &self,
        endpoint: &str,
        timeout: Duration,
        send: impl FnOnce(CallConnection) -> ResponseFuture<T>,
    ) -> Result<T> {
        let ask = async {
            let limits = OpenLimits { connect: timeout, answer: timeout };
            let channel = self.inner.endpoints.open_for_operator(endpoint, limits).await?;
            let answer =
                send(CallConnection { channel, login: self.inner.login.clone(), time_left: timeout });
            answer.await.map(tonic::Response::into_inner).map_err(|status| Error::from_status(&status))
        };
        let late = |_| Error::Unknown { message: format!("{endpoint} did not answer within {timeout:.1?}") };
        tokio::time::timeout(timeout, ask).await.map_err(late)?
    }

    /// Sends one request to the best informed member.
    pub(super) async fn call_best_member<T>(
        &self,
        send: impl FnOnce(CallConnection) -> ResponseFuture<T>,
    ) -> Result<T> {
        let best = self.survey(is_leader).await?.swap_remove(0);
        self.call_endpoint(&best.endpoint, self.inner.options.deadline, send).await
    }

    /// Asks the members until one gives an answer that `is_enough`, or all have had their time. Returns at least one
    /// answer, the best first. That has the lineage of most given endpoints.
    pub(super) async fn survey(
        &self,
        is_enough: impl Fn(&v1::SiteStatusResponse) -> bool,
    ) -> Result<Vec<SiteAnswer>> {
        let limit = self.inner.options.deadline / 2;
        let (last, mut asked) = (Instant::now() + limit, self.endpoints());
        let mut pending: FuturesUnordered<_> =
            asked.iter().map(|url| self.ask_site(url.clone(), limit)).collect();
        let (mut answers, mut failure, mut end) = (Vec::<SiteAnswer>::new(), None::<Error>, last);
        let votes = |answer: &SiteAnswer| self.inner.endpoints.lineage_votes(&answer.endpoint);

        while let Ok(Some((answer, members))) = timeout_at(end, pending.next()).await {
            let urls: Vec<String> = members.into_iter().flat_map(|member| member.client_urls).collect();
            for url in self.inner.endpoints.follow_reported(&urls) {
                if !asked.contains(&url) {
                    asked.push(url.clone());
                    pending.push(self.ask_site(url, limit));
                }
            }
            match answer {
                Ok(answer) => {
                    if answers.iter().all(|known| identity(&known.status) != identity(&answer.status)) {
                        answers.push(answer);
                    }
                    let enough = answers.iter().filter(|known| is_enough(&known.status)).map(votes);
                    let patience =
                        match enough.filter(LineageVotes::is_winner).map(|votes| votes.is_majority()).max() {
                            Some(true) => break,
                            Some(false) => LINEAGE_TIME,
                            None => STRAGGLER_TIME,
                        };
                    end = last.min(Instant::now() + patience);
                }
                // A refusal, such as that of a password, says more than a member that is away.
                Err(error) if failure.as_ref().is_none_or(Error::is_passing) => failure = Some(error),
                Err(_) => {}
            }
        }

        answers.sort_by_key(|answer| std::cmp::Reverse((votes(answer).is_winner(), rank(&answer.status))));
        let best = answers.first().ok_or_else(|| nobody_answers(failure, limit))?;
        votes(best).check(&best.endpoint)?;

        // A foreign member would look like a site that a failover has left behind.
        let own = best.endpoint.clone();
        answers.retain(|answer| self.inner.endpoints.is_related(&own, &answer.endpoint));
        Ok(answers)
    }

    /// Asks one endpoint. Also returns the members that it knows, even if its release has no sites.
    async fn ask_site(&self, endpoint: String, limit: Duration) -> (Result<SiteAnswer>, Vec<v1::Member>) {
        let error = match self.site_status_of(&endpoint, limit).await {
            Ok(status) => {
                self.inner.endpoints.note_site_status(&endpoint, &status);
                // A former member that has founded a cluster of its own must be found, too.
                let former = status.former_members.iter().flat_map(|member| member.client_urls.clone());
                self.inner.endpoints.allow_any_cluster_at(&Vec::from_iter(former));
                let members = [&status.members[..], &status.former_members[..]].concat();
                return (Ok(SiteAnswer { endpoint, status }), members);
            }
            Err(error @ Error::Invalid { .. }) if !error.wants_login() => error,
            Err(error) => return (Err(error), Vec::new()),
        };
        let list = |connection| rpc::cluster::list_members(connection, SERIALIZABLE_MEMBERS);
        let Ok(list) = self.call_endpoint(&endpoint, limit, list).await else {
            return (Err(error), Vec::new());
        };
        let id = list.header.unwrap_or_default().member_id;
        let name =
            list.members.iter().find(|member| member.id == id).map_or(&endpoint, |member| &member.name);
        let message = format!("member {name:?} runs a release without sites; upgrade all members first");
        (Err(Error::Invalid { message }), list.members)
    }
}

fn nobody_answers(failure: Option<Error>, limit: Duration) -> Error {
    let message = match failure {
        Some(error) if !error.is_passing() || error.is_wrong_cluster() => return error,
        Some(error) => format!("no member answers: {error}"),
        None => format!("no member answers within {limit:.1?}"),
    };
    Error::NotProposed { code: v1::ErrorCode::Unavailable, message }
}

fn identity(status: &v1::SiteStatusResponse) -> (u64, u64) {
    let header = status.header.unwrap_or_default();
    (header.cluster_id, header.member_id)
}

/// Returns whether the member leads, and knows of no later timeline.
fn is_leader(status: &v1::SiteStatusResponse) -> bool {
    status.leader_id == identity(status).1 && status.successor.is_none() && !status.stranded
}

fn rank(status: &v1::SiteStatusResponse) -> (u64, Option<u64>, bool, u64) {
    let ordered = status.order.as_ref().map(|order| order.timeline);
    (status.timeline, ordered, status.leader_id == identity(status).1, status.known_index)
}
