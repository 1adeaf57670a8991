//! Simulated disk with realistic faults: it loses unsynced writes, tears writes, flips bits, fills up, and fails to
//! sync.
//!
//! The disk outlives the process that uses it. [`SimDisk::power_cut`] decides what survives, and [`SimDisk::arm`] cuts
//! the power in the middle of a later operation.

use super::chance::Chance;
use oarlock_node::storage::disk::{BackgroundTask, Disk, DiskFile};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// Name of the fault of a disk without space.
const DISK_FULL: &str = "disk full";

/// Unit in bytes in which writes reach the platter. It is smaller than real sectors, so that most writes can be torn.
const SECTOR_BYTES: usize = 128;

/// Distance in bytes between a misplaced write and its correct position.
const MISPLACED_BY: usize = 4 * SECTOR_BYTES;

/// A fault that affects the next operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// The power fails after some more changes.
    PowerCut {
        /// Number of changes that still succeed.
        operations: u64,
    },
    /// The next sync fails; later ones succeed.
    SyncFails,
    /// The next write is acknowledged but not made; later ones succeed.
    LosesWrite,
    /// The next write is acknowledged but goes to another position of the file; later ones succeed.
    MisplacesWrite,
    /// The disk is almost full.
    Full {
        /// Bytes that still fit.
        bytes: u64,
    },
}

/// Disk in memory with a single directory. Clones share the contents.
#[derive(Clone, Default)]
pub struct SimDisk {
    contents: Arc<Mutex<DiskContents>>,
}

#[derive(Clone, Default)]
struct DiskContents {
    files: Vec<SimulatedFile>,
    names: BTreeMap<PathBuf, usize>,
    /// Versions of the directory before each change since its last sync.
    names_before: Vec<BTreeMap<PathBuf, usize>>,
    fault: Option<DiskFault>,
    /// Name of the fault that has taken effect.
    struck: Option<&'static str>,
    /// True if an acknowledged write was not made.
    lied: bool,
}

#[derive(Clone, Default)]
struct SimulatedFile {
    bytes: Vec<u8>,
    /// Sectors that were written since the last sync, with their old contents on the platter.
    unsynced: BTreeMap<usize, Vec<u8>>,
    /// Sectors whose sync failed, with their contents on the platter. The kernel treats them as clean, so a later sync
    /// does not write them unless they are written again.
    dropped: BTreeMap<usize, Vec<u8>>,
    /// Length of the file on the platter.
    durable_len: usize,
}

struct SimFile {
    contents: Arc<Mutex<DiskContents>>,
    file: usize,
}

impl SimDisk {
    /// Prepares a fault for the next operations.
    pub fn arm(&self, fault: DiskFault) {
        self.lock().fault = Some(fault);
    }

    /// Returns whether a prepared fault has not taken effect yet.
    pub fn is_armed(&self) -> bool {
        self.lock().fault.is_some()
    }

    /// Removes the prepared fault. This also gives free space to a full disk.
    pub fn disarm(&self) {
        self.lock().fault = None;
    }

    /// Returns true if the disk is full, and has refused a write for that.
    pub fn has_refused_space(&self) -> bool {
        self.lock().struck == Some(DISK_FULL)
    }

    /// Gives space to a full disk, and leaves other faults as they are. Returns true if it had refused a write.
    pub fn free_space(&self) -> bool {
        let mut contents = self.lock();
        contents.fault.take_if(|fault| matches!(fault, DiskFault::Full { .. }));
        contents.struck.take_if(|struck| *struck == DISK_FULL).is_some()
    }

