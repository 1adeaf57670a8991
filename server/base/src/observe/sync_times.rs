//! Durations of the log's syncs, including a sync that has not ended.

use prometheus_client::metrics::histogram::Histogram;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Measures syncs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SyncTimes {
    seconds: Histogram,
    state: Arc<Mutex<SyncState>>,
}

#[derive(Debug, Default)]
struct SyncState {
    totals: SyncTotals,
    /// Start times of the syncs that are running.
    running: Vec<Instant>,
}

/// Sum of all syncs that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncTotals {
    /// Number of the syncs.
    pub count: u64,
    /// Sum of their durations.
    pub time: Duration,
}

impl SyncTimes {
    /// Creates a meter that also records each duration in `seconds`.
    pub fn new(seconds: Histogram) -> Self {
        Self { seconds, state: Arc::default() }
    }

    /// Runs and measures a sync.
    pub fn measure<T>(&self, sync: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        self.lock().running.push(begun);
        let result = sync();
        let took = begun.elapsed();
        self.seconds.observe(took.as_secs_f64());
        let mut state = self.lock();
        if let Some(position) = state.running.iter().position(|start| *start == begun) {
            state.running.swap_remove(position);
        }
        state.totals.count += 1;
        state.totals.time += took;
        result
    }

    /// Sum of all syncs that have ended.
    pub fn totals(&self) -> SyncTotals {
        self.lock().totals
    }

    /// Time for which the oldest running sync has lasted. A disk that hangs shows only here.
    pub fn running_for(&self) -> Option<Duration> {
        self.lock().running.iter().min().map(Instant::elapsed)
    }

    fn lock(&self) -> MutexGuard<'_, SyncState> {
        self.state.lock().expect("no code panics while it holds the times")
    }
}
