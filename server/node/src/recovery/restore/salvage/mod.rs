//! Makes a backup of the state before a [fatal entry](crate::core::fatal_entry), from the directory of a stopped member.

mod sessions;

pub use sessions::EmptiedSession;

use super::file_copies::{copy_log, copy_state};
use super::{SnapshotSummary, TemporaryDir};
use crate::core::consensus::{self, ReplicaStartError};
use crate::core::fatal_entry::command_name;
use crate::planted_bugs::planted;
use crate::shell::lifecycle::is_noted_diverged;
use crate::storage::data_dir::{DataDir, MEMBER};
use crate::storage::records::StateMeta;
use crate::storage::snapshot::{SnapshotStore, TransferError};
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::stream::StreamError;
use crate::storage::table_damage::catch_damage;
use crate::storage::{BaseStore, LogStore, StorageError, StorageResult};
use oarlock_state::{LoadError, Machine};
use oarlock_types::audit::AuditedNames;
use oarlock_types::{Command, EntryBody, LogEntry};
use serde::Serialize;
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::Path;
use thiserror::Error;

/// Settings of a salvage.
#[derive(Clone, Copy)]
pub struct SalvageOptions<'a> {
    /// Data directory of a stopped member.
    pub data_dir: &'a Path,
    /// First entry that is dropped.
    pub before_index: u64,
    /// Accept earlier entries that this member does not know to be committed.
    pub include_uncommitted: bool,
    /// Returns true once the caller wants to stop.
    pub is_stopped: &'a dyn Fn() -> bool,
}

/// Result of a salvage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvageReport {
    /// The backup.
    pub summary: SnapshotSummary,
    /// Number of included entries that the member did not know to be committed.
    pub uncommitted: u64,
    /// The commands that the backup lacks, oldest first, without the upkeep of the servers.
    pub dropped: Vec<DroppedCommand>,
    /// Sessions whose keys the backup lacks.
    pub emptied: Vec<EmptiedSession>,
}

/// A command in the fatal entry, or in a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DroppedCommand {
    /// Index of its entry.
    pub index: u64,
    /// Name of the command, as in the audit log.
    pub command: &'static str,
    /// Its user, if authentication was on.
    pub user: Option<String>,
    /// Keys, locks and sessions that it refers to, as in the audit log.
    pub names: Vec<serde_json::Value>,
    /// False if this member did not know the entry as committed.
    pub committed: bool,
}

