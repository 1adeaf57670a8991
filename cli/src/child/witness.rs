//! Finds out which signals the command has got from others, so that it gets no request to stop twice.
//!
//! A signal does not say whether it was sent to one process or to many. So the witness, a process that does nothing else,
//! stays in the command's process group with its signals blocked. A signal that is pending there was sent to the whole
//! group. If it is pending at the keeper, too, which has left the group, it was sent to all processes, as systemd does.
//! The [`canary`](super::canary) rules out that it was sent only to Oarlock's processes.

use super::canary::SignalCanary;
use super::tree;
use crate::stop::{ENDING_SIGNALS, is_ignored};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, raise};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork, getpgrp, getpid, getppid};
use std::io::{Error, PipeReader, PipeWriter, Read, Write};

/// Name of the witness in lists of processes.
#[cfg(target_os = "linux")]
const PROCESS_NAME: &std::ffi::CStr = c"signal-witness";
/// Signals that every program understands as a request to stop. The first that is pending counts, and then any other.
const STOP_REQUESTS: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT];

/// The two processes after [`split`].
#[allow(clippy::large_enum_variant, reason = "a process has only one, for a moment")]
pub(super) enum ForkedRole {
    Witness(WitnessProcess),
    Keeper(SignalWitness),
}

/// Forks the keeper off this process, which becomes the witness. Call it before there is a second thread.
#[expect(unsafe_code, reason = "the standard library cannot fork")]
pub(super) fn split() -> Result<ForkedRole, Error> {
    let watched = ENDING_SIGNALS.iter().copied().filter(|signal| !is_ignored(*signal));
    let blocked: SigSet = watched.chain([Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU]).collect();
    let original_mask = blocked.thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let (reader, writer) = std::io::pipe()?;
    let process = getpid();

    // SAFETY: this process has only one thread, so the child may do anything.
    Ok(match unsafe { fork() }? {
        ForkResult::Parent { child } => {
            ForkedRole::Witness(WitnessProcess { keeper: child, handled: reader })
        }
        ForkResult::Child => ForkedRole::Keeper(SignalWitness {
            process,
            group: getpgrp(),
            original_mask,
            handled: writer,
            missed: SigSet::empty(),
            taken: SigSet::empty(),
        }),
    })
}

/// State of the witness itself.
pub(super) struct WitnessProcess {
    keeper: Pid,
    /// Numbers of the pending signals that the keeper has dealt with.
    handled: PipeReader,
}

impl WitnessProcess {
    /// Waits for the keeper, and ends as it did.
    pub(super) fn run(mut self) -> Result<u8, Error> {
        #[cfg(target_os = "linux")]
        nix::sys::prctl::set_name(PROCESS_NAME)?;

        let mut canary = SignalCanary::start();
        if let Some(canary) = &canary {
            canary.catch_up(tree::pending_signals(getpid()));
        }

        let mut number = [0];
        while self.handled.read(&mut number)? == 1 {
            let signal = Signal::try_from(i32::from(number[0]))?;
            // The keeper may name a signal twice, and the wait for one that is not pending would never end.
            if tree::pending_signals(getpid()).contains(signal) {
                SigSet::from(signal).wait()?;
            }
            canary = canary.and_then(|old| replace_canary(&old, signal));
        }
        drop(canary);

        if let WaitStatus::Exited(_, code) = waitpid(self.keeper, None)? {
            return Ok(u8::try_from(code).unwrap_or(1));
        }
        raise(Signal::SIGKILL)?;
        Ok(1)
    }
}

/// Starts a canary that has the pending signals of another one, except `handled`. A `cat` cannot be told to forget a signal.
fn replace_canary(old: &SignalCanary, handled: Signal) -> Option<SignalCanary> {
    // The new one starts first, so that no signal falls between the two.
    let new = SignalCanary::start()?;
    let mut pending = old.pending_signals();
    pending.remove(handled);
    new.catch_up(pending);
    Some(new)
}

/// A request to stop that others have sent to the command's process group.
#[derive(Clone, Copy, Debug)]
pub(super) struct WitnessedRequest {
    signal: Signal,
    /// The group that has got it; `None` if all processes have.
    group: Option<Pid>,
}

