//! lock and semaphore: run a command while holding one.

use super::{lock_admin, lock_intent, outage};
use crate::args::{AcquireArgs, CommonArgs, HoldArgs, LockArgs, LockRunArgs, LockVerb, SemaphoreArgs};
use crate::child::{self, CommandSpec};
use crate::error::CommandError;
use crate::guard;
use crate::output::{self, escaped_line};
use crate::stop::StopSignal;
use crate::text;
use futures::StreamExt;
use oarlock_client::lock::{Busy, Hold, Lock, Lost, ObjectInfo, Waiting};
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Client, Error, Session, Token};
use std::convert::Infallible;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Time limit for closing a session that is no longer needed.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Time in the queue after which the user is told whom this process waits for.
const WAIT_NOTICE_AFTER: Duration = Duration::from_millis(200);
/// Time limit for checking that a holder may watch its lock.
const PERMISSION_CHECK_MAX: Duration = Duration::from_secs(1);

/// Runs a verb on locks, or holds one.
pub async fn run(common: &CommonArgs, args: LockArgs) -> Result<ExitCode, CommandError> {
    match args.verb.map_or_else(|| lock_intent::verb_of(args.run), Ok)? {
        LockVerb::Run(run) => hold(common, run).await,
        LockVerb::Ls { prefix, command } if command.is_empty() => lock_admin::ls(common, prefix).await,
        LockVerb::Ls { .. } => {
            let what = "`oarlock lock ls` lists locks and runs nothing; to hold a lock of that name write \
                        `oarlock lock run ls -- COMMAND`";
            Err(CommandError::Usage(what.into()))
        }
        LockVerb::Why { name } => lock_admin::why(common, name).await,
        LockVerb::Ask { name, reason } => lock_admin::ask(common, name, reason).await,
        LockVerb::Revoke { name, claim } => lock_admin::revoke(common, name, claim).await,
    }
}

async fn hold(common: &CommonArgs, args: LockRunArgs) -> Result<ExitCode, CommandError> {
    if args.names.is_empty() {
        return Err(CommandError::Usage("name a lock: oarlock lock NAME -- COMMAND".into()));
    }
    if args.hold.command.is_empty() {
        check_names(&args.names)?;
    }
    let stop = StopSignal::listen_as_wrapper()?;
    let (session, acquire) = open_for(common, &OnceCell::new(), &args.hold.acquire, &stop).await?;
    for name in &args.names {
        lock_admin::warn_of_etcd_queue(session.client(), name).await;
    }
    let one = |name: &String| match (args.read, args.write) {
        (true, _) => session.read_write(name.clone()).read(),
        (_, true) => session.read_write(name.clone()).write(),
        (false, false) => session.mutex(name.clone()),
    };
    let together = args.names.iter().map(one).reduce(Lock::and);
    let lock = together.ok_or_else(|| CommandError::Usage("name a lock".into()))?;
    run_with_lock(session, lock, &args.names, &HoldArgs { acquire, ..args.hold }, &stop).await
}

/// Refuses names that look like a lock and a command without the `--` between them. All of them would be
/// locked.
fn check_names(names: &[String]) -> Result<(), CommandError> {
    let Some((first, rest)) = names.split_first() else { return Ok(()) };
    if rest.is_empty() && first.contains('/') {
        return lock_intent::check_program_as_word("lock run", " NAME", first);
    }
    if rest.first().is_some_and(|word| text::is_program(word)) {
        let (first, command) = (text::shell_word(first), lock_intent::shell_words(rest));
        return Err(CommandError::Usage(format!(
            "{} is a program, and would be locked, not run. To run it write -- before it: oarlock lock {first} -- \
             {command}. To hold locks of these names write: oarlock lock {first} {command} -- sleep infinity",
            rest[0]
        )));
    }
    Ok(())
}

