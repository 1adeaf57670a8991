//! The process between this program and a command that runs under a hold. It ends the command, and everything
//! that the command started, when this program orders it, when the command has ended, when this program dies
//! in any way, and at the latest when the hold expires, even if this program hangs or is stopped.
//!
//! The process is a second copy of this program, started with [`KEEPER_FLAG`] and the number of a socket. Over the
//! socket it reads orders, one a line ([`KeeperOrder`]), and writes one line: empty once the command runs, or else
//! the reason why it does not.

use super::{SIGNAL_CODE_BASE, tree};
use crate::stop::is_ignored;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, dup2_stdin, dup2_stdout};
use std::ffi::OsString;
use std::fs::File;
use std::io::Error;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

/// The first argument of a keeper.
pub(super) const KEEPER_FLAG: &str = "--keep-command";
/// Name of the process. It differs from `oarlock`, so that `pkill -9 oarlock` does not end the keeper, too.
pub(super) const PROCESS_NAME: &str = "hold-keeper";

/// Time between SIGTERM and SIGKILL, unless the hold expires before.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// Interval of checks for processes that still run after SIGTERM. Most ends are noticed at once, by SIGCHLD.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of these checks after SIGKILL.
const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time after SIGKILL when remaining processes are given up, such as those of another user.
const GIVE_UP: Duration = Duration::from_secs(5);

/// An order to the keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeeperOrder {
    /// The hold is valid until this time, by [`now`].
    Valid(Duration),
    /// Ask everything to end, and kill at this time what still runs.
    End(Duration),
}

impl KeeperOrder {
    pub(super) fn to_line(self) -> String {
        let (word, time) = match self {
            Self::Valid(until) => ("valid", until),
            Self::End(at) => ("end", at),
        };
        format!("{word} {}\n", time.as_micros())
    }

