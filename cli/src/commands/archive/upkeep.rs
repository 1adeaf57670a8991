//! The archiver's task that verifies the files and removes expired ones. One task does both, so that an expired file
//! never looks like a lost one.

use super::archiver::{Archiver, FailureLog};
use super::explain;
use super::retention::ArchiveRetention;
use crate::error::CommandError;
use oarlock_client::milliseconds::now_ms;
use oarlock_node::recovery::archive::{self, ArchiveError, ArchiveVerdict, ArchiveVerifier};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// Shortest and longest pause between two verifications.
const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));
/// Least ratio of the pause to the time of a verification, so that a large archive costs little CPU time.
const PAUSE_FACTOR: u32 = 50;
/// Longest pause after a removal has failed, or found no intact snapshot to begin with.
const EXPIRY_RETRY_PAUSE: Duration = Duration::from_secs(600);

/// State of verification and retention.
pub(super) struct ArchiveUpkeep {
    archiver: Arc<Archiver>,
    verifier: ArchiveVerifier,
    retention: ArchiveRetention,
    next_expiry: Instant,
    failures: FailureLog,
}

impl ArchiveUpkeep {
    pub(super) fn new(archiver: Arc<Archiver>, retention: ArchiveRetention) -> Self {
        let verifier = ArchiveVerifier::new(&archiver.args.to);
        Self { archiver, verifier, retention, next_expiry: Instant::now(), failures: FailureLog::default() }
    }

    /// Verifies and removes files regularly, until another archiver has taken the directory.
    pub(super) async fn run(&mut self) -> CommandError {
        let mut spent = Duration::ZERO;
        loop {
            let pause = self.archiver.args.file_every.max(spent * PAUSE_FACTOR);
            tokio::time::sleep(pause.clamp(PAUSES.0, PAUSES.1)).await;
            let begun = Instant::now();
            if let Err(error) = self.verify() {
                return error;
            }
            spent = begun.elapsed();
            self.expire();
        }
    }

    /// Checks that a restore would find the newest moment, and tells the writer and the operator if not.
    pub(super) fn verify(&mut self) -> Result<(), CommandError> {
        match self.archiver.with_writer(|writer| writer.renew_lock()) {
            Ok(()) => {}
            Err(error @ ArchiveError::Locked(_)) => return Err(explain(error, None)),
            Err(error) => self.failures.note("lock", error),
        }
        let Some(expected) = self.archiver.with_writer(|writer| writer.expected_files()) else {
            return Ok(());
        };
        let verdict = block_in_place(|| self.verifier.verify(&expected));
        if self.archiver.with_writer(|writer| writer.take_verdict(&expected, &verdict)) {
            match verdict {
                ArchiveVerdict::Intact => {}
                ArchiveVerdict::Incomplete(problem) => eprintln!(
                    "warning: {problem}. The newest changes may not be restorable until there is a new snapshot"
                ),
                ArchiveVerdict::Unusable(reason) => {
                    eprintln!("warning: {} cannot be restored: {reason}", self.archiver.args.to.display());
                }
            }
        }
        Ok(())
    }

    fn expire(&mut self) {
        let now = Instant::now();
        let keep_ms = self.retention.keep_ms(now);
        self.archiver.with_writer(|writer| writer.set_keep_ms(keep_ms));
        // The earlier of two clocks counts. Until a member has continued this archive, that is 0, and nothing expires.
        let present_ms = now_ms().min(self.archiver.member_time_ms.load(Relaxed));
        let Some(expirable_ms) = self.verifier.expirable_ms() else { return };
        let Some(oldest_ms) = self.retention.oldest_ms(expirable_ms, present_ms, now) else { return };
        if now < self.next_expiry {
            return;
        }
        match block_in_place(|| archive::expire(&self.archiver.args.to, oldest_ms)) {
            Ok(0) => {}
            Ok(count) => {
                eprintln!("removed {count} expired files");
                self.failures.clear();
                return;
            }
            Err(error) => self.failures.note("expiry", format_args!("cannot remove expired files: {error}")),
        }
        self.next_expiry = now + Duration::from_millis(keep_ms / 4).min(EXPIRY_RETRY_PAUSE);
    }
}
