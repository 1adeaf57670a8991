//! The keeper's decisions: when the job is told to stop, which of its processes still need a signal for that, and when it
//! is killed. Times are those of [`now`].

use super::job::{self, JobKiller, JobSessions};
use super::keeper::{KeeperLimits, KeeperOrder, KeeperReport, now};
use super::tree::{self, ListedProcess, ProcessTree};
use super::witness::{SignalWitness, WitnessedRequest};
use super::{SIGNAL_CODE_BASE, TIME_LIMIT_CODE, signal_of};
use crate::stop::{RELOAD_SIGNALS, SAME_REQUEST};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid};
use std::collections::BTreeSet;
use std::time::Duration;

/// Interval of checks of a job that is ending. Most ends are noticed at once, by SIGCHLD.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Limits of the pause between two searches for daemons. Within them, it is a quarter of the job's age.
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(250);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Pause for each process of the machine after a search that had to read them all: about 1,000 times the cost.
const SEARCH_PAUSE_PER_PROCESS: Duration = Duration::from_millis(10);

/// Result of a check of the job.
pub(super) enum ProcessCheck {
    /// The command and everything that it started have ended. Contains the command's exit code.
    Done(u8),
    /// Check again when something happens, or after this time.
    Again(Duration),
}

/// Progress of the request to stop. It only moves down this list.
enum StopPhase {
    Running,
    /// The request is delivered at this time. Until then, the signal that has caused it may still reach the job itself.
    Due {
        at: Duration,
        grace: Duration,
    },
    /// Others have sent the request to a part of the job, which may pass it on, or start new processes to clean up. So the
    /// remaining processes get SIGTERM only when their parent has ended, or at the latest at `until`.
    Witnessed {
        request: WitnessedRequest,
        until: Duration,
        grace: Duration,
    },
    /// Every process has got the request.
    Delivered,
}

/// State of the keeper while a job runs.
pub(super) struct HoldKeeper {
    /// Process id of the command itself.
    command: Pid,
    /// Process id of the program that has the hold; `None` once it is dead.
    wrapper: Option<Pid>,
    limits: KeeperLimits,
    witness: SignalWitness,
    sessions: JobSessions,
    started: Duration,
    next_search: Duration,
    /// Exit code of the command, once it has ended.
    code: Option<u8>,
    /// Time until which the processes that the command has left running may finish undisturbed.
    leftovers_until: Option<Duration>,
    phase: StopPhase,
    /// Processes that have got SIGTERM from this one, and those that they have started since.
    told: BTreeSet<Pid>,
    /// End of the grace of the process that was told last.
    grace_until: Option<Duration>,
    kill_at: Option<Duration>,
    /// True once a signal may have orphaned processes of the job, so that no new daemon can be recognized.
    is_disturbed: bool,
    /// True if the command was told to end because of its time limit.
    is_over_time: bool,
    /// True if processes that had outlived the command got a signal.
    has_cut_off: bool,
    killer: JobKiller,
}

impl HoldKeeper {
    pub(super) fn new(
        command: Pid,
        wrapper: Pid,
        limits: KeeperLimits,
        witness: SignalWitness,
        sessions: JobSessions,
    ) -> Self {
        let started = now();
        Self {
            command,
            wrapper: Some(wrapper),
            limits,
            witness,
            sessions,
            started,
            next_search: started + SEARCH_PAUSE_MIN,
            code: None,
            leftovers_until: None,
            phase: StopPhase::Running,
            told: BTreeSet::new(),
            grace_until: None,
            kill_at: None,
            is_disturbed: false,
            is_over_time: false,
            has_cut_off: false,
            killer: JobKiller::default(),
        }
    }

    pub(super) fn has_wrapper(&self) -> bool {
        self.wrapper.is_some()
    }

    /// Stops the job, because the program that has the hold is dead.
    pub(super) fn lose_wrapper(&mut self) {
        self.wrapper = None;
        self.request_stop(SAME_REQUEST, self.limits.grace);
    }

    pub(super) fn obey(&mut self, order: KeeperOrder) {
        match order {
            KeeperOrder::Valid(until) => self.limits.valid_until = until,
            KeeperOrder::Stop(grace) => self.request_stop(SAME_REQUEST, grace),
            KeeperOrder::Kill(at) => {
                self.kill_at = Some(self.kill_at.map_or(at, |before| before.min(at)));
                self.request_stop(Duration::ZERO, at.saturating_sub(now()));
            }
            KeeperOrder::Forward(signal) => self.forward(signal),
        }
    }

