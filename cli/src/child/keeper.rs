//! The process between this program and a command that runs under a hold. It ends the command, and everything
//! that the command started, when this program orders it, when the command has ended, when this program dies
//! in any way, and at the latest when the hold expires, even if this program hangs or is stopped.
//!
//! The wrapper starts a second copy of itself, with [`KEEPER_FLAG`], the number of a socket, its own process id,
//! and the [`KeeperLimits`]. That copy becomes the [`witness`], and forks the keeper. The keeper starts the command, and
//! then leaves its session, so that it survives SIGKILL and SIGSTOP for the whole process group.
//!
//! Over the socket it reads orders, one a line ([`KeeperOrder`]). It writes one line: empty once
//! the command runs, or else the reason why it does not. At its end it adds a [`KeeperReport`].

use super::job::JobSessions;
use super::supervision::{HoldKeeper, ProcessCheck};
use super::tree;
use super::witness::{self, ForkedRole, SignalWitness};
use crate::output;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{SigSet, Signal};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, dup2_stdin, dup2_stdout, getsid, setsid};
use std::ffi::OsString;
use std::fs::File;
use std::io::Error;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

/// The first argument of a keeper.
pub(super) const KEEPER_FLAG: &str = "--keep-command";
/// Name of the process. It differs from `oarlock`, so that `pkill -9 oarlock` does not end the keeper, too.
pub(super) const PROCESS_NAME: &str = "hold-keeper";
/// Stands for "never". It is short enough to be added to any time.
pub(super) const NEVER: Duration = Duration::from_secs(100 * 366 * 24 * 3600);

/// Time limits that a keeper applies by itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeeperLimits {
    /// Time between SIGTERM and SIGKILL, and between the command's end and the SIGTERM for what it has left running.
    pub grace: Duration,
    /// Time after which the command is told to end.
    pub max_time: Duration,
    /// End of the hold, by [`now`]. The wrapper may be killed or suspended before its first [`KeeperOrder::Valid`].
    pub valid_until: Duration,
}

impl KeeperLimits {
    pub(super) fn to_arguments(self) -> [String; 3] {
        [self.grace, self.max_time, self.valid_until].map(|time| time.as_micros().to_string())
    }
}

/// An order to the keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeeperOrder {
    /// The hold is valid until this time, by [`now`].
    Valid(Duration),
    /// Ask everything to end, and give it this grace.
    Stop(Duration),
    /// Ask everything to end, and kill at this time what still runs, even within its grace.
    Kill(Duration),
    /// Send this signal to the command itself if it survives that, and else ask this program to stop.
    Forward(Signal),
}

impl KeeperOrder {
    pub(super) fn to_line(self) -> String {
        match self {
            Self::Valid(until) => format!("valid {}\n", until.as_micros()),
            Self::Stop(grace) => format!("stop {}\n", grace.as_micros()),
            Self::Kill(at) => format!("kill {}\n", at.as_micros()),
            Self::Forward(signal) => format!("forward {signal}\n"),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let (word, rest) = line.split_once(' ')?;
        let time = rest.parse().ok().map(Duration::from_micros);
        match word {
            "valid" => time.map(Self::Valid),
            "stop" => time.map(Self::Stop),
            "kill" => time.map(Self::Kill),
            "forward" => rest.parse().ok().map(Self::Forward),
            _ => None,
        }
    }
}

/// The keeper's last line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeeperReport {
    /// True if processes that had outlived the command were told to end.
    pub is_cut_off: bool,
    /// True if the command's whole process group has got SIGINT.
    pub has_seen_sigint: bool,
    /// True if others have sent the witness a signal, which may have reached the command, too.
    pub may_be_signalled: bool,
}

impl KeeperReport {
    fn to_line(self) -> String {
        format!("{} {} {}\n", self.is_cut_off, self.has_seen_sigint, self.may_be_signalled)
    }

    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let mut flag = || words.next()?.parse().ok();
        Some(Self { is_cut_off: flag()?, has_seen_sigint: flag()?, may_be_signalled: flag()? })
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
    let code = run(arguments).map(ExitCode::from).unwrap_or_else(|error| {
        eprintln!("oarlock: cannot keep the command: {error}");
        ExitCode::FAILURE
    });
    output::flush_queues();
    Some(code)
}

