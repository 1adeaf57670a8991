//! Damaged tables: how work that meets one is given up, and how the member hears of it.
//!
//! A [`View`](oarlock_state::View) has no errors, because the state machine must never act on one. So a read of a
//! damaged block does not return at all. It unwinds to the nearest [`catch_damage`], without the panic hook.

use super::{StorageError, StorageResult};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use tokio::sync::Notify;

/// Reason why a member gives no snapshot.
pub(crate) const TABLE_DAMAGED: &str =
    "a table of this member is damaged; ask another member, and see `oarlock doctor`";

thread_local! {
    /// True within [`catch_damage`].
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, and gives it up at the read of a damaged block. The caller must drop all that `work` may have left half
/// changed.
///
/// # Errors
/// [`StorageError::DamagedTable`].
pub fn catch_damage<T>(work: impl FnOnce() -> T) -> StorageResult<T> {
    let was_caught = IS_CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CAUGHT.set(was_caught);
    result.map_err(|payload| *payload.downcast().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Gives up the work of the nearest [`catch_damage`]. Returns the error if there is none, or if it is no damage.
pub(super) fn give_up_if_caught(error: StorageError) -> StorageError {
    if matches!(error, StorageError::DamagedTable(_)) && IS_CAUGHT.get() {
        resume_unwind(Box::new(error));
    }
    error
}

/// Knowledge of damaged tables, which all threads of a member share.
#[derive(Debug, Default)]
pub struct DamageAlarm {
    suspicion: Notify,
    is_confirmed: Arc<AtomicBool>,
    restart: Notify,
    needs_restart: AtomicBool,
}

impl DamageAlarm {
    /// Creates an alarm that shows in `is_confirmed` whether the state is known to be damaged.
    pub fn new(is_confirmed: Arc<AtomicBool>) -> Self {
        Self { is_confirmed, ..Self::default() }
    }

    /// Asks the member to read its tables again, if this error is about one of them.
    pub fn note(&self, error: &StorageError) {
        if matches!(error, StorageError::DamagedTable(_)) {
            self.suspect();
        }
    }

    /// Asks the member to read its tables again.
    pub fn suspect(&self) {
        self.suspicion.notify_one();
    }

    /// Waits until there was a [suspicion](Self::suspect) since the last wait.
    pub async fn suspected(&self) {
        self.suspicion.notified().await;
    }

    /// Stores the result of reading all tables.
    pub fn set_confirmed(&self, is_damaged: bool) {
        self.is_confirmed.store(is_damaged, SeqCst);
    }

    /// Returns whether the last reading of all tables has found damage.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(SeqCst)
    }

    /// Asks the member to start again with another member's tables.
    pub fn demand_restart(&self) {
        self.needs_restart.store(true, SeqCst);
        self.restart.notify_one();
    }

    /// Waits until a restart was [demanded](Self::demand_restart).
    pub async fn restart_demanded(&self) {
        self.restart.notified().await;
    }

    /// Returns whether a restart was [demanded](Self::demand_restart).
    pub fn needs_restart(&self) -> bool {
        self.needs_restart.load(SeqCst)
    }
}
