//! A long read of the whole state, beside the member's work.

use super::RocksBase;
use super::value_links::ValueLink;
use crate::storage::{StorageResult, VisitRecord};
use bytes::Bytes;
use oarlock_state::keys;
use rocksdb::{DBRawIterator, ReadOptions};

impl RocksBase {
    /// Visits all records but the history, as they were at one moment, without filling the cache.
    ///
    /// A link whose hash is not that of its record is visited as it is stored. So the sum of the visited records differs
    /// from the digest, whether the value or the hash is damaged.
    ///
    /// # Errors
    /// A table cannot be read, or has a wrong checksum.
    pub fn scan_without_history(&self, visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        let mut cursor = self.db.raw_iterator_cf_opt(self.state(), uncached_read_options());
        // The store's own records come before the first space.
        cursor.seek(keys::Space::ALL[0].start());
        while let Some((key, stored)) = cursor.item() {
            if keys::is_history(key) {
                let next_space = [key[0] + 1];
                cursor.seek(next_space);
                continue;
            }

            let flow = if ValueLink::parse(key, stored).is_some() {
                // Both belong to the cursor, which may have to move.
                let key = key.to_vec();
                let stored = stored.to_vec();
                let link = ValueLink::parse(&key, &stored).expect("the copy is a link, too");
                let record = self.follow_link(&mut cursor, &key, &link)?;
                visit(&key, if link.matches(&key, &record) { &record } else { &stored })
            } else {
                visit(key, stored)
            };
            if flow.is_break() {
                return Ok(());
            }
            cursor.next();
        }
        cursor.status().map_err(|error| self.error(&error))
    }

    /// Returns the whole record of the link at the cursor.
    fn follow_link(
        &self,
        cursor: &mut DBRawIterator<'_>,
        key: &[u8],
        link: &ValueLink<'_>,
    ) -> StorageResult<Bytes> {
        let event = self.db.get_pinned_cf_opt(self.state(), link.event_key, &uncached_read_options());
        if let Some(event) = event.map_err(|error| self.error(&error))? {
            return link.complete(&event).ok_or_else(|| self.broken_link(link));
        }

        // The event was removed after the scan began. The cursor still sees it, but each move searches all tables.
        cursor.seek(link.event_key);
        cursor.status().map_err(|error| self.error(&error))?;
        let event = cursor.item().filter(|(found, _)| found == link.event_key);
        let record =
            event.and_then(|(_, event)| link.complete(event)).ok_or_else(|| self.broken_link(link))?;
        cursor.seek(key);
        cursor.status().map_err(|error| self.error(&error))?;
        Ok(record)
    }
}

fn uncached_read_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options
}
