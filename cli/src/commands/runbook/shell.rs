//! Runs the commands of steps. A command ends at its timeout, with the runner, and when the run's lock is lost.

use super::file::ShellLine;
use super::program;
use crate::child::{self, CommandSpec};
use crate::error::CommandError;
use crate::guard::format_token;
use crate::stop::StopSignal;
use oarlock_client::lock::Hold;
use oarlock_client::{Error, Session, Token};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// Script that changes to the directory in its first argument, and starts a shell with the other two.
const IN_DIRECTORY: &str = r#"CDPATH= cd -- "$1" && exec sh "$2" "$3""#;
/// Longest time for a check after the last step, so that a silent host does not hold back the result.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between SIGTERM and SIGKILL for a command that has exceeded its timeout.
const TIMEOUT_GRACE: Duration = Duration::from_secs(2);
/// Time in which a signal that the terminal has sent to the command reaches this program, too.
const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(100);

/// The lock of a run, with the token under which it was granted.
pub(super) struct RunbookLock {
    pub session: Session,
    pub hold: Hold,
    pub token: Token,
}

impl RunbookLock {
    /// Fails if another runner may have the lock by now.
    pub fn check(&self) -> Result<(), CommandError> {
        self.hold.token().map(drop).map_err(|_| self.loss())
    }

    /// Returns the error for a lock that is lost.
    pub fn loss(&self) -> CommandError {
        let cause = "this runner has lost the lock of the run, and stops".to_owned();
        Error::SessionLost { session: self.session.id(), cause }.into()
    }
}

/// Completes with an error when the runner must stop: after a signal, or without its lock.
pub(super) async fn must_stop(stop: &StopSignal, lock: Option<&RunbookLock>) -> CommandError {
    let lost = async {
        let Some(lock) = lock else { return std::future::pending().await };
        lock.hold.lost().await;
        lock.loss()
    };
    tokio::select! {
        () = stop.requested() => CommandError::ConditionFailed(super::advice::interrupted()),
        error = lost => error,
    }
}

/// Occasion on which a command runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShellPurpose {
    Run,
    DryRun,
    /// A check of a run whose steps are finished. Its output is dropped, because some checks rightly fail by then.
    Review,
}

/// Environment in which the commands of a runbook run.
pub(super) struct StepShell<'a> {
    pub directory: &'a Path,
    pub stop: &'a StopSignal,
    /// `None` before a failover, and in a dry run.
    pub lock: Option<&'a RunbookLock>,
    pub purpose: ShellPurpose,
}

impl StepShell<'_> {
    /// Runs a shell command, and returns its exit code, or `None` after the timeout. The command's output goes to
    /// standard error, because standard output is for the run's result.
    pub async fn run(&self, command: &ShellLine, timeout: Duration) -> Result<Option<u8>, CommandError> {
        let directory = self.directory.to_string_lossy();
        let (script, timeout) = match self.purpose {
            ShellPurpose::Review => (format!("{IN_DIRECTORY} >/dev/null 2>&1"), timeout.min(REVIEW_TIMEOUT)),
            ShellPurpose::Run | ShellPurpose::DryRun => (IN_DIRECTORY.to_owned(), timeout),
        };
        let flags = if command.exit_on_error == Some(true) { "-ec" } else { "-c" };
        let command = ["sh", "-c", &script, "sh", &directory, flags, &command.text].map(str::to_owned);
        let mut variables = Vec::new();
        if self.purpose == ShellPurpose::DryRun {
            variables.push(("OARLOCK_DRY_RUN", "1".to_owned()));
        }
        if let Some(lock) = self.lock {
            lock.check()?;
            variables.push(("OARLOCK_TOKEN", lock.token.revision.to_string()));
            variables.push(("OARLOCK_GUARD", format_token(&lock.token)));
        }
        let spec = CommandSpec {
            stdin: Stdio::null(),
            stdout: std::io::stderr().into(),
            ..CommandSpec::new(&command, variables)
        };
        let mut running = match self.lock {
            Some(lock) => spec.spawn_under(&lock.session).await?,
            None => spec.spawn().await?,
        };
        let code = tokio::select! {
            biased;
            code = running.wait() => Some(code?),
            error = must_stop(self.stop, self.lock) => {
                running.end(TIMEOUT_GRACE, self.stop.requested_twice()).await?;
                return Err(error);
            }
            (lock, cause) = self.lock_expires() => {
                running.end_after_loss(&cause).await;
                return Err(lock.loss());
            }
            () = tokio::time::sleep(timeout) => {
                running.end(TIMEOUT_GRACE, self.stop.requested_twice()).await?;
                None
            }
        };
        // A command that Ctrl-C or the end of the lock has killed has not failed, so `may_fail` must not apply.
        if code != Some(0)
            && let Ok(error) = tokio::time::timeout(SIGNAL_DELAY_MAX, must_stop(self.stop, self.lock)).await
        {
            return Err(error);
        }
        Ok(code)
    }

    /// Completes with the lock and the cause shortly before the keeper would kill the command without warning.
    async fn lock_expires(&self) -> (&RunbookLock, String) {
        let Some(lock) = self.lock else { return std::future::pending().await };
        (lock, child::session_expires(&lock.session).await)
    }
}

/// Finds the mistakes in a command that show without running it: wrong syntax, and a first word that is no program.
pub(super) async fn validate(command: &ShellLine, directory: &Path) -> Result<(), String> {
    let syntax = ask_shell(&["-n", "-c", &command.text], directory).await?;
    if !syntax.status.success() {
        return Err(format!(
            "the shell cannot read the command: {}",
            String::from_utf8_lossy(&syntax.stderr).trim()
        ));
    }
    let first = command.text.split_whitespace().next().unwrap_or_default();
    if program::is_plain(first) { find_program(first, directory).await } else { Ok(()) }
}

/// Fails unless a word is a program, or something that the shell has built in.
pub(super) async fn find_program(word: &str, directory: &Path) -> Result<(), String> {
    let is_found = match word.contains('/') {
        true => crate::text::is_program(&directory.join(word).to_string_lossy()),
        false => ask_shell(&["-c", r#"command -v -- "$1""#, "sh", word], directory).await?.status.success(),
    };
    if is_found { Ok(()) } else { Err(format!("the program {word} is missing, or not executable")) }
}

async fn ask_shell(arguments: &[&str], directory: &Path) -> Result<std::process::Output, String> {
    let mut shell = tokio::process::Command::new("sh");
    let output = shell.args(arguments).current_dir(directory).stdin(Stdio::null()).output().await;
    output.map_err(|error| format!("cannot run sh: {error}"))
}
