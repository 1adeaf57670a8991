//! The two times of the log.
//!
//! * *Log time* measures durations: delays, times to live, retentions and deadlines of writes. Leaders advance it by
//!   their monotonic clocks, so it never runs faster than true time. It stands still while there is no leader.
//! * *Wall time* is the leader's wall clock. It dates changes for people, and may jump in both directions.
//!
//! Both are in milliseconds. Before [`Gate::LogTime`](crate::Gate::LogTime) they are one number: the highest wall time
//! of any leader so far.

/// Difference between the progress of the two times, in milliseconds, above which the wall clock has jumped.
pub const CLOCK_STEP_MS: u64 = 5_000;

/// The times with which a leader stamps an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryStamp {
    /// Log time. The state ignores a lower one than it has.
    pub log_ms: u64,
    /// Wall time since 1970; `None` if the leader has stamped the entry with its wall clock alone.
    pub wall_ms: Option<u64>,
}

impl EntryStamp {
    /// Creates the stamp of a leader that has no log clock.
    pub const fn single(wall_ms: u64) -> Self {
        Self { log_ms: wall_ms, wall_ms: None }
    }

    /// The leader's wall clock, in milliseconds since 1970.
    pub fn date_ms(self) -> u64 {
        self.wall_ms.unwrap_or(self.log_ms)
    }
}

/// A jump of the wall time between two entries. A leader's clock was wrong or was corrected, or time has passed without
/// a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStep {
    /// The last revision before the jump; in an archive, the last index.
    pub position: u64,
    /// Wall time that the next entry would have had without the jump.
    pub before_ms: u64,
    /// Wall time of the next entry.
    pub after_ms: u64,
}

/// Part of a history between two [`ClockStep`]s, in which wall time only rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSpan {
    /// The last position before the span; zero for the first span.
    pub after: u64,
    /// The last position in the span; `u64::MAX` for the last span.
    pub last: u64,
}

impl TimeSpan {
    /// Returns whether a change at `position` with the date `stamp_ms` was made by the time `time_ms` of this span.
    pub const fn is_reached(self, position: u64, stamp_ms: u64, time_ms: u64) -> bool {
        position <= self.after || position <= self.last && stamp_ms <= time_ms
    }
}

/// Finds the span in which a wall time was current.
///
/// # Errors
/// The time does not name one position, because of the returned steps.
pub fn span_at(steps: &[ClockStep], time_ms: u64) -> Result<TimeSpan, Vec<ClockStep>> {
    let span = |number: usize| TimeSpan {
        after: number.checked_sub(1).map_or(0, |before| steps[before].position),
        last: steps.get(number).map_or(u64::MAX, |end| end.position),
    };
    let contains_time = |number: &usize| {
        let from_ms = number.checked_sub(1).map_or(0, |before| steps[before].after_ms);
        let to_ms = steps.get(*number).map_or(u64::MAX, |end| end.before_ms);
        (from_ms..=to_ms).contains(&time_ms)
    };
    let containing: Vec<usize> = (0..=steps.len()).filter(contains_time).collect();
    let found = match containing[..] {
        [only] => Some(only),
        // A jump has skipped the time. If that was an outage, the state before it was current.
        [] => (0..steps.len()).find(|number| is_outage_at(steps, *number, time_ms)),
        // The clock has shown the time more than once.
        _ => None,
    };
    let passes_time = |step: &&ClockStep| {
        (step.before_ms.min(step.after_ms)..=step.before_ms.max(step.after_ms)).contains(&time_ms)
    };
    found.map(span).ok_or_else(|| steps.iter().filter(passes_time).copied().collect())
}

/// Returns whether a step has skipped the time, and no other span reaches into the skipped times. A clock that was
/// wrong shows in this way when it is corrected.
fn is_outage_at(steps: &[ClockStep], number: usize, time_ms: u64) -> bool {
    let step = steps[number];
    (step.before_ms..step.after_ms).contains(&time_ms)
        && steps[..number].iter().all(|earlier| earlier.before_ms <= step.before_ms)
        && steps[number + 1..].iter().all(|later| later.after_ms >= step.after_ms)
}

/// Explains why a time does not name one position. `unit` is the name of the positions, such as "revision".
pub fn describe_steps(steps: &[ClockStep], unit: &str) -> String {
    let describe = |step: &ClockStep| {
        let direction = if step.after_ms > step.before_ms { "forward" } else { "back" };
        let seconds = step.after_ms.abs_diff(step.before_ms) / 1_000;
        format!("{seconds} s {direction} after {unit} {}", step.position)
    };
    let jumps: Vec<String> = steps.iter().map(describe).collect();
    format!("this time is ambiguous, because the leader's clock jumped {}", jumps.join(", and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps<const N: usize>(steps: [(u64, u64, u64); N]) -> [ClockStep; N] {
        steps.map(|(position, before_ms, after_ms)| ClockStep { position, before_ms, after_ms })
    }

    /// Returns the last position before the span, or the number of steps that the refusal names.
    fn found(steps: &[ClockStep], time_ms: u64) -> Result<u64, usize> {
        span_at(steps, time_ms).map(|span| span.after).map_err(|steps| steps.len())
    }

    #[test]
    fn a_time_in_an_outage_belongs_to_the_span_before() {
        let outages = steps([(5, 100, 200), (9, 300, 400)]);
        let spans = [50, 150, 250, 350, 450].map(|time_ms| found(&outages, time_ms));
        assert_eq!(spans, [Ok(0), Ok(0), Ok(5), Ok(5), Ok(9)]);
        assert_eq!(span_at(&[], 7), Ok(TimeSpan { after: 0, last: u64::MAX }));
    }

    #[test]
    fn times_are_refused_while_a_clock_was_ahead_and_when_they_come_again() {
        let ahead = steps([(5, 100, 1_100), (9, 1_110, 110)]);
        let spans = [50, 105, 500, 1_105, 2_000].map(|time_ms| found(&ahead, time_ms));
        assert_eq!(spans, [Ok(0), Err(1), Ok(9), Err(1), Ok(9)]);
    }

    #[test]
    fn times_are_refused_while_a_clock_was_behind_and_when_it_repeated_them() {
        let behind = steps([(5, 1_100, 100), (9, 110, 1_110)]);
        let spans = [50, 105, 500, 1_105, 2_000].map(|time_ms| found(&behind, time_ms));
        assert_eq!(spans, [Ok(0), Err(1), Ok(0), Err(1), Ok(9)]);
    }
}
