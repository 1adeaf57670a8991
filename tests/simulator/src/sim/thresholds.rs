//! Settings of the simulated servers.

use super::node::TICK_MS;
use oarlock_node::core::member_core::CoreOptions;
use oarlock_node::storage::state::StateOptions;
use oarlock_state::CountIndexOptions;

/// Thresholds of the servers. They are so low that rare events become frequent, and random for each run.
#[derive(Clone, Debug)]
pub struct Thresholds {
    /// Size of a log file in bytes.
    pub segment_bytes: u64,
    /// Size of the part of the log that is kept in memory, in bytes.
    pub window_bytes: usize,
    /// Size of the uncommitted entries, from which the other limits of consensus follow, in bytes.
    pub queue_bytes: usize,
    /// Number of changed records in memory at which they are flushed to the base store.
    pub freeze_records: usize,
    /// Entries kept for followers that lag behind.
    pub catch_up_entries: u64,
    /// Size of the recent events that are kept for watches, in bytes.
    pub watch_recent_bytes: usize,
    /// Size of a page of events for watches that lag behind, in bytes.
    pub watch_page_bytes: usize,
    /// Number of records that entries may read in one round.
    pub round_records: usize,
    /// Writes that a client may have under way while others write.
    pub writes_each_ms: usize,
    /// Events that are removed in one step of a compaction.
    pub reclaim_events: usize,
    /// Timeout of a request in milliseconds.
    pub request_timeout_ms: u64,
}

/// Sets the options of a core to these thresholds.
pub(super) fn adjust(options: &mut CoreOptions, thresholds: &Thresholds) {
    options.tick_ms = TICK_MS;
    options.request_timeout_ms = thresholds.request_timeout_ms;
    options.watch_recent_bytes = thresholds.watch_recent_bytes;
    options.watch_page_bytes = thresholds.watch_page_bytes;
    options.round_records = thresholds.round_records;
    options.writes_each_ms = thresholds.writes_each_ms;
    options.reclaim_events = thresholds.reclaim_events;
    // The few keys of a run must fill several intervals and blocks, and exceed the memory for changes.
    options.count_index = CountIndexOptions { interval_keys: 1, block_changes: 3, change_bytes: 1_000 };
    options.watch_progress_ms = 2_000;
    options.space_hard_bytes = 0;
    options.space_soft_bytes = 0;
    options.state = state_options(thresholds);
}

/// Returns the options of a state store with these thresholds.
pub(super) fn state_options(thresholds: &Thresholds) -> StateOptions {
    StateOptions { freeze_records: thresholds.freeze_records, ..StateOptions::default() }
}
