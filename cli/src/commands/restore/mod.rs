//! restore: puts the keys below a prefix back to an earlier state, while the cluster runs.
//!
//! The command compares the earlier keys with the present ones, prints the differences, and keeps them in a temporary
//! file ([`plan`]). After the confirmation it writes exactly these, in small transactions ([`BulkWriter`]). So its memory
//! does not grow with the number of keys, and a compaction while it waits for the answer does no harm.

mod plan;
mod quotas;
mod scope;

use super::archived_keys;
use super::bulk_write::{
    BulkWriter, PlannedWrite, StepOutcome, WriteProgress, interrupted, keys_text, rehearse, undo_hint,
};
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
use plan::{ComparedStates, RestorePlan};
use serde_json::{Map, Value, json};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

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
    if let (Some(ttl), false) = (args.ttl, args.dry_run) {
        // Only the cluster knows the limits of a time to live. The real one begins after the confirmation.
        super::kv::expiring_session(&client, ttl).await?.close().await?;
    }
    let earlier = match args.archive.as_ref().or(args.backup.as_ref()) {
        Some(path) => archived_keys::earlier_keys(path, &args, cluster_id, &stop)?,
        None => from_history(&client, &args).await?,
    };
    let revision = earlier.revision;
    let shown_revision = keys().limit(1).keys_only().await?.revision;
    let keys_at = |revision| keys().at(revision).stream().map_err(CommandError::from).boxed_local();
    let states = ComparedStates {
        earlier: earlier.records,
        later: keys_at(args.undo.as_ref().map_or(shown_revision, |undone| *undone.end())),
        present: args.undo.is_some().then(|| keys_at(shown_revision)),
    };
    let plan = RestorePlan::make(&client, states, &args, common.is_json(), &stop).await?;
    let counts = plan.counts;
    let left_out = plan.scope.left_out;
    if !common.is_json() {
        say!("{} {}: {counts}", shell_word(&args.prefix), target_text(&args, revision));
    }
    warn(&plan, &args);
    if counts.compared == 0 || args.prefix == "/" {
        super::znode::hint(&client, args.prefix.as_bytes(), "restore").await;
    }
    check_quotas(&plan, &args)?;
    // A time such as `10m ago` would mean another moment by then.
    let repeat = match args.at {
        Some(_) => format!("repeat the command with --revision {revision}"),
        None => "repeat the command".to_owned(),
    };
    let mut progress = WriteProgress::default();
    if !args.dry_run && counts.changes() > 0 {
        if !args.yes {
            ask(format!("Change {}?", keys_text(counts.changes())), &stop).await?;
        }
        let written = write(common, &client, plan, &args, &stop, &mut progress).await;
        if let Err(error) = &written {
            let restored = format!("{} of {}", progress.written, keys_text(counts.changes()));
            eprintln!("stopped after {restored}. To restore the rest, {repeat}");
            warn_of_compaction(error, &args, revision);
            eprintln!("before this command, the prefix was at revision {shown_revision}");
            if let Some(hint) = undo_hint(&args.prefix, args.own_records(), &progress) {
                eprintln!("{hint}");
            }
        }
        written?;
    }
    if common.is_json() {
        output::print_json(&json!({
            "action": "summary", "revision": revision, "time": args.at.as_ref().map(Moment::rfc3339),
            "previous_revision": shown_revision, "dry_run": args.dry_run,
            "create": counts.create, "update": counts.update, "delete": counts.delete, "skip": counts.skip,
            "left_out": left_out, "restored": progress.written, "conflicts": progress.conflicts,
            "undo": progress.revisions.map(|(first, last)| format!("{first}-{last}")),
        }));
    } else if let Some(hint) = undo_hint(&args.prefix, args.own_records(), &progress) {
        say!("restored {}; {hint}", keys_text(progress.written));
    } else if args.dry_run {
        eprintln!("this was a dry run: nothing was changed");
    }
    conclude(counts, progress.conflicts, &repeat)
}

/// Refuses a restore that a quota would stop. A dry run only warns.
fn check_quotas(plan: &RestorePlan, args: &PrefixRestoreArgs) -> Result<(), CommandError> {
    match plan.quotas.check() {
        Err(error) if args.dry_run => eprintln!("warning: {error}"),
        checked => checked?,
    }
    Ok(())
}

/// Executes the plan. `progress` is also valid after an error.
async fn write(
    common: &CommonArgs,
    client: &Client,
    plan: RestorePlan,
    args: &PrefixRestoreArgs,
    stop: &StopSignal,
    progress: &mut WriteProgress,
) -> Result<(), CommandError> {
    // A full cluster accepts the deletions, which come first. But they free space only after a compaction, which would
    // remove the earlier keys from the history.
    if plan.counts.delete > 0
        && is_from_history(args)
        && let Some(put) = &plan.first_put
        && let Err(error) = rehearse(client, std::slice::from_ref(put)).await
        && error.code() == Some(ErrorCode::NoSpace)
    {
        return Err(error.into());
    }
    let lease = open_lease(client, args.ttl).await?;
    let writer = BulkWriter { client, lease, count: plan.counts.changes(), stop };
    writer.write(plan.into_writes(), progress, conflict_printer(common)).await
}

fn is_from_history(args: &PrefixRestoreArgs) -> bool {
    args.archive.is_none() && args.backup.is_none()
}

