//! The data directory of a member: identifies its owner, and prevents its use by two processes.
//!
//! ```text
//! <data>/lock                    locked while a server runs; contains its process id
//! <data>/member/marker.json      ids of the cluster and the member; written last during the setup
//! <data>/member/log/             the Raft log
//! <data>/member/state/           the state
//! <data>/member/snapshot/        snapshots
//! <data>/member/peers            ids of this directory and of those of the other members
//! <data>/member/twins            addresses at which copies of other members have run
//! <data>/member/token-uses       times at which login tokens were last used
//! <data>/member/stopped          the reason why this directory must not be used any more
//! <data>/member/repair/           a snapshot that is to replace damaged tables
//! <data>/member/diverged-<index>/ a damaged state, after it was replaced
//! <data>/member/*-order          orders of operators for the member's site
//! <data>/force-spent             the last start had --force-new-cluster
//! <data>/successor/member/       a new member that will replace this one, during its setup
//! <data>/member-of-<cluster>/    the previous member, after it was replaced
//! ```
//!
//! A member that lost its log or state must not return under its old id, because it may have voted and acknowledged
//! entries. The marker tells that the setup was complete. If log or state are missing then, opening the directory
//! fails.

use super::checked_file;
use super::dir_changes::{remove_dir, rename, sync_dir};
use super::rocks::RocksBase;
use super::{REPLACE_MEMBER, StorageError, StorageResult, io_error, log};
use oarlock_base::wall_clock::now_ms;
use oarlock_types::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{Read, Write};
use std::ops::Not;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const FORMAT: u32 = 2;
/// Subdirectory for everything except the lock.
pub const MEMBER: &str = "member";
/// Subdirectory in which a member is set up that will replace the existing one.
const SUCCESSOR: &str = "successor";

/// The member that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryOwner {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member; never reused within a cluster.
    pub member_id: u64,
    /// Name of the member in the configuration.
    pub name: String,
}

/// Contents of `marker.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryMarker {
    /// Format of the directory.
    pub format: u32,
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member.
    pub member_id: u64,
    /// Name of the member at the time of the setup.
    pub name: String,
    /// Number of starts, from 1. Distinguishes the messages of different runs.
    pub boots: u64,
    /// Time of the setup, in milliseconds since 1970.
    pub created_ms: u64,
    /// The setup is complete. Before that, the member has not promised anything to others.
    ready: bool,
    /// Former cluster of a member that continued alone after the loss of a majority; zero for none.
    #[serde(default, skip_serializing_if = "is_none")]
    pub former_cluster: u64,
    /// Clusters that it has left in the same way before that one, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier_clusters: Vec<u64>,
    /// The operator's option to continue alone was carried out, and was set at every start since.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub went_alone: bool,
}

fn is_none(cluster: &u64) -> bool {
    *cluster == 0
}

/// A data directory that this process uses.
#[derive(Debug)]
pub struct DataDir {
    member: PathBuf,
    marker: DirectoryMarker,
    /// The lock lasts as long as this file is open.
    _lock: File,
}

impl DataDir {
    /// Reads the marker of the directory `path` without locking it. Returns `None` if the setup is not complete.
    ///
    /// # Errors
    /// The marker is damaged or has another format.
    pub fn read_marker(path: &Path) -> StorageResult<Option<DirectoryMarker>> {
        let member = path.join(MEMBER);
        // A replacement that was interrupted has moved the old member away, but not yet put the new one in its place.
        let member = if member.exists() { member } else { path.join(SUCCESSOR).join(MEMBER) };
        let marker = checked_file::read::<DirectoryMarker>(&marker_path(&member))?;
        match marker {
            Some(marker) if marker.format != FORMAT => Err(wrong_directory(
                path,
                format!("has format {}, and this release reads {FORMAT}", marker.format),
                "Run the release that wrote it",
            )),
            Some(marker) if !marker.ready => Ok(None),
            marker => Ok(marker),
        }
    }

    /// Returns whether the directory belongs to a member, or is too damaged to tell.
    pub fn has_member(path: &Path) -> bool {
        !matches!(Self::read_marker(path), Ok(None))
    }

