//! restore: puts the keys below a prefix back to an earlier state, while the cluster runs.
//!
//! The command compares the earlier keys with the present ones, prints the differences, and keeps them in a temporary
//! file ([`plan`]). After the confirmation it writes exactly these, in small transactions ([`steps`]). So its memory
//! does not grow with the number of keys, and a compaction while it waits for the answer does no harm.

mod plan;
mod steps;

use super::archived_keys;
use crate::args::{CommonArgs, PrefixRestoreArgs};
use crate::error::{CommandError, ExitResult};
use crate::moment::Moment;
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::text::shell_word;
use futures::stream::LocalBoxStream;
use futures::{StreamExt, TryStreamExt};
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Client, Error, KeyValue, prefix};
use plan::RestorePlan;
use serde_json::json;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};
use steps::RestoreProgress;

/// Records in the order of their keys.
pub type RecordStream = LocalBoxStream<'static, Result<KeyValue, CommandError>>;

/// The keys below a prefix at an earlier revision.
pub struct EarlierKeys {
    /// The revision.
    pub revision: u64,
    /// The keys.
    pub records: RecordStream,
}

/// Shows what would change, asks, and changes it.
pub async fn run(common: &CommonArgs, args: PrefixRestoreArgs) -> ExitResult {
    // With `| head`, the command must not end with exit code 0 before it has written the keys.
    output::continue_without_reader();
    let client = common.connect().await?;
    let stop = StopSignal::listen()?;
    let keys = || client.range(prefix(args.prefix.clone()));
    // This read also checks the permission, before an archive is replayed.
    let cluster_id = keys().limit(1).keys_only().await?.cluster_id;
    let earlier = match &args.archive {
        Some(directory) => archived_keys::earlier_keys(directory, &args, cluster_id, &stop)?,
        None => from_history(&client, &args).await?,
    };
    let (revision, shown_revision) = (earlier.revision, keys().limit(1).keys_only().await?.revision);
    let target = match &args.at {
        Some(moment) => format!("{moment}, revision {revision}"),
        None => format!("revision {revision}"),
    };
    let present = keys().at(shown_revision).stream().map_err(CommandError::from).boxed_local();
    let plan = RestorePlan::make(&client, [earlier.records, present], &args, common.is_json(), &stop).await?;
    let counts = plan.counts;
    if !common.is_json() {
        say!("{} back to {target}: {counts}", shell_word(&args.prefix));
    }
    let mut progress = RestoreProgress::default();
    if !args.dry_run && counts.changes() > 0 {
        if !args.yes {
            ask(format!("Change {}?", keys_text(counts.changes())), &stop).await?;
        }
        let lease = open_lease(&client, args.ttl).await?;
        let written = steps::write(&client, plan, lease, &mut progress, common.is_json(), &stop).await;
        if written.is_err() {
            let restored = format!("{} of {}", progress.restored, keys_text(counts.changes()));
            // A time such as `10m ago` would mean another moment by then.
            eprintln!(
                "stopped after {restored}. To restore the rest, repeat the command with --revision {revision}"
            );
            eprintln!("before this command, the prefix was at revision {shown_revision}");
        }
        written?;
    }
    if common.is_json() {
        output::print_json(&json!({
            "action": "summary", "revision": revision, "time": args.at.as_ref().map(Moment::rfc3339),
            "previous_revision": shown_revision, "dry_run": args.dry_run,
            "create": counts.create, "update": counts.update, "delete": counts.delete, "skip": counts.skip,
            "restored": progress.restored, "conflicts": progress.conflicts,
        }));
    } else if progress.restored > 0 {
        let undo = format!("oarlock restore {} --revision {shown_revision}", shell_word(&args.prefix));
        say!("restored {}; to undo this: {undo}", keys_text(progress.restored));
    } else if args.dry_run {
        eprintln!("this was a dry run: nothing was changed");
    }
    if counts.skip > 0 {
        let advice =
            if args.ttl.is_none() { "; to restore keys that had a time to live, add --ttl TIME" } else { "" };
        eprintln!("not restored: {} of sessions{advice}", keys_text(counts.skip));
    }
    match progress.conflicts {
        0 => Ok(ExitCode::SUCCESS),
        conflicts => Err(CommandError::ConditionFailed(format!(
            "{} changed after the list was made, and not restored; to see the new values, repeat the command with \
            --revision {revision}",
            if conflicts == 1 { "1 key was".to_owned() } else { format!("{conflicts} keys were") }
        ))),
    }
}

/// Opens the session for restored keys that expire, and returns its id; 0 without a time to live.
async fn open_lease(client: &Client, ttl: Option<Duration>) -> Result<u64, CommandError> {
    let Some(ttl) = ttl else { return Ok(0) };
    let session = super::kv::expiring_session(client, ttl).await?;
    let id = session.id();
    // The session stays open without keep-alives once this process has ended.
    std::mem::forget(session);
    Ok(id)
}

fn keys_text(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

/// Asks for confirmation on another thread, because a signal does not interrupt reading from the terminal.
async fn ask(question: String, stop: &StopSignal) -> Result<(), CommandError> {
    let (sender, answer) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(crate::confirm::confirm(&question)));
    tokio::select! {
        answer = answer => answer.unwrap_or_else(|_| Err(interrupted())),
        () = stop.requested() => Err(interrupted()),
    }
}

fn interrupted() -> CommandError {
    CommandError::Local("interrupted".into())
}

/// Reads the earlier keys from the cluster's own history.
async fn from_history(client: &Client, args: &PrefixRestoreArgs) -> Result<EarlierKeys, CommandError> {
    let revision = match &args.at {
        Some(moment) => revision_at(client, &args.prefix, moment).await?,
        None => args.revision.expect("the arguments have a time or a revision"),
    };
    let records = client.range(prefix(args.prefix.clone())).at(revision).stream();
    let explain = move |error| match error {
        Error::Rejected { code: ErrorCode::Compacted, oldest_revision, .. } => {
            CommandError::NotFound(format!(
                "revision {revision} is compacted: the cluster's history begins at revision {oldest_revision}. To go \
             back further, add --archive DIR"
            ))
        }
        other => other.into(),
    };
    Ok(EarlierKeys { revision, records: records.map_err(explain).boxed_local() })
}

/// Time by which a change may be dated into the future, because clocks differ a little.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(5);

async fn revision_at(client: &Client, key_prefix: &str, moment: &Moment) -> Result<u64, CommandError> {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(moment.unix_ms());
    let found = client.history(prefix(key_prefix.to_owned())).revision_at(time).await?;
    let is_in_future = |(_, dated): &(u64, SystemTime)| *dated > SystemTime::now() + CLOCK_ERROR_MAX;
    if let Some((revision, dated)) = found.next_change.filter(is_in_future) {
        return Err(CommandError::Usage(format!(
            "revision {revision} is dated {}, so the leader's clock was ahead, or this machine's is behind. That change may \
             have been made before {moment}. Name a revision instead (--revision)",
            moment.with_unix_ms(output::unix_ms(dated))
        )));
    }
    found.revision.ok_or_else(|| {
        CommandError::NotFound(match found.next_change {
            Some((revision, time)) => format!(
                "the cluster's history does not reach back to {moment}: its oldest change with a time is revision \
                 {revision}, at {}. To go back further, add --archive DIR, or use --revision",
                moment.with_unix_ms(output::unix_ms(time))
            ),
            None => "the cluster's history has no change with a time; times are recorded once all members have \
                     release 0.3 (see `oarlock upgrade`). Use --revision, or add --archive DIR"
                .to_owned(),
        })
    })
}
