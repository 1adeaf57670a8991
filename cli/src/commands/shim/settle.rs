//! shim settle: records the outcome of a call that an operator has looked up.

use crate::args::{CallOutcomeArgs, CommonArgs, ShimSettleArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use oarlock_replicated::shim::{CallOutcome, Operator, SettleEffect, SettleError};
use serde_json::json;
use std::process::ExitCode;

/// Stores the outcome, so that a client that repeats the call gets a response.
pub async fn run(common: &CommonArgs, args: ShimSettleArgs) -> Result<ExitCode, CommandError> {
    let ShimSettleArgs { name, id, outcome, root } = args;
    let operator = Operator::new(&common.connect().await?, &name, root.as_deref());
    let effect = settle(&operator, &id, &outcome).await?;
    if common.is_json() {
        output::print_json(&json!({ "shim": name, "settled": id }));
    } else {
        say!("settled {id}: {}", consequence(&outcome, effect));
    }
    Ok(ExitCode::SUCCESS)
}

/// Settles a call with the outcome that was found.
///
/// # Errors
/// The call is under way, has an answer or is not listed, or the cluster cannot be asked.
pub async fn settle(
    operator: &Operator,
    id: &str,
    found: &CallOutcomeArgs,
) -> Result<SettleEffect, CommandError> {
    let outcome = match found.executed {
        Some(status) => CallOutcome::Executed { status, headers: found.headers.clone(), body: found.body()? },
        None => CallOutcome::NotExecuted,
    };
    operator.settle_with_effect(id, outcome).await.map_err(|error| match error {
        SettleError::Missing(_) => CommandError::NotFound(error.to_string()),
        SettleError::Oarlock(error) => CommandError::Client(error),
        other => CommandError::ConditionFailed(other.to_string()),
    })
}

/// Describes the consequence for callers.
pub fn consequence(found: &CallOutcomeArgs, effect: SettleEffect) -> &'static str {
    match (effect, found.executed) {
        (SettleEffect::Cleared, _) => "no caller waits for it any more, so it was only removed from the list",
        (SettleEffect::Stored, Some(_)) => "whoever repeats the call gets this reply",
        (SettleEffect::Stored, None) => "the call is sent when somebody repeats it",
    }
}
