//! Orders a failover at a member of the site, and waits until its timeline has begun.

use super::refused;
use super::survey::SiteAnswer;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::milliseconds::whole_ms;
use crate::rpc;
use futures::future::select_all;
use oarlock_proto::v1;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Pause between two questions whether the timeline has begun.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// Time limit for one such question.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Order for a site to take over from the leading one, which is gone.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is passed to `Client::failover`"]
pub struct Failover {
    request: v1::FailoverRequest,
}

impl Failover {
    /// Creates the order for this site.
    pub fn to(site: impl Into<String>) -> Self {
        Self { request: v1::FailoverRequest { site: site.into(), ..Default::default() } }
    }

    /// Begins a timeline above this one, which only clients may have seen.
    pub fn above(mut self, timeline: u64) -> Self {
        self.request.above = Some(timeline);
        self
    }

    /// Goes on with only these members, if less than a majority of the site is left. Covered writes may be lost then.
    pub fn members<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
        self.request.members = names.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the time for which no session ends and no lock or shard changes hands. Default: the longest timeout of a
    /// session that holds one. Zero is safe only if the clients of the lost site are certainly dead.
    pub fn pause(mut self, pause: Duration) -> Self {
        self.request.pause_ms = Some(whole_ms(pause));
        self
    }

    fn is_for(&self, status: &v1::SiteStatusResponse) -> bool {
        let v1::FailoverRequest { site, members, .. } = &self.request;
        status.site == *site && (members.is_empty() || members.contains(&status.name))
    }
}

/// Result of a failover.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailoverOutcome {
    /// Status of a member of the site before the order. It has the site's lag.
    pub before: v1::SiteStatusResponse,
    /// Status in the new timeline. Its last break says what was kept.
    pub after: v1::SiteStatusResponse,
    /// Length of the pause.
    pub pause: Duration,
}

impl Client {
    /// Lets a site take over, and waits until its timeline has begun. Finds a member of that site among the endpoints
    /// and the members that they know. The writes that the site did not have are lost.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the leading site works, if too few members of the site answer, or if the timeline of
    /// another order goes on. [`Error::Unknown`] if the timeline has not begun within the client's time limit.
    pub async fn failover(&self, failover: Failover) -> Result<FailoverOutcome> {
        let SiteAnswer { endpoint, status: before } = self.find_member(&failover).await?;
        let (deadline, site) = (self.inner.options.deadline, &failover.request.site);
        let send = |connection| rpc::sites::failover(connection, failover.request.clone());
        let order = match self.call_endpoint(&endpoint, deadline, send).await {
            Ok(response) => response.order,
            // The member restarts when it takes the order, which may be before it has answered.
            Err(Error::Unknown { .. }) => None,
            Err(error) => return Err(error),
        };
        let lowest = order.as_ref().map_or(before.timeline + 1, |order| order.timeline);
        let of_site =
            before.members.iter().filter(|member| member.site == *site && member.name != before.name);
        let urls: Vec<String> = of_site.flat_map(|member| member.client_urls.clone()).collect();
        let urls = std::iter::once(endpoint).chain(self.inner.endpoints.follow_reported(&urls));
        let polls = urls.map(|url| Box::pin(self.poll_timeline(url, lowest)));
        let Ok((after, ..)) = timeout_at(Instant::now() + deadline, select_all(polls)).await else {
            let what = if order.is_some() { "has taken the order" } else { "may have taken the order" };
            let message = format!(
                "site {site} {what}, but its timeline has not begun after {deadline:.1?}. See `oarlock site status`; \
                 if members of the site have failed, order the failover again"
            );
            return Err(Error::Unknown { message });
        };
        let own = order.as_ref().map_or(after.timeline, |order| order.timeline);
        if let Some(other) = other_timeline(&after, own, site) {
            return Err(refused(format!("another order came at the same time: {other} goes on")));
        }
        let pause = Duration::from_millis(order.map_or(after.pause_ms, |order| order.pause_ms));
        Ok(FailoverOutcome { before, after, pause })
    }

    async fn find_member(&self, failover: &Failover) -> Result<SiteAnswer> {
        let mut answers = self.survey(|status| failover.is_for(status)).await?;
        match answers.iter().position(|answer| failover.is_for(&answer.status)) {
            Some(at) => Ok(answers.swap_remove(at)),
            None => Err(refused(no_member(&failover.request, &answers[0].status))),
        }
    }

    /// Asks a member until it has begun the timeline `lowest` or a later one, or has heard of a later one.
    async fn poll_timeline(&self, endpoint: String, lowest: u64) -> v1::SiteStatusResponse {
        loop {
            sleep(POLL_PAUSE).await;
            let Ok(status) = self.site_status_of(&endpoint, POLL_TIMEOUT).await else { continue };
            if status.timeline >= lowest || status.successor.is_some_and(|successor| successor > lowest) {
                return status;
            }
        }
    }
}

/// Names the timeline that goes on, unless it is `own` of this site.
fn other_timeline(status: &v1::SiteStatusResponse, own: u64, site: &str) -> Option<String> {
    if let Some(successor) = status.successor.filter(|successor| *successor > own) {
        return Some(format!("timeline {successor} of another site"));
    }
    let (timeline, leading) = match &status.order {
        Some(order) if order.timeline > status.timeline => (order.timeline, &order.site),
        _ => (status.timeline, &status.leading_site),
    };
    (timeline != own || leading != site).then(|| format!("timeline {timeline} of site {leading}"))
}

/// Explains why no member was found that could take the order.
fn no_member(request: &v1::FailoverRequest, status: &v1::SiteStatusResponse) -> String {
    let site = &request.site;
    let all = || status.members.iter().chain(&status.former_members);
    let names: Vec<&str> = all().filter(|member| member.site == *site).map(|member| &*member.name).collect();
    if names.is_empty() {
        let sites: Vec<&str> = status.sites.iter().map(|site| &*site.name).collect();
        return format!("there is no site {site:?} with members; the sites are {}", sites.join(", "));
    }
    if let Some(stranger) = request.members.iter().find(|name| !names.contains(&name.as_str())) {
        return format!("{stranger:?} is not a member of site {site}; its members are {}", names.join(", "));
    }
    let silent = if request.members.is_empty() { names.join(", ") } else { request.members.join(", ") };
    format!(
        "no member of site {site} answers ({silent}); start them, or name the address of one as an endpoint"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_whose_order_lost_learns_which_timeline_goes_on() {
        let begun = v1::SiteStatusResponse { timeline: 17, leading_site: "b".into(), ..Default::default() };
        assert_eq!(other_timeline(&begun, 17, "b"), None);
        assert_eq!(other_timeline(&begun, 1, "b").as_deref(), Some("timeline 17 of site b"));
        let order = Some(v1::FailoverOrder { timeline: 33, site: "b".into(), ..Default::default() });
        let ordered = v1::SiteStatusResponse { order, ..begun.clone() };
        assert_eq!(other_timeline(&ordered, 17, "b").as_deref(), Some("timeline 33 of site b"));
        let succeeded = v1::SiteStatusResponse { successor: Some(18), ..begun };
        assert_eq!(other_timeline(&succeeded, 17, "b").as_deref(), Some("timeline 18 of another site"));
    }
}
