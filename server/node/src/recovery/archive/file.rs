//! Files of an archive: names, descriptions and contents. `docs/internals/archive-format.md` specifies them.
//!
//! A file is `body, description (JSON), length (u32), crc32 (u32), "OARLOCKA"`. The description comes last, so that a
//! body can be written as it arrives, and a snapshot file is also a saved snapshot.

use super::clock::FileClock;
use crate::core::consensus::RawEntry;
use crate::storage::dir_changes::sync_dir;
use crate::storage::{COUNTER_MAX, StorageResult, io_error};
use bytes::{Buf, Bytes};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const MAGIC: &[u8; 8] = b"OARLOCKA";
/// Number of this release's format.
pub(super) const FORMAT: u32 = 1;
/// Bytes after the description.
const FOOTER_BYTES: usize = 16;
/// Limit on the description with its footer, so that one read gets both.
const TRAILER_BYTES_MAX: u64 = 4096;
/// Bytes of an entry before its data: term, kind and length.
const ENTRY_HEADER_BYTES: usize = 16;
/// End of the year 9999, the last time that the name of a file can show.
const WRITTEN_MS_MAX: u64 = 253_402_300_799_999;
/// Ending of files that are being written.
pub(super) const PARTIAL: &str = ".partial";

/// Content of a file. Its name ends with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ArchiveFileKind {
    /// Entries from `first_index` to `last_index`.
    Entries,
    /// The state after `last_index`.
    Snapshot,
    /// Proof that no entry followed `last_index` until `time_ms`.
    Idle,
    /// Note that no member had the entries from `first_index` to `last_index` any more.
    Gap,
    /// Note that the archive begins after `last_index`. Earlier files are expired, or never existed.
    Start,
}

impl ArchiveFileKind {
    const ALL: [Self; 5] = [Self::Entries, Self::Snapshot, Self::Idle, Self::Gap, Self::Start];

    fn extension(self) -> &'static str {
        match self {
            Self::Entries => "entries",
            Self::Snapshot => "snapshot",
            Self::Idle => "idle",
            Self::Gap => "gap",
            Self::Start => "start",
        }
    }
}

/// The archive and the timeline to which a file belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileOrigin {
    /// Random number of the archive. A cluster's id would not do: clusters with the same flags have the same id.
    pub(super) archive_id: u64,
    pub(super) cluster_id: u64,
    pub(super) timeline: u64,
    /// End of the archive's previous timeline, after a failover.
    pub(super) fork: Option<TimelineFork>,
}

/// The last entry that a timeline shares with an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TimelineFork {
    /// The earlier timeline.
    pub(super) timeline: u64,
    pub(super) index: u64,
    pub(super) revision: u64,
    pub(super) time_ms: u64,
}

/// A member's state after an entry, with which a replay is compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DigestMark {
    pub(super) index: u64,
    /// The digest without secrets, in hexadecimal.
    pub(super) digest: String,
}

/// Description of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileDescription {
    pub(super) format: u32,
    pub(super) kind: ArchiveFileKind,
    #[serde(flatten)]
    pub(super) origin: FileOrigin,
    /// `last_index + 1` in a file without entries.
    pub(super) first_index: u64,
    pub(super) last_index: u64,
    /// Revision after `last_index`; an earlier one if the archiver was catching up.
    pub(super) revision: u64,
    /// Time up to which the entries through `last_index` include all acknowledged writes.
    pub(super) time_ms: u64,
    /// The archiver's clock.
    pub(super) written_ms: u64,
    pub(super) mark: Option<DigestMark>,
    /// [`entry_checksum`] of the entry `last_index`, if the archiver has seen it.
    pub(super) last_entry_crc: Option<u32>,
    /// Name of the newest snapshot file before this file, so that its loss is noticed.
    pub(super) snapshot: Option<String>,
    /// The time for which the archiver kept moments when it wrote this file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keep_ms: Option<u64>,
    #[serde(flatten)]
    pub(super) clock: FileClock,
    pub(super) body_bytes: u64,
    pub(super) body_crc: u32,
}