    /// Locks and opens the directory for `owner`, and prepares it if it is new or empty. If [`Self::is_new`] returns
    /// true afterwards, the caller must create log and state, and call [`Self::finish_setup`].
    ///
    /// # Errors
    /// [`StorageError::WrongDirectory`] if another process uses the directory, if it belongs to another member or
    /// cluster, or if log or state are missing; and errors of the file system.
    pub fn open(path: &Path, identity: &DirectoryOwner) -> StorageResult<Self> {
        let member = path.join(MEMBER);
        // Only the owner gets access, because the directory contains the data of all clients.
        let make = |path: &Path| {
            let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
            made.map_err(|error| io_error("create", path, error))
        };
        make(path)?;
        let lock = lock(path)?;
        finish_replacement(path)?;
        make(&member)?;
        sync_dir(path)?;
        let known = Self::read_marker(path)?;
        let mut dir = Self { marker: DirectoryMarker::new(identity), member, _lock: lock };
        match known {
            Some(marker) => {
                marker.require(path, identity)?;
                dir.require_content(path)?;
                dir.marker = DirectoryMarker { boots: marker.boots + 1, ..marker };
            }
            None => dir.clear(path)?,
        }
        dir.write_marker()?;
        Ok(dir)
    }

    /// Returns whether log and state must still be created.
    pub fn is_new(&self) -> bool {
        !self.marker.ready
    }

    /// Completes the setup. Log and state must exist and be durable; from now on they are required.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn finish_setup(&mut self) -> StorageResult<()> {
        sync_dir(&self.member)?;
        self.marker.ready = true;
        self.write_marker()
    }

    /// Contents of the marker.
    pub fn marker(&self) -> &DirectoryMarker {
        &self.marker
    }

    /// Begins the setup of a member that will replace this one. [`replace`](Self::replace) completes it.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn begin_replacement(&self, identity: &DirectoryOwner) -> StorageResult<Self> {
        Self::open(&self.root().join(SUCCESSOR), identity)
    }

    /// Like [`begin_replacement`](Self::begin_replacement), for a member that continues alone.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn begin_successor(&self, identity: &DirectoryOwner) -> StorageResult<Self> {
        let mut successor = self.begin_replacement(identity)?;
        successor.marker.earlier_clusters = self.marker.former_clusters();
        successor.marker.former_cluster = self.marker.cluster_id;
        successor.marker.went_alone = true;
        Ok(successor)
    }

    /// Replaces this member by its successor, whose setup must be complete. Returns the new location of this member's
    /// data. If a crash interrupts the replacement, the next [`open`](Self::open) completes it.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn replace(self) -> StorageResult<PathBuf> {
        let mut before = self.root().join(format!("member-of-{:016x}", self.marker.cluster_id));
        if before.exists() {
            before.as_mut_os_string().push(format!("-{}", MemberId(self.marker.member_id)));
        }
        rename(&self.member, &before)?;
        finish_replacement(self.root())?;
        Ok(before)
    }

    /// Records that the operator's option to continue alone is no longer set.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn clear_went_alone(&mut self) -> StorageResult<()> {
        if !std::mem::take(&mut self.marker.went_alone) {
            return Ok(());
        }
        self.write_marker()
    }

    /// Records that the member belongs to another cluster now, because its site has begun a new timeline.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn change_cluster(&mut self, cluster_id: u64) -> StorageResult<()> {
        self.marker.cluster_id = cluster_id;
        self.write_marker()
    }

    /// Path of the data directory.
    pub fn root(&self) -> &Path {
        self.member.parent().expect("it was joined to a path")
    }

    /// Directory of the Raft log.
    pub fn log(&self) -> PathBuf {
        self.member.join("log")
    }

    /// Directory of the state.
    pub fn state(&self) -> PathBuf {
        self.member.join("state")
    }

    /// Directory of the snapshots.
    pub fn snapshots(&self) -> PathBuf {
        self.member.join("snapshot")
    }

    /// Prepares the directories of a new member, and removes those of an incomplete setup. Data without a marker may
    /// belong to a member, so it is kept and causes an error.
    fn clear(&self, path: &Path) -> StorageResult<()> {
        let unfinished = checked_file::read::<DirectoryMarker>(&marker_path(&self.member))?.is_some();
        for dir in [self.log(), self.state(), self.snapshots()] {
            if unfinished {
                remove_dir(&dir)?;
            }
            fs::create_dir_all(&dir).map_err(|error| io_error("create", &dir, error))?;
            let mut content = fs::read_dir(&dir).map_err(|error| io_error("list", &dir, error))?;
            if content.next().is_some() {
                let what = "holds data but no marker.json that says whose it is".into();
                let advice = "If the marker was lost, this copy must not be used: move it aside, and run \
                    `oarlock member replace NAME`";
                return Err(wrong_directory(path, what, advice));
            }
        }
        // RocksDB creates this directory itself.
        fs::remove_dir(self.state()).map_err(|error| io_error("remove", &self.state(), error))
    }

    /// Checks that log and state exist. The state may be missing if the installation of a snapshot is about to
    /// restore it.
    fn require_content(&self, path: &Path) -> StorageResult<()> {
        if !log::exists(&self.log())? {
            return Err(wrong_directory(path, "has lost its Raft log".into(), REPLACE_MEMBER));
        }
        let installs = |dir| self.member.join(dir).join("install.json").exists();
        if !installs("snapshot") && !installs("repair") && !RocksBase::exists(&self.state())? {
            return Err(wrong_directory(path, "has lost its state".into(), REPLACE_MEMBER));
        }
        Ok(())
    }

    fn write_marker(&self) -> StorageResult<()> {
        checked_file::write(&marker_path(&self.member), &self.marker)
    }
}

