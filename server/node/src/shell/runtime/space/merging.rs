//! Returns disk space: after a compaction, while the disk is nearly full, and on an operator's request.

use super::{LOOK_EVERY, PAUSE_FACTOR, PAUSE_MIN, SpaceAccess};
use crate::core::io::SpaceInput;
use crate::core::request::{MemberStatus, SpaceUse};
use crate::planted_bugs::planted;
use crate::shell::lifecycle::disk_bytes;
use crate::storage::rocks::MergeThreshold;
use oarlock_base::config::{Config, ResourceLimits};
use oarlock_base::observe::Metrics;
use oarlock_types::Revision;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// Time after which an unused snapshot is removed.
const SNAPSHOT_IDLE: Duration = Duration::from_secs(60);
/// Time for which a shortage of disk space must last before it counts. Unused snapshots then stay no longer than this.
const SHORTAGE_MIN: Duration = Duration::from_secs(3);
/// Least loss of size, besides a half, after which a state has shrunk for another reason than its usual turnover.
const SHRUNK_BYTES: u64 = 16 << 20;

/// Makes a member free all disk space that it can.
#[derive(Clone, Default)]
pub struct Defragmenter {
    requests: Arc<AtomicU64>,
    requested: Arc<Notify>,
    /// Number of the last request that was carried out.
    done: watch::Sender<u64>,
}

impl Defragmenter {
    /// Completes when the space is free. The work goes on if the future is dropped.
    pub async fn run(&self) {
        let request = self.requests.fetch_add(1, Relaxed) + 1;
        self.requested.notify_one();
        // The sender is a field of this value, so the wait cannot fail.
        drop(self.done.subscribe().wait_for(|done| *done >= request).await);
    }
}

/// The task that merges tables, removes snapshots and shortens the log.
pub(super) struct GarbageMerger {
    member: SpaceAccess,
    disk_left: Arc<AtomicU64>,
    reserve_bytes: u64,
    usual_log_bytes: u64,
    /// The last compaction whose garbage was merged.
    merged: Revision,
    /// Garbage that the disk had no room to merge.
    stuck_bytes: u64,
    /// Largest size of the tables since the log was last shortened.
    peak_bytes: u64,
    /// End of the last merge, plus a pause in proportion to its wasted time.
    rested_at: Option<Instant>,
}

impl GarbageMerger {
    pub(super) fn new(member: SpaceAccess, config: &Config, metrics: &Metrics) -> Self {
        let disk = disk_bytes(&config.data_dir);
        Self {
            member,
            disk_left: metrics.disk_left.clone(),
            reserve_bytes: config.bounds.reserve_on(disk),
            usual_log_bytes: ResourceLimits::catch_up_bytes_on(disk),
            merged: Revision(0),
            stuck_bytes: 0,
            peak_bytes: 0,
            rested_at: None,
        }
    }

    /// Runs until the member ends.
    pub(super) async fn run(mut self) {
        let defragmenter = self.member.background.defragmenter.clone();
        let mut had_room_at = Instant::now();
        loop {
            let _ = timeout(LOOK_EVERY, defragmenter.requested.notified()).await;
            let request = defragmenter.requests.load(Relaxed);
            let is_requested = request > *defragmenter.done.borrow();
            let status = self.member.handle.status_now();
            self.peak_bytes = self.peak_bytes.max(status.state_bytes);

            let is_short =
                self.disk_use(&status, status.state_bytes, self.disk_left.load(Relaxed)).is_short();
            if !is_short {
                had_room_at = Instant::now();
                self.member.tell(SpaceInput::DiskUse(None));
            }
            self.expire_snapshots(if is_short { SHORTAGE_MIN } else { SNAPSHOT_IDLE }).await;

            let has_rested = |pause| self.rested_at.is_none_or(|at| Instant::now() >= at + pause);
            let has_garbage = status.compacted > self.merged && !planted("merging_needs_write");
            if is_requested {
                self.expire_snapshots(Duration::ZERO).await;
                if self.merge(MergeThreshold::Any).await.is_some() {
                    defragmenter.done.send_replace(request);
                }
            } else if is_short && had_room_at.elapsed() >= SHORTAGE_MIN && has_rested(LOOK_EVERY) {
                let usage = self.lower_disk_use().await;
                self.member.tell(SpaceInput::DiskUse(usage));
            } else if has_garbage && has_rested(PAUSE_MIN) {
                self.merge(MergeThreshold::Quarter).await;
            }
        }
    }

