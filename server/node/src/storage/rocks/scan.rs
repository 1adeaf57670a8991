//! Scans of the tables.
//!
//! A block holds only a few values of some KiB, so a list of them would take a system call and a place in the cache for
//! every few records. Such a scan reads ahead instead, past the cache. It begins like any other, because most scans end
//! after a few records, and reading ahead in every table would make them much slower.

use super::RocksBase;
use super::value_links::ValueLink;
use crate::storage::{NeedsValue, StorageResult, VisitStoredHead};
use bytes::Bytes;
use oarlock_types::command::successor;
use rocksdb::ReadOptions;
use std::ops::ControlFlow;

/// Size of the values that a scan visits before it reads ahead, in bytes.
const LONG_SCAN_BYTES: usize = 32 << 10;
/// Mean size of values below which a scan never reads ahead, in bytes. Each of their blocks serves many records.
const MEAN_VALUE_BYTES_MIN: usize = 1 << 10;
/// Bytes that are read from a table at once.
const READ_AHEAD_BYTES: usize = 128 << 10;

/// Direction of a scan, and the way in which it reads blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScanMode {
    /// Ascending, block by block, until reading ahead is worth it.
    Forward,
    /// Ascending, many blocks at once.
    ReadAhead,
    /// Descending, block by block, because RocksDB reads ahead only in the other direction.
    Reverse,
}

impl RocksBase {
    /// Implements [`BaseStore::scan_heads`](crate::storage::BaseStore::scan_heads).
    pub(super) fn scan_records(
        &self,
        (from, to): (&[u8], &[u8]),
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitStoredHead<'_>,
    ) -> StorageResult<()> {
        let mode = if reverse { ScanMode::Reverse } else { ScanMode::Forward };
        // The options of an iterator cannot change, so the rest needs another one.
        if let Some(rest) = self.scan_part(from, to, mode, needs_value, visit)? {
            self.scan_part(&rest, to, ScanMode::ReadAhead, needs_value, visit)?;
        }
        Ok(())
    }

    /// Visits records with one iterator. Returns the key from which to read ahead; `None` if the scan has ended.
    fn scan_part(
        &self,
        from: &[u8],
        to: &[u8],
        mode: ScanMode,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitStoredHead<'_>,
    ) -> StorageResult<Option<Bytes>> {
        if from >= to {
            return Ok(None);
        }

        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        if mode == ScanMode::ReadAhead {
            options.set_readahead_size(READ_AHEAD_BYTES);
            options.fill_cache(false);
        }
        let mut cursor = self.db.raw_iterator_cf_opt(self.state(), options);
        match mode {
            ScanMode::Forward | ScanMode::ReadAhead => cursor.seek_to_first(),
            ScanMode::Reverse => cursor.seek_to_last(),
        }

        let mut records = 0;
        let mut bytes = 0;
        while let Some((key, stored)) = cursor.item() {
            if self.visit_stored(key, stored, needs_value, visit)?.is_break() {
                return Ok(None);
            }
            records += 1;
            bytes += stored.len();
            match mode {
                ScanMode::Forward if bytes >= LONG_SCAN_BYTES.max(records * MEAN_VALUE_BYTES_MIN) => {
                    return Ok(Some(successor(key)));
                }
                ScanMode::Forward | ScanMode::ReadAhead => cursor.next(),
                ScanMode::Reverse => cursor.prev(),
            }
        }
        cursor.status().map_err(|error| self.error(&error))?;
        Ok(None)
    }

    /// Visits a stored record, or the record that it stands for if it is a link.
    fn visit_stored(
        &self,
        key: &[u8],
        stored: &[u8],
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitStoredHead<'_>,
    ) -> StorageResult<ControlFlow<()>> {
        let Some(link) = ValueLink::parse(key, stored) else { return Ok(visit(key, stored, None)) };
        if let Some(omitted) = link.omitted_value()
            && !needs_value(key)
        {
            return Ok(visit(key, link.head, Some(omitted)));
        }
        let record = self.whole_record(key, stored)?;
        Ok(record.map_or(ControlFlow::Continue(()), |record| visit(key, &record, None)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::BaseStore;
    use crate::storage::fault_disk::TestRandom;
    use crate::storage::memory::MemoryBase;
    use crate::storage::rocks::RocksOptions;
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
    use std::collections::BTreeMap;

    fn records(
        base: &dyn BaseStore,
        [from, to]: &[Bytes; 2],
        reverse: bool,
        limit: usize,
    ) -> Vec<[Bytes; 2]> {
        let mut found = Vec::new();
        base.scan(from, to, reverse, &mut |key, value| {
            found.push([key, value].map(Bytes::copy_from_slice));
            if found.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
        .expect("the tables are intact");
        found
    }

    /// Draws from few keys, many of which are the direct successors of others.
    fn key(random: &mut TestRandom) -> Bytes {
        let rest = (0..random.below(6)).map(|_| random.below(3) as u8);
        std::iter::once(b'k').chain(rest).collect()
    }

    #[test]
    fn any_scan_sees_the_same_records_as_in_memory() -> StorageResult<()> {
        for seed in 1..=5 {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let tables = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
            let memory = MemoryBase::new();
            let mut random = TestRandom(seed);
            for number in 0..4 {
                let mut batch = BTreeMap::new();
                for _ in 0..100 {
                    let value = Bytes::from(vec![number; 1 << random.below(17)]);
                    batch.insert(key(&mut random), (random.below(5) > 0).then_some(value));
                }
                tables.write(&mut batch.clone().into_iter())?;
                memory.write(&mut batch.into_iter())?;
            }

            for _ in 0..200 {
                let mut range = [key(&mut random), key(&mut random)];
                range.sort();
                let reverse = random.below(4) == 0;
                let limit = 1 + random.below(60) as usize;
                let expected = records(&memory, &range, reverse, limit);
                assert!(records(&tables, &range, reverse, limit) == expected, "seed {seed}: {range:?}");
            }
        }
        Ok(())
    }

    #[test]
    fn only_a_long_scan_of_large_values_reads_ahead() -> StorageResult<()> {
        // Size of the values, records to visit, and the expected number of blocks that are read one by one.
        for (value_bytes, limit, expected) in [(4096, 1_000, 3..20), (4096, 6, 3..20), (500, 1_000, 50..80)] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default())?;
            let value = Bytes::from(vec![7; value_bytes]);
            base.write(&mut (1_000..2_000).map(|number| (format!("k{number}").into(), Some(value.clone()))))?;

            set_perf_stats(PerfStatsLevel::EnableCount);
            let mut work = PerfContext::default();
            work.reset();
            let found = records(&base, &["k".into(), "l".into()], false, limit);
            let blocks = work.metric(PerfMetric::BlockReadCount);
            set_perf_stats(PerfStatsLevel::Disable);

            assert_eq!(found.len(), limit);
            assert!(expected.contains(&blocks), "{blocks} blocks for {limit} values of {value_bytes} bytes");
        }
        Ok(())
    }
}
