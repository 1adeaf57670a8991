//! Verification of saved snapshots, creation of a new cluster from a saved state, and the list of [`lost_writes()`].
//!
//! Every founding member runs [`restore`] on a copy of the same file with the same settings, and computes the same
//! state. The directory becomes a member's data directory in a single last step, so an interrupted restore never
//! looks like a member.

mod check;
mod file_copies;
mod lost_writes;
mod salvage;
mod temporary_dir;

pub use check::{check, load_verified};
pub use lost_writes::{LostAccessChange, LostChange, LostWrite, LostWrites, LostWritesError, lost_writes};
pub use salvage::{DroppedCommand, EmptiedSession, SalvageError, SalvageOptions, SalvageReport, salvage};
pub(crate) use temporary_dir::TemporaryDir;

use crate::core::initial_cluster::InitialCluster;
use crate::shell::lifecycle::{disk_bytes, recovery_notes};
use crate::storage::data_dir::{DataDir, DirectoryOwner};
use crate::storage::dir_changes::{remove_dir, rename};
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::records::StateMeta;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::snapshot;
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::stream::StreamError;
use crate::storage::{LogStore, StorageError};
use oarlock_base::config::{self, ConfigError, Founders, ResourceLimits};
use oarlock_state::{LineageChoice, LoadError, Machine, RecoveryKind, RecoveryPlan, View, etcd_move};
use oarlock_types::site::Lineage;
use oarlock_types::{Gate, ReleaseLevel, Revision, Timeline};
use raft::eraftpb::HardState;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// Settings for a member of a new cluster that begins with a saved state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Path of the new data directory, which must not exist or be empty.
    pub data_dir: PathBuf,
    /// Name of the member. It must be in `initial_cluster`.
    pub name: String,
    /// Names and addresses of the members, as in `name=http://host:port,…`.
    pub initial_cluster: String,
    /// Distinguishes clusters with the same addresses.
    pub initial_cluster_token: String,
    /// Last timeline that any cluster with this data has used. The new one begins above it.
    pub above: Option<u64>,
    /// Length of the pause in milliseconds; `None` for as long as the holders in the state need.
    pub pause_ms: Option<u64>,
    /// Lineage of the new cluster.
    pub lineage: LineageChoice,
    /// The snapshot is an import from etcd, whose revisions and history continue.
    pub continues: bool,
}

/// Information about a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Revision of the state.
    pub revision: u64,
    /// Index of the last entry that the state includes.
    pub index: u64,
    /// Size of the state's files, in bytes.
    pub bytes: u64,
}

/// The state with which a restored cluster begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredState {
    /// Its revision. From release level 4 on, the cluster raises it further when it starts.
    pub revision: u64,
    /// True if the date raises that revision, so that a later restore of the same data begins higher. False below
    /// release level 4, and if this clock is behind the date from which the data counts.
    pub is_dated: bool,
    /// Number of keys that have ended with their sessions.
    pub dropped_keys: u64,
    /// Id of the new cluster. All of its members must have the same one.
    pub cluster_id: u64,
    /// Lineage of the new cluster; `None` if it will choose one.
    pub lineage: Option<Lineage>,
    /// Notes and warnings for the operator.
    pub notes: Vec<String>,
}

/// A snapshot cannot be verified or restored.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] ConfigError),
    /// The name is not in `initial_cluster`.
    #[error("--initial-cluster has no member {name:?}; it has {known}")]
    NotAMember {
        /// The name.
        name: String,
        /// The names in `initial_cluster`.
        known: String,
    },
    /// The timeline in `above` leaves no room for later ones.
    #[error(
        "--above {0} is too high; give the number of a timeline, at most {max}, not a revision",
        max = Timeline::NAMED_MAX.get()
    )]
    TimelineTooHigh(u64),
    /// A timeline was named for a state from before timelines.
    #[error("--above cannot be used: this state is of a release level without timelines")]
    NoTimelines,
    /// A backup would give its later revisions a second meaning.
    #[error(
        "--continue takes only the file of `oarlock etcd import` or `follow`. Restore a backup without that flag"
    )]
    NoImport,
    /// The new cluster would take writes beside etcd.
    #[error("this file is for a cluster that follows etcd, and needs --continue")]
    MustContinue,
    /// The path of the data directory is in use.
    #[error(
        "{0} exists already and is not empty. A snapshot is restored into a new or empty directory only; name \
        another one or move away what is there"
    )]
    Occupied(PathBuf),
    /// The snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] StreamError),
    /// The local disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state belongs to another release.
    #[error(transparent)]
    State(#[from] LoadError),
    /// The state is inconsistent, although every byte is as it was saved.
    #[error("the snapshot was damaged before it was saved: {0}. Use a snapshot of another member")]
    Contradiction(String),
}