impl DirectoryMarker {
    fn new(identity: &DirectoryOwner) -> Self {
        Self {
            format: FORMAT,
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            name: identity.name.clone(),
            boots: 1,
            created_ms: now_ms(),
            ready: false,
            former_cluster: 0,
            earlier_clusters: Vec::new(),
            went_alone: false,
        }
    }

    /// Returns all clusters that the member has left to continue alone, oldest first.
    pub fn former_clusters(&self) -> Vec<u64> {
        self.earlier_clusters.iter().copied().chain([self.former_cluster]).filter(|id| !is_none(id)).collect()
    }

    fn require(&self, path: &Path, identity: &DirectoryOwner) -> StorageResult<()> {
        let advice = "Check the data directory and the name in the configuration; every member needs a directory \
            of its own";
        let what = if self.name != identity.name {
            format!("belongs to member {:?}, not to {:?}", self.name, identity.name)
        } else if self.cluster_id != identity.cluster_id {
            format!(
                "belongs to cluster {}, not to {}",
                ClusterId(self.cluster_id),
                ClusterId(identity.cluster_id)
            )
        } else if self.member_id != identity.member_id {
            format!("belongs to member {}, not to {}", MemberId(self.member_id), MemberId(identity.member_id))
        } else {
            return Ok(());
        };
        Err(wrong_directory(path, what, advice))
    }
}

/// Completes an interrupted replacement: moves the successor into the place of the old member. If the old member is
/// still there, the successor's setup was never completed, and the successor is removed.
fn finish_replacement(path: &Path) -> StorageResult<()> {
    let (member, successor) = (path.join(MEMBER), path.join(SUCCESSOR));
    if !successor.exists() {
        return Ok(());
    }
    let made = successor.join(MEMBER);
    if !member.exists() && made.exists() {
        rename(&made, &member)?;
    }
    remove_dir(&successor)
}

fn marker_path(member: &Path) -> PathBuf {
    member.join("marker.json")
}

fn wrong_directory(path: &Path, what: String, advice: &'static str) -> StorageError {
    StorageError::WrongDirectory { path: path.to_path_buf(), what, advice }
}