/// No backup can be salvaged.
#[derive(Debug, Error)]
pub enum SalvageError {
    /// Directory or index cannot be used, for this reason.
    #[error("{0}")]
    Unusable(String),
    /// A file is damaged, the local disk failed, or the caller has stopped the work.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log cannot be applied.
    #[error(transparent)]
    Replay(#[from] ReplicaStartError),
    /// The state belongs to a later release.
    #[error(transparent)]
    State(#[from] LoadError),
    /// The temporary snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] TransferError),
    /// The backup cannot be written.
    #[error(transparent)]
    Output(#[from] StreamError),
}

/// Writes a backup with all entries before an index. Changes nothing in the data directory, and needs as much space for
/// temporary files as that directory takes.
///
/// # Errors
/// See [`SalvageError`].
pub fn salvage(options: SalvageOptions<'_>, out: &mut dyn Write) -> Result<SalvageReport, SalvageError> {
    let _lock = lock_stopped_member(options.data_dir)?;
    catch_damage(|| salvage_copy(options, out))?
}

fn salvage_copy(options: SalvageOptions<'_>, out: &mut dyn Write) -> Result<SalvageReport, SalvageError> {
    let work_dir = TemporaryDir::temporary()?;
    let member = options.data_dir.join(MEMBER);
    let log = copy_log(&member, &work_dir)?;
    let base = copy_state(&member, &work_dir)?;
    let store = StateStore::open(base.clone(), StateOptions::default())?;
    let mut state = SalvagedState { machine: Machine::load(&store)?, store };

    let applied = state.machine.applied();
    let committed = log.hard_state().commit.max(applied.get());
    let uncommitted = check_index(options, applied.get(), committed, log.last_index())?;

    let first_dropped = options.before_index + u64::from(planted("salvage_includes_entry"));
    let mut dropped = Vec::new();
    let mut emptied = Vec::new();
    consensus::replay(&log, applied, &mut |entry| {
        if (options.is_stopped)() {
            return Err(StorageError::State("interrupted".to_owned()));
        }
        let index = entry.index;
        let decoded = consensus::decode_entry(entry, state.machine.conf_state());
        if index < first_dropped {
            return state.apply(&decoded?).map(drop);
        }

        // An entry may be fatal because no member can read it.
        let Ok(entry) = decoded else {
            let committed = index <= committed;
            dropped.push(DroppedCommand {
                index,
                command: "unreadable",
                user: None,
                names: Vec::new(),
                committed,
            });
            return Ok(());
        };
        if index == first_dropped {
            emptied = sessions::empty_large_sessions(&mut state, &entry)?;
        }
        list_commands(&entry, committed, &mut dropped);
        Ok(())
    })?;

    let summary = state.export(&*base, work_dir.path(), out)?;
    Ok(SalvageReport { summary, uncommitted, dropped, emptied })
}

/// Checks the directory, and keeps its member from starting. A copy may lack the file of the lock.
fn lock_stopped_member(data_dir: &Path) -> Result<Option<File>, SalvageError> {
    let lock = File::open(data_dir.join("lock")).ok();
    let is_locked = |file: &File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let obstacle = if !data_dir.is_dir() || DataDir::read_marker(data_dir)?.is_none() {
        "this is no member's data directory"
    } else if lock.as_ref().is_some_and(is_locked) {
        "its member runs; stop it first"
    } else if is_noted_diverged(data_dir) {
        "its state is damaged; use another member's directory"
    } else if data_dir.join(MEMBER).join("snapshot/install.json").exists() {
        "its member stopped while it installed a snapshot; use another member's directory"
    } else {
        return Ok(lock);
    };
    Err(SalvageError::Unusable(obstacle.to_owned()))
}

/// Checks that the member has exactly the wanted entries. Returns how many of them may not be committed.
fn check_index(
    options: SalvageOptions<'_>,
    applied: u64,
    committed: u64,
    last: u64,
) -> Result<u64, SalvageError> {
    let index = options.before_index;
    let obstacle = if index <= applied {
        format!("its state includes entry {index} already. Start this member: halted members take its state")
    } else if index - 1 > last {
        format!("its log ends at entry {last}, so writes would be missing; use another member's directory")
    } else if index - 1 > committed && !options.include_uncommitted {
        format!(
            "only the entries up to {committed} are known to be committed, and the cluster may have replaced later \
             ones. Use another member's directory, or add --include-uncommitted"
        )
    } else {
        return Ok((index - 1).saturating_sub(committed));
    };
    Err(SalvageError::Unusable(obstacle))
}

fn list_commands(entry: &LogEntry, committed: u64, into: &mut Vec<DroppedCommand>) {
    // A restore replaces the members anyway.
    let EntryBody::Proposals { proposals, .. } = &entry.body else { return };
    for proposal in proposals {
        let Some(command) = command_name(&proposal.command) else { continue };
        let mut names = AuditedNames::default();
        proposal.command.add_audited_names(&mut names);
        if let Command::ExpireSessions { sessions } = &proposal.command {
            sessions.iter().for_each(|(session, _)| names.session(*session));
        }

        into.push(DroppedCommand {
            index: entry.index.get(),
            command,
            user: proposal.caller.name().map(str::to_owned),
            names: crate::shell::audit::names::as_json(&names),
            committed: entry.index.get() <= committed,
        });
    }
}

/// The temporary copy of a member's state.
struct SalvagedState {
    machine: Machine,
    store: StateStore,
}

impl SalvagedState {
    /// Applies an entry. Returns the number of its events.
    fn apply(&mut self, entry: &LogEntry) -> StorageResult<usize> {
        let applied = self.machine.apply(&self.store, entry);
        let events = applied.events.len();
        self.store.write_with_events(applied.events, applied.mutations, entry.index.get());
        if let Some(job) = self.store.maybe_freeze() {
            drop(self.store.flushed(job.run()?));
        }
        Ok(events)
    }

    fn export(
        mut self,
        base: &dyn BaseStore,
        work_dir: &Path,
        out: &mut dyn Write,
    ) -> Result<SnapshotSummary, SalvageError> {
        if let Some(job) = self.store.freeze_now() {
            drop(self.store.flushed(job.run()?));
        }
        let index = self.machine.applied().get();
        let cluster_id = self.machine.cluster_id();
        let term = self.machine.applied_term().get();
        let meta = StateMeta { index, term, conf_state: self.machine.conf_state().to_vec(), cluster_id };

        let snapshots = SnapshotStore::open(&work_dir.join("snapshot"), &work_dir.join("state"), cluster_id)?;
        let bytes = snapshots.create(base, &meta)?.size_bytes();
        snapshots.reader(index)?.export(out)?;
        Ok(SnapshotSummary { revision: self.machine.revision().get(), index, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_may_not_be_committed_need_the_flag() {
        let check = |before_index, include_uncommitted| {
            let data_dir = Path::new("");
            let options =
                SalvageOptions { data_dir, before_index, include_uncommitted, is_stopped: &|| false };
            check_index(options, 10, 20, 30).ok()
        };
        assert_eq!(
            [0, 10, 11, 21, 22].map(|index| check(index, false)),
            [None, None, Some(0), Some(0), None]
        );
        assert_eq!([10, 22, 31, 32].map(|index| check(index, true)), [None, Some(1), Some(10), None]);
    }
}
