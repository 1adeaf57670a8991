//! Results of clients. Each thread has a tally of its own and needs no lock. All tallies are added at the end.

use super::pace::{SendPermission, Window};
use super::silence::Silence;
use hdrhistogram::Histogram;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Delay from which an operation counts as late: it was due, but all clients were busy.
const LATE_AFTER: Duration = Duration::from_millis(1);

/// Creates a histogram of microseconds, up to ten minutes. Longer times count as ten minutes.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 600_000_000, 3).expect("the bounds are in order")
}

/// Result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationResult {
    /// True if a read found nothing.
    pub is_missing: bool,
    /// Failed attempts before the successful one, because another client was faster.
    pub retries: u64,
}

impl OperationResult {
    /// Success at the first attempt, with nothing missing.
    pub const FIRST_ATTEMPT: Self = Self { is_missing: false, retries: 0 };
}

/// Numbers of operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Successful operations.
    pub done: u64,
    /// Failed operations.
    pub errors: u64,
    /// Successful operations that read, and found nothing.
    pub missing: u64,
    /// Attempts that failed because another client was faster.
    pub retries: u64,
    /// Operations that were sent late.
    pub late: u64,
    /// Operations that were due, but never sent.
    pub unsent: u64,
}

/// Results in one second of the measured time.
pub struct SecondTally {
    /// Latencies of successful operations in microseconds. Two digits are enough for a curve.
    pub latency: Histogram<u32>,
    /// Number of failed operations.
    pub failed: u64,
}

impl SecondTally {
    fn new() -> Self {
        Self { latency: Histogram::new(2).expect("two digits are possible"), failed: 0 }
    }
}

/// Results of some clients, for the operations that count.
pub struct Tally {
    window: Window,
    /// Latencies of successful operations in microseconds, counted from the time at which each was due. Operations that
    /// were never sent are included with the time until the end, the least that they would have taken.
    pub latency: Histogram<u64>,
    /// Numbers of operations.
    pub counts: Counts,
    /// Message of the last error.
    pub last_error: String,
    /// Results by the second in which the answer arrived. Answers after the end are left out.
    pub seconds: Vec<SecondTally>,
    /// Times of successes.
    silence: Silence,
    /// Number of operations that were sent and have no answer yet.
    in_flight: u64,
    /// Counter of all successes, including those in the warm-up, for the progress display.
    progress: Arc<AtomicU64>,
}

impl Tally {
    /// Creates a tally without results.
    pub fn new(window: Window) -> Self {
        Self {
            window,
            latency: histogram(),
            counts: Counts::default(),
            last_error: String::new(),
            seconds: Vec::new(),
            silence: Silence::default(),
            in_flight: 0,
            progress: Arc::default(),
        }
    }

    /// Uses this counter for the progress display.
    pub fn with_progress(mut self, progress: Arc<AtomicU64>) -> Self {
        self.progress = progress;
        self
    }

    /// Counts an operation when it is sent.
    pub fn sent(&mut self, permission: SendPermission) {
        if self.window.holds(permission.due) {
            self.in_flight += 1;
            self.counts.late +=
                u64::from(permission.granted.saturating_duration_since(permission.due) > LATE_AFTER);
        }
    }

    /// Counts the answer to an operation, or its error.
    pub fn answered(&mut self, due: Instant, outcome: Result<OperationResult, String>) {
        if outcome.is_ok() {
            self.progress.fetch_add(1, Ordering::Relaxed);
        }
        if !self.window.holds(due) {
            return;
        }
        self.in_flight -= 1;
        let now = Instant::now();
        match outcome {
            Ok(done) => self.succeeded(due, now, &done),
            Err(error) => {
                self.fail(error);
                if let Some(second) = self.second(now) {
                    second.failed += 1;
                }
            }
        }
    }

    /// Counts something that arrives without a request, such as the event of a watch, with the time since it was sent.
    /// It also counts if a late sender sent it after the end of the measurement.
    pub fn arrived(&mut self, sent: Instant, now: Instant) {
        if sent >= self.window.start {
            self.succeeded(sent, now, &OperationResult::FIRST_ATTEMPT);
        }
    }

    fn succeeded(&mut self, due: Instant, now: Instant, done: &OperationResult) {
        let micros = micros(now.saturating_duration_since(due));
        self.latency.saturating_record(micros);
        self.counts.done += 1;
        self.counts.missing += u64::from(done.is_missing);
        self.counts.retries += done.retries;
        if let Some(second) = self.second(now) {
            // This cannot fail: the histogram grows as needed.
            let _ = second.latency.record(micros);
            self.silence.record_success(now.duration_since(self.window.start));
        }
    }

    /// Counts an error.
    pub fn fail(&mut self, error: String) {
        self.counts.errors += 1;
        self.last_error = error;
    }

    /// Counts an operation that was due at `due` but not sent before the end, because no client was free.
    pub fn unsent(&mut self, due: Instant) {
        let end = self.window.end.unwrap_or(due);
        self.latency.saturating_record(micros(end.saturating_duration_since(due)));
        self.counts.unsent += 1;
    }

