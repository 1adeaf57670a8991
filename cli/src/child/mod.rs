//! Runs a command while a session holds something for it. Neither the command nor anything that it started
//! outlives the hold, whatever happens to this program: a [`keeper`] process makes sure of it.

mod canary;
mod drain;
mod job;
mod keeper;
mod supervision;
mod tree;
mod witness;

pub use drain::supervise_with_drain;
pub use keeper::main as keep;

use crate::args::CommandLimits;
use crate::error::CommandError;
use crate::stop::{RELOAD_SIGNALS, SignalDiversion, StopSignal};
use crate::{interrupt, output};
use job::JobKiller;
use keeper::{KeeperLimits, KeeperOrder, KeeperReport, NEVER, now};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::Signal;
use oarlock_client::{Error, Session};
use std::future::Future;
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

/// Default of `--grace`.
const GRACE: Duration = Duration::from_secs(5);
/// Time that a command gets to end after its hold was lost without warning. Another client may hold it
/// already.
const LOST_GRACE: Duration = Duration::from_secs(1);
/// Fraction of the session's timeout: a command is told to end this long before the session can expire, but at most
/// [`NOTICE_MAX`] before.
const NOTICE_FRACTION: u32 = 10;
const NOTICE_MAX: Duration = Duration::from_secs(1);
/// Longest and shortest pause between messages that tell the keeper how long the hold is valid.
const VALIDITY_INTERVAL_MAX: Duration = Duration::from_millis(500);
const VALIDITY_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Smallest change of the hold's end that is worth a message to the keeper.
const VALIDITY_CHANGE_MIN: Duration = Duration::from_millis(5);
/// Time limit for reading the report of a keeper that has ended. Another child may have inherited its socket.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Cause of the loss of a session that may have expired.
const UNCONFIRMED: &str = "the session was not confirmed in time";
/// Exit code of a command that was stopped at its time limit, as with `timeout`.
pub const TIME_LIMIT_CODE: u8 = 124;
/// A command that a signal has killed has this exit code plus the signal's number, as in shells.
const SIGNAL_CODE_BASE: u8 = 128;

/// Returns the signal for which an exit code stands.
pub fn signal_of(code: u8) -> Option<Signal> {
    Signal::try_from(i32::from(code.checked_sub(SIGNAL_CODE_BASE)?)).ok()
}

/// The end of a command. Everything that the command started has ended, too.
pub enum CommandEnd {
    /// Exit code of a command that ended by itself.
    Done(u8),
    /// Exit code of a command that ended by itself, but left processes running that had to be stopped.
    CutOff(u8),
    /// Exit code of a command that this program ended after it was interrupted.
    Interrupted(u8),
    /// Reason for the loss of the hold or the session, after which the command was ended.
    Lost(String),
}

impl CommandEnd {
    /// The exit code of the command, if the session lasted to its end.
    ///
    /// # Errors
    /// The session was lost before.
    pub fn code(self, session: &Session) -> Result<u8, CommandError> {
        match self {
            Self::Done(code) | Self::CutOff(code) | Self::Interrupted(code) => Ok(code),
            Self::Lost(cause) => Err(Error::SessionLost { session: session.id(), cause }.into()),
        }
    }
}

/// A command to start.
pub struct CommandSpec<'a> {
    /// The program and its arguments.
    pub command: &'a [String],
    /// Environment variables in addition to those of this program.
    pub environment: Vec<(&'static str, String)>,
    /// Standard input of the command.
    pub stdin: Stdio,
    /// Standard output of the command.
    pub stdout: Stdio,
    /// Start a process group of its own, so that Ctrl-C at the terminal interrupts only this program.
    pub own_process_group: bool,
    /// Time limits of the command.
    pub limits: CommandLimits,
    /// Signals that are passed on to the command instead of ending this program.
    pub forwarded: Option<(&'a StopSignal, &'static [Signal])>,
}

