//! Temporary copies of a stopped member's log and state. Opening the originals would write to their files.

use super::TemporaryDir;
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::{StorageResult, io_error};
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

/// Size of the segment that the copy of a log may begin when it is opened, in bytes.
const SEGMENT_BYTES: u64 = 1 << 20;

/// Opens a copy of the log in the directory `member`.
pub(super) fn copy_log(member: &Path, into: &TemporaryDir) -> StorageResult<SegmentedLog> {
    let path = into.path().join("log");
    copy_files(&member.join("log"), &path)?;
    let options = LogOptions { segment_bytes: SEGMENT_BYTES, window_bytes: 0, salt: rand::random() };
    Ok(SegmentedLog::open(Box::new(RealDisk::default()), &path, options)?.0)
}

/// Opens a copy of the state in the directory `member`.
pub(super) fn copy_state(member: &Path, into: &TemporaryDir) -> StorageResult<Arc<RocksBase>> {
    let path = into.path().join("state");
    copy_files(&member.join("state"), &path)?;
    RocksBase::open(&path, &RocksOptions::default()).map(Arc::new)
}

/// Copies the files of a directory. Tables of the state never change, so links to them do as well.
fn copy_files(from: &Path, to: &Path) -> StorageResult<()> {
    fs::create_dir(to).map_err(|error| io_error("create", to, error))?;
    for entry in fs::read_dir(from).map_err(|error| io_error("list", from, error))? {
        let entry = entry.map_err(|error| io_error("list", from, error))?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let is_table = source.extension().is_some_and(|extension| extension == "sst");
        if !source.is_file() || is_table && fs::hard_link(&source, &target).is_ok() {
            continue;
        }
        // `fs::copy` would keep the permissions of a backup that is read-only.
        let copied =
            File::open(&source).and_then(|mut file| std::io::copy(&mut file, &mut File::create(&target)?));
        copied.map_err(|error| io_error("copy", &source, error))?;
    }
    Ok(())
}
