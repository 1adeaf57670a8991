//! Store whose database can be replaced while other threads use the store.

use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::table_damage::DamageAlarm;
use crate::storage::{
    BaseStore, NeedsValue, StorageError, StorageResult, VisitRecord, VisitStoredHead, WriteBatch,
};
use bytes::Bytes;
use oarlock_state::RecordHead;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// Store of the state, in a directory that is replaced when a snapshot is installed. The database must be closed for
/// that, although the core uses the store. Reads wait in the meantime, and then see the new database. The core neither
/// applies entries to the store nor answers requests from it until it is told that the installation is complete.
pub struct ReplaceableStore {
    path: PathBuf,
    options: RocksOptions,
    store: RwLock<Option<RocksBase>>,
    /// Number of the times that a long scan was asked to end.
    interruptions: AtomicU64,
    replaced: Notify,
    alarm: Arc<DamageAlarm>,
}

impl ReplaceableStore {
    /// Creates a store for this database, which is in `path`.
    pub fn new(store: RocksBase, path: &Path, options: RocksOptions, alarm: Arc<DamageAlarm>) -> Self {
        Self {
            path: path.to_path_buf(),
            options,
            store: RwLock::new(Some(store)),
            interruptions: AtomicU64::new(0),
            replaced: Notify::new(),
            alarm,
        }
    }

    /// Closes the database, calls `exchange` to replace its files, and opens the new one.
    ///
    /// # Errors
    /// Errors of `exchange` and of the new database. The member must stop, because no database is open any more.
    pub fn replace<T>(&self, exchange: impl FnOnce() -> StorageResult<T>) -> StorageResult<T> {
        self.interrupt_scan();
        self.end_long_work();
        let mut store = self.store.write().unwrap_or_else(PoisonError::into_inner);
        drop(store.take());
        let result = exchange()?;
        *store = Some(RocksBase::open(&self.path, &self.options)?);
        self.alarm.set_confirmed(false);
        self.replaced.notify_one();
        Ok(result)
    }

    /// Waits until the database has been replaced since the last such wait.
    pub async fn replaced(&self) {
        self.replaced.notified().await;
    }

    /// Visits all records but the history, as they were at one moment. `visit` may pause for a short time. Returns false
    /// if the scan was [interrupted](Self::interrupt_scan).
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn scan_slowly(&self, mut visit: impl FnMut(&[u8], &[u8])) -> StorageResult<bool> {
        let is_whole = self.watch_interruptions();
        self.with(|store| {
            store.scan_without_history(&mut |key, value| {
                visit(key, value);
                if is_whole() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
        })?;
        Ok(is_whole())
    }

    /// Returns a function that is true until the next [interruption](Self::interrupt_scan).
    pub fn watch_interruptions(&self) -> impl Fn() -> bool {
        let before = self.interruptions.load(SeqCst);
        move || self.interruptions.load(SeqCst) == before
    }

    /// The alarm that hears of this store's damaged tables.
    pub fn alarm(&self) -> &Arc<DamageAlarm> {
        &self.alarm
    }

    /// Ends a slow scan, which keeps the database open and its old tables on the disk.
    pub fn interrupt_scan(&self) {
        self.interruptions.fetch_add(1, SeqCst);
    }

    /// Ends the merges of the present database, which must not be written afterwards.
    pub fn end_long_work(&self) {
        if let Some(store) = &*self.lock() {
            store.end_long_work();
        }
    }

    /// Uses the present database, which is not replaced meanwhile.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&RocksBase) -> StorageResult<T>) -> StorageResult<T> {
        match &*self.lock() {
            Some(store) => act(store).inspect_err(|error| self.alarm.note(error)),
            None => Err(StorageError::State("the store was lost while a snapshot was installed".into())),
        }
    }

    fn lock(&self) -> RwLockReadGuard<'_, Option<RocksBase>> {
        self.store.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BaseStore for ReplaceableStore {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Bytes>> {
        self.with(|store| store.get(key))
    }
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitRecord<'_>) -> StorageResult<()> {
        self.with(|store| store.scan(from, to, reverse, visit))
    }
    fn head(&self, key: &[u8]) -> StorageResult<Option<RecordHead>> {
        self.with(|store| store.head(key))
    }
    fn scan_heads(
        &self,
        range: (&[u8], &[u8]),
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitStoredHead<'_>,
    ) -> StorageResult<()> {
        self.with(|store| store.scan_heads(range, reverse, needs_value, visit))
    }
    fn write(&self, batch: &mut WriteBatch<'_>) -> StorageResult<()> {
        self.with(|store| store.write(batch))
    }
    fn checkpoint(&self, into: &Path) -> StorageResult<()> {
        self.with(|store| store.checkpoint(into))
    }
    fn set_low_space(&self, is_short: bool) -> StorageResult<()> {
        if is_short {
            self.interrupt_scan();
        }
        self.with(|store| store.set_low_space(is_short))
    }
    fn history_bytes(&self) -> u64 {
        self.lock().as_ref().map_or(0, BaseStore::history_bytes)
    }
    fn size_bytes(&self) -> u64 {
        self.lock().as_ref().map_or(0, BaseStore::size_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_see_the_new_store() -> StorageResult<()> {
        let root = tempfile::tempdir().expect("a temporary directory");
        let (path, options) = (root.path().join("state"), RocksOptions::default());
        let put = |store: &dyn BaseStore, value: &'static [u8]| {
            store.write(&mut std::iter::once((Bytes::from("key"), Some(Bytes::from(value)))))
        };
        let other = root.path().join("other");
        let base =
            ReplaceableStore::new(RocksBase::create(&other, &options)?, &other, options, Arc::default());
        put(&base, b"new")?;
        drop(base);
        let base = ReplaceableStore::new(RocksBase::create(&path, &options)?, &path, options, Arc::default());
        put(&base, b"old")?;
        base.replace(|| {
            std::fs::remove_dir_all(&path).expect("removed");
            std::fs::rename(&other, &path).expect("renamed");
            Ok(())
        })?;
        assert_eq!(base.get(b"key")?.as_deref(), Some(&b"new"[..]));
        assert!(base.replace(|| Err::<(), _>(StorageError::State("broken".into()))).is_err());
        assert!(base.get(b"key").is_err(), "there is no store any more");
        Ok(())
    }
}
