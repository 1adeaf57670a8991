//! The folder of an offline store with its lock, and durable changes of the outbox's file. All functions block.

use super::OfflineError;
use super::format::{self, HEADER_BYTES, OutboxHeader, OutboxRecord, ParsedOutbox};
use crate::atomic_file;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const OUTBOX: &str = "outbox";
/// Name of the file with the members' endpoints.
pub(super) const MEMBERS: &str = "members";
/// Start of the names of the cache's files.
pub(super) const CACHE: &str = "cache-";
/// Time that the previous user of a folder gets to finish its last write.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);
const LOCK_POLL: Duration = Duration::from_millis(20);

/// Folder that nobody else uses while this value exists. Everything that writes into the folder holds it.
pub(super) struct LockedFolder {
    pub(super) path: PathBuf,
    _lock: File,
}

impl LockedFolder {
    /// Creates the folder if necessary, and locks it. The operating system releases the lock of a process that dies.
    pub(super) fn open(path: PathBuf) -> Result<Self, OfflineError> {
        let failed = |error| OfflineError::of_file(&path, error);
        create_folder(&path).map_err(failed)?;
        let lock = File::options().create(true).append(true).open(path.join("lock")).map_err(failed)?;
        let deadline = Instant::now() + LOCK_PATIENCE;
        while let Err(error) = lock.try_lock() {
            match error {
                TryLockError::WouldBlock if Instant::now() < deadline => std::thread::sleep(LOCK_POLL),
                TryLockError::WouldBlock => return Err(OfflineError::InUse(path)),
                TryLockError::Error(error) => return Err(failed(error)),
            }
        }
        for entry in fs::read_dir(&path).map_err(failed)?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if [OUTBOX, CACHE, MEMBERS].iter().any(|start| name.starts_with(start)) && name.ends_with(".new")
            {
                // A crash has left this temporary file. If it stays, it only takes space.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(Self { path, _lock: lock })
    }

    /// Replaces a file, so that the new content survives a loss of power.
    pub(super) fn replace(&self, file: &Path, parts: &[&[u8]]) -> io::Result<()> {
        atomic_file::replace(file, parts)?;
        sync_folder(&self.path)
    }
}

/// Creates a folder and its missing parents, for their owner alone, so that they survive a loss of power.
fn create_folder(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|folder| !folder.exists()).count();
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(sync_folder)
}

fn sync_folder(path: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

/// The outbox's file, open for writing.
pub(super) struct OutboxFile {
    folder: Arc<LockedFolder>,
    pub(super) path: PathBuf,
    file: File,
    /// Offset of the next record.
    pub(super) end: u64,
    /// True if a failure has left the content unknown.
    is_in_doubt: bool,
}

impl OutboxFile {
    /// Opens or creates the file, and removes a torn record. Leaves a damaged file as it is.
    pub(super) fn open(folder: Arc<LockedFolder>) -> Result<(Self, ParsedOutbox), OfflineError> {
        let path = folder.path.join(OUTBOX);
        let failed = |error| OfflineError::of_file(&path, error);
        if !path.try_exists().map_err(failed)? {
            let header = OutboxHeader { id: rand::random(), ..OutboxHeader::default() };
            folder.replace(&path, &[&header.encode()]).map_err(failed)?;
        }
        let bytes = fs::read(&path).map_err(failed)?;
        if format::is_other_version(&bytes) {
            let message = format!("{} was written by a later release of Oarlock", path.display());
            return Err(OfflineError::Invalid(message));
        }
        let parsed = format::parse(&bytes, rand::random());
        let file = File::options().write(true).open(&path).map_err(failed)?;
        let mut file = Self { folder, path: path.clone(), file, end: parsed.end, is_in_doubt: false };
        if parsed.damage.is_none() {
            // The last process may have died before it synced its last record, which is sent next.
            file.truncate(parsed.end).map_err(failed)?;
            file.note_accepted(&parsed.header);
        }
        Ok((file, parsed))
    }

    /// Returns whether the file must be written anew: after a failure, or because somebody has removed or cut it.
    pub(super) fn needs_rewrite(&self) -> bool {
        self.is_in_doubt || !fs::metadata(&self.path).is_ok_and(|file| file.len() == self.end)
    }

    /// Appends a record and syncs it. After an error, the file is as before.
    pub(super) fn append(&mut self, record: &OutboxRecord) -> io::Result<()> {
        let frame = record.frame(self.end);
        let written = self.write_at(self.end, &frame).and_then(|()| self.file.sync_data());
        match written {
            Ok(()) => self.end += frame.len() as u64,
            Err(_) => self.is_in_doubt = self.truncate(self.end).is_err(),
        }
        written
    }

    /// Updates the header after a record was synced. Needs neither a sync nor success, because the parser also finds
    /// records that the header does not name.
    pub(super) fn note_accepted(&mut self, header: &OutboxHeader) {
        let _ = self.write_at(0, &header.encode());
    }

    /// Stores a header with more covered writes, and empties the file if all are covered. Needs no free space.
    pub(super) fn note_covered(&mut self, header: &OutboxHeader) -> io::Result<()> {
        self.write_at(0, &header.encode())?;
        self.file.sync_data()?;
        if header.covered == header.accepted {
            self.truncate(HEADER_BYTES as u64).inspect_err(|_| self.is_in_doubt = true)?;
        }
        Ok(())
    }

    /// Replaces the whole file.
    pub(super) fn rewrite(&mut self, content: &[u8]) -> io::Result<()> {
        // After an error here the old file is still in place, and can be used further.
        atomic_file::replace(&self.path, &[content])?;
        self.is_in_doubt = true;
        sync_folder(&self.folder.path)?;
        self.file = File::options().write(true).open(&self.path)?;
        (self.end, self.is_in_doubt) = (content.len() as u64, false);
        Ok(())
    }

    /// Keeps a copy of the damaged file, as `outbox.damaged-CHECKSUM`.
    pub(super) fn keep_copy(&self) -> io::Result<()> {
        let content = fs::read(&self.path)?;
        let name = format!("{OUTBOX}.damaged-{:016x}", xxhash_rust::xxh3::xxh3_64(&content));
        self.folder.replace(&self.folder.path.join(name), &[&content])
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.write_all(bytes)
    }

    fn truncate(&mut self, end: u64) -> io::Result<()> {
        self.file.set_len(end)?;
        self.end = end;
        self.file.sync_data()
    }
}
