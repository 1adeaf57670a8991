//! atomic: lets operators look after transactions over several databases.

mod known_databases;
mod operator_decisions;
mod resolve;
mod show;

use crate::args::{AtomicArgs, AtomicVerb, CommonArgs, DatabasesArgs};
use crate::commands::agent_file;
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::table;
use oarlock_atomic::resource::Problem;
use oarlock_atomic::trace::Event;
use oarlock_atomic::{Operator, Participant, TxId};
use serde_json::json;
use std::process::ExitCode;

pub use known_databases::{KnownDatabases, NamedDatabase, has_password};
pub use resolve::resolver;

/// Default prefix of the keys that hold decisions.
pub const ROOT: &str = "/atomic";

/// Runs a verb.
pub async fn run(common: &CommonArgs, args: AtomicArgs) -> ExitResult {
    let AtomicArgs { databases, verb } = args;
    let (root, known) = known_databases(&databases)?;
    match verb {
        AtomicVerb::Init => init(common, &known).await,
        AtomicVerb::Resolve { once } => resolve::run(common, root, &known, once).await,
        AtomicVerb::Check => check(common, &operator(common, root, &known).await?, &known).await,
        AtomicVerb::Ls => show::ls(common, &operator(common, root, &known).await?).await,
        AtomicVerb::Show { id } => {
            let id = parse_id(&id)?;
            show::show(common, &operator(common, root, &known).await?, id).await
        }
        AtomicVerb::Abort { id } => {
            let id = parse_id(&id)?;
            operator_decisions::abort(common, &operator(common, root, &known).await?, id).await
        }
        AtomicVerb::Force(args) => {
            let (id, resource) = (parse_id(&args.id)?, known.only_named()?);
            operator_decisions::force(common, &operator(common, root, &known).await?, id, resource, &args)
                .await
        }
        AtomicVerb::Compare => compare(common, &operator(common, root, &known).await?).await,
        AtomicVerb::Damage { acknowledge: None } => {
            show::damage(common, &operator(common, root, &known).await?).await
        }
        AtomicVerb::Damage { acknowledge: Some(id) } => {
            let id = parse_id(&id)?;
            operator_decisions::acknowledge(common, &operator(common, root, &known).await?, id, &known).await
        }
        AtomicVerb::ConfirmCluster { yes } => {
            operator_decisions::confirm_cluster(common, &operator(common, root, &known).await?, yes).await
        }
    }
}

/// The prefix of the keys that hold decisions, and the known databases.
pub fn known_databases(args: &DatabasesArgs) -> Result<(String, KnownDatabases), CommandError> {
    let (of_file, resources) = match &args.config {
        Some(path) => agent_file::resources(path)?,
        None => (None, Vec::new()),
    };
    let root = args.root.clone().filter(|root| !root.is_empty()).or(of_file);
    let known = KnownDatabases::from_environment(resources, &args.resources)?;
    Ok((root.unwrap_or_else(|| ROOT.to_owned()), known))
}

fn parse_id(word: &str) -> Result<TxId, CommandError> {
    word.parse().map_err(|error: oarlock_atomic::id::NoId| CommandError::Usage(error.to_string()))
}

async fn operator(
    common: &CommonArgs,
    root: String,
    known: &KnownDatabases,
) -> Result<Operator, CommandError> {
    operator_of(common, root, known.databases()?).await
}

/// Connects to the cluster, to look after the transactions of these databases.
pub async fn operator_of(
    common: &CommonArgs,
    root: String,
    databases: Vec<NamedDatabase>,
) -> Result<Operator, CommandError> {
    let operator = Operator::new(&common.connect().await?, root);
    Ok(databases.into_iter().fold(operator, |operator, (name, database)| operator.resource(name, database)))
}