/// Holds part of a semaphore.
pub async fn semaphore(common: &CommonArgs, args: SemaphoreArgs) -> Result<ExitCode, CommandError> {
    let capacity = capacity(&args.name, args.capacity.as_deref())?;
    if args.hold.command.is_empty() {
        if let Some(advice) = lock_intent::advice_for_verb(&args.name, None) {
            output::warn_early(&format!("`{}` is taken as the name of a semaphore. {advice}", args.name));
        }
        lock_intent::warn_of_program_as_name(&args.name, &format!("semaphore NAME {capacity}"));
    }
    let stop = StopSignal::listen_as_wrapper()?;
    let (session, acquire) = open_for(common, &OnceCell::new(), &args.hold.acquire, &stop).await?;
    let lock = session.semaphore(args.name.clone(), capacity).weight(args.weight);
    run_with_lock(session, lock, &[args.name], &HoldArgs { acquire, ..args.hold }, &stop).await
}

/// Parses the capacity of a semaphore. If there is none, the name may be meant as a verb.
fn capacity(name: &str, word: Option<&str>) -> Result<u64, CommandError> {
    word.and_then(|word| word.parse().ok()).filter(|capacity| *capacity > 0).ok_or_else(|| {
        CommandError::Usage(match lock_intent::advice_for_verb(name, word) {
            Some(advice) => {
                format!("`oarlock semaphore` has no verbs; those of `oarlock lock` apply. {advice}")
            }
            None => "the capacity must be a number from 1: oarlock semaphore NAME CAPACITY -- COMMAND".into(),
        })
    })
}

/// Opens the session for a hold. Only `--timeout` makes it wait for the cluster.
pub async fn open(common: &CommonArgs, ttl: Duration, stop: &StopSignal) -> Result<Session, CommandError> {
    open_within(common, &OnceCell::new(), ttl, None, stop).await.map(|(session, _)| session)
}

/// Opens the session for a lock. Returns it with the options for the rest of the wait.
pub async fn open_for(
    common: &CommonArgs,
    client: &OnceCell<Client>,
    args: &AcquireArgs,
    stop: &StopSignal,
) -> Result<(Session, AcquireArgs), CommandError> {
    let (session, outage) = open_within(common, client, args.ttl(), args.wait, stop).await?;
    Ok((session, args.after(outage)))
}

/// Opens a session, and waits for a cluster that is down. Also returns the whole seconds that it has waited.
///
/// Several sessions share `client`, because a new one would not know the cluster of the others.
pub async fn open_within(
    common: &CommonArgs,
    client: &OnceCell<Client>,
    ttl: Duration,
    wait: Option<Duration>,
    stop: &StopSignal,
) -> Result<(Session, Duration), CommandError> {
    let open = || async {
        let builder = client.get_or_try_init(|| common.connect()).await?.session().timeout(ttl);
        Ok(builder.outlast_pause(!common.has_timeout_flag()).open().await?)
    };
    stop.run_unless_stopped("opening a session", outage::outlast(outage::limit(common, wait), open)).await
}

/// A description of this process, for others to read.
pub fn whoami() -> String {
    format!("{} pid {}", text::host_name(), std::process::id())
}

/// The text that others see about a holder.
pub fn metadata(args: &AcquireArgs) -> String {
    args.metadata.clone().unwrap_or_else(whoami)
}

/// Explains why this program does not end, if it has no command to run.
pub fn warn_if_no_command(command: &[String]) {
    if command.is_empty() {
        eprintln!("there is no command (write it after --), so oarlock holds on until you interrupt it");
    }
}

async fn run_with_lock(
    session: Session,
    lock: Lock,
    names: &[String],
    args: &HoldArgs,
    stop: &StopSignal,
) -> Result<ExitCode, CommandError> {
    warn_if_no_command(&args.command);
    let outcome = match acquire(&session, lock, names, &args.acquire, stop).await {
        Ok(hold) => run_under(&session, hold, names, args, stop).await,
        Err(failure) => Err(failure),
    };
    // Closing the session also takes a waiting request out of the queue. Otherwise it would stay there until
    // the session expires.
    close_quickly(session).await;
    outcome
}

/// Runs the command, and releases the hold unless it is lost.
async fn run_under(
    session: &Session,
    hold: Hold,
    names: &[String],
    args: &HoldArgs,
    stop: &StopSignal,
) -> Result<ExitCode, CommandError> {
    check_read_permission(session, &hold.guards()).await?;
    eprintln!(
        "you hold {}: claim {}, fencing token {}",
        names.join(" and "),
        hold.claim(),
        hold.guard().revision
    );
    let lost = hold.lost();
    let start = CommandSpec::new(&args.command, prepare_command(session, &hold, &names.join(" ")))
        .with_limits(args.limits);
    let ended = child::run(start, session, stop, async { loss_text(&lost.await, hold.refusal()) }).await?;
    let code = ended.code(session)?;
    tolerate_outage(hold.release().await)?;
    Ok(ExitCode::from(code))
}

