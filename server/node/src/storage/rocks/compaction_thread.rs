//! The thread in which RocksDB compacts tables. Applying and keep-alives go before it when all cores are busy.
//!
//! RocksDB's own setting for this lets the thread run only on idle cores, where it could starve.

use oarlock_base::thread_priority;
use rocksdb::Env;
use std::sync::Once;
use std::thread::{self, JoinHandle};

/// Starts the thread, which all databases of the process share. Must be called before the first one is opened.
pub(super) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        // The new thread inherits the priority of the one that starts it.
        let start_at_lower_priority = || {
            thread_priority::lower();
            Env::new().map(|mut environment| environment.set_low_priority_background_threads(1))
        };
        // After a failure, the first database starts the thread at the usual priority.
        let _ = thread::Builder::new().spawn(start_at_lower_priority).map(JoinHandle::join);
    });
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::super::{RocksBase, RocksOptions};
    use std::fs;
    use std::path::Path;

    const NICENESS_MAX: i32 = 19;

    /// Returns the name and the niceness of a thread; `None` if it has ended.
    fn read_thread(folder: &Path) -> Option<(String, i32)> {
        let status = fs::read_to_string(folder.join("stat")).ok()?;
        let (name, fields) = status.split_once('(')?.1.rsplit_once(") ")?;
        Some((name.to_owned(), fields.split(' ').nth(16)?.parse().ok()?))
    }

    #[test]
    fn compactions_have_a_lower_priority_than_the_thread_that_opens_a_database() {
        let folder = tempfile::tempdir().expect("a folder");
        let _base = RocksBase::create(folder.path(), &RocksOptions::default()).expect("it opens");
        let (_, own) = read_thread(Path::new("/proc/thread-self")).expect("this thread runs");

        let threads = fs::read_dir("/proc/self/task").expect("Linux lists threads").flatten();
        let threads = threads.filter_map(|thread| read_thread(&thread.path()));
        let compacting = threads.filter(|(name, _)| name == "rocksdb:low").map(|(_, niceness)| niceness);
        assert_eq!(compacting.collect::<Vec<_>>(), [NICENESS_MAX.min(own + 5)]);
    }
}
