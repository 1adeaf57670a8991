//! The process between this program and a command that runs under a hold. It ends the command, and everything
//! that the command started, when this program orders it, when the command has ended, when this program dies
//! in any way, and at the latest when the hold expires, even if this program hangs or is stopped.
//!
//! The process is a second copy of this program, started with [`KEEPER_FLAG`], the number of a socket, this
//! program's process id, and the [`KeeperLimits`].
//!
//! Over the socket it reads orders, one a line ([`KeeperOrder`]). It writes one line: empty once
//! the command runs, or else the reason why it does not. At its end it may add [`CUT_OFF`].

use super::{SIGNAL_CODE_BASE, TIME_LIMIT_CODE, tree};
use crate::stop::{ENDING_SIGNALS, RELOAD_SIGNALS, is_ignored};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, dup2_stdin, dup2_stdout, getppid};
use std::ffi::OsString;
use std::fs::File;
use std::io::Error;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::process::{Command, ExitCode};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

/// The first argument of a keeper.
pub(super) const KEEPER_FLAG: &str = "--keep-command";
/// Name of the process. It differs from `oarlock`, so that `pkill -9 oarlock` does not end the keeper, too.
pub(super) const PROCESS_NAME: &str = "hold-keeper";
/// Report that the command has ended by itself, but processes that it had started were told to end.
pub(super) const CUT_OFF: &str = "cut off\n";

/// Interval of checks for processes that outlive the command. Most ends are noticed at once, by SIGCHLD.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of these checks after SIGKILL.
const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time after SIGKILL when remaining processes are given up, such as those of another user.
const GIVE_UP: Duration = Duration::from_secs(5);
/// Time for which unwritten messages delay the end of this process.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);
/// Stands for "never". It is short enough to be added to any time.
pub(super) const NEVER: Duration = Duration::from_secs(100 * 366 * 24 * 3600);

/// Time limits that a keeper applies by itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeeperLimits {
    /// Time between SIGTERM and SIGKILL, and between the command's end and the SIGTERM for what it has left running.
    pub grace: Duration,
    /// Time after which the command is told to end.
    pub max_time: Duration,
}

impl KeeperLimits {
    pub(super) fn to_arguments(self) -> [String; 2] {
        [self.grace, self.max_time].map(|time| time.as_micros().to_string())
    }
}

/// An order to the keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeeperOrder {
    /// The hold is valid until this time, by [`now`].
    Valid(Duration),
    /// Ask everything to end, and kill at this time what still runs.
    End(Duration),
    /// Send this signal to the command itself if it survives that, and else ask this program to stop.
    Forward(Signal),
}

impl KeeperOrder {
    pub(super) fn to_line(self) -> String {
        match self {
            Self::Valid(until) => format!("valid {}\n", until.as_micros()),
            Self::End(at) => format!("end {}\n", at.as_micros()),
            Self::Forward(signal) => format!("forward {signal}\n"),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let (word, rest) = line.split_once(' ')?;
        let time = rest.parse().ok().map(Duration::from_micros);
        match word {
            "valid" => time.map(Self::Valid),
            "end" => time.map(Self::End),
            "forward" => rest.parse().ok().map(Self::Forward),
            _ => None,
        }
    }
}

/// Monotonic time, which is the same in all processes of this machine.
pub(super) fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default()
}

/// Runs this process as a keeper if the arguments say so, and returns its exit code.
pub fn main(mut arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    if arguments.next()? != KEEPER_FLAG {
        return None;
    }
    Some(run(arguments).map(ExitCode::from).unwrap_or_else(|error| {
        eprintln!("oarlock: cannot keep the command: {error}");
        ExitCode::FAILURE
    }))
}

