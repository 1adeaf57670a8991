//! Makes the processes of a node see a wrong time.
//!
//! libfaketime is preloaded into the program and answers its requests for the time. The library reads a file each time,
//! so that the wall clock can jump while the program runs.
//!
//! | clock | the program sees | promises must hold |
//! | --- | --- | --- |
//! | [`Clock::wall`] | a wall clock that jumps by any amount; its monotonic clock is right | yes: a store must not rely
//!   on wall clocks |
//! | [`Clock::skewed`] | wall clock and monotonic clock run faster or slower at a constant rate | up to [`DRIFT_MAX`] |
//!
//! # Limits
//!
//! - Programs written in Go ask the kernel without the C library, so etcd always sees the right time.
//! - Rust's own waits pass a deadline to the kernel, which libfaketime does not see. Under a skewed clock,
//!   such a wait is wrong by the whole skew since the start of the process: 60 ms after a minute at 0.1 %.
//!   Restart the process now and then.
//! - The skew of a process never changes, because a monotonic clock must not jump.

use crate::net::MissingRequirement;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// Maximum error of a clock's rate under which promises about time must hold, as a fraction of 1.
pub const DRIFT_MAX: f64 = 0.001;

const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// The clock of a node. All clones control the same clock.
#[derive(Clone, Debug, PartialEq)]
pub struct Clock {
    library: PathBuf,
    file: PathBuf,
    /// Rate of both clocks; `None` if only the wall clock is wrong.
    rate: Option<f64>,
}

impl Clock {
    /// Creates a wall clock that is right until it is set. Its state is kept in `file`.
    ///
    /// # Errors
    /// If libfaketime is missing, or the file cannot be written.
    pub fn wall(file: &Path) -> io::Result<Self> {
        Self::new(file, None)
    }

    /// Creates a clock that runs at a constant rate: 1.001 gains a millisecond each second. It cannot be set.
    ///
    /// # Errors
    /// As for [`wall`](Self::wall).
    pub fn skewed(file: &Path, rate: f64) -> io::Result<Self> {
        Self::new(file, Some(rate))
    }

    fn new(file: &Path, rate: Option<f64>) -> io::Result<Self> {
        let library = library().map_err(io::Error::other)?;
        let clock = Self { library, file: std::path::absolute(file)?, rate };
        clock.write(0)?;
        Ok(clock)
    }

    /// Returns whether the promises about time must hold under this clock.
    pub fn is_within_promise(&self) -> bool {
        // Allow for rounding errors.
        self.rate.is_none_or(|rate| (rate - 1.0).abs() <= DRIFT_MAX + 1e-9)
    }

    /// Returns whether the clock can be set. A skewed clock cannot, because its monotonic part would jump, too.
    pub fn can_jump(&self) -> bool {
        self.rate.is_none()
    }

