//! Counts the member's crashes, with two files in its directory.
//!
//! `running` exists from a start to a graceful shutdown, so a start that finds it follows a crash. `crashes` has the
//! times of the latest such starts. Errors are ignored and nothing is synced: the files only serve a finding, and must
//! not keep a member with a full disk from starting.

use oarlock_findings::HISTORY_MS;
use std::fs;
use std::path::{Path, PathBuf};

/// Times of the latest starts after a crash, in milliseconds since 1970.
pub struct CrashHistory(Vec<u64>);

impl CrashHistory {
    /// Notes that the member runs, and whether it has crashed before.
    pub fn note_start(member_dir: &Path, now_ms: u64) -> Self {
        let path = member_dir.join("crashes");
        let stored = fs::read_to_string(&path).unwrap_or_default();
        let times = stored.lines().filter_map(|line| line.parse().ok());
        let mut times: Vec<u64> = times.filter(|time_ms| is_recent(*time_ms, now_ms)).collect();
        if running_marker(member_dir).exists() {
            times.push(now_ms);
            let lines: Vec<String> = times.iter().map(u64::to_string).collect();
            let _ = fs::write(&path, lines.join("\n"));
        } else {
            let _ = fs::File::create(running_marker(member_dir));
        }
        Self(times)
    }

    /// Number of crashes within [`HISTORY_MS`].
    pub(super) fn count(&self, now_ms: u64) -> u64 {
        self.0.iter().filter(|time_ms| is_recent(**time_ms, now_ms)).count() as u64
    }
}

/// Notes that the member has ended in an orderly way, so that its next start counts as no crash.
pub fn note_graceful_shutdown(member_dir: &Path) {
    let _ = fs::remove_file(running_marker(member_dir));
}

fn running_marker(member_dir: &Path) -> PathBuf {
    member_dir.join("running")
}

/// A time far in the future is not recent, so that a clock that was set back leaves no lasting finding.
fn is_recent(time_ms: u64, now_ms: u64) -> bool {
    time_ms.abs_diff(now_ms) < HISTORY_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_starts_without_a_graceful_shutdown_count() {
        let dir = tempfile::tempdir().expect("a directory");
        let start = |now_ms| CrashHistory::note_start(dir.path(), now_ms);
        assert_eq!([1, 2, 3].map(|now_ms| start(now_ms).count(now_ms)), [0, 1, 2]);
        note_graceful_shutdown(dir.path());
        let history = start(4);
        assert_eq!([4, HISTORY_MS + 2, HISTORY_MS + 3].map(|now_ms| history.count(now_ms)), [2, 1, 0]);
    }
}
