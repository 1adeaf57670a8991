//! Reads of the committed log for archivers.
//!
//! The core only copies a limited number of entries, without decoding them.

use crate::core::consensus::{RawEntry, Replica};
use crate::core::request::Refusal;
use crate::storage::StorageError;
use oarlock_state::Machine;
use oarlock_types::Gate;
use thiserror::Error;

/// Limits of one read, which keep the round short even if the entries come from the disk.
const READ_ENTRIES_MAX: u64 = 512;
const READ_BYTES_MAX: u64 = 512 << 10;

/// A request for committed entries.
#[derive(Clone, Copy, Debug)]
pub struct LogRead {
    /// Index of the first entry; 0 for the one after the last applied entry.
    pub first: u64,
    /// The member should keep the entries after this index, which the archiver may not have on its disk yet.
    pub keep_after: u64,
}

/// Committed entries, and the member's state when they were read.
#[derive(Clone, Debug)]
pub struct LogExcerpt {
    /// Index of the first entry.
    pub first: u64,
    /// The entries; none if the member does not have the first one yet, or not any more.
    pub entries: Vec<RawEntry>,
    /// Index of the oldest entry in the log.
    pub oldest: u64,
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Revision after the last applied entry.
    pub revision: u64,
    /// Time of the last applied write, in milliseconds since 1970.
    pub stamp_ms: u64,
    /// See [`Machine::digest_without_secrets`].
    pub digest: u128,
    /// Ends of the earlier timelines, oldest first.
    pub cuts: Vec<TimelineCut>,
}

/// The last entry of a timeline that a failover has kept.
#[derive(Clone, Copy, Debug)]
pub struct TimelineCut {
    /// The cluster's id during that timeline.
    pub cluster_id: u64,
    /// Index of the entry.
    pub index: u64,
    /// Revision after the entry.
    pub revision: u64,
    /// Time of the entry, in milliseconds since 1970.
    pub stamp_ms: u64,
}

/// Reason why the member cannot feed an archive now. Another member may.
#[derive(Debug, Error)]
pub enum LogReadError {
    /// The member is in a state in which its log is not the cluster's.
    #[error("this member cannot send its log: {0}")]
    Unavailable(&'static str),
    /// The member is stopping.
    #[error("{}", Refusal::ShuttingDown)]
    Stopping,
    /// The log cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Answers a read. Runs on the core's thread.
pub(crate) fn read_excerpt(
    read: LogRead,
    replica: &mut Replica,
    machine: &Machine,
) -> Result<LogExcerpt, LogReadError> {
    if replica.is_installing() {
        return Err(LogReadError::Unavailable("it is installing a snapshot"));
    }
    if !machine.level().allows(Gate::TokenKey) {
        return Err(LogReadError::Unavailable("the cluster has not raised its release level yet"));
    }
    if machine.sites().succeeded_by.is_some() {
        return Err(LogReadError::Unavailable("another site has taken over"));
    }
    if machine.is_recovering() {
        return Err(LogReadError::Unavailable("the restored cluster has not begun yet"));
    }
    let applied = machine.applied().get();
    let first = if read.first == 0 { applied + 1 } else { read.first };
    replica.keep_for_archive(if read.first == 0 { applied } else { read.keep_after });
    let mut cuts = Vec::new();
    for ended in &machine.sites().breaks {
        // The new leaders' empty entries precede the failover's entry, and may have replaced entries of the old
        // timeline. There is at least one, and a failover to timeline T begins with the term T << 32.
        let index = replica.last_before_term(ended.index.get(), (ended.timeline.0 + 1) << 32)?;
        let (cluster_id, revision) = (ended.cluster_id, ended.revision.get());
        cuts.push(TimelineCut { cluster_id, index, revision, stamp_ms: ended.stamp_ms });
    }
    let last = applied.min(first.saturating_add(READ_ENTRIES_MAX - 1));
    Ok(LogExcerpt {
        first,
        entries: replica.raw_entries(first, last, READ_BYTES_MAX)?,
        oldest: replica.oldest_index(),
        cluster_id: machine.cluster_id(),
        applied,
        revision: machine.revision().get(),
        stamp_ms: machine.wall_ms(),
        digest: machine.digest_without_secrets(),
        cuts,
    })
}