    pub(super) fn report(&self) -> KeeperReport {
        KeeperReport {
            is_cut_off: self.has_cut_off,
            has_seen_sigint: self.witness.has_seen(Signal::SIGINT),
            may_be_signalled: self.witness.is_disturbed(),
        }
    }

    fn witnessed_request(&self) -> Option<WitnessedRequest> {
        self.witness.stop_request(self.code.and_then(signal_of))
    }

    fn request_stop(&mut self, delay: Duration, grace: Duration) {
        if matches!(self.phase, StopPhase::Running) {
            self.phase = StopPhase::Due { at: now() + delay, grace };
        }
    }

    fn forward(&mut self, signal: Signal) {
        let is_sent_to_group = self.witness.take(signal);
        // A command that has ended needs no signal, and another process may have its id. Its result must not be lost.
        if self.code.is_some() {
            return;
        }
        if tree::survives(self.command, signal) {
            if !is_sent_to_group || getpgid(Some(self.command)) != Ok(self.witness.group) {
                let _ = kill(self.command, signal);
            }
        } else if let (StopPhase::Running, Some(wrapper)) = (&self.phase, self.wrapper) {
            self.is_disturbed |= is_sent_to_group;
            let _ = kill(wrapper, Signal::SIGTERM);
        }
    }

    pub(super) fn check(&mut self) -> ProcessCheck {
        let has_children = self.reap();
        if self.code.is_some() && !has_children {
            return self.done();
        }

        let now = now();
        let time_limit = self.started + self.limits.max_time;
        if now >= time_limit && matches!(self.phase, StopPhase::Running) {
            let max_time = humantime::format_duration(self.limits.max_time);
            eprintln!("the command has run for {max_time}, which is its --max-time; stopping it");
            self.is_over_time = true;
            self.request_stop(Duration::ZERO, self.limits.grace);
        }

        // The end of the hold wins over every grace: the next holder may start then.
        let deadline = self.limits.valid_until.min(self.kill_at.unwrap_or(Duration::MAX));
        match self.phase {
            _ if now >= deadline => self.check_ending_job(now, deadline),
            StopPhase::Running if self.code.is_none() => {
                self.search_daemons_if_due(now);
                ProcessCheck::Again(self.next_search.min(time_limit).min(deadline).saturating_sub(now))
            }
            StopPhase::Due { at, .. } if now < at => ProcessCheck::Again(at.min(deadline) - now),
            _ => self.check_ending_job(now, deadline),
        }
    }

    fn done(&self) -> ProcessCheck {
        ProcessCheck::Done(if self.is_over_time { TIME_LIMIT_CODE } else { self.code.unwrap_or(1) })
    }

    /// Looks for daemons while the job runs. After Ctrl-C it would be too late, and Linux does not report new orphans.
    fn search_daemons_if_due(&mut self, now: Duration) {
        if now < self.next_search {
            return;
        }
        let mut pause = ((now - self.started) / 4).clamp(SEARCH_PAUSE_MIN, SEARCH_PAUSE_MAX);
        if tree::has_adopted_orphans() {
            let scanned = u32::try_from(self.read_tree().scanned).unwrap_or(u32::MAX);
            pause = pause.max(SEARCH_PAUSE_PER_PROCESS * scanned);
        }
        self.next_search = now + pause;
    }

    /// Reads the tree, and finds its daemons unless a signal may have changed it.
    fn read_tree(&mut self) -> ProcessTree {
        let mut tree = ProcessTree::read();
        // The questions come after the reading: a signal is pending at the witness before it has killed anything, and a
        // command that was missing from the tree can be reaped.
        self.reap();
        if !self.is_disturbed && !self.witness.is_disturbed() {
            self.sessions.find_daemons(&tree, self.command);
        }

        // A command that `/proc` does not list must still get its signals.
        if self.code.is_none() && tree.branches.iter().all(|branch| branch[0].id != self.command) {
            tree.branches.push(vec![ListedProcess::unlisted_child(self.command)]);
        }
        tree
    }

