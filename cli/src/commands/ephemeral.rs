//! ephemeral: keeps a key while a command runs.

use super::{lock, lock_intent};
use crate::args::{CommonArgs, EphemeralArgs};
use crate::child::{self, CommandSpec};
use crate::error::CommandError;
use crate::guard;
use crate::stop::StopSignal;
use crate::text::shell_word;
use futures::TryStreamExt;
use oarlock_client::{Client, Session, Token, WatchItem};
use std::process::ExitCode;

/// Keeps the key, runs the command, and ends with the command's exit code.
pub async fn run(common: &CommonArgs, args: EphemeralArgs) -> Result<ExitCode, CommandError> {
    refuse_verb(&args)?;
    if args.command.is_empty() {
        let line = format!("ephemeral {}", shell_word(&args.key));
        lock_intent::check_program_as_word(&line, " VALUE", &args.value)?;
    }
    let stop = StopSignal::listen_as_wrapper()?;
    let session = lock::open(common, args.ttl, &stop).await?;
    let outcome = run_with_key(&session, &args, &stop).await;
    lock::close(session, outcome).await
}

/// Refuses `ephemeral rm /x`, which would set the key `rm` and wait for ever. With a command, any word is a key.
fn refuse_verb(args: &EphemeralArgs) -> Result<(), CommandError> {
    let other = shell_word(&args.value);
    let meant = match args.key.as_str() {
        _ if !args.command.is_empty() || args.exclusive => return Ok(()),
        "rm" | "del" | "delete" | "remove" => format!("To delete a key, type: oarlock delete {other}"),
        "ls" | "list" => format!("To list keys, type: oarlock ls {other}"),
        "get" | "show" => format!("To read a key, type: oarlock get {other}"),
        _ => return Ok(()),
    };
    let word = &args.key;
    Err(CommandError::Usage(format!(
        "`oarlock ephemeral` has no verb `{word}`. {meant}\nIf `{word}` is the key, type: oarlock ephemeral {word} \
         {other} -- sleep infinity"
    )))
}

async fn run_with_key(
    session: &Session,
    args: &EphemeralArgs,
    stop: &StopSignal,
) -> Result<ExitCode, CommandError> {
    let taking = take(session.client(), session, args);
    let token = stop.run_unless_stopped(&format!("waiting for {}", args.key), taking).await?;
    eprintln!("{} is kept by session {}, token {}", args.key, session.id(), token.revision);
    super::lock::warn_in_jeopardy(session, "the key");
    let environment = vec![
        ("OARLOCK_SESSION", session.id().to_string()),
        ("OARLOCK_KEY", args.key.clone()),
        ("OARLOCK_TOKEN", token.revision.to_string()),
        ("OARLOCK_GUARD", guard::format_token(&token)),
    ];
    let start = CommandSpec::new(&args.command, environment).with_limits(args.limits);
    let ended = child::run(start, session, stop, child::session_lost(session)).await?;
    ended.code(session).map(ExitCode::from)
}

/// Sets the key; with `--exclusive` waits until it is free and takes it.
async fn take(client: &Client, session: &Session, args: &EphemeralArgs) -> Result<Token, CommandError> {
    if !args.exclusive {
        session.put_ephemeral(args.key.clone(), args.value.clone()).await?;
        let record = client.get(args.key.clone()).await?;
        let gone = || CommandError::NotFound(format!("{} was removed as soon as it was set", args.key));
        return Ok(record.ok_or_else(gone)?.token());
    }
    loop {
        match session.acquire(args.key.clone(), args.value.clone()).await? {
            Ok(token) => return Ok(token),
            Err(holder) => {
                let since = holder.as_ref().map_or(0, |record| record.mod_revision);
                let by = holder.map_or_else(String::new, |record| crate::output::escaped(&record.value));
                eprintln!("{} is held ({by}); waiting", args.key);
                wait_until_free(client, &args.key, since).await?;
            }
        }
    }
}

async fn wait_until_free(client: &Client, key: &str, since: u64) -> Result<(), CommandError> {
    let mut watch = client.watch(key.to_owned()).from(since + 1).deletes_only().resync().start();
    while let Some(item) = watch.try_next().await? {
        match item {
            WatchItem::Events(_) => return Ok(()),
            WatchItem::Resync { records, last: true, .. } if records.is_empty() => return Ok(()),
            WatchItem::Resync { .. } | WatchItem::Created { .. } | WatchItem::Progress { .. } => {}
        }
    }
    Ok(())
}
