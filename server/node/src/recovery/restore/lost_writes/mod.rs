//! Lists the writes that a failover has lost, from the data of members of the old timeline.
//!
//! The changes come from the history in a member's state, and then from the rest of its log. The whole log is applied,
//! because a client may have got its answer from a member that knew more. Log and state are opened as copies, since
//! opening them writes to their files.

mod access;
#[cfg(test)]
mod tests;

pub use access::LostAccessChange;

use self::access::FailoverPosition;
use super::file_copies::{copy_log, copy_state};
use super::temporary_dir::TemporaryDir;
use crate::core::consensus::{self, ReplicaStartError};
use crate::shell::lifecycle::KEPT_UNTIL;
use crate::storage::data_dir::{DirectoryMarker, MEMBER};
use crate::storage::log::{self, SegmentedLog};
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::{LogStore, StorageError, checked_file, io_error};
use bytes::Bytes;
use oarlock_state::keys::{self, Space};
use oarlock_state::{LoadError, Machine, View, codec};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::LockEvent;
use oarlock_types::pool::PoolEvent;
use oarlock_types::{Event, EventKind, Index, Revision};
use std::fs::{self, File, TryLockError};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// The writes that only the old timeline had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrites {
    /// Directory with the most complete log, from which the writes were read.
    pub directory: PathBuf,
    /// Last revision that the new timeline has kept.
    pub kept_revision: u64,
    /// Last revision of the old timeline in this directory.
    pub last_revision: u64,
    /// Revision before which writes may be missing, because the old timeline has compacted its history.
    pub incomplete_before: Option<u64>,
    /// The writes, oldest first.
    pub writes: Vec<LostWrite>,
    /// Changes of users, roles and quotas, oldest first; `None` if the directories cannot tell.
    pub access_changes: Option<Vec<LostAccessChange>>,
}

/// A change that only the old timeline had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrite {
    /// Revision of the change. For a grant, it is the fencing token.
    pub revision: u64,
    /// Time in milliseconds since 1970; zero if the release level of the cluster was too low to record it.
    pub stamp_ms: u64,
    /// User who made the change, if authentication was on.
    pub user: Option<String>,
    /// Key, path of the znode, or name of the lock or pool.
    pub name: Bytes,
    /// The change.
    pub change: LostChange,
    /// False if no directory knew the change as committed. A client may have been told of it all the same.
    pub is_committed: bool,
}

/// Kind and content of a lost change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostChange {
    /// A key was set to this value.
    Put(Bytes),
    /// A key was deleted.
    Delete,
    /// A znode was created or changed.
    PutZnode(Bytes),
    /// A znode was deleted.
    DeleteZnode,
    /// A lock or the leadership of an election was granted.
    LockGrant {
        /// Session of the holder.
        session: u64,
    },
    /// A shard was granted.
    ShardGrant {
        /// Name of the shard.
        shard: Bytes,
        /// Name of the owner.
        instance: Bytes,
        /// Session of the owner.
        session: u64,
    },
}

