//! journal: compares databases that exchange messages, and repairs them after they stopped at different moments.

mod in_agent;
mod settings;
mod show;

use crate::args::{CommonArgs, JournalCheckArgs, JournalFileArgs, JournalVerb};
use crate::commands::agent_file::Config;
use crate::commands::outbox::OutboxRelays;
use crate::error::{CommandError, ExitResult};
use crate::output;
use crate::stop::StopSignal;
use oarlock_atomic::Failure;
use oarlock_atomic::journal::{
    DatabaseReport, JournalDatabaseState, JournalReport, JournalScope, MessageJournal,
};
use oarlock_client::Client;
use oarlock_client::recipes::singleton::Running;
use serde_json::json;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

pub use in_agent::RunningJournal;
pub use settings::ConfiguredJournal;

/// Time for which a reconciliation that is a step of something else waits for a relay that sends nothing.
const RELAY_PATIENCE: Duration = Duration::from_secs(30);

/// Runs a verb.
pub async fn run(common: &CommonArgs, verb: JournalVerb) -> ExitResult {
    let stop = StopSignal::listen()?;
    // Databases can be compared while the cluster is out of reach.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    let work = async {
        match &verb {
            JournalVerb::Status(file) => status(common, &client, file).await,
            JournalVerb::Check(args) => {
                let (journal, _) = load(&client, &args.file.config)?;
                finish(common, &journal.check(scope(args)).await)
            }
            JournalVerb::Reconcile { check, wait } => {
                finish(common, &reconcile(&client, &check.file.config, scope(check), *wait).await?)
            }
        }
    };
    stop.run_unless_stopped("comparing the databases", work).await
}

/// Checks that an agent's file describes a journal. Connects to nothing.
pub fn check_file(path: &Path) -> Result<(), CommandError> {
    load(&Client::builder().connect_lazy(["http://unused.invalid:1"])?, path).map(drop)
}

/// Returns the prefix of the marks that a reconciliation reads, and the elections in which its relays stand.
pub fn names_in_cluster(client: &Client, path: &Path) -> Result<(String, Vec<String>), CommandError> {
    let (journal, relays) = load(client, path)?;
    Ok((format!("{}/marks/", journal.settings().root.trim_end_matches('/')), relays.elections()))
}

/// Returns the state of each database in an agent's file.
pub async fn survey_file(client: &Client, path: &Path) -> Result<Vec<DatabaseReport>, CommandError> {
    Ok(load(client, path)?.0.survey(None).await)
}

/// Reconciles the journal of an agent's file, and prints nothing. Leaves out gaps that had ended before `since_ms`.
pub async fn reconcile_file(
    client: &Client,
    path: &Path,
    since_ms: Option<u64>,
) -> Result<JournalReport, CommandError> {
    let scope = JournalScope { since_ms: since_ms.map(u64::cast_signed), ..JournalScope::default() };
    reconcile(client, path, scope, RELAY_PATIENCE).await
}

fn load(client: &Client, path: &Path) -> Result<(MessageJournal, OutboxRelays), CommandError> {
    let config = Config::load(path)?;
    let missing = || CommandError::Usage(format!("{} has no table [journal]", path.display()));
    let journal = ConfiguredJournal::of(client, &config)?.ok_or_else(missing)?.journal;
    Ok((journal, OutboxRelays::of(client, &config)?))
}

fn since_ms(file: &JournalFileArgs) -> Option<i64> {
    file.since.as_ref().map(|since| since.unix_ms().cast_signed())
}

fn scope(args: &JournalCheckArgs) -> JournalScope {
    JournalScope { is_complete: args.all, since_ms: since_ms(&args.file), allows_empty: args.allow_empty }
}

/// Reconciles. The file's relays stand for election once the repairs are queued, so these are sent without an agent.
async fn reconcile(
    client: &Client,
    path: &Path,
    scope: JournalScope,
    wait: Duration,
) -> Result<JournalReport, CommandError> {
    let (journal, relays) = load(client, path)?;
    let mut running = Vec::new();
    let report = journal.reconcile_with_relays(scope, wait, || running = relays.start_silently()).await;
    futures::future::join_all(running.into_iter().map(Running::stop)).await;
    if scope.is_complete
        && let Err(error) = in_agent::store_summary(client, &journal, &report).await
    {
        eprintln!("the metrics still show the last check: {error}");
    }
    Ok(report)
}

async fn status(common: &CommonArgs, client: &Client, file: &JournalFileArgs) -> ExitResult {
    let databases = load(client, &file.config)?.0.survey(since_ms(file)).await;
    if common.is_json() {
        output::print_json(&json!({ "databases": databases }));
    } else {
        show::databases(&databases);
    }
    // A replica is fine here: its lag is what this verb is for.
    let failed = databases.iter().filter(|one| one.state != JournalDatabaseState::ReadOnly);
    require_complete(
        &failed.filter_map(|one| Some(format!("{}: {}", one.name, one.reason.as_ref()?))).collect::<Vec<_>>(),
    )
}

/// Prints a report, and returns its exit code.
fn finish(common: &CommonArgs, report: &JournalReport) -> ExitResult {
    if common.is_json() {
        output::print_json(&json!(report));
    } else {
        show::report(report);
    }
    require_complete(&report.skipped())?;
    match report.open.total() {
        0 => Ok(ExitCode::SUCCESS),
        open => Err(CommandError::ConditionFailed(format!("the databases disagree; open findings: {open}"))),
    }
}

fn require_complete(skipped: &[String]) -> ExitResult {
    if skipped.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let reason = format!("these were not compared:\n  {}", skipped.join("\n  "));
    Err(oarlock_atomic::Error::from(Failure::Unreachable { resource: "the journal".to_owned(), reason })
        .into())
}