fn run(mut arguments: impl Iterator<Item = OsString>) -> Result<u8, Error> {
    let misuse = || Error::other("it is for this program's own use");
    let mut number =
        || arguments.next().and_then(|word| word.to_str()?.parse::<u64>().ok()).ok_or_else(misuse);
    let socket = RawFd::try_from(number()?).map_err(|_| misuse())?;
    let parent = Pid::from_raw(i32::try_from(number()?).map_err(|_| misuse())?);
    let grace = Duration::from_micros(number()?);
    let max_time = Duration::from_micros(number()?);
    let mut command = Command::new(arguments.next().ok_or_else(misuse)?);
    command.args(arguments);

    tree::adopt_orphans()?;
    #[cfg(target_os = "linux")]
    {
        nix::sys::prctl::set_name(c"hold-keeper")?;
        die_with_parent(&mut command);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(keep(socket, parent, command, KeeperLimits { grace, max_time }))
}

async fn keep(socket: RawFd, parent: Pid, mut command: Command, limits: KeeperLimits) -> Result<u8, Error> {
    let mut socket = adopt_socket(socket)?;
    // A terminal or systemd sends these signals to the command, too. This process must outlive it.
    let outlived = ENDING_SIGNALS.iter().chain(&[Signal::SIGTSTP]).filter(|signal| !is_ignored(**signal));
    let outlived = outlived.map(|number| signal(SignalKind::from_raw(*number as libc::c_int)));
    let _handlers = outlived.collect::<Result<Vec<_>, _>>()?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut children = signal(SignalKind::child())?;

    let child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            socket.write_all(format!("{error}\n").as_bytes()).await?;
            return Ok(1);
        }
    };
    // The program that started this process may have died meanwhile; the loop below notices it.
    let _ = socket.write_all(b"\n").await;
    let command = i32::try_from(child.id()).map(Pid::from_raw).map_err(Error::other)?;

    // Let go of the command's input and output, so that they close when the command ends.
    let nothing = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&nothing)?;
    dup2_stdout(&nothing)?;

    let (orders, mut reports) = socket.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut keeper = HoldKeeper::new(command, parent, limits);
    let code = loop {
        let pause = match keeper.check() {
            ProcessCheck::Done(code) => break code,
            ProcessCheck::Again(pause) => pause,
        };
        tokio::select! {
            _ = terminated.recv() => keeper.terminate(),
            order = orders.next_line(), if !keeper.is_orphaned => keeper.receive(order.ok().flatten().as_deref()),
            _ = children.recv() => {}
            () = tokio::time::sleep(pause) => {}
        }
    };

    keeper.messages.flush().await;
    if keeper.has_cut_off {
        let _ = reports.write_all(CUT_OFF.as_bytes()).await;
    }
    Ok(code)
}

/// Takes over the socket, and keeps the command from inheriting it.
#[expect(unsafe_code, reason = "a descriptor that was inherited by number has no safe way to an owner")]
fn adopt_socket(socket: RawFd) -> Result<UnixStream, Error> {
    // SAFETY: the parent opened this descriptor for this process, and nothing else here uses it.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    fcntl(&socket, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC))?;
    let socket = std::os::unix::net::UnixStream::from(socket);
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "what is set between fork and exec has no safe way in the standard library")]
fn die_with_parent(command: &mut Command) {
    use std::os::unix::process::CommandExt;
    // SAFETY: prctl is one system call, which is allowed between fork and exec; it allocates nothing.
    unsafe { command.pre_exec(|| nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).map_err(Error::from)) };
}

/// Prints messages without waiting. A stopped terminal or a full pipe must not keep the command alive.
#[derive(Default)]
struct KeeperMessages(Vec<JoinHandle<()>>);

impl KeeperMessages {
    fn print(&mut self, message: String) {
        self.0.extend(std::thread::Builder::new().spawn(move || eprintln!("{message}")));
    }

    /// Gives the messages a moment to be written, before this process ends.
    async fn flush(&self) {
        let deadline = now() + FLUSH_TIME_MAX;
        while now() < deadline && !self.0.iter().all(JoinHandle::is_finished) {
            tokio::time::sleep(KILL_CHECK_INTERVAL).await;
        }
    }
}

/// Result of a check of the process tree.
enum ProcessCheck {
    /// The command and everything that it started have ended. Contains the command's exit code.
    Done(u8),
    /// Check again when something happens, or after this time.
    Again(Duration),
}

/// State of this process while it keeps a command. Times are those of [`now`].
struct HoldKeeper {
    /// Process id of the command itself.
    command: Pid,
    /// Process id of the program that started this process.
    parent: Pid,
    limits: KeeperLimits,
    started: Duration,
    /// Exit code of the command, once it has ended.
    code: Option<u8>,
    /// Time until which the processes that the command has left running may finish undisturbed.
    leftovers_until: Option<Duration>,
    valid_until: Option<Duration>,
    kill_at: Option<Duration>,
    /// True once the program that started this process is dead.
    is_orphaned: bool,
    /// True if the command was told to end because of its time limit.
    is_over_time: bool,
    /// True if processes that had outlived the command got a signal.
    has_cut_off: bool,
    messages: KeeperMessages,
}

impl HoldKeeper {
    fn new(command: Pid, parent: Pid, limits: KeeperLimits) -> Self {
        Self {
            command,
            parent,
            limits,
            started: now(),
            code: None,
            leftovers_until: None,
            valid_until: None,
            kill_at: None,
            is_orphaned: false,
            is_over_time: false,
            has_cut_off: false,
            messages: KeeperMessages::default(),
        }
    }

