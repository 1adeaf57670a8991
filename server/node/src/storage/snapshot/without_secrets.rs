//! Copy of a snapshot without secrets, for export.
//!
//! With the keys that sign tokens, a person could act as any user, so a saved snapshot must not contain them. The
//! copy uses hard links to the table files. Only the tables around the keys are written again.

use super::expiry::ChecksummedFiles;
use super::{Manifest, STATE, SnapshotReader};
use crate::storage::dir_changes::remove_dir;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::{BaseStore, StorageError, StorageResult, io_error};
use oarlock_state::{Machine, keys};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Extension of table files. All other files are small, and are changed when a store is opened.
const TABLE: &str = ".sst";
/// The copy is open only briefly, at the same time as the store that serves requests.
const OPTIONS: RocksOptions = RocksOptions { cache_bytes: 1 << 20, background_jobs: 2, open_files_max: 64 };

/// A copy without secrets. Removed when dropped.
pub(super) struct CopyWithoutSecrets {
    /// The name ends in `.tmp`, so that the next start removes it after a crash.
    dir: PathBuf,
    reader: Option<SnapshotReader>,
}

impl CopyWithoutSecrets {
    /// Creates a copy in the directory of the snapshots.
    pub(super) fn of(original: &SnapshotReader) -> StorageResult<Self> {
        // Each snapshot has a directory of its own there.
        let snapshots = original.state.ancestors().nth(2).unwrap_or(&original.state);
        let place = snapshots.join(format!("clean-{:016x}.tmp", rand::random::<u64>()));
        fs::create_dir(&place).map_err(|error| io_error("create", &place, error))?;
        let mut clean = Self { dir: place, reader: None };
        let (linked, state) = (clean.dir.join("linked"), clean.dir.join(STATE));
        link(original, &linked)?;
        if remove_secrets(&linked, &state)? {
            let before = Some((original.state.as_path(), &original.manifest));
            let manifest =
                Manifest::of_dir(&state, original.manifest.meta.clone(), before, &ChecksummedFiles::new())?;
            clean.reader =
                Some(SnapshotReader { state, manifest, read: Arc::default(), alarm: original.alarm.clone() });
        }
        remove_dir(&linked)?;
        Ok(clean)
    }

    /// The copy to read instead of the original; `None` if the original contains no secrets.
    pub(super) fn reader(&self) -> Option<&SnapshotReader> {
        self.reader.as_ref()
    }
}

impl Drop for CopyWithoutSecrets {
    fn drop(&mut self) {
        // The next start removes the directory if this fails.
        let _ = remove_dir(&self.dir);
    }
}

/// Links or copies the snapshot's files into a store that can be opened and changed without changing the originals.
fn link(original: &SnapshotReader, into: &Path) -> StorageResult<()> {
    fs::create_dir(into).map_err(|error| io_error("create", into, error))?;
    for file in &original.manifest.files {
        let (from, to) = (original.state.join(&file.name), into.join(&file.name));
        let is_linked = file.name.ends_with(TABLE) && fs::hard_link(&from, &to).is_ok();
        if !is_linked {
            fs::copy(&from, &to).map_err(|error| io_error("copy", &from, error))?;
        }
    }
    Ok(())
}

/// Removes the secrets from the store in `linked`, and writes the result to `state`. Returns false if there are none.
fn remove_secrets(linked: &Path, state: &Path) -> StorageResult<bool> {
    let base = Arc::new(RocksBase::open_without_compactions(linked, &OPTIONS)?);
    if base.get(keys::AUTH_SETTINGS)?.is_none() {
        return Ok(false);
    }
    let mut store = StateStore::open(base.clone(), StateOptions::default())?;
    let machine = Machine::load(&store).map_err(|error| StorageError::State(error.to_string()))?;
    let mutations = machine.without_secrets(&store);
    if mutations.is_empty() {
        return Ok(false);
    }
    store.write(mutations, machine.applied().get());
    if let Some(job) = store.freeze_now() {
        drop(store.flushed(job.run()?));
    }
    base.erase_old_values(keys::AUTH_SETTINGS)?;
    base.checkpoint(state)?;
    Ok(true)
}
