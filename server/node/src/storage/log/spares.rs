//! Spare files for later segments. They are filled with zeros or recycled ahead of time, because a sync into existing
//! blocks is about 1.5 times faster than one that grows the file.
//!
//! Creating a spare file takes many syncs, so it runs [in the background](Disk::run_in_background). If the next
//! segment begins before the file is ready, the segment gets a file with reserved but unwritten blocks, and its syncs
//! are slower.
//!
//! The content of a spare file has no meaning. Old records in it have the seed of another segment.

use super::deferred::{DeferredStep, DeferredSteps};
use super::segment::ZEROS;
use crate::storage::disk::{Disk, DiskFile};
use crate::storage::{StorageResult, SyncWork, io_error};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Number of spare files to keep; others are removed.
const SPARES_MAX: usize = 2;
const PREFIX: &str = "spare-";

/// The spare files in the directory of a log.
pub(super) struct SpareFiles {
    dir: PathBuf,
    segment_bytes: u64,
    ready: Vec<PathBuf>,
    /// Files for records that are larger than a usual segment, with their sizes.
    large: Vec<(PathBuf, u64)>,
    /// Obsolete segments, each with the step after which it is a spare file with this path.
    recycled: Vec<(PathBuf, DeferredStep)>,
    pending: Option<PendingSpare>,
    last_number: u64,
}

/// A spare file that is being created in the background.
struct PendingSpare {
    path: PathBuf,
    /// The result, once the file is complete or has failed. Dropping this field cancels the creation.
    made: Arc<OnceLock<bool>>,
}

/// Permission of a reservation to create the files that it lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileCreation {
    Allowed,
    Forbidden,
}

impl SpareFiles {
    /// Finds the spare files in `dir`, and removes those of the wrong size.
    pub(super) fn open(
        disk: &dyn Disk,
        dir: &Path,
        names: &[PathBuf],
        segment_bytes: u64,
    ) -> StorageResult<Self> {
        let mut spares = Self {
            dir: dir.to_path_buf(),
            segment_bytes,
            ready: Vec::new(),
            large: Vec::new(),
            recycled: Vec::new(),
            pending: None,
            last_number: 0,
        };
        for name in names {
            let Some(number) = name.to_str().and_then(|name| name.strip_prefix(PREFIX)) else {
                continue;
            };
            spares.last_number = spares.last_number.max(number.parse().unwrap_or(0));
            let path = dir.join(name);
            let file = disk.open(&path).map_err(|error| io_error("open", &path, error))?;
            let length = file.len().map_err(|error| io_error("measure", &path, error))?;
            if length == segment_bytes && spares.ready.len() < SPARES_MAX {
                spares.ready.push(path);
            } else {
                disk.remove(&path).map_err(|error| io_error("remove", &path, error))?;
            }
        }
        Ok(spares)
    }

    /// Returns a file of `bytes` bytes with arbitrary content. It keeps the name of a spare file for now.
    pub(super) fn take(
        &mut self,
        disk: &dyn Disk,
        bytes: u64,
    ) -> StorageResult<(PathBuf, Box<dyn DiskFile>)> {
        self.take_finished();
        // A spare file that could not be created is tried again for the next segment.
        self.pending.take_if(|coming| coming.made.get() == Some(&false));

        let prepared = if bytes == self.segment_bytes {
            self.ready.pop()
        } else {
            let position = self.large.iter().position(|(_, size)| *size == bytes);
            position.map(|position| self.large.swap_remove(position).0)
        };
        let Some(path) = prepared else { return self.allocate(disk, bytes) };
        let file = disk.open(&path).map_err(|error| io_error("open", &path, error))?;
        Ok((path, file))
    }

    /// Makes sure that `count` files of the usual size are ready. Returns false if the disk has no space for them.
    pub(super) fn reserve_usual(&mut self, disk: &dyn Disk, count: usize, creation: FileCreation) -> bool {
        self.take_finished();
        while self.ready.len() < count {
            if creation == FileCreation::Forbidden {
                return false;
            }
            match self.allocate(disk, self.segment_bytes) {
                Ok((path, _)) => self.ready.push(path),
                // After any other error, the write itself fails, and stops the member.
                Err(error) => return !error.is_full(),
            }
        }
        true
    }

    /// Like [`reserve_usual`](Self::reserve_usual), for larger files of these sizes. Removes all other large files,
    /// whose entries were not appended after all.
    pub(super) fn reserve_large(
        &mut self,
        disk: &dyn Disk,
        mut sizes: Vec<u64>,
        creation: FileCreation,
    ) -> bool {
        for (path, bytes) in std::mem::take(&mut self.large) {
            if let Some(position) = sizes.iter().position(|size| *size == bytes) {
                sizes.swap_remove(position);
                self.large.push((path, bytes));
            } else {
                // The next start removes what remains.
                let _ = disk.remove(&path);
            }
        }

        for bytes in sizes {
            if creation == FileCreation::Forbidden {
                return false;
            }
            match self.allocate(disk, bytes) {
                Ok((path, _)) => self.large.push((path, bytes)),
                Err(error) => return !error.is_full(),
            }
        }
        true
    }