/// Fails if the user may take these locks, but not watch them. It would lose them just after the command has started.
pub async fn check_read_permission(session: &Session, tokens: &[Token]) -> Result<(), Error> {
    let client = session.client().with_deadline(PERMISSION_CHECK_MAX);
    let checks = futures::future::join_all(tokens.iter().map(|token| client.check_token(token))).await;
    // The hold itself reports all other trouble.
    let is_denial = |error: &Error| error.code() == Some(ErrorCode::PermissionDenied);
    checks.into_iter().filter_map(Result::err).find(is_denial).map_or(Ok(()), Err)
}

/// Says why a hold was lost.
pub fn loss_text(lost: &Lost, refusal: Option<Error>) -> String {
    refusal.map_or_else(|| lost.to_string(), |refusal| refusal.to_string())
}

/// Warns whenever the cluster does not confirm a session. `held` names what ends with it, such as `the lock`.
pub fn warn_in_jeopardy(session: &Session, held: &'static str) {
    session.on_jeopardy(move |left| eprintln!("{}", jeopardy_text(held, left)));
}

fn jeopardy_text(held: &str, left: Duration) -> String {
    // Rounded down, because the holder must not rely on more.
    match left.as_secs() {
        _ if left.is_zero() => format!("the cluster does not answer; you may have lost {held}"),
        0 => format!("the cluster does not answer; you keep {held} for less than a second"),
        seconds => {
            let left = humantime::format_duration(Duration::from_secs(seconds));
            format!("the cluster does not answer; you keep {held} for another {left}")
        }
    }
}

/// Begins to print warnings about a hold, and returns the environment variables for the command under it.
pub fn prepare_command(session: &Session, hold: &Hold, name: &str) -> Vec<(&'static str, String)> {
    warn_in_jeopardy(session, "the lock");
    print_revocation_requests(hold);
    vec![
        ("OARLOCK_LOCK", name.to_owned()),
        ("OARLOCK_TOKEN", hold.guard().revision.to_string()),
        ("OARLOCK_GUARD", guard::format_token(&hold.guard())),
        ("OARLOCK_SESSION", session.id().to_string()),
    ]
}

/// Closes a session after the work under it, and returns the outcome.
pub async fn close(
    session: Session,
    outcome: Result<ExitCode, CommandError>,
) -> Result<ExitCode, CommandError> {
    match outcome {
        Ok(code) => tolerate_outage(session.close().await).map(|()| code),
        Err(failure) => {
            close_quickly(session).await;
            Err(failure)
        }
    }
}

/// Turns an outage during the final release into a warning. Its exit code would hide the command's, and make a script
/// repeat work that is done.
pub fn tolerate_outage(released: Result<(), Error>) -> Result<(), CommandError> {
    match released {
        Err(error) if error.is_passing() && !error.is_rewound() => {
            eprintln!("warning: others may have to wait until this session expires: {error}");
            Ok(())
        }
        other => Ok(other?),
    }
}

/// Closes a session without waiting long: it may be lost, or the cluster may be out of reach.
pub async fn close_quickly(session: Session) {
    let _ = tokio::time::timeout(CLOSE_MAX, session.close()).await;
}

/// Acquires the locks with these names as the options say, and tells the user if that takes time.
pub async fn acquire(
    session: &Session,
    lock: Lock,
    names: &[String],
    args: &AcquireArgs,
    stop: &StopSignal,
) -> Result<Hold, CommandError> {
    let name = names.join(" and ");
    let notice = async {
        tokio::time::sleep(WAIT_NOTICE_AFTER).await;
        print_blockers(session, names).await;
        std::future::pending().await
    };
    tokio::select! {
        taken = acquire_without_notice(lock, &name, args, stop) => taken,
        never = notice => never,
        never = explain_pause(session, &name) => match never {},
    }
}

