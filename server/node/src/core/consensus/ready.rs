//! Work that a replica requests in each round of consensus, and its order.
//!
//! A round takes a `Ready` from the raft crate, writes its entries and hard state (term, vote and commit index) to the
//! log, and gives it back. In between, the crate must not be driven. An ordinary round does not wait for the disk:
//! *promises*, the messages that rely on the write being durable, wait in [`sync`](super::sync).

use super::backlog::ApplyBacklog;
use super::snapshot::{SendSnapshot, SnapshotMeta, meta_of};
use super::{Replica, entries};
use crate::storage::StorageResult;
use bytes::Bytes;
use oarlock_state::test_assert;
use oarlock_types::{LogEntry, MemberId};
use prost_raft::Message as _;
use raft::eraftpb::{Entry, HardState, Message, MessageType};
use std::mem::take;

/// Work that the caller must do now.
#[derive(Debug, Default)]
#[must_use = "messages and entries are handed out once"]
pub struct Ready {
    /// Messages to send. None of them depends on data that is not on this replica's disk yet. They may get lost, but
    /// must not be reordered.
    pub send: Vec<(MemberId, Bytes)>,
    /// Snapshots to stream. The caller must report each through [`Replica::report_snapshot`].
    pub send_snapshots: Vec<SendSnapshot>,
    /// Confirmed reads: the context, and the index that must be applied before reading.
    pub reads: Vec<(u64, u64)>,
    /// Contexts of reads that will never be confirmed.
    pub failed_reads: Vec<u64>,
    /// A follower needs a newer snapshot than the one on offer: make a checkpoint, then call
    /// [`Replica::offer_snapshot`]. The request is repeated until the follower has its snapshot.
    pub want_snapshot: bool,
    /// A staged snapshot that must replace the state. Call [`Replica::installed`] afterwards. Until then, methods
    /// that drive the raft crate panic.
    pub install: Option<SnapshotMeta>,
    /// Committed entries to apply. They may not be on this replica's disk yet: see [`Replica::durable_index`].
    pub committed: Vec<LogEntry>,
}

/// A round that continues when its snapshot is installed.
pub(super) struct PendingInstall {
    ready: raft::Ready,
    new_entries: Vec<Entry>,
    promises: Vec<(MemberId, Bytes)>,
}

impl Replica {
    /// Does one round for [`ready`](Self::ready), which decides whether the caller gets the committed entries now.
    pub(super) fn consensus_round(&mut self) -> StorageResult<Option<Ready>> {
        self.assert_not_installing();

        // A configuration change waits for the disk. No new round is written meanwhile, so that the wait ends.
        if !self.held_back.is_empty() {
            return self.hand_out_held_back();
        }

        // This may create messages, so it precedes the check for work.
        self.resume_sending();
        self.close_distant_windows();

        // The raft crate reports neither the reads that it drops with a leadership, nor the need for a snapshot.
        let mut failed_reads = take(&mut self.lost_reads);
        failed_reads.extend(self.reads.lost(self.leads(), self.raw.raft.term));
        let want_snapshot = self.raw.store().take_snapshot_wanted();
        if !self.raw.has_ready() && !self.has_early_entries() && failed_reads.is_empty() && !want_snapshot {
            return Ok(None);
        }

        // Only a leader has messages here. It may send entries before they are on its own disk, because it counts
        // itself towards their majority only after its sync.
        let (mut ready, new_entries) = self.take_ready();
        let (mut send, send_snapshots) = encode(ready.take_messages());
        let install = (!ready.snapshot().is_empty()).then(|| meta_of(ready.snapshot()));

        // Entries that were applied before their sync come a second time. A configuration change takes effect when it
        // is handed out, so it waits for `hand_out_held_back`, with all entries after it.
        let mut committed = ready.take_committed_entries();
        self.drop_handed_out(&mut committed);
        self.held_back = committed.split_off(entries::count_before_conf_change(&committed));
        let reads = self.reads.confirmed(ready.take_read_states());

        if install.is_some() {
            // The log must stay as it is until the state is replaced. `installed` continues this round.
            test_assert!(committed.is_empty() && self.held_back.is_empty(), "a snapshot comes alone");
            let promises = encode(ready.take_persisted_messages()).0;
            self.installing = Some(PendingInstall { ready, new_entries, promises });
        } else {
            send.append(&mut self.write(ready, new_entries)?);
        }

        // Early entries come last: they follow the durable ones, and are read from the log that was just written.
        let mut committed = self.hand_out(committed)?;
        if install.is_none() {
            let early = self.early_entries()?;
            committed.append(&mut self.hand_out(early)?);
        }
        Ok(Some(Ready { send, send_snapshots, reads, failed_reads, want_snapshot, install, committed }))
    }

