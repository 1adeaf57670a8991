//! Settings of a core, fixed at its start.

use crate::core::client_room::{ClientRoom, UnlimitedRoom};
use crate::core::consensus::FailoverOrder;
use crate::core::fatal_entry::EntryTrace;
use crate::core::peer_memory::PeerMemory;
use crate::storage::state::StateOptions;
use oarlock_state::CountIndexOptions;
use oarlock_types::{MemberId, ReleaseLevel};
use std::sync::Arc;

/// Limits and intervals of a [`MemberCore`](crate::core::member_core::MemberCore), including the limits of all its queues.
#[derive(Clone, Debug)]
pub struct CoreOptions {
    /// Id of this member.
    pub node: MemberId,
    /// Highest release level that this member's program supports. Tests use a lower one to simulate an older release.
    pub level: ReleaseLevel,
    /// Random number of this start of the member; never zero. It distinguishes this process's proposals from those of
    /// earlier ones.
    pub boot: u64,
    /// Seed of all random choices of the core, which are the ids of new members.
    pub seed: u64,
    /// Milliseconds between two [`CoreInput::Tick`](crate::core::io::CoreInput::Tick)s. Consensus must have the same value.
    pub tick_ms: u64,
    /// Number of ticks in an election timeout. Consensus must have the same value.
    pub election_ticks: usize,
    /// Timeout in milliseconds of requests that do not set one.
    pub request_timeout_ms: u64,
    /// Memory for clients.
    pub room: Arc<dyn ClientRoom>,
    /// Memory for applying one entry, in bytes.
    pub applying_bytes: usize,
    /// Number of requests of each kind that may wait.
    pub pending_requests_max: usize,
    /// Size of the writes that may wait, in bytes.
    pub pending_bytes_max: usize,
    /// Number of writes that a tenant may have in progress while other tenants write, too, for each millisecond that a
    /// write takes at least. Its other writes wait. Too low: a large load beside a small one gets less done. Too high:
    /// the small load waits.
    pub writes_each_ms: usize,
    /// Size of the writes in one log entry or in one message to the leader, in bytes.
    pub batch_bytes_max: usize,
    /// Size of the recent events that are kept in memory for watches, in bytes.
    pub watch_recent_bytes: usize,
    /// Size of the watch frames that a new connection may be sent before its client grants more credit, in bytes.
    pub watch_credit_bytes: usize,
    /// Size of the watch frames that may wait on all connections together, in bytes.
    pub watch_buffer_bytes: usize,
    /// Size of the watch frames that one round sends to watches that are behind, in bytes.
    pub watch_page_bytes: usize,
    /// Milliseconds without events after which a watch gets a progress frame, if its client has asked for that.
    pub watch_progress_ms: u64,
    /// Number of records that one round examines to apply entries, to answer reads, and to count the keys that a write
    /// removes. Longer work continues in the next round or on another thread. Too low: the interruptions cost more than
    /// the work. Too high: rounds take so long that members miss the leader's heartbeats.
    pub round_records: usize,
    /// Number of events that one step of reclaiming compacted history examines, in addition to those applied since the
    /// last step. Too low: the disk keeps history that can no longer be read. Too high: writes wait.
    pub reclaim_events: usize,
    /// Size of the cache for lists of children of znodes, in bytes.
    pub children_cache_bytes: usize,
    /// Sizes of the index that counts keys.
    pub count_index: CountIndexOptions,
    /// Milliseconds between two searches for expired container and TTL znodes.
    pub idle_check_ms: u64,
    /// Free disk space below which a warning is logged, in bytes.
    pub space_soft_bytes: u64,
    /// Free disk space below which only sessions and commands that free space are accepted, in bytes.
    pub space_hard_bytes: u64,
    /// Size of the state above which only sessions and commands that free space are accepted, in bytes.
    pub quota_bytes: u64,
    /// Options for the overlay of states that are installed from snapshots.
    pub state: StateOptions,
    /// The last order to begin a timeline that this member has taken.
    pub failover: Option<FailoverOrder>,
    /// Directories of the other members, as saved by this member's earlier processes.
    pub memory: PeerMemory,
    /// Peer URLs of this process, from its settings.
    pub peer_urls: Vec<String>,
    /// Record of the entry that is being applied.
    pub entry_trace: Option<Arc<dyn EntryTrace>>,
    /// Index of a [fatal entry](crate::core::fatal_entry), from which on nothing is applied.
    pub halt_before: Option<u64>,
}

impl CoreOptions {
    /// Default options of a member. The caller must choose `boot` and `seed` at random.
    pub fn new(node: MemberId, boot: u64, seed: u64) -> Self {
        Self {
            node,
            level: ReleaseLevel::KNOWN,
            boot,
            seed,
            tick_ms: 100,
            election_ticks: 10,
            request_timeout_ms: 5_000,
            room: Arc::new(UnlimitedRoom),
            applying_bytes: usize::MAX,
            pending_requests_max: 100_000,
            pending_bytes_max: 64 << 20,
            writes_each_ms: 32,
            batch_bytes_max: 1 << 20,
            watch_recent_bytes: 4 << 20,
            watch_credit_bytes: 1 << 20,
            watch_buffer_bytes: 64 << 20,
            watch_page_bytes: 1 << 20,
            watch_progress_ms: 10 * 60 * 1000,
            round_records: 4_096,
            reclaim_events: 128,
            children_cache_bytes: 2 << 20,
            count_index: CountIndexOptions::default(),
            idle_check_ms: 10_000,
            space_soft_bytes: 1 << 30,
            space_hard_bytes: 256 << 20,
            quota_bytes: u64::MAX,
            state: StateOptions::default(),
            failover: None,
            memory: PeerMemory::default(),
            peer_urls: Vec::new(),
            entry_trace: None,
            halt_before: None,
        }
    }

    /// Duration of a tick, in microseconds.
    pub fn tick_us(&self) -> u64 {
        self.tick_ms * 1_000
    }

    /// Duration of an election timeout, in microseconds.
    pub fn election_us(&self) -> u64 {
        self.tick_us() * self.election_ticks as u64
    }
}
