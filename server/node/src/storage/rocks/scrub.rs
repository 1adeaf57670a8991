//! A long read of the whole state, beside the member's work.

use super::RocksBase;
use crate::storage::{StorageResult, VisitRecord};
use oarlock_state::keys;
use rocksdb::ReadOptions;

impl RocksBase {
    /// Visits all records but the history, as they were at one moment, without filling the cache.
    ///
    /// # Errors
    /// A table cannot be read, or has a wrong checksum.
    pub fn scan_without_history(&self, visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut cursor = self.db.raw_iterator_cf_opt(self.state(), options);
        // The store's own records come before the first space.
        cursor.seek(keys::Space::ALL[0].start());
        while let Some((key, value)) = cursor.item() {
            if keys::is_history(key) {
                let next_space = [key[0] + 1];
                cursor.seek(next_space);
            } else if visit(key, value).is_break() {
                return Ok(());
            } else {
                cursor.next();
            }
        }
        cursor.status().map_err(|error| self.error(&error))
    }
}
