//! Reads the snapshots and data directories of etcd 3.4 to 3.7, and writes snapshots that etcd's tools restore.
//!
//! [`open`] never changes its sources. It does not replay etcd's write-ahead log (WAL), but refuses a database that
//! may lack one of its entries. Keys and their history are streamed; only leases, users and roles are held in memory.
//!
//! Modules in reading order: `contents` has the data; `bolt` has the pages of the file, and `schema` the records in
//! them; `database` reads those, and `snapshot_writer` writes them; `file` recognizes and checks one file; `wal` reads
//! a log; `directory` finds a member's files; `sources` chooses the member, and compares its database with the logs.

mod bolt;
mod contents;
mod database;
mod directory;
mod file;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod schema;
mod snapshot_writer;
mod sources;
#[cfg(test)]
mod tests;
mod wal;

pub use contents::{EtcdContents, EtcdLease, EtcdPermission, EtcdRole, EtcdRow, EtcdUser, RowChange};
pub use database::{EtcdDatabase, EtcdRows, SourceKind};
pub use snapshot_writer::EtcdSnapshotWriter;
pub use sources::open;
pub use wal::alarms::{AlarmChange, EtcdWalStream};

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Progress or a warning of [`open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenEvent<'a> {
    /// Work on this file or directory begins.
    Reading(&'a Path),
    /// Progress of one pass over it. A compressed snapshot takes two passes.
    Progress {
        /// Bytes that have been read.
        done: u64,
        /// Bytes of the whole pass.
        total: u64,
    },
    /// A reason why the source may lack data.
    Warning(&'a str),
}

type Reporter<'a> = &'a mut dyn FnMut(OpenEvent<'_>);

/// Error for a file or directory that cannot be imported.
#[derive(Debug, Error)]
#[error("{}: {reason}", path.display())]
pub struct EtcdFileError {
    /// The file or directory.
    pub path: PathBuf,
    /// The cause, with advice if there is any.
    pub reason: String,
}

impl EtcdFileError {
    fn new(path: &Path, reason: impl ToString) -> Self {
        Self { path: path.to_path_buf(), reason: reason.to_string() }
    }
}

/// Returns the error for bytes that etcd cannot have written.
fn damaged(detail: impl Display) -> io::Error {
    let advice = "Use another copy, or save a new snapshot with `etcdctl snapshot save`";
    io::Error::new(io::ErrorKind::InvalidData, format!("the file is damaged: {detail}. {advice}"))
}

/// Returns the error for a file that ends too early.
fn cut_off(detail: impl Display) -> io::Error {
    let advice = "Copy it again, or save a new snapshot with `etcdctl snapshot save`";
    io::Error::new(io::ErrorKind::UnexpectedEof, format!("the file is cut off: {detail}. {advice}"))
}
