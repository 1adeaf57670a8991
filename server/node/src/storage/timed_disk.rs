//! A disk that measures the duration of its syncs.

use crate::storage::disk::{BackgroundTask, Disk, DiskFile};
use oarlock_base::observe::sync_times::SyncTimes;
use std::io;
use std::path::{Path, PathBuf};

/// Forwards all operations, and records the duration of each file sync.
pub struct TimedDisk<D> {
    disk: D,
    times: SyncTimes,
}

impl<D: Disk> TimedDisk<D> {
    /// Measures the syncs of `disk`.
    pub fn new(disk: D, times: SyncTimes) -> Self {
        Self { disk, times }
    }

    fn timed(&self, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(TimedFile { file, times: self.times.clone() })
    }
}

impl<D: Disk> Disk for TimedDisk<D> {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(path).map(|file| self.timed(file))
    }
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create(path).map(|file| self.timed(file))
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    /// Forwards the work without measuring its syncs, because no request waits for them.
    fn run_in_background(&self, chore: BackgroundTask) {
        self.disk.run_in_background(chore);
    }
}

struct TimedFile {
    file: Box<dyn DiskFile>,
    times: SyncTimes,
}

impl DiskFile for TimedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buffer)
    }
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, data)
    }
    fn write_past_cache(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write_past_cache(offset, data)
    }
    fn sync(&mut self) -> io::Result<()> {
        self.times.measure(|| self.file.sync())
    }
    fn second_handle(&self) -> Box<dyn DiskFile> {
        Box::new(Self { file: self.file.second_handle(), times: self.times.clone() })
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }
}
