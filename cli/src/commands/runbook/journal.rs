//! The step that reconciles databases. It needs their drivers, which a build may lack.

use crate::error::CommandError;
use oarlock_client::Client;
use std::collections::BTreeMap;
use std::path::Path;

#[cfg(not(feature = "atomic"))]
const NO_DRIVERS: &str = "this oarlock was built without drivers for databases";

/// Result of a reconciliation, as a run records it.
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers create it"))]
pub(super) struct ReconcileSummary {
    pub seconds_lost: BTreeMap<String, Option<f64>>,
    /// The number of findings, or the databases and listeners that could not be reconciled.
    pub outcome: Result<String, String>,
}

/// Validates the agent's file that names the databases.
#[cfg(feature = "atomic")]
pub(super) fn validate(config: &Path) -> Result<(), String> {
    crate::commands::journal::check_file(config).map_err(|error| error.to_string())
}

/// Repairs the losses since `since_ms`. Findings that only a person can resolve do not keep the service down.
#[cfg(feature = "atomic")]
pub(super) async fn reconcile(
    client: &Client,
    config: &Path,
    since_ms: u64,
) -> Result<ReconcileSummary, CommandError> {
    let report = crate::commands::journal::reconcile_file(client, config, Some(since_ms)).await?;
    let (found, open, skipped) = (report.found.total(), report.open.total(), report.skipped());
    let config = crate::text::shell_word(&config.to_string_lossy());
    let outcome = match (skipped.is_empty(), open) {
        (false, _) => Err(format!("not reconciled: {}", skipped.join("; "))),
        (true, 0) => Ok(format!("{found} found, none open")),
        (true, _) => Ok(format!("{found} found, {open} open; see `oarlock journal check --config {config}`")),
    };
    let seconds_lost = report.databases.into_iter().map(|database| (database.name, database.lost_seconds));
    Ok(ReconcileSummary { seconds_lost: seconds_lost.collect(), outcome })
}

#[cfg(not(feature = "atomic"))]
pub(super) fn validate(_: &Path) -> Result<(), String> {
    Err(NO_DRIVERS.to_owned())
}

#[cfg(not(feature = "atomic"))]
pub(super) async fn reconcile(_: &Client, _: &Path, _: u64) -> Result<ReconcileSummary, CommandError> {
    Err(CommandError::Usage(NO_DRIVERS.to_owned()))
}
