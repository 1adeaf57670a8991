//! Detection of silent members: how long a member may be silent, and which connections were given up.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time that a member may take for a response before it is probed, and for its response to the probe.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(300);

/// Members that were silent for too long.
pub(crate) struct SilentMembers {
    /// Generation below which all connections have ended, the last of them because of silence.
    ended_below: watch::Sender<u64>,
    /// Number of members in a row that were silent for too long, since the last response in time.
    in_a_row: AtomicU32,
}

impl SilentMembers {
    pub(super) fn new() -> Self {
        Self { ended_below: watch::Sender::new(0), in_a_row: AtomicU32::new(0) }
    }

    /// Returns how long a member may be silent while a response is due. `time_left` is the remaining time of the call.
    pub(crate) fn limit(&self, time_left: Duration) -> Duration {
        limit(time_left, self.in_a_row.load(Relaxed))
    }

    /// Records that a member was silent for too long. The next one gets more time.
    pub(crate) fn note_silence(&self) {
        self.in_a_row.fetch_add(1, Relaxed);
    }

    /// Records that a member responded in time.
    pub(crate) fn note_response(&self) {
        // Reads first, because there is nearly always nothing to write, and a write would invalidate the caches of
        // other CPUs.
        if self.in_a_row.load(Relaxed) > 0 {
            self.in_a_row.store(0, Relaxed);
        }
    }

    /// Notifies all calls that wait for the connection of this generation that its member is silent.
    pub(super) fn announce(&self, generation: u64) {
        self.ended_below.send_if_modified(|below| {
            let is_news = *below <= generation;
            *below = (*below).max(generation + 1);
            is_news
        });
    }

    /// Completes when the member behind the connection of this generation was found to be silent.
    pub(crate) async fn wait_for(&self, generation: u64) {
        let mut ended_below = self.ended_below.subscribe();
        if ended_below.wait_for(|below| *below > generation).await.is_err() {
            std::future::pending().await
        }
    }
}

/// Returns how long a member may be silent. The limit grows with the number of silent members in a row, so that a slow
/// network does not count as silent for ever.
fn limit(time_left: Duration, in_a_row: u32) -> Duration {
    (time_left / 8).min(SILENCE_MAX) * (in_a_row + 1).min(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_a_part_of_the_time_left_and_grows() {
        let seconds = Duration::from_secs;
        assert_eq!(limit(seconds(10), 0), Duration::from_millis(300));
        assert_eq!(limit(seconds(2), 0), Duration::from_millis(250));
        assert_eq!(limit(seconds(10), 2), Duration::from_millis(900));
        assert_eq!(limit(seconds(10), 1_000), seconds(3));
    }
}
