//! Receiver of a snapshot transfer.

use super::manifest::size_and_crc;
use super::{CHUNK_BYTES_MAX, MANIFEST, Manifest, Position, STATE, TransferError};
use crate::storage::checked_file;
use crate::storage::dir_changes::{remove_dir, rename, sync_dir};
use crate::storage::rocks::{verify_tables, yield_to_writes};
use crate::storage::{SYNC_BYTES, StorageError, StorageResult, io_error};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Receives a snapshot, file by file. If it is dropped, the received files remain, and
/// [`SnapshotStore::begin`](super::SnapshotStore::begin) with the same manifest resumes the transfer.
///
/// Files received before a restart are trusted only after [`SnapshotReceiver::finish`] has read them all.
pub struct SnapshotReceiver {
    unfinished: PathBuf,
    complete: PathBuf,
    manifest: Manifest,
    position: Position,
    current: Option<File>,
}

impl SnapshotReceiver {
    pub(super) fn begin(
        unfinished: PathBuf,
        complete: PathBuf,
        manifest: Manifest,
    ) -> Result<Self, TransferError> {
        let mut receiver =
            Self { unfinished, complete, manifest, position: Position::default(), current: None };
        if receiver.holds_same(&receiver.complete)? {
            receiver.position.file = receiver.manifest.files.len() as u32;
            return Ok(receiver);
        }
        remove_dir(&receiver.complete)?;
        if receiver.holds_same(&receiver.unfinished)? {
            receiver.go_to(0)?;
        } else {
            remove_dir(&receiver.unfinished)?;
            let state = receiver.unfinished.join(STATE);
            fs::create_dir_all(&state).map_err(|error| io_error("create", &state, error))?;
            checked_file::write(&receiver.unfinished.join(MANIFEST), &receiver.manifest)?;
        }
        receiver.skip_complete_files()?;
        Ok(receiver)
    }

    /// Manifest of the snapshot.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Position at which the next chunk must begin; `None` when everything was received.
    pub fn position(&self) -> Option<Position> {
        ((self.position.file as usize) < self.manifest.files.len()).then_some(self.position)
    }

    /// Stores the chunk that begins at [`Self::position`].
    ///
    /// # Errors
    /// [`TransferError::Refused`] for another position, a wrong checksum or too many bytes. Nothing is stored then,
    /// and the transfer may continue.
    pub fn write_chunk(&mut self, position: Position, data: &[u8], crc: u32) -> Result<(), TransferError> {
        let refuse = |what: String| Err(TransferError::Refused(what));
        if self.position() != Some(position) {
            return refuse(format!("a chunk for {position:?} came instead of one for {:?}", self.position()));
        }
        let file = &self.manifest.files[position.file as usize];
        if data.is_empty() || data.len() > CHUNK_BYTES_MAX || data.len() as u64 > file.size - position.offset
        {
            return refuse(format!("a chunk of {} bytes does not fit into {}", data.len(), file.name));
        }
        if crc32fast::hash(data) != crc {
            return refuse(format!("a chunk of {} does not match its checksum", file.name));
        }
        let path = self.file_path(position.file);
        let current = match &mut self.current {
            Some(current) => current,
            None => self.current.insert(open(&path)?),
        };
        current.write_all_at(data, position.offset).map_err(|error| io_error("write", &path, error))?;
        if position.offset / SYNC_BYTES != (position.offset + data.len() as u64) / SYNC_BYTES {
            current.sync_data().map_err(|error| io_error("sync", &path, error))?;
        }
        self.position.offset += data.len() as u64;
        self.skip_complete_files()?;
        Ok(())
    }

    /// Reads all files, verifies them by the manifest and by their own checksums, and makes them durable.
    ///
    /// # Errors
    /// [`TransferError::Refused`] if something is missing or a file differs. Differing files are removed, so that a
    /// resumed transfer gets them again.
    pub fn finish(mut self) -> Result<Manifest, TransferError> {
        if let Some(position) = self.position() {
            return Err(TransferError::Refused(format!("it was finished before {position:?} arrived")));
        }
        if self.holds_same(&self.complete)? {
            return Ok(self.manifest);
        }

        self.current = None;
        let mut differing = Vec::new();
        for (place, file) in self.manifest.files.iter().enumerate() {
            let path = self.file_path(place as u32);
            let found = size_and_crc(&path).map_err(|error| io_error("read", &path, error))?;
            if found != (file.size, file.crc) {
                checked_file::remove(&path)?;
                differing.push(file.name.as_str());
            }
        }
        if !differing.is_empty() {
            let what = format!("{} arrived with other content than announced", differing.join(", "));
            return Err(TransferError::Refused(what));
        }

        // A sender of release 0.4 does not verify its tables.
        match verify_tables(&self.unfinished.join(STATE), &mut yield_to_writes) {
            Ok(_) => {}
            Err(damage @ StorageError::DamagedTable(_)) => {
                remove_dir(&self.unfinished)?;
                return Err(TransferError::Refused(format!(
                    "its source has given tables that cannot be read: {damage}"
                )));
            }
            Err(error) => return Err(TransferError::Refused(format!("it cannot be verified: {error}"))),
        }

        sync_dir(&self.unfinished.join(STATE))?;
        rename(&self.unfinished, &self.complete)?;
        Ok(self.manifest)
    }

    /// Returns whether `dir` contains the same snapshot.
    fn holds_same(&self, dir: &Path) -> StorageResult<bool> {
        // An unreadable manifest counts as missing, so the transfer begins anew.
        let found = checked_file::read::<Manifest>(&dir.join(MANIFEST)).unwrap_or(None);
        Ok(found.as_ref() == Some(&self.manifest) && dir.join(STATE).is_dir())
    }

    /// Moves to the next file when the current one is complete. Skips empty files and those that already exist.
    fn skip_complete_files(&mut self) -> StorageResult<()> {
        while let Some(file) = self.manifest.files.get(self.position.file as usize) {
            if self.position.offset < file.size {
                return Ok(());
            }
            if file.size == 0 {
                open(&self.file_path(self.position.file))?;
            }
            self.current = None;
            self.go_to(self.position.file + 1)?;
        }
        Ok(())
    }

    /// Moves to the file with this number, part of which may already exist.
    fn go_to(&mut self, place: u32) -> StorageResult<()> {
        self.position = Position { file: place, offset: 0 };
        let Some(file) = self.manifest.files.get(place as usize) else {
            return Ok(());
        };
        let path = self.file_path(place);
        match fs::metadata(&path) {
            Ok(metadata) if metadata.len() <= file.size => self.position.offset = metadata.len(),
            Ok(_) => checked_file::remove(&path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io_error("measure", &path, error)),
        }
        Ok(())
    }

    fn file_path(&self, place: u32) -> PathBuf {
        self.unfinished.join(STATE).join(&self.manifest.files[place as usize].name)
    }
}

fn open(path: &Path) -> StorageResult<File> {
    let opened = OpenOptions::new().write(true).create(true).truncate(false).open(path);
    opened.map_err(|error| io_error("create", path, error))
}