/// Creates the tables of receipts. A database that fails does not hold up the others.
async fn init(common: &CommonArgs, known: &KnownDatabases) -> ExitResult {
    let mut failures = Vec::new();
    let mut is_any_ready = false;
    for (name, database) in known.with_receipts()?.into_iter().filter(|(name, _)| known.is_selected(name)) {
        if let Err(failure) = database.init().await {
            failures.push((name, failure));
            continue;
        }
        is_any_ready = true;
        if common.is_json() {
            output::print_json(&json!({ "resource": name, "address": database.describe() }));
        } else {
            say!("{name} is ready: {}", database.describe());
        }
    }

    // A file of SQLite may be created later, or on another machine. As a follower, it gets its table by itself.
    let is_follower = |name: &str| matches!(known.participant(name), Ok(Participant::Follower(_)));
    for (name, failure) in failures.extract_if(.., |(name, _)| is_any_ready && is_follower(name)) {
        eprintln!("warning: {name} is not ready: {failure}");
    }
    success_or_failures(failures)
}

/// Combines the failures of several databases into one error. If a database refused, the exit code shows it, because an
/// operator has to act then.
fn success_or_failures(failures: Vec<(String, oarlock_atomic::Failure)>) -> ExitResult {
    use oarlock_atomic::Failure::{Refused, Unreachable};
    let (is_one, mut is_refused) = (failures.len() == 1, false);
    let (mut names, mut reasons) = (Vec::new(), Vec::new());
    for (name, failure) in failures {
        is_refused |= matches!(failure, Refused { .. });
        let (Refused { reason, .. } | Unreachable { reason, .. }) = failure;
        reasons.push(if is_one { reason } else { format!("{name}: {reason}") });
        names.push(name);
    }
    if names.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let (resource, reason) = (names.join(", "), reasons.join("; "));
    let failure = if is_refused { Refused { resource, reason } } else { Unreachable { resource, reason } };
    Err(oarlock_atomic::Error::from(failure).into())
}

/// Lists problems that transactions would have later.
async fn check(common: &CommonArgs, operator: &Operator, known: &KnownDatabases) -> ExitResult {
    let mut problems = operator.check().await?;
    problems.retain(|(name, _)| known.is_selected(name));
    for (name, note) in operator.notes().await.into_iter().filter(|(name, _)| known.is_selected(name)) {
        if common.is_json() {
            eprintln!("{}", json!({ "resource": name, "note": note }));
        } else {
            eprintln!("{name}: {note}");
        }
    }
    if common.is_json() {
        let document = |(name, problem): &(String, Problem)| {
            output::print_json(
                &json!({ "resource": name, "problem": problem.what, "remedy": problem.remedy }),
            );
        };
        problems.iter().for_each(document);
    } else if !problems.is_empty() {
        let mut rows = table::with_header(&["RESOURCE", "PROBLEM", "WHAT TO DO"]);
        for (name, problem) in &problems {
            rows.add_row([name, &problem.what, &problem.remedy]);
        }
        table::print(rows, &[]);
    } else {
        say!("nothing stands in the way");
    }
    match problems.len() {
        0 => Ok(ExitCode::SUCCESS),
        count => Err(CommandError::ConditionFailed(format!(
            "problems: {count}; transactions would fail, or stay in doubt"
        ))),
    }
}

/// Compares receipts with decisions.
async fn compare(common: &CommonArgs, operator: &Operator) -> ExitResult {
    let report = operator.compare().await?;
    report.events.iter().for_each(|event| resolve::print_event(common.is_json(), event));
    let damaged = report.events.iter().filter(|event| matches!(event, Event::Damaged { .. })).count();
    let away = report.events.iter().filter(|event| matches!(event, Event::Unreachable { .. })).count();
    if damaged + away > 0 {
        let what = format!(
            "damaged branches: {damaged}, databases out of reach: {away}; see `oarlock atomic damage`"
        );
        return Err(CommandError::ConditionFailed(what));
    }
    if !common.is_json() {
        say!("all receipts agree");
    }
    Ok(ExitCode::SUCCESS)
}