impl WitnessedRequest {
    /// Returns whether the signal was sent to a process.
    pub(super) fn was_sent_to(&self, process: &tree::ListedProcess) -> bool {
        self.group.is_none_or(|group| group == process.group)
    }

    /// Returns whether a process that goes on may have misunderstood the signal: for servers, SIGHUP means "reload".
    pub(super) fn is_ambiguous(&self) -> bool {
        !STOP_REQUESTS.contains(&self.signal)
    }

    /// Returns whether a process needs no SIGTERM. Shells make their background jobs ignore SIGINT, and `nohup` SIGHUP.
    pub(super) fn has_reached(&self, process: &tree::ListedProcess) -> bool {
        self.was_sent_to(process) && (self.signal == Signal::SIGTERM || !process.ignores(self.signal))
    }
}

/// The keeper's access to the witness. Without `/proc`, it never sees a signal.
pub(super) struct SignalWitness {
    process: Pid,
    /// Process group of the witness, in which the command starts.
    pub group: Pid,
    /// Blocked signals before the split. The command must start with these.
    pub original_mask: SigSet,
    handled: PipeWriter,
    /// Signals that may have been sent before the command existed.
    missed: SigSet,
    /// Signals that the group has got as requests to reload.
    taken: SigSet,
}

impl SignalWitness {
    /// Notes that the command has just started, and may lack the signals so far.
    pub(super) fn note_start(&mut self) {
        self.missed = tree::pending_signals(self.process);
    }

    /// Returns whether the group has got a signal that may have killed processes.
    pub(super) fn is_disturbed(&self) -> bool {
        let pending = tree::pending_signals(self.process);
        let mut deadly = ENDING_SIGNALS.iter().chain(&[Signal::SIGKILL]);
        deadly.any(|signal| pending.contains(*signal)) || getppid() != self.process
    }

    /// Returns the signals that the command's group has got, and that were not taken.
    fn signals_of_group(&self) -> SigSet {
        let witnessed = tree::pending_signals(self.process);
        // The search for the canary reads all processes, so the usual end of a job must not need it.
        if witnessed.iter().next().is_none() {
            return witnessed;
        }

        let keeper = getpid();
        let canaries = tree::children_of(self.process).into_iter().filter(|child| *child != keeper);
        let confirmations: Vec<SigSet> = canaries.map(tree::pending_signals).collect();
        if confirmations.is_empty() {
            // A signal for both helpers may have missed the command. A second request does less harm than none.
            let doubtful = tree::pending_signals(keeper);
            return witnessed.iter().filter(|signal| !doubtful.contains(*signal)).collect();
        }
        witnessed.iter().filter(|signal| confirmations.iter().any(|set| set.contains(*signal))).collect()
    }

    /// Returns whether the group has got a signal since the last [`take`](Self::take).
    pub(super) fn has_seen(&self, signal: Signal) -> bool {
        self.signals_of_group().contains(signal)
    }

    /// Like [`has_seen`](Self::has_seen), and makes the witness forget the signal.
    pub(super) fn take(&mut self, signal: Signal) -> bool {
        let is_seen = self.has_seen(signal);
        if is_seen {
            self.taken.add(signal);
        }
        if tree::pending_signals(self.process).contains(signal) {
            let _ = self.handled.write_all(&[signal as u8]);
            self.missed.remove(signal);
        }
        is_seen
    }

    /// Returns the request to stop that the command's group has got, if any. `fatal` is the signal of which the command has
    /// died: that one was no request to reload.
    pub(super) fn stop_request(&self, fatal: Option<Signal>) -> Option<WitnessedRequest> {
        let mut pending = self.signals_of_group();
        pending.extend(fatal.filter(|signal| self.taken.contains(*signal)));
        let is_seen = |signal: &Signal| pending.contains(*signal) && !self.missed.contains(*signal);
        let signal = STOP_REQUESTS.iter().chain(ENDING_SIGNALS).copied().find(is_seen)?;
        let is_for_all = tree::pending_signals(getpid()).contains(signal);
        Some(WitnessedRequest { signal, group: if is_for_all { None } else { Some(self.group) } })
    }
}
