//! atomic abort, force, damage --acknowledge, confirm-cluster: decisions that an operator makes.

use super::{KnownDatabases, show};
use crate::args::{CommonArgs, ForceArgs};
use crate::confirm::confirm;
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use oarlock_atomic::operator::{Forced, Shown};
use oarlock_atomic::{Answer, Decision, Operator, TxId};
use serde_json::json;
use std::process::ExitCode;

/// Aborts a transaction that is not decided yet.
pub async fn abort(common: &CommonArgs, operator: &Operator, id: TxId) -> ExitResult {
    let refused = match operator.abort(id).await? {
        Answer::Aborted => {
            if common.is_json() {
                output::print_json(&json!({ "id": id.to_string(), "outcome": Answer::Aborted }));
            } else {
                say!("aborted");
            }
            return Ok(ExitCode::SUCCESS);
        }
        Answer::Committed => "it is committed already",
        Answer::Undecided => {
            "a database that may have committed it is out of reach; see `oarlock atomic show`"
        }
        Answer::TooOld => "it is too old to tell whether it was committed; see `oarlock atomic show`",
    };
    Err(CommandError::ConditionFailed(format!("{id} was not aborted: {refused}")))
}

/// Commits or rolls back one branch by force, after showing all branches and asking for confirmation.
pub async fn force(
    common: &CommonArgs,
    operator: &Operator,
    id: TxId,
    resource: &str,
    args: &ForceArgs,
) -> ExitResult {
    let decision = if args.commit { Decision::Commit } else { Decision::Abort };
    let shown = operator.show(id).await?;
    if !common.is_json() {
        show::print(&shown);
    }
    let question = question(&shown, resource, decision);
    if args.yes {
        eprintln!("{question}");
    } else {
        confirm(&question)?;
    }
    let Forced { ended, contradicts } = operator.force(id, resource, decision, &args.reason).await?;
    if !ended {
        return Err(CommandError::NotFound(format!(
            "{id} is not prepared at {resource}; nothing was changed there"
        )));
    }
    if common.is_json() {
        let id = id.to_string();
        output::print_json(
            &json!({ "id": id, "resource": resource, "forced": decision, "contradicts": contradicts }),
        );
    } else {
        say!("the branch at {resource} was {}; `oarlock atomic damage` lists it", past_tense(decision));
    }
    Ok(ExitCode::SUCCESS)
}

/// The question before a branch is forced: what will happen, and whether it fits the decision.
fn question(shown: &Shown, resource: &str, decision: Decision) -> String {
    let fits = match shown.decision {
        Some(decided) if decided == decision => "This is what was decided.".to_owned(),
        Some(decided) => {
            let others = past_tense(decided);
            format!("This CONTRADICTS the decision: all other branches are {others}, or will be.")
        }
        None => "Nothing is decided: the other branches may end otherwise.".to_owned(),
    };
    format!("{fits} The branch at {resource} is going to be {}.", past_tense(decision))
}

fn past_tense(decision: Decision) -> &'static str {
    match decision {
        Decision::Commit => "committed",
        Decision::Abort => "rolled back",
    }
}

/// Removes a transaction's damage from the list, for all databases or for those that flags name.
pub async fn acknowledge(
    common: &CommonArgs,
    operator: &Operator,
    id: TxId,
    known: &KnownDatabases,
) -> ExitResult {
    let listed = operator.damage().await?;
    let mut acknowledged = Vec::new();
    for damage in listed.iter().filter(|damage| damage.id == id && known.is_selected(&damage.resource)) {
        if operator.acknowledge(id, &damage.resource).await? {
            acknowledged.push(&damage.resource);
        }
    }
    if acknowledged.is_empty() {
        return Err(CommandError::NotFound(format!(
            "no damage of {id} is listed; see `oarlock atomic damage`"
        )));
    }
    if common.is_json() {
        output::print_json(&json!({ "id": id.to_string(), "acknowledged": acknowledged }));
    } else {
        say!("acknowledged");
    }
    Ok(ExitCode::SUCCESS)
}

/// Confirms that a restored cluster decides from now on.
pub async fn confirm_cluster(common: &CommonArgs, operator: &Operator, yes: bool) -> ExitResult {
    let question = "What has neither a decision here nor a receipt is going to be rolled back. The old cluster, and all \
                    programs that used it, must have ended.";
    if !yes {
        confirm(question)?;
    }
    operator.confirm_cluster().await?;
    if common.is_json() {
        output::print_json(&json!({ "confirmed": true }));
    } else {
        say!("confirmed: this cluster decides from now on");
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn who_forces_is_told_whether_it_contradicts() {
        let id = "000000000000009f:7:1797750000000000".parse().expect("an id");
        let of = |decided| {
            let shown = Shown {
                id,
                age: Duration::ZERO,
                decision: decided,
                by: None,
                coordinated: false,
                branches: Vec::new(),
                undelivered: Vec::new(),
                damage: Vec::new(),
            };
            question(&shown, "shop", Decision::Abort)
        };
        assert!(of(Some(Decision::Commit)).contains("CONTRADICTS"));
        assert!(of(Some(Decision::Abort)).contains("what was decided"));
        assert!(of(None).contains("Nothing is decided"));
    }
}
