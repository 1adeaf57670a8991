//! Faults of a disk, which can be changed at any time, and their effect on requests.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Interval at which a waiting request checks that its process is still alive.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Syncs that fail with an I/O error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncError {
    /// Syncs always succeed.
    #[default]
    Never,
    /// The next sync fails. As on Linux, its pages are lost for later syncs: they succeed without making these pages
    /// durable.
    Once,
    /// Syncs always fail.
    Always,
}

/// Requests that hang until the fault ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stall {
    /// Requests never hang.
    #[default]
    Nothing,
    /// Syncs hang. Reads and writes still reach the page cache, as with a busy disk.
    Syncs,
    /// Requests that reach the disk hang, whatever they do.
    Everything,
}

/// Faults of a disk. By default, there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Faults {
    /// Syncs that fail.
    pub sync_error: SyncError,
    /// Fraction of reads that fail, from 0 to 1. The kernel does not repeat reads of cached data.
    pub read_errors: f64,
    /// Fraction of writes that fail, from 0 to 1.
    pub write_errors: f64,
    /// True if the disk is full: files can neither be created nor grow. Removing files does not help.
    pub full: bool,
    /// Additional duration of each sync.
    pub sync_delay: Duration,
    /// Requests that hang.
    pub stall: Stall,
    /// True if syncs are acknowledged without being done. No store can keep its promises on such a disk; the fault
    /// proves that the checks notice lost data.
    pub lying: bool,
}

/// Number of requests, and of effects that the faults had on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Syncs of files and directories.
    pub syncs: u64,
    /// Syncs that failed.
    pub failed_syncs: u64,
    /// Syncs that were acknowledged without being done.
    pub ignored_syncs: u64,
    /// Requests that had to wait.
    pub held: u64,
    /// Reads that failed.
    pub read_errors: u64,
    /// Writes that failed.
    pub write_errors: u64,
    /// Requests that failed because the disk was full.
    pub no_room: u64,
    /// Bytes lost in power cuts.
    pub lost_bytes: u64,
    /// Changes of names lost in power cuts.
    pub lost_names: u64,
    /// Pieces of unsynced writes that survived a power cut.
    pub kept_pieces: u64,
}

/// Access that a request needs. It decides which faults affect the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskAccess {
    /// Reads the contents of a file.
    Read,
    /// Changes contents within a file.
    Write,
    /// Uses more space: a new file or directory, or a longer file.
    Room,
    /// Changes names or attributes.
    Change,
}

/// Result of a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncOutcome {
    Done,
    Failed,
    Ignored,
    /// The process was killed while it waited, so nobody receives the response.
    Abandoned,
}

/// Error with which a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskError {
    Io,
    NoRoom,
}

/// Delays requests or makes them fail, according to the current faults.
#[derive(Debug)]
pub(super) struct Injector {
    faults: Mutex<Faults>,
    changed: Condvar,
    chance: Mutex<StdRng>,
    pub(super) counters: Counters,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    syncs: AtomicU64,
    failed_syncs: AtomicU64,
    ignored_syncs: AtomicU64,
    held: AtomicU64,
    read_errors: AtomicU64,
    write_errors: AtomicU64,
    no_room: AtomicU64,
    pub(super) lost_bytes: AtomicU64,
    pub(super) lost_names: AtomicU64,
    pub(super) kept_pieces: AtomicU64,
}

