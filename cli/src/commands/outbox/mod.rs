//! outbox: lets operators look after messages that are sent with a database's transactions.

mod agent_relays;
mod held_keys;
mod messages;
mod relay;
mod route;

use crate::args::{CommonArgs, OutboxArgs, OutboxVerb};
use crate::commands::agent_file;
use crate::commands::atomic::KnownDatabases;
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::table;
use oarlock_atomic::outbox::{self, EntryFilter, Table};
use serde_json::json;
use std::process::ExitCode;
use std::sync::Arc;

pub use agent_relays::OutboxRelays;
pub use held_keys::add_held_keys;
pub use relay::database_place;

/// Ways to name a database, for error messages.
const WAYS: &str = "--resource NAME=URL, OARLOCK_RESOURCES or --config";

/// A database's name and its outbox.
type NamedTable = (String, Arc<dyn Table>);

/// Runs a verb.
pub async fn run(common: &CommonArgs, args: OutboxArgs) -> ExitResult {
    let config = args.config.as_deref().map(agent_file::Config::load).transpose()?;
    let (resources, routes) = match &config {
        Some(config) => (config.resource.clone(), agent_relays::routes(config)?),
        None => (Vec::new(), Vec::new()),
    };
    let known = KnownDatabases::from_environment(resources, &args.resources)?;
    match args.verb {
        OutboxVerb::Init => init(common, &tables(&known)?).await,
        OutboxVerb::Check => check(common, &existing_tables(&known).await?).await,
        OutboxVerb::Relay(mut args) => {
            args.keep = args.keep.or_else(|| Some(config?.journal?.settings().keep));
            relay::run(common, &known, routes, args).await
        }
        OutboxVerb::Ls { failing, aside, limit } => {
            let filter = match (failing, aside) {
                (_, true) => EntryFilter::Aside,
                (true, false) => EntryFilter::Failing,
                (false, false) => EntryFilter::All,
            };
            messages::ls(common, &existing_tables(&known).await?, filter, limit).await
        }
        OutboxVerb::Retry { all: true, .. } => {
            messages::retry_all(common, &existing_tables(&known).await?).await
        }
        OutboxVerb::Retry { numbers, .. } => {
            messages::retry(common, only_table(existing_tables(&known).await?)?, &numbers).await
        }
        OutboxVerb::Discard { numbers } => {
            messages::discard(common, only_table(existing_tables(&known).await?)?, &numbers).await
        }
    }
}

/// Has the relay try one message again, for `oarlock work retry`.
pub async fn retry_message(
    common: &CommonArgs,
    known: &KnownDatabases,
    database: &str,
    number: i64,
) -> ExitResult {
    let Some(table) = tables(known)?.into_iter().find(|(name, _)| name == database) else {
        return Err(CommandError::Usage(format!(
            "the database {database:?} is not known; name it by {WAYS}"
        )));
    };
    messages::retry(common, table, &[number]).await
}

/// Has the relays try all set-aside messages again, for `oarlock work retry --all`. Skips databases without an outbox.
pub async fn retry_all_messages(common: &CommonArgs, known: &KnownDatabases) -> ExitResult {
    let mut tables = Vec::new();
    for opened in open_tables(known) {
        let (name, table) = opened?;
        if table.exists().await.unwrap_or(true) {
            tables.push((name, table));
        }
    }
    messages::retry_all(common, &tables).await
}

/// Opens the outboxes of the databases that a command concerns. A wrong address is an error for its database only.
pub fn open_tables(known: &KnownDatabases) -> Vec<Result<NamedTable, CommandError>> {
    let mut tables = Vec::new();
    for (name, url) in known.urls().iter().filter(|(name, _)| known.is_selected(name)) {
        match outbox::open(url) {
            Ok(table) => tables.push(Ok((name.clone(), table))),
            // Brokers among the resources have no tables.
            Err(_) if url.starts_with("amqp") && known.only_named().is_err() => {}
            Err(error) => {
                let what = format!("the database {name:?} has a wrong address: {error}");
                tables.push(Err(CommandError::Usage(what)));
            }
        }
    }
    tables
}

