//! pool join: takes part in a pool while a command runs. The command reads its shards from standard input.

use super::{name_text, with_not_found};
use crate::args::{CommonArgs, PoolJoinArgs};
use crate::child::{self, CommandSpec, RunningCommand};
use crate::commands::lock;
use crate::error::CommandError;
use crate::output::{self, say, unix_ms};
use crate::stop::StopSignal;
use bytes::Bytes;
use oarlock_client::Error;
use oarlock_client::pool::{Assignment, Member, MemberHandle, Owned};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::{ExitCode, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout};

/// Time from the end of its input to SIGTERM, for a command that has no shards any more.
const INPUT_GRACE: Duration = Duration::from_secs(2);
/// Time after `--patience` in which the command can still release the shards that have found no successor.
const RELEASE_GRACE: Duration = Duration::from_secs(2);

/// Takes part in the pool until the command ends or this program is interrupted. Ends with the command's exit code.
pub async fn run(common: &CommonArgs, args: PoolJoinArgs) -> Result<ExitCode, CommandError> {
    let stop = StopSignal::listen_as_wrapper()?;
    let session = lock::open(common, args.ttl, &stop).await?;
    let outcome = async {
        let join = session.pool(args.pool.clone()).join(args.instance.clone());
        let join = join.zone(args.zone.clone()).capacity(args.capacity).address(args.address.clone());
        let join = async { join.start().await.map_err(|error| with_not_found(error.into())) };
        let mut member = stop.run_unless_stopped("joining the pool", join).await?;
        eprintln!("{} has joined the pool {} with session {}", args.instance, args.pool, session.id());
        let outcome = match args.command.is_empty() {
            true => run_without_command(&args, &mut member, &stop).await,
            false => run_with_command(common, &args, session.id(), &mut member, &stop).await,
        };
        // Release what is left. If this request does not arrive, the end of the session releases it.
        let _ = member.leave().await;
        outcome
    };
    let outcome = outcome.await;
    lock::close_quickly(session).await;
    outcome
}

/// Takes part in the pool without a command, and prints assignments until interrupted.
async fn run_without_command(
    args: &PoolJoinArgs,
    member: &mut Member,
    stop: &StopSignal,
) -> Result<ExitCode, CommandError> {
    let mut is_leaving = false;
    loop {
        tokio::select! {
            assignment = member.next() => match assignment {
                Some(assignment) => {
                    let assignment = assignment?;
                    say!("{}", as_json(&assignment));
                    confirm(member, &assignment).await;
                }
                None => return Ok(ExitCode::SUCCESS),
            },
            () = stop.requested(), if !is_leaving => {
                is_leaving = true;
                hand_over(member.handle(), args.patience);
            }
            () = stop.requested_twice() => return Ok(ExitCode::SUCCESS),
        }
    }
}

async fn run_with_command(
    common: &CommonArgs,
    args: &PoolJoinArgs,
    session: u64,
    member: &mut Member,
    stop: &StopSignal,
) -> Result<ExitCode, CommandError> {
    let mut running = command_spec(common, args, session).forwarding(stop).spawn().await?;
    let mut input = running.stdin.take();
    let owned = CommandShards::default();
    if let Some(output) = running.stdout.take() {
        tokio::spawn(read_confirmations(output, member.handle(), owned.clone()));
    }
    let valid = member.owned().clone();
    let mut is_leaving = false;
    loop {
        tokio::select! {
            code = running.wait() => return code.map(ExitCode::from),
            assignment = member.next() => match assignment {
                Some(Ok(assignment)) => {
                    let was_idle = owned.is_empty();
                    owned.update(&assignment);
                    // The keeper must know the time limit before the command works on its first shard.
                    if was_idle && !owned.is_empty() {
                        let bound = valid.clone();
                        let shards = owned.clone();
                        running.while_valid(move || (!shards.is_empty()).then(|| bound.valid_for()));
                    }
                    write_assignment(&mut input, &assignment).await;
                    if !args.answers {
                        if let Assignment::Drain { shard, .. } = &assignment {
                            owned.remove(shard);
                        }
                        confirm(member, &assignment).await;
                    }
                }
                Some(Err(error)) => {
                    running.end_after_loss(&error.to_string()).await;
                    return Err(error.into());
                }
                None => {
                    // Everything was handed over, so the command may end in its own time.
                    drop(input.take());
                    return finish(&mut running, stop).await;
                }
            },
            () = ownership_expires(&valid, &owned, child::end_notice(args.ttl)) => {
                let cause = "the session was not confirmed in time".to_owned();
                running.end_after_loss(&cause).await;
                return Err(Error::SessionLost { session, cause }.into());
            }
            () = stop.requested(), if !is_leaving => {
                is_leaving = true;
                hand_over(member.handle(), args.patience);
            }
            () = stop.requested_twice() => {
                return running.interrupt(stop).await.map(ExitCode::from);
            }
        }
    }
}