/// Creates the data directory for a member of a new cluster from a saved snapshot.
///
/// The id of the cluster depends on the snapshot. So members refuse each other if they restored different snapshots,
/// or if one belongs to the old cluster.
///
/// # Errors
/// See [`RestoreError`]. No files remain after an error.
pub fn restore(
    input: &mut dyn Read,
    plan: &RestoreOptions,
) -> Result<(SnapshotSummary, RestoredState), RestoreError> {
    let pending = PendingRestore::begin(plan)?;
    let manifest = snapshot::import(input, &pending.import_dir())?;
    let state = pending.finish(&manifest.meta, None)?;
    Ok((
        SnapshotSummary {
            revision: state.revision,
            index: manifest.meta.index,
            bytes: manifest.size_bytes(),
        },
        state,
    ))
}

/// A restore whose settings are valid, and whose data directory is locked. Dropping it removes all its files.
pub(crate) struct PendingRestore<'a> {
    plan: &'a RestoreOptions,
    founders: Founders,
    work_dir: TemporaryDir,
}

impl<'a> PendingRestore<'a> {
    pub(crate) fn begin(plan: &'a RestoreOptions) -> Result<Self, RestoreError> {
        let founders = config::founders(&plan.initial_cluster)?;
        if !founders.contains_key(&plan.name) {
            let known: Vec<&str> = founders.keys().map(String::as_str).collect();
            return Err(RestoreError::NotAMember { name: plan.name.clone(), known: known.join(", ") });
        }
        if let Some(above) = plan.above.filter(|above| Timeline(*above) > Timeline::NAMED_MAX) {
            return Err(RestoreError::TimelineTooHigh(above));
        }
        Ok(Self { plan, founders, work_dir: TemporaryDir::within(&plan.data_dir)? })
    }

    /// The directory into which the caller imports a snapshot.
    pub(crate) fn import_dir(&self) -> PathBuf {
        self.work_dir.path().join("import")
    }

    /// Makes the data directory from the imported state. For a state from an archive,
    /// `replayed` has its revision, which may lie within an entry, and the archive's highest timeline.
    pub(crate) fn finish(
        self,
        meta: &StateMeta,
        replayed: Option<(Revision, Timeline)>,
    ) -> Result<RestoredState, RestoreError> {
        let recovery = RecoveryPlan {
            kind: if self.plan.continues { RecoveryKind::Continue } else { RecoveryKind::Restore },
            above: self.plan.above.map(Timeline),
            archived: replayed.map(|(_, highest)| highest).unwrap_or_default(),
            pause_ms: self.plan.pause_ms,
            lineage: self.plan.lineage,
        };
        let base = Arc::new(RocksBase::open(&self.import_dir().join("state"), &RocksOptions::default())?);
        let machine = load_verified(base.clone(), meta)?;

        // Everything that changes the founding state is part of the token.
        let mut token = format!(
            "{} restored from {:016x} at {}.{}",
            self.plan.initial_cluster_token, meta.cluster_id, meta.term, meta.index
        );
        if let Some((revision, _)) = replayed {
            token += &format!(" revision {}", revision.get());
        }
        token += &token_suffix(&recovery, machine.level());

        let founding = InitialCluster::new(&token, &self.founders);
        let restored = write_initial_state(base, &machine, &founding, &recovery)?;
        set_up_member(&self.work_dir, &self.import_dir(), meta, &founding, &self.plan.name)?;
        self.work_dir.move_to_target("member")?;
        Ok(restored)
    }
}

