//! Steps that change which site leads, and the state of the sites that they depend on.

use oarlock_client::milliseconds::now_ms;
use oarlock_client::site::Failover;
use oarlock_client::wire::SiteStatusResponse;
use oarlock_client::{Client, Error};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for a linearizable read, after which the leading site counts as gone. It outlasts an election.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether the status is that of a leader, in the latest timeline.
fn is_from_leader(status: &SiteStatusResponse) -> bool {
    status.leader_id == status.header.unwrap_or_default().member_id && status.successor.is_none()
}

/// Returns the status of the sites if `site` has to take over: another site leads, and does not work.
pub(super) async fn outage(
    client: &Client,
    site: &str,
    key: String,
) -> Result<Option<SiteStatusResponse>, Error> {
    let status = client.site_status().await?;
    if status.leading_site == site || is_from_leader(&status) {
        return Ok(None);
    }
    // The runner may be unable to reach the leader's client port, although the members reach the leader.
    match client.with_deadline(PROBE_TIMEOUT).get(key).await {
        Ok(_) => Ok(None),
        Err(Error::NotProposed { .. } | Error::Unknown { .. }) => {
            Ok(Some(client.site_status().await?).filter(|status| status.leading_site != site))
        }
        // A refusal, such as that for a missing permission, is no sign of an outage.
        Err(error) => Err(error),
    }
}

/// Returns the last moment at which the leading site is known to have worked, from a status without a leader.
pub(super) fn outage_unix_ms(status: &SiteStatusResponse) -> Option<u64> {
    let lag = status.sites.iter().find(|site| site.name == status.site).and_then(|site| site.lag_ms);
    Some(now_ms().saturating_sub(lag.or(status.leader_silent_ms)?))
}

/// Waits until the pause after a failover is over, because no lock is granted before.
pub(super) async fn wait_for_end_of_pause(client: &Client) -> Result<(), Error> {
    let pause = Duration::from_millis(client.site_status().await?.pause_ms);
    if pause.is_zero() {
        return Ok(());
    }
    eprintln!("waiting for the end of the failover's pause of {}", humantime::format_duration(pause));
    loop {
        sleep(POLL_INTERVAL).await;
        let status = client.site_status().await?;
        // Without a leader the pause never ends. The request for the lock reports that.
        if status.pause_ms == 0 || status.leader_id == 0 {
            return Ok(());
        }
    }
}

/// Returns whether a site leads.
pub(super) fn leads(status: &SiteStatusResponse, site: &str) -> bool {
    status.leading_site == site && status.leader_id != 0
}

/// Returns whether all members of a site are in the cluster, answer and have caught up.
pub(super) fn has_returned(status: &SiteStatusResponse, site: &str) -> bool {
    let progress = status.sites.iter().find(|progress| progress.name == site);
    !is_left_behind(status, site)
        && progress.is_some_and(|site| site.silent.is_empty() && site.uncounted.is_empty())
}

fn is_left_behind(status: &SiteStatusResponse, site: &str) -> bool {
    status.former_members.iter().any(|member| member.site == site)
}

/// Lets a site take over. Succeeds also if the order of another runner has had that effect.
pub(super) async fn failover(client: &Client, site: &str, pause: Option<Duration>) -> Result<(), Error> {
    let order = pause.into_iter().fold(Failover::to(site), Failover::pause);
    let Err(error) = client.failover(order).await else { return Ok(()) };
    let deadline = Instant::now() + PROBE_TIMEOUT;
    while Instant::now() < deadline {
        if client.site_status().await.is_ok_and(|status| leads(&status, site)) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(error)
}

/// Lets a site lead. Tries for `retry_for`, because a site that has just returned may still be a little behind.
pub(super) async fn switchover(client: &Client, site: &str, retry_for: Duration) -> Result<(), Error> {
    let begun = Instant::now();
    loop {
        match client.switchover(site).await {
            Err(_) if begun.elapsed() < retry_for => sleep(POLL_INTERVAL * 5).await,
            outcome => return outcome,
        }
    }
}

/// Lets the members of a site that a failover has removed follow again, and waits until they have caught up.
pub(super) async fn return_site(client: &Client, site: &str) -> Result<(), Error> {
    if is_left_behind(&client.site_status().await?, site) {
        client.return_site(site).await?;
    }
    while !has_returned(&client.site_status().await?, site) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