    /// Makes a process that is not started yet see this clock.
    pub fn give(&self, command: &mut Command) {
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.file)
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", if self.rate.is_none() { "1" } else { "0" })
            .env("NO_FAKE_STAT", "1"); // file times stay correct
    }

    /// Returns whether a process has loaded the library that replaces its clock. The loader skips a library that it
    /// cannot use, and a statically linked program loads none.
    pub fn is_read_by(&self, process: u32) -> bool {
        let library = fs::canonicalize(&self.library).unwrap_or_else(|_| self.library.clone());
        let maps = fs::read_to_string(format!("/proc/{process}/maps")).unwrap_or_default();
        maps.contains(&*library.to_string_lossy())
    }

    /// Removes the shared memory that libfaketime has under a process id. The memory remains if the process was killed,
    /// or has executed another program.
    pub fn forget(process: u32) {
        for name in ["faketime_shm", "sem.faketime_sem"] {
            // An error means that the process has removed it.
            let _ = fs::remove_file(format!("/dev/shm/{name}_{process}"));
        }
    }

    /// Sets the wall clock to this number of milliseconds after the correct time, or before it if negative.
    ///
    /// # Errors
    /// If the file cannot be written.
    ///
    /// # Panics
    /// If the clock cannot [jump](Self::can_jump).
    pub fn set_offset(&self, milliseconds: i64) -> io::Result<()> {
        assert!(self.can_jump(), "a skewed clock cannot jump");
        self.write(milliseconds)
    }

    /// Sets the wall clock to the correct time.
    ///
    /// # Errors
    /// As for [`set_offset`](Self::set_offset).
    pub fn clear(&self) -> io::Result<()> {
        self.set_offset(0)
    }

    /// Makes the wall clock jump between the right time and this offset, twice in each period, until the returned value
    /// is dropped.
    ///
    /// # Errors
    /// If no thread can be started, or as for [`set_offset`](Self::set_offset).
    pub fn strobe(&self, milliseconds: i64, period: Duration) -> io::Result<Strobe> {
        self.set_offset(milliseconds)?;
        let (stop, stopped) = sync_channel::<()>(0);
        let clock = self.clone();
        let thread = std::thread::Builder::new().name("strobe".into()).spawn(move || {
            let mut jumps = 1;
            while stopped.recv_timeout(period / 2) == Err(RecvTimeoutError::Timeout) {
                clock.set_offset(if jumps % 2 == 0 { milliseconds } else { 0 })?;
                jumps += 1;
            }
            clock.clear()?;
            Ok(jumps)
        })?;
        Ok(Strobe { stop: Some(stop), thread: Some(thread) })
    }

    fn write(&self, milliseconds: i64) -> io::Result<()> {
        let sign = if milliseconds < 0 { '-' } else { '+' };
        let (seconds, rest) = (milliseconds.unsigned_abs() / 1000, milliseconds.unsigned_abs() % 1000);
        let rate = self.rate.map_or_else(String::new, |rate| format!(" x{rate:.6}"));
        // Rename the file in one step, so that no reader finds half a line.
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{sign}{seconds}.{rest:03}{rate}\n"))?;
        fs::rename(&new, &self.file)
    }
}

/// A clock that jumps back and forth. Dropping this value sets the clock to the correct time.
#[derive(Debug)]
pub struct Strobe {
    stop: Option<SyncSender<()>>,
    thread: Option<JoinHandle<io::Result<u64>>>,
}

impl Strobe {
    /// Ends the jumps and returns their number.
    ///
    /// # Errors
    /// If the clock's file could not be written at some time.
    pub fn stop(mut self) -> io::Result<u64> {
        self.end()
    }

    fn end(&mut self) -> io::Result<u64> {
        self.stop = None;
        let ended = self.thread.take().map(JoinHandle::join);
        ended
            .map_or(Ok(0), |ended| ended.unwrap_or_else(|_| Err(io::Error::other("the strobe has panicked"))))
    }
}

impl Drop for Strobe {
    fn drop(&mut self) {
        // An error is only reported by `stop`.
        let _ = self.end();
    }
}

/// Checks whether this machine can change the clocks of processes. Changes nothing.
///
/// # Errors
/// A sentence that says what is missing.
pub fn probe() -> Result<(), MissingRequirement> {
    library().map(drop)
}