    /// Creates a file with reserved but unwritten blocks.
    fn allocate(&mut self, disk: &dyn Disk, bytes: u64) -> StorageResult<(PathBuf, Box<dyn DiskFile>)> {
        let path = self.next_path();
        let mut file = disk.create(&path).map_err(|error| io_error("create", &path, error))?;
        if let Err(error) = file.set_len(bytes) {
            // The file may occupy the last free space. If it cannot be removed now, the next start does it.
            let _ = disk.remove(&path);
            return Err(io_error("reserve space for", &path, error));
        }
        Ok((path, file))
    }

    /// Creates a spare file now, if there is none.
    pub(super) fn create_now(&mut self, disk: &dyn Disk) -> StorageResult<()> {
        if self.ready.is_empty() {
            let path = self.next_path();
            create_zeroed(disk, &path, self.segment_bytes, || true)
                .map_err(|error| io_error("zero", &path, error))?;
            self.ready.push(path);
        }
        Ok(())
    }

    /// Starts to create a spare file in the background, if there is none. Returns at once.
    pub(super) fn create_in_background(&mut self, disk: &dyn Disk) {
        self.take_finished();
        if self.kept() > 0 || self.pending.is_some() {
            return;
        }
        let (path, made, bytes) = (self.next_path(), Arc::<OnceLock<bool>>::default(), self.segment_bytes);
        self.pending = Some(PendingSpare { path: path.clone(), made: made.clone() });
        disk.run_in_background(Box::new(move |disk| {
            let is_wanted = || Arc::strong_count(&made) > 1;
            let result = create_zeroed(disk, &path, bytes, is_wanted);
            if result.is_err() {
                // The incomplete file may occupy the last free space. If it cannot be removed now, the next start
                // does it.
                let _ = disk.remove(&path);
            }
            let _ = made.set(result.is_ok());
        }));
    }

    fn take_finished(&mut self) {
        if let Some(coming) = self.pending.take_if(|coming| coming.made.get() == Some(&true)) {
            self.ready.push(coming.path);
        }
        let renamed = self.recycled.extract_if(.., |(_, step)| step.is_done());
        self.ready.extend(renamed.map(|(path, _)| path));
    }

    /// Number of files that are ready or recycled.
    fn kept(&self) -> usize {
        self.ready.len() + self.recycled.len()
    }

    /// Adds a step that turns an obsolete segment into a spare file, or removes it.
    pub(super) fn recycle(
        &mut self,
        disk: &Arc<dyn Disk>,
        path: PathBuf,
        bytes: u64,
        deferred: &mut DeferredSteps,
    ) {
        self.take_finished();
        let spare = (bytes == self.segment_bytes && self.kept() < SPARES_MAX).then(|| self.next_path());
        let step = deferred.push(move_work(disk, &self.dir, path, spare.clone()));
        self.recycled.extend(spare.map(|spare| (spare, step)));
    }

    /// Size on disk, in bytes.
    pub(super) fn size_bytes(&self) -> u64 {
        let is_coming = self.pending.as_ref().is_some_and(|coming| coming.made.get() != Some(&false));
        (self.kept() + usize::from(is_coming)) as u64 * self.segment_bytes
    }

    /// Size on disk of as many files as are kept, in bytes.
    pub(super) fn size_bytes_max(&self) -> u64 {
        SPARES_MAX as u64 * self.segment_bytes
    }

    fn next_path(&mut self) -> PathBuf {
        self.last_number += 1;
        self.dir.join(format!("{PREFIX}{}", self.last_number))
    }
}

/// Returns work that durably renames a file in `dir`, or removes it if `to` is `None`.
pub(super) fn move_work(disk: &Arc<dyn Disk>, dir: &Path, from: PathBuf, to: Option<PathBuf>) -> SyncWork {
    let disk = Arc::clone(disk);
    let dir = dir.to_path_buf();
    Box::new(move || {
        match to {
            Some(to) => disk.rename(&from, &to).map_err(|error| io_error("rename", &from, error))?,
            None => disk.remove(&from).map_err(|error| io_error("remove", &from, error))?,
        }
        disk.sync_dir(&dir).map_err(|error| io_error("sync", &dir, error))
    })
}

/// Creates a file of zeros. Each part is synced on its own, so that a sync of the log waits for one part at most.
/// Reserving blocks is not enough: the first write into each block makes the file system update its metadata at the
/// next sync.
fn create_zeroed(disk: &dyn Disk, path: &Path, bytes: u64, is_wanted: impl Fn() -> bool) -> io::Result<()> {
    let mut file = disk.create(path)?;
    file.set_len(bytes)?;
    let mut offset = 0;
    while offset < bytes {
        if !is_wanted() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let length = ZEROS.len().min((bytes - offset) as usize);
        file.write_past_cache(offset, &ZEROS[..length])?;
        file.sync()?;
        offset += length as u64;
    }
    Ok(())
}
