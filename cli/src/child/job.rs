//! Decides which processes below the keeper belong to the job, and sends them signals.
//!
//! Each process belongs to it, except daemons: orphans that have a session of their own. But a signal that kills `su` or
//! `setsid -w` makes such an orphan of the job itself. So only the orphans that were found before any signal are daemons.

use super::tree::{ListedProcess, ProcessTree};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::time::Duration;

/// Programs that pass SIGTERM on to their child, which would get it twice. The first two also kill it 2 s later.
const SIGNAL_RELAYS: [&str; 4] = ["su", "runuser", "sudo", "timeout"];
/// Interval of checks after SIGKILL.
const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time after SIGKILL when the remaining processes are named, such as those that wait for a disk.
const KILL_TIME_MAX: Duration = Duration::from_secs(5);
/// Interval of checks once they are named.
const SURVIVOR_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The sessions that tell a job from its daemons.
pub(super) struct JobSessions {
    /// Session in which the command has started.
    own: Pid,
    daemons: BTreeSet<Pid>,
}

impl JobSessions {
    pub(super) fn new(own: Pid) -> Self {
        Self { own, daemons: BTreeSet::new() }
    }

    /// Finds the daemons in a tree that no signal has changed.
    pub(super) fn find_daemons(&mut self, tree: &ProcessTree, command: Pid) {
        let (attached, orphans): (Vec<_>, Vec<_>) =
            tree.branches.iter().partition(|branch| branch[0].id == command);
        let mut in_use = BTreeSet::from([self.own]);
        in_use.extend(attached.into_iter().flatten().map(|process| process.session));

        // An orphan that does not lead its session is a daemon that has forked twice, or was left behind under `su`.
        let is_detached =
            |orphan: &&ListedProcess| orphan.id == orphan.session || !orphan.has_streams_of_job();
        let candidates = orphans.into_iter().map(|branch| &branch[0]);
        let candidates = candidates.filter(|orphan| !in_use.contains(&orphan.session));
        self.daemons = candidates.filter(is_detached).map(|orphan| orphan.session).collect();
    }

    /// Returns the branches of a tree without the daemons.
    pub(super) fn branches_of_job(&self, tree: ProcessTree) -> Vec<Vec<ListedProcess>> {
        let mut branches = tree.branches;
        for branch in &mut branches {
            if self.daemons.contains(&branch[0].session) {
                branch.retain(|process| process.session == self.own);
            }
        }
        branches.retain(|branch| !branch.is_empty());
        branches
    }
}

/// Sends SIGTERM once to each process, and wakes those that are suspended, so that they get it.
pub(super) fn terminate(processes: &[&ListedProcess]) {
    // A relay ends with its child. It gets the signal only to pass it to a child of another user.
    let has_reachable_child = |relay: &ListedProcess| {
        processes.iter().any(|child| child.parent == relay.id && kill(child.id, None).is_ok())
    };
    let is_spared =
        |process: &ListedProcess| SIGNAL_RELAYS.contains(&&*process.name) && has_reachable_child(process);
    let receivers: Vec<_> = processes.iter().filter(|process| !is_spared(process)).collect();

    for process in receivers {
        let _ = kill(process.id, Signal::SIGTERM);
    }
    wake(processes);
}

/// Continues the processes that are suspended. Children come first, because `su` suspends itself again for its child.
pub(super) fn wake(processes: &[&ListedProcess]) {
    for process in processes.iter().rev() {
        let _ = kill(process.id, Signal::SIGCONT);
    }
}

/// Kills a job in rounds, and names once the processes that survive.
#[derive(Default)]
pub(super) struct JobKiller {
    has_named_survivors: bool,
}

impl JobKiller {
    /// Sends SIGKILL to each process, and returns the pause until the next round. `overdue` is the time since the first.
    pub(super) fn kill(&mut self, processes: &[&ListedProcess], overdue: Duration) -> Duration {
        let mut forbidden = Vec::new();
        for process in processes {
            if kill(process.id, Signal::SIGKILL) == Err(Errno::EPERM) {
                forbidden.push(*process);
            }
        }

        let survivors = if overdue >= KILL_TIME_MAX { processes } else { &forbidden };
        if !survivors.is_empty() && !self.has_named_survivors {
            self.has_named_survivors = true;
            eprintln!(
                "warning: cannot stop these processes of the command: {}. oarlock releases nothing until they have ended",
                names(survivors)
            );
        }
        if self.has_named_survivors { SURVIVOR_CHECK_INTERVAL } else { KILL_CHECK_INTERVAL }
    }
}

/// Lists processes for a message, with their ids and names.
pub(super) fn names(processes: &[&ListedProcess]) -> String {
    let name = |process: &&ListedProcess| {
        format!("{} {}", process.id, crate::output::escaped_line(process.name.as_bytes()))
    };
    processes.iter().map(name).collect::<Vec<_>>().join(", ")
}
