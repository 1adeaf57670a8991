//! Decides when a client may send, and which operations count.
//!
//! In a *closed loop*, the next operation is due when a client is ready for it. In an *open loop*, it is due at a set
//! time, whether a client is free or not. Clients that share a [`Pace`] take the due times in order. So an operation
//! waits only while all of them are busy, and that wait is part of its latency.

use super::precise_timer::PreciseTimer;
use super::schedule::Schedule;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// The phases of a run. Operations that are due from `start` to `end` count.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// Beginning of the warm-up.
    pub begin: Instant,
    /// End of the warm-up, and beginning of the measured time.
    pub start: Instant,
    /// End of the measured time; `None` if the run ends with its last operation.
    pub end: Option<Instant>,
}

impl Window {
    /// Creates the phases of a run that begins at `begin`.
    pub fn new(begin: Instant, warm_up: Duration, duration: Option<Duration>) -> Self {
        let start = begin + warm_up;
        Self { begin, start, end: duration.map(|duration| start + duration) }
    }

    /// Returns whether an operation that is due at this time counts.
    pub fn holds(&self, due: Instant) -> bool {
        due >= self.start && !self.is_over(due)
    }

    /// Returns whether the run is over, so that no operation begins any more.
    pub fn is_over(&self, now: Instant) -> bool {
        self.end.is_some_and(|end| now >= end)
    }

    /// Returns the number of the measured second that contains a moment; `None` outside of the measured time.
    pub fn second(&self, moment: Instant) -> Option<usize> {
        self.holds(moment).then(|| moment.duration_since(self.start).as_secs() as usize)
    }
}

/// Permission to send an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendPermission {
    /// Time from which its latency counts.
    pub due: Instant,
    /// Time of the permission: never before the operation was due.
    pub granted: Instant,
}

/// Permits clients to send. Clones share the schedule of an open loop.
#[derive(Clone)]
pub struct Pace {
    window: Window,
    open_loop: Option<Rc<Mutex<OpenLoop>>>,
}

struct OpenLoop {
    schedule: Schedule,
    timer: PreciseTimer,
}

impl Pace {
    /// Creates the pace of a closed loop: an operation is due whenever a client asks for one.
    pub fn closed(window: Window) -> Self {
        Self { window, open_loop: None }
    }

    /// Creates the pace of an open loop: operations are due as scheduled.
    ///
    /// # Errors
    /// If the operating system gives no timer.
    pub fn open(window: Window, schedule: Schedule) -> std::io::Result<Self> {
        let open = OpenLoop { schedule, timer: PreciseTimer::new()? };
        Ok(Self { window, open_loop: Some(Rc::new(Mutex::new(open))) })
    }

    /// Waits until the next operation is due; `None` after the end. Cancelling the wait loses no operation.
    pub async fn next(&self) -> Option<SendPermission> {
        let Some(open) = &self.open_loop else { return self.at_once() };
        let mut open = open.lock().await;
        let due = self.next_due(&mut open.schedule)?;
        open.timer.until(due).await;
        open.schedule.advance();
        Some(SendPermission { due, granted: Instant::now() })
    }

    /// Returns an operation only if one is due already, for a client that also waits for other events.
    pub fn ready(&self) -> Option<SendPermission> {
        let Some(open) = &self.open_loop else { return self.at_once() };
        let mut open = open.try_lock().ok()?;
        let due = self.next_due(&mut open.schedule)?;
        let now = Instant::now();
        (due <= now).then(|| {
            open.schedule.advance();
            SendPermission { due, granted: now }
        })
    }

    /// Returns whether the loop is closed.
    pub fn is_closed(&self) -> bool {
        self.open_loop.is_none()
    }

    /// Returns the due times of operations that count, but were not sent before the end because no client was free.
    pub fn unsent(&self) -> Vec<Instant> {
        let (Some(open), Some(end)) = (&self.open_loop, self.window.end) else { return Vec::new() };
        let mut open = open.try_lock().expect("nobody asks for leave after the end");
        let mut unsent = Vec::new();
        loop {
            let due = self.window.begin + open.schedule.next();
            if due >= end {
                return unsent;
            }
            if self.window.holds(due) {
                unsent.push(due);
            }
            open.schedule.advance();
        }
    }

