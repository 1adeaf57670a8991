//! The process tree below this process: everything that a command started, directly or indirectly.

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, getpgid, getpid, getsid};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

/// Unit of the times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// Size of the buffer for the fields of `/proc/PID/stat` that matter here.
const STAT_BYTES_MAX: usize = 1024;

/// A running process, as `/proc/PID/stat` describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListedProcess {
    pub id: Pid,
    pub name: String,
    pub parent: Pid,
    pub group: Pid,
    pub session: Pid,
    /// Time of its start, by [`since_boot`]; `None` without `/proc`.
    pub started: Option<Duration>,
    /// Ignored signals, one bit for each.
    ignored: u64,
}

impl ListedProcess {
    /// Describes a child of this process that `/proc` does not list.
    pub(super) fn unlisted_child(id: Pid) -> Self {
        Self {
            id,
            name: "command".to_owned(),
            parent: getpid(),
            group: getpgid(Some(id)).unwrap_or(id),
            session: getsid(Some(id)).unwrap_or(id),
            started: None,
            ignored: 0,
        }
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        has_bit(self.ignored, signal)
    }

    /// Returns whether the process reads from a pipe, or writes to the standard error of this one. Daemons do neither.
    pub(super) fn has_streams_of_job(&self) -> bool {
        let stream =
            |process: Pid, number: u8| std::fs::metadata(format!("/proc/{process}/fd/{number}")).ok();
        let identity = |file: std::fs::Metadata| (file.dev(), file.ino());
        let errors = stream(self.id, 2).map(identity);
        let null = std::fs::metadata("/dev/null").ok().map(identity);
        stream(self.id, 0).is_some_and(|input| input.file_type().is_fifo())
            || (errors.is_some() && errors != null && errors == stream(getpid(), 2).map(identity))
    }
}

/// The processes below this one, at one moment.
pub(super) struct ProcessTree {
    /// A list for each child of this process: the child and its descendants, parents before their children.
    pub branches: Vec<Vec<ListedProcess>>,
    /// Number of all processes of this machine, on which the cost of reading the tree depends.
    pub scanned: usize,
}

impl ProcessTree {
    pub(super) fn read() -> Self {
        Self::below(getpid(), all_processes())
    }

    fn below(top: Pid, all: Vec<ListedProcess>) -> Self {
        let scanned = all.len();
        let mut children = BTreeMap::<Pid, Vec<ListedProcess>>::new();
        for process in all {
            children.entry(process.parent).or_default().push(process);
        }

        let mut branches = Vec::new();
        for child in children.remove(&top).unwrap_or_default() {
            let mut branch = vec![child];
            let mut visited = 0;
            while let Some(parent) = branch.get(visited).map(|process| process.id) {
                branch.extend(children.remove(&parent).unwrap_or_default());
                visited += 1;
            }
            branches.push(branch);
        }
        Self { branches, scanned }
    }
}

/// Returns the children of any process.
pub(super) fn children_of(parent: Pid) -> Vec<Pid> {
    all_processes().iter().filter(|process| process.parent == parent).map(|process| process.id).collect()
}

/// Returns whether `/proc` belongs to another PID namespace, so that its ids mean other processes here.
pub(super) fn is_proc_foreign() -> bool {
    static IS_FOREIGN: LazyLock<bool> = LazyLock::new(|| {
        std::fs::read_link("/proc/self").is_ok_and(|own| own.as_os_str() != getpid().to_string().as_str())
    });
    *IS_FOREIGN
}

/// Makes orphans below this process its children, so that they stay in the tree. Only Linux can do that.
pub(super) fn adopt_orphans() -> nix::Result<()> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_child_subreaper(true)?;
    Ok(())
}

/// Returns whether the main thread, which calls this, has children. Linux gives it all orphans, but not the processes
/// that other threads have started. Reading the tree would cost three system calls for each process of the machine.
pub(super) fn has_adopted_orphans() -> bool {
    #[cfg(target_os = "linux")]
    {
        use nix::sys::wait::{Id, WaitPidFlag as Flag, waitid};
        waitid(Id::All, Flag::WEXITED | Flag::WNOHANG | Flag::WNOWAIT | Flag::__WNOTHREAD).is_ok()
    }
    #[cfg(not(target_os = "linux"))]
    false
}

/// Returns the current time in the terms of [`ListedProcess::started`], rounded down.
pub(super) fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).map(Duration::from);
    #[cfg(not(target_os = "linux"))]
    let now = nix::Result::Ok(Duration::ZERO);
    now.unwrap_or_default().saturating_sub(CLOCK_TICK)
}

/// Returns whether a process catches or ignores a signal. False if that cannot be found out.
pub(super) fn survives(process: Pid, signal: Signal) -> bool {
    signals_in(&status(process), ["SigCgt:", "SigIgn:"]).contains(signal)
}

/// Returns the signals that a process has got and not yet taken. Empty if that cannot be found out.
pub(super) fn pending_signals(process: Pid) -> SigSet {
    signals_in(&status(process), ["ShdPnd:", "SigPnd:"])
}

/// Returns whether [`pending_signals`] works on this system.
pub(super) fn shows_signals() -> bool {
    status(getpid()).contains("ShdPnd:")
}

fn status(process: Pid) -> String {
    if is_proc_foreign() {
        return String::new();
    }
    // Names of processes are bytes, not always UTF-8.
    let mut status = Vec::with_capacity(4096);
    let _ = File::open(format!("/proc/{process}/status")).and_then(|mut file| file.read_to_end(&mut status));
    String::from_utf8_lossy(&status).into_owned()
}

