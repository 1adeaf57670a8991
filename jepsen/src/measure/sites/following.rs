//! Measures a site that follows: its lag, its cost, and how fast it catches up when it is new or was cut off.

use super::SiteMeasurements;
use super::findings::{SiteFindings, time_text};
use super::sampler::{SiteSample, StatusSampler};
use super::testbed::{SITE_NAMES, SiteTestbed};
use crate::measure::cannot;
use crate::measure::figures::{Durations, NEVER, longest_gap};
use crate::measure::load::{Call, CallKind, Mix, OpenLoopLoad};
use crate::measure::testbed::{MEMBERS, READY};
use crate::run::RunError;
use oarlock_bench::UsageSnapshot;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Time before a measurement in which clients connect.
pub(super) const WARM_UP: Duration = Duration::from_secs(1);
/// Covered writes beside the load of `lag`.
const COVERED_PROBES: Mix = Mix { kinds: &[CallKind::CoveredInsert], rate: 10 };
/// Number of turns that each cluster has in `cost`. Short turns spread other work of the machine evenly over both.
const COST_TURNS: u32 = 10;

const LAG_P99_GOAL: Duration = Duration::from_millis(300);
const LAG_WORST_GOAL: Duration = Duration::from_secs(1);
const COST_PERCENT_GOAL: f64 = 10.0;
const ADD_SITE_GOAL: Duration = Duration::from_secs(120);
const CATCH_UP_GOAL: Duration = Duration::from_secs(300);

/// Starts puts at the leading site.
fn puts(arguments: &SiteMeasurements, sites: &SiteTestbed) -> Result<OpenLoopLoad, RunError> {
    sites.load_at(sites.leading, Mix { kinds: &[CallKind::Put], rate: arguments.rate }, "/measure/")
}

/// Describes the calls that have failed.
pub(super) fn failed_calls(calls: &[Call], began: Instant) -> Vec<String> {
    let failed = calls.iter().filter(|call| call.succeeded.is_none());
    failed.map(|call| format!("due after {}", time_text(call.due.saturating_duration_since(began)))).collect()
}

pub(super) async fn lag(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    let (load, probes) =
        (puts(arguments, sites)?, sites.load_at(sites.leading, COVERED_PROBES, "/covered/")?);
    sleep(WARM_UP).await;
    let (began, site) = (Instant::now(), sites.following());
    let sampler = StatusSampler::start(&sites.members[site], SITE_NAMES[site]);
    sleep(arguments.lag_time).await;
    let (samples, window) = (sampler.finish(), began..Instant::now());
    let (calls, probes) = tokio::try_join!(load.finish(), probes.finish())?;

    let mut writes = Vec::from_iter(calls.iter().filter_map(|call| Some((call.revision, call.succeeded?))));
    writes.sort_unstable();
    let real: Durations = samples.iter().map(|sample| real_lag(sample, &writes)).collect();
    let answers = samples.iter().flat_map(|sample| &sample.answers);
    let reported: Durations = answers.map(|answer| answer.lag.unwrap_or(NEVER)).collect();
    for (name, lags) in [("lag", real), ("reported lag", reported)] {
        findings.figure(&format!("{name}, median"), time_text(lags.percentile(50)));
        findings.time_goal(&format!("{name}, p99"), lags.percentile(99), LAG_P99_GOAL);
        findings.time_goal(&format!("{name}, worst"), lags.longest(), LAG_WORST_GOAL);
    }
    for (name, calls) in [("put", &calls), ("covered put", &probes)] {
        let latencies = Durations::latencies(calls, &window);
        findings.figure(&format!("{name}, median"), time_text(latencies.percentile(50)));
        findings.figure(&format!("{name}, p99"), time_text(latencies.percentile(99)));
    }
    findings.check("failed puts", &failed_calls(&[calls, probes].concat(), began));
    Ok(())
}

/// Returns the age of the first write that a majority of the site has not applied. `writes` are the revisions in
/// ascending order, with the times at which they were acknowledged.
fn real_lag(sample: &SiteSample, writes: &[(u64, Instant)]) -> Duration {
    let lags = sample.answers.iter().map(|answer| {
        let missing = writes.get(writes.partition_point(|(revision, _)| *revision <= answer.applied));
        missing.map_or(Duration::ZERO, |(_, at)| answer.answered.saturating_duration_since(*at))
    });
    lags.chain(std::iter::repeat(NEVER)).take(MEMBERS).collect::<Durations>().percentile(50)
}