/// Like [`open_tables`], but fails if an address is wrong, or if there is no database.
fn tables(known: &KnownDatabases) -> Result<Vec<NamedTable>, CommandError> {
    let tables = open_tables(known).into_iter().collect::<Result<Vec<_>, _>>()?;
    if tables.is_empty() {
        return Err(CommandError::Usage(format!("no database is known; name them by {WAYS}")));
    }
    Ok(tables)
}

/// Like [`tables`], but without databases that have no outbox, unless flags name them or no database has one.
/// A database that does not answer counts as one with an outbox.
async fn existing_tables(known: &KnownDatabases) -> Result<Vec<NamedTable>, CommandError> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    let is_named = known.has_names();
    for (name, table) in tables(known)? {
        let is_there = is_named || table.exists().await.unwrap_or(true);
        if is_there { &mut found } else { &mut missing }.push((name, table));
    }
    Ok(if found.is_empty() { missing } else { found })
}

/// Returns the only database, or fails if there are several. Numbers of messages are unique only within one database.
fn only_table(tables: Vec<NamedTable>) -> Result<NamedTable, CommandError> {
    let names: Vec<String> = tables.iter().map(|(name, _)| name.clone()).collect();
    <[NamedTable; 1]>::try_from(tables).map(|[one]| one).map_err(|_| {
        CommandError::Usage(format!("say in which database: --resource NAME; there are {}", names.join(", ")))
    })
}

/// Runs `work` for each database, even after a failure. The first failure is returned.
async fn for_each_table<'a, T>(
    tables: &'a [NamedTable],
    mut work: impl AsyncFnMut(&'a str, &'a dyn Table) -> Result<T, oarlock_atomic::Failure>,
) -> (Vec<T>, Option<CommandError>) {
    let (mut done, mut failed) = (Vec::new(), None);
    for (name, table) in tables {
        match work(name, &**table).await {
            Ok(result) => done.push(result),
            Err(failure) => {
                if tables.len() > 1 {
                    eprintln!("{name}: {failure}");
                }
                failed.get_or_insert(failure);
            }
        }
    }
    (done, failed.map(|failure| oarlock_atomic::Error::from(failure).into()))
}

async fn init(common: &CommonArgs, tables: &[NamedTable]) -> ExitResult {
    let created = for_each_table(tables, async |name, table| {
        table.init().await?;
        if common.is_json() {
            output::print_json(&json!({ "resource": name, "table": "oarlock_outbox" }));
        } else {
            say!("{name} is ready: it has the table oarlock_outbox");
        }
        Ok(())
    });
    created.await.1.map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Lists problems that messages would have later.
async fn check(common: &CommonArgs, tables: &[NamedTable]) -> ExitResult {
    let (found, failed) = for_each_table(tables, async |name, table| Ok((name, table.check().await?))).await;
    let problems: Vec<_> =
        found.into_iter().flat_map(|(name, found)| found.into_iter().map(move |one| (name, one))).collect();
    if common.is_json() {
        problems.iter().for_each(|(name, problem)| {
            output::print_json(
                &json!({ "resource": name, "problem": problem.what, "remedy": problem.remedy }),
            );
        });
    } else if !problems.is_empty() {
        let mut rows = table::with_header(&["RESOURCE", "PROBLEM", "WHAT TO DO"]);
        for (name, problem) in &problems {
            rows.add_row([*name, &problem.what, &problem.remedy]);
        }
        table::print(rows, &[]);
    }
    if let Some(failure) = failed {
        return Err(failure);
    }
    if !problems.is_empty() {
        return Err(CommandError::ConditionFailed(format!(
            "problems: {}; messages would stay",
            problems.len()
        )));
    }
    if !common.is_json() {
        say!("nothing stands in the way");
    }
    Ok(ExitCode::SUCCESS)
}
