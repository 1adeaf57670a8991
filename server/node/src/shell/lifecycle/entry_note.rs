//! The file `member/applying`, which finds a [fatal entry](crate::core::fatal_entry).
//!
//! The file exists from a start to an orderly stop. Only a start that finds it notes its entries, and only until it has
//! replayed its log. Nothing is synced, because the kernel outlives the process. Errors are ignored, because a member
//! must start without the note, too.

use crate::core::fatal_entry::EntryTrace;
use crate::storage::data_dir::MEMBER;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

/// Number of noted deaths at one entry after which a member halts.
const DEATHS_MAX: u64 = 3;
/// Number of entries that are noted beyond the end of the log. A member may die of one before its own log has it.
const ENTRIES_BEYOND_LOG: u64 = 256;
/// Duration of the first halt, which doubles with each further death. It is short, because the kills may be unrelated.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Contents of the file. The index zero means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NotedEntries {
    applying: u64,
    /// Entry at which the member has last died, unless it has applied that entry since.
    suspect: u64,
    deaths: u64,
}

impl NotedEntries {
    fn read(path: &Path) -> Option<Self> {
        let bytes = fs::read(path).ok()?;
        let (&[applying, suspect, deaths], []) = bytes.as_chunks() else { return Some(Self::default()) };
        let [applying, suspect, deaths] = [applying, suspect, deaths].map(u64::from_le_bytes);
        Some(Self { applying, suspect, deaths })
    }

    fn write(self, file: Option<&File>) {
        let bytes = [self.applying, self.suspect, self.deaths].map(u64::to_le_bytes);
        drop(file.map(|file| file.write_all_at(bytes.as_flattened(), 0)));
    }

    /// Counts the end of the process that has left this note, if it was in the middle of an entry.
    fn with_death(self) -> Self {
        if self.applying == 0 {
            return self;
        }
        let earlier = if self.applying == self.suspect { self.deaths } else { 0 };
        Self { applying: 0, suspect: self.applying, deaths: earlier.saturating_add(1) }
    }

    fn with_progress(self, applied: u64, applying: u64) -> Self {
        let kept = if applied < self.suspect { self } else { Self::default() };
        Self { applying, ..kept }
    }
}

/// The decision of a start not to apply an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedHalt {
    pub(crate) index: u64,
    /// Time until the next attempt.
    pub(crate) pause: Duration,
}

/// The open note of a running member.
#[derive(Debug)]
pub(crate) struct EntryNote {
    path: PathBuf,
    file: Option<File>,
    noted: Mutex<NotedEntries>,
    /// Last entry that is noted; zero after an orderly stop.
    traced_until: u64,
    pub(crate) halt: Option<PlannedHalt>,
}

impl EntryNote {
    /// Reads and renews the note of a locked data directory, whose state and log end at these indexes.
    pub(crate) fn open(data_dir: &Path, applied: u64, last_index: u64) -> Self {
        let path = note_path(data_dir);
        let found = NotedEntries::read(&path);
        let noted = found.unwrap_or_default().with_death().with_progress(applied, 0);
        let file = File::options().write(true).create(true).truncate(false).open(&path).ok();
        noted.write(file.as_ref());

        // Every other restart tries the entry at once: the operator may have added memory, or the pause is over.
        let has_just_died = found.is_some_and(|found| found.applying != 0);
        let halt = (has_just_died && noted.deaths >= DEATHS_MAX).then(|| {
            let doublings = (noted.deaths - DEATHS_MAX).min(16);
            PlannedHalt { index: noted.suspect, pause: (FIRST_PAUSE * (1 << doublings)).min(PAUSE_MAX) }
        });
        let traced_until = found.map_or(0, |_| (last_index + ENTRIES_BEYOND_LOG).max(noted.suspect));
        Self { path, file, noted: Mutex::new(noted), traced_until, halt }
    }

    /// Returns true if the member has halted before an entry, and has not passed it since.
    pub(super) fn has_fatal_entry(data_dir: &Path) -> bool {
        NotedEntries::read(&note_path(data_dir)).is_some_and(|noted| noted.deaths >= DEATHS_MAX)
    }

    /// Records an orderly stop. The core must have ended.
    pub(crate) fn close(&self) {
        if self.update(0, 0).suspect == 0 {
            drop(fs::remove_file(&self.path));
        }
    }

    fn update(&self, applied: u64, applying: u64) -> NotedEntries {
        let mut noted = self.noted.lock().expect("no code panics while it holds the note");
        let next = noted.with_progress(applied, applying);
        if next != *noted {
            *noted = next;
            next.write(self.file.as_ref());
        }
        next
    }
}

impl EntryTrace for EntryNote {
    fn begin(&self, index: u64) {
        self.update(index - 1, if index <= self.traced_until { index } else { 0 });
    }

    fn end(&self, applied: u64) -> bool {
        self.update(applied, 0);
        applied < self.traced_until
    }
}

fn note_path(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("applying")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn start(dir: &TempDir) -> EntryNote {
        EntryNote::open(dir.path(), 10, 100)
    }

    /// Returns the directory of a member that has crashed, and then died at each of these entries.
    fn after_deaths(entries: &[u64]) -> TempDir {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(dir.path().join(MEMBER)).expect("it is writable");
        start(&dir);
        for entry in entries {
            let note = start(&dir);
            assert_eq!(note.halt, None);
            (11..=*entry).for_each(|index| note.begin(index));
        }
        dir
    }

    #[test]
    fn three_deaths_halt_and_each_further_one_doubles_the_pause() {
        let dir = after_deaths(&[50, 50, 50]);
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            let halted = start(&dir);
            assert_eq!(halted.halt, Some(PlannedHalt { index: 50, pause: Duration::from_secs(seconds) }));
            halted.end(49);
            halted.close();

            let attempt = start(&dir);
            assert_eq!(attempt.halt, None);
            attempt.begin(50);
        }
        assert_eq!(EntryNote::open(dir.path(), 50, 100).halt, None, "another state has the entry");
    }

    #[test]
    fn unrelated_kills_halt_nobody() {
        let dir = after_deaths(&[20, 21, 21, 20, 50, 50]);
        for _ in 0..5 {
            let killed_when_idle = start(&dir);
            assert_eq!(killed_when_idle.halt, None);
            killed_when_idle.begin(50);
            killed_when_idle.end(50);
            start(&dir).begin(50);
        }
    }

    #[test]
    fn only_the_replay_after_a_crash_is_noted() {
        let dir = after_deaths(&[]);
        let note = start(&dir);
        assert!(note.end(100));
        assert!(!note.end(100 + ENTRIES_BEYOND_LOG));
        note.close();
        assert!(!start(&dir).end(10));
    }
}