/// Compares the processor time of the leading site in a cluster without a second site, and in one with it.
pub(super) async fn cost(
    arguments: &SiteMeasurements,
    clusters: [&SiteTestbed; 2],
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    for (name, kinds) in [("put", &[CallKind::Put]), ("read", &[CallKind::Read])] {
        let mut sums = [(Duration::ZERO, 0); 2];
        for _ in 0..COST_TURNS {
            for (sites, (cpu, count)) in clusters.iter().zip(&mut sums) {
                let before = leading_cpu_time(sites)?;
                let load = sites.load_at(sites.leading, Mix { kinds, rate: arguments.rate }, "/measure/")?;
                sleep(arguments.cost_time / COST_TURNS).await;
                *count += load.finish().await?.iter().filter(|call| call.succeeded.is_some()).count();
                *cpu += leading_cpu_time(sites)? - before;
            }
        }
        let [alone, followed] = sums.map(|(cpu, count)| cpu.as_secs_f64() * 1e6 / count as f64);
        let percent = (followed / alone - 1.0) * 100.0;
        findings.figure(&format!("processor time for a {name}, one site"), format!("{alone:.0} µs"));
        findings.figure(&format!("processor time for a {name}, two sites"), format!("{followed:.0} µs"));
        let (goal, is_met) = (format!("under {COST_PERCENT_GOAL} %"), percent < COST_PERCENT_GOAL);
        findings.goal(&format!("difference for a {name}"), format!("{percent:+.1} %"), goal, is_met);
    }
    Ok(())
}

fn leading_cpu_time(sites: &SiteTestbed) -> Result<Duration, RunError> {
    let pids = Vec::from_iter(sites.members[sites.leading].iter().filter_map(|member| member.process.id()));
    Ok(UsageSnapshot::now(&pids).map_err(cannot("read the processor time"))?.servers.unwrap_or_default().cpu)
}

pub(super) async fn add_site(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    let load = puts(arguments, sites)?;
    sleep(WARM_UP).await;
    let began = Instant::now();
    sleep(arguments.baseline_time).await;
    let invited = Instant::now();
    sites.add_second().await?;
    let caught_up = Instant::now();
    let calls = load.finish().await?;
    let [before, during] = [began..invited, invited..caught_up]
        .map(|window| Durations::latencies(&calls, &window).percentile(99));
    findings.time_goal(
        "from the first invitation until all have caught up",
        caught_up - invited,
        ADD_SITE_GOAL,
    );
    findings.figure("put before, p99", time_text(before));
    findings.time_goal("put meanwhile, p99", during, before.saturating_mul(2));
    findings.figure("longest time without a put", time_text(longest_gap(&calls, &(invited..caught_up))));
    findings.check("failed puts", &failed_calls(&calls, began));
    Ok(())
}

pub(super) async fn catch_up(
    arguments: &SiteMeasurements,
    sites: &mut SiteTestbed,
    findings: &mut SiteFindings,
) -> Result<(), RunError> {
    sites.wait_equal_digests().await?;
    let mut snapshots = Vec::new();
    for member in &sites.members[sites.following()] {
        snapshots.push(member.snapshots_received().await?);
    }
    let (cut, first) = (Instant::now(), leader_revision(sites).await?);
    sites.cut_link(true);
    let mut missed = 0;
    while missed < arguments.missed_writes {
        sites.fill(arguments.keys.min(arguments.missed_writes - missed))?;
        missed = leader_revision(sites).await? - first;
    }
    findings.figure("writes while the link was cut", missed);
    findings.figure("length of the cut", time_text(cut.elapsed()));

    let (load, mended) = (puts(arguments, sites)?, Instant::now());
    sites.cut_link(false);
    sites.wait_applied(first + missed).await?;
    sites.wait_caught_up().await?;
    let window = mended..Instant::now();
    let calls = load.finish().await?;
    findings.time_goal("from mending the link until all have caught up", window.end - mended, CATCH_UP_GOAL);
    findings.figure("put meanwhile, p99", time_text(Durations::latencies(&calls, &window).percentile(99)));
    findings.check("failed puts", &failed_calls(&calls, mended));
    let mut copied = Vec::new();
    for (member, before) in sites.members[sites.following()].iter().zip(snapshots) {
        if member.snapshots_received().await? > before {
            copied.push(member.name.clone());
        }
    }
    findings.check("members that needed a snapshot", &copied);
    Ok(())
}

async fn leader_revision(sites: &mut SiteTestbed) -> Result<u64, RunError> {
    let status = sites.retry("find the leader", READY, SiteTestbed::leader_status).await?;
    Ok(status.header.unwrap_or_default().revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::sites::sampler::MemberSample;

    #[test]
    fn the_lag_is_that_of_a_majority_and_silent_members_lag_for_ever() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let lag = |applied: &[u64]| {
            let answer = |&applied| MemberSample { answered: at(10), applied, covered: 0, lag: None };
            let sample = SiteSample { asked: at(10), answers: applied.iter().map(answer).collect() };
            real_lag(&sample, &[(5, at(1)), (6, at(7)), (8, at(9))])
        };
        assert_eq!([lag(&[4, 8, 5]), lag(&[7, 8])], [3, 1].map(Duration::from_secs));
        assert_eq!([lag(&[8, 8, 4]), lag(&[8])], [Duration::ZERO, NEVER]);
    }
}
