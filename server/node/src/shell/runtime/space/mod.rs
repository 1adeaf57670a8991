//! Tasks that keep a member within its disk and its quota, also while nobody writes.
//!
//! | file | task |
//! | --- | --- |
//! | `retention` | the leader compacts history that is old enough |
//! | `early` | the leader compacts younger history, if that cures a shortage |
//! | `merging` | every member returns the space of compacted history and of unused snapshots |
//! | `quota` | every member counts its data |

mod early;
mod merging;
mod quota;
mod retention;

pub use self::merging::Defragmenter;

use super::MemberRuntime;
use super::background::{BackgroundJob, BackgroundQueue};
use crate::core::io::{CoreInput, SpaceInput};
use crate::core::request::{MemberReply, MemberRequest, MemberStatus};
use crate::shell::handle::Handle;
use crate::shell::lifecycle::BackgroundStores;
use crate::storage::StorageResult;
use crate::storage::rocks::RocksBase;
use oarlock_base::config::{AutoCompaction, Config};
use oarlock_types::Caller;
use slog::{Logger, warn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// Pause between two looks of a task at the member's status.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause between two checks whether a flush is done.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Longest wait for reclaiming or a flush.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Pause after a long scan, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
/// Least pause between two scans that are not urgent.
const PAUSE_MIN: Duration = Duration::from_secs(10);

/// Access of these tasks to their member. A method returns `None` if it has failed, and the task then tries again later.
#[derive(Clone)]
struct SpaceAccess {
    handle: Handle,
    stores: Arc<BackgroundStores>,
    background: BackgroundQueue,
    logger: Logger,
}

impl MemberRuntime {
    pub(super) fn spawn_space_tasks(&self, config: &Config, stores: Arc<BackgroundStores>, logger: &Logger) {
        let background = self.background.clone();
        let member = SpaceAccess { handle: self.handle.clone(), stores, background, logger: logger.clone() };
        self.tasks.spawn(merging::GarbageMerger::new(member.clone(), config, &self.metrics).run());
        if let Some(quota_bytes) = config.emulation.quota_bytes {
            self.tasks.spawn(quota::run(member.clone(), quota_bytes));
        }

        if config.compaction != AutoCompaction::Off && config.may_compact_early {
            self.tasks.spawn(early::run(member.clone()));
        }
        match config.compaction {
            AutoCompaction::Off => {}
            AutoCompaction::Periodic(kept) => {
                self.tasks.spawn(retention::keep_time(member, kept));
            }
            AutoCompaction::Revisions(kept) => {
                self.tasks.spawn(retention::keep_revisions(member, kept));
            }
        }
    }

    /// Frees disk space for operators.
    pub fn defragmenter(&self) -> Defragmenter {
        self.background.defragmenter.clone()
    }
}

impl SpaceAccess {
    fn tell(&self, input: SpaceInput) {
        self.handle.mailbox().put_own(CoreInput::Space(input));
    }

    async fn status(&self) -> Option<MemberStatus> {
        match self.handle.call_as(&Caller::Server, MemberRequest::Status).await {
            Ok(MemberReply::Status(status)) => Some(*status),
            Ok(_) | Err(_) => None,
        }
    }

    /// Writes everything that is applied or reclaimed to disk. Returns the status from before.
    async fn flush(&self) -> Option<MemberStatus> {
        let before = self.status().await?;
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let now = self.status().await?;
            // Removals belong to no entry. While reclaiming goes on, there are always new ones.
            let lacks_removals =
                before.reclaimed && now.space.has_unflushed_removals && now.durable == before.applied;
            if now.durable >= before.applied && !lacks_removals {
                return Some(before);
            }
            self.tell(SpaceInput::Flush);
            sleep(POLL_EVERY).await;
        }
        None
    }

    /// Waits some time for compacted history to be reclaimed, and then [flushes](Self::flush).
    async fn flush_reclaimed(&self) -> Option<MemberStatus> {
        let deadline = Instant::now() + WAIT_MAX;
        while !self.status().await?.reclaimed && Instant::now() < deadline {
            sleep(POLL_EVERY).await;
        }
        self.flush().await
    }

    /// Runs long work on the tables, beside the flushes.
    async fn with_tables<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RocksBase) -> StorageResult<T> + Send + 'static,
    ) -> Option<T> {
        let base = self.stores.base.clone();
        if base.alarm().is_confirmed() {
            return None;
        }
        self.log_failure(tokio::task::spawn_blocking(move || base.with(work)).await.ok()?)
    }

    /// Runs short work during which the state on disk must not change, and no snapshot may be created.
    async fn between_flushes<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BackgroundStores) -> StorageResult<T> + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let stores = self.stores.clone();
        self.background.submit(BackgroundJob::Run(Box::new(move || drop(sender.send(work(&stores))))));
        self.log_failure(result.await.ok()?)
    }

    fn log_failure<T>(&self, result: StorageResult<T>) -> Option<T> {
        result
            .inspect_err(|error| warn!(self.logger, "upkeep of disk space is postponed"; "reason" => %error))
            .ok()
    }
}
