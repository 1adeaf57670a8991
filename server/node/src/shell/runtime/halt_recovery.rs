//! Ends the halt before a [fatal entry](crate::core::fatal_entry), by a restart within the process.
//!
//! The member restarts as soon as it has the state of one that has passed the entry, and
//! [installs](crate::shell::lifecycle::repair_tables) it. Without such a state, it restarts after a pause to try the entry again.

use super::table_check::TableCheck;
use crate::core::io::CoreInput;
use crate::shell::lifecycle::PlannedHalt;
use crate::storage::dir_changes::{remove_dir, rename};
use slog::warn;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Pauses between two requests for the others' states, which cost them a checkpoint each.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs until the halt has ended, or the member must restart. In that case, sets `wants_restart` and stops the member.
pub(super) async fn run(halt: PlannedHalt, tables: TableCheck, wants_restart: Arc<AtomicBool>) {
    let TableCheck { handle, logger, .. } = &tables;
    // The leader may send a snapshot by itself.
    let has_passed = || handle.status_now().applied >= halt.index;
    while handle.status_now().halt.is_none() {
        if has_passed() {
            return;
        }
        sleep(FIRST_PAUSE / 10).await;
    }
    warn!(logger, "looking for a member that has passed the entry"; "next_attempt_in_s" => halt.pause.as_secs());

    // The directory of repairs gets only a complete snapshot, because it makes the next start replace the tables. A
    // start removes this one, by the end of its name.
    let staging = tables.stores.dir.snapshots().join("passed.tmp");
    let retry_at = Instant::now() + halt.pause;
    let mut pause = FIRST_PAUSE;
    // The leader's snapshot may also arrive during the last pause.
    while Instant::now() < retry_at || has_passed() {
        let is_fetched = !has_passed() && tables.fetch(&staging, halt.index).await;
        if has_passed() {
            return drop(tokio::task::spawn_blocking(move || remove_dir(&staging)).await);
        }
        if is_fetched && keep_for_next_start(&tables, &staging) {
            break;
        }
        sleep_until(retry_at.min(Instant::now() + pause)).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }

    wants_restart.store(true, SeqCst);
    handle.stop_accepting();
    handle.mailbox().put_own(CoreInput::Shutdown);
}

fn keep_for_next_start(tables: &TableCheck, staging: &Path) -> bool {
    rename(staging, &tables.repair_dir)
        .inspect_err(|error| warn!(tables.logger, "cannot store another member's state"; "error" => %error))
        .is_ok()
}
