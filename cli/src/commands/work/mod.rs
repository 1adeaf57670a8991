//! work: lists unfinished requests, calls, transactions and messages, and lets an operator settle, retry or end them.

#[cfg(feature = "atomic")]
mod databases;
mod item;
mod name;
mod retry;
mod roots;
mod services;
mod settle;

use crate::args::{CommonArgs, WorkArgs, WorkVerb};
use crate::error::CommandError;
use roots::WorkOperators;
use std::process::ExitCode;

/// Lists unfinished work, or runs a subcommand on one item.
pub async fn run(common: &CommonArgs, args: WorkArgs) -> Result<ExitCode, CommandError> {
    match &args.verb {
        None => list(common, &args).await,
        Some(WorkVerb::Settle(settle)) => settle::settle(common, &args.roots, settle).await,
        Some(WorkVerb::Retry { work: Some(work), .. }) => retry::retry(common, &args, work).await,
        Some(WorkVerb::Retry { work: None, .. }) => retry::retry_all(common, &args).await,
        Some(WorkVerb::End { work, error, status }) => {
            settle::end(common, &args.roots, work, error, *status).await
        }
    }
}

/// Prints the unfinished work of all sources that can be read. If one cannot be read, the command names it and fails,
/// so that nobody takes the list for complete.
async fn list(common: &CommonArgs, args: &WorkArgs) -> Result<ExitCode, CommandError> {
    let operators = WorkOperators { client: common.connect().await?, roots: &args.roots };
    let (mut items, mut unseen) = (Vec::new(), Vec::new());
    for (what, found) in [
        ("requests to services", services::requests(&operators).await),
        ("calls through shims", services::calls(&operators).await),
    ] {
        match found {
            Ok(found) => items.extend(found),
            Err(error) => unseen.push(format!("{what}: {error}")),
        }
    }
    #[cfg(feature = "atomic")]
    items.extend(databases::find(common, &args.databases, &mut unseen).await?);
    if !args.states.is_empty() {
        items.retain(|item| args.states.contains(&item.state));
    }
    item::show(items, common.is_json());
    if unseen.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    Err(CommandError::ConditionFailed(format!("not everything could be looked at:\n{}", unseen.join("\n"))))
}