    /// Counts all operations without an answer as failed.
    pub fn give_up(&mut self, message: &str) {
        if self.in_flight > 0 {
            self.counts.errors += std::mem::take(&mut self.in_flight);
            message.clone_into(&mut self.last_error);
        }
    }

    /// Adds the results of another thread for the same measured time.
    pub fn add(&mut self, other: &Self) {
        self.latency.add(&other.latency).expect("all histograms have one shape");
        let Counts { done, errors, missing, retries, late, unsent } = other.counts;
        self.counts.done += done;
        self.counts.errors += errors;
        self.counts.missing += missing;
        self.counts.retries += retries;
        self.counts.late += late;
        self.counts.unsent += unsent;
        if !other.last_error.is_empty() {
            self.last_error.clone_from(&other.last_error);
        }
        self.silence.add(&other.silence);
        while self.seconds.len() < other.seconds.len() {
            self.seconds.push(SecondTally::new());
        }
        for (mine, theirs) in self.seconds.iter_mut().zip(&other.seconds) {
            mine.latency.add(&theirs.latency).expect("it grows");
            mine.failed += theirs.failed;
        }
    }

    /// Returns the longest time without a success, within the part of the measured time that has `elapsed`.
    pub fn longest_silence(&self, elapsed: Duration) -> Duration {
        let whole = self.window.end.map_or(elapsed, |end| end.duration_since(self.window.start));
        self.silence.longest(whole.min(elapsed))
    }

    fn second(&mut self, now: Instant) -> Option<&mut SecondTally> {
        let number = self.window.second(now)?;
        while self.seconds.len() <= number {
            self.seconds.push(SecondTally::new());
        }
        self.seconds.get_mut(number)
    }
}

/// Converts a duration to whole microseconds.
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a measured time from two seconds ago to ten seconds from now.
    fn window() -> Window {
        let begin = Instant::now().checked_sub(Duration::from_secs(3)).expect("the machine runs longer");
        Window::new(begin, Duration::from_secs(1), Some(Duration::from_secs(12)))
    }

    fn permission(due: Instant) -> SendPermission {
        SendPermission { due, granted: due }
    }

    #[test]
    fn latency_counts_from_when_it_was_due() {
        let window = window();
        let mut tally = Tally::new(window);
        let due = Instant::now() - Duration::from_millis(500);
        tally.sent(SendPermission { due, granted: due + Duration::from_millis(400) });
        tally.answered(due, Ok(OperationResult::FIRST_ATTEMPT));
        let after = Instant::now();
        assert!(tally.latency.min() >= 499_000, "{}", tally.latency.min());
        assert_eq!(tally.counts, Counts { done: 1, late: 1, ..Counts::default() });

        let last = tally.seconds.len() - 1;
        let passed = after - window.start;
        assert!((2..=passed.as_secs()).contains(&(last as u64)), "it counts in the second of its answer");
        assert_eq!(tally.seconds[last].latency.len(), 1);
        let silence = tally.longest_silence(Duration::from_secs(60)).as_secs_f64();
        assert!((11.9 - passed.as_secs_f64()..10.1).contains(&silence), "{silence}: from now to the end");
    }

    #[test]
    fn the_warm_up_does_not_count_but_shows() {
        let window = window();
        let shown = Arc::new(AtomicU64::new(0));
        let mut tally = Tally::new(window).with_progress(shown.clone());
        tally.sent(permission(window.begin));
        tally.answered(window.begin, Ok(OperationResult::FIRST_ATTEMPT));
        assert_eq!(tally.counts, Counts::default());
        assert_eq!(shown.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn what_is_never_answered_failed() {
        let window = window();
        let mut tally = Tally::new(window);
        tally.sent(permission(window.start));
        tally.sent(permission(window.start));
        tally.answered(window.start, Err("no".into()));
        let failed_since: u64 = tally.seconds[2..].iter().map(|second| second.failed).sum();
        assert_eq!((tally.counts.errors, failed_since), (1, 1));
        tally.give_up("silence");
        tally.give_up("again");
        assert_eq!((tally.counts.errors, tally.last_error.as_str()), (2, "silence"));
    }

    #[test]
    fn what_was_never_sent_took_at_least_until_the_end() {
        let window = window();
        let mut tally = Tally::new(window);
        tally.unsent(window.start);
        assert_eq!(tally.counts, Counts { unsent: 1, ..Counts::default() });
        assert!(tally.latency.max() >= 12_000_000, "{}", tally.latency.max());
    }

    #[test]
    fn sums_are_by_second() {
        let window = window();
        let (mut one, mut two) = (Tally::new(window), Tally::new(window));
        let answered = window.start + Duration::from_secs(2);
        for tally in [&mut one, &mut two] {
            tally.succeeded(window.start, answered, &OperationResult { is_missing: true, retries: 2 });
        }
        two.seconds.push(SecondTally { failed: 4, ..SecondTally::new() });
        one.add(&two);
        assert_eq!(one.counts, Counts { done: 2, missing: 2, retries: 4, ..Counts::default() });
        assert_eq!(one.latency.len(), 2);
        let by_second: Vec<_> =
            one.seconds.iter().map(|second| (second.latency.len(), second.failed)).collect();
        assert_eq!(by_second, [(0, 0), (0, 0), (2, 0), (0, 4)]);
    }
}
