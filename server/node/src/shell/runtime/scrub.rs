//! The scrub: a slow read of the whole state and of the log's closed segments, soon after the start and then at an
//! interval. The state of a snapshot is read soon after its installation.
//!
//! The digest follows only the changes, so it misses a wrong record that nobody writes again. The scrub computes it anew.
//! If the result differs, the member reports that one to the others, who outvote it like any other damaged member.
//! The [table check](super::table_check) finds wrong checksums, also in the history.
//!
//! A running member seldom reads its log, so damage there would first show when it cannot start again.

use crate::core::io::CoreInput;
use crate::shell::handle::Handle;
use crate::shell::lifecycle::ReplaceableStore;
use crate::storage::disk::RealDisk;
use crate::storage::{StorageError, StorageResult, log};
use oarlock_state::digest::SumCheck;
use prometheus_client::metrics::counter::Counter;
use slog::{Logger, crit, debug, warn};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

pub(super) const FIRST_AFTER: Duration = Duration::from_secs(10);
/// Pause before the next attempt, after a full disk has interrupted the scrub.
pub(super) const AGAIN_AFTER: Duration = Duration::from_secs(600);
/// The scrub reads this many bytes and then pauses, which makes 4 MiB/s at most.
const STEP_BYTES: usize = 40 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// Cost of a record besides its bytes, so that small records take no more processor time than large ones.
const RECORD_BYTES: usize = 64;

/// Time within which a segment that the log has given up loses its name.
const SEGMENT_GONE_WITHIN: Duration = Duration::from_secs(5);

/// Interrupts the scan when the member ends.
struct InterruptOnDrop(Arc<ReplaceableStore>);

impl Drop for InterruptOnDrop {
    fn drop(&mut self) {
        self.0.interrupt_scan();
    }
}

/// Scrubs the state for as long as the member runs, and counts each complete read in `scrubs`.
pub(super) async fn run(
    store: Arc<ReplaceableStore>,
    handle: Handle,
    interval: Duration,
    scrubs: Counter,
    logger: Logger,
) {
    let _guard = InterruptOnDrop(store.clone());
    let mut pause = FIRST_AFTER;
    loop {
        while tokio::time::timeout(pause, store.replaced()).await.is_ok() {
            pause = FIRST_AFTER;
        }
        let store = store.clone();
        let Ok(found) = tokio::task::spawn_blocking(move || sum_error(&store)).await else { return };
        let found =
            found.inspect_err(|error| warn!(logger, "cannot read the whole state"; "error" => %error));
        let Ok(Some(error)) = found else {
            pause = AGAIN_AFTER;
            continue;
        };
        if error == 0 {
            debug!(logger, "the state was read, and matches its digest");
        } else {
            crit!(
                logger,
                "the state has a record that no entry has written; check this machine's disk and memory"
            );
        }
        handle.mailbox().put_own(CoreInput::Scrubbed { sum_error: error });
        scrubs.inc();
        pause = interval;
    }
}

/// Scrubs the log in `dir` for as long as the member runs. `is_damaged` is true while the log has a damaged segment.
pub(super) async fn run_on_log(
    dir: PathBuf,
    interval: Duration,
    is_damaged: Arc<AtomicBool>,
    logger: Logger,
) {
    tokio::time::sleep(FIRST_AFTER).await;
    loop {
        for name in log::closed_segments(&RealDisk::default(), &dir).unwrap_or_default() {
            let path = dir.join(&name);
            let dir = dir.clone();
            let check = move || log::check_segment(&RealDisk::default(), &dir, &name);
            match tokio::task::spawn_blocking(check).await {
                Ok(Ok(bytes)) => tokio::time::sleep(STEP_PAUSE * (bytes / STEP_BYTES as u64) as u32).await,
                Ok(Err(error)) => report_while_it_exists(&path, &error, &is_damaged, &logger).await,
                Err(_) => return,
            }
        }
        tokio::time::sleep(interval).await;
    }
}

/// Reports a segment that cannot be read, until the log has given it up.
async fn report_while_it_exists(path: &Path, error: &StorageError, is_damaged: &AtomicBool, logger: &Logger) {
    loop {
        tokio::time::sleep(SEGMENT_GONE_WITHIN).await;
        if !tokio::fs::try_exists(path).await.unwrap_or(true) {
            return is_damaged.store(false, Relaxed);
        }
        if !is_damaged.swap(true, Relaxed) {
            crit!(logger, "the log is damaged, and this member could not start again"; "error" => %error);
        }
    }
}

/// Returns the result of a [`SumCheck`]; `None` if the scan was interrupted.
fn sum_error(store: &ReplaceableStore) -> StorageResult<Option<u128>> {
    let mut check = SumCheck::default();
    let mut step_bytes = 0;
    let is_whole = store.scan_slowly(|key, value| {
        check.take(key, value);
        step_bytes += RECORD_BYTES + key.len() + value.len();
        if step_bytes >= STEP_BYTES {
            pause_after(std::mem::take(&mut step_bytes));
        }
    })?;
    Ok(is_whole.then(|| check.error()))
}

/// Pauses after this many bytes. A pause that delays the installation of a snapshot must be short, also after a large
/// value.
pub(super) fn pause_after(bytes: usize) {
    std::thread::sleep(STEP_PAUSE * (bytes / STEP_BYTES).min(10) as u32);
}
