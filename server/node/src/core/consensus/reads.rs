//! Confirmation of linearizable reads: the leader asks a quorum whether it still leads, and returns the index that a
//! reader must have applied.
//!
//! The raft crate identifies a read by its context bytes alone. If two reads had the same bytes, a late reply to the
//! earlier one would confirm the later one, and with it every read queued before. So the bytes are unique: they
//! consist of the member, its start, the term and a counter, whatever context the caller uses. Members also never
//! forward read requests as Raft messages, which the network could duplicate.

use super::options::PENDING_READS_MAX;
use super::{ReadRefused, Replica};
use raft::ReadState;
use std::collections::BTreeMap;
use std::mem::take;

const CONTEXT_BYTES: usize = 32;

/// Reads that wait for a quorum, all of one term.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedReads {
    term: u64,
    /// Number of reads since the start.
    count: u64,
    /// The callers' contexts, by the value of `count`.
    waiting: BTreeMap<u64, u64>,
}

impl UnconfirmedReads {
    /// Removes and returns the reads that can no longer be confirmed because their term has ended.
    pub(super) fn lost(&mut self, leads: bool, term: u64) -> Vec<u64> {
        if leads && term == self.term {
            return Vec::new();
        }
        take(&mut self.waiting).into_values().collect()
    }

    /// Removes the reads that are now confirmed, and returns each with its index.
    pub(super) fn confirmed(&mut self, states: Vec<ReadState>) -> Vec<(u64, u64)> {
        let confirmed = |state: ReadState| {
            let context = self.waiting.remove(&count_in(&state.request_ctx)?)?;
            Some((context, state.index))
        };
        states.into_iter().filter_map(confirmed).collect()
    }
}

impl Replica {
    /// Asks a quorum whether this replica still leads. The result appears in [`Ready::reads`] with the index that
    /// must be applied before reading, or in [`Ready::failed_reads`]. Without a quorum, neither ever happens: the
    /// caller needs its own timeout and retries. `context` identifies the read for the caller.
    ///
    /// [`Ready::reads`]: super::Ready::reads
    /// [`Ready::failed_reads`]: super::Ready::failed_reads
    ///
    /// # Errors
    /// This replica cannot confirm a read now.
    pub fn read_index(&mut self, context: u64) -> Result<(), ReadRefused> {
        self.assert_not_installing();
        if !self.leads() {
            return Err(ReadRefused::NotLeader { leader: self.leader() });
        }
        // The raft crate would silently drop the request.
        if !self.raw.raft.commit_to_current_term() {
            return Err(ReadRefused::NotYet);
        }
        let term = self.raw.raft.term;
        if self.reads.term != term {
            let lost = self.reads.lost(false, term);
            self.lost_reads.extend(lost);
            self.reads.term = term;
        }
        if self.reads.waiting.len() >= PENDING_READS_MAX {
            return Err(ReadRefused::TooMany);
        }
        self.reads.count += 1;
        if oarlock_state::planted("reuse_read_context") {
            self.reads.count = 1;
        }
        self.reads.waiting.insert(self.reads.count, context);
        let parts = [self.options.node.get(), self.options.boot, term, self.reads.count];
        let before = self.raw.raft.msgs.len();
        self.raw.read_index(parts.iter().flat_map(|part| part.to_be_bytes()).collect());
        // The raft crate asks all members, but only the answers of voters count.
        let mut asked = self.raw.raft.msgs.split_off(before);
        asked.retain(|message| self.raw.raft.prs().conf().voters().contains(message.to));
        self.raw.raft.msgs.append(&mut asked);
        self.pin_timeout();
        Ok(())
    }
}

/// Extracts the counter, which is the last part of the context bytes.
fn count_in(bytes: &[u8]) -> Option<u64> {
    let bytes: &[u8; CONTEXT_BYTES] = bytes.try_into().ok()?;
    bytes.last_chunk().map(|count| u64::from_be_bytes(*count))
}