/// Returns the signals in two masks of `/proc/PID/status`.
fn signals_in(status: &str, names: [&str; 2]) -> SigSet {
    let masks = status.lines().filter_map(|line| names.iter().find_map(|name| line.strip_prefix(name)));
    let mask =
        masks.filter_map(|mask| u64::from_str_radix(mask.trim(), 16).ok()).fold(0, |all, one| all | one);
    Signal::iterator().filter(|signal| has_bit(mask, *signal)).collect()
}

fn has_bit(mask: u64, signal: Signal) -> bool {
    mask >> (signal as i32 - 1) & 1 == 1
}

fn all_processes() -> Vec<ListedProcess> {
    if is_proc_foreign() {
        return Vec::new();
    }
    let Ok(entries) = std::fs::read_dir("/proc") else { return listed_by_ps().unwrap_or_default() };
    let read = |entry: std::fs::DirEntry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        let mut stat = [0; STAT_BYTES_MAX];
        let length = File::open(entry.path().join("stat")).ok()?.read(&mut stat).ok()?;
        parse(id, &String::from_utf8_lossy(&stat[..length]))
    };
    entries.flatten().filter_map(read).collect()
}

/// Lists the processes on a system without `/proc`, such as macOS.
fn listed_by_ps() -> Option<Vec<ListedProcess>> {
    let mut ps = Command::new("ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "ucomm="]).stdout(Stdio::piped());
    let listed = ps.spawn().ok()?.wait_with_output().ok()?.stdout;

    // `ps` itself has no session any more, and so is left out.
    let read = |line: &str| {
        let mut fields = line.split_whitespace();
        let id = Pid::from_raw(fields.next()?.parse().ok()?);
        let parent = Pid::from_raw(fields.next()?.parse().ok()?);
        if fields.next()?.starts_with('Z') {
            return None;
        }
        let name = fields.next()?.to_owned();
        let group = getpgid(Some(id)).ok()?;
        let session = getsid(Some(id)).ok()?;
        Some(ListedProcess { id, name, parent, group, session, started: None, ignored: 0 })
    };
    Some(String::from_utf8_lossy(&listed).lines().filter_map(read).collect())
}

/// Parses `ID (NAME) STATE PARENT GROUP SESSION …`, where the name may contain spaces and brackets. `None` for a
/// process that has ended.
fn parse(id: Pid, stat: &str) -> Option<ListedProcess> {
    let (start, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split(' ').collect();
    // The numbers are those of proc(5).
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let process = |number: usize| Some(Pid::from_raw(i32::try_from(field(number)?).ok()?));

    // A process whose main thread has ended looks dead while its other threads work.
    if matches!(fields[0], "Z" | "X") && field(20)? <= 1 {
        return None;
    }
    Some(ListedProcess {
        id,
        name: start.split_once('(')?.1.to_owned(),
        parent: process(4)?,
        group: process(5)?,
        session: process(6)?,
        started: Some(Duration::from_millis(field(22)? * CLOCK_TICK.as_millis() as u64)),
        ignored: field(33)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(id: i32, parent: i32, state: &str) -> Option<ListedProcess> {
        let zeros = "0 ".repeat(13);
        let stat = format!("{id} (a) R (b) {state} {parent} 7 2 {zeros}1 0 150 0 0 0 0 0 0 0 0 0 0 2 0");
        parse(Pid::from_raw(id), &stat)
    }

    #[test]
    fn a_signal_is_known_by_its_bit() {
        let status =
            "Name:\tx\nSigBlk:\t0000000000000004\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000000002\n";
        let signals = signals_in(status, ["SigIgn:", "SigCgt:"]);
        assert_eq!(Vec::from_iter(signals.iter()), [Signal::SIGHUP, Signal::SIGINT, Signal::SIGPIPE]);
    }

    #[test]
    fn ps_describes_a_process_as_proc_does() {
        let own = |all: Vec<ListedProcess>| all.into_iter().find(|one| one.id == getpid()).expect("it runs");
        let expected = ListedProcess { started: None, ignored: 0, ..own(all_processes()) };
        assert_eq!(own(listed_by_ps().expect("there is a ps")), expected);
    }

    #[test]
    fn a_name_may_hold_anything() {
        let parsed = process(9, 3, "S").expect("well-formed");
        assert_eq!((&*parsed.name, parsed.parent.as_raw(), parsed.session.as_raw()), ("a) R (b", 3, 2));
        assert_eq!(parsed.started, Some(Duration::from_millis(1500)));
        assert!(parsed.ignores(Signal::SIGINT) && !parsed.ignores(Signal::SIGHUP));
        assert_eq!(process(9, 3, "Z"), None);
    }

    #[test]
    fn each_child_has_its_descendants_behind_it() {
        let all = [(1, 0), (3, 6), (5, 1), (6, 5), (8, 5), (10, 1)];
        let all = all.into_iter().filter_map(|(id, parent)| process(id, parent, "S")).collect();
        let ids = |branch: &Vec<ListedProcess>| Vec::from_iter(branch.iter().map(|one| one.id.as_raw()));
        let tree = ProcessTree::below(Pid::from_raw(5), all);
        assert_eq!(Vec::from_iter(tree.branches.iter().map(ids)), [vec![6, 3], vec![8]]);
    }
}
