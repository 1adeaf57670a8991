//! Limit on the committed entries that wait in memory to be applied.
//!
//! Consensus processes each entry when it is committed, so a configuration change never waits for applying. But the
//! caller gets entries only while it has room for them. The others are read from the log again, which keeps them until
//! they are applied.

use super::{Ready, Replica, decode_entry};
use crate::storage::StorageResult;
use bytes::Bytes;
use oarlock_types::{EntryBody, LogEntry, Proposal};
use std::collections::VecDeque;

/// Account of the committed entries that are not applied.
#[derive(Debug, Default)]
pub(super) struct ApplyBacklog {
    /// Index of the last entry that the caller has got.
    delivered: u64,
    /// Last index and size in bytes of each delivery that is not applied, oldest first.
    deliveries: VecDeque<(u64, usize)>,
    bytes: usize,
    /// Undelivered entries without proposals. They are rare, and their content depends on the configuration before them.
    kept: VecDeque<LogEntry>,
    is_withheld: bool,
}

impl ApplyBacklog {
    /// Begins with a state that has all entries up to `applied`.
    pub(super) fn after(applied: u64) -> Self {
        Self { delivered: applied, ..Self::default() }
    }

    /// Frees the room of the entries up to `applied`.
    pub(super) fn applied_to(&mut self, applied: u64) {
        while let Some((_, bytes)) = self.deliveries.pop_front_if(|(last, _)| *last <= applied) {
            self.bytes -= bytes;
        }
    }

    fn deliver(&mut self, entries: &[LogEntry]) {
        let Some(last) = entries.last() else { return };
        assert_eq!(entries[0].index.get(), self.delivered + 1, "entries are delivered in order, each once");

        let bytes = entries.iter().map(memory_bytes).sum();
        self.delivered = last.index.get();
        self.deliveries.push_back((self.delivered, bytes));
        self.bytes += bytes;
    }
}

/// Estimates the memory of a decoded entry. For small writes, that is many times their size in the log.
fn memory_bytes(entry: &LogEntry) -> usize {
    let EntryBody::Proposals { proposals, .. } = &entry.body else { return size_of::<LogEntry>() };
    let content = |proposal: &Proposal| proposal.command.content_bytes() + size_of_val(&proposal.guards[..]);
    size_of::<LogEntry>() + size_of_val(&proposals[..]) + proposals.iter().map(content).sum::<usize>()
}

impl Replica {
    /// Returns the work to do now, or `None` if there is none or the replica must wait for the disk. Entries and hard
    /// state are already written to the log then, and need a [sync](Self::begin_sync).
    ///
    /// # Errors
    /// The disk failed, or this program cannot read a committed entry. The member must stop.
    pub fn ready(&mut self) -> StorageResult<Option<Ready>> {
        let may_deliver = self.backlog.delivered == self.handed_out && self.has_backlog_room();
        let mut ready = self.consensus_round()?;

        if !may_deliver && let Some(ready) = &mut ready {
            let has_no_proposals = |entry: &LogEntry| !matches!(entry.body, EntryBody::Proposals { .. });
            self.backlog.kept.extend(ready.committed.drain(..).filter(has_no_proposals));
        }
        if !may_deliver && !self.is_installing() && self.can_deliver_from_log() {
            ready.get_or_insert_default().committed = self.read_undelivered()?;
        }

        if let Some(ready) = &ready {
            self.backlog.deliver(&ready.committed);
        }
        Ok(ready)
    }

    /// Sets whether committed entries stay in the log as if the caller had no room. Tests make applying lag with it.
    pub fn withhold_entries(&mut self, is_withheld: bool) {
        self.backlog.is_withheld = is_withheld;
    }

    /// Returns whether committed entries wait in the log, and the caller has room for some.
    pub(super) fn can_deliver_from_log(&self) -> bool {
        self.backlog.delivered < self.handed_out && self.has_backlog_room()
    }

    fn has_backlog_room(&self) -> bool {
        self.backlog.bytes <= self.options.backlog_bytes() && !self.backlog.is_withheld
    }

    fn read_undelivered(&mut self) -> StorageResult<Vec<LogEntry>> {
        let first = self.backlog.delivered + 1;
        let stored = self.log().entries(first, self.handed_out + 1, self.options.ready_bytes())?;
        let decoded = stored.into_iter().map(|entry| {
            match self.backlog.kept.pop_front_if(|kept| kept.index.get() == entry.index) {
                Some(kept) => Ok(kept),
                // Proposals do not depend on the configuration.
                None => decode_entry(entry, &Bytes::new()),
            }
        });
        decoded.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{MemoryLog, put};
    use super::super::{Replica, ReplicaOptions};
    use crate::core::consensus::tests::{logger, options, settle, sync};
    use oarlock_types::{EntryStamp, LogEntry};

    fn small_leader(log: &MemoryLog) -> Replica {
        let options = ReplicaOptions { queue_bytes: 100_000, ..options(&[1]) };
        let mut replica =
            Replica::new(options, Box::new(log.clone()), logger()).expect("the log is in order");
        replica.campaign();
        replica
    }

    fn run_without_applying(replica: &mut Replica) -> Vec<LogEntry> {
        let mut entries = Vec::new();
        while replica.has_ready() || sync(replica).is_some() {
            entries.extend(replica.ready().expect("entries are readable").unwrap_or_default().committed);
        }
        entries
    }

    /// Checks that few entries were delivered, and returns them with those that follow once they are applied.
    fn catch_up(replica: &mut Replica, mut entries: Vec<LogEntry>) -> Vec<LogEntry> {
        assert!(replica.is_all_committed());
        assert!((2..8).contains(&entries.len()), "{} entries are in memory", entries.len());
        replica.applied_to(entries[entries.len() - 1].index.get());
        entries.extend(settle(replica));
        assert!(entries.iter().map(|entry| entry.index.get()).eq(2..=replica.last_index()));
        entries
    }

    #[test]
    fn entries_beyond_the_limit_stay_in_the_log_also_after_a_restart() {
        let log = MemoryLog::new((1, 1));
        let mut replica = small_leader(&log);
        let mut entries = run_without_applying(&mut replica);
        for _ in 0..50 {
            replica.propose(EntryStamp::single(0), vec![put(&"x".repeat(10_000))]).expect("it leads");
            entries.extend(run_without_applying(&mut replica));
        }
        let before = catch_up(&mut replica, entries);

        let mut restarted = small_leader(&log);
        let entries = run_without_applying(&mut restarted);
        assert!(catch_up(&mut restarted, entries).starts_with(&before));
    }

    #[test]
    fn a_leader_without_room_for_writes_still_takes_proposals() {
        let mut replica = small_leader(&MemoryLog::new((1, 1)));
        settle(&mut replica);
        replica.propose(EntryStamp::single(0), vec![put(&"x".repeat(100_000))]).expect("it leads");
        assert!(!replica.has_room_for_writes());
        replica.propose(EntryStamp::single(0), vec![put("a")]).expect("touches have a reserve");
        settle(&mut replica);
        assert!(replica.has_room_for_writes());
    }
}
