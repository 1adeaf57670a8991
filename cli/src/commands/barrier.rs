//! barrier: blocks processes until a barrier is lifted, or until enough of them have arrived.

use super::listing::print_list;
use super::{lock, lock_intent};
use crate::args::{BarrierEnterArgs, BarrierVerb, CommandLimits, CommonArgs};
use crate::child::{self, CommandEnd, CommandSpec};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::table;
use oarlock_client::Session;
use oarlock_client::recipes::barrier::{How, Lifted};
use oarlock_client::recipes::double_barrier::{Inside, Participants};
use oarlock_client::recipes::{Barrier, DoubleBarrier};
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Runs a verb on barriers.
pub async fn run(common: &CommonArgs, verb: BarrierVerb) -> ExitResult {
    match verb {
        BarrierVerb::Raise { key, reason, ttl, limits, command } => {
            raise(common, key, reason, ttl, limits, command).await
        }
        BarrierVerb::Lift { key } => lift(common, key).await,
        BarrierVerb::Wait { key, patience } => wait(common, key, patience).await,
        BarrierVerb::Enter(args) => enter(common, args).await,
        BarrierVerb::Leave { path, session } => leave(common, path, session).await,
        BarrierVerb::Ls { path } => ls(common, path).await,
    }
}

async fn raise(
    common: &CommonArgs,
    key: String,
    reason: String,
    ttl: Duration,
    limits: CommandLimits,
    command: Vec<String>,
) -> ExitResult {
    let is_up = || CommandError::ConditionFailed(format!("the barrier {key} is up already"));
    if command.is_empty() {
        let barrier = Barrier::new(&common.connect().await?, key.clone());
        if !barrier.raise(reason).await? {
            return Err(is_up());
        }
        if common.is_json() {
            output::print_json(&json!({ "raised": key }));
        } else {
            say!("raised");
        }
        return Ok(ExitCode::SUCCESS);
    }
    let stop = StopSignal::listen_as_wrapper()?;
    let session = lock::open(common, ttl, &stop).await?;
    let outcome = async {
        if !Barrier::new(session.client(), key.clone()).raise_for(&session, reason).await? {
            return Err(is_up());
        }
        let environment = vec![("OARLOCK_SESSION", session.id().to_string()), ("OARLOCK_KEY", key.clone())];
        let start = CommandSpec::new(&command, environment).with_limits(limits);
        let ended = child::run(start, &session, &stop, child::session_lost(&session)).await?;
        ended.code(&session).map(ExitCode::from)
    };
    let outcome = outcome.await;
    lock::close(session, outcome).await
}

async fn lift(common: &CommonArgs, key: String) -> ExitResult {
    let was_up = Barrier::new(&common.connect().await?, key.clone()).lift().await?;
    if !was_up {
        return Err(CommandError::NotFound(format!("the barrier {key} is not up")));
    }
    if common.is_json() {
        output::print_json(&json!({ "lifted": key }));
    } else {
        say!("lifted");
    }
    Ok(ExitCode::SUCCESS)
}

async fn wait(common: &CommonArgs, key: String, patience: Option<Duration>) -> ExitResult {
    let client = common.connect().await?;
    let barrier = Barrier::new(&client, key.clone());
    let lifted = match patience {
        None => barrier.wait().await?,
        Some(patience) => match barrier.wait_for(patience).await? {
            Some(lifted) => lifted,
            // The time may have passed without an answer, or at a member that is cut off.
            None => {
                let page = client.range(oarlock_client::key(key.clone())).await?;
                if !page.records.is_empty() {
                    let still_up = format!("the barrier {key} is still up after {patience:?}");
                    return Err(CommandError::ConditionFailed(still_up));
                }
                Lifted { revision: page.revision, how: How::NotUp }
            }
        },
    };
    let Lifted { revision, how } = lifted;
    let how = match how {
        How::NotUp => "not_up",
        How::Request => "lifted",
        How::OwnerGone => "owner_gone",
        How::Unseen => "unseen",
    };
    if common.is_json() {
        output::print_json(&json!({ "how": how, "revision": revision }));
    } else {
        say!("{}", how.replace('_', " "));
    }
    Ok(ExitCode::SUCCESS)
}

