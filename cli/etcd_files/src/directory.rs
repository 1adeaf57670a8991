//! Finds a member's files: `member/snap/db`, the Raft snapshots `member/snap/*.snap`, and the log `member/wal/*.wal`.

use crate::{EtcdFileError, file};
use std::io;
use std::path::{Path, PathBuf};

/// The parts of a member's data that one source names.
#[derive(Debug)]
pub struct MemberFiles {
    /// `None` for a directory that etcd got as `--wal-dir`.
    pub database: Option<PathBuf>,
    /// A directory with at least one segment.
    pub wal: Option<PathBuf>,
}

impl MemberFiles {
    /// Looks into a data directory, its `member` or `member/snap`, or a directory of log segments.
    pub fn in_directory(directory: &Path) -> Result<Self, EtcdFileError> {
        for relative in ["member/snap/db", "snap/db", "db"] {
            let database = directory.join(relative);
            if database.try_exists().map_err(|error| EtcdFileError::new(&database, error))? {
                return Ok(Self { wal: wal_beside(&database)?, database: Some(database) });
            }
        }
        if !numbered_files(directory, "wal")?.is_empty() {
            return Ok(Self { database: None, wal: Some(directory.to_path_buf()) });
        }

        let reason = if directory.join("member/wal").is_dir() {
            "the database member/snap/db is missing. Copy the whole directory again. Data of etcd 2 cannot be imported"
        } else {
            "this is not a data directory of etcd, because it has no member/snap/db. Name the directory of etcd's \
             --data-dir, or a snapshot file"
        };
        Err(EtcdFileError::new(directory, reason))
    }
}

/// Returns the log of the data directory in which a database lies, directly or through a symbolic link.
pub fn wal_beside(database: &Path) -> Result<Option<PathBuf>, EtcdFileError> {
    let resolved = database.canonicalize().unwrap_or_default();
    for path in [database, &resolved] {
        let Some(snap) = path.parent().filter(|parent| parent.ends_with("snap")) else { continue };
        let wal = snap.with_file_name("wal");
        if !numbered_files(&wal, "wal")?.is_empty() {
            return Ok(Some(wal));
        }
    }
    Ok(None)
}

/// A log segment or a Raft snapshot, whose name has two hexadecimal numbers.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NumberedFile {
    /// The number of a segment, or the term of a snapshot.
    pub sequence: u64,
    /// The first index of a segment, or the last index of a snapshot.
    pub index: u64,
    pub path: PathBuf,
}

impl NumberedFile {
    fn parse(path: PathBuf) -> Option<Self> {
        let (sequence, index) = path.file_stem()?.to_str()?.split_once('-')?;
        let sequence = u64::from_str_radix(sequence, 16).ok()?;
        let index = u64::from_str_radix(index, 16).ok()?;
        Some(Self { sequence, index, path })
    }
}

/// Lists the files with this extension, oldest first. A missing directory has none.
pub fn numbered_files(directory: &Path, extension: &str) -> Result<Vec<NumberedFile>, EtcdFileError> {
    let entries = match directory.read_dir() {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(EtcdFileError::new(directory, error)),
    };

    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(|error| EtcdFileError::new(directory, error))?.path();
        if path.extension().is_some_and(|found| found == extension) {
            files.extend(NumberedFile::parse(path));
        }
    }
    files.sort();
    Ok(files)
}

/// Returns true if a Raft snapshot, which contains the store of the v2 API as JSON, has a client's key.
pub fn has_v2_keys(snapshot: &Path) -> io::Result<bool> {
    const CLIENT_KEY: &[u8] = br#""Path":"/1/"#;

    let mut input = file::open_regular(snapshot)?;
    let mut text = Vec::new();
    loop {
        let chunk = file::read_chunk(&mut input)?;
        if chunk.is_empty() {
            return Ok(false);
        }
        // A match may begin in the previous chunk.
        text.drain(..text.len().saturating_sub(CLIENT_KEY.len()));
        text.extend(chunk);
        if text.windows(CLIENT_KEY.len()).any(|window| window == CLIENT_KEY) {
            return Ok(true);
        }
    }
}
