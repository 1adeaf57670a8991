//! External merge sort: orders any number of keys in temporary files, with constant memory.

use crate::commands::bulk_write::{PlannedWrite, StoredWrites, WriteRecorder};
use bytes::Bytes;
use std::io;

/// Memory for keys and values that are not yet in a file.
const BUFFER_BYTES: usize = 1024 * 1024;

/// Collects keys with their values in any order.
#[derive(Default)]
pub struct KeySorter {
    buffer: Vec<PlannedWrite>,
    buffered_bytes: usize,
    /// Sorted files, like the digits of a binary counter: the one at position n holds 2^n buffers.
    runs: Vec<Option<StoredWrites>>,
    /// The lowest and the highest key so far.
    bounds: Option<(Bytes, Bytes)>,
    count: u64,
}

/// The keys of a file in key order, with their values. A key that the file has twice is here twice.
pub struct SortedFileKeys {
    /// The keys.
    pub writes: StoredWrites,
    /// The lowest and the highest key; `None` if there are no keys.
    pub bounds: Option<(Bytes, Bytes)>,
    /// Number of keys.
    pub count: u64,
}

impl KeySorter {
    /// Adds a key.
    pub fn add(&mut self, key: Bytes, value: Bytes) -> io::Result<()> {
        self.count += 1;
        self.buffered_bytes += size_of::<PlannedWrite>() + key.len() + value.len();
        self.bounds = Some(match self.bounds.take() {
            Some((lowest, highest)) => (lowest.min(key.clone()), highest.max(key.clone())),
            None => (key.clone(), key.clone()),
        });
        self.buffer.push(PlannedWrite { key, mod_revision: 0, value: Some(value), expires: false });
        if self.buffered_bytes < BUFFER_BYTES {
            return Ok(());
        }
        let mut run = self.store_buffer()?;
        for position in &mut self.runs {
            match position.take() {
                Some(earlier) => run = merge(earlier, run)?,
                None => {
                    *position = Some(run);
                    return Ok(());
                }
            }
        }
        self.runs.push(Some(run));
        Ok(())
    }

    /// Returns all keys in order.
    pub fn finish(mut self) -> io::Result<SortedFileKeys> {
        let last_run = self.store_buffer()?;
        let writes = self.runs.into_iter().flatten().try_fold(last_run, merge)?;
        Ok(SortedFileKeys { writes, bounds: self.bounds, count: self.count })
    }

    fn store_buffer(&mut self) -> io::Result<StoredWrites> {
        self.buffer.sort_by(|left, right| left.key.cmp(&right.key));
        self.buffered_bytes = 0;
        let mut run = WriteRecorder::new()?;
        self.buffer.drain(..).try_for_each(|write| run.add(&write))?;
        run.finish()
    }
}

fn merge(mut left: StoredWrites, mut right: StoredWrites) -> io::Result<StoredWrites> {
    let mut merged = WriteRecorder::new()?;
    let mut next_left = left.next().transpose()?;
    let mut next_right = right.next().transpose()?;
    loop {
        match (&next_left, &next_right) {
            (None, None) => return merged.finish(),
            (Some(write), Some(other)) if write.key <= other.key => {
                merged.add(write)?;
                next_left = left.next().transpose()?;
            }
            (Some(write), None) => {
                merged.add(write)?;
                next_left = left.next().transpose()?;
            }
            (_, Some(write)) => {
                merged.add(write)?;
                next_right = right.next().transpose()?;
            }
        }
    }
}
