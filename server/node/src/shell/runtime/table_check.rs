//! Finds damaged tables in a running member, and fetches intact ones.
//!
//! The member reads all its tables slowly, soon after its start and then daily. After a read or a snapshot has met
//! damage, it reads them at once. Only that reading counts: the damaged table may have left the state since.
//!
//! A damaged member goes on voting and leading until it has a verified snapshot of another one. Only then does it hand
//! over its leadership, and restart to [install](crate::shell::lifecycle::repair_tables) the snapshot.

use super::scrub::{self, AGAIN_AFTER, FIRST_AFTER};
use crate::core::io::CoreInput;
use crate::planted_bugs::planted;
use crate::shell::handle::Handle;
use crate::shell::lifecycle::{BackgroundStores, fetch_snapshot};
use crate::shell::peer::HandshakeIdentity;
use crate::storage::rocks::yield_to_writes;
use crate::storage::{StorageError, StorageResult};
use slog::{Logger, crit, warn};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Least pause between two attempts to fetch intact tables.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Further pause, as a multiple of the attempt's duration. A member of release 0.4 sends all its damaged tables each time.
const RETRY_PAUSE_FACTOR: u32 = 4;

/// The task that checks a member's tables, and fetches others.
#[derive(Clone)]
pub(super) struct TableCheck {
    pub(super) stores: Arc<BackgroundStores>,
    pub(super) handle: Handle,
    pub(super) local: HandshakeIdentity,
    pub(super) repair_dir: PathBuf,
    /// Disk space that must stay free.
    pub(super) reserve_bytes: u64,
    /// Pause between two checks.
    pub(super) interval: Duration,
    pub(super) logger: Logger,
}

impl TableCheck {
    /// Runs until the member ends, or must restart.
    pub(super) async fn run(self) {
        let alarm = self.stores.base.alarm();
        let mut pause = if planted("scrub_skips_history") { self.interval } else { FIRST_AFTER };
        loop {
            let is_suspected = tokio::time::timeout(pause, alarm.suspected()).await.is_ok();
            let is_suspected = Arc::new(AtomicBool::new(is_suspected));
            let began = Instant::now();

            pause = match self.verify(&is_suspected).await {
                Ok(true) => {
                    if is_suspected.load(Relaxed) {
                        self.end_suspicion().await;
                    }
                    self.interval
                }
                Ok(false) => AGAIN_AFTER,
                Err(damage @ StorageError::DamagedTable(_)) => {
                    if !alarm.is_confirmed() {
                        crit!(self.logger, "check this machine's disk; this member fetches intact tables"; "error" => %damage);
                    }
                    alarm.set_confirmed(true);
                    if self.fetch(&self.repair_dir, 0).await || planted("rebuild_without_source") {
                        return alarm.demand_restart();
                    }

                    // Clients that repeat their reads must not shorten this pause.
                    let wait = RETRY_PAUSE + began.elapsed() * RETRY_PAUSE_FACTOR;
                    tokio::time::sleep(wait.min(AGAIN_AFTER)).await;
                    alarm.suspect();
                    Duration::ZERO
                }
                Err(error) => {
                    warn!(self.logger, "cannot verify the tables"; "error" => %error);
                    AGAIN_AFTER
                }
            };
        }
    }

    /// Reads all tables: slowly, until there is a suspicion. Returns false after an interruption.
    async fn verify(&self, is_suspected: &Arc<AtomicBool>) -> StorageResult<bool> {
        let base = self.stores.base.clone();
        let snapshots = self.stores.snapshots.clone();
        // The flag is gone when this task has ended.
        let is_urgent = Arc::downgrade(is_suspected);
        let mut reading = tokio::task::spawn_blocking(move || {
            let is_undisturbed = base.watch_interruptions();
            snapshots.verify_state(&*base, &mut |bytes| match is_urgent
                .upgrade()
                .map(|flag| flag.load(Relaxed))
            {
                Some(true) => yield_to_writes(bytes),
                Some(false) if is_undisturbed() => {
                    scrub::pause_after(bytes);
                    ControlFlow::Continue(())
                }
                Some(false) | None => ControlFlow::Break(()),
            })
        });

        let alarm = self.stores.base.alarm();
        tokio::select! {
            verified = &mut reading => return verified.unwrap_or(Ok(false)),
            () = alarm.suspected() => is_suspected.store(true, Relaxed),
        }
        // The damage may be in a table that this reading has passed already.
        alarm.suspect();
        reading.await.unwrap_or(Ok(false))
    }

    /// Returns true if a verified snapshot of another member is ready in `dir`, and includes entry `least`.
    pub(super) async fn fetch(&self, dir: &Path, least: u64) -> bool {
        let status = self.handle.status_now();
        let needed = status.state_bytes + status.state_bytes / 4 + self.reserve_bytes;
        if fs4::available_space(self.stores.dir.state()).is_ok_and(|left| left < needed) {
            warn!(self.logger, "the disk has no room for intact tables; add space, or run `oarlock member replace`";
                "needed_mib" => needed >> 20);
            return false;
        }

        let staging = match self.stores.snapshots.beside(dir) {
            Ok(staging) => Arc::new(staging),
            Err(error) => {
                warn!(self.logger, "cannot store intact tables"; "error" => %error);
                return false;
            }
        };
        if fetch_snapshot(&status.members, &self.local, status.durable.max(least), &staging, &self.logger)
            .await
            .is_some()
        {
            return true;
        }

        // The next attempt gets a newer snapshot. The directory stays, because it tells the next start of the damage.
        drop(tokio::task::spawn_blocking(move || staging.remove_unfinished_transfers()).await);
        false
    }

    /// Replaces the snapshots of an intact state, because one of them may still have the damaged table.
    async fn end_suspicion(&self) {
        self.stores.base.alarm().set_confirmed(false);
        let snapshots = self.stores.snapshots.clone();
        let removal = move || snapshots.remove_unread_snapshots();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(removal).await {
            warn!(self.logger, "cannot remove old snapshots"; "error" => %error);
        }
        self.handle.mailbox().put_own(CoreInput::Checkpoint);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
