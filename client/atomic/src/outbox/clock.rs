//! Time of a relay. It is an interface, so that the simulation can decide when time passes.

use async_trait::async_trait;
use std::time::Instant;

/// Monotonic clock. A jump of the time of day must not change a pause or a timeout.
#[async_trait]
pub(super) trait RelayClock: Send + Sync {
    fn now(&self) -> Instant;

    async fn sleep_until(&self, time: Instant);
}

/// Clock of the machine.
pub(super) struct TokioClock;

#[async_trait]
impl RelayClock for TokioClock {
    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    async fn sleep_until(&self, time: Instant) {
        tokio::time::sleep_until(time.into()).await;
    }
}
