//! The file `member/peers`, with the [`PeerMemory`].

use crate::core::peer_memory::{PeerMemory, Ruling};
use crate::storage::data_dir::MEMBER;
use crate::storage::{StorageResult, checked_file};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

/// The file, and the newest memory, which may not be in it yet. The core's thread and the background thread share it.
#[derive(Debug)]
pub struct MemoryFile {
    path: PathBuf,
    newest: Mutex<PeerMemory>,
    /// The memory in the file. Locked while the file is written, so that an older memory cannot replace a newer one.
    saved: Mutex<PeerMemory>,
}

impl MemoryFile {
    /// Reads the file of a member of this cluster. A directory without one gets its id now.
    ///
    /// # Errors
    /// The file is damaged, or cannot be written.
    pub fn open(data_dir: &Path, cluster_id: u64) -> StorageResult<Self> {
        let path = path(data_dir);
        let saved: PeerMemory = checked_file::read(&path)?.unwrap_or_default();
        let mut newest = saved.clone();
        newest.enter_cluster(cluster_id);
        if newest.directory_id == 0 {
            newest.directory_id = rand::random::<u64>().max(1);
        }
        let file = Self { path, newest: Mutex::new(newest), saved: Mutex::new(saved) };
        file.save()?;
        Ok(file)
    }

    /// Returns whether the file has an accusation that the member obeys. The member may be running.
    pub(super) fn says_to_wait(data_dir: &Path) -> StorageResult<bool> {
        let saved: PeerMemory = checked_file::read(&path(data_dir))?.unwrap_or_default();
        Ok(saved.accusations.values().any(|accusation| accusation.ruling == Ruling::Obeyed))
    }

    /// Returns the newest memory.
    pub fn get(&self) -> PeerMemory {
        lock(&self.newest).clone()
    }

    /// Replaces the newest memory, without writing it.
    pub fn set(&self, memory: PeerMemory) {
        *lock(&self.newest) = memory;
    }

    /// Writes the newest memory, unless the file has it.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn save(&self) -> StorageResult<()> {
        let mut saved = lock(&self.saved);
        let newest = self.get();
        if *saved != newest {
            checked_file::write(&self.path, &newest)?;
            *saved = newest;
        }
        Ok(())
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("peers")
}

fn lock(memory: &Mutex<PeerMemory>) -> MutexGuard<'_, PeerMemory> {
    memory.lock().expect("no code panics while it holds the memory")
}