    /// Takes a `Ready` from the raft crate, and the entries to write. The entries in the `Ready` itself have no data.
    ///
    /// The crate would copy its unwritten entries into the `Ready`, and drop the originals when it gets that back. So
    /// their data is moved out first. Nothing misses it: the crate is not driven in between, its messages have their
    /// own copies, and it returns only durable entries as committed.
    fn take_ready(&mut self) -> (raft::Ready, Vec<Entry>) {
        let log = &mut self.raw.raft.raft_log;
        let mut new_entries = Vec::with_capacity(log.unstable.entries.len());
        for entry in &mut log.unstable.entries {
            assert!(entry.index > log.persisted, "an unwritten entry is not durable");
            let data = take(&mut entry.data);
            new_entries.push(Entry { data, ..entry.clone() });
        }
        (self.raw.ready(), new_entries)
    }

    /// Returns whether [`ready`](Self::ready) would return work now.
    pub fn has_ready(&self) -> bool {
        if self.is_installing() {
            return false;
        }
        if self.can_deliver_from_log() {
            return true;
        }
        if !self.held_back.is_empty() {
            return !self.awaits_disk();
        }

        self.raw.has_ready()
            || self.has_early_entries()
            || self.raw.store().has_waiting_followers()
            || !self.lost_reads.is_empty()
    }

    /// Hands out the entries from a configuration change on. They wait until all writes are durable: a leader that
    /// has removed itself can no longer record its own acknowledgements.
    fn hand_out_held_back(&mut self) -> StorageResult<Option<Ready>> {
        // A removed member never votes again. If the last of two forgot that the removal is committed, it would wait
        // for that vote for ever.
        if !oarlock_state::planted("removal_not_durable") {
            self.persist_commit()?;
        }
        if self.awaits_disk() {
            return Ok(None);
        }

        // The change takes effect here, and may take this leader's vote away.
        let held_back = take(&mut self.held_back);
        let committed = self.hand_out(held_back)?;
        self.step_down_without_vote();
        self.pin_timeout();
        Ok(Some(Ready { committed, ..Ready::default() }))
    }

    /// Writes the entries and hard state of a `Ready`. Returns the messages that need not wait for the disk.
    fn write(
        &mut self,
        mut ready: raft::Ready,
        new_entries: Vec<Entry>,
    ) -> StorageResult<Vec<(MemberId, Bytes)>> {
        let is_new_vote = ready
            .hs()
            .is_some_and(|new| (new.term, new.vote) != (self.hard_state.term, self.hard_state.vote));
        let promises = ready.take_persisted_messages();
        let number = ready.number();
        let mut must_sync = ready.must_sync();
        test_assert!(must_sync || !is_new_vote, "a new term or vote is synced");

        // A sync releases the promises of all rounds up to a number. Out of order, it would release some too early.
        assert!(number > self.written, "rounds are written in order");
        // The entries are readable from here on, but not yet durable.
        self.append(&ready, new_entries)?;
        self.written = number;

        if is_new_vote && self.leads() {
            // A single voter wins the election by its own vote, so that vote must be durable before it acts as
            // leader.
            self.raw.mut_store().log.sync()?;
            must_sync = false;
        }

        // The raft crate drops its copy of the entries and reads them from the log, so this follows the append.
        self.raw.advance_append_async(ready);
        super::planted_bugs::count_own_disk(&mut self.raw.raft);

        // Votes and acknowledgements promise durability, so they wait for the sync. If nothing needs one, this
        // reports the round as durable, for which the raft crate must have got it back.
        let send = self.hold_until_synced(number, must_sync, is_new_vote, promises);
        self.advance_applied();
        self.pin_timeout();
        Ok(send)
    }

