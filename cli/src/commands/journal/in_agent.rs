//! The agent's part in the journal: marks, the scheduled check, and its metrics.

use super::ConfiguredJournal;
use crate::metrics::LabeledGauge;
use crate::output::{self, say};
use oarlock_atomic::journal::{
    FindingCounts, JournalDatabaseState, JournalReport, JournalScope, MessageJournal,
};
use oarlock_client::Client;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::recipes::cron::{CronTask, Missed};
use oarlock_client::recipes::singleton::Running;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Timeout for the cluster while Prometheus waits.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// Marks and scheduled check of a running agent.
pub struct RunningJournal {
    client: Client,
    summary_key: String,
    marks: JoinHandle<()>,
    check: Mutex<Option<Running>>,
}

/// Result of the last complete check. It is stored in the cluster, so that all agents serve the same metrics.
#[derive(Serialize, Deserialize)]
struct JournalSummary {
    time_ms: u64,
    open: FindingCounts,
    skipped: Vec<String>,
}

impl ConfiguredJournal {
    /// Starts marks and the scheduled check, even if the cluster or databases are out of reach.
    pub fn start(self, client: &Client, is_json: bool) -> RunningJournal {
        let Self { journal, schedule, addresses } = self;
        let writer = journal.clone();
        let marks =
            tokio::spawn(
                async move { writer.write_marks(|name, error| print_marks(is_json, name, error)).await },
            );
        let summary_key = key(&journal, "last-check");
        let check = schedule.map(|schedule| {
            // Each site has its own task, because only its agents know whether its databases are the primaries.
            let task = CronTask::new(client, key(&journal, &format!("checks/{addresses:08x}")), schedule);
            let client = client.clone();
            task.missed(Missed::RunLatest).attempts(2).value(crate::text::host_name()).start(move |_run| {
                let (client, journal) = (client.clone(), journal.clone());
                async move { scheduled_check(&client, &journal, is_json).await }
            })
        });
        RunningJournal { client: client.clone(), summary_key, marks, check: Mutex::new(check) }
    }
}

impl RunningJournal {
    /// Adds the journal's metrics. There are none before the first check, or without the cluster.
    pub async fn register_metrics(&self, registry: &mut Registry) {
        let stored = tokio::time::timeout(SCRAPE_TIMEOUT, self.client.get(self.summary_key.clone())).await;
        let summary = stored.ok().and_then(|stored| serde_json::from_slice(&stored.ok()??.value).ok());
        let Some(JournalSummary { time_ms, open, skipped }) = summary else { return };

        let mut findings = LabeledGauge::default();
        findings.push(&[("kind", "broken")], open.broken);
        findings.push(&[("kind", "dangling")], open.dangling);
        findings.push(&[("kind", "disagreeing")], open.disagreeing);
        let skipped = ConstGauge::new(skipped.len());
        let timestamp = ConstGauge::new(time_ms / 1000);

        let registry = registry.sub_registry_with_prefix("oarlock_journal");
        registry.register("findings", "Open findings of the last complete check", findings);
        registry.register("skipped", "Databases and listeners that the last check has left out", skipped);
        registry.register("check_timestamp_seconds", "Time at which the last check ended", timestamp);
    }

    /// Stops the marks, and leaves the scheduled check to another agent.
    pub async fn stop(&self) {
        self.marks.abort();
        let check = self.check.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(check) = check {
            check.stop().await;
        }
    }
}

fn key(journal: &MessageJournal, name: &str) -> String {
    format!("{}/{name}", journal.settings().root.trim_end_matches('/'))
}

fn print_marks(is_json: bool, name: &str, error: Option<&oarlock_atomic::Error>) {
    if is_json {
        let (state, cause) =
            (if error.is_some() { "failing" } else { "writing" }, error.map(ToString::to_string));
        output::print_json(&json!({ "journal": "marks", "resource": name, "state": state, "cause": cause }));
    } else if let Some(error) = error {
        say!("{name}: gets no marks: {error}");
    } else {
        say!("{name}: gets marks again");
    }
}

async fn scheduled_check(
    client: &Client,
    journal: &MessageJournal,
    is_json: bool,
) -> Result<(), oarlock_client::Error> {
    let report = journal.check(JournalScope { is_complete: true, ..JournalScope::default() }).await;
    let has_state = |state| report.databases.iter().any(|database| database.state == state);
    if has_state(JournalDatabaseState::ReadOnly) && !has_state(JournalDatabaseState::Ok) {
        // The site with the primaries makes the check.
        return Ok(());
    }
    let FindingCounts { broken, dangling, disagreeing } = report.open;
    if is_json {
        output::print_json(&json!({ "journal": "check", "open": report.open, "skipped": report.skipped() }));
    } else {
        say!("the journal's check has found {broken} broken, {dangling} dangling, {disagreeing} disagreeing");
        report.skipped().iter().for_each(|reason| say!("the journal's check has left out {reason}"));
    }
    store_summary(client, journal, &report).await
}

/// Stores the result of a complete check for the metrics.
pub(super) async fn store_summary(
    client: &Client,
    journal: &MessageJournal,
    report: &JournalReport,
) -> Result<(), oarlock_client::Error> {
    let summary = JournalSummary { time_ms: now_ms(), open: report.open, skipped: report.skipped() };
    client.put(key(journal, "last-check"), json!(summary).to_string()).await.map(drop)
}
