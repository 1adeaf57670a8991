//! Kills the leading site under load, lets the other one take over, and lets the killed one return.

use super::SiteMeasurements;
use super::audit::{FailoverEvidence, LossAudit};
use super::clients::{GrantedTokens, SiteWriters, take_evidence};
use super::findings::{SiteFindings, time_text};
use super::sampler::{SiteSample, StatusSampler};
use super::testbed::{SITE_NAMES, SiteTestbed};
use crate::measure::figures::Durations;
use crate::measure::testbed::READY;
use crate::run::RunError;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Range of the time between the first covered write and the kill. It varies, so that the kill hits every moment
/// between two heartbeats.
const LOAD_MS: std::ops::Range<u64> = 300..500;
/// Time between the kill and the operator's command. A failover is refused while the leader was heard a moment ago.
const NOTICE_TIME: Duration = Duration::from_millis(500);
/// Time from the command to the first write that should not be exceeded.
const GOAL: Duration = Duration::from_secs(3);

/// Times of one round.
struct TakeOverTimes {
    is_silent: bool,
    first_write: Duration,
    /// Age of the oldest lost write at the kill.
    loss: Duration,
}

pub(super) async fn measure(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    let (mut audit, tokens, mut rounds) = (LossAudit::default(), GrantedTokens::default(), Vec::new());
    let mut result = Ok(());
    for round in 0..arguments.kills {
        match kill_once(arguments, sites, round, &tokens, &mut audit).await {
            Ok(times) => rounds.push(times),
            // The rounds before are still reported.
            Err(error) => {
                result = Err(error);
                break;
            }
        }
    }
    findings.figure("kills", rounds.len());
    for (name, is_silent) in [("kill", false), ("power cut", true)] {
        let of_kind = || rounds.iter().filter(|times| times.is_silent == is_silent);
        if of_kind().count() > 0 {
            let times: Durations = of_kind().map(|times| times.first_write).collect();
            findings.figure(&format!("first write after a {name}, median"), time_text(times.percentile(50)));
            findings.time_goal(&format!("first write after a {name}, worst"), times.longest(), GOAL);
        }
    }
    audit.report_losses(findings);
    let loss = rounds.iter().map(|times| times.loss).max().unwrap_or_default();
    findings.figure("age of the oldest lost write at its kill", time_text(loss));
    audit.report_promises(findings);
    tokens.report(findings);
    result
}

async fn kill_once(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    round: u32,
    tokens: &GrantedTokens,
    audit: &mut LossAudit,
) -> Result<TakeOverTimes, RunError> {
    let (old, new) = (sites.leading, sites.following());
    // The sites take turns, so each is lost in both ways.
    let is_silent = matches!(round % 4, 1 | 2);
    let samplers = [old, new].map(|site| StatusSampler::start(&sites.members[site], SITE_NAMES[new]));
    let writers = |site| SiteWriters::start(sites, site, round, arguments.rate / 2, true);
    let (dying, surviving) = (writers(old)?, writers(new)?);
    let (dying_contenders, _contenders) = (tokens.contend_at(sites, old)?, tokens.contend_at(sites, new)?);
    let have_written = async |_: &SiteTestbed| match dying.have_written() && surviving.have_written() {
        true => Ok(()),
        false => Err("a site's clients have no covered write".to_owned()),
    };
    sites.retry("write", READY, have_written).await?;
    sleep(Duration::from_millis(rand::random_range(LOAD_MS))).await;

    let killed = Instant::now();
    sites.cut_link(is_silent);
    sites.kill(old);
    drop(dying_contenders);
    let mut writes = dying.cancel().await;
    tokio::time::sleep_until((killed + NOTICE_TIME).into()).await;
    let samples = Vec::from_iter(samplers.into_iter().flat_map(StatusSampler::finish));

    let ordered = Instant::now();
    let summary = sites.failover(arguments.pause).await?;
    let first =
        async |_: &SiteTestbed| surviving.first_write_from(summary.first_revision).ok_or("no success".into());
    let first_write = sites.retry("write in the new timeline", READY, first).await? - ordered;

    sites.cut_link(false);
    sites.start(old)?;
    writes.extend(surviving.finish().await?);
    sites.return_site().await?;
    tokens.wait_for(sites, summary.first_revision).await?;

    let at_order = summary.lag_ms.and_then(|ms| ordered.checked_sub(Duration::from_millis(ms)));
    let answers = samples.iter().flat_map(|sample| &sample.answers);
    let evidence = FailoverEvidence {
        covered_revision: answers.map(|answer| answer.covered).max().unwrap_or(0),
        promised_until: samples.iter().filter_map(promised_until).chain(at_order).max(),
        ..take_evidence(sites, round, summary, writes).await?
    };
    audit.add(&evidence);
    let loss =
        evidence.lost().map(|write| killed.saturating_duration_since(write.at)).max().unwrap_or_default();
    eprintln!(
        "kill {} of site {}: first write after {}, {} writes lost, returned after {}",
        round + 1,
        SITE_NAMES[old],
        time_text(first_write),
        evidence.lost().count(),
        time_text(killed.elapsed())
    );
    Ok(TakeOverTimes { is_silent, first_write, loss })
}

/// Returns the time before which the observed site has every write, according to the boldest answer of a sample.
fn promised_until(sample: &SiteSample) -> Option<Instant> {
    sample.asked.checked_sub(sample.answers.iter().filter_map(|answer| answer.lag).min()?)
}
