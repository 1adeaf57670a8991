//! Replication to learners at other sites, in batches.
//!
//! No write waits for these members. So the leader does not send them a message for each entry: it keeps their send
//! windows closed, and the caller opens them at intervals. A member that is far behind gets a small
//! window that is always open.

use super::Replica;
use super::options::INFLIGHT_MAX;
use oarlock_types::MemberId;
use raft::ProgressState;

/// Limit on unacknowledged messages to a learner that is far behind. With full messages and a round trip of 100 ms, that
/// is 40 MB/s. More would only wait in the queue of the link, in front of the heartbeats.
const CATCH_UP_MESSAGES: usize = 16;

/// Learners at other sites, and what they were sent.
#[derive(Debug, Default)]
pub(super) struct DistantLearners {
    nodes: Vec<u64>,
    /// Commit index at the time of the last batch.
    commit_sent: u64,
    /// Last index at that time.
    last_sent: u64,
    is_open: bool,
}

impl Replica {
    /// Sets the learners that get their entries in batches.
    pub fn set_distant_learners(&mut self, nodes: &[MemberId]) {
        self.open_distant_windows();
        self.distant.nodes = nodes.iter().map(|node| node.get()).collect();
    }

    /// Returns whether entries or a commit index wait for the next batch.
    pub fn has_batch_for_distant(&self) -> bool {
        let (distant, log) = (&self.distant, &self.raw.raft.raft_log);
        !distant.nodes.is_empty()
            && self.leads()
            && (distant.commit_sent, distant.last_sent) != (log.committed, log.last_index())
    }

    /// Sends the learners at other sites what they lack.
    pub fn send_batch_to_distant(&mut self) {
        self.assert_not_installing();
        let log = &self.raw.raft.raft_log;
        (self.distant.commit_sent, self.distant.last_sent) = (log.committed, log.last_index());
        self.send_to_distant(u64::MAX);
    }

    /// Asks the learners that have not acknowledged everything again, in case a message was lost. The raft crate does
    /// that after each heartbeat, but only through an open window. Must be called at each tick.
    pub(super) fn probe_distant(&mut self) {
        if self.leads() {
            self.send_to_distant(self.raw.raft.raft_log.last_index());
        }
    }

    /// Sends to the learners that have acknowledged less than `index`.
    fn send_to_distant(&mut self, index: u64) {
        self.open_distant_windows();
        for node in self.distant.nodes.clone() {
            let progress = self.raw.raft.prs().get(node);
            if progress.is_some_and(|it| it.state == ProgressState::Replicate && it.matched < index) {
                self.send_missing_entries(node);
            }
        }
    }

    fn open_distant_windows(&mut self) {
        self.distant.is_open = true;
        let narrow = self.narrow_window().min(CATCH_UP_MESSAGES);
        for node in &self.distant.nodes {
            if let Some(progress) = self.raw.raft.mut_prs().get_mut(*node) {
                let is_close = self.recent_entries.include_all_after(progress.matched);
                progress.ins.set_cap(if is_close { INFLIGHT_MAX } else { narrow });
            }
        }
    }

    /// Closes the windows of the learners that were sent everything.
    pub(super) fn close_distant_windows(&mut self) {
        if !self.distant.is_open || self.distant.nodes.is_empty() {
            return;
        }
        self.distant.is_open = false;
        let raft = &mut self.raw.raft;
        let last = raft.raft_log.last_index();
        for node in &self.distant.nodes {
            let votes = raft.prs().conf().voters().contains(*node);
            match raft.mut_prs().get_mut(*node).filter(|_| !votes) {
                Some(progress) if progress.state == ProgressState::Replicate && progress.next_idx > last => {
                    progress.ins.set_cap(0);
                }
                Some(_) => self.distant.is_open = true,
                None => {}
            }
        }
    }
}
