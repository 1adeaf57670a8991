//! Counts the data for `--quota-backend-bytes`. Near the quota, the effect of a compaction is measured before the core
//! hears the count, so that garbage refuses no write.

use super::{LOOK_EVERY, PAUSE_FACTOR, PAUSE_MIN, SpaceAccess};
use crate::core::io::{CoreInput, SpaceInput};
use crate::core::request::SpaceUse;
use crate::storage::BaseStore;
use oarlock_types::Revision;
use tokio::time::{Instant, sleep};

/// Reports the count once a second, until its task ends.
pub(super) async fn run(member: SpaceAccess, quota_bytes: u64) {
    let mut counter =
        QuotaCounter { member, quota_bytes, measured: Revision(0), next_measurement: Instant::now() };
    loop {
        counter.measure().await;
        counter.report().await;
        sleep(LOOK_EVERY).await;
    }
}

struct QuotaCounter {
    member: SpaceAccess,
    quota_bytes: u64,
    /// The last compaction whose garbage does not count.
    measured: Revision,
    next_measurement: Instant,
}

impl QuotaCounter {
    /// Measures what the last compaction has left, if that is due.
    async fn measure(&mut self) -> Option<()> {
        let status = self.member.status().await?;
        // The tables of an installed snapshot have not been measured.
        self.measured =
            self.measured.min(self.member.with_tables(|tables| Ok(tables.measured_revision())).await?);
        let is_urgent = status.space.counted_bytes > self.quota_bytes / 4 * 3;
        if status.compacted == self.measured || !is_urgent && Instant::now() < self.next_measurement {
            return None;
        }

        let flushed = self.member.flush_reclaimed().await?;
        let compacted = flushed.compacted;
        let begun = Instant::now();
        self.member.with_tables(move |tables| tables.measure_history(compacted)).await?;
        self.next_measurement = Instant::now() + PAUSE_MIN.max(begun.elapsed() * PAUSE_FACTOR);
        if flushed.reclaimed {
            self.measured = compacted;
        }
        Some(())
    }

    async fn report(&self) -> Option<()> {
        let status = self.member.status().await?;
        let used_bytes = status.space.counted_bytes;
        self.member.handle.mailbox().put_own(CoreInput::StateBytes(used_bytes));

        let mut usage =
            SpaceUse { used_bytes, limit_bytes: self.quota_bytes, is_quota: true, compacted: self.measured };
        if usage.is_short() {
            // Recent changes may shrink when they are compressed, so only the tables can justify an early compaction.
            if status.overlay_bytes > self.quota_bytes / 100 {
                self.member.flush().await;
            }
            let stored =
                self.member.with_tables(|tables| Ok((tables.history_bytes(), tables.measured_revision())));
            let (stored_bytes, measured) = stored.await.unwrap_or_default();
            usage.used_bytes = stored_bytes;
            usage.compacted = usage.compacted.min(measured);
        }
        self.member.tell(SpaceInput::QuotaUse(usage));
        Some(())
    }
}