    /// Reports that the state was durably replaced by the snapshot of [`Ready::install`]. Begins the log anew after
    /// that snapshot, and returns the messages to send.
    ///
    /// # Errors
    /// The disk failed. The member must stop.
    ///
    /// # Panics
    /// No snapshot was to be installed, or a different one.
    pub fn installed(&mut self, index: u64) -> StorageResult<Vec<(MemberId, Bytes)>> {
        let PendingInstall { ready, new_entries, promises } =
            self.installing.take().expect("a snapshot was to be installed");
        let snapshot = meta_of(ready.snapshot());
        assert_eq!(index, snapshot.index, "another snapshot was to be installed");

        self.note_hard_state(&ready);
        self.hard_state_changed = false;
        // The entries after the snapshot are appended after the reset, so the stored commit index must not include
        // them yet.
        let hard_state = HardState { commit: index, ..self.hard_state.clone() };
        self.raw.mut_store().log.reset(index, snapshot.term, &hard_state)?;
        self.append(&ready, new_entries)?;

        // The promises acknowledge the snapshot and these entries, and the caller sends them at once.
        self.raw.mut_store().log.sync()?;
        let number = ready.number();
        self.raw.advance_append_async(ready);
        self.forget_promises(number);

        // The snapshot has brought its own members, and stands for all entries up to its index.
        self.forget_removed_members();
        self.handed_out = index;
        self.backlog = ApplyBacklog::after(index);
        self.written = number;
        self.durable_commit = self.log().hard_state().commit;
        self.applied_to(index);
        self.pin_timeout();
        Ok(promises)
    }

    fn note_hard_state(&mut self, ready: &raft::Ready) {
        if let Some(hard_state) = ready.hs() {
            self.hard_state = hard_state.clone();
            self.hard_state_changed = true;
        }
    }

    /// Writes entries and hard state together. A commit index that changed alone is written at most once per tick and
    /// not during a sync, or along with the next other write: it can be recovered from the other members.
    fn append(&mut self, ready: &raft::Ready, new_entries: Vec<Entry>) -> StorageResult<()> {
        self.note_hard_state(ready);
        let is_commit_due = self.commit_written_tick != self.ticks && !self.is_syncing();
        let is_due = ready.must_sync() || is_commit_due;
        if new_entries.is_empty() && !(self.hard_state_changed && is_due) {
            return Ok(());
        }

        self.commit_written_tick = self.ticks;
        let hard_state = self.hard_state_changed.then(|| self.hard_state.clone());
        let hard_state = super::planted_bugs::hard_state(hard_state);
        let log = &mut self.raw.mut_store().log;
        if oarlock_state::planted("term_before_entries") {
            log.append(&[], hard_state.as_ref())?;
            log.sync()?;
        }
        log.append_owned(new_entries, hard_state.as_ref())?;
        self.hard_state_changed = false;
        Ok(())
    }
}

/// Encodes messages for sending. Snapshot messages are returned separately, because they travel together with files.
pub(super) fn encode(messages: Vec<Message>) -> (Vec<(MemberId, Bytes)>, Vec<SendSnapshot>) {
    let mut snapshots = Vec::new();
    let mut encoded = Vec::with_capacity(messages.len());
    for message in messages {
        let to = MemberId(message.to);
        let bytes = message.encode_to_vec().into();
        if message.msg_type() == MessageType::MsgSnapshot {
            let index = message.get_snapshot().get_metadata().index;
            snapshots.push(SendSnapshot { to, index, message: bytes });
        } else {
            encoded.push((to, bytes));
        }
    }
    (encoded, snapshots)
}
