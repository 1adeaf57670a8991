//! Settings of a replica, fixed at its start.

use super::FailoverOrder;
use bytes::Bytes;
use oarlock_types::MemberId;

/// Upper limit for the size of one log entry, in bytes. The batch of a round stays far below it, unless it combines a
/// large proposal of this member with a large one from another member.
pub const ENTRY_BYTES_MAX: usize = 2 * oarlock_types::limits::PROPOSAL_BYTES_MAX + (4 << 20);

/// Limit on unacknowledged messages with entries, for a peer without the wide send window.
pub(super) const INFLIGHT_MAX: usize = 256;

/// A learner or transfer target counts as caught up when it lacks at most this number of entries.
pub const CAUGHT_UP_ENTRIES: u64 = 1000;

/// Limit on reads that wait for confirmation at one time. Callers combine many client reads into one confirmation, so
/// a handful is normal; more means that no quorum answers.
pub const PENDING_READS_MAX: usize = 1024;

/// Settings of a replica, fixed at its start.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// Id of this member. Never zero, and never the id of a former member.
    pub node: MemberId,
    /// Ticks without a leader before a follower starts an election. The actual number is drawn in each term, from
    /// this value to twice this value. Too low: needless elections under load. Too high: a longer time without writes
    /// after a crash. At least ten heartbeat intervals, so that a lost heartbeat does no harm.
    pub election_ticks: usize,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Seed of the election timeouts. Random in production; the same seed gives the same run.
    pub seed: u64,
    /// Random number, drawn at each start. Distinguishes this process's read contexts from those of earlier runs.
    pub boot: u64,
    /// Limit on the entries in one message to a peer (one entry is always sent), and on the older entries that one
    /// round reads for slow peers, in bytes. Too low: slow peers need long to catch up. Too high: reading for them
    /// delays all other work.
    pub max_message_bytes: u64,
    /// Size of the uncommitted entries from which a leader takes no writes of clients, in bytes. The other limits on
    /// entries in memory are parts of it.
    pub queue_bytes: usize,
    /// Index of the last entry whose effects are durable in the state. The first entry handed out is the next one.
    pub applied: u64,
    /// Configuration at `applied`, encoded by [`conf`](super::conf). Empty for a member that joins.
    pub conf_state: Bytes,
    /// Number of already durable entries that stay in the log, so that a follower needs no full snapshot after a
    /// short absence.
    pub catch_up_entries: u64,
    /// Log size in bytes above which fewer of these entries are kept.
    pub catch_up_bytes: u64,
    /// Log size in bytes up to which entries are kept for members at other sites.
    pub site_log_bytes: u64,
    /// The order that this member has taken, unless its timeline has begun in the state.
    pub failover: Option<FailoverOrder>,
}

impl ReplicaOptions {
    /// Default settings for this member, for an empty log.
    pub fn of(node: MemberId) -> Self {
        Self {
            node,
            election_ticks: 10,
            heartbeat_ticks: 1,
            seed: 0,
            boot: 0,
            max_message_bytes: 256 << 10,
            queue_bytes: 64 << 20,
            applied: 0,
            conf_state: Bytes::new(),
            catch_up_entries: 10_000,
            catch_up_bytes: 256 << 20,
            site_log_bytes: 4 << 30,
            failover: None,
        }
    }

    /// Memory of the unapplied entries above which further ones stay in the log, in bytes.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.queue_bytes / 2
    }

    /// Limit on the committed entries that are read at once, in bytes. One entry is always read.
    pub(super) fn ready_bytes(&self) -> u64 {
        self.queue_bytes as u64 / 16
    }

    /// Limit on the unacknowledged messages to one peer, if no entry is larger than `entry_bytes`.
    pub(super) fn inflight_messages(&self, entry_bytes: usize) -> usize {
        let message_bytes = entry_bytes.max(self.max_message_bytes as usize).max(1);
        (self.queue_bytes / 2 / message_bytes).clamp(2, INFLIGHT_MAX)
    }
}