async fn enter(common: &CommonArgs, mut args: BarrierEnterArgs) -> ExitResult {
    if args.size == 0 {
        return Err(CommandError::Usage("--size must be at least 1".into()));
    }
    if args.command.is_empty() {
        lock_intent::warn_of_program_as_name(&args.path, &format!("barrier enter PATH --size {}", args.size));
    }
    let stop = StopSignal::listen_as_wrapper()?;
    let (session, outage) =
        lock::open_within(common, &OnceCell::new(), args.ttl, args.patience, &stop).await?;
    args.patience = args.patience.map(|patience| patience.saturating_sub(outage));
    let barrier = DoubleBarrier::new(&session, args.path.clone(), args.size);
    let outcome = match stop.run_unless_stopped("waiting for the others", enter_within(&barrier, &args)).await
    {
        Ok(inside) => stay(common, &session, inside, &args, &stop).await,
        Err(failure) => Err(failure),
    };
    lock::close(session, outcome).await
}

async fn enter_within(barrier: &DoubleBarrier, args: &BarrierEnterArgs) -> Result<Inside, CommandError> {
    match args.patience {
        None => Ok(barrier.enter().await?),
        Some(patience) => {
            let few = || {
                let BarrierEnterArgs { path, size, .. } = args;
                CommandError::ConditionFailed(format!(
                    "{size} participants were not at {path} within {patience:?}"
                ))
            };
            barrier.enter_for(patience).await?.ok_or_else(few)
        }
    }
}

/// Stays inside while the command runs, and leaves with the others.
async fn stay(
    common: &CommonArgs,
    session: &Session,
    inside: Inside,
    args: &BarrierEnterArgs,
    stop: &StopSignal,
) -> ExitResult {
    let generation = inside.generation();
    print_event(common, "entered", session, generation);
    let environment =
        vec![("OARLOCK_SESSION", session.id().to_string()), ("OARLOCK_GENERATION", generation.to_string())];
    let start = CommandSpec::new(&args.command, environment).with_limits(args.limits);
    let running = child::run(start, session, stop, child::session_lost(session));
    let ended = tokio::select! {
        ended = running => ended?,
        () = inside.gone(), if args.command.is_empty() => CommandEnd::Done(0),
    };
    let code = ended.code(session)?;
    tokio::select! {
        left = inside.leave() => left?,
        // The end of the session removes this participant, too.
        () = stop.requested() => {}
    }
    print_event(common, "left", session, generation);
    Ok(ExitCode::from(code))
}

fn print_event(common: &CommonArgs, what: &str, session: &Session, generation: u64) {
    if common.is_json() {
        output::print_json(
            &json!({ "event": what, "session": output::session_id(session.id()), "generation": generation }),
        );
    } else {
        eprintln!("{what} with generation {generation}, session {}", session.id());
    }
}

async fn leave(common: &CommonArgs, path: String, session: u64) -> ExitResult {
    let removed = Participants::new(&common.connect().await?, path.clone()).remove(session).await?;
    if removed == 0 {
        return Err(CommandError::NotFound(format!("session {session} is not at the barrier {path}")));
    }
    if common.is_json() {
        output::print_json(&json!({ "removed": removed }));
    } else {
        say!("removed");
    }
    Ok(ExitCode::SUCCESS)
}

async fn ls(common: &CommonArgs, path: String) -> ExitResult {
    let there = Participants::new(&common.connect().await?, path).read().await?;
    if common.is_json() {
        let participants: Vec<_> = (there.participants.iter())
            .map(|one| json!({ "session": output::session_id(one.session), "size": one.size, "since": one.since }))
            .collect();
        output::print_json(&json!({ "generation": there.generation, "participants": participants }));
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table::with_header(&["session", "expects", "since revision"]);
    for one in &there.participants {
        table.add_row([one.session.to_string(), one.size.to_string(), one.since.to_string()]);
    }
    match there.generation {
        Some(generation) => say!("generation {generation} is inside"),
        None => say!("waiting"),
    }
    print_list(table, &[], "there are no participants");
    Ok(ExitCode::SUCCESS)
}
