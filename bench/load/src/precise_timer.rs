//! Timer with a precision of microseconds. The runtime's own timers are precise to a millisecond, and the delay of an
//! operation that is sent late would count as latency.

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::time::Instant;
use tokio::io::unix::AsyncFd;

/// A timer of the kernel.
pub struct PreciseTimer(AsyncFd<TimerDescriptor>);

struct TimerDescriptor(TimerFd);

impl AsRawFd for TimerDescriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl PreciseTimer {
    /// Creates a timer in the current runtime.
    ///
    /// # Errors
    /// The process cannot open more files.
    #[expect(deprecated, reason = "a timer owns its descriptor, and the other way in is unsafe code")]
    pub fn new() -> io::Result<Self> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        Ok(Self(AsyncFd::new(TimerDescriptor(TimerFd::new(ClockId::CLOCK_MONOTONIC, flags)?))?))
    }

    /// Waits until `moment`, and returns at once if that has passed. A cancelled wait does not affect later ones.
    pub async fn until(&self, moment: Instant) {
        let rest = moment.saturating_duration_since(Instant::now());
        if rest.is_zero() {
            return;
        }
        let timer = &self.0.get_ref().0;
        let set = timer.set(Expiration::OneShot(TimeSpec::from_duration(rest)), TimerSetTimeFlags::empty());
        set.expect("a timer can be set to any time that is not over");
        loop {
            let mut ready = self.0.readable().await.expect("the runtime lives");
            // Without an expiry, the file's readiness is left over from an earlier wait.
            if let Ok(rung) = ready.try_io(|timer| timer.get_ref().0.wait().map_err(io::Error::from)) {
                return rung.expect("a timer can be read");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_wait::{NEVER, finished, stays_pending};
    use std::time::Duration;

    #[tokio::test]
    async fn it_rings_in_time_also_after_a_wait_that_was_given_up() {
        let alarm = PreciseTimer::new().expect("a timer");
        assert!(stays_pending(Duration::from_millis(2), alarm.until(Instant::now() + NEVER)).await);

        // Not a timeout: the timer may ring later.
        let moment = Instant::now() + Duration::from_micros(300);
        finished("the timer rings", alarm.until(moment)).await;
        assert!(Instant::now() >= moment);
        assert!(!stays_pending(Duration::ZERO, alarm.until(moment)).await, "the moment has passed");
    }
}
