//! The writer's part in verification and retention.

use super::ArchiveWriter;
use crate::recovery::archive::file::FileDescription;
use crate::recovery::archive::{ArchiveError, ArchiveVerdict, ExpectedFiles};

impl ArchiveWriter {
    /// The files that a restore of the newest moment needs; `None` in an empty archive.
    pub fn expected_files(&self) -> Option<ExpectedFiles> {
        let end = self.durable.as_ref()?;
        let snapshot = self.snapshot.as_ref().map(FileDescription::name);
        Some(ExpectedFiles { origin: end.origin, snapshot, last_index: end.last_index })
    }

    /// Takes the result of the verification of `expected`. Returns true if it differs from the last one. After a loss,
    /// no moment is [restorable](Self::restorable) until there is a new snapshot.
    pub fn take_verdict(&mut self, expected: &ExpectedFiles, verdict: &ArchiveVerdict) -> bool {
        let snapshot = self.snapshot.as_ref().map(FileDescription::name);
        let (Some(durable), Some(received)) = (&mut self.durable, &self.received) else { return false };
        if durable.origin != expected.origin || snapshot != expected.snapshot {
            // A failover or a snapshot came during the verification, so its result is outdated.
            return false;
        }
        if matches!(verdict, ArchiveVerdict::Incomplete(_)) {
            // Any file so far may be lost, so a snapshot that needs one of them is of no use.
            self.run_start = durable.last_index;
            self.snapshot = None;
            self.restorable = None;
            // The idle file may be lost, too. This makes the next flush write one.
            durable.point.time_ms = durable.point.time_ms.min(received.point.time_ms.saturating_sub(1));
        }
        std::mem::replace(&mut self.verdict, verdict.clone()) != *verdict
    }

    /// Creates and locks the directory again, if somebody has removed it or its lock.
    ///
    /// # Errors
    /// Another archiver has taken the directory, or it cannot be created.
    pub fn renew_lock(&mut self) -> Result<(), ArchiveError> {
        self.lock.renew(&self.dir)
    }

    /// The timeline of the newest entries; 0 in an empty archive.
    pub fn timeline(&self) -> u64 {
        self.received.as_ref().map_or(0, |end| end.origin.timeline)
    }

    /// Size of the newest snapshot, if the entries lead from it to the end.
    pub fn snapshot_bytes(&self) -> Option<u64> {
        self.snapshot.as_ref().map(|snapshot| snapshot.body_bytes)
    }

    /// The retention that the archive has recorded, in milliseconds.
    pub fn keep_ms(&self) -> Option<u64> {
        self.keep_ms
    }

    /// Sets the retention that new files record.
    pub fn set_keep_ms(&mut self, keep_ms: u64) {
        self.keep_ms = Some(keep_ms);
    }
}