impl<'a> CommandSpec<'a> {
    /// A command that shares this program's input, output and terminal.
    pub fn new(command: &'a [String], environment: Vec<(&'static str, String)>) -> Self {
        Self {
            command,
            environment,
            stdin: Stdio::inherit(),
            stdout: Stdio::inherit(),
            own_process_group: false,
            limits: CommandLimits::default(),
            forwarded: None,
        }
    }

    /// Sets the time limits of the command.
    pub fn with_limits(self, limits: CommandLimits) -> Self {
        Self { limits, ..self }
    }

    /// Passes signals to reload on to the command. One that would kill it makes this program stop it in order instead.
    pub fn forwarding(self, stop: &'a StopSignal) -> Self {
        Self { forwarded: Some((stop, &RELOAD_SIGNALS)), ..self }
    }

    /// Like [`forwarding`](Self::forwarding), for a command whose exit code is recorded. Many scripts catch SIGHUP only
    /// to clean up, and then exit with 0 although their work is not finished.
    pub fn forwarding_except_hangup(self, stop: &'a StopSignal) -> Self {
        Self { forwarded: Some((stop, &[Signal::SIGUSR1, Signal::SIGUSR2])), ..self }
    }

    /// Starts a command that depends on no session.
    ///
    /// # Errors
    /// The command cannot be started.
    pub async fn spawn(self) -> Result<RunningCommand, CommandError> {
        self.spawn_until(now() + NEVER).await
    }

    /// Starts a command that is killed before the session can expire.
    ///
    /// # Errors
    /// The command cannot be started, or the session may have expired already.
    pub async fn spawn_under(self, session: &Session) -> Result<RunningCommand, CommandError> {
        let valid_until = now() + session.valid_for().min(NEVER);
        let mut running = match self.spawn_until(valid_until).await {
            Err(_) if now() >= valid_until => {
                return Err(Error::SessionLost { session: session.id(), cause: UNCONFIRMED.into() }.into());
            }
            result => result?,
        };

        let session = session.clone();
        running.while_valid(move || Some(session.valid_for()));
        Ok(running)
    }

    async fn spawn_until(self, valid_until: Duration) -> Result<RunningCommand, CommandError> {
        let Some(program) = self.command.first() else {
            return Err(CommandError::Usage("there is no command to run; write it behind --".into()));
        };
        let failed = |error: std::io::Error| CommandError::Local(format!("cannot start a process: {error}"));
        let limits = KeeperLimits {
            grace: self.limits.grace.unwrap_or(GRACE).min(NEVER),
            max_time: self.limits.max_time.unwrap_or(NEVER).min(NEVER),
            valid_until,
        };

        if tree::is_proc_foreign() {
            eprintln!(
                "warning: /proc belongs to another PID namespace, so oarlock can stop only the command itself, and not \
                 its child processes. Mount /proc anew, as unshare --mount-proc does"
            );
        }
        // With SIGCHLD ignored, as some parents leave it, the kernel discards exit codes. The handler outlasts the listener.
        drop(signal(SignalKind::child()).map_err(failed)?);

        // If the keeper is killed, its children pass to this process, which then ends them.
        let _ = tree::adopt_orphans();
        let (ours, theirs) = UnixStream::pair().map_err(failed)?;
        fcntl(&theirs, FcntlArg::F_SETFD(FdFlag::empty())).map_err(|error| failed(error.into()))?;
        let mut keeper = tokio::process::Command::new(own_program().map_err(failed)?);
        keeper.arg0(keeper::PROCESS_NAME).arg(keeper::KEEPER_FLAG).arg(theirs.as_raw_fd().to_string());
        keeper.arg(std::process::id().to_string()).args(limits.to_arguments()).args(self.command);
        keeper.envs(self.environment).envs(crate::args::typed_password_variable());
        keeper.stdin(self.stdin).stdout(self.stdout);
        if self.own_process_group {
            keeper.process_group(0);
        }

        // Before the start, so that no signal finds the command running and not yet protected.
        let (reports, orders) = ours.into_split();
        let orders = Arc::new(orders);
        orders.writable().await.map_err(failed)?;
        let forwarding = self.forwarded.map(|(stop, signals)| forward(stop, signals, orders.clone()));
        output::flush_briefly();
        let started = tree::since_boot();
        let mut process = keeper.spawn().map_err(failed)?;
        drop(theirs);

        let mut reports = BufReader::new(reports);
        let mut report = String::new();
        reports.read_line(&mut report).await.map_err(failed)?;
        if report != "\n" {
            let _ = process.wait().await;
            return Err(CommandError::local("run", program.as_ref(), report.trim()));
        }

        interrupt::note_command();
        Ok(RunningCommand {
            stdin: process.stdin.take(),
            stdout: process.stdout.take(),
            process,
            grace: limits.grace,
            _forwarding: forwarding,
            orders,
            reports: reports.lines(),
            report: None,
            started,
            killer: JobKiller::default(),
            validity_task: None,
        })
    }
}

fn forward(stop: &StopSignal, signals: &'static [Signal], orders: Arc<OwnedWriteHalf>) -> SignalDiversion {
    stop.divert(move |signal| {
        let is_forwarded = signals.contains(&signal);
        if is_forwarded {
            send_order(&orders, KeeperOrder::Forward(signal));
        }
        is_forwarded
    })
}