    fn parse(line: &str) -> Option<Self> {
        let (word, time) = line.split_once(' ')?;
        let time = Duration::from_micros(time.parse().ok()?);
        match word {
            "valid" => Some(Self::Valid(time)),
            "end" => Some(Self::End(time)),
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
    let socket = arguments.next().and_then(|word| word.to_str()?.parse().ok());
    let command: Vec<OsString> = arguments.collect();
    let kept = match socket.filter(|_| !command.is_empty()) {
        Some(socket) => run(socket, &command),
        None => Err(Error::other("it is for this program's own use")),
    };
    Some(kept.map(ExitCode::from).unwrap_or_else(|error| {
        eprintln!("oarlock: cannot keep the command: {error}");
        ExitCode::FAILURE
    }))
}

fn run(socket: RawFd, command: &[OsString]) -> Result<u8, Error> {
    // Orphans in the tree become children of this process, so that it can end them.
    prctl::set_child_subreaper(true)?;
    prctl::set_name(c"hold-keeper")?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(keep(socket, command))
}

async fn keep(socket: RawFd, command: &[OsString]) -> Result<u8, Error> {
    let mut orders = adopt_socket(socket)?;
    // The terminal sends these signals to the command, too. This process must outlive it.
    let outlived = [Signal::SIGINT, Signal::SIGQUIT, Signal::SIGHUP, Signal::SIGTSTP];
    let outlived = outlived.into_iter().filter(|signal| !is_ignored(*signal));
    let _handlers = outlived
        .map(|number| signal(SignalKind::from_raw(number as libc::c_int)))
        .collect::<Result<Vec<_>, _>>()?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut children = signal(SignalKind::child())?;
    let child = match spawn(command) {
        Ok(child) => child,
        Err(error) => {
            orders.write_all(format!("{error}\n").as_bytes()).await?;
            return Ok(1);
        }
    };
    // The program that started this process may have died meanwhile; the loop below notices it.
    let _ = orders.write_all(b"\n").await;
    let command = i32::try_from(child.id()).map(Pid::from_raw).map_err(Error::other)?;
    // Let go of the command's input and output, so that they close when the command ends.
    let nothing = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&nothing)?;
    dup2_stdout(&nothing)?;
    let mut orders = BufReader::new(orders).lines();
    let mut keeper = HoldKeeper { command, code: None, valid_until: None, kill_at: None, is_orphaned: false };
    loop {
        let pause = match keeper.check() {
            ProcessCheck::Done(code) => return Ok(code),
            ProcessCheck::Again(pause) => pause,
        };
        tokio::select! {
            _ = children.recv() => {}
            _ = terminated.recv() => tree::signal_descendants(Signal::SIGTERM),
            order = orders.next_line(), if !keeper.is_orphaned => keeper.receive(order.ok().flatten().as_deref()),
            () = tokio::time::sleep(pause) => {}
        }
    }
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

#[expect(unsafe_code, reason = "what is set between fork and exec has no safe way in the standard library")]
fn spawn(command: &[OsString]) -> Result<Child, Error> {
    let mut child = Command::new(&command[0]);
    child.args(&command[1..]);
    // SAFETY: prctl is one system call, which is allowed between fork and exec; it allocates nothing.
    unsafe { child.pre_exec(|| prctl::set_pdeathsig(Signal::SIGKILL).map_err(Error::from)) };
    child.spawn()
}

/// Result of a check of the process tree.
enum ProcessCheck {
    /// The command and everything that it started have ended. Contains the command's exit code.
    Done(u8),
    /// Check again when something happens, or after this time.
    Again(Duration),
}

/// State of this process while it keeps a command.
struct HoldKeeper {
    /// Process id of the command itself.
    command: Pid,
    /// Exit code of the command, once it has ended.
    code: Option<u8>,
    valid_until: Option<Duration>,
    kill_at: Option<Duration>,
    /// True once the program that started this process is dead.
    is_orphaned: bool,
}

impl HoldKeeper {
    fn receive(&mut self, line: Option<&str>) {
        match line.map(KeeperOrder::parse) {
            Some(Some(KeeperOrder::Valid(until))) => self.valid_until = Some(until),
            Some(Some(KeeperOrder::End(at))) => self.end(at),
            Some(None) => {}
            None => {
                self.is_orphaned = true;
                self.end(now() + GRACE);
            }
        }
    }

    fn end(&mut self, at: Duration) {
        if self.kill_at.is_none() {
            tree::signal_descendants(Signal::SIGTERM);
        }
        self.kill_at = Some(self.kill_at.map_or(at, |before| before.min(at)));
    }

    fn check(&mut self) -> ProcessCheck {
        self.reap();
        if let Some(code) = self.code {
            let left = tree::running_descendants();
            if left.is_empty() {
                return ProcessCheck::Done(code);
            }
            if self.kill_at.is_none() {
                let left: Vec<String> = left.iter().map(ToString::to_string).collect();
                eprintln!("the command is done; ending what it left running: {}", left.join(", "));
                self.end(now() + GRACE);
            }
        }
        let deadline = self.valid_until.into_iter().chain(self.kill_at).min();
        let Some(deadline) = deadline else { return ProcessCheck::Again(Duration::MAX) };
        let now = now();
        if now >= deadline + GIVE_UP {
            eprintln!("oarlock: what the command started cannot be killed, and goes on");
            return ProcessCheck::Done(self.code.unwrap_or(1));
        }
        if now >= deadline {
            tree::signal_descendants(Signal::SIGKILL);
            return ProcessCheck::Again(KILL_CHECK_INTERVAL);
        }
        let left = deadline - now;
        ProcessCheck::Again(if self.kill_at.is_some() { left.min(CHECK_INTERVAL) } else { left })
    }

    /// Reaps children that have ended: orphans of the tree, and the command, whose exit code is remembered.
    fn reap(&mut self) {
        loop {
            let (process, code) = match waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(process, code)) => (process, u8::try_from(code).unwrap_or(1)),
                Ok(WaitStatus::Signaled(process, signal, _)) => (process, SIGNAL_CODE_BASE + signal as u8),
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(_) => continue,
            };
            if process == self.command {
                self.code = Some(code);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_they_are_written() {
        for order in [KeeperOrder::Valid(Duration::from_micros(17)), KeeperOrder::End(Duration::from_secs(3))]
        {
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
