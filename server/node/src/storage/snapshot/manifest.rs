//! Manifest of a snapshot: the list of its files with their checksums.

use super::TransferError;
use super::expiry::{ChecksummedFiles, fingerprint};
use crate::storage::records::StateMeta;
use crate::storage::{StorageResult, io_error};
use crc32fast::Hasher;
use oarlock_types::ClusterId;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Limit on the number of files in a snapshot, to check the claims of a peer. A store has far fewer.
const FILES_MAX: usize = 100_000;
const NAME_BYTES_MAX: usize = 100;
const READ_BYTES: usize = 1 << 20;

/// Description of a snapshot: metadata of the state, and the list of files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Metadata of the state.
    pub meta: StateMeta,
    /// The files, ordered by name.
    pub files: Vec<SnapshotFile>,
}

/// File in a snapshot, with its size and checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Name within the store's directory.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Crc32 of the content.
    pub crc: u32,
}

impl Manifest {
    /// Creates a manifest of the files in `dir`, and makes them durable. Each file is read once. Only files that are
    /// hard links into the previous snapshot need not be read, as its manifest describes them; this is most of a
    /// store. The same holds for the files of an `expired` snapshot.
    pub(super) fn of_dir(
        dir: &Path,
        meta: StateMeta,
        before: Option<(&Path, &Self)>,
        expired: &ChecksummedFiles,
    ) -> StorageResult<Self> {
        let entries = fs::read_dir(dir).map_err(|error| io_error("list", dir, error))?;
        let mut files = Vec::new();
        for entry in entries {
            let path = entry.map_err(|error| io_error("list", dir, error))?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
            let linked = before.and_then(|(old, manifest)| manifest.linked(&name, &old.join(&name), &path));
            let remembered = || expired.get(&fingerprint(&path)?).filter(|file| file.name == name);
            if let Some(known) = linked.or_else(remembered) {
                files.push(known.clone());
                continue;
            }
            let (size, crc) = size_and_crc(&path).map_err(|error| io_error("read", &path, error))?;
            files.push(SnapshotFile { name, size, crc });
        }
        files.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { meta, files })
    }

    /// The entry for `name`, if `own` and `other` are the same file on disk.
    fn linked(&self, name: &str, own: &Path, other: &Path) -> Option<&SnapshotFile> {
        let place = self.files.binary_search_by(|file| file.name.as_str().cmp(name)).ok()?;
        let (own, other) = (fs::metadata(own).ok()?, fs::metadata(other).ok()?);
        let is_same = (own.dev(), own.ino()) == (other.dev(), other.ino());
        Some(&self.files[place]).filter(|file| is_same && file.size == other.len())
    }

    /// Total size of the files, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.size).sum()
    }

    /// Checks a manifest from a peer or a file. The names must be plain and in order, so that no file is written
    /// twice or outside of the snapshot's directory.
    pub(super) fn check(&self, cluster_id: u64) -> Result<(), TransferError> {
        if self.meta.cluster_id != cluster_id {
            let (here, there) = (ClusterId(cluster_id), ClusterId(self.meta.cluster_id));
            let what = format!("it is of cluster {there}, not of {here}");
            return Err(TransferError::Refused(what));
        }
        if self.files.is_empty() || self.files.len() > FILES_MAX {
            return Err(TransferError::Refused(format!("it has {} files", self.files.len())));
        }
        if let Some(file) = self.files.iter().find(|file| !is_plain(&file.name)) {
            return Err(TransferError::Refused(format!("{:?} is no file name", file.name)));
        }
        if !self.files.is_sorted_by(|one, other| one.name < other.name) {
            return Err(TransferError::Refused("its files are not in order".into()));
        }
        Ok(())
    }
}

fn is_plain(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.bytes().all(plain) && !name.starts_with('.')
}

/// Reads a whole file, and makes it durable. Returns its size and checksum.
pub(super) fn size_and_crc(path: &Path) -> std::io::Result<(u64, u32)> {
    let mut file = File::open(path)?;
    let mut hasher = Hasher::new();
    let mut buffer = vec![0; READ_BYTES];
    let mut size = 0;
    loop {
        let length = file.read(&mut buffer)?;
        if length == 0 {
            break;
        }
        hasher.update(&buffer[..length]);
        size += length as u64;
    }
    file.sync_all()?;
    Ok((size, hasher.finalize()))
}