    fn at_once(&self) -> Option<SendPermission> {
        let now = Instant::now();
        (!self.window.is_over(now)).then_some(SendPermission { due: now, granted: now })
    }

    /// Returns the next time in the schedule; `None` if that time or the present is after the end.
    fn next_due(&self, schedule: &mut Schedule) -> Option<Instant> {
        let now = Instant::now();
        // Skip operations that the server could not take during the warm-up, or they would delay the measured ones.
        while now >= self.window.start && self.window.begin + schedule.next() < self.window.start {
            schedule.advance();
        }
        let due = self.window.begin + schedule.next();
        (!self.window.is_over(due) && !self.window.is_over(now)).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Arrivals;

    fn ago(millis: u64) -> Instant {
        Instant::now().checked_sub(Duration::from_millis(millis)).expect("the machine runs longer")
    }

    fn open(window: Window, rate: f64) -> Pace {
        Pace::open(window, Schedule::new(rate, Arrivals::Constant, 0, 1, 0)).expect("a timer")
    }

    #[test]
    fn only_what_is_due_in_the_measured_time_counts() {
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let window = Window::new(begin, Duration::from_secs(1), Some(Duration::from_secs(2)));
        assert!(!window.holds(at(999)) && window.holds(at(1000)));
        assert!(window.holds(at(2999)) && !window.holds(at(3000)));
        assert_eq!(
            [999, 1000, 2500, 3000].map(|millis| window.second(at(millis))),
            [None, Some(0), Some(1), None]
        );
        let endless = Window::new(begin, Duration::ZERO, None);
        assert!(endless.holds(at(1 << 40)));
    }

    #[tokio::test]
    async fn a_stall_is_part_of_the_latency_of_all_that_was_due_meanwhile() {
        // 100 operations were due in the last second, and no client was free.
        let pace = open(Window::new(ago(1000), Duration::ZERO, Some(Duration::from_secs(60))), 100.0);
        for number in 0..100 {
            let permission = pace.next().await.expect("the time is not over");
            let waited = permission.granted.duration_since(permission.due);
            assert!(waited >= Duration::from_millis(1000 - 10 * number - 1), "{number}: {waited:?}");
        }
    }

    #[tokio::test]
    async fn nothing_is_given_before_it_is_due() {
        let pace = open(Window::new(Instant::now(), Duration::ZERO, Some(Duration::from_millis(50))), 1000.0);
        let mut turns = 0;
        while let Some(permission) = pace.next().await {
            assert!(permission.granted >= permission.due);
            turns += 1;
        }
        assert_eq!(turns + pace.unsent().len(), 50);
    }

    #[tokio::test]
    async fn what_nobody_sent_is_counted() {
        // Ten operations were due in the warm-up, and do not count.
        let warm_up = Duration::from_millis(100);
        let pace = open(Window::new(ago(1200), warm_up, Some(Duration::from_secs(1))), 100.0);
        assert_eq!(pace.next().await, None, "the time is over");
        assert_eq!(pace.unsent().len(), 100);
        assert!(pace.unsent().is_empty(), "it is counted once");
    }

    #[tokio::test]
    async fn what_was_not_sent_in_the_warm_up_is_passed_over() {
        let warm_up = Duration::from_millis(200);
        let window = Window::new(ago(500), warm_up, Some(Duration::from_secs(60)));
        let pace = open(window, 100.0);
        let first = pace.next().await.expect("the time is not over");
        assert!(window.holds(first.due) && first.due < window.start + Duration::from_millis(11));
    }

    #[tokio::test]
    async fn a_wait_that_is_given_up_loses_nothing() {
        // Not a timeout: the run has no end.
        let begin = Instant::now() + Duration::from_millis(50);
        let pace = open(Window::new(begin, Duration::ZERO, None), 10.0);

        // Not a timeout: on a busy machine, the operation may be due before the wait is given up.
        let early = tokio::time::timeout(Duration::from_millis(5), pace.next()).await;
        let first = match early.unwrap_or_else(|_| pace.ready()) {
            Some(permission) => permission,
            None => pace.next().await.expect("the run is not over"),
        };
        assert_eq!(first.due, begin);
        assert!(first.granted >= begin);
    }
}