    /// Returns the fault that has taken effect since the last call.
    pub fn take_struck(&self) -> Option<&'static str> {
        self.lock().struck.take()
    }

    /// Returns whether an acknowledged write was not made.
    pub fn has_lied(&self) -> bool {
        self.lock().lied
    }

    /// Cuts the power. Each unsynced sector and each unsynced change of a name may or may not have reached the platter.
    /// With `kill`, only the process dies, and nothing is lost.
    pub fn power_cut(&self, chance: &mut Chance, kill: bool) {
        let mut contents = self.lock();
        contents.fault = None;
        if kill {
            return;
        }
        let kept = chance.below(contents.names_before.len() as u64 + 1) as usize;
        if let Some(names) = contents.names_before.get(kept) {
            contents.names = names.clone();
        }
        contents.names_before.clear();
        for file in &mut contents.files {
            file.tear(chance);
        }
    }

    /// Flips one bit at a random position with data, in a file that is not in use. Returns the name of the file.
    pub fn rot(&self, chance: &mut Chance) -> Option<PathBuf> {
        let mut contents = self.lock();
        let names: Vec<(PathBuf, usize)> = contents.names.iter().map(|(p, f)| (p.clone(), *f)).collect();
        if names.is_empty() {
            return None;
        }
        for _ in 0..64 {
            let (name, file) = chance.pick(&names).clone();
            let bytes = &mut contents.files[file].bytes;
            if bytes.is_empty() {
                continue;
            }
            let at = chance.below(bytes.len() as u64) as usize;
            // Zeros are mostly preallocated space without data.
            if bytes[at] != 0 {
                bytes[at] ^= 1 << chance.below(8);
                return Some(name);
            }
        }
        None
    }

    /// Returns another disk with the same contents.
    pub fn copy(&self) -> Self {
        Self { contents: Arc::new(Mutex::new(self.lock().clone())) }
    }

    /// Removes all files, like a new disk in the same machine.
    pub fn wipe(&self) {
        *self.lock() = DiskContents::default();
    }

    /// Returns the number of bytes in all files.
    pub fn used_bytes(&self) -> u64 {
        let contents = self.lock();
        contents.names.values().map(|file| contents.files[*file].bytes.len() as u64).sum()
    }

    fn lock(&self) -> MutexGuard<'_, DiskContents> {
        self.contents.lock().expect("the simulator has one thread and ends at a panic")
    }
}

impl SimulatedFile {
    /// Keeps the old contents of the sectors from `from` to `to` until the next sync.
    fn remember(&mut self, from: usize, to: usize) {
        for sector in from / SECTOR_BYTES..to.div_ceil(SECTOR_BYTES) {
            let start = sector * SECTOR_BYTES;
            let end = (start + SECTOR_BYTES).min(self.bytes.len());
            let before = match self.dropped.remove(&sector) {
                Some(contents) => contents,
                None => self.bytes.get(start..end).unwrap_or_default().to_vec(),
            };
            self.unsynced.entry(sector).or_insert(before);
        }
    }

    fn sync(&mut self) {
        self.unsynced.clear();
        self.durable_len = self.bytes.len();
    }

    /// Records a failed sync: the unsynced sectors count as written, but are not on the platter.
    fn drop_unsynced(&mut self) {
        for (sector, old) in std::mem::take(&mut self.unsynced) {
            self.dropped.entry(sector).or_insert(old);
        }
    }

    fn tear(&mut self, chance: &mut Chance) {
        // All unsynced sectors survive, or none, or each at random.
        let mode = chance.below(4);
        let lost = |chance: &mut Chance| match mode {
            0 => true,
            1 => false,
            _ => chance.one_in(2),
        };
        let dropped = std::mem::take(&mut self.dropped).into_iter().map(|(sector, old)| (sector, old, true));
        let unsynced =
            std::mem::take(&mut self.unsynced).into_iter().map(|(sector, old)| (sector, old, false));
        for (sector, old, gone) in dropped.chain(unsynced) {
            if !gone && !lost(chance) {
                continue;
            }
            let start = sector * SECTOR_BYTES;
            let end = (start + SECTOR_BYTES).min(self.bytes.len());
            let Some(place) = self.bytes.get_mut(start..end) else { continue };
            let common = place.len().min(old.len());
            place[..common].copy_from_slice(&old[..common]);
            place[common..].fill(0);
        }
        if self.bytes.len() != self.durable_len && lost(chance) {
            self.bytes.resize(self.durable_len, 0);
        }
        self.durable_len = self.bytes.len();
    }
}

impl DiskContents {
    /// Counts a change. Returns an error if the prepared fault affects it.
    fn begin(&mut self) -> io::Result<()> {
        match &mut self.fault {
            Some(DiskFault::PowerCut { operations: 0 }) => {
                self.struck = Some("power cut");
                Err(io::Error::other("the power is gone"))
            }
            Some(DiskFault::PowerCut { operations }) => {
                *operations -= 1;
                Ok(())
            }
            Some(
                DiskFault::SyncFails
                | DiskFault::LosesWrite
                | DiskFault::MisplacesWrite
                | DiskFault::Full { .. },
            )
            | None => Ok(()),
        }
    }

    fn claim(&mut self, growth: u64) -> io::Result<()> {
        match &mut self.fault {
            Some(DiskFault::Full { bytes }) if *bytes < growth => {
                self.struck = Some(DISK_FULL);
                Err(io::ErrorKind::StorageFull.into())
            }
            Some(DiskFault::Full { bytes }) => {
                *bytes -= growth;
                Ok(())
            }
            Some(
                DiskFault::PowerCut { .. }
                | DiskFault::SyncFails
                | DiskFault::LosesWrite
                | DiskFault::MisplacesWrite,
            )
            | None => Ok(()),
        }
    }

