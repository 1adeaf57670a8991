//! File operations that the log needs. They are few, and the simulator can make each of them fail.

use std::io;
use std::path::{Path, PathBuf};

pub use super::real_disk::{BackgroundRunner, RealDisk};

/// Work on files that no request waits for.
pub type BackgroundTask = Box<dyn FnOnce(&dyn Disk) + Send>;

/// Access to files. [`RealDisk`] uses the operating system. The simulator's implementation loses unsynced writes,
/// tears writes, flips bits, fills up and fails syncs.
///
/// # Correctness requirements
/// * `DiskFile::sync` returns `Ok` only if everything written to that file survives a power failure.
/// * `create`, `remove` and `rename` survive a power failure once `sync_dir` has returned `Ok`.
pub trait Disk: Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Creates an empty file; fails if it exists.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Renames a file atomically, replacing any existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Names (not paths) of the files in a directory, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    /// Makes creations, removals and renames in the directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Runs useful but unnecessary work. Implementations may do so on another thread, at once, or never; the default
    /// is never.
    fn run_in_background(&self, _chore: BackgroundTask) {}
}

/// An open file.
pub trait DiskFile: Send {
    /// Reads from `offset` until `buffer` is full. Fails with `UnexpectedEof` if the file ends earlier.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all of `data` at `offset`.
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Like [`write_at`](Self::write_at), for large data that is not read soon. If possible, the data bypasses the
    /// system's cache, where making room for it costs more than writing it.
    fn write_past_cache(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.write_at(offset, data)
    }
    /// Makes the file's written data durable (fdatasync).
    fn sync(&mut self) -> io::Result<()>;
    /// Returns a second handle to the same open file, for another thread.
    fn second_handle(&self) -> Box<dyn DiskFile>;
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|length| length == 0)
    }
    /// Truncates the file or extends it with zeros, and reserves the disk space.
    fn set_len(&mut self, length: u64) -> io::Result<()>;
}
