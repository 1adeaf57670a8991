//! Log, state and snapshots of a member, opened from its data directory.

use super::member_identity::write_first_members;
use super::{IdentitySource, MemberIdentity, MemberStartError, ReplaceableStore};
use crate::core::consensus::{self, FailoverOrder, Replica, SnapshotMeta};
use crate::core::initial_cluster::InitialCluster;
use crate::storage::data_dir::DataDir;
use crate::storage::disk::{BackgroundRunner, RealDisk};
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::records::StateMeta;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::snapshot::SnapshotStore;
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::table_damage::DamageAlarm;
use crate::storage::timed_disk::TimedDisk;
use crate::storage::{BaseStore, LogStore, StorageError, StorageResult};
use oarlock_base::config::{Config, ResourceLimits};
use oarlock_base::fatal;
use oarlock_base::observe::Metrics;
use oarlock_state::Machine;
use oarlock_types::{MemberId, Revision};
use slog::{Logger, info, warn};
use std::path::Path;
use std::sync::Arc;

/// Size of the recent log entries that are kept in memory for members that are slightly behind, in bytes.
const LOG_WINDOW_BYTES: usize = 4 << 20;
/// Number of records at which the overlay is written to disk. Small records use memory, too.
const OVERLAY_RECORDS: usize = 200_000;

/// The open files and databases of a member.
pub struct Stores {
    /// Data directory, locked as long as this value exists.
    pub dir: DataDir,
    /// The Raft log.
    pub log: Box<dyn LogStore>,
    /// The state on disk.
    pub base: Arc<ReplaceableStore>,
    /// Snapshots taken and received.
    pub snapshots: Arc<SnapshotStore>,
    /// Options of the state's overlay.
    pub state_options: StateOptions,
}

impl Stores {
    /// Opens the member's data directory, and sets it up if it is empty. `helper` runs file operations that no write
    /// waits for.
    ///
    /// # Errors
    /// The data directory cannot be used.
    pub fn open(
        config: &Config,
        identity: &MemberIdentity,
        metrics: &Metrics,
        helper: BackgroundRunner,
        logger: &Logger,
    ) -> Result<Self, MemberStartError> {
        let mut dir = DataDir::open(&config.data_dir, &identity.owner)?;
        if !config.force_new_cluster {
            dir.clear_went_alone()?;
        }
        let rocks = rocks_options(config);
        let (log_path, state_path) = (dir.log(), dir.state());
        let disk = TimedDisk::new(RealDisk::with_background_runner(helper), metrics.sync_times.clone());
        let alarm = Arc::new(DamageAlarm::new(metrics.has_damaged_table.clone()));
        let snapshots = SnapshotStore::open(&dir.snapshots(), &state_path, identity.owner.cluster_id)?
            .with_alarm(alarm.clone());
        let interrupted = if dir.is_new() { None } else { snapshots.recover_install()? };
        let (mut log, torn) = SegmentedLog::open(Box::new(disk), &log_path, log_options(config))?;
        if let Some(torn) = torn {
            info!(logger, "cut off the log's unfinished end"; "tail" => format!("{torn:?}"));
        }

        let state_options = state_options(config);
        let store = if dir.is_new() {
            RocksBase::create(&state_path, &rocks)?
        } else {
            RocksBase::open(&state_path, &rocks)?
        };
        let base = Arc::new(ReplaceableStore::new(store, &state_path, rocks, alarm));
        if let Some(meta) = interrupted {
            warn!(logger, "completing the installation of a snapshot"; "index" => meta.index);
            consensus::finish_install(&mut log, &snapshot_meta(&meta))?;
            snapshots.install_done()?;
        }

        if dir.is_new() {
            assert!(
                identity.source != IdentitySource::Newcomer || !identity.has_published(),
                "a member that ran before must not begin again without its votes"
            );
            if let IdentitySource::Founder(founding) = &identity.source {
                create_first_state(founding, base.clone(), &mut log, state_options)?;
            }
            write_first_members(&identity.members, &config.data_dir)?;
            dir.finish_setup()?;
            info!(logger, "data directory set up"; "path" => config.data_dir.display().to_string());
        }
        Ok(Self { dir, log: Box::new(log), base, snapshots: Arc::new(snapshots), state_options })
    }

