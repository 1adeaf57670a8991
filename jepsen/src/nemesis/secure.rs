//! Moves the members from clear text to TLS, as `docs/tls.md` describes it. Each fault is one step of one member.
//!
//! Between two steps, some members are ahead of others, so that other faults hit a mixed cluster. The remaining steps
//! are taken before the last reads.

use super::{Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use crate::cluster::{Kind, TlsStage};
use futures::future::LocalBoxFuture;
use rand::Rng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::time::Duration;

/// Time within which a member must stop, and serve again.
const PATIENCE: Duration = Duration::from_secs(20);

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    vec![FaultKind {
        name: "secure",
        about: "a member takes the next step from clear text to TLS between members",
        need: Requirement::Nothing,
        kinds: &[Kind::Oarlock],
        make: || Box::new(TlsStep::default()),
    }]
}

/// Fault that takes one member to its next stage.
#[derive(Default)]
struct TlsStep {
    away: Option<usize>,
    effect: Effect,
}

/// Selects the next member and its next stage. No member gets ahead of another by more than one stage.
fn next(environment: &mut FaultEnvironment) -> Result<(usize, TlsStage), String> {
    let now = environment.cluster.stage();
    let to = now.next().ok_or("every member speaks TLS alone")?;
    let mut behind = environment.cluster.running();
    behind.retain(|number| environment.cluster.nodes[*number].stage == now);
    let who = behind.choose(&mut environment.chance).copied().ok_or("who is next does not run")?;
    Ok((who, to))
}

/// Tells the cluster a member's new URL.
async fn announce(environment: &mut FaultEnvironment, number: usize) -> Result<(), String> {
    let before = std::mem::replace(&mut environment.cluster.nodes[number].stage, TlsStage::Known);
    let told = environment.cluster.update_member(number).await;
    if told.is_err() {
        // The change may have been made nevertheless. Making it again does no harm.
        environment.cluster.nodes[number].stage = before;
    }
    told
}

/// Stops a member and gives it the flags of its next stage.
async fn stop(
    environment: &mut FaultEnvironment,
    (number, to): (usize, TlsStage),
    is_killed: bool,
) -> Result<(), String> {
    if to == TlsStage::Both {
        environment.cluster.certify(number)?;
    }
    let node = &mut environment.cluster.nodes[number];
    if is_killed {
        node.kill();
    } else {
        node.stop(PATIENCE).await;
    }
    node.stage = to;
    Ok(())
}

impl Fault for TlsStep {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let silent = environment.cluster.wait_ready(PATIENCE).await;
            if !silent.is_empty() {
                return Err(format!("{} did not serve", silent.join(", ")));
            }
            let (number, to) = next(environment)?;
            if to == TlsStage::Known {
                announce(environment, number).await?;
                self.effect = Effect::of("changed_urls", 1u64);
                return Ok(json!({ "node": environment.names(&[number]), "to": to.name() }));
            }
            let is_killed = environment.chance.random_bool(0.5);
            stop(environment, (number, to), is_killed).await?;
            self.effect = Effect::of("stopped", environment.cluster.nodes[number].pid().is_none());
            let stays_away = environment.chance.random_bool(0.5);
            if stays_away {
                self.away = Some(number);
            } else {
                environment.start(number);
            }
            let who = environment.names(&[number]);
            Ok(json!({ "node": who, "to": to.name(), "killed": is_killed, "away": stays_away }))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            if let Some(away) = self.away.take() {
                environment.start(away);
            }
            std::mem::take(&mut self.effect)
        })
    }
}

/// Takes the remaining steps, and then records the members' URLs.
pub async fn finish(environment: &mut FaultEnvironment) {
    let mut failed = Vec::new();
    while let Ok((number, to)) = next(environment) {
        let stepped = match to {
            TlsStage::Known => announce(environment, number).await,
            TlsStage::Clear | TlsStage::Both | TlsStage::Secure => {
                stop(environment, (number, to), false).await
            }
        };
        if let Err(why) = stepped {
            failed.push(why);
            break;
        }
        if to != TlsStage::Known {
            environment.start(number);
        }
        failed.extend(environment.cluster.wait_ready(PATIENCE).await);
    }
    let members = environment.cluster.list_members().await.unwrap_or_default();
    let urls: Vec<&String> = members.iter().flat_map(|member| &member.peer_urls).collect();
    let what = json!({ "stage": environment.cluster.stage().name(), "urls": urls, "failed": failed });
    environment.journal.note("secured", what);
}