/// Describes the choices of a restore for the cluster's token. A restore that release 0.4 can do gets the same id as
/// there.
fn token_suffix(recovery: &RecoveryPlan, level: ReleaseLevel) -> String {
    let mut suffix = String::new();
    if recovery.kind == RecoveryKind::Continue {
        suffix += " continued";
    }
    let highest = recovery.archived.max(recovery.above.unwrap_or_default());
    if highest > Timeline(0) {
        suffix += &format!(" above {}", highest.get());
    }
    if recovery.above.is_some() && level.allows(Gate::AnchoredRecovery) {
        suffix += " named";
    }

    if let Some(pause_ms) = recovery.pause_ms {
        suffix += &format!(" pause {pause_ms}");
    }
    match recovery.lineage {
        LineageChoice::Keep => suffix,
        LineageChoice::New => suffix + " lineage new",
        LineageChoice::Given(lineage) => format!("{suffix} lineage {lineage}"),
    }
}

/// Sets up the data directory with the founding state in `imported`.
fn set_up_member(
    work_dir: &TemporaryDir,
    imported: &Path,
    meta: &StateMeta,
    founding: &InitialCluster,
    name: &str,
) -> Result<(), RestoreError> {
    let member = founding.id_of(name).expect("the name was looked up among the founders");
    let identity =
        DirectoryOwner { cluster_id: founding.cluster_id, member_id: member.get(), name: name.to_owned() };
    let mut dir = DataDir::open(work_dir.path(), &identity)?;
    rename(&imported.join("state"), &dir.state())?;
    remove_dir(imported)?;
    let segment_bytes = ResourceLimits::usual_segment_on(disk_bytes(work_dir.path()));
    let options = LogOptions { segment_bytes, salt: rand::random(), ..LogOptions::default() };
    let (mut log, _) = SegmentedLog::open(Box::new(RealDisk::default()), &dir.log(), options)?;
    let hard_state = HardState { term: meta.term, vote: 0, commit: meta.index };
    log.reset(meta.index, meta.term, &hard_state)?;
    Ok(dir.finish_setup()?)
}

/// Converts the state in `base` durably into the initial state of the new cluster, and closes it.
fn write_initial_state(
    base: Arc<RocksBase>,
    machine: &Machine,
    founding: &InitialCluster,
    recovery: &RecoveryPlan,
) -> Result<RestoredState, RestoreError> {
    if recovery.above.is_some() && !machine.level().allows(Gate::Sites) {
        return Err(RestoreError::NoTimelines);
    }

    let mut store = StateStore::open(base, StateOptions::default())?;
    let import_note = check_import(&store, recovery.kind)?;
    let InitialCluster { cluster_id, members, conf_state } = founding;
    let dropped_keys = Machine::count_keys_lost_in_restore(&store);
    let needed_pause_ms = Machine::needed_pause_ms(&store);
    let mutations = machine.refound(&store, members, conf_state.clone(), *cluster_id, recovery);
    store.write(mutations, machine.applied().get());
    if let Some(job) = store.freeze_now() {
        drop(store.flushed(job.run()?));
    }

    let restored = Machine::load(&store)?;
    Ok(RestoredState {
        revision: restored.revision().get(),
        is_dated: restored.recovery_start_at(oarlock_base::wall_clock::now_ms()).is_dated,
        dropped_keys,
        cluster_id: *cluster_id,
        lineage: restored.sites().lineage,
        notes: import_note
            .map(str::to_owned)
            .into_iter()
            .chain(recovery_notes(&restored, recovery, needed_pause_ms))
            .collect(),
    })
}

/// Checks that only an import from etcd continues. Returns a note about such an import.
fn check_import(state: &dyn View, kind: RecoveryKind) -> Result<Option<&'static str>, RestoreError> {
    let continues = kind == RecoveryKind::Continue;
    if !etcd_move::is_unused_import(state) {
        return if continues { Err(RestoreError::NoImport) } else { Ok(None) };
    }
    Ok(Some(match (etcd_move::progress(state), continues) {
        (Some(_), false) => return Err(RestoreError::MustContinue),
        (Some(_), true) => "the cluster will follow etcd, and refuse clients until `oarlock etcd switch`",
        (None, true) => {
            "the cluster continues etcd's revisions. Stop etcd before clients use it, and never continue this file \
             again afterwards"
        }
        (None, false) => {
            "without --continue, etcd's history is compacted, and its clients must read their keys again"
        }
    }))
}
