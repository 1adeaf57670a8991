//! Process of a server, and its log.

use crate::signal::process_state;
use crate::{log, send_signal};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Interval at which a process is checked for its end.
const PAUSE: Duration = Duration::from_millis(20);

/// Process of a server, which may be started several times, with one log for all starts. Dropping this value kills the
/// process.
#[derive(Debug)]
pub struct ServerProcess {
    log: PathBuf,
    /// Length of the log before the latest start.
    log_offset: usize,
    child: Option<Child>,
}

impl ServerProcess {
    /// Creates the handle of a process that is not started yet.
    pub fn new(log: impl Into<PathBuf>) -> Self {
        Self { log: log.into(), log_offset: 0, child: None }
    }

    /// Starts `command`, and appends its output to the log. `spawn` starts the process, for example on another host.
    ///
    /// # Errors
    /// If the log cannot be written, or the process cannot be started.
    pub fn start(
        &mut self,
        mut command: Command,
        spawn: impl FnOnce(Command) -> io::Result<Child>,
    ) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        self.log_offset = usize::try_from(log.metadata()?.len()).map_err(io::Error::other)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(spawn(command)?);
        Ok(())
    }

    /// Returns the process id from the start until the end is noticed.
    pub fn id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends a signal, unless the process has exited already. Does not wait for its effect.
    pub fn signal(&self, signal: Signal) {
        if let Some(id) = self.id().and_then(|id| i32::try_from(id).ok()) {
            let _ = kill(Pid::from_raw(id), signal);
        }
    }

    /// Sends SIGSTOP, and waits until the process has stopped.
    pub fn pause(&self) {
        if let Some(id) = self.id() {
            send_signal(id, Signal::SIGSTOP);
        }
    }

    /// Returns whether a signal has paused the process.
    pub fn is_paused(&self) -> bool {
        self.id().and_then(process_state) == Some('T')
    }

    /// Returns whether the process was started, and has exited without being killed or stopped through this handle.
    pub fn has_exited(&self) -> bool {
        self.id().is_some_and(|id| matches!(process_state(id), None | Some('Z')))
    }

    /// Sends SIGKILL and waits for the end. Returns the process id, if there was a process.
    pub fn kill(&mut self) -> Option<u32> {
        let mut child = self.child.take()?;
        // An error means that the process has exited already.
        let _ = child.kill();
        let _ = child.wait();
        Some(child.id())
    }

    /// Returns the exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok()?
    }

    /// Waits until the process has exited, but no longer than `timeout`.
    pub async fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + timeout;
        loop {
            let status = self.exit_status();
            if status.is_some() || self.child.is_none() || Instant::now() > deadline {
                return status;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Sends SIGTERM, and SIGKILL after `timeout`. Returns the exit status if SIGTERM was enough.
    pub async fn stop(&mut self, timeout: Duration) -> Option<ExitStatus> {
        self.signal(Signal::SIGTERM);
        let status = self.wait(timeout).await;
        self.kill();
        status
    }

    /// Returns the path of the log.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns the log. All starts write to the same file.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns the complete lines that the process has logged since its latest start.
    pub fn log_since_start(&self) -> String {
        log::lines_after(&self.log, self.log_offset)
    }

    /// Waits until a line since the latest start contains `text`, and returns all lines since that start.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) -> impl Future<Output = String> {
        log::wait_after(&self.log, self.log_offset, vec![text])
    }

    /// Returns the last `count` lines of the log.
    pub fn last_lines(&self, count: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
