//! The health of the instances to which a run sends traffic. A name that points at dead instances serves nobody.

use super::file::{Runbook, RunbookAction};
use super::journal;
use super::record::{RunbookRecord, is_responder};
use crate::output::escaped_line;
use crate::text::shell_word;
use oarlock_client::registry::{Health, Instance, Listed, NameStatus};
use oarlock_client::{Client, Error, KeyValue};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time that a step waits for a healthy target: two default intervals of a health check. It is short, because a later
/// step may be the one that starts the service.
const STEP_WAIT: Duration = Duration::from_secs(10);
/// Time that a run waits for usable instances after its last step.
const FINAL_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of an instance's earlier records that are read to find the beginning of an outage.
const EARLIER_RECORDS_MAX: usize = 100;
/// Time limit for that search, which delays the first step.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Words with which the health check `resource` fails on a replica of PostgreSQL and of MySQL.
const REPLICA_REASONS: [&str; 2] = ["is a replica", "read-only: a replica"];

/// Says why a registered target could not take traffic now.
pub(super) fn health_problem(status: &NameStatus, target: &str) -> Option<String> {
    let sick = instances_of(status, target).next()?;
    if status.healthy_of(target).next().is_some() {
        return None;
    }
    let Listed { id, record } = sick;
    let reason = Some(&record.health_reason).filter(|reason| !reason.is_empty());
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let problem = format!(
        "no instance of {} at {target} is healthy ({id} is {}{reason})",
        status.name,
        record.health.word()
    );
    Some(escaped_line(problem.as_bytes()))
}

/// Returns whether a run must not begin while the target of a step is unhealthy: it would stop a service that works,
/// and no step before can cure the target.
pub(super) fn needs_healthy_target(
    runbook: &Runbook,
    record: &RunbookRecord,
    index: usize,
    status: &NameStatus,
    target: &str,
) -> bool {
    let is_serving = status.usable().next().is_some() && !status.target.as_deref().is_some_and(is_responder);
    if !is_serving || is_responder(target) || record.outage_unix_ms.is_some() {
        return false;
    }

    // A lossless step promotes databases, and the commands before it prepare that. Any other may start the service.
    let earlier = record.unfinished().into_iter().filter(|earlier| *earlier < index);
    let mut commands = earlier
        .map(|earlier| &runbook.steps[earlier])
        .filter(|step| matches!(step.action, RunbookAction::Command { .. }));
    let awaits_promotion =
        |listed: &Listed| REPLICA_REASONS.iter().any(|words| listed.record.health_reason.contains(words));
    commands
        .next_back()
        .is_none_or(|last| last.is_lossless && !instances_of(status, target).any(awaits_promotion))
}

fn instances_of<'a>(status: &'a NameStatus, target: &'a str) -> impl Iterator<Item = &'a Listed> {
    status.instances.iter().filter(move |listed| listed.id == target || listed.target() == Some(target))
}

/// Waits for a healthy instance of each target of a step. Returns the problem that remains, or an empty text.
pub(super) async fn wait_for_targets(
    client: &Client,
    names: &BTreeMap<String, String>,
    timeout: Duration,
) -> Result<String, Error> {
    // The wait must not use up the step's timeout, which would fail the step.
    let deadline = Instant::now() + STEP_WAIT.min(timeout / 2);
    for (name, target) in names {
        while let Some(problem) = health_problem(&client.registry().name(name).await?, target) {
            if is_responder(target) || Instant::now() >= deadline {
                return Ok(problem);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(String::new())
}

/// Finds a name that a run has pointed at a site, and that has no usable instance. Returns the step and the reason.
pub(super) async fn first_unserved(
    client: &Client,
    runbook: &Runbook,
    record: &RunbookRecord,
) -> Result<Option<(usize, String)>, Error> {
    let mut last_steps = BTreeMap::new();
    for (index, step) in runbook.steps.iter().enumerate() {
        if let RunbookAction::Names(names) = &step.action {
            last_steps.extend(names.iter().map(|(name, target)| (name, (index, target))));
        }
    }

    for (name, (index, target)) in last_steps {
        if is_responder(target) || !record.steps[index].has_succeeded() {
            continue;
        }
        if client.registry().name(name).await?.usable().next().is_none() {
            let command = format!("oarlock service resolve {} --all", shell_word(name));
            return Ok(Some((index, format!("{name} has no usable instance; see `{command}`"))));
        }
    }
    Ok(None)
}

/// Waits until [`first_unserved`] finds nothing. Returns what it still finds after that time.
pub(super) async fn wait_until_served(
    client: &Client,
    runbook: &Runbook,
    record: &RunbookRecord,
) -> Result<Option<(usize, String)>, Error> {
    let begun = Instant::now();
    loop {
        match first_unserved(client, runbook, record).await? {
            Some((index, _)) if begun.elapsed() < FINAL_WAIT.min(runbook.steps[index].timeout) => {
                sleep(POLL_INTERVAL).await;
            }
            unserved => return Ok(unserved),
        }
    }
}

/// Returns the time at which the health checks found one of the runbook's names without a usable instance, if it still
/// has none. The databases' last marks can be much later: a server that hangs at each login still serves the agents'
/// old connections.
///
/// Records of instances have no time, but a revision. The journal's marks at that revision tell the time.
pub(super) async fn unserved_since_unix_ms(client: &Client, runbook: &Runbook) -> Option<u64> {
    tokio::time::timeout(SEARCH_TIMEOUT, search_history(client, runbook)).await.ok()?
}

async fn search_history(client: &Client, runbook: &Runbook) -> Option<u64> {
    let mut revisions = Vec::new();
    let mut config = None;
    for step in &runbook.steps {
        match &step.action {
            RunbookAction::Names(names) => {
                for name in names.keys() {
                    revisions.extend(unserved_since_revision(client, name).await);
                }
            }
            RunbookAction::Reconcile { config: file } => config = Some(runbook.directory().join(file)),
            _ => {}
        }
    }
    journal::mark_time_at(client, &config?, revisions.into_iter().min()?).await
}

async fn unserved_since_revision(client: &Client, name: &str) -> Option<u64> {
    let status = client.registry().name(name).await.ok()?;
    if status.usable().next().is_some() {
        return None;
    }
    let mut revision = None;
    for listed in instances_of(&status, status.target.as_deref()?) {
        let key = format!("/oarlock/services/{name}/{}", listed.id);
        revision = revision.max(Some(critical_since_revision(client, &key).await?));
    }
    revision
}

/// Returns the revision since which an instance has been critical. Each new reason rewrites its record.
async fn critical_since_revision(client: &Client, key: &str) -> Option<u64> {
    let is_critical = |stored: &KeyValue| {
        serde_json::from_slice::<Instance>(&stored.value)
            .is_ok_and(|record| record.health == Health::Critical)
    };
    let mut revision = client.get(key.to_owned()).await.ok()??.mod_revision;
    for _ in 0..EARLIER_RECORDS_MAX {
        match client.get(key.to_owned()).at(revision - 1).await {
            Ok(Some(earlier)) if is_critical(&earlier) => revision = earlier.mod_revision,
            _ => break,
        }
    }
    Some(revision)
}