impl Injector {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            faults: Mutex::default(),
            changed: Condvar::new(),
            chance: Mutex::new(StdRng::seed_from_u64(seed)),
            counters: Counters::default(),
        }
    }

    pub(super) fn faults(&self) -> Faults {
        *self.lock()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    pub(super) fn counts(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.counters;
        Counts {
            syncs: read(&counters.syncs),
            failed_syncs: read(&counters.failed_syncs),
            ignored_syncs: read(&counters.ignored_syncs),
            held: read(&counters.held),
            read_errors: read(&counters.read_errors),
            write_errors: read(&counters.write_errors),
            no_room: read(&counters.no_room),
            lost_bytes: read(&counters.lost_bytes),
            lost_names: read(&counters.lost_names),
            kept_pieces: read(&counters.kept_pieces),
        }
    }

    /// Waits for as long as the faults delay a request of this thread. Returns an error if the request must fail.
    pub(super) fn admit(&self, thread: u32, access: DiskAccess) -> Result<(), DiskError> {
        let is_alive = self.wait(thread, |faults, _| faults.stall == Stall::Everything);
        let faults = self.faults();
        let counters = &self.counters;
        if !is_alive {
            return Err(DiskError::Io);
        }
        let (refused, counter) = match access {
            DiskAccess::Room if faults.full => (DiskError::NoRoom, &counters.no_room),
            DiskAccess::Read if self.happens(faults.read_errors) => (DiskError::Io, &counters.read_errors),
            DiskAccess::Write | DiskAccess::Room if self.happens(faults.write_errors) => {
                (DiskError::Io, &counters.write_errors)
            }
            DiskAccess::Read | DiskAccess::Write | DiskAccess::Room | DiskAccess::Change => return Ok(()),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        Err(refused)
    }

    /// Waits for as long as the faults delay a sync of this thread, and returns its result.
    pub(super) fn admit_sync(&self, thread: u32) -> SyncOutcome {
        self.counters.syncs.fetch_add(1, Ordering::Relaxed);
        let began = Instant::now();
        let holds =
            |faults: &Faults, now: Instant| faults.stall != Stall::Nothing || now < began + faults.sync_delay;
        if !self.wait(thread, holds) {
            return SyncOutcome::Abandoned;
        }
        let mut faults = self.lock();
        let fails = faults.sync_error != SyncError::Never;
        if faults.sync_error == SyncError::Once {
            faults.sync_error = SyncError::Never;
        }
        let (ended, counter) = match (fails, faults.lying) {
            (true, _) => (SyncOutcome::Failed, &self.counters.failed_syncs),
            (false, true) => (SyncOutcome::Ignored, &self.counters.ignored_syncs),
            (false, false) => return SyncOutcome::Done,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        ended
    }

    /// Waits while `holds` is true. Returns false if the thread was killed meanwhile: a killed process remains until
    /// its request is answered, so the response must not wait for the end of the fault.
    fn wait(&self, thread: u32, holds: impl Fn(&Faults, Instant) -> bool) -> bool {
        let mut faults = self.lock();
        if !holds(&faults, Instant::now()) {
            return true;
        }
        self.counters.held.fetch_add(1, Ordering::Relaxed);
        while holds(&faults, Instant::now()) {
            if is_killed(thread) {
                return false;
            }
            let interval = LOOK_INTERVAL.min(faults.sync_delay.max(Duration::from_millis(1)));
            let interval = if faults.stall == Stall::Nothing { interval } else { LOOK_INTERVAL };
            let waited = self.changed.wait_timeout(faults, interval);
            faults = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }

    fn happens(&self, probability: f64) -> bool {
        let mut chance = self.chance.lock().unwrap_or_else(PoisonError::into_inner);
        probability > 0.0 && chance.random_bool(probability.min(1.0))
    }

    /// Locks the faults. A panic in another thread cannot leave them half changed.
    fn lock(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether this thread is gone or has a pending SIGKILL. The id is 0 if this process cannot see the thread.
fn is_killed(thread: u32) -> bool {
    const SIGKILL_BIT: u64 = 1 << 8;
    if thread == 0 {
        return false;
    }
    let Ok(status) = std::fs::read_to_string(format!("/proc/{thread}/status")) else { return true };
    let pending = status.lines().find_map(|line| line.strip_prefix("SigPnd:"));
    pending.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok()).is_some_and(|set| set & SIGKILL_BIT != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_fails_once_or_always() {
        let injector = Injector::new(0);
        injector.update(|faults| faults.sync_error = SyncError::Once);
        assert_eq!(
            [injector.admit_sync(0), injector.admit_sync(0)],
            [SyncOutcome::Failed, SyncOutcome::Done]
        );
        injector.update(|faults| faults.sync_error = SyncError::Always);
        assert_eq!(
            [injector.admit_sync(0), injector.admit_sync(0)],
            [SyncOutcome::Failed, SyncOutcome::Failed]
        );
        injector.update(|faults| *faults = Faults { lying: true, ..Faults::default() });
        assert_eq!(injector.admit_sync(0), SyncOutcome::Ignored);
        let counts = injector.counts();
        assert_eq!((counts.syncs, counts.failed_syncs, counts.ignored_syncs), (5, 3, 1));
    }

    #[test]
    fn a_full_disk_refuses_room_alone() {
        let injector = Injector::new(0);
        injector.update(|faults| faults.full = true);
        assert_eq!(injector.admit(0, DiskAccess::Room), Err(DiskError::NoRoom));
        assert!(
            [DiskAccess::Read, DiskAccess::Write, DiskAccess::Change]
                .iter()
                .all(|access| injector.admit(0, *access).is_ok())
        );
        assert_eq!(injector.counts().no_room, 1);
    }

    #[test]
    fn a_part_of_reads_fails() {
        let injector = Injector::new(5);
        injector.update(|faults| faults.read_errors = 0.5);
        let failed = (0..200).filter(|_| injector.admit(0, DiskAccess::Read) == Err(DiskError::Io)).count();
        assert!((60..140).contains(&failed), "{failed}");
        assert!((0..200).all(|_| injector.admit(0, DiskAccess::Write).is_ok()));
    }

    #[test]
    fn a_slow_sync_takes_its_time() {
        let injector = Injector::new(0);
        injector.update(|faults| faults.sync_delay = Duration::from_millis(50));
        let began = Instant::now();
        assert_eq!(injector.admit_sync(0), SyncOutcome::Done);
        assert!(began.elapsed() >= Duration::from_millis(50));
        assert_eq!(injector.counts().held, 1);
    }

    #[test]
    fn a_stalled_sync_goes_on_when_released() {
        let injector = std::sync::Arc::new(Injector::new(0));
        injector.update(|faults| faults.stall = Stall::Syncs);
        let waiting = injector.clone();
        let sync = std::thread::spawn(move || waiting.admit_sync(0));
        oarlock_wait::eventually_blocking("the sync is held", || injector.counts().held == 1);
        // A stall must outlast the intervals at which the request looks up.
        std::thread::sleep(LOOK_INTERVAL * 3);
        assert!(!sync.is_finished());
        assert!(injector.admit(0, DiskAccess::Write).is_ok());
        injector.update(|faults| faults.stall = Stall::Nothing);
        assert_eq!(sync.join().unwrap(), SyncOutcome::Done);
    }

    #[test]
    fn a_dead_process_does_not_wait() {
        let injector = Injector::new(0);
        injector.update(|faults| faults.stall = Stall::Syncs);
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        child.wait().unwrap();
        assert_eq!(injector.admit_sync(pid), SyncOutcome::Abandoned);
    }
}
