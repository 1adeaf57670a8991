//! Log syncs, which run while the replica does other work.
//!
//! Entries that a round writes are readable at once, but durable only after a sync. Until then the replica holds back
//! the messages that promise durability: votes, and acknowledgements of entries. One sync runs at a time, and covers
//! everything that was written before it began.
//!
//! **Invariant:** a promise is sent only after the syncs of its own round and of all earlier rounds have succeeded.

use super::{Replica, ready};
use crate::storage::{StorageResult, SyncWork};
use bytes::Bytes;
use oarlock_state::test_assert;
use oarlock_types::MemberId;
use raft::eraftpb::{Message, MessageType};
use std::fmt;

/// A round that was written but not synced, with the messages that wait for the sync.
pub(super) struct UnsyncedRound {
    /// Number of the raft crate's `Ready`.
    number: u64,
    /// The round has changed the term or the vote.
    is_new_vote: bool,
    promises: Vec<(MemberId, Bytes)>,
}

/// A sync of the log, to be run on any thread that may block.
#[must_use = "the replica waits for it"]
pub struct SyncJob {
    number: u64,
    work: SyncWork,
}

/// Proof that a sync succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the replica waits for it"]
pub struct SyncDone {
    number: u64,
}

impl SyncJob {
    /// Runs the sync and waits for the disk.
    ///
    /// # Errors
    /// The disk failed, and its contents are unknown. The member must stop.
    pub fn run(self) -> StorageResult<SyncDone> {
        (self.work)()?;
        Ok(SyncDone { number: self.number })
    }
}

impl fmt::Debug for SyncJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SyncJob").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Replica {
    /// Returns whether some writes are not known to be durable.
    pub(super) fn awaits_disk(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Returns whether a sync is running.
    pub fn is_syncing(&self) -> bool {
        self.syncing.is_some()
    }

    /// Starts the next sync, if one is needed and none is running. The caller must report its success through
    /// [`synced`](Self::synced).
    pub fn begin_sync(&mut self) -> Option<SyncJob> {
        if self.is_syncing() {
            return None;
        }

        let number = match self.unsynced.last() {
            Some(round) => round.number,
            // No promise waits, but the log has work of its own that it does with a sync.
            None if self.log().has_deferred_work() => self.written,
            None => return None,
        };
        test_assert!(number <= self.written, "a sync covers only rounds that were written");

        // Record now what the sync covers. Whatever is written while it runs may miss it.
        self.syncing = Some(number);
        self.syncing_commit = self.log().hard_state().commit;
        let work = self.raw.mut_store().log.begin_sync();
        let work = super::planted_bugs::sync(work);
        Some(SyncJob { number, work })
    }

    /// Highest index that this member would know to be committed after a power cut.
    pub fn durable_commit(&self) -> u64 {
        self.durable_commit
    }

    /// Makes the commit index durable with the next sync. Usually it only reaches the disk with the next entry, because
    /// the other members know it, too. After the loss of a site they may be gone.
    ///
    /// # Errors
    /// The disk failed. The member must stop.
    pub fn persist_commit(&mut self) -> StorageResult<()> {
        self.assert_not_installing();
        // While other writes wait for the disk, this does nothing, and the caller must call again.
        if self.awaits_disk() || self.hard_state.commit <= self.durable_commit {
            return Ok(());
        }

        if std::mem::take(&mut self.hard_state_changed) {
            self.raw.mut_store().log.append(&[], Some(&self.hard_state))?;
        }
        // A round without promises, so that `begin_sync` starts a sync.
        self.unsynced.push(UnsyncedRound { number: self.written, is_new_vote: false, promises: Vec::new() });
        Ok(())
    }

    /// Reports the success of a sync. Returns the messages that had to wait for it. The next [`ready`](Self::ready)
    /// returns the entries that were committed by it.
    pub fn synced(&mut self, done: SyncDone) -> Vec<(MemberId, Bytes)> {
        self.assert_not_installing();
        let SyncDone { number } = done;

        // If the numbers differ, a snapshot has replaced the written entries.
        if self.syncing.take_if(|syncing| *syncing == number).is_none() {
            return Vec::new();
        }
        self.raw.mut_store().log.end_sync();
        self.durable_commit = self.durable_commit.max(self.syncing_commit);

        // Rounds that were written during this sync keep their promises until the next one.
        test_assert!(self.unsynced.is_sorted_by_key(|round| round.number), "rounds wait in order");
        let durable_rounds = self.unsynced.partition_point(|unsynced| unsynced.number <= number);
        let promises = self.unsynced.drain(..durable_rounds).flat_map(|unsynced| unsynced.promises).collect();

        // Only now does a leader count its own copy towards a majority. This also raises the durable index, which
        // limits what `advance_applied` may report, so that call comes second.
        self.raw.on_persist_ready(number);
        self.advance_applied();
        self.pin_timeout();
        promises
    }

    /// Holds back the messages of a round until its sync. Returns those that need not wait.
    pub(super) fn hold_until_synced(
        &mut self,
        number: u64,
        must_sync: bool,
        is_new_vote: bool,
        messages: Vec<Message>,
    ) -> Vec<(MemberId, Bytes)> {
        test_assert!(number == self.written, "a round is written before its messages may leave");
        if must_sync {
            self.unsynced.push(UnsyncedRound { number, is_new_vote, promises: Vec::new() });
        }

        // Neither this round nor an earlier one needs a sync, so all that the messages promise is durable.
        if !self.awaits_disk() {
            self.raw.on_persist_ready(number);
            return ready::encode(messages).0;
        }
        if oarlock_state::planted("answer_before_persist") {
            return ready::encode(messages).0;
        }

        // A heartbeat response promises nothing but the term, and reads wait for these responses.
        let is_term_durable = !self.unsynced.iter().any(|unsynced| unsynced.is_new_vote);
        let (immediate, promises): (Vec<Message>, Vec<Message>) = messages
            .into_iter()
            .partition(|message| is_term_durable && message.msg_type() == MessageType::MsgHeartbeatResponse);

        // Even a round that wrote nothing may acknowledge the entries of an earlier one, so it waits with the newest.
        let last = self.unsynced.last_mut().expect("something waits for the disk");
        last.promises.append(&mut ready::encode(promises).0);
        ready::encode(immediate).0
    }

    /// Reports everything up to this `Ready` as durable, because a snapshot has replaced it.
    pub(super) fn forget_promises(&mut self, number: u64) {
        // The promises are about a log that is gone. Raft tolerates their loss like that of any message.
        self.unsynced.clear();
        self.syncing = None;
        self.raw.on_persist_ready(number);
    }

    /// Returns whether this member would win an election before its log is synced. A single voter wins at once, and
    /// the raft crate requires its whole log to be on disk by then.
    pub(super) fn would_win_too_early(&self) -> bool {
        // Entries that have arrived since the last round are not even written yet.
        let log = &self.raw.raft.raft_log;
        let has_unsynced = self.awaits_disk() || log.persisted < log.last_index();
        has_unsynced && !self.leads() && self.is_only_voter()
    }

    /// Returns whether this member is the only voter.
    pub(super) fn is_only_voter(&self) -> bool {
        let raft = &self.raw.raft;
        raft.prs().conf().voters().ids().iter().all(|id| id == raft.id)
    }
}
