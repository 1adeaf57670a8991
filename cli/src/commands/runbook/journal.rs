//! The step that reconciles databases. It needs their drivers, which a build may lack.

use super::permissions::RunbookNeed;
use crate::error::CommandError;
#[cfg(feature = "atomic")]
use oarlock_atomic::journal::{DatabaseReport, JournalDatabaseState, JournalMark};
use oarlock_client::Client;
use std::collections::BTreeMap;
use std::path::Path;

#[cfg(not(feature = "atomic"))]
const NO_DRIVERS: &str = "this oarlock was built without drivers for databases";
/// Longest time without marks that the journal does not record as a gap.
#[cfg(feature = "atomic")]
const UNNOTICED_SECONDS_MAX: f64 = 5.0;

/// Result of a reconciliation, as a run records it.
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers create it"))]
pub(super) struct ReconcileSummary {
    pub seconds_lost: BTreeMap<String, Option<f64>>,
    pub seconds_lost_max: BTreeMap<String, Option<f64>>,
    /// Time of the last mark that was written before the earliest gap.
    pub last_mark_unix_ms: Option<u64>,
    pub open_findings: u64,
    /// The number of findings, or the databases and listeners that could not be reconciled.
    pub outcome: Result<String, String>,
}

/// Validates the agent's file that names the databases.
#[cfg(feature = "atomic")]
pub(super) fn validate(config: &Path) -> Result<(), String> {
    crate::commands::journal::check_file(config).map_err(|error| error.to_string())
}

/// Returns what a reconciliation uses in the cluster.
#[cfg(feature = "atomic")]
pub(super) fn needs(client: &Client, config: &Path) -> Result<Vec<RunbookNeed>, CommandError> {
    let (marks, elections) = crate::commands::journal::names_in_cluster(client, config)?;
    Ok(elections.into_iter().map(RunbookNeed::Election).chain([RunbookNeed::ReadKeys(marks)]).collect())
}

/// Logs in to each database, and returns the reasons why it could not be reconciled, even after a promotion.
#[cfg(feature = "atomic")]
pub(super) async fn database_problems(client: &Client, config: &Path) -> Result<Vec<String>, CommandError> {
    let databases = crate::commands::journal::survey_file(client, config).await?;
    let unusable = databases.into_iter().filter(|database| database.state != JournalDatabaseState::ReadOnly);
    let problem = |database: DatabaseReport| {
        Some(format!("the database {} cannot be reconciled: {}", database.name, database.reason?))
    };
    Ok(unusable.filter_map(problem).collect())
}

/// Returns the time of the newest mark that the cluster had at a revision, unless that history is compacted.
#[cfg(feature = "atomic")]
pub(super) async fn mark_time_at(client: &Client, config: &Path, revision: u64) -> Option<u64> {
    let (marks, _) = crate::commands::journal::names_in_cluster(client, config).ok()?;
    let page = client.range(oarlock_client::prefix(marks)).at(revision).await.ok()?;
    let marks =
        page.records.iter().filter_map(|stored| serde_json::from_slice::<JournalMark>(&stored.value).ok());
    marks.filter_map(|mark| u64::try_from(mark.time_ms).ok()).max()
}

/// Repairs the losses since `since_ms`. Findings that only a person can resolve do not keep the service down.
#[cfg(feature = "atomic")]
pub(super) async fn reconcile(
    client: &Client,
    config: &Path,
    since_ms: u64,
) -> Result<ReconcileSummary, CommandError> {
    warn_of_missing_permissions(client, config).await;
    let report = crate::commands::journal::reconcile_file(client, config, Some(since_ms)).await?;
    let found = report.found.total();
    let open = report.open.total();
    let skipped = report.skipped();
    let outcome = if !skipped.is_empty() {
        Err(format!("not reconciled: {}", skipped.join("; ")))
    } else if open == 0 {
        Ok(format!("{found} found, none open"))
    } else {
        let config = crate::text::shell_word(&config.to_string_lossy());
        let since = crate::moment::Moment::from_unix_ms(since_ms).rfc3339();
        Ok(format!(
            "{found} found, {open} open; see `oarlock journal check --config {config} --since {since}`"
        ))
    };
    let each = |figure: fn(&DatabaseReport) -> Option<f64>| {
        report.databases.iter().map(|database| (database.name.clone(), figure(database))).collect()
    };
    let gaps = report.databases.iter().flat_map(|database| &database.gaps);
    Ok(ReconcileSummary {
        last_mark_unix_ms: gaps
            .filter(|gap| gap.written_ms > 0)
            .map(|gap| gap.written_ms.cast_unsigned())
            .min(),
        seconds_lost: each(|database| database.lost_seconds),
        seconds_lost_max: each(most_lost),
        open_findings: u64::try_from(open).unwrap_or(u64::MAX),
        outcome,
    })
}

/// Returns the upper bound of a database's loss. It is never 0, because a quick failover leaves no gap in the marks.
#[cfg(feature = "atomic")]
fn most_lost(database: &DatabaseReport) -> Option<f64> {
    database.lost_seconds_max.map(|most| if most > 0.0 { most } else { UNNOTICED_SECONDS_MAX })
}

/// Says which permissions are missing. A reconciliation goes on without them, but knows less and may send nothing.
#[cfg(feature = "atomic")]
async fn warn_of_missing_permissions(client: &Client, config: &Path) {
    let Ok(user) = super::permissions::RunbookUser::of(client).await else { return };
    for need in needs(client, config).unwrap_or_default() {
        if let Ok(Some(missing)) = user.lacks(&need).await {
            eprintln!("warning: {missing}");
        }
    }
}

#[cfg(not(feature = "atomic"))]
pub(super) fn validate(_: &Path) -> Result<(), String> {
    Err(NO_DRIVERS.to_owned())
}

#[cfg(not(feature = "atomic"))]
pub(super) fn needs(_: &Client, _: &Path) -> Result<Vec<RunbookNeed>, CommandError> {
    Err(CommandError::Usage(NO_DRIVERS.to_owned()))
}

#[cfg(not(feature = "atomic"))]
pub(super) async fn database_problems(_: &Client, _: &Path) -> Result<Vec<String>, CommandError> {
    Err(CommandError::Usage(NO_DRIVERS.to_owned()))
}

#[cfg(not(feature = "atomic"))]
pub(super) async fn mark_time_at(_: &Client, _: &Path, _: u64) -> Option<u64> {
    None
}

#[cfg(not(feature = "atomic"))]
pub(super) async fn reconcile(_: &Client, _: &Path, _: u64) -> Result<ReconcileSummary, CommandError> {
    Err(CommandError::Usage(NO_DRIVERS.to_owned()))
}