/// Says once that the pause after a failover or a recovery delays a request, if it does.
pub async fn explain_pause(session: &Session, name: &str) -> Infallible {
    if let Some(left) = session.paused().await {
        let left = humantime::format_duration(Duration::from_secs(left.as_secs() + 1));
        eprintln!(
            "waiting for {name}: after a failover or a recovery, the cluster grants nothing for about {left} more, so \
             that earlier holders can stop. If they have stopped, run: oarlock site resume"
        );
    }
    std::future::pending().await
}

/// Acquires a lock as the options say, without a note about its holders.
pub async fn acquire_without_notice(
    lock: Lock,
    name: &str,
    args: &AcquireArgs,
    stop: &StopSignal,
) -> Result<Hold, CommandError> {
    let lock = lock.metadata(metadata(args)).lock_delay(args.lock_delay());
    stop.run_unless_stopped(&format!("waiting for {name}"), take(&lock, name, args)).await
}

async fn take(lock: &Lock, name: &str, args: &AcquireArgs) -> Result<Hold, CommandError> {
    if args.at_once {
        return lock.try_acquire().await?.map_err(|busy| CommandError::ConditionFailed(busy_text(&busy)));
    }
    if let Some(patience) = args.wait {
        let late = || CommandError::ConditionFailed(format!("{name} was not free within {patience:?}"));
        return lock.acquire_timeout(patience).await?.ok_or_else(late);
    }
    let waiting = lock.enqueue().await?;
    // Following the position costs a message for each change of the queue: worth it only if a person reads
    // it.
    if std::io::stderr().is_terminal() {
        print_positions(&waiting, name);
    }
    Ok(waiting.granted().await?)
}

fn busy_text(busy: &Busy) -> String {
    let name = escaped_line(&busy.name);
    if busy.holders.is_empty() {
        return format!(
            "{name} is not free: others wait for it, or the lock delay of its last holder is not over"
        );
    }
    format!("{name} is held by somebody else: {}", lock_admin::holders_text(&busy.holders))
}

/// Says once for each lock whom this process waits for, so that a log explains the delay.
async fn print_blockers(session: &Session, names: &[String]) {
    for name in names {
        // The note is not essential, so errors are left to the request for the lock.
        let Ok(Some(lock)) = session.client().locks().describe(name.clone()).await else { continue };
        if let Some(reason) = blockers_text(&lock, session.id()) {
            eprintln!("waiting for {name}, {reason}");
        }
    }
}

/// Says what keeps a session from getting a lock; `None` if it does not wait for this lock.
fn blockers_text(lock: &ObjectInfo, session: u64) -> Option<String> {
    let is_holder = lock.holders.iter().any(|holder| holder.claim.session == session);
    let is_queued = lock.more || lock.queue.iter().any(|waiter| waiter.claim.session == session);
    if is_holder || !is_queued {
        return None;
    }
    if !lock.holders.is_empty() {
        return Some(format!("which is held by {}", lock_admin::holders_text(&lock.holders)));
    }
    (!lock.withheld.is_empty()).then(|| "until the lock delay of its last holder is over".to_owned())
}

fn print_positions(waiting: &Waiting, name: &str) {
    let (mut positions, name) = (waiting.positions(), name.to_owned());
    tokio::spawn(async move {
        while let Some(ahead) = positions.next().await {
            eprintln!("you are number {} in the queue for {name}", ahead + 1);
        }
    });
}

fn print_revocation_requests(hold: &Hold) {
    let mut requests = hold.revocation_requested();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let (by, name) = (escaped_line(request.by.as_bytes()), escaped_line(&request.name));
            let colon = if request.reason.is_empty() { "" } else { ": " };
            eprintln!("{by} asks you to release {name}{colon}{}", escaped_line(request.reason.as_bytes()));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_never_overstated_and_never_zero() {
        for (left_ms, end) in [
            (0, "you may have lost the lock"),
            (999, "for less than a second"),
            (3_999, "for another 3s"),
            (200_000, "for another 3m 20s"),
        ] {
            let text = jeopardy_text("the lock", Duration::from_millis(left_ms));
            assert!(text.ends_with(end), "{text}");
        }
    }
}
