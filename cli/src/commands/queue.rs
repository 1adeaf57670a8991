//! queue: puts items into queues, runs a command for each item, and manages items that failed.

use super::listing::print_list;
use super::lock;
use crate::args::{CommonArgs, QueueRunArgs, QueueVerb};
use crate::child::{self, CommandEnd, CommandSpec};
use crate::error::{CommandError, ExitResult};
use crate::guard;
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::text::shell_word;
use crate::{table, text};
use oarlock_client::Session;
use oarlock_client::recipes::Queue;
use oarlock_client::recipes::queue::{Claim, DeadItem, DelayedItem, Fate, PendingItem, PutOptions, Worker};
use serde_json::{Map, Value, json};
use std::process::{ExitCode, Stdio};
use std::time::{Duration, SystemTime};
use tokio::io::AsyncWriteExt;
use tokio::sync::OnceCell;

/// Time in which this process notices a signal that has ended its child.
const SIGNAL_DELAY: Duration = Duration::from_millis(200);

/// Runs a verb on queues.
pub async fn run(common: &CommonArgs, verb: QueueVerb) -> ExitResult {
    match verb {
        QueueVerb::Put { path, payload, priority, delay } => {
            let payload = text::value_or_stdin(payload)?;
            let queue = Queue::new(&common.connect().await?, path);
            let id = queue.put_with(payload, PutOptions { priority, delay }).await?;
            if common.is_json() {
                output::print_json(&json!({ "item": id }));
            } else {
                say!("{id}");
            }
            Ok(ExitCode::SUCCESS)
        }
        QueueVerb::Run(args) => run_worker(common, args).await,
        QueueVerb::Ls { path, limit, dead: true, .. } => ls_dead(common, path, limit).await,
        QueueVerb::Ls { path, limit, delayed: true, .. } => ls_delayed(common, path, limit).await,
        QueueVerb::Ls { path, limit, .. } => ls(common, path, limit).await,
        QueueVerb::Stats { path } => stats(common, path).await,
        QueueVerb::Revive { path, id } => revive(common, &path, &id).await,
        QueueVerb::Discard { path, id } => discard(common, &path, &id).await,
    }
}

async fn revive(common: &CommonArgs, path: &str, id: &str) -> ExitResult {
    if !Queue::new(&common.connect().await?, path).revive(id).await? {
        let list = format!("oarlock queue ls {} --dead", shell_word(path));
        return Err(CommandError::NotFound(format!("{path} has no dead item {id:?}; see `{list}`")));
    }
    print_change(common, "revived", id)
}

async fn discard(common: &CommonArgs, path: &str, id: &str) -> ExitResult {
    let queue = Queue::new(&common.connect().await?, path);
    if !queue.discard(id).await? && !queue.cancel(id).await? {
        return Err(CommandError::NotFound(format!(
            "{path} has no item {id:?}, or a worker has claimed it. A delayed item gets a new id when it is due; \
             see `oarlock queue ls {}`",
            shell_word(path)
        )));
    }
    print_change(common, "discarded", id)
}

