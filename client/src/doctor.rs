//! Asks the cluster for its findings: what is wrong, or soon will be.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::member_discovery::SERIALIZABLE_MEMBERS;
use crate::rpc;
use futures::stream::{FuturesUnordered, StreamExt};
use oarlock_proto::v1;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Time that the other members still get after the first answer. Each needs up to a second.
const STRAGGLER_TIME: Duration = Duration::from_millis(1_500);
/// Time between the two questions for fresh findings. A member shares a survey for 250 ms, and compares each member's
/// progress with what was committed at a survey at least 900 ms earlier.
const FRESH_AFTER: Duration = Duration::from_millis(1_200);

impl Client {
    /// Returns the findings about the cluster. Needs the role `operator`, but no majority.
    ///
    /// A member that is cut off sees another cluster than the rest does. So all endpoints are asked, and also the
    /// members that an endpoint knows, unless it has a working cluster without pending findings. The answer is that of
    /// the member that reaches most, and has most findings, in the latest timeline of most endpoints' cluster. Answers
    /// that come more than 1.5 s after the first one do not count.
    ///
    /// # Errors
    /// [`Error::NotProposed`] with all tried addresses if no member answers, or else the refusal of a member.
    pub async fn diagnose(&self) -> Result<v1::DiagnoseResponse> {
        Ok(self.best_diagnosis().await?.1)
    }

    /// Returns findings from facts that were all collected after this call began, for a decision such as a restart.
    /// Takes a little over a second, in which a member that lacks earlier writes is found to be behind.
    ///
    /// # Errors
    /// As for [`diagnose`](Self::diagnose), and if the chosen member fails meanwhile.
    pub async fn diagnose_fresh(&self) -> Result<v1::DiagnoseResponse> {
        // Asking twice needs no support from the member, so it also works during an upgrade from release 0.3.
        let (endpoint, _) = self.best_diagnosis().await?;
        tokio::time::sleep(FRESH_AFTER).await;
        self.diagnose_at(endpoint, self.inner.options.deadline / 2).await.1
    }

    /// Returns the endpoint of the best informed member, with its answer.
    async fn best_diagnosis(&self) -> Result<(String, v1::DiagnoseResponse)> {
        let limit = self.inner.options.deadline / 2;
        let (mut asked, mut end) = (self.endpoints(), Instant::now() + self.inner.options.deadline);
        let mut pending: FuturesUnordered<_> =
            asked.iter().map(|url| self.diagnose_at(url.clone(), limit)).collect();
        let (mut answers, mut failures) = (Vec::new(), Vec::new());

        // A good answer does not end the wait, because a site that has missed a failover feels healthy.
        while let Ok(Some((endpoint, answer, urls))) = timeout_at(end, pending.next()).await {
            if !answer.as_ref().is_ok_and(is_settled) {
                for url in self.inner.endpoints.follow_reported(&urls) {
                    if !asked.contains(&url) {
                        asked.push(url.clone());
                        pending.push(self.diagnose_at(url, limit));
                    }
                }
            }
            match answer {
                Ok(answer) => {
                    end = end.min(Instant::now() + STRAGGLER_TIME);
                    answers.push((endpoint, answer));
                }
                Err(error) => failures.push((endpoint, error)),
            }
        }

        // A member that has just started has no findings yet, only pending ones.
        let rank = |(endpoint, answer): &(String, v1::DiagnoseResponse)| {
            let running = answer.members.iter().filter(|member| member.role != "silent").count();
            let standing = self.inner.endpoints.standing(endpoint);
            (
                standing,
                has_taken_over(answer),
                is_settled(answer),
                answer.available,
                running,
                answer.findings.len(),
            )
        };
        answers.into_iter().max_by_key(rank).ok_or_else(|| no_answer(&asked, failures))
    }

    /// Asks one endpoint. Also returns the client URLs of the members that it knows, even if its release is too old.
    async fn diagnose_at(
        &self,
        endpoint: String,
        limit: Duration,
    ) -> (String, Result<v1::DiagnoseResponse>, Vec<String>) {
        let diagnose = |connection| rpc::doctor::diagnose(connection, v1::DiagnoseRequest {});
        let (answer, urls) = match self.call_endpoint(&endpoint, limit, diagnose).await {
            Ok(answer) => {
                let urls = answer.members.iter().flat_map(|member| member.client_urls.clone()).collect();
                (Ok(answer), urls)
            }
            Err(error @ Error::Invalid { .. }) if !error.wants_login() => {
                let list = |connection| rpc::cluster::list_members(connection, SERIALIZABLE_MEMBERS);
                match self.call_endpoint(&endpoint, limit, list).await {
                    Ok(list) => {
                        let message =
                            format!("{endpoint} runs a release without findings; upgrade a member first");
                        let urls = list.members.into_iter().flat_map(|member| member.client_urls).collect();
                        (Err(Error::Invalid { message }), urls)
                    }
                    Err(_) => (Err(error), Vec::new()),
                }
            }
            Err(error) => (Err(error), Vec::new()),
        };
        (endpoint, answer, urls)
    }
}

fn is_settled(answer: &v1::DiagnoseResponse) -> bool {
    answer.available && answer.pending.is_empty()
}

/// Returns whether a member serves, and knows that it has left others behind. Members of release 0.4 do not show their
/// timeline without a login, so this tells the new site from them.
fn has_taken_over(answer: &v1::DiagnoseResponse) -> bool {
    let mut findings = answer.findings.iter().chain(&answer.pending);
    answer.available
        && findings.any(|finding| matches!(finding.code.as_str(), "site-removed" | "split-brain"))
}

/// Returns a member's refusal, such as that of a password, or else lists what happened at each address.
fn no_answer(asked: &[String], failures: Vec<(String, Error)>) -> Error {
    let is_foreign = |(_, error): &(String, Error)| error.is_wrong_cluster();
    if let Some((_, error)) = failures.first()
        && failures.iter().all(is_foreign)
    {
        return error.clone();
    }

    let tried = asked.iter().map(|url| match failures.iter().find(|(endpoint, _)| endpoint == url) {
        Some((_, error)) => format!("{url} ({error})"),
        None => url.clone(),
    });
    let message = format!("no member answers; tried {}", tried.collect::<Vec<_>>().join(", "));
    let refusals = failures.into_iter().map(|(_, error)| error).filter(|error| !error.is_passing());
    let most_telling =
        refusals.min_by_key(|error| matches!(error, Error::Invalid { .. }) && !error.wants_login());
    most_telling.unwrap_or(Error::NotProposed { code: v1::ErrorCode::Unavailable, message })
}