/// Returns the path of this program. On Linux, it stays valid while a package replaces the file.
fn own_program() -> std::io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// A running command.
pub struct RunningCommand {
    /// The witness, which ends as the keeper does.
    process: Child,
    grace: Duration,
    _forwarding: Option<SignalDiversion>,
    orders: Arc<OwnedWriteHalf>,
    reports: Lines<BufReader<OwnedReadHalf>>,
    /// The keeper's last line, once it has ended.
    report: Option<KeeperReport>,
    /// A time just before the start, by [`tree::since_boot`].
    started: Duration,
    killer: JobKiller,
    validity_task: Option<JoinHandle<()>>,
    /// Standard input of the command, if it is a pipe.
    pub stdin: Option<ChildStdin>,
    /// Standard output of the command, if it is a pipe.
    pub stdout: Option<ChildStdout>,
}

impl RunningCommand {
    /// Has the command killed at the latest when the time that `left` returns is over, even if this program
    /// hangs. `None` means no limit. The keeper has the first limit when this function returns.
    pub fn while_valid(&mut self, left: impl Fn() -> Option<Duration> + Send + 'static) {
        let orders = self.orders.clone();
        let mut sent = Duration::ZERO;
        let mut send_validity = move || {
            // The clock comes first, so that a pause between the two lines cannot lengthen the hold.
            let asked_at = now();
            let left = left().unwrap_or(NEVER);
            let until = asked_at + left;
            // When no time is left, the caller decides how the command ends.
            let is_news = !left.is_zero() && until.abs_diff(sent) >= VALIDITY_CHANGE_MIN;
            if is_news && send_order(&orders, KeeperOrder::Valid(until)) {
                sent = until;
            }
            (left / NOTICE_FRACTION).clamp(VALIDITY_INTERVAL_MIN, VALIDITY_INTERVAL_MAX)
        };

        if let Some(before) = self.validity_task.take() {
            before.abort();
        }
        let mut pause = send_validity();
        self.validity_task = Some(tokio::spawn(async move {
            loop {
                tokio::time::sleep(pause).await;
                pause = send_validity();
            }
        }));
    }

    /// Waits until the command and everything that it started have ended. Returns the command's exit code.
    ///
    /// # Errors
    /// The state of the process cannot be read.
    pub async fn wait(&mut self) -> Result<u8, CommandError> {
        let status = self.process.wait().await;
        let status =
            status.map_err(|error| CommandError::Local(format!("cannot wait for the command: {error}")))?;
        if status.code().is_none() {
            // The witness or the keeper was killed, and their children now belong to this process.
            self.kill_remains().await;
        }
        if self.report.is_none() {
            let line = tokio::time::timeout(REPORT_TIMEOUT, self.reports.next_line()).await;
            let report = line.ok().and_then(|line| KeeperReport::parse(&line.ok()??)).unwrap_or_default();
            if report.has_seen_sigint {
                interrupt::note_sigint_for_group();
            }
            self.report = Some(report);
        }
        let code = status.code().or(status.signal().map(|signal| i32::from(SIGNAL_CODE_BASE) + signal));
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
    }

    /// Kills the processes below this one that have started since the command. Older ones are daemons of earlier commands.
    ///
    /// Returns only when all have ended, so that the caller releases nothing before.
    async fn kill_remains(&mut self) {
        let first_round = now();
        loop {
            let mut branches = tree::ProcessTree::read().branches;
            branches.retain(|branch| branch[0].started.is_none_or(|started| started >= self.started));
            let processes: Vec<_> = branches.iter().flatten().collect();
            if processes.is_empty() {
                return;
            }
            tokio::time::sleep(self.killer.kill(&processes, now() - first_round)).await;
        }
    }

    /// Asks the command to end, and waits for it. It is killed after `grace`, or when `at_once` completes.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn end(
        &mut self,
        grace: Duration,
        at_once: impl Future<Output = ()>,
    ) -> Result<u8, CommandError> {
        send_order(&self.orders, KeeperOrder::Stop(grace));
        tokio::select! {
            code = self.wait() => return code,
            () = at_once => {}
        }
        send_order(&self.orders, KeeperOrder::Kill(now()));
        self.wait().await
    }

    /// Ends the command after this program was interrupted, and kills it after a second interrupt.
    ///
    /// # Errors
    /// As [`wait`](Self::wait).
    pub async fn interrupt(&mut self, stop: &StopSignal) -> Result<u8, CommandError> {
        self.end(self.grace, stop.requested_twice()).await
    }

    /// Ends the command because its hold is lost.
    pub async fn end_after_loss(&mut self, cause: &str) {
        // Late writes of the command do no harm: its fencing token is refused.
        send_order(&self.orders, KeeperOrder::Kill(now() + LOST_GRACE));
        eprintln!("lost: {cause}; stopping the command");
        let _ = self.wait().await;
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // This task keeps the socket open. Once the socket is closed, the keeper ends the command.
        if let Some(validity_task) = &self.validity_task {
            validity_task.abort();
        }
    }
}

