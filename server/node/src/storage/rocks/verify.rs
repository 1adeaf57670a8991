//! Verification of all block checksums of a store that nobody writes.

use super::{RocksOptions, STATE, database_options, state_error};
use crate::storage::{StorageError, StorageResult};
use rocksdb::statistics::{StatsLevel, Ticker};
use rocksdb::{DB, Options, ReadOptions};
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

/// The store is open beside the one that serves requests, and each block is read only once.
const OPTIONS: RocksOptions = RocksOptions { cache_bytes: 0, background_jobs: 1, open_files_max: 32 };
/// Bytes that are read between two calls of the [pace](VerifyPace).
const STEP_BYTES: usize = 256 << 10;
/// Cost of a record besides its bytes.
const RECORD_BYTES: usize = 64;
/// Speed limit of a verification that somebody waits for.
const BYTES_PER_MICROSECOND: usize = 512;

/// Function that gets the number of bytes that were read since its last call. It may pause, or end the verification.
pub type VerifyPace<'a> = dyn FnMut(usize) -> ControlFlow<()> + 'a;

/// Paces a verification that somebody waits for, so that it leaves the disk to the log from time to time.
pub fn yield_to_writes(bytes: usize) -> ControlFlow<()> {
    std::thread::sleep(Duration::from_micros((bytes / BYTES_PER_MICROSECOND) as u64));
    ControlFlow::Continue(())
}

/// Reads every block of the store in `path` from its files, and changes none of them. Returns false if `pace` has ended
/// that early.
///
/// # Errors
/// [`StorageError::DamagedTable`], and other errors of RocksDB.
pub fn verify_tables(path: &Path, pace: &mut VerifyPace<'_>) -> StorageResult<bool> {
    let mut options = database_options(&OPTIONS);
    options.enable_statistics();
    options.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    let mut family = Options::default();
    // Only a store that uses filters reads them.
    family.set_block_based_table_factory(&super::table_options(&super::cache(0), super::TableIndex::Whole));
    let db = DB::open_cf_with_opts_for_read_only(&options, path, [(STATE, family)], false);
    let db = db.map_err(|error| state_error(path, &error))?;

    let mut reading = ReadOptions::default();
    reading.fill_cache(false);
    #[allow(
        deprecated,
        reason = "nothing else reaches the blocks of removed ranges, which a merge still reads"
    )]
    reading.set_ignore_range_deletions(true);
    let state = db.cf_handle(STATE).expect("the column family was opened with the database");
    let mut cursor = db.raw_iterator_cf_opt(state, reading);

    let mut step_bytes = 0;
    cursor.seek_to_first();
    while let Some((key, value)) = cursor.item() {
        step_bytes += RECORD_BYTES + key.len() + value.len();
        if step_bytes >= STEP_BYTES && pace(std::mem::take(&mut step_bytes)).is_break() {
            return Ok(false);
        }
        cursor.next();
    }
    cursor.status().map_err(|error| state_error(path, &error))?;

    // RocksDB goes on without a filter that it cannot read, and only counts that.
    if options.get_ticker_count(Ticker::BlockChecksumMismatchCount) > 0 {
        return Err(StorageError::DamagedTable(format!("{}: a block has a wrong checksum", path.display())));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::super::{RocksBase, range_removals::RUN_LENGTH};
    use super::*;
    use crate::storage::BaseStore;
    use bytes::Bytes;
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
    }

    /// Saves a store with current, overwritten and removed records, and with history.
    fn save_store(dir: &Path) -> PathBuf {
        let base = RocksBase::create(&dir.join("state"), &RocksOptions::default()).unwrap();
        base.db.set_options_cf(base.state(), &[("disable_auto_compactions", "true")]).unwrap();
        let write = |space: char, numbers: std::ops::Range<usize>, value: Option<&'static str>| {
            let key = |number| Bytes::from(format!("{space}{number:08}"));
            base.write(&mut numbers.map(|number| (key(number), value.map(Bytes::from)))).unwrap();
        };
        write('h', 0..200, Some("event"));
        write('k', 0..2 * RUN_LENGTH, Some("old"));
        write('k', 0..20, Some("new"));
        write('k', 30..2 * RUN_LENGTH - 1, None);

        base.checkpoint(&dir.join("saved")).unwrap();
        dir.join("saved")
    }

    #[test]
    fn a_flipped_bit_is_found_in_every_part_of_every_table() {
        let dir = tempfile::tempdir().unwrap();
        let saved = save_store(dir.path());
        let verify = || verify_tables(&saved, &mut |_| ControlFlow::Continue(()));
        let intact = files(&saved);
        assert!(verify().unwrap());
        assert!(files(&saved) == intact, "the verification has changed the store");

        let mut missed = Vec::new();
        for (path, bytes) in
            intact.iter().filter(|(path, _)| path.extension().is_some_and(|end| end == "sst"))
        {
            // The small blocks and the footer are at the end.
            let footer = bytes.len() - 53..bytes.len();
            for offset in (0..bytes.len()).step_by(bytes.len() / 40).chain(footer) {
                let mut damaged = bytes.clone();
                damaged[offset] ^= 1 << (offset % 8);
                std::fs::write(path, damaged).unwrap();
                match verify() {
                    Err(StorageError::DamagedTable(_)) => {}
                    other => missed.push((path.file_name(), bytes.len() - offset, other)),
                }
            }
            std::fs::write(path, bytes).unwrap();
        }
        assert!(missed.is_empty(), "{missed:?}");
    }
}
