//! Verification of the tables that leave a member, and of those that it keeps.
//!
//! A manifest only shows that files have not changed since the snapshot was taken. Older damage shows in the checksums of
//! their blocks. Reading those may take longer than a receiver waits for the next byte. So a sender keeps sending while it
//! verifies, and holds back the end: nobody uses an incomplete snapshot.

use super::{SnapshotReader, SnapshotStore};
use crate::storage::dir_changes::remove_dir;
use crate::storage::rocks::{VerifyPace, verify_tables, yield_to_writes};
use crate::storage::{BaseStore, StorageResult};
use std::ops::ControlFlow;

impl SnapshotReader {
    /// Verifies all blocks of the snapshot, and asks between steps whether the result still `is_wanted`. Damage makes
    /// the member check its state.
    ///
    /// # Errors
    /// A table is damaged, or cannot be read.
    pub fn verify(&self, mut is_wanted: impl FnMut() -> bool) -> StorageResult<()> {
        if crate::planted_bugs::planted("send_unverified") {
            return Ok(());
        }
        let mut pace = |bytes| if is_wanted() { yield_to_writes(bytes) } else { ControlFlow::Break(()) };
        verify_tables(&self.state, &mut pace).map(drop).inspect_err(|error| self.alarm.note(error))
    }

    /// Makes the member check its state and replace its snapshots, because a receiver has refused the content of this one.
    pub fn report_refusal(&self) {
        self.alarm.suspect();
    }
}

impl SnapshotStore {
    /// Verifies all blocks of the running state, through links to its tables: the open store would answer from its
    /// cache. Returns false if `pace` has ended that early.
    ///
    /// # Errors
    /// A table is damaged, or the links cannot be made.
    pub fn verify_state(&self, base: &dyn BaseStore, pace: &mut VerifyPace<'_>) -> StorageResult<bool> {
        let links = self.dir.join("scrub.tmp");
        let verified = base.checkpoint(&links).and_then(|()| verify_tables(&links, pace));
        remove_dir(&links)?;
        verified
    }
}
