//! Checks that log time advances no faster than true time, whatever the wall clocks say. Every delay and time to live
//! relies on it.
//!
//! Source: `server/node/src/core/applier/log_clock.rs`.

use super::{Checked, Violation};
use crate::history::Time;

/// The times of an entry with proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryTime {
    /// Revision after the entry.
    pub revision: u64,
    /// Log time after the entry, in milliseconds.
    pub log_ms: u64,
    /// Wall time of the entry's events, in milliseconds since 1970.
    pub wall_ms: u64,
    /// True time of the proposal. It is known if a log clock has stamped the entry, and the entry has a command of the
    /// leader itself.
    pub proposed: Option<Time>,
}

/// Returns the longest true duration, in microseconds, that clocks with this error can measure for `duration`. Stamps
/// are rounded to milliseconds.
pub fn measured_at_most(duration: Time, skew_ppm: u64) -> Time {
    duration + duration * skew_ppm / 1_000_000 + 2_000
}

/// Checks all entries whose true time is known. `stamps` has one element for each entry, in order.
pub fn check(stamps: &[EntryTime], skew_ppm: u64) -> Checked {
    let timed: Vec<(u64, Time)> = stamps.iter().filter_map(|one| Some((one.log_ms, one.proposed?))).collect();
    for pair in timed.windows(2) {
        let (log_ms, passed) = (pair[1].0 - pair[0].0, pair[1].1.saturating_sub(pair[0].1));
        if log_ms * 1_000 > measured_at_most(passed, skew_ppm) {
            let what = format!("log time advanced by {log_ms} ms within {passed} µs, up to {} µs", pair[1].1);
            return Err(Violation::new("log_time", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_time_that_runs_ahead_is_found() {
        let at = |log_ms, proposed| EntryTime { revision: 1, log_ms, wall_ms: 0, proposed };
        assert_eq!(check(&[at(100, Some(0)), at(150, None), at(200, Some(500_000))], 0), Ok(()));
        assert!(check(&[at(100, Some(0)), at(150, None), at(200, Some(50_000))], 0).is_err());
    }
}
