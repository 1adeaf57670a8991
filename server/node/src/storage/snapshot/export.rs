//! Export and import of a snapshot as a single file, for `oarlock snapshot save` and `restore`. The file does not
//! contain the keys that sign tokens.

use super::without_secrets::CopyWithoutSecrets;
use super::{CHUNK_BYTES_MAX, Manifest, Position, SnapshotReader, SnapshotReceiver, TransferError};
use crate::storage::StorageError;
use crate::storage::dir_changes::remove_dir;
use crate::storage::stream::{StreamError, StreamReader, StreamWriter};
use crate::storage::table_damage::catch_damage;
use std::io::{Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

const MAGIC: &[u8; 8] = b"OARLOCKS";
const MANIFEST: u8 = b'M';
const DATA: u8 = b'D';
/// Time between two chunks while the snapshot is verified, so that the client does not time out.
const SILENCE_MAX: Duration = Duration::from_millis(200);

impl SnapshotReader {
    /// Writes the whole snapshot to `out`. Flushes it between steps that write nothing, so that the work ends as soon as
    /// its reader is gone.
    ///
    /// # Errors
    /// Writing to `out` failed, or the snapshot is damaged. The output then lacks its end.
    pub fn export(&self, out: &mut dyn Write) -> Result<(), StreamError> {
        out.flush().map_err(|source| StreamError::Io { action: "write", source })?;
        let clean = catch_damage(|| CopyWithoutSecrets::of(self)).and_then(|made| made);
        // RocksDB does not say why it cannot rewrite a table, so the verification looks for the cause.
        let clean = clean.map_err(|error| self.verify(|| true).err().unwrap_or(error))?;
        let source = clean.reader().unwrap_or(self);

        let mut export = SnapshotExport::begin(source, out)?;
        let mut written = Ok(true);
        let mut last_write = Instant::now();
        source.verify(|| {
            if last_write.elapsed() >= SILENCE_MAX {
                written = export.write_chunk();
                last_write = Instant::now();
            } else if let Err(error) = export.writer.flush() {
                written = Err(error);
            }
            written.is_ok()
        })?;

        while written? {
            written = export.write_chunk();
        }
        export.writer.end()
    }
}

/// An export that has written its manifest.
struct SnapshotExport<'a> {
    source: &'a SnapshotReader,
    writer: StreamWriter<'a>,
    position: Position,
    /// Checksum of the present file, up to the position.
    checksum: crc32fast::Hasher,
}

impl<'a> SnapshotExport<'a> {
    fn begin(source: &'a SnapshotReader, out: &'a mut dyn Write) -> Result<Self, StreamError> {
        let mut writer = StreamWriter::new(out, MAGIC)?;
        let mut payload = vec![MANIFEST];
        serde_json::to_writer(&mut payload, source.manifest())
            .expect("numbers, strings and lists always encode");
        writer.frame(&payload)?;
        Ok(Self { source, writer, position: Position::default(), checksum: crc32fast::Hasher::new() })
    }

    /// Writes the next chunk. Returns false if there is none.
    fn write_chunk(&mut self) -> Result<bool, StreamError> {
        let Some(file) = self.source.manifest().files.get(self.position.file as usize) else {
            return Ok(false);
        };
        let chunk = self.source.chunk(self.position, CHUNK_BYTES_MAX).map_err(stream_error)?;
        if !chunk.data.is_empty() {
            self.writer.frame(&[&[DATA], &chunk.data[..]].concat())?;
        }
        self.checksum.update(&chunk.data);
        self.position.offset += chunk.data.len() as u64;
        if self.position.offset < file.size {
            return Ok(true);
        }

        // The file may have changed after its blocks were verified, or may be one without blocks.
        if std::mem::take(&mut self.checksum).finalize() != file.crc {
            self.source.alarm.suspect();
            return Err(StorageError::DamagedTable(format!("{} has changed on the disk", file.name)).into());
        }
        self.position = Position { file: self.position.file + 1, offset: 0 };
        Ok(true)
    }
}

/// Imports a snapshot into the new directory `into`. The directory then contains `manifest.json` and the store in
/// `state`, verified and durable. After an error, there is nothing at `into`.
///
/// # Errors
/// All of [`StreamError`]; [`StorageError::WrongDirectory`] if `into` exists.
pub fn import(input: &mut dyn Read, into: &Path) -> Result<Manifest, StreamError> {
    if into.exists() {
        let what = "exists already".to_owned();
        let advice = "A snapshot is restored into a new directory only; name another one";
        return Err(StorageError::WrongDirectory { path: into.to_path_buf(), what, advice }.into());
    }
    let mut reader = StreamReader::new(input, MAGIC, "saved snapshot of Oarlock")?;
    let manifest: Manifest = match reader.frame()? {
        Some((MANIFEST, bytes)) => serde_json::from_slice(&bytes)
            .map_err(|error| reader.refuse(format!("its description does not read: {error}")))?,
        Some(_) | None => return Err(reader.refuse("its description is missing")),
    };
    manifest.check(manifest.meta.cluster_id).map_err(|error| reader.refuse(error.to_string()))?;
    let unfinished = into.with_extension("unfinished");
    remove_dir(&unfinished)?;
    let mut receiver =
        SnapshotReceiver::begin(unfinished.clone(), into.to_path_buf(), manifest).map_err(stream_error)?;
    let received = receive(&mut reader, &mut receiver)
        .and_then(|()| receiver.finish().map_err(|error| reader.refuse(error.to_string())));
    if received.is_err() {
        remove_dir(&unfinished)?;
    }
    received
}

fn receive(reader: &mut StreamReader<'_>, receiver: &mut SnapshotReceiver) -> Result<(), StreamError> {
    while let Some((kind, data)) = reader.frame()? {
        let Some(position) = receiver.position().filter(|_| kind == DATA) else {
            return Err(reader.refuse("it goes on after its last file"));
        };
        let crc = crc32fast::hash(&data);
        receiver.write_chunk(position, &data, crc).map_err(|error| match error {
            TransferError::Storage(error) => StreamError::Storage(error),
            TransferError::Refused(_) | TransferError::Gone(_) => reader.refuse(error.to_string()),
        })?;
    }
    Ok(())
}

/// Converts errors that only the local disk can cause.
fn stream_error(error: TransferError) -> StreamError {
    match error {
        TransferError::Storage(error) => StreamError::Storage(error),
        TransferError::Refused(what) => StreamError::Damaged { offset: 0, what },
        TransferError::Gone(index) => {
            StreamError::Damaged { offset: 0, what: format!("snapshot {index} is gone") }
        }
    }
}
