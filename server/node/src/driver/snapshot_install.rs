//! Installation of a snapshot, during which the replica must not be used.

use super::RaftDriver;
use crate::io::Now;
use crate::storage::StorageResult;

impl RaftDriver {
    /// Handles the replacement of the state by a snapshot. The replica is told in the next round.
    pub(super) fn snapshot_installed(&mut self, now: Now, index: u64) {
        let refused = self.writes.snapshot_installed(now.mono_us);
        self.refuse(refused);
        self.installed = Some(index);
    }

    /// Returns true while a snapshot replaces the state.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Ends the installation of a snapshot, and processes the deferred inputs.
    ///
    /// # Errors
    /// The log could not be reset.
    pub(super) fn finish_install(&mut self, now: Now) -> StorageResult<()> {
        let Some(installed) = self.installed.take() else {
            return Ok(());
        };
        let Some(index) = self.installing.take() else {
            slog::warn!(self.logger, "a snapshot was installed that was not asked for"; "index" => installed);
            return Ok(());
        };
        slog::info!(self.logger, "snapshot installed"; "index" => installed, "expected" => index);
        let promises = self.replica.installed(installed)?;
        self.running_sync = None;
        self.send_raft(promises);
        self.deferred_bytes = 0;
        for input in std::mem::take(&mut self.deferred) {
            self.take_input(now, input);
        }
        Ok(())
    }
}
