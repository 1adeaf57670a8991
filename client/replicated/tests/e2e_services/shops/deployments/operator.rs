//! The work of an operator: settles unknown calls, retries requests, and reads journals.

use super::bank::BusinessEffect;
use super::{DeploymentRun, SHOPS};
use crate::shops::launcher::ShopStep;
use oarlock_client::{Error, prefix};
use oarlock_replicated::operator::{RequestState, ServiceOperator, UnknownCall};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Returns the path in the description of a step.
fn path_in(what: &str) -> &str {
    what.split(' ').find(|word| word.starts_with('/')).unwrap_or_else(|| panic!("no path in {what:?}"))
}

/// Runs `oarlock work`, and returns whether it has succeeded. It may fail while the cluster has no leader.
pub(super) async fn work(run: &DeploymentRun, arguments: &[&str]) -> bool {
    let mut command = run.launcher.command(&run.programs.oarlock);
    let output = command.arg("work").args(arguments).output().await.expect("it can be run");
    let kind = format!("work {}", arguments[0]);
    if output.status.success() {
        run.note(&kind, arguments[1..].join(" "));
    } else {
        run.note(&format!("{kind} has failed"), String::from_utf8_lossy(&output.stderr).trim());
    }
    output.status.success()
}

/// Asks the bank about each call that a request waits for, and enters its outcome. Never returns.
pub(super) async fn settle_unknown_calls(run: &DeploymentRun) {
    // A request is listed until it goes on. A second settlement could hit its next call.
    let mut settled = BTreeSet::new();
    loop {
        for (shop, _) in SHOPS {
            let requests = ServiceOperator::new(&run.client, shop, None).requests().await.unwrap_or_default();
            for request in requests {
                if let RequestState::Unknown(call) = request.state
                    && !settled.contains(&call.call.to_string())
                    && settle(run, &call).await
                {
                    settled.insert(call.call.to_string());
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn settle(run: &DeploymentRun, unknown: &UnknownCall) -> bool {
    let UnknownCall { call, what, has_shim, .. } = unknown;
    let effect = BusinessEffect::of(&format!("{} {} {}", path_in(what), call.service, call.request));
    let (status, body) = run.bank.settle(effect);
    let name = if *has_shim {
        format!("call/bank/calls/{call}")
    } else {
        format!("request/{}/{}/{}", call.service, call.key, call.request)
    };
    work(run, &["settle", &name, "--executed", &status.to_string(), "--body", &body]).await
}

/// Steps that an open request has recorded.
#[derive(Debug, Default)]
pub(super) struct RecordedSteps {
    pub(super) customer: String,
    /// Path of each step, by its number.
    paths: BTreeMap<usize, String>,
}

impl RecordedSteps {
    /// Returns whether a handler with these steps can finish the request.
    pub(super) fn fit(&self, steps: &[ShopStep]) -> bool {
        self.paths.iter().all(|(number, path)| steps.get(*number).is_some_and(|step| step.path == *path))
    }
}

/// Fields of the records `attempts/…` and `calls/…`.
#[derive(Deserialize)]
struct StoredStep {
    what: String,
    #[serde(default)]
    undone: bool,
}

/// Reads the journals of a shop's open requests, by order.
pub(super) async fn journals(
    run: &DeploymentRun,
    shop: &str,
) -> Result<BTreeMap<String, RecordedSteps>, Error> {
    let mut journals = BTreeMap::<_, RecordedSteps>::new();
    for kind in ["attempts", "calls"] {
        for record in run.client.range(prefix(format!("/replicated/{shop}/{kind}/"))).await?.records {
            let key = String::from_utf8_lossy(&record.key);
            let [.., customer, order, number] = key.split('/').collect::<Vec<_>>()[..] else {
                panic!("{key}")
            };
            let step: StoredStep = serde_json::from_slice(&record.value).expect("a step");
            if !step.undone {
                let journal = journals.entry(order.to_owned()).or_default();
                customer.clone_into(&mut journal.customer);
                journal.paths.insert(number.parse().expect("a number"), path_in(&step.what).to_owned());
            }
        }
    }
    Ok(journals)
}
