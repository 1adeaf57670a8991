//! The process tree below this process: everything that a command started, directly or indirectly.

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid, getsid};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};

/// A process, as `/proc/PID/stat` describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    parent: i32,
    session: i32,
    is_dead: bool,
}

/// Makes orphans below this process its children, so that they stay in the tree. Only Linux can do that.
pub(super) fn adopt_orphans() -> nix::Result<()> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_child_subreaper(true)?;
    Ok(())
}

/// Returns whether a process catches or ignores a signal. False if that cannot be found out.
pub(super) fn survives(process: Pid, signal: Signal) -> bool {
    let status = std::fs::read(format!("/proc/{process}/status")).unwrap_or_default();
    ["SigCgt:", "SigIgn:"].iter().any(|mask| is_in_mask(&String::from_utf8_lossy(&status), mask, signal))
}

fn is_in_mask(status: &str, name: &str, signal: Signal) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix(name));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask >> (signal as i32 - 1) & 1 == 1
}

/// Running processes below this one. Processes with a session of their own, such as daemons and children of
/// `setsid`, are left alone and not among them.
pub(super) fn running_descendants() -> Vec<Pid> {
    let all = all_processes();
    let mine = getsid(None).map_or(0, Pid::as_raw);
    descendants(&all, getpid().as_raw(), mine).into_iter().map(Pid::from_raw).collect()
}

/// Sends a signal to all processes below this one, and wakes those that are stopped, so that they get it.
pub(super) fn signal_descendants(signal: Signal) {
    for process in running_descendants() {
        // The process may have ended meanwhile, or belong to another user.
        let _ = kill(process, signal);
        let _ = kill(process, Signal::SIGCONT);
    }
}

fn all_processes() -> BTreeMap<i32, Process> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return listed_by_ps().unwrap_or_default() };
    let read = |entry: std::fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        // Names of processes are bytes, not always UTF-8.
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        Some((id, parse(&String::from_utf8_lossy(&stat))?))
    };
    entries.flatten().filter_map(read).collect()
}

/// Lists the processes on a system without `/proc`, such as macOS.
fn listed_by_ps() -> Option<BTreeMap<i32, Process>> {
    let mut ps = Command::new("ps");
    let ps =
        ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "stat="]).stdout(Stdio::piped()).spawn().ok()?;
    let listed = ps.wait_with_output().ok()?.stdout;

    // `ps` itself has no session any more, and so is left out.
    let read = |line: &str| {
        let mut fields = line.split_whitespace();
        let id = fields.next()?.parse().ok()?;
        let parent = fields.next()?.parse().ok()?;
        let is_dead = fields.next()?.starts_with('Z');
        let session = getsid(Some(Pid::from_raw(id))).ok()?.as_raw();
        Some((id, Process { parent, session, is_dead }))
    };
    Some(String::from_utf8_lossy(&listed).lines().filter_map(read).collect())
}

/// Parses `ID (NAME) STATE PARENT GROUP SESSION …`, where the name may contain spaces and brackets.
fn parse(stat: &str) -> Option<Process> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    let is_dead = matches!(fields.next()?, "Z" | "X");
    let parent = fields.next()?.parse().ok()?;
    let session = fields.nth(1)?.parse().ok()?;
    Some(Process { parent, session, is_dead })
}

fn descendants(all: &BTreeMap<i32, Process>, top: i32, session: i32) -> Vec<i32> {
    let mut found = vec![top];
    let mut looked = 0;
    while let Some(parent) = found.get(looked).copied() {
        looked += 1;
        found.extend(all.iter().filter(|(_, process)| process.parent == parent).map(|(id, _)| *id));
    }
    let runs = |id: &i32| all.get(id).is_some_and(|one| !one.is_dead && one.session == session);
    found.into_iter().skip(1).filter(runs).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_is_known_by_its_bit() {
        let status = "Name:\tx\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000000002\n";
        assert!(
            is_in_mask(status, "SigIgn:", Signal::SIGHUP) && is_in_mask(status, "SigCgt:", Signal::SIGINT)
        );
        assert!(!is_in_mask(status, "SigIgn:", Signal::SIGINT) && !is_in_mask("", "SigIgn:", Signal::SIGHUP));
    }

    #[test]
    fn ps_describes_a_process_as_proc_does() {
        let own = getpid().as_raw();
        assert_eq!(listed_by_ps().expect("there is a ps")[&own], all_processes()[&own]);
    }

    #[test]
    fn a_name_may_hold_anything() {
        let process = parse("7 (a) R (b) S 3 7 2 0 -1").expect("well-formed");
        assert_eq!(process, Process { parent: 3, session: 2, is_dead: false });
        assert!(parse("8 (x) Z 7 7 2 0").expect("well-formed").is_dead);
    }

    #[test]
    fn grandchildren_are_found_and_what_is_dead_or_on_its_own_is_not() {
        let process = |parent, session, is_dead| Process { parent, session, is_dead };
        let all = BTreeMap::from([
            (1, process(0, 1, false)),
            (5, process(1, 1, false)),
            (6, process(5, 1, false)),
            (3, process(6, 1, false)),
            (8, process(5, 8, false)),
            (9, process(5, 1, true)),
            (10, process(1, 1, false)),
        ]);
        assert_eq!(descendants(&all, 5, 1), [6, 3]);
    }
}