/// Locks the directory for this process.
fn lock(path: &Path) -> StorageResult<File> {
    let lock_path = path.join("lock");
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(&lock_path).map_err(|error| io_error("open", &lock_path, error))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            // The error message is useful even without the process id.
            let _ = file.read_to_string(&mut holder);
            let what = format!("is in use by process {}", holder.trim());
            return Err(wrong_directory(
                path,
                what,
                "Stop that process, or give this server a directory of its own",
            ));
        }
        Err(TryLockError::Error(error)) => return Err(io_error("lock", &lock_path, error)),
    }
    let noted = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    noted.map_err(|error| io_error("write", &lock_path, error))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::{LogOptions, SegmentedLog};
    use crate::storage::rocks::RocksOptions;

    fn identity() -> DirectoryOwner {
        DirectoryOwner { cluster_id: 7, member_id: 3, name: "north".into() }
    }

    fn refusal(path: &Path, identity: &DirectoryOwner) -> String {
        DataDir::open(path, identity).expect_err("refused").to_string()
    }

    #[test]
    fn a_directory_that_cannot_be_read_is_not_taken_for_an_empty_one() {
        let dir = tempfile::tempdir().expect("temporary directory");
        assert!(!DataDir::has_member(dir.path()));
        fs::create_dir_all(dir.path().join(MEMBER)).expect("made");
        fs::write(marker_path(&dir.path().join(MEMBER)), "{}").expect("written");
        assert!(DataDir::has_member(dir.path()));
    }

    /// Sets up a directory like a server does.
    fn set_up(path: &Path) -> StorageResult<()> {
        fill(&mut DataDir::open(path, &identity())?)
    }

    fn fill(dir: &mut DataDir) -> StorageResult<()> {
        assert!(dir.is_new());
        let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
        SegmentedLog::open(Box::new(RealDisk::default()), &dir.log(), options)?;
        RocksBase::create(&dir.state(), &RocksOptions::default())?;
        dir.finish_setup()
    }

    #[test]
    fn a_directory_knows_its_owner_and_counts_its_starts() -> StorageResult<()> {
        let root = tempfile::tempdir().expect("a temporary directory");
        let path = root.path();
        assert_eq!(DataDir::read_marker(path)?, None);
        set_up(path)?;
        for boots in 2..5 {
            let dir = DataDir::open(path, &identity())?;
            assert_eq!((dir.is_new(), dir.marker().boots, dir.marker().member_id), (false, boots, 3));
        }
        assert_eq!(DataDir::read_marker(path)?.map(|marker| marker.cluster_id), Some(7));
        let other_name = refusal(path, &DirectoryOwner { name: "south".into(), ..identity() });
        assert!(other_name.contains("belongs to member \"north\", not to \"south\""), "{other_name}");
        let other_cluster = refusal(path, &DirectoryOwner { cluster_id: 8, ..identity() });
        assert!(other_cluster.contains("cluster 7,"), "{other_cluster}");
        assert!(
            refusal(path, &DirectoryOwner { member_id: 4, ..identity() }).contains("belongs to member 3")
        );
        Ok(())
    }

    #[test]
    fn a_second_server_in_a_directory_is_refused_with_the_first_ones_id() -> StorageResult<()> {
        let root = tempfile::tempdir().expect("a temporary directory");
        let held = DataDir::open(root.path(), &identity())?;
        let refused = refusal(root.path(), &identity());
        assert!(refused.contains(&format!("in use by process {}", std::process::id())), "{refused}");
        drop(held);
        DataDir::open(root.path(), &identity())?;
        Ok(())
    }

    #[test]
    fn lost_parts_are_named_and_never_made_anew() -> StorageResult<()> {
        for (lost, message) in [("log", "lost its Raft log"), ("state", "lost its state")] {
            let root = tempfile::tempdir().expect("a temporary directory");
            set_up(root.path())?;
            fs::remove_dir_all(root.path().join("member").join(lost)).expect("remove");
            let refused = refusal(root.path(), &identity());
            assert!(refused.contains(message) && refused.contains("member replace"), "{refused}");
        }
        let root = tempfile::tempdir().expect("a temporary directory");
        set_up(root.path())?;
        fs::remove_file(root.path().join("member/marker.json")).expect("remove");
        let refused = refusal(root.path(), &identity());
        assert!(refused.contains("no marker.json"), "{refused}");
        assert!(root.path().join("member/state/CURRENT").exists(), "nothing was removed");
        Ok(())
    }

    #[test]
    fn a_successor_takes_the_place_whole_or_not_at_all() -> StorageResult<()> {
        let root = tempfile::tempdir().expect("a temporary directory");
        let (path, new) = (root.path(), DirectoryOwner { cluster_id: 9, member_id: 4, ..identity() });
        set_up(path)?;
        let old = DataDir::open(path, &identity())?;
        drop(old.begin_successor(&new)?);
        drop(old);
        let old = DataDir::open(path, &identity())?;
        assert!(!path.join(SUCCESSOR).exists(), "it was never finished");
        fill(&mut old.begin_successor(&new)?)?;
        // As after a crash in the middle of the replacement.
        drop(old);
        let marker = path.join(SUCCESSOR).join(MEMBER).join("marker.json");
        assert!(marker.exists());
        fs::rename(path.join(MEMBER), path.join("elsewhere")).expect("moved");
        assert_eq!(DataDir::read_marker(path)?.map(|marker| marker.cluster_id), Some(9));
        let mut there = DataDir::open(path, &new)?;
        assert_eq!((there.marker().former_cluster, there.marker().went_alone), (7, true));
        there.clear_went_alone()?;
        fill(&mut there.begin_successor(&DirectoryOwner { cluster_id: 11, ..new.clone() })?)?;
        assert_eq!(there.replace()?, path.join("member-of-0000000000000009"));
        let marker = DataDir::read_marker(path)?.expect("it is there");
        assert_eq!((marker.cluster_id, marker.former_clusters()), (11, vec![7, 9]));
        Ok(())
    }

    #[test]
    fn an_interrupted_setup_begins_anew() -> StorageResult<()> {
        let root = tempfile::tempdir().expect("a temporary directory");
        let dir = DataDir::open(root.path(), &identity())?;
        RocksBase::create(&dir.state(), &RocksOptions::default())?;
        drop(dir);
        set_up(root.path())?;
        assert!(!DataDir::open(root.path(), &identity())?.is_new());
        Ok(())
    }
}
