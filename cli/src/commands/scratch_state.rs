//! A state in a temporary directory, through which the data of other servers becomes a snapshot, and the reverse.

use super::scratch_directory::ScratchDirectory;
use super::snapshot::UnfinishedSnapshot;
use super::snapshot_files;
use crate::error::CommandError;
use crate::stop::StopSignal;
use oarlock_node::core::initial_cluster::InitialCluster;
use oarlock_node::recovery::restore::load_verified;
use oarlock_node::storage::StorageResult;
use oarlock_node::storage::records::StateMeta;
use oarlock_node::storage::rocks::{RocksBase, RocksOptions};
use oarlock_node::storage::snapshot::{self, SnapshotStore};
use oarlock_node::storage::state::{StateOptions, StateStore};
use oarlock_state::{ImportedState, Machine, Mutation};
use oarlock_types::ids::Index;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

/// The member that the snapshot names. Every state has members, and the restore replaces them.
const PLACEHOLDER_MEMBER: &str = "import=http://127.0.0.1:2380";
/// Size of each cache, in bytes. Most records are read once.
const CACHE_BYTES: usize = 16 << 20;
/// Number of unmerged tables that starts a merge, because each of them slows the reads. About 1.5 GiB of values fit.
const UNMERGED_TABLES_MAX: usize = 320;
/// Memory for a merge, in bytes. It holds at least one record of each table.
const MERGE_BYTES_MAX: usize = 160 << 20;

/// Result of work on the temporary state.
pub(super) type ScratchResult<T> = Result<T, Box<dyn Error>>;

/// A store whose files are removed when it is dropped. Its writes fail after an interrupt.
pub(super) struct ScratchState {
    pub(super) store: StateStore,
    base: Arc<RocksBase>,
    stop: StopSignal,
    /// Size of the largest value since the last merge.
    largest_value_bytes: usize,
    /// Dropped last, when RocksDB writes no more files.
    directory: ScratchDirectory,
}

fn open_base(path: &Path) -> StorageResult<Arc<RocksBase>> {
    // With a shell's usual limit, reads would have to open the unmerged tables again and again.
    oarlock_base::open_files::raise(&slog::Logger::root(slog::Discard, slog::o!()));
    let options = RocksOptions { cache_bytes: CACHE_BYTES, ..RocksOptions::default() };
    RocksBase::for_bulk_load(path, &options).map(Arc::new)
}

fn state_options() -> StateOptions {
    StateOptions { cache_bytes: CACHE_BYTES, ..StateOptions::default() }
}

impl ScratchState {
    /// Creates an empty state below `within`.
    pub(super) fn create(within: &Path, stop: &StopSignal) -> ScratchResult<Self> {
        let directory = ScratchDirectory::create(within)?;
        let base = open_base(&directory.path().join("state"))?;
        let store = StateStore::open(base.clone(), state_options())?;
        Ok(Self { store, base, stop: stop.clone(), largest_value_bytes: 0, directory })
    }

    /// Unpacks and verifies a snapshot below `within`.
    pub(super) fn unpack(
        file: &Path,
        within: &Path,
        stop: &StopSignal,
    ) -> Result<(Self, Machine), CommandError> {
        let directory = ScratchDirectory::create(within)?;
        snapshot_files::read(file, stop, |input| {
            let unpacked = directory.path().join("unpacked");
            let manifest = snapshot::import(input, &unpacked)?;
            let base = open_base(&unpacked.join("state"))?;
            let machine = load_verified(base.clone(), &manifest.meta)?;
            let store = StateStore::open(base.clone(), state_options())?;
            Ok((Self { store, base, stop: stop.clone(), largest_value_bytes: 0, directory }, machine))
        })
    }

    /// Writes records to the disk, as the next entry of the store.
    pub(super) fn write(&mut self, batch: Vec<Mutation>) -> ScratchResult<()> {
        self.check_not_stopped()?;
        let sizes = batch.iter().filter_map(|mutation| mutation.value.as_ref()).map(bytes::Bytes::len);
        self.largest_value_bytes = sizes.fold(self.largest_value_bytes, usize::max);
        self.store.write(batch, self.store.applied() + 1);
        if let Some(job) = self.store.freeze_now() {
            drop(self.store.flushed(job.run()?));
        }

        // Each merge rewrites all keys, so it waits as long as possible.
        let tables = self.base.unmerged_tables()?;
        if tables >= UNMERGED_TABLES_MAX || tables * self.largest_value_bytes >= MERGE_BYTES_MAX {
            self.base.merge_overlapping()?;
            self.largest_value_bytes = 0;
        }
        Ok(())
    }

    /// Completes an import from the server `origin`, and checks all invariants of the state.
    pub(super) fn found(&mut self, origin: &str, imported: ImportedState) -> ScratchResult<StateMeta> {
        // The merge comes before the last write, which reports its failure.
        eprintln!("sorting the records");
        self.base.merge_overlapping()?;

        // The cluster's id depends on the data, so members that restore different imports refuse each other.
        let founders = oarlock_base::config::founders(PLACEHOLDER_MEMBER)?;
        let InitialCluster { cluster_id, members, conf_state } =
            InitialCluster::new(&format!("{origin} {:x}", imported.digest()), &founders);
        let index = self.store.applied() + 1;
        let meta = StateMeta { index, term: 1, conf_state: conf_state.to_vec(), cluster_id };
        self.write(imported.found(Index(index), &members, conf_state, cluster_id))?;

        eprintln!("checking the result");
        Machine::load_for_reading(&self.store)?.check(&self.store)?;
        self.check_not_stopped()?;
        Ok(meta)
    }

    /// Writes the founded state as a snapshot.
    pub(super) fn save(&self, meta: &StateMeta, file: &mut UnfinishedSnapshot) -> ScratchResult<()> {
        let directory = self.directory.path();
        let snapshots =
            SnapshotStore::open(&directory.join("snapshot"), &directory.join("state"), meta.cluster_id)?;
        snapshots.create(self.base.as_ref(), meta)?;
        snapshots.reader(meta.index)?.export(&mut file.0)?;
        self.check_not_stopped()
    }

    pub(super) fn check_not_stopped(&self) -> ScratchResult<()> {
        if self.stop.is_requested() { Err("interrupted".into()) } else { Ok(()) }
    }
}