/// The lost writes cannot be listed.
#[derive(Debug, Error)]
pub enum LostWritesError {
    /// A directory is not one that lost writes can be read from.
    #[error("{} {what}", .path.display())]
    UnusableDirectory {
        /// The directory.
        path: PathBuf,
        /// The reason, and a remedy.
        what: String,
    },
    /// No directory says which revision the new timeline has kept.
    #[error(
        "no directory has a file {KEPT_UNTIL}. Name the directories member-of-… that `oarlock site return` leaves in \
         the data directories, or give --after-revision with the last revision that the failover has kept"
    )]
    UnknownBreak,
    /// The caller has stopped the search.
    #[error("interrupted")]
    Interrupted,
    /// A file is damaged, or the local disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log does not continue the state.
    #[error(transparent)]
    Replay(#[from] ReplicaStartError),
    /// The state belongs to a later release.
    #[error(transparent)]
    State(#[from] LoadError),
}

/// Lists the writes after the last revision that a failover has kept. Changes none of the directories, and needs as
/// much space for temporary files as the data of one member and a second log.
///
/// Each directory is the old data of a returned member, or the data directory of a stopped one. `after_revision`
/// replaces the revision that the former contain.
///
/// # Errors
/// See [`LostWritesError`].
pub fn lost_writes(
    directories: &[PathBuf],
    after_revision: Option<u64>,
    is_stopped: &dyn Fn() -> bool,
) -> Result<LostWrites, LostWritesError> {
    let members = directories.iter().map(|path| OldMember::find(path)).collect::<Result<Vec<_>, _>>()?;
    if let Some(other) = members.iter().find(|member| member.cluster_id != members[0].cluster_id) {
        let what =
            format!("is of another cluster or timeline than {}; list them apart", directories[0].display());
        return Err(unusable(&other.path, what));
    }
    let noted = members.iter().filter_map(|member| member.kept_revision).min();
    let kept_revision = after_revision.or(noted).ok_or(LostWritesError::UnknownBreak)?;
    let (best, committed) = best_log(&members, is_stopped)?.ok_or(LostWritesError::UnknownBreak)?;
    let base = copy_state(&best.member.path, &best.work_dir)?;
    let mut state = StateStore::open(base, StateOptions::default())?;
    let mut machine = Machine::load(&state)?;
    let first = Revision(kept_revision.saturating_add(1));
    let incomplete_before = (machine.compacted() > first).then(|| machine.compacted().get());
    let mut writes = writes_in_history(&state, first, is_stopped);
    let replayed = consensus::replay(&best.log, machine.applied(), &mut |entry| {
        if is_stopped() {
            return Err(StorageError::State(LostWritesError::Interrupted.to_string()));
        }
        let entry = consensus::decode_entry(entry, machine.conf_state())?;
        let applied = machine.apply(&state, &entry);
        let lost = applied.events.iter().filter(|event| event.revision >= first);
        writes.extend(lost.filter_map(|event| lost_write(event, entry.index.get() <= committed)));
        state.write_with_events(applied.events, applied.mutations, entry.index.get());
        if let Some(job) = state.maybe_freeze() {
            drop(state.flushed(job.run()?));
        }
        Ok(())
    });
    if is_stopped() {
        return Err(LostWritesError::Interrupted);
    }
    replayed?;
    let final_state = access::FinalState { machine: &machine, view: &state };
    let access_changes = match members.iter().filter_map(|member| member.failover).min() {
        Some(kept) => access::lost_changes(&best.log, kept, Index(committed), &final_state)?,
        None => None,
    };
    let directory = best.member.path.clone();
    let last_revision = machine.revision().get();
    Ok(LostWrites { directory, kept_revision, last_revision, incomplete_before, writes, access_changes })
}

fn unusable(path: &Path, what: impl Into<String>) -> LostWritesError {
    LostWritesError::UnusableDirectory { path: path.to_path_buf(), what: what.into() }
}

/// The data of a member of the old timeline.
struct OldMember {
    /// Directory with marker, log and state.
    path: PathBuf,
    cluster_id: u64,
    kept_revision: Option<u64>,
    /// Position of the failover in the log. A return by release 0.3 has not noted it.
    failover: Option<FailoverPosition>,
    /// Lock that keeps a stopped member from starting while its files are copied.
    _lock: Option<File>,
}

impl OldMember {
    fn find(directory: &Path) -> Result<Self, LostWritesError> {
        let inner = directory.join(MEMBER);
        let path = if inner.is_dir() { inner } else { directory.to_path_buf() };
        let marker = path.is_dir().then(|| checked_file::read::<DirectoryMarker>(&path.join("marker.json")));
        let Some(marker) = marker.transpose()?.flatten() else {
            return Err(unusable(
                directory,
                "is neither a directory member-of-… nor a member's data directory",
            ));
        };
        let lock = path.ends_with(MEMBER).then(|| lock_for_reading(&path.with_file_name("lock")));
        let lock = lock.transpose()?.flatten();
        if !log::exists(&path.join("log"))? {
            return Err(unusable(directory, "has lost its log; leave it out"));
        }
        if path.join("snapshot").join("install.json").exists() {
            return Err(unusable(directory, "stopped while it installed a snapshot; leave it out"));
        }
        let (kept_revision, failover) = read_kept_until(&path.join(KEPT_UNTIL))?;
        Ok(Self { path, cluster_id: marker.cluster_id, kept_revision, failover, _lock: lock })
    }
}

/// Takes the lock of a data directory, if it has one.
fn lock_for_reading(path: &Path) -> Result<Option<File>, LostWritesError> {
    if !path.exists() {
        return Ok(None);
    }
    let file = File::open(path).map_err(|error| io_error("open", path, error))?;
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(unusable(
            path.parent().unwrap_or(path),
            "belongs to a running member. If it has returned, name the directory member-of-… in it; else stop it",
        )),
        Err(TryLockError::Error(error)) => Err(io_error("lock", path, error).into()),
    }
}

