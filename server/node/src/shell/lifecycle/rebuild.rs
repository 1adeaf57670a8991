//! Replacement of a member's state that was found to be damaged.
//!
//! Only the state is replaced, by a snapshot of another member, before this member takes part again. The log is intact:
//! consensus has written it, and its content was checked and acknowledged. The entries after the snapshot are applied
//! again. So no vote and no acknowledgement is lost. The old state is kept in `member/diverged-INDEX`.

use super::member_identity::write_first_members;
use super::stores::{log_options, snapshot_meta};
use super::{MemberIdentity, MemberStartError, MemoryFile};
use crate::core::consensus;
use crate::core::peer_memory::PeerMemory;
use crate::planted_bugs::planted;
use crate::shell::peer::HandshakeIdentity;
use crate::shell::peer::snapshot_fetch::fetch;
use crate::storage::data_dir::{DataDir, MEMBER};
use crate::storage::dir_changes::{sync_dir, sync_parent};
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::snapshot::{Manifest, SnapshotStore};
use crate::storage::{LogStore, StorageResult, io_error};
use oarlock_base::config::{Config, Url};
use oarlock_base::tasks::Tasks;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use slog::{Logger, info, warn};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Pause after an attempt in which no member could provide a snapshot.
const PAUSE: Duration = Duration::from_secs(2);

/// Replaces the state if a note in the data directory marks it as damaged. Waits until another member can provide a
/// snapshot.
///
/// # Errors
/// The data directory cannot be used.
pub async fn rebuild(
    config: &Config,
    identity: &MemberIdentity,
    local: &HandshakeIdentity,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    let Ok(noticed) = std::fs::read_to_string(note_path(&config.data_dir)) else { return Ok(()) };
    // The note has the index, and then the ids of the members whose state is right.
    let mut numbers = noticed.split_whitespace().filter_map(|word| word.parse::<u64>().ok());
    let index = numbers.next().unwrap_or(0);
    let sources: Vec<MemberId> = numbers.map(MemberId).collect();
    let kept = config.data_dir.join(MEMBER).join(format!("diverged-{index}"));
    warn!(logger, "the state is damaged, and is replaced by another member's";
        "noticed_at" => index, "kept_in" => kept.display().to_string());

    let dir = DataDir::open(&config.data_dir, &identity.owner)?;
    let options = LogOptions { window_bytes: 0, ..log_options(config) };
    let (mut log, _) = SegmentedLog::open(Box::new(RealDisk::default()), &dir.log(), options)?;
    let snapshots = Arc::new(SnapshotStore::open(&dir.snapshots(), &dir.state(), local.cluster_id)?);
    // These snapshots are copies of the damaged state.
    snapshots.remove_own_snapshots()?;
    let installed = match snapshots.recover_install()? {
        Some(interrupted) => interrupted,
        None => {
            if !planted("rebuild_deletes") {
                keep_state(&dir.state(), &kept)?;
            }
            remember_copy(&config.data_dir, local.cluster_id)?;

            let mut members = identity.members.clone();
            members.retain(|member| sources.is_empty() || sources.contains(&member.node));
            let manifest = loop {
                match fetch_snapshot(&members, local, log.base().0, &snapshots, logger).await {
                    Some(manifest) => break manifest,
                    None => tokio::time::sleep(PAUSE).await,
                }
            };
            snapshots.install(manifest.meta.index, manifest.meta.term)?
        }
    };

    consensus::finish_install(&mut log, &snapshot_meta(&installed))?;
    snapshots.install_done()?;
    forget_note(&config.data_dir)?;
    info!(logger, "the state was replaced"; "index" => installed.index);
    Ok(())
}

/// Keeps the files of the closed state under another name, by hard links. They need no space until the state is replaced.
fn keep_state(state: &Path, kept: &Path) -> StorageResult<()> {
    let link_all = || {
        std::fs::create_dir_all(kept)?;
        for file in std::fs::read_dir(state)? {
            let file = file?;
            let name = file.file_name();
            // Folders have only unfinished tables. An earlier attempt may have been interrupted.
            if file.file_type()?.is_file() && !kept.join(&name).exists() {
                std::fs::hard_link(state.join(&name), kept.join(&name))?;
            }
        }
        Ok(())
    };
    link_all().map_err(|error| io_error("link the state into", kept, error))?;
    sync_dir(kept)?;
    sync_parent(kept)
}

/// Stores that the state is another member's copy, which proves nothing about that member's state.
pub(super) fn remember_copy(data_dir: &Path, cluster_id: u64) -> Result<(), MemberStartError> {
    let memory = MemoryFile::open(data_dir, cluster_id)?;
    memory.set(PeerMemory { is_copy: true, ..memory.get() });
    Ok(memory.save()?)
}

/// Asks each of the other members once for a verified snapshot that includes entry `least`. Voters come first, because
/// learners may be at another site.
pub async fn fetch_snapshot(
    members: &[ClusterMember],
    local: &HandshakeIdentity,
    least: u64,
    snapshots: &Arc<SnapshotStore>,
    logger: &Logger,
) -> Option<Manifest> {
    let tasks = Tasks::new(tokio::runtime::Handle::current());
    let mut others: Vec<_> = members.iter().filter(|member| member.node != local.node).collect();
    others.sort_by_key(|member| member.learner);
    for member in others {
        match fetch(local, member.node, &peer_urls(member), least, snapshots, &tasks).await {
            Ok(manifest) => return Some(manifest),
            Err(error) => {
                warn!(logger, "no snapshot from this member"; "source" => &member.name, "error" => %error,
                    "advice" => "if it is down, run `systemctl start oarlock` there")
            }
        }
    }
    None
}

fn peer_urls(member: &ClusterMember) -> Vec<Url> {
    member.peer_urls.iter().filter_map(|url| Url::parse("peer-urls", url).ok()).collect()
}

fn note_path(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join("diverged")
}

/// Returns true if a note marks the state as damaged.
pub(crate) fn is_noted_diverged(data_dir: &Path) -> bool {
    note_path(data_dir).exists()
}

/// Writes a note that makes the next start replace the state by a snapshot of one of `sources`, or of any of
/// `members` if there are none.
///
/// # Errors
/// Errors of the file system.
pub fn note_diverged(
    data_dir: &Path,
    index: u64,
    members: &[ClusterMember],
    sources: &[MemberId],
) -> std::io::Result<()> {
    // The members may have changed since this process started.
    write_first_members(members, data_dir).map_err(std::io::Error::other)?;
    let path = note_path(data_dir);
    let sources: Vec<String> = sources.iter().map(|node| node.get().to_string()).collect();
    std::fs::write(&path, format!("{index}\n{}\n", sources.join(" ")))?;
    std::fs::File::open(&path)?.sync_all()
}

fn forget_note(data_dir: &Path) -> Result<(), MemberStartError> {
    let removed = std::fs::remove_file(note_path(data_dir));
    removed.map_err(|source| MemberStartError::System {
        what: "cannot remove the note of a damaged state",
        source,
    })
}