fn print_change(common: &CommonArgs, what: &str, id: &str) -> ExitResult {
    if common.is_json() {
        output::print_json(&json!({ what: id }));
    } else {
        say!("{what}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Claims items one after the other and runs the command for each. Ends with the exit code of the
/// last command that failed.
async fn run_worker(common: &CommonArgs, args: QueueRunArgs) -> ExitResult {
    let stop = StopSignal::listen_as_wrapper()?;
    // `--wait` applies to each item anew, so the outage is not deducted from it.
    let (session, _) = lock::open_within(common, &OnceCell::new(), args.ttl, args.wait, &stop).await?;
    let name = args.name.clone().unwrap_or_else(|| format!("process {}", std::process::id()));
    let queue = Queue::new(&session, args.path.clone()).attempts(args.attempts);
    let mut worker = queue.worker(&session, name);
    let outcome = process_items(common, &session, &mut worker, &args, &stop).await;
    // Closing the session frees all items that are still claimed.
    lock::close(session, outcome.map(ExitCode::from)).await
}

async fn process_items(
    common: &CommonArgs,
    session: &Session,
    worker: &mut Worker,
    args: &QueueRunArgs,
    stop: &StopSignal,
) -> Result<u8, CommandError> {
    let mut left = if args.count == 0 { u64::MAX } else { args.count };
    let mut code = 0;
    while left > 0 && !stop.is_requested() {
        let claim = tokio::select! {
            claim = claim_in_time(worker, args) => claim?,
            () = stop.requested() => break,
        };
        let ended = process_item(common, session, claim, args, stop).await?;
        if ended != 0 {
            code = ended;
        }
        left -= 1;
    }
    // A signal is the normal end of a worker without a count.
    if left == args.count {
        return Err(CommandError::ConditionFailed(format!(
            "interrupted while waiting for an item of {}",
            args.path
        )));
    }
    Ok(code)
}

async fn claim_in_time(worker: &mut Worker, args: &QueueRunArgs) -> Result<Claim, CommandError> {
    let Some(patience) = args.wait else { return Ok(worker.claim().await?) };
    let none = |_| CommandError::NotFound(format!("no item of {} was free within {patience:?}", args.path));
    Ok(tokio::time::timeout(patience, worker.claim()).await.map_err(none)??)
}

/// Runs the command for an item. Returns its exit code, or 0 after an interrupt: an unfinished item is then put
/// back, and the attempt does not count.
async fn process_item(
    common: &CommonArgs,
    session: &Session,
    claim: Claim,
    args: &QueueRunArgs,
    stop: &StopSignal,
) -> Result<u8, CommandError> {
    let environment = vec![
        ("OARLOCK_ITEM", claim.id().to_owned()),
        ("OARLOCK_ATTEMPT", claim.attempt().to_string()),
        ("OARLOCK_SESSION", session.id().to_string()),
        ("OARLOCK_KEY", claim.key()),
        ("OARLOCK_TOKEN", claim.token().revision.to_string()),
        ("OARLOCK_GUARD", guard::format_token(&claim.token())),
    ];
    let start =
        CommandSpec::new(&args.command, environment).with_limits(args.limits).forwarding_except_hangup(stop);
    let mut running = match (CommandSpec { stdin: Stdio::piped(), ..start }).spawn_under(session).await {
        Ok(running) => running,
        // A signal for the whole group may have ended the start, which must not cost an attempt.
        Err(_) if tokio::time::timeout(SIGNAL_DELAY, stop.requested()).await.is_ok() => {
            claim.release().await?;
            return Ok(0);
        }
        Err(error) => return Err(error),
    };

    let input = running.stdin.take();
    let payload = claim.payload().clone();
    let feeding = tokio::spawn(async move {
        if let Some(mut input) = input {
            // The command need not read its input.
            let _ = input.write_all(&payload).await;
        }
    });
    let ended = child::supervise_with_drain(running, session, stop, args.drain).await?;
    feeding.abort();
    let (id, attempt) = (claim.id().to_owned(), claim.attempt());
    let is_cut_off = matches!(ended, CommandEnd::CutOff(_));
    let (code, finished) = match ended {
        CommandEnd::Lost(_) => return ended.code(session),
        // Another attempt would be cut off as well, and would repeat the rest of the work.
        CommandEnd::Done(0) | CommandEnd::CutOff(0) => (0, claim.complete().await.map(|()| "completed")),
        CommandEnd::Done(code) | CommandEnd::CutOff(code) if !stop.is_requested() => {
            let reason = format!("the command ended with exit code {code}");
            let fate = claim.fail_for(&reason, args.pause).await;
            (code, fate.map(|fate| if fate == Fate::Dead { "dead" } else { "again" }))
        }
        // Deployments must not set an item aside, nor lose one whose command has only obeyed a signal.
        CommandEnd::Done(code) | CommandEnd::CutOff(code) | CommandEnd::Interrupted(code) => {
            (code, claim.release().await.map(|()| "given back"))
        }
    };
    let goes_on = args.count == 0 && !stop.is_requested();
    let became = match finished {
        // The client sends the result until the cluster is back. Closing the session would have the item done twice.
        Err(error) if goes_on && error.is_passing() && !error.is_rewound() => {
            eprintln!("warning: the result of {id} is not recorded yet: {error}");
            "pending"
        }
        finished => finished?,
    };
    if common.is_json() {
        let mut result = json!({ "item": id, "attempt": attempt, "exit_code": code, "became": became });
        if is_cut_off {
            result["cut_off"] = json!(true);
        }
        output::print_json(&result);
    } else {
        let remark = if is_cut_off { ", but processes were cut off" } else { "" };
        eprintln!("{id}: attempt {attempt} ended with exit code {code}: {became}{remark}");
    }
    Ok(if stop.is_requested() { 0 } else { code })
}

async fn ls(common: &CommonArgs, path: String, limit: u64) -> ExitResult {
    let queue = Queue::new(&common.connect().await?, path.clone());
    let items = queue.peek(limit).await?;
    if common.is_json() {
        items.iter().map(pending).for_each(|item| output::print_json(&item));
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table::with_header(&["item", "attempts", "claimed by", "payload", "last failure"]);
    for item in items {
        let by = item.claimed.map_or_else(String::new, |(session, name)| format!("{name} ({session})"));
        let payload = output::escaped(&item.payload);
        let reason = item.reason.unwrap_or_default();
        table.add_row([item.id, item.attempts.to_string(), by, payload, reason]);
    }
    print_list(table, &[], "no item is waiting or claimed");
    let stats = queue.stats().await?;
    for (count, kind) in [(stats.delayed, "delayed"), (stats.dead, "dead")] {
        if count > 0 {
            eprintln!("not listed: {count} {kind}; see `oarlock queue ls {} --{kind}`", shell_word(&path));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn pending(item: &PendingItem) -> Value {
    let mut object = Map::new();
    object.insert("item".into(), json!(item.id));
    output::insert_bytes(&mut object, "payload", &item.payload);
    object.insert("attempts".into(), json!(item.attempts));
    let claimed = item
        .claimed
        .as_ref()
        .map(|(session, worker)| json!({ "session": output::session_id(*session), "worker": worker }));
    object.insert("claimed".into(), json!(claimed));
    object.insert("reason".into(), json!(item.reason));
    Value::Object(object)
}

async fn ls_delayed(common: &CommonArgs, path: String, limit: u64) -> ExitResult {
    let items = Queue::new(&common.connect().await?, path).delayed(limit).await?;
    if common.is_json() {
        items.iter().map(delayed).for_each(|item| output::print_json(&item));
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table::with_header(&["item", "due in", "priority", "payload"]);
    for item in items {
        let left = item.due.duration_since(SystemTime::now()).unwrap_or_default();
        let left = humantime::format_duration(Duration::from_secs(left.as_secs())).to_string();
        table.add_row([item.id, left, item.priority.to_string(), output::escaped(&item.payload)]);
    }
    print_list(table, &["priority"], "no item is delayed");
    Ok(ExitCode::SUCCESS)
}

fn delayed(item: &DelayedItem) -> Value {
    let mut object = Map::new();
    object.insert("item".into(), json!(item.id));
    output::insert_bytes(&mut object, "payload", &item.payload);
    object.insert("priority".into(), json!(item.priority));
    object.insert("due_unix_ms".into(), json!(output::unix_ms(item.due)));
    Value::Object(object)
}

async fn ls_dead(common: &CommonArgs, path: String, limit: u64) -> ExitResult {
    let items = Queue::new(&common.connect().await?, path).dead(limit).await?;
    if common.is_json() {
        items.iter().map(dead).for_each(|item| output::print_json(&item));
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table::with_header(&["item", "attempts", "payload", "reason"]);
    for item in items {
        let payload = output::escaped(&item.payload);
        table.add_row([item.id, item.attempts.to_string(), payload, item.reason]);
    }
    print_list(table, &[], "no item is dead");
    Ok(ExitCode::SUCCESS)
}

fn dead(item: &DeadItem) -> Value {
    let mut object = Map::new();
    object.insert("item".into(), json!(item.id));
    output::insert_bytes(&mut object, "payload", &item.payload);
    object.insert("attempts".into(), json!(item.attempts));
    object.insert("reason".into(), json!(item.reason));
    Value::Object(object)
}

async fn stats(common: &CommonArgs, path: String) -> ExitResult {
    let stats = Queue::new(&common.connect().await?, path).stats().await?;
    let numbers = [
        ("waiting", stats.waiting),
        ("claimed", stats.claimed),
        ("delayed", stats.delayed),
        ("dead", stats.dead),
    ];
    if common.is_json() {
        let mut object: Map<String, Value> =
            numbers.iter().map(|(name, number)| ((*name).to_owned(), json!(number))).collect();
        object.insert("revision".into(), json!(stats.revision));
        output::print_json(&Value::Object(object));
    } else {
        numbers.iter().for_each(|(name, number)| say!("{name} {number}"));
    }
    Ok(ExitCode::SUCCESS)
}