    fn receive(&mut self, line: Option<&str>) {
        match line.map(KeeperOrder::parse) {
            Some(Some(KeeperOrder::Valid(until))) => self.valid_until = Some(until),
            Some(Some(KeeperOrder::End(at))) => self.end(at),
            Some(Some(KeeperOrder::Forward(signal))) => self.forward(signal),
            Some(None) => {}
            None => {
                self.is_orphaned = true;
                self.end(now() + self.limits.grace);
            }
        }
    }

    fn forward(&self, signal: Signal) {
        // A command that has ended needs no signal, and another process may have its id. Its result must not be lost.
        if self.code.is_some() {
            return;
        }
        if tree::survives(self.command, signal) {
            let _ = kill(self.command, signal);
        } else if self.kill_at.is_none() && getppid() == self.parent {
            let _ = kill(self.parent, Signal::SIGTERM);
        }
    }

    fn end(&mut self, at: Duration) {
        if self.kill_at.is_none() {
            self.terminate();
        }
        self.kill_at = Some(self.kill_at.map_or(at, |before| before.min(at)));
    }

    fn terminate(&mut self) {
        self.has_cut_off |= self.code.is_some();
        tree::signal_descendants(Signal::SIGTERM);
    }

    fn check(&mut self) -> ProcessCheck {
        self.reap();
        let code = if self.is_over_time { TIME_LIMIT_CODE } else { self.code.unwrap_or(1) };
        if self.code.is_some() && tree::running_descendants().is_empty() {
            // The last ones may have died since. They would remain as zombies of a worker that runs for months.
            self.reap();
            return ProcessCheck::Done(code);
        }

        let now = now();
        if self.kill_at.is_none() {
            self.end_if_due(now);
        }

        // The end of the hold wins over every grace: the next holder may start then.
        let deadline = self.valid_until.into_iter().chain(self.kill_at).min().unwrap_or(now + NEVER);
        if now >= deadline + GIVE_UP {
            self.messages.print("oarlock: what the command started cannot be killed, and goes on".to_owned());
            return ProcessCheck::Done(code);
        }
        if now >= deadline {
            self.has_cut_off |= self.code.is_some();
            tree::signal_descendants(Signal::SIGKILL);
            return ProcessCheck::Again(KILL_CHECK_INTERVAL);
        }

        let is_ending = self.kill_at.is_some() || self.code.is_some();
        let next = if is_ending { now + CHECK_INTERVAL } else { self.started + self.limits.max_time };
        ProcessCheck::Again(next.min(deadline).saturating_sub(now))
    }

    /// Tells everything to end if the run's time is over, or that of the processes that the command has left running.
    fn end_if_due(&mut self, now: Duration) {
        let KeeperLimits { grace, max_time } = self.limits;
        if now >= self.started + max_time {
            let max_time = humantime::format_duration(max_time);
            self.messages
                .print(format!("the command has run for {max_time}, which is its --max-time; stopping it"));
            self.is_over_time = true;
            self.end(now + grace);
        } else if self.leftovers_until.is_some_and(|until| now >= until) {
            let left: Vec<String> = tree::running_descendants().iter().map(ToString::to_string).collect();
            self.messages.print(format!(
                "warning: the command has ended; stopping the processes that it left running ({}), whose work may be \
                 incomplete. Let the command wait for them, or raise --grace",
                left.join(", ")
            ));
            self.end(now + grace);
        }
    }

    /// Reaps children that have ended: orphans of the tree, and the command, whose exit code is remembered.
    fn reap(&mut self) {
        loop {
            // A command that exits may rely on others to finish its work, as in `tee >(gzip >file)`. One that a signal
            // has killed has no such plan, and its successor waits.
            let (process, code, linger) = match waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(process, code)) => {
                    (process, u8::try_from(code).unwrap_or(1), self.limits.grace)
                }
                Ok(WaitStatus::Signaled(process, signal, _)) => {
                    // Sent to the whole group, these signals kill leftovers without interrupting the run.
                    self.has_cut_off |= process != self.command && RELOAD_SIGNALS.contains(&signal);
                    (process, SIGNAL_CODE_BASE + signal as u8, Duration::ZERO)
                }
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(_) => continue,
            };
            if process == self.command {
                self.code = Some(code);
                self.leftovers_until = Some(now() + linger);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_they_are_written() {
        for order in [
            KeeperOrder::Valid(Duration::from_micros(17)),
            KeeperOrder::End(NEVER),
            KeeperOrder::Forward(Signal::SIGHUP),
        ] {
            assert_eq!(KeeperOrder::parse(order.to_line().trim_end()), Some(order));
        }
        assert_eq!(KeeperOrder::parse("fly 3"), None);
    }

    #[test]
    fn only_its_own_word_makes_a_keeper() {
        let words = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>().into_iter();
        assert!(main(words(&["lock", "x"])).is_none() && main(words(&[])).is_none());
        assert!(main(words(&[KEEPER_FLAG])).is_some());
    }
}