/// Reads the last revision that the failover has kept, and its position in the log.
fn read_kept_until(path: &Path) -> Result<(Option<u64>, Option<FailoverPosition>), LostWritesError> {
    if !path.exists() {
        return Ok((None, None));
    }
    let text = fs::read(path).map_err(|error| io_error("read", path, error))?;
    let json: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    let Some(revision) = json["revision"].as_u64() else {
        return Err(unusable(path, "names no revision; delete it, and give --after-revision"));
    };
    let position = json["index"].as_u64().zip(json["stamp_ms"].as_u64());
    Ok((Some(revision), position.map(|(index, stamp_ms)| FailoverPosition { index, stamp_ms })))
}

/// An open copy of a member's log.
struct LogCopy<'m> {
    member: &'m OldMember,
    log: SegmentedLog,
    /// Term and index of the last entry. Of two logs, the one with the higher pair has more of what was committed.
    end: (u64, u64),
    work_dir: TemporaryDir,
}

/// Returns the most complete log, and the highest index in it that any of the members knew to be committed.
fn best_log<'m>(
    members: &'m [OldMember],
    is_stopped: &dyn Fn() -> bool,
) -> Result<Option<(LogCopy<'m>, u64)>, LostWritesError> {
    let (mut best, mut commits) = (None::<LogCopy<'m>>, Vec::new());
    for member in members {
        if is_stopped() {
            return Err(LostWritesError::Interrupted);
        }
        let work_dir = TemporaryDir::temporary()?;
        let log = copy_log(&member.path, &work_dir)?;
        let commit = log.hard_state().commit.min(log.last_index());
        commits.push((commit, log.term(commit)?));
        let end = (log.term(log.last_index())?.unwrap_or(log.base().1), log.last_index());
        if best.as_ref().is_none_or(|best| best.end < end) {
            best = Some(LogCopy { member, log, end, work_dir });
        }
    }
    let Some(best) = best else { return Ok(None) };
    let mut committed = 0;
    for (index, term) in commits {
        if term.is_some() && best.log.term(index)? == term {
            committed = committed.max(index);
        }
    }
    Ok(Some((best, committed)))
}

/// Reads the changes from revision `first` on that the state remembers. A state has only committed ones.
fn writes_in_history(state: &StateStore, first: Revision, is_stopped: &dyn Fn() -> bool) -> Vec<LostWrite> {
    let mut writes = Vec::new();
    state.scan(&keys::history(first, 0), &Space::History.end(), false, &mut |key, record| {
        let event =
            keys::parse_history(key).map(|(revision, sub)| codec::event::decode(revision, sub, record));
        writes.extend(event.and_then(|event| lost_write(&event, true)));
        if is_stopped() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    writes
}

/// Converts an event that an application may have to make up for: a change of data, or a grant.
fn lost_write(event: &Event, is_committed: bool) -> Option<LostWrite> {
    let is_znode = event.keyspace == Keyspace::Tree;
    let change = match &event.kind {
        EventKind::Put { value, .. } if is_znode => LostChange::PutZnode(value.clone()),
        EventKind::Put { value, .. } => LostChange::Put(value.clone()),
        EventKind::Delete if is_znode => LostChange::DeleteZnode,
        EventKind::Delete => LostChange::Delete,
        EventKind::Lock(change) => {
            let LockEvent::Granted { claim, .. } = &**change else { return None };
            LostChange::LockGrant { session: claim.session.get() }
        }
        EventKind::Pool(change) => {
            let PoolEvent::Granted { shard, instance, session, .. } = &**change else { return None };
            LostChange::ShardGrant {
                shard: shard.clone(),
                instance: instance.clone(),
                session: session.get(),
            }
        }
        EventKind::Children | EventKind::Acl => return None,
    };
    Some(LostWrite {
        revision: event.revision.get(),
        stamp_ms: event.stamp_ms,
        user: event.users.user.as_ref().map(|user| user.as_str().to_owned()),
        name: event.key.clone(),
        change,
        is_committed,
    })
}