    async fn expire_snapshots(&self, idle: Duration) {
        let member = self.member.clone();
        let withdraw = move || member.tell(SpaceInput::SnapshotExpired);
        self.member.between_flushes(move |stores| stores.snapshots.expire(idle, withdraw)).await;
    }

    async fn merge(&mut self, threshold: MergeThreshold) -> Option<()> {
        let flushed = self.member.flush_reclaimed().await?;
        if !flushed.reclaimed {
            return None;
        }

        // Half of the reserve stays for the log and the flushes.
        let kept_free = self.reserve_bytes / 2;
        let dir = self.member.stores.dir.state();
        let room = move || fs4::available_space(&dir).unwrap_or(u64::MAX).saturating_sub(kept_free);
        self.rested_at = Some(Instant::now());
        let outcome = self.member.with_tables(move |tables| tables.merge_garbage(threshold, &room)).await?;
        self.rested_at = Some(Instant::now() + outcome.wasted * PAUSE_FACTOR);
        self.merged = flushed.compacted;
        self.stuck_bytes = outcome.stuck_bytes;

        let status = self.member.status().await?;
        let has_shrunk = self.peak_bytes.max(flushed.state_bytes) >= 2 * status.state_bytes + SHRUNK_BYTES;
        if has_shrunk {
            // A scrub would keep the old tables for minutes. It begins again later.
            self.member.stores.base.interrupt_scan();
            self.peak_bytes = 0;
        }
        // An absent member now catches up faster from a snapshot than from the log.
        if (has_shrunk || threshold == MergeThreshold::Any) && status.log_bytes > status.state_bytes {
            self.member.tell(SpaceInput::ReleaseLog);
        }
        Some(())
    }

    /// Compares the data with the space that it can have. Other programs' files only make that space smaller: a large
    /// disk that they fill to nine tenths is no shortage.
    fn disk_use(&self, status: &MemberStatus, file_bytes: u64, left_bytes: u64) -> SpaceUse {
        SpaceUse {
            // A longer log waits for other members, and is cut when the disk is full.
            used_bytes: status.state_bytes + status.log_bytes.min(self.usual_log_bytes),
            limit_bytes: (file_bytes + status.log_bytes)
                .saturating_add(left_bytes)
                .saturating_sub(self.reserve_bytes),
            is_quota: false,
            compacted: self.merged,
        }
    }

    /// Merges thoroughly, and returns the use that remains when backups, scrubs and other merges have ended.
    async fn lower_disk_use(&mut self) -> Option<SpaceUse> {
        self.merge(MergeThreshold::Sixteenth).await?;
        let files = self.member.between_flushes(|stores| {
            let file_bytes = tree_bytes(&stores.dir.state()) + tree_bytes(&stores.dir.snapshots());
            Ok((file_bytes, fs4::available_space(stores.dir.state()).unwrap_or(u64::MAX)))
        });
        let (file_bytes, left_bytes) = files.await?;
        let usage = self.disk_use(&self.member.status().await?, file_bytes, left_bytes);
        Some(SpaceUse { used_bytes: usage.used_bytes.saturating_sub(self.stuck_bytes), ..usage })
    }
}

/// Size of the files below a directory. The hard links of a file share its size.
fn tree_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => tree_bytes(&entry.path()),
        Ok(metadata) => metadata.len() / metadata.nlink().max(1),
        Err(_) => 0,
    });
    sizes.sum()
}
