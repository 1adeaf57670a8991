//! Verification of saved snapshots, and creation of a new cluster from a saved state.
//!
//! Every founding member runs [`restore`] on a copy of the same file with the same settings, and computes the same
//! state. The directory becomes a member's data directory in a single last step, so an interrupted restore never
//! looks like a member.

mod check;
mod temporary_dir;

pub use check::check;

use crate::initial_cluster::InitialCluster;
use crate::lifecycle::disk_bytes;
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
use oarlock_base::config::{self, ConfigError, ResourceLimits};
use oarlock_state::LoadError;
use oarlock_types::Timeline;
use raft::eraftpb::HardState;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use temporary_dir::TemporaryDir;
use thiserror::Error;

/// Settings for a member of a new cluster that begins with a saved state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Path of the new data directory, which must not exist or be empty.
    pub data_dir: PathBuf,
    /// Name of the member. It must be in `initial_cluster`.
    pub name: String,
    /// Names and addresses of the members, as in `name=http://host:port,…`.
    pub initial_cluster: String,
    /// Distinguishes clusters with the same addresses.
    pub initial_cluster_token: String,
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
pub fn restore(input: &mut dyn Read, plan: &RestoreOptions) -> Result<SnapshotSummary, RestoreError> {
    let founders = config::founders(&plan.initial_cluster)?;
    if !founders.contains_key(&plan.name) {
        let known: Vec<&str> = founders.keys().map(String::as_str).collect();
        return Err(RestoreError::NotAMember { name: plan.name.clone(), known: known.join(", ") });
    }
    let work_dir = TemporaryDir::within(&plan.data_dir)?;
    let imported = work_dir.path().join("import");
    let manifest = snapshot::import(input, &imported)?;
    let meta = &manifest.meta;
    let token = format!(
        "{} restored from {:016x} at {}.{}",
        plan.initial_cluster_token, meta.cluster_id, meta.term, meta.index
    );
    let founding = InitialCluster::new(&token, &founders);
    let revision = set_up_member(&work_dir, &imported, meta, &founding, &plan.name)?;
    work_dir.move_to_target("member")?;
    Ok(SnapshotSummary { revision, index: meta.index, bytes: manifest.size_bytes() })
}

/// Sets up the data directory with the imported state. Returns the new revision.
fn set_up_member(
    work_dir: &TemporaryDir,
    imported: &Path,
    meta: &StateMeta,
    founding: &InitialCluster,
    name: &str,
) -> Result<u64, RestoreError> {
    let member = founding.id_of(name).expect("the name was looked up among the founders");
    let identity =
        DirectoryOwner { cluster_id: founding.cluster_id, member_id: member.get(), name: name.to_owned() };
    let mut dir = DataDir::open(work_dir.path(), &identity)?;
    rename(&imported.join("state"), &dir.state())?;
    remove_dir(imported)?;
    let revision = write_initial_state(&dir.state(), meta, founding)?;
    let segment_bytes = ResourceLimits::usual_segment_on(disk_bytes(work_dir.path()));
    let options = LogOptions { segment_bytes, salt: rand::random(), ..LogOptions::default() };
    let (mut log, _) = SegmentedLog::open(Box::new(RealDisk::default()), &dir.log(), options)?;
    let hard_state = HardState { term: meta.term, vote: 0, commit: meta.index };
    log.reset(meta.index, meta.term, &hard_state)?;
    dir.finish_setup()?;
    Ok(revision)
}

/// Converts the state in `path` durably into the initial state of the new cluster. Returns its revision.
fn write_initial_state(
    path: &Path,
    meta: &StateMeta,
    founding: &InitialCluster,
) -> Result<u64, RestoreError> {
    let base = Arc::new(RocksBase::open(path, &RocksOptions::default())?);
    let machine = check::load(base.clone(), meta)?;
    let mut store = StateStore::open(base, StateOptions::default())?;
    let InitialCluster { cluster_id, members, conf_state } = founding;
    let mutations = machine.refound(&store, members, conf_state.clone(), *cluster_id, Timeline(0));
    store.write(mutations, meta.index);
    if let Some(job) = store.freeze_now() {
        drop(store.flushed(job.run()?));
    }
    Ok(oarlock_state::Machine::load(&store)?.revision().get())
}