    /// Starts consensus and state from the data on disk. Also returns the stores that background jobs need.
    ///
    /// # Errors
    /// Log and state do not match.
    pub fn into_replica(
        self,
        config: &Config,
        boot: u64,
        order: Option<&FailoverOrder>,
        logger: &Logger,
    ) -> Result<(Replica, StateStore, BackgroundStores), MemberStartError> {
        let base: Arc<dyn BaseStore> = self.base.clone();
        let state = StateStore::open(base, self.state_options)?;
        let machine = Machine::load(&state)?;
        let node = MemberId(self.dir.marker().member_id);
        let options = consensus::ReplicaOptions {
            election_ticks: config.timing.election_ticks(),
            heartbeat_ticks: 1,
            queue_bytes: config.memory.queue_bytes,
            seed: rand::random(),
            boot,
            applied: state.applied(),
            conf_state: machine.conf_state().clone(),
            catch_up_entries: config.bounds.catch_up_entries,
            catch_up_bytes: ResourceLimits::catch_up_bytes_on(disk_bytes(&config.data_dir)),
            site_log_bytes: config.bounds.site_log_bytes_on(disk_bytes(&config.data_dir)),
            failover: order.and_then(|order| order.pending_for(machine.sites())),
            ..consensus::ReplicaOptions::of(node)
        };
        let replica = Replica::new(options, self.log, logger.clone())?;
        let kept = BackgroundStores {
            base: self.base,
            snapshots: self.snapshots,
            options: self.state_options,
            dir: self.dir,
        };
        Ok((replica, state, kept))
    }
}

/// The stores that background jobs need.
pub struct BackgroundStores {
    /// The state on disk.
    pub base: Arc<ReplaceableStore>,
    /// Snapshots taken and received.
    pub snapshots: Arc<SnapshotStore>,
    options: StateOptions,
    /// Data directory, locked as long as this value exists.
    pub dir: DataDir,
}

impl BackgroundStores {
    /// Options of the state's overlay.
    pub fn state_options(&self) -> StateOptions {
        self.options
    }

    /// Takes a snapshot of the state on disk. Returns its index, its revision and the time of its last write.
    ///
    /// # Errors
    /// Errors of the stores.
    pub fn checkpoint(&self) -> StorageResult<(StateMeta, Revision, u64)> {
        let base: Arc<dyn BaseStore> = self.base.clone();
        let store =
            StateStore::open(base, StateOptions { cache_bytes: 0, scan_cache_bytes: 0, ..self.options })?;
        let machine =
            Machine::load_for_reading(&store).map_err(|error| StorageError::State(error.to_string()))?;
        let meta = StateMeta {
            index: machine.applied().get(),
            term: machine.applied_term().get(),
            conf_state: machine.conf_state().to_vec(),
            cluster_id: machine.cluster_id(),
        };
        self.snapshots.create(&*self.base, &meta)?;
        Ok((meta, machine.revision(), machine.wall_ms()))
    }

    /// Replaces the state with a received snapshot.
    ///
    /// # Errors
    /// Errors of the stores. The member must stop; its next start completes the replacement.
    pub fn install(&self, index: u64, term: u64) -> StorageResult<()> {
        self.base.replace(|| self.snapshots.install(index, term)).map(drop)
    }
}

/// Writes the initial state of a new cluster, and a log that begins after it.
fn create_first_state(
    founding: &InitialCluster,
    base: Arc<ReplaceableStore>,
    log: &mut SegmentedLog,
    options: StateOptions,
) -> StorageResult<()> {
    let records = Machine::bootstrap(&founding.members, founding.conf_state.clone(), founding.cluster_id);
    let mut state = StateStore::open(base, options)?;
    state.write(records, 1);
    if let Some(job) = state.freeze_now() {
        drop(state.flushed(job.run()?));
    }
    let meta = SnapshotMeta { index: 1, term: 1, conf_state: founding.conf_state.clone() };
    consensus::finish_install(log, &meta)
}

/// Returns the size of the disk that contains a directory. A disk that does not report its size counts as a large one.
pub fn disk_bytes(data_dir: &Path) -> u64 {
    fs4::total_space(data_dir).unwrap_or(u64::MAX)
}

pub(super) fn snapshot_meta(meta: &StateMeta) -> SnapshotMeta {
    SnapshotMeta { index: meta.index, term: meta.term, conf_state: meta.conf_state.clone().into() }
}

pub(super) fn log_options(config: &Config) -> LogOptions {
    let segment_bytes = config.bounds.segment_on(disk_bytes(&config.data_dir));
    LogOptions { segment_bytes, window_bytes: LOG_WINDOW_BYTES, salt: rand::random() }
}

pub(super) fn rocks_options(config: &Config) -> RocksOptions {
    RocksOptions { cache_bytes: config.bounds.cache_bytes / 4, ..RocksOptions::default() }
}

fn state_options(config: &Config) -> StateOptions {
    StateOptions {
        freeze_bytes: config.bounds.overlay_on(disk_bytes(&config.data_dir)),
        freeze_records: OVERLAY_RECORDS,
        cache_bytes: config.bounds.cache_bytes / 2,
        scan_cache_bytes: config.bounds.cache_bytes / 4,
        on_failure: |error| fatal::stop(error),
        ..StateOptions::default()
    }
}