/// Warns that the usual remedy for a full cluster would remove the keys that the restore reads from its history.
fn warn_of_compaction(error: &CommandError, args: &PrefixRestoreArgs, revision: u64) {
    let is_full = matches!(error, CommandError::Client(error) if error.code() == Some(ErrorCode::NoSpace));
    if is_full && is_from_history(args) {
        eprintln!(
            "warning: do not compact beyond revision {revision}, because that removes the keys to restore. Add disk \
             space, or raise --quota-backend-bytes"
        );
    }
}

/// Returns a function that prints the keys that somebody has changed after the list was made.
fn conflict_printer(common: &CommonArgs) -> impl Fn(&PlannedWrite, StepOutcome) {
    move |write: &PlannedWrite, outcome| match outcome {
        StepOutcome::Conflict if common.is_json() => {
            let mut object = Map::from_iter([("action".to_owned(), json!("conflict"))]);
            output::insert_bytes(&mut object, "key", &write.key);
            output::print_json(&Value::Object(object));
        }
        StepOutcome::Conflict => {
            say!(
                "conflict  {}  was changed meanwhile, and is not restored",
                output::escaped_line(&write.key)
            );
        }
        StepOutcome::Written | StepOutcome::Unknown => {}
    }
}

fn target_text(args: &PrefixRestoreArgs, revision: u64) -> String {
    match (&args.at, &args.undo) {
        (Some(moment), _) => format!("back to {moment}, revision {revision}"),
        (None, Some(undone)) => {
            format!("without the changes from revision {} to {}", undone.start(), undone.end())
        }
        (None, None) => format!("back to revision {revision}"),
    }
}

/// Prints what the operator should know before confirming the plan.
fn warn(plan: &RestorePlan, args: &PrefixRestoreArgs) {
    if plan.counts.compared == 0 {
        let advice = if args.prefix.contains('*') { "; a prefix needs no *" } else { "" };
        eprintln!("warning: no key begins with {}, neither then nor now{advice}", shell_word(&args.prefix));
    }
    scope::warn_of_exclusions(args);
    plan.scope.warn(&args.prefix);
    plan.quotas.warn_if_unchecked();
    if let Some(key) = &plan.lowered_number {
        eprintln!(
            "warning: the number in {} goes down. A counter for unique ids would give out its ids again; leave such \
             keys out with --exclude",
            output::escaped_line(key)
        );
    }
}

/// Reports the keys that were not restored. `repeat` says how to run the command again.
fn conclude(counts: plan::RestoreCounts, conflicts: u64, repeat: &str) -> ExitResult {
    if counts.skip > 0 {
        let advice = if counts.need_ttl > 0 {
            "; to restore keys that had a time to live, add --ttl TIME"
        } else {
            ""
        };
        eprintln!("not restored: {}, marked with skip{advice}", keys_text(counts.skip));
    }
    match conflicts {
        0 => Ok(ExitCode::SUCCESS),
        _ => Err(CommandError::ConditionFailed(format!(
            "{} changed after the list was made, and not restored; to see the new values, {repeat}",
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

/// Asks for confirmation on another thread, because a signal does not interrupt reading from the terminal.
pub async fn ask(question: String, stop: &StopSignal) -> Result<(), CommandError> {
    let (sender, answer) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(crate::confirm::confirm(&question)));
    tokio::select! {
        answer = answer => answer.unwrap_or_else(|_| Err(interrupted())),
        () = stop.requested() => Err(interrupted()),
    }
}

/// Reads the earlier keys from the cluster's own history.
async fn from_history(client: &Client, args: &PrefixRestoreArgs) -> Result<EarlierKeys, CommandError> {
    let revision = match (&args.at, &args.undo) {
        (Some(moment), _) => revision_at(client, &args.prefix, moment).await?,
        (None, Some(undone)) => undone.start() - 1,
        (None, None) => args.revision.expect("the arguments have a time or a revision"),
    };
    let records = client.range(prefix(args.prefix.clone())).at(revision).stream();
    let explain = move |error| match error {
        Error::Rejected { code: ErrorCode::Compacted, oldest_revision, .. } => {
            CommandError::NotFound(format!(
                "revision {revision} is compacted: the cluster's history begins at revision {oldest_revision}. To go \
             back further, use --revision {revision} --archive DIR"
            ))
        }
        other => other.into(),
    };
    Ok(EarlierKeys { revision, records: records.map_err(explain).boxed_local() })
}

/// Time by which a change may be dated into the future, because clocks differ a little.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(5);

/// Finds the revision that was current at a time. The caller must be allowed to read the keys or the znodes of the prefix.
pub async fn revision_at(client: &Client, key_prefix: &str, moment: &Moment) -> Result<u64, CommandError> {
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
    if let Some(revision) = found.revision {
        return Ok(revision);
    }
    // A caller who may only read znodes gets no such page.
    let first_page =
        client.history(prefix(key_prefix.to_owned())).limit(1).pages().next().await.unwrap_or(None);
    let compacted = first_page.map_or(0, |page| page.compacted_revision);
    let reason = match found.next_change {
        Some((revision, time)) => format!(
            "its oldest change with a time is revision {revision}, at {}. For the state before that, use --revision {}",
            moment.with_unix_ms(output::unix_ms(time)),
            revision.saturating_sub(1).max(compacted)
        ),
        None if compacted > 0 => format!(
            "it begins at a compaction or at the restore of the cluster, and has no later change with a time. For its \
             oldest state, use --revision {compacted}"
        ),
        None => "it has no change with a time; times are recorded once all members have release 0.3 (see `oarlock \
                 upgrade`). Use --revision"
            .to_owned(),
    };
    Err(CommandError::NotFound(format!(
        "the cluster's history does not reach back to {moment}: {reason}. To go back further, add --archive DIR"
    )))
}
