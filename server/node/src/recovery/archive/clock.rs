//! Jumps of the leaders' wall clocks in an archive. Between two of them, the times of the entries only rise.

use oarlock_types::EntryStamp;
use oarlock_types::time::{CLOCK_STEP_MS, ClockStep};
use serde::{Deserialize, Serialize};

/// The part of a file's description that is about clocks. It is empty for entries with a single time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FileClock {
    /// Log time and wall time of the last entry with both, in this file or an earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_stamp: Option<(u64, u64)>,
    /// The jumps among this file's entries: the index before the jump, and the times before and after it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    clock_steps: Vec<(u64, u64, u64)>,
}

impl FileClock {
    /// Returns the clock with which the next file begins.
    pub(super) fn continued(&self) -> Self {
        Self { last_stamp: self.last_stamp, clock_steps: Vec::new() }
    }

    /// Follows the entry with this index. `time_ms` is the time that the archive has reached; returns the new one.
    pub(super) fn follow(&mut self, index: u64, stamp: EntryStamp, time_ms: u64) -> u64 {
        let Some(wall_ms) = stamp.wall_ms else { return time_ms.max(stamp.log_ms) };
        let last = self.last_stamp.replace((stamp.log_ms, wall_ms));
        let before_ms = match last {
            Some((last_log_ms, last_wall_ms)) => {
                let expected_ms = last_wall_ms.saturating_add(stamp.log_ms.saturating_sub(last_log_ms));
                Some(expected_ms).filter(|expected_ms| expected_ms.abs_diff(wall_ms) > CLOCK_STEP_MS)
            }
            // The entries so far were dated into the future. Their span ends now, as it does in the state.
            None => (time_ms > wall_ms + CLOCK_STEP_MS).then_some(wall_ms),
        };
        let Some(before_ms) = before_ms else { return time_ms.max(wall_ms) };
        self.clock_steps.push((index - 1, before_ms, wall_ms));
        wall_ms
    }

    /// The jumps among the file's entries, in order.
    pub(super) fn steps(&self) -> impl Iterator<Item = ClockStep> {
        self.clock_steps.iter().map(|&(position, before_ms, after_ms)| ClockStep {
            position,
            before_ms,
            after_ms,
        })
    }
}