/// Shards that the command owns, from their assignment until they are released or lost.
#[derive(Clone, Debug, Default)]
struct CommandShards(Arc<Mutex<BTreeSet<Bytes>>>);

impl CommandShards {
    /// Applies an assignment. The command still owns a shard that drains, until it releases the shard.
    fn update(&self, assignment: &Assignment) {
        match assignment {
            Assignment::Assigned { shard, .. } => {
                self.lock().insert(shard.clone());
            }
            Assignment::Lost { shard, .. } => self.remove(shard),
            Assignment::Drain { .. }
            | Assignment::Keep { .. }
            | Assignment::Prepare { .. }
            | Assignment::Cancelled { .. }
            | Assignment::Copy { .. }
            | Assignment::CopyDropped { .. } => {}
        }
    }

    /// Removes a shard that is lost, or about to be released. Call this before the release: the cluster may assign the
    /// shard to this member again as soon as it is released.
    fn remove(&self, shard: &[u8]) {
        self.lock().remove(shard);
    }

    fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Bytes>> {
        // No code panics while holding the lock, so a poisoned lock still protects complete data.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Completes this long before the command's ownership can expire; never while it owns nothing.
async fn ownership_expires(valid: &Owned, owned: &CommandShards, notice: Duration) {
    loop {
        let left = valid.valid_for().saturating_sub(notice);
        match (owned.is_empty(), left.is_zero()) {
            (true, _) => return std::future::pending().await,
            (false, true) => return,
            (false, false) => tokio::time::sleep(left).await,
        }
    }
}

/// Begins to leave the pool by handing everything over.
fn hand_over(handle: MemberHandle, patience: Duration) {
    tokio::spawn(async move {
        let Ok(departed) =
            tokio::time::timeout(patience.saturating_add(RELEASE_GRACE), handle.depart(patience)).await
        else {
            eprintln!("{} shards were not released in time", handle.owned().len());
            let _ = handle.leave().await;
            return;
        };
        match departed {
            Ok(left) if left.is_empty() => {}
            Ok(left) => eprintln!("{} shards were not taken over", left.len()),
            Err(error) => eprintln!("{error}"),
        }
    });
    eprintln!("handing over all shards, for at most {}", humantime::format_duration(patience));
}

fn command_spec<'a>(common: &CommonArgs, args: &'a PoolJoinArgs, session: u64) -> CommandSpec<'a> {
    let environment = vec![
        ("OARLOCK_POOL", args.pool.clone()),
        ("OARLOCK_INSTANCE", args.instance.clone()),
        ("OARLOCK_SESSION", session.to_string()),
        ("OARLOCK_ENDPOINTS", common.endpoints.join(",")),
    ];
    CommandSpec {
        stdin: Stdio::piped(),
        stdout: if args.answers { Stdio::piped() } else { Stdio::inherit() },
        // Ctrl-C at the terminal is for this program only: the command goes on while its shards are handed
        // over.
        own_process_group: true,
        limits: args.limits,
        ..CommandSpec::new(&args.command, environment)
    }
}

/// Writes an assignment to the command's input. Once the command has closed that, nothing more is written.
async fn write_assignment(input: &mut Option<ChildStdin>, assignment: &Assignment) {
    let Some(pipe) = input else { return };
    let line = format!("{}\n", as_json(assignment));
    let written = async {
        pipe.write_all(line.as_bytes()).await?;
        pipe.flush().await
    };
    if written.await.is_err() {
        *input = None;
    }
}