impl FileDescription {
    /// Name of the file. The time makes it unique, so that no file is ever replaced, not even a damaged one.
    pub(super) fn name(&self) -> String {
        let index = if self.kind == ArchiveFileKind::Snapshot { self.last_index } else { self.first_index };
        let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(self.written_ms));
        let time = time.to_string().replace(['-', ':'], "");
        format!("{}{time}.{}", name_prefix(self.origin.timeline, index), self.kind.extension())
    }

    /// Encodes the end of the file: the description and the footer.
    pub(super) fn trailer(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("numbers and strings always encode");
        let length = (json.len() as u32).to_le_bytes();
        [&json[..], &length, &crc32fast::hash(&json).to_le_bytes(), MAGIC].concat()
    }
}

/// Beginning of the names of the files for this index.
pub(super) fn name_prefix(timeline: u64, index: u64) -> String {
    format!("{timeline:04}-{index:012}-")
}

/// Parts of a file's name.
pub(super) struct ParsedName<'a> {
    pub(super) index: u64,
    /// Sorts like the time.
    pub(super) time: &'a str,
    pub(super) kind: ArchiveFileKind,
}

/// Splits the name of an archive's file; `None` for other files.
pub(super) fn parse_name(name: &str) -> Option<ParsedName<'_>> {
    let (stem, extension) = name.rsplit_once('.')?;
    let kind = ArchiveFileKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
    let mut parts = stem.splitn(3, '-');
    parts.next()?.parse::<u64>().ok()?;
    Some(ParsedName { index: parts.next()?.parse().ok()?, time: parts.next()?, kind })
}

fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// Reads the description of a file. Errors of the kind `InvalidData` describe damage.
pub(super) fn read_description(path: &Path) -> io::Result<FileDescription> {
    #[derive(Deserialize)]
    struct FormatOnly {
        format: u32,
    }
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    let mut tail = vec![0; size.min(TRAILER_BYTES_MAX) as usize];
    let offset = size - tail.len() as u64;
    file.read_exact_at(&mut tail, offset)?;
    let split = tail.split_last_chunk::<FOOTER_BYTES>().filter(|(_, footer)| footer.ends_with(MAGIC));
    let (before, footer) = split.ok_or_else(|| invalid("its end is cut off or overwritten"))?;
    let mut footer = &footer[..];
    let (length, crc) = (footer.get_u32_le() as usize, footer.get_u32_le());
    let json = before.len().checked_sub(length).map(|start| &before[start..]);
    let json = json.filter(|json| crc32fast::hash(json) == crc);
    let json = json.ok_or_else(|| invalid("its description does not match its checksum"))?;
    let unreadable = |error| invalid(format!("its description cannot be read: {error}"));
    let FormatOnly { format } = serde_json::from_slice(json).map_err(unreadable)?;
    if format != FORMAT {
        return Err(invalid(format!("it has format {format}; use the release that wrote it")));
    }
    let description: FileDescription = serde_json::from_slice(json).map_err(unreadable)?;
    if description.body_bytes != size - (length + FOOTER_BYTES) as u64 {
        return Err(invalid("it has another size than when it was written"));
    }
    let is_beyond_limit = description.first_index.max(description.last_index) > COUNTER_MAX;
    if is_beyond_limit || description.written_ms > WRITTEN_MS_MAX {
        return Err(invalid("its description has an impossible index or time"));
    }
    Ok(description)
}

/// Reads the body of a file into `out`, and compares its checksum.
pub(super) fn read_body(path: &Path, description: &FileDescription, out: &mut dyn Write) -> io::Result<()> {
    let mut body = File::open(path)?.take(description.body_bytes);
    let mut buffer = vec![0; description.body_bytes.min(1 << 20) as usize];
    let mut crc = crc32fast::Hasher::new();
    loop {
        let length = body.read(&mut buffer)?;
        if length == 0 {
            break;
        }
        crc.update(&buffer[..length]);
        out.write_all(&buffer[..length])?;
    }
    if crc.finalize() != description.body_crc {
        return Err(invalid("its content does not match its checksum"));
    }
    Ok(())
}