    /// Checks a job whose command has ended, that must stop, or whose hold has ended at `deadline`.
    fn check_ending_job(&mut self, now: Duration, deadline: Duration) -> ProcessCheck {
        // A tree that was read while the command ended may lack the processes that it has started last.
        let had_ended = self.code.is_some();
        let tree = self.read_tree();
        let branches = self.sessions.branches_of_job(tree);
        if had_ended && branches.is_empty() {
            return self.done();
        }
        let processes: Vec<&ListedProcess> = branches.iter().flatten().collect();

        if matches!(self.phase, StopPhase::Running) && self.leftovers_until.is_some_and(|until| now >= until)
        {
            if self.witnessed_request().is_none() {
                eprintln!(
                    "warning: the command has ended; stopping the processes that it left running ({}), whose work may \
                     be incomplete. Let the command wait for them, or raise --grace",
                    job::names(&processes)
                );
            }
            self.request_stop(Duration::ZERO, self.limits.grace);
        }
        self.deliver_request(now, &branches);

        let kill_at = match (&self.phase, self.grace_until) {
            (StopPhase::Delivered, Some(until)) => until.min(deadline),
            _ => deadline,
        };
        if now >= kill_at {
            // Processes that survive keep the keeper, and so the hold.
            self.is_disturbed = true;
            self.has_cut_off |= self.code.is_some();
            return ProcessCheck::Again(self.killer.kill(&processes, now - kill_at));
        }
        // The command's end may have been reaped in this check, so that no SIGCHLD follows.
        let pause = if had_ended == self.code.is_some() { CHECK_INTERVAL } else { Duration::ZERO };
        ProcessCheck::Again(pause.min(kill_at - now))
    }

    /// Sends SIGTERM to the processes that need it now.
    fn deliver_request(&mut self, now: Duration, branches: &[Vec<ListedProcess>]) {
        let processes: Vec<&ListedProcess> = branches.iter().flatten().collect();
        if let StopPhase::Due { grace, .. } = self.phase {
            self.is_disturbed = true;
            self.has_cut_off |= self.code.is_some();
            self.grace_until = Some(now + grace);
            self.phase = if let Some(request) = self.witnessed_request() {
                job::wake(&processes);
                StopPhase::Witnessed { request, until: now + grace, grace }
            } else {
                job::terminate(&processes);
                StopPhase::Delivered
            };
        }
        let StopPhase::Witnessed { request, until, grace } = self.phase else { return };

        for process in &processes {
            if self.told.contains(&process.parent) {
                self.told.insert(process.id);
            }
        }
        let is_last_call = now >= until || self.kill_at.is_some();
        let is_aware = |process: &ListedProcess| {
            let is_in_doubt = now >= until && request.is_ambiguous();
            self.told.contains(&process.id) || (request.has_reached(process) && !is_in_doubt)
        };
        // A command that ignores the signal may have begun to do so in order to clean up.
        let has_caretaker =
            |root: &ListedProcess| is_aware(root) || (root.id == self.command && request.was_sent_to(root));
        let due = branches.iter().filter(|branch| is_last_call || !has_caretaker(&branch[0]));
        let unaware: Vec<&ListedProcess> = due.flatten().filter(|process| !is_aware(process)).collect();

        if !unaware.is_empty() {
            job::terminate(&unaware);
            self.told.extend(unaware.iter().map(|process| process.id));
            self.grace_until = Some(now + grace);
        }
        if is_last_call {
            self.phase = StopPhase::Delivered;
        }
    }

    /// Reaps children that have ended: orphans, and the command, whose exit code is remembered. Returns whether others
    /// remain.
    fn reap(&mut self) -> bool {
        loop {
            match waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)) {
                // A command that exits may rely on others to finish its work, as in `tee >(gzip >file)`.
                Ok(WaitStatus::Exited(process, code)) if process == self.command => {
                    self.code = Some(u8::try_from(code).unwrap_or(1));
                    self.leftovers_until = Some(now() + self.limits.grace);
                }
                // A command that a signal has killed has no such plan, and its successor waits.
                Ok(WaitStatus::Signaled(process, signal, _)) if process == self.command => {
                    self.code = Some(SIGNAL_CODE_BASE + signal as u8);
                    self.leftovers_until = Some(now() + SAME_REQUEST);
                    self.is_disturbed = true;
                }
                // Sent to the whole group, these signals kill leftovers without interrupting the run.
                Ok(WaitStatus::Signaled(_, signal, _)) => {
                    self.has_cut_off |= RELOAD_SIGNALS.contains(&signal)
                }
                Ok(WaitStatus::StillAlive) => return true,
                Ok(_) => {}
                Err(error) => return error != nix::errno::Errno::ECHILD,
            }
        }
    }
}
