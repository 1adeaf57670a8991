//! upgrade: shows whether the whole cluster has the new release, and what it waits for.

use crate::args::{CommonArgs, UpgradeArgs, UpgradeVerb};
use crate::error::CommandError;
use crate::output::{self, say};
use oarlock_client::wire::{Hindrance, StatusResponse, Upgrade, status_response::Role};
use oarlock_client::{Client, Error};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

/// Time that each member has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Holds the release level or lets it rise, if asked to, and shows it.
pub async fn run(common: &CommonArgs, args: UpgradeArgs) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    match args.verb {
        Some(UpgradeVerb::Hold) => client.hold_upgrade().await?,
        Some(UpgradeVerb::Resume) => client.resume_upgrade().await?,
        None => {}
    }
    let upgrade = ask(&client).await?;
    if common.is_json() {
        output::print_json(&as_json(&upgrade));
    } else {
        say!("{}", text(&upgrade, args.verb));
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks all members. The answer from the newest release counts, and among equals the leader's.
pub(super) async fn ask(client: &Client) -> Result<Upgrade, CommandError> {
    let _ = client.discover().await;
    let endpoints = client.endpoints();
    let answers =
        futures::future::join_all(endpoints.iter().map(|endpoint| ask_member(client, endpoint))).await;
    let errors = answers.iter().filter_map(|answer| answer.as_ref().err());
    // A refusal says more than a silent member, and has its own exit code.
    let failure = errors.min_by_key(|error| error.is_passing()).cloned();
    let Some(status) = answers.into_iter().flatten().max_by_key(rank) else {
        return Err(match failure {
            Some(refusal @ Error::Rejected { .. }) => refusal.into(),
            Some(error) if error.is_wrong_cluster() => error.into(),
            Some(error) => CommandError::Local(error.to_string()),
            None => CommandError::Local("no member answers".to_owned()),
        });
    };
    // A member of release 0.1 does not report levels, because it knows only the first one.
    Ok(status.upgrade.unwrap_or_default())
}

/// Asks an endpoint for its status, unless it belongs to another cluster.
async fn ask_member(client: &Client, endpoint: &str) -> Result<StatusResponse, Error> {
    let late = |_| Error::Unknown { message: format!("{endpoint} did not answer within {ANSWER_TIMEOUT:?}") };
    tokio::time::timeout(ANSWER_TIMEOUT, client.check_endpoint(endpoint)).await.map_err(late)??;
    client.status_of(endpoint, ANSWER_TIMEOUT).await
}

fn rank(status: &StatusResponse) -> (u32, bool) {
    (status.upgrade.as_ref().map_or(0, |upgrade| upgrade.program_level), status.role() == Role::Leader)
}

fn text(upgrade: &Upgrade, verb: Option<UpgradeVerb>) -> String {
    let Upgrade { level, program_level, waits_for, .. } = upgrade;
    let mut lines = vec![if level < program_level {
        format!("release level {level}; the newest member's program knows {program_level}")
    } else {
        format!("release level {level}, the highest that the members' programs know")
    }];
    let held_for_later = || {
        format!(
            "held: the level stays at {level} during the next upgrade, until you run `oarlock upgrade resume`. \
             Until then, members can return to a release that knows level {level}, but to no earlier one"
        )
    };
    match verb {
        Some(UpgradeVerb::Hold) if level < program_level || *program_level == 0 => {
            lines.push("held: members can return to the release before".to_owned());
        }
        Some(UpgradeVerb::Hold) => lines.push(held_for_later()),
        // Below the highest level, the hold is among the hindrances.
        None if level >= program_level && !upgrade.held_for.is_empty() => lines.push(held_for_later()),
        Some(UpgradeVerb::Resume) | None => {}
    }
    if !waits_for.is_empty() {
        lines.push("it rises when this is no longer so:".to_owned());
        lines.extend(waits_for.iter().map(|one| format!("  {}", one.reason)));
    } else if level < program_level {
        lines.push("nothing is in its way: it rises in a moment".to_owned());
    }
    lines.join("\n")
}

fn as_json(upgrade: &Upgrade) -> Value {
    let hindrance = |one: &Hindrance| {
        let id = (one.member_id != 0).then(|| format!("{:x}", one.member_id));
        let member = (!one.member_name.is_empty()).then_some(&one.member_name);
        json!({ "member": member, "id": id, "reason": one.reason })
    };
    json!({
        "level": upgrade.level,
        "program_level": upgrade.program_level,
        "held": (!upgrade.held_for.is_empty()).then_some(&upgrade.held_for),
        "waits_for": upgrade.waits_for.iter().map(hindrance).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade(level: u32, reasons: &[&str]) -> Upgrade {
        let waits_for =
            reasons.iter().map(|reason| Hindrance { reason: (*reason).into(), ..Default::default() });
        Upgrade { level, program_level: 1, held_for: String::new(), waits_for: waits_for.collect() }
    }

    #[test]
    fn people_read_what_is_waited_for_and_whether_they_can_step_back() {
        let waits = text(&upgrade(0, &["member \"n2\" runs an earlier release: upgrade it"]), None);
        assert!(waits.contains("rises when") && waits.contains("n2"), "{waits}");
        assert!(text(&upgrade(0, &[]), None).contains("in a moment"));
        assert!(text(&upgrade(0, &["held"]), Some(UpgradeVerb::Hold)).contains("can return"));
        assert!(text(&Upgrade { held_for: "3.5.0".into(), ..upgrade(1, &[]) }, None).contains("\nheld: "));
        let before_upgrade = text(&upgrade(1, &[]), Some(UpgradeVerb::Hold));
        assert!(
            before_upgrade.contains("\nheld: the level stays at 1")
                && before_upgrade.contains("no earlier one")
        );
    }
}
