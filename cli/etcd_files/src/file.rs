//! Opens one snapshot or database: locks it, recognizes it by content, unpacks it, and checks length and checksum.

use crate::bolt::{self, BoltReader};
use crate::{EtcdDatabase, EtcdFileError, OpenEvent, Reporter, SourceKind, cut_off, damaged};
use flate2::read::MultiGzDecoder;
use sha2::{Digest, Sha256};
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Length of the SHA-256 at the end of a snapshot.
const CHECKSUM_BYTES: u64 = 32;

/// Divisor of the length of every database. etcd, too, recognizes a snapshot by the remainder.
const SECTOR_BYTES: u64 = 512;

/// Length of one read. The first one contains both meta pages.
const CHUNK_BYTES: usize = 4 * bolt::PAGE_BYTES_MAX;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Offset, signature and description of the files that must be unpacked with another tool.
const PACKED_FORMATS: [(usize, &[u8], &str); 7] = [
    (0, b"PK\x03\x04", "a zip archive"),
    (257, b"ustar", "a tar archive"),
    (0, b"\x28\xb5\x2f\xfd", "compressed by zstd"),
    (0, b"\xfd7zXZ\0", "compressed by xz"),
    (0, b"BZh", "compressed by bzip2"),
    (0, b"\x04\x22\x4d\x18", "compressed by lz4"),
    (0, GZIP_MAGIC, "compressed twice by gzip"),
];

/// Opens a file without looking at any log.
pub fn open_database(
    path: &Path,
    scratch: &Path,
    report: Reporter<'_>,
) -> Result<EtcdDatabase, EtcdFileError> {
    report(OpenEvent::Reading(path));
    let database = open_uncompressed(path, scratch, report).and_then(|file| read_checked(path, file, report));
    database.map_err(|error| EtcdFileError::new(path, error))
}

fn open_uncompressed(path: &Path, scratch: &Path, report: Reporter<'_>) -> io::Result<File> {
    let mut file = open_regular(path)?;
    match file.try_lock_shared() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(io::Error::other(
                "the file is in use, probably by etcd. Save a snapshot with `etcdctl snapshot save`, or stop etcd",
            ));
        }
        Err(TryLockError::Error(error)) => report(OpenEvent::Warning(&format!(
            "{} cannot be locked: {error}. Make sure that etcd is not using it",
            path.display()
        ))),
    }

    let head = read_chunk(&mut file)?;
    if head.starts_with(GZIP_MAGIC) {
        file.rewind()?;
        return unpack(file, scratch, report);
    }
    check_format(&head)?;
    Ok(file)
}

/// Opens a file for reading. Refuses a pipe, for which the call could wait forever.
pub fn open_regular(path: &Path) -> io::Result<File> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("this is not a regular file. Save the data into a file first"));
    }
    File::open(path)
}

/// Reads the next chunk, which is short only at the end.
pub fn read_chunk(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    input.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
    Ok(chunk)
}

/// Refuses a file that is not a bbolt database, and says what it is.
fn check_format(head: &[u8]) -> io::Result<()> {
    let has =
        |offset: usize, signature: &[u8]| head.get(offset..).is_some_and(|rest| rest.starts_with(signature));
    if bolt::has_magic(head) {
        return Ok(());
    }
    if let Some((.., format)) = PACKED_FORMATS.iter().find(|(offset, signature, _)| has(*offset, signature)) {
        return Err(io::Error::other(format!("the file is {format}. Unpack it first")));
    }

    Err(io::Error::other(if head.is_empty() {
        "the file is empty. Save a snapshot with `etcdctl snapshot save`"
    } else if has(0, b"OARLOCKS") {
        "this is a snapshot of Oarlock, not of etcd. Restore it with `oarlock snapshot restore`"
    } else {
        "this is not a snapshot or database of etcd. Name a file of `etcdctl snapshot save`, a data directory, or its \
         file member/snap/db"
    }))
}

/// Unpacks a gzip file into a file without a name, which disappears even if the process is killed.
fn unpack(packed: File, scratch: &Path, report: Reporter<'_>) -> io::Result<File> {
    let read_error = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => cut_off("its gzip stream is incomplete"),
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => damaged(error),
        _ => error,
    };
    let scratch = if scratch.as_os_str().is_empty() { Path::new(".") } else { scratch };
    let write_error = |error: io::Error| {
        io::Error::other(format!("the file cannot be unpacked into {}: {error}", scratch.display()))
    };

    // The format is checked first, so that a wrong file does not fill the disk.
    let total = packed.metadata()?.len();
    let mut decoder = MultiGzDecoder::new(packed);
    let mut chunk = read_chunk(&mut decoder).map_err(read_error)?;
    check_format(&chunk)?;

    let mut unpacked = tempfile::tempfile_in(scratch).map_err(write_error)?;
    while !chunk.is_empty() {
        unpacked.write_all(&chunk).map_err(write_error)?;
        chunk = read_chunk(&mut decoder).map_err(read_error)?;
        report(OpenEvent::Progress { done: decoder.get_mut().stream_position()?, total });
    }
    Ok(unpacked)
}

fn read_checked(path: &Path, file: File, report: Reporter<'_>) -> io::Result<EtcdDatabase> {
    let length = file.metadata()?.len();
    let bolt = BoltReader::new(Box::new(file.try_clone()?), length)?;
    let kind = match length % SECTOR_BYTES {
        0 => SourceKind::BareDatabase,
        CHECKSUM_BYTES => SourceKind::Snapshot,
        1..CHECKSUM_BYTES => return Err(cut_off("it ends inside its checksum")),
        _ => return Err(damaged("it ends inside a page, so it was cut off or something was appended")),
    };

    if kind == SourceKind::Snapshot {
        let mut stored = [0; CHECKSUM_BYTES as usize];
        file.read_exact_at(&mut stored, length - CHECKSUM_BYTES)?;
        if sha256(&file, length - CHECKSUM_BYTES, report)? != stored {
            return Err(damaged("its SHA-256 checksum is wrong"));
        }
    }
    if bolt.has_damaged_meta {
        report(OpenEvent::Warning(&format!(
            "one of the two meta pages of {} is damaged, so its last transaction may be missing",
            path.display()
        )));
    }
    EtcdDatabase::read(path, kind, bolt)
}

/// Returns the SHA-256 of the first `total` bytes.
pub fn sha256(file: &File, total: u64, report: Reporter<'_>) -> io::Result<[u8; CHECKSUM_BYTES as usize]> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut done = 0;
    while done < total {
        let chunk = &mut buffer[..(total - done).min(CHUNK_BYTES as u64) as usize];
        file.read_exact_at(chunk, done)?;
        hash.update(&*chunk);
        done += chunk.len() as u64;
        report(OpenEvent::Progress { done, total });
    }
    Ok(hash.finalize().into())
}
