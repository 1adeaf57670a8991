//! Replacement of damaged tables by another member's, before this member starts.
//!
//! As in a [rebuild](super::rebuild), the log stays, so no vote and no acknowledgement is lost. But checksums keep a
//! member with damaged tables from using wrong data. So it never waits for a source: all members may have the same
//! damage, and most of the data is still readable.
//!
//! The directory `member/repair` says that a repair is due. Usually it already has a snapshot, which the member fetched
//! while it still voted. A member that has halted before a [fatal entry](crate::core::fatal_entry) leaves one there, too.

use super::member_identity::update_first_members;
use super::rebuild::{fetch_snapshot, remember_copy};
use super::stores::{log_options, snapshot_meta};
use super::{EntryNote, MemberIdentity, MemberStartError};
use crate::core::consensus;
use crate::shell::peer::HandshakeIdentity;
use crate::storage::data_dir::{DataDir, MEMBER};
use crate::storage::dir_changes::{remove_dir, sync_parent};
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::snapshot::SnapshotStore;
use crate::storage::{LogStore, StorageResult, io_error};
use oarlock_base::config::Config;
use oarlock_types::command::ClusterMember;
use slog::{Logger, crit, info};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Pause before a start with damaged tables, which may end at the same block again.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the directory for the snapshot that is to replace damaged tables.
pub fn repair_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join("repair")
}

/// Makes the next start repair the tables, with the help of these members.
///
/// # Errors
/// Errors of the file system.
pub fn note_damaged_tables(data_dir: &Path, members: &[ClusterMember]) -> StorageResult<()> {
    update_first_members(members, data_dir)?;
    let dir = repair_dir(data_dir);
    std::fs::create_dir_all(&dir).map_err(|error| io_error("create", &dir, error))
}

/// Replaces the tables, if another member has intact ones.
///
/// # Errors
/// The data directory cannot be used.
pub async fn repair_tables(
    config: &Config,
    identity: &MemberIdentity,
    local: &HandshakeIdentity,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    let dir = DataDir::open(&config.data_dir, &identity.owner)?;
    let options = LogOptions { window_bytes: 0, ..log_options(config) };
    let (mut log, _) = SegmentedLog::open(Box::new(RealDisk::default()), &dir.log(), options)?;
    let own = SnapshotStore::open(&dir.snapshots(), &dir.state(), local.cluster_id)?;
    let repair_dir = repair_dir(&config.data_dir);
    let repair = Arc::new(own.beside(&repair_dir)?);
    sync_parent(&repair_dir)?;
    // The own snapshots share the damaged tables.
    own.remove_own_snapshots()?;

    if let Some(interrupted) = own.recover_install()? {
        consensus::finish_install(&mut log, &snapshot_meta(&interrupted))?;
        own.install_done()?;
    }

    let mut installed = repair.recover_install()?;
    if installed.is_none() {
        // The log may have dropped the entries after the snapshot while that was on its way.
        let least = log.base().0;
        let source = match repair.staged() {
            Ok(Some(staged)) if staged.meta.index >= least => Some(staged),
            Ok(_) | Err(_) => fetch_snapshot(&identity.members, local, least, &repair, logger).await,
        };

        if let Some(manifest) = source {
            remember_copy(&config.data_dir, local.cluster_id)?;
            installed = Some(repair.install(manifest.meta.index, manifest.meta.term)?);
        } else {
            crit!(logger, "no member has given intact tables, so this one starts with its damaged ones";
                "advice" => "Start the other members. If none is intact, keep this data directory, and run \
                `oarlock snapshot restore` with the last backup");
            tokio::time::sleep(PAUSE).await;
        }
    }

    if let Some(meta) = installed {
        consensus::finish_install(&mut log, &snapshot_meta(&meta))?;
        repair.install_done()?;
        if EntryNote::has_fatal_entry(&config.data_dir) {
            info!(logger, "this member has taken another one's state"; "index" => meta.index);
        } else {
            info!(logger, "the damaged tables were replaced"; "index" => meta.index);
        }
    }
    Ok(remove_dir(&repair_dir)?)
}
