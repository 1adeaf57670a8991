//! Verification of an archive.

use super::chain::ChainRun;
use super::errors::ArchiveReadFailure;
use super::replay::{ArchivedState, ReplayEnd};
use super::{Archive, ArchiveError, FileProblem, StopCheck, file};
use crate::recovery::restore::TemporaryDir;

impl Archive {
    /// Reads every file, and compares its checksum. Damaged files are among the [`problems`](Self::problems)
    /// afterwards, and the ranges and gaps are those without them.
    ///
    /// # Errors
    /// The caller has asked to stop.
    pub fn check(&mut self, is_stopped: StopCheck<'_>) -> Result<(), ArchiveError> {
        let mut damaged = Vec::new();
        for description in self.files.iter().filter(|description| description.body_bytes > 0) {
            if is_stopped() {
                return Err(ArchiveError::Interrupted);
            }
            let name = description.name();
            match file::read_body(&self.dir.join(&name), description, &mut std::io::sink()) {
                Ok(()) => {}
                Err(error) => match ArchiveReadFailure::of(&error) {
                    // A running archiver has removed the file because it expired, or the next scan reports it.
                    ArchiveReadFailure::Removed => {}
                    ArchiveReadFailure::Unreadable => damaged.push(FileProblem::unreadable(name, &error)),
                    ArchiveReadFailure::Damaged => damaged.push(FileProblem::damaged(name, error)),
                },
            }
        }
        self.exclude(damaged);
        Ok(())
    }

    /// Opens every snapshot, and replays all entries in the directory for temporary files. Compares the result with the
    /// digests of the member and of the next snapshot. Reports damage like [`check`](Self::check).
    ///
    /// # Errors
    /// The caller has asked to stop, or the local disk failed.
    pub fn check_by_replay(&mut self, is_stopped: StopCheck<'_>) -> Result<(), ArchiveError> {
        // Index of the snapshot with which the replay goes on after a damaged file.
        let mut resume_at = 0;
        loop {
            let replayed =
                self.chain.runs.iter().try_for_each(|run| self.replay_run(run, &mut resume_at, is_stopped));
            match replayed {
                Err(ArchiveError::File(problem)) => self.exclude(vec![problem]),
                result => return result,
            }
        }
    }

    fn replay_run(
        &self,
        run: &ChainRun,
        resume_at: &mut u64,
        is_stopped: StopCheck<'_>,
    ) -> Result<(), ArchiveError> {
        let mut replayed_digest = None;
        for (place, snapshot) in run.snapshots.iter().enumerate() {
            if snapshot.last_index < *resume_at {
                continue;
            }
            let work_dir = TemporaryDir::temporary()?;
            let mut state =
                ArchivedState::load(&self.dir, snapshot, &work_dir.path().join("import"), is_stopped)?;
            if replayed_digest.is_some_and(|digest| digest != state.digest()) {
                let how = "its state differs from the one that the entries before it lead to";
                return Err(FileProblem::damaged(snapshot.file.name(), how).into());
            }
            *resume_at = snapshot.last_index;
            let last_index = run.snapshots.get(place + 1).map_or(run.last_index, |next| next.last_index);
            state.replay(&self.dir, run, ReplayEnd::Index(last_index), is_stopped, &mut |_, _| ())?;
            replayed_digest = Some(state.digest());
        }
        Ok(())
    }
}
