//! Lets both sites serve while the link is cut, mends the link, and goes on with one of the two histories.

use super::SiteMeasurements;
use super::audit::LossAudit;
use super::clients::{AcknowledgedWrite, GrantedTokens, SiteWriters, take_evidence};
use super::findings::SiteFindings;
use super::testbed::SiteTestbed;
use crate::measure::testbed::READY;
use crate::run::RunError;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Length of the load before the cut, between the cut and the failover, and after the old site has stopped.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Time from mending the link to the old site's last write that should not be exceeded.
const GOAL: Duration = Duration::from_secs(2);

pub(super) async fn measure(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    let (mut audit, tokens, mut wrongly_lost) = (LossAudit::default(), GrantedTokens::default(), Vec::new());
    for (round, keeps_old) in [(0, false), (1, true)] {
        let (old, new) = (sites.leading, sites.following());
        let writers = |site| SiteWriters::start(sites, site, round, arguments.rate / 2, false);
        let (at_old, at_new) = (writers(old)?, writers(new)?);
        let contenders = (tokens.contend_at(sites, old)?, tokens.contend_at(sites, new)?);
        sleep(SETTLE_TIME).await;
        sites.cut_link(true);
        sleep(SETTLE_TIME).await;
        let mut summary = sites.failover(arguments.pause).await?;
        let (began, new_timeline) = (Instant::now(), summary.first_revision);
        tokens.wait_for(sites, new_timeline).await?;
        tokio::time::sleep_until((began + arguments.split_time).into()).await;

        let mended = Instant::now();
        sites.cut_link(false);
        wait_succeeded(sites, old).await?;
        sleep(SETTLE_TIME).await;
        drop(contenders);
        let writes = [at_old.cancel().await, at_new.finish().await?].concat();
        let is_old = |write: &AcknowledgedWrite| write.revision < new_timeline;
        let last_old = writes.iter().filter(|write| is_old(write)).map(|write| write.at).max();
        let has_new = writes.iter().any(|write| !is_old(write));
        let Some(last_old) = last_old.filter(|at| *at > began && has_new) else {
            return Err(RunError("only one site has served while the link was cut".into()));
        };
        let name = format!("round {}: last write of the old site after the link was mended", round + 1);
        findings.time_goal(&name, last_old.saturating_duration_since(mended), GOAL);

        if keeps_old {
            summary = sites.failover(arguments.pause).await?;
        }
        sites.return_site().await?;
        let evidence = take_evidence(sites, round, summary, writes).await?;
        let of_chosen = evidence.lost().filter(|write| is_old(write) == keeps_old);
        wrongly_lost.extend(of_chosen.map(|write| format!("{} of revision {}", write.key, write.revision)));
        audit.add(&evidence);
    }
    audit.report_losses(findings);
    findings.check("lost writes of the chosen history", &wrongly_lost);
    tokens.report(findings);
    Ok(())
}

/// Waits until all members of a site have heard that the other one has taken over.
async fn wait_succeeded(sites: &mut SiteTestbed, site: usize) -> Result<(), RunError> {
    let have_heard = async |sites: &SiteTestbed| {
        for member in &sites.members[site] {
            member.site_status().await?.successor.ok_or_else(|| format!("{} knows of none", member.name))?;
        }
        Ok(())
    };
    sites.retry("hear of the new timeline", READY, have_heard).await
}
