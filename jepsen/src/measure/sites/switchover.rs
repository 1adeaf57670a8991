//! Switches between the sites under load, while clients at both sites hold locks.

use super::SiteMeasurements;
use super::findings::{SiteFindings, time_text};
use super::following::{WARM_UP, failed_calls};
use super::testbed::{SITE_NAMES, SiteTestbed};
use crate::measure::cannot;
use crate::measure::figures::{Durations, longest_gap};
use crate::measure::load::{CallKind, Mix};
use crate::run::RunError;
use futures::future::try_join_all;
use oarlock_client::{Client, Hold, Session};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Number of locks that are held at each site, each by a session of its own.
const LOCKS: usize = 50;
/// Time between two switchovers.
const REST: Duration = Duration::from_millis(300);
/// Longest time without a successful write.
const GOAL: Duration = Duration::from_secs(1);

pub(super) async fn measure(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    sites.wait_caught_up().await?;
    let (mut holders, mut losses, mut loads) = (Vec::new(), JoinSet::new(), Vec::new());
    for (site, name) in SITE_NAMES.into_iter().enumerate() {
        let (client, runtime) = sites.client_at(site)?;
        let locks = (0..LOCKS).map(|number| hold(client.clone(), format!("/held/{name}/{number}")));
        let held = runtime.spawn(try_join_all(locks)).await.map_err(cannot("run a client"))?;
        for (session, hold) in held.map_err(cannot("take a lock"))? {
            let (token, lost) = (hold.guard(), hold.lost());
            losses.spawn(async move { format!("{token:?}: {:?}", lost.await.cause) });
            holders.push((hold.guard(), hold, session));
        }
        loads.push(sites.load_at(site, Mix { kinds: &[CallKind::Put], rate: arguments.rate / 2 }, name)?);
    }
    sleep(WARM_UP).await;
    let (began, mut commands) = (Instant::now(), Vec::new());
    for round in 1..=arguments.switchovers {
        let (site, ordered) = (sites.following(), Instant::now());
        sites.order(site, &["site", "switchover", SITE_NAMES[site]]).await?;
        sites.leading = site;
        commands.push(ordered.elapsed());
        eprintln!("switchover {round}: {}", time_text(ordered.elapsed()));
        sleep(REST).await;
        sites.wait_caught_up().await?;
    }
    let window = began..Instant::now();
    let calls = try_join_all(loads.into_iter().map(|load| load.finish())).await?.concat();
    let (latencies, commands) = (Durations::latencies(&calls, &window), Durations::from_iter(commands));
    findings.figure("`site switchover`, median", time_text(commands.percentile(50)));
    findings.figure("`site switchover`, worst", time_text(commands.longest()));
    findings.figure("writes", calls.len());
    findings.check("failed writes", &failed_calls(&calls, began));
    findings.figure("write, p99", time_text(latencies.percentile(99)));
    findings.figure("write, worst", time_text(latencies.longest()));
    findings.time_goal("longest time without a write", longest_gap(&calls, &window), GOAL);

    let mut lost = Vec::from_iter(std::iter::from_fn(|| losses.try_join_next()).flatten());
    let inspector = sites.inspector_of(sites.leading)?;
    for (token, ..) in &holders {
        if !inspector.check_token(token).await.map_err(cannot("check a token"))? {
            lost.push(format!("{token:?} is stale"));
        }
    }
    findings.figure("locks held", holders.len());
    findings.check("lost locks and stale tokens", &lost);
    try_join_all(holders.into_iter().map(|(.., session)| session.close()))
        .await
        .map_err(cannot("close a session"))?;
    Ok(())
}

async fn hold(client: Client, lock: String) -> oarlock_client::Result<(Session, Hold)> {
    let session = client.session().open().await?;
    let hold = session.mutex(lock).acquire().await?;
    Ok((session, hold))
}