/// Returns the library's path, which depends on the distribution and the architecture.
fn library() -> Result<PathBuf, MissingRequirement> {
    let mut dirs =
        vec![PathBuf::from("/usr/lib"), PathBuf::from("/usr/lib64"), PathBuf::from("/usr/local/lib")];
    if let Ok(entries) = fs::read_dir("/usr/lib") {
        dirs.extend(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()));
    }
    dirs.iter().map(|dir| dir.join(LIBRARY)).find(|path| path.exists()).ok_or_else(|| {
        MissingRequirement(
            "libfaketime is missing, so the clocks of single nodes cannot jump or drift: \
             `apt-get install libfaketime`"
                .into(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_wait::{NEVER, PATIENCE, eventually_blocking};
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    fn is_lacking() -> bool {
        let lacking = probe().err();
        if let Some(lacking) = &lacking {
            oarlock_skip::skip("libfaketime", lacking);
        }
        lacking.is_some()
    }

    /// Returns whether a new process sees a clock that is `offset` milliseconds ahead of the correct time.
    fn is_ahead_by(clock: &Clock, offset: i64) -> bool {
        let now =
            || i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
        let mut command = Command::new("date");
        clock.give(&mut command);
        let before = now();
        let output = command.arg("+%s%3N").output().unwrap();
        let shown: i64 = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
        (before - 1_000..=now() + 1_000).contains(&(shown - offset))
    }

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_wall_clock_jumps_both_ways() {
        if is_lacking() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::wall(&dir.path().join("clock")).unwrap();
        for offset in [0, 3_600_000, -86_400_500, 0] {
            clock.set_offset(offset).unwrap();
            assert!(is_ahead_by(&clock, offset), "{offset}");
        }
    }

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_running_process_sees_the_jump() {
        if is_lacking() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::wall(&dir.path().join("clock")).unwrap();
        let mut command = Command::new("sh");
        clock.give(&mut command);
        // A single process must read the time twice, which two runs of `date` would not test.
        let program = "import time,sys\na=time.time();m=time.monotonic()\nprint('ready',flush=True)\n\
                       sys.stdin.readline()\nprint(int(time.time()-a),int(time.monotonic()-m))";
        let mut child = command
            .args(["-c", &format!("exec python3 -c \"{program}\"")])
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let mut ready = [0; 6];
        let mut out = child.stdout.take().unwrap();
        if io::Read::read_exact(&mut out, &mut ready).is_err() {
            oarlock_skip::skip("python3", "no process looks at its clock twice");
            child.wait().unwrap();
            return;
        }
        assert!(clock.is_read_by(child.id()) && !clock.is_read_by(std::process::id()));
        clock.set_offset(7_200_000).unwrap();
        drop(child.stdin.take());
        let said = io::read_to_string(out).unwrap();
        child.wait().unwrap();
        Clock::forget(child.id()); // the shell has executed another program, so the memory remains
        let passed: Vec<i64> = said.split_whitespace().map(|word| word.parse().unwrap()).collect();
        assert!((7_199..=7_201).contains(&(passed[0] - passed[1])), "{passed:?}");
    }

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_strobe_ends_with_the_true_time() {
        if is_lacking() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::wall(&dir.path().join("clock")).unwrap();
        let strobe = clock.strobe(-600_000, Duration::from_millis(200)).unwrap();
        eventually_blocking("the clock jumps", || is_ahead_by(&clock, -600_000));
        eventually_blocking("the clock jumps back", || is_ahead_by(&clock, 0));
        assert!(strobe.stop().unwrap() > 1);
        assert!(is_ahead_by(&clock, 0));
    }

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_skew_is_judged_by_the_promise() {
        if is_lacking() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("clock");
        assert!(Clock::wall(&file).unwrap().is_within_promise());
        assert!(Clock::skewed(&file, 1.001).unwrap().is_within_promise());
        assert!(Clock::skewed(&file, 0.999).unwrap().is_within_promise());
        assert!(!Clock::skewed(&file, 1.1).unwrap().is_within_promise());
        assert_eq!(fs::read_to_string(&file).unwrap(), "+0.000 x1.100000\n");
    }

    #[test]
    #[ignore = "needs libfaketime"]
    fn a_skewed_process_is_early() {
        if is_lacking() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::skewed(&dir.path().join("clock"), NEVER.as_secs_f64()).unwrap();
        let mut command = Command::new("sleep");
        clock.give(&mut command);
        let began = Instant::now();
        assert!(command.arg(NEVER.as_secs().to_string()).status().unwrap().success());
        let took = began.elapsed();
        assert!((Duration::from_millis(900)..PATIENCE).contains(&took), "{took:?}");
    }
}