/// Sends an order. Returns false if the keeper has ended, or has enough unread messages.
fn send_order(orders: &OwnedWriteHalf, order: KeeperOrder) -> bool {
    orders.try_write(order.to_line().as_bytes()).is_ok()
}

/// Runs a command until it ends, this program is interrupted, the session is about to expire, or `lost`
/// completes. Without a command, waits for one of the other three.
///
/// # Errors
/// The command cannot be run.
pub async fn run(
    start: CommandSpec<'_>,
    session: &Session,
    stop: &StopSignal,
    lost: impl Future<Output = String>,
) -> Result<CommandEnd, CommandError> {
    if start.command.is_empty() {
        return Ok(tokio::select! {
            cause = cause_of_loss(session, lost) => CommandEnd::Lost(cause),
            () = stop.requested() => CommandEnd::Interrupted(0),
        });
    }
    let running = start.forwarding(stop).spawn_under(session).await?;
    supervise(running, session, stop, lost).await
}

/// Like [`run`], for a command that [`CommandSpec::spawn_under`] has started.
///
/// # Errors
/// The state of the process cannot be read.
pub async fn supervise(
    mut running: RunningCommand,
    session: &Session,
    stop: &StopSignal,
    lost: impl Future<Output = String>,
) -> Result<CommandEnd, CommandError> {
    supervise_until(&mut running, session, stop, lost, stop.requested()).await
}

/// Like [`supervise`], but interrupts the command when `must_stop` completes.
async fn supervise_until(
    running: &mut RunningCommand,
    session: &Session,
    stop: &StopSignal,
    lost: impl Future<Output = String>,
    must_stop: impl Future<Output = ()>,
) -> Result<CommandEnd, CommandError> {
    let mut loss = std::pin::pin!(cause_of_loss(session, lost));

    tokio::select! {
        biased;
        code = running.wait() => {
            // The keeper has ended the command with its hold, while this program was suspended.
            if matches!(code, Ok(code) if signal_of(code) == Some(Signal::SIGKILL)) && session.valid_for().is_zero() {
                return Ok(CommandEnd::Lost(UNCONFIRMED.into()));
            }
            let is_cut_off = running.report.is_some_and(|report| report.is_cut_off);
            let end = if is_cut_off { CommandEnd::CutOff } else { CommandEnd::Done };
            return code.map(end);
        }
        () = must_stop => {}
        cause = &mut loss => {
            running.end_after_loss(&cause).await;
            return Ok(CommandEnd::Lost(cause));
        }
    }

    // The keeper finds out whether the command has got the signal, too. The grace may be long, so a loss must still cut it
    // short.
    let cause = tokio::select! {
        biased;
        code = running.interrupt(stop) => return code.map(CommandEnd::Interrupted),
        cause = loss => cause,
    };
    running.end_after_loss(&cause).await;
    Ok(CommandEnd::Lost(cause))
}

/// Completes with the cause when `lost` does, or when the session is about to expire.
async fn cause_of_loss(session: &Session, lost: impl Future<Output = String>) -> String {
    let failovers = session.failovers();
    let cause = tokio::select! {
        biased;
        cause = lost => cause,
        cause = session_expires(session) => cause,
    };
    // The library reports a failover as a missing confirmation, which would make people raise the timeout.
    if session.failovers() > failovers && cause.ends_with("not confirmed in time") {
        return "another site has taken over, so work from before the failover must start again".to_owned();
    }
    cause
}

/// Completes with the cause when the session is lost.
pub async fn session_lost(session: &Session) -> String {
    session.lost().await.unwrap_or_else(|| "the session was closed".into())
}

/// Time before the end of a session's validity when a command is told to end.
pub fn end_notice(timeout: Duration) -> Duration {
    (timeout / NOTICE_FRACTION).min(NOTICE_MAX)
}

/// Completes shortly before the session can expire, early enough to end a command that relies on it.
pub async fn session_expires(session: &Session) -> String {
    let notice = end_notice(session.timeout());
    loop {
        let left = session.valid_for().saturating_sub(notice);
        if left.is_zero() {
            return UNCONFIRMED.into();
        }
        tokio::time::sleep(left).await;
    }
}