    fn sync_fails(&mut self) -> bool {
        let fails = self.fault == Some(DiskFault::SyncFails);
        if fails {
            self.fault = None;
            self.struck = Some("sync failure");
        }
        fails
    }

    /// Returns the fault if the disk only pretends to carry out the current write.
    fn lie(&mut self) -> Option<DiskFault> {
        let lie = self.fault.take_if(|it| matches!(it, DiskFault::LosesWrite | DiskFault::MisplacesWrite));
        self.lied |= lie.is_some();
        lie
    }

    fn file(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn remember_names(&mut self) {
        let names = self.names.clone();
        self.names_before.push(names);
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.lock().file(path)?;
        Ok(Box::new(SimFile { contents: self.contents.clone(), file }))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut contents = self.lock();
        contents.begin()?;
        if contents.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        contents.remember_names();
        let file = contents.files.len();
        contents.files.push(SimulatedFile::default());
        contents.names.insert(path.to_path_buf(), file);
        Ok(Box::new(SimFile { contents: self.contents.clone(), file }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut contents = self.lock();
        contents.begin()?;
        contents.file(path)?;
        contents.remember_names();
        contents.names.remove(path);
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut contents = self.lock();
        contents.begin()?;
        let file = contents.file(from)?;
        contents.remember_names();
        contents.names.remove(from);
        contents.names.insert(to.to_path_buf(), file);
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let contents = self.lock();
        Ok(contents
            .names
            .keys()
            .filter_map(|path| path.strip_prefix(dir).ok().map(Path::to_path_buf))
            .collect())
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        let mut contents = self.lock();
        contents.begin()?;
        if contents.sync_fails() {
            return Err(io::Error::other("sync of the directory failed"));
        }
        contents.names_before.clear();
        Ok(())
    }

    fn run_in_background(&self, chore: BackgroundTask) {
        let sync_fails = self.lock().fault == Some(DiskFault::SyncFails);
        chore(self);
        // A failed sync in the background does not stop a member, so the next sync fails, too.
        if sync_fails && !self.is_armed() {
            self.arm(DiskFault::SyncFails);
        }
    }
}

impl SimFile {
    fn lock(&self) -> MutexGuard<'_, DiskContents> {
        self.contents.lock().expect("the simulator has one thread and ends at a panic")
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let contents = self.lock();
        let start = offset as usize;
        let bytes = contents.files[self.file].bytes.get(start..start + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut contents = self.lock();
        let begun = contents.begin();
        // If the power fails during the write, only half of it is made.
        let written = if begun.is_ok() { data.len() } else { data.len() / 2 };
        let (start, end) = (offset as usize, offset as usize + written);
        let growth = end.saturating_sub(contents.files[self.file].bytes.len());
        contents.claim(growth as u64)?;
        let lie = contents.lie();
        let file = &mut contents.files[self.file];
        file.remember(start, end);
        if growth > 0 {
            file.bytes.resize(end, 0);
        }
        let (start, end) = match lie {
            None => (start, end),
            Some(DiskFault::MisplacesWrite) if end + MISPLACED_BY <= file.bytes.len() => {
                file.remember(start + MISPLACED_BY, end + MISPLACED_BY);
                (start + MISPLACED_BY, end + MISPLACED_BY)
            }
            Some(_) => return begun,
        };
        file.bytes[start..end].copy_from_slice(&data[..written]);
        begun
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut contents = self.lock();
        contents.begin()?;
        if contents.sync_fails() {
            // As after a real failed fsync, the pages count as clean although they did not reach the platter.
            contents.files[self.file].drop_unsynced();
            return Err(io::Error::other("sync failed"));
        }
        contents.files[self.file].sync();
        Ok(())
    }

    fn second_handle(&self) -> Box<dyn DiskFile> {
        Box::new(Self { contents: self.contents.clone(), file: self.file })
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.lock().files[self.file].bytes.len() as u64)
    }

    fn set_len(&mut self, length: u64) -> io::Result<()> {
        let mut contents = self.lock();
        contents.begin()?;
        let growth = length.saturating_sub(contents.files[self.file].bytes.len() as u64);
        contents.claim(growth)?;
        let file = &mut contents.files[self.file];
        let old_len = file.bytes.len();
        if (length as usize) < old_len {
            file.remember(length as usize, old_len);
        }
        file.bytes.resize(length as usize, 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
