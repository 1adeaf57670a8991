//! Point in time on a clock that continues while the machine is suspended.
//!
//! On Linux, the clock of tokio's timers stops during a suspension, while the servers' time goes on. `CLOCK_BOOTTIME`
//! does not stop. On other systems, only tokio's clock counts.

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval at which a waiting task reads the boot clock, because no timer fires when the machine resumes.
pub(super) const RESUME_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Point in time on tokio's clock and on the boot clock. It is reached as soon as one of them reaches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BootInstant {
    instant: Instant,
    since_boot: Option<Duration>,
}

impl BootInstant {
    pub(crate) fn now() -> Self {
        // The boot clock is read last here, and first in `instant`. So a delay between two readings never looks like a
        // suspension.
        let instant = Instant::now();
        Self { instant, since_boot: since_boot() }
    }

    /// Returns the point on tokio's clock. A future point moves closer by the time of each suspension.
    pub(crate) fn instant(self) -> Instant {
        let Some((then, now)) = self.since_boot.zip(since_boot()) else { return self.instant };
        self.instant.min(Instant::now() + then.saturating_sub(now))
    }

    pub(crate) fn time_left(self) -> Duration {
        self.instant().saturating_duration_since(Instant::now())
    }

    /// Completes when at most `margin` is left. Reads the boot clock at least every `resume_check`.
    pub(crate) async fn sleep_until_within(self, margin: Duration, resume_check: Duration) {
        loop {
            let left = self.time_left().saturating_sub(margin);
            if left.is_zero() {
                return;
            }
            sleep(left.min(resume_check)).await;
        }
    }
}

impl std::ops::Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self { instant: self.instant + duration, since_boot: self.since_boot.map(|time| time + duration) }
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn since_boot() -> Option<Duration> {
    rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into().ok()
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn since_boot() -> Option<Duration> {
    None
}