fn run(mut arguments: impl Iterator<Item = OsString>) -> Result<u8, Error> {
    let misuse = || Error::other("it is for this program's own use");
    let mut number =
        || arguments.next().and_then(|word| word.to_str()?.parse::<u64>().ok()).ok_or_else(misuse);
    let socket = RawFd::try_from(number()?).map_err(|_| misuse())?;
    let wrapper = Pid::from_raw(i32::try_from(number()?).map_err(|_| misuse())?);
    let mut time = || number().map(Duration::from_micros);
    let limits = KeeperLimits { grace: time()?, max_time: time()?, valid_until: time()? };
    let mut command = Command::new(arguments.next().ok_or_else(misuse)?);
    command.args(arguments);
    let socket = adopt_socket(socket)?;

    // A stopped terminal or a full pipe must not keep the command alive.
    output::never_wait();
    let witness = match witness::split()? {
        ForkedRole::Keeper(witness) => witness,
        ForkedRole::Witness(witness) => {
            drop(socket);
            release_streams()?;
            return witness.run();
        }
    };

    tree::adopt_orphans()?;
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_name(c"hold-keeper")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(keep(socket, wrapper, command, limits, witness))
}

async fn keep(
    socket: OwnedFd,
    wrapper: Pid,
    command: Command,
    limits: KeeperLimits,
    mut witness: SignalWitness,
) -> Result<u8, Error> {
    let socket = std::os::unix::net::UnixStream::from(socket);
    socket.set_nonblocking(true)?;
    let mut socket = UnixStream::from_std(socket)?;
    let mut children = signal(SignalKind::child())?;
    let sessions = JobSessions::new(getsid(None)?);

    let started = if now() < limits.valid_until {
        spawn(command, witness.original_mask)
    } else {
        Err(Error::other("its hold has ended"))
    };
    let command = match started {
        Ok(command) => command,
        Err(error) => {
            socket.write_all(format!("{error}\n").as_bytes()).await?;
            return Ok(1);
        }
    };
    // Only now, because the command must inherit the process group and the terminal.
    setsid()?;
    witness.note_start();
    // The program that started this process may have died meanwhile; the loop below notices it.
    let _ = socket.write_all(b"\n").await;
    release_streams()?;

    let (orders, mut reports) = socket.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut keeper = HoldKeeper::new(command, wrapper, limits, witness, sessions);
    let code = loop {
        let pause = match keeper.check() {
            ProcessCheck::Done(code) => break code,
            ProcessCheck::Again(pause) => pause,
        };
        tokio::select! {
            line = orders.next_line(), if keeper.has_wrapper() => match line {
                Ok(Some(line)) => KeeperOrder::parse(&line).into_iter().for_each(|order| keeper.obey(order)),
                Ok(None) | Err(_) => keeper.lose_wrapper(),
            },
            _ = children.recv() => {}
            () = tokio::time::sleep(pause) => {}
        }
    };

    let _ = reports.write_all(keeper.report().to_line().as_bytes()).await;
    Ok(code)
}

/// Starts the command, which dies with the keeper. A thread of its own is its parent, so that the main thread has only
/// orphans as children; see [`tree::has_adopted_orphans`].
#[expect(unsafe_code, reason = "what is set between fork and exec has no safe way in the standard library")]
fn spawn(mut command: Command, signal_mask: SigSet) -> Result<Pid, Error> {
    let prepare = move || {
        #[cfg(target_os = "linux")]
        nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
        Ok(signal_mask.thread_set_mask()?)
    };
    // SAFETY: both system calls are allowed between fork and exec, and allocate nothing.
    unsafe { command.pre_exec(prepare) };

    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let _ = sender.send(command.spawn().map(|child| child.id()));
        // The end of this thread would kill the command.
        loop {
            std::thread::park();
        }
    })?;
    let id = receiver.recv().map_err(Error::other)??;
    i32::try_from(id).map(Pid::from_raw).map_err(Error::other)
}

/// Lets go of the command's input and output, so that they close when the command ends.
fn release_streams() -> Result<(), Error> {
    let nothing = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&nothing)?;
    Ok(dup2_stdout(&nothing)?)
}

/// Takes over the socket, and keeps the command from inheriting it.
#[expect(unsafe_code, reason = "a descriptor that was inherited by number has no safe way to an owner")]
fn adopt_socket(socket: RawFd) -> Result<OwnedFd, Error> {
    // SAFETY: the parent opened this descriptor for this process, and nothing else here uses it.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    fcntl(&socket, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC))?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_they_are_written() {
        for order in [
            KeeperOrder::Valid(Duration::from_micros(17)),
            KeeperOrder::Stop(NEVER),
            KeeperOrder::Kill(NEVER),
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