/// Confirms an assignment for the command.
async fn confirm(member: &Member, assignment: &Assignment) {
    let answered = match assignment {
        Assignment::Prepare { shard, .. } | Assignment::Copy { shard } => member.ready(shard.clone()).await,
        Assignment::Drain { shard, .. } => member.release(shard.clone()).await,
        Assignment::Assigned { .. }
        | Assignment::Cancelled { .. }
        | Assignment::Keep { .. }
        | Assignment::Lost { .. }
        | Assignment::CopyDropped { .. } => return,
    };
    if let Err(error) = answered {
        eprintln!("{error}");
    }
}

/// Passes confirmations from the command's output to the cluster, and prints all other lines.
async fn read_confirmations(output: ChildStdout, handle: MemberHandle, owned: CommandShards) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let answered = match line.split_once(' ') {
            Some(("ready", shard)) => handle.ready(shard.to_owned()).await,
            Some(("release", shard)) => {
                owned.remove(shard.as_bytes());
                handle.release(shard.to_owned()).await
            }
            _ => {
                output::pass_on(&line).await;
                Ok(())
            }
        };
        if let Err(error) = answered {
            eprintln!("{line}: {error}");
        }
    }
}

/// Waits for a command that has no shards any more, and ends it if that takes too long.
async fn finish(running: &mut RunningCommand, stop: &StopSignal) -> Result<ExitCode, CommandError> {
    let code = tokio::select! {
        code = running.wait() => code,
        () = tokio::time::sleep(INPUT_GRACE) => running.interrupt(stop).await.map(|_| 0),
    };
    code.map(ExitCode::from)
}

/// Formats an assignment for the command's input.
fn as_json(assignment: &Assignment) -> Value {
    let shard = name_text(assignment.shard());
    match assignment {
        Assignment::Assigned { token, .. } => {
            json!({ "event": "assigned", "shard": shard, "token": token.revision })
        }
        Assignment::Prepare { deadline, .. } => {
            json!({ "event": "prepare", "shard": shard, "deadline_unix_ms": unix_ms(*deadline) })
        }
        Assignment::Cancelled { .. } => json!({ "event": "cancelled", "shard": shard }),
        Assignment::Drain { to, deadline, .. } => json!({
            "event": "drain",
            "shard": shard,
            "to": to.as_ref().map(|to| name_text(to)),
            "deadline_unix_ms": unix_ms(*deadline),
        }),
        Assignment::Keep { .. } => json!({ "event": "keep", "shard": shard }),
        Assignment::Lost { token, cause, .. } => json!({
            "event": "lost",
            "shard": shard,
            "token": token.revision,
            "cause": cause.to_string(),
        }),
        Assignment::Copy { .. } => json!({ "event": "copy", "shard": shard }),
        Assignment::CopyDropped { .. } => json!({ "event": "copy_dropped", "shard": shard }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_client::Token;
    use oarlock_client::pool::ShardLoss;
    use std::time::UNIX_EPOCH;

    #[test]
    fn a_draining_shard_is_owned_until_it_is_released_or_lost() {
        let owned = CommandShards::default();
        let token = |shard: &'static str| Token::of_shard("pool", shard, 1);
        for shard in ["a", "b"] {
            owned.update(&Assignment::Assigned { shard: shard.into(), token: token(shard) });
        }
        owned.update(&Assignment::Drain { shard: "a".into(), to: None, deadline: UNIX_EPOCH });
        owned.update(&Assignment::Lost { shard: "a".into(), token: token("a"), cause: ShardLoss::Forced });
        assert!(!owned.is_empty(), "b is still owned");
        owned.update(&Assignment::Drain { shard: "b".into(), to: None, deadline: UNIX_EPOCH });
        assert!(!owned.is_empty(), "b is not released yet");
        owned.remove(b"b");
        owned.update(&Assignment::Keep { shard: "b".into() });
        assert!(owned.is_empty(), "b was released before the drain was cancelled");
    }
}