/// Appends an entry to a body that is not compressed yet.
pub(super) fn append_entry(body: &mut Vec<u8>, entry: &RawEntry) {
    body.extend_from_slice(&entry.term.to_le_bytes());
    body.extend_from_slice(&entry.kind.to_le_bytes());
    body.extend_from_slice(&(entry.data.len() as u32).to_le_bytes());
    body.extend_from_slice(&entry.data);
}

/// Checksum that tells an entry from another cluster's entry at the same index.
pub(super) fn entry_checksum(entry: &RawEntry) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&entry.term.to_le_bytes());
    crc.update(&entry.data);
    crc.finalize()
}

/// Compresses the body of an entries file.
pub(super) fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).and_then(|()| encoder.finish()).expect("writing to memory succeeds")
}

/// Reads all entries of an entries file.
pub(super) fn read_entries(path: &Path, description: &FileDescription) -> io::Result<Vec<RawEntry>> {
    let (mut compressed, mut body) = (Vec::new(), Vec::new());
    read_body(path, description, &mut compressed)?;
    GzDecoder::new(&compressed[..]).read_to_end(&mut body).map_err(|error| invalid(error.to_string()))?;
    let (mut rest, mut entries) = (Bytes::from(body), Vec::new());
    while rest.len() >= ENTRY_HEADER_BYTES {
        let (term, kind, length) = (rest.get_u64_le(), rest.get_u32_le(), rest.get_u32_le() as usize);
        if length > rest.len() {
            return Err(invalid("its last entry is incomplete"));
        }
        entries.push(RawEntry { term, kind, data: rest.split_to(length) });
    }
    if !rest.is_empty() || description.first_index + entries.len() as u64 != description.last_index + 1 {
        return Err(invalid("it has other entries than its description says"));
    }
    Ok(entries)
}

/// A file that is being written. Only its owner can read it. It is removed if it is dropped before it has its name.
pub struct PartialFile {
    file: File,
    path: PathBuf,
    bytes: u64,
    crc: crc32fast::Hasher,
}

impl PartialFile {
    /// Creates a hidden file in `dir`, whose name contains `name`.
    pub(super) fn create(dir: &Path, name: &str) -> StorageResult<Self> {
        let path = dir.join(format!(".{name}{PARTIAL}"));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(|error| io_error("create", &path, error))?;
        Ok(Self { file, path, bytes: 0, crc: crc32fast::Hasher::new() })
    }

    /// Appends to the body.
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub fn write(&mut self, data: &[u8]) -> StorageResult<()> {
        self.crc.update(data);
        self.bytes += data.len() as u64;
        self.file.write_all(data).map_err(|error| io_error("write", &self.path, error))
    }

    /// Makes the body so far durable, so that giving the file its name takes little time.
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub fn sync(&self) -> StorageResult<()> {
        self.file.sync_all().map_err(|error| io_error("write", &self.path, error))
    }

    /// Appends the description, with the size and checksum of the body, and gives the file its name durably.
    pub(super) fn finish(mut self, mut description: FileDescription) -> StorageResult<FileDescription> {
        (description.body_bytes, description.body_crc) = (self.bytes, self.crc.clone().finalize());
        self.write(&description.trailer())?;
        self.sync()?;
        let named = self.path.with_file_name(description.name());
        fs::rename(&self.path, &named).map_err(|error| io_error("create", &named, error))?;
        sync_dir(crate::storage::dir_changes::parent(&named))?;
        Ok(description)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // Fails after the rename. Otherwise the next archiver removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

/// Writes a whole file durably.
pub(super) fn write(dir: &Path, description: FileDescription, body: &[u8]) -> StorageResult<FileDescription> {
    let mut file = PartialFile::create(dir, &description.name())?;
    file.write(body)?;
    file.finish(description)
}
