//! Age of records, measured without the time of day.
//!
//! A wall clock can jump, and a monotonic clock starts again with its process. So processes add up their running time in
//! a record, together with *marks*: revisions that existed at a certain running time. Time in which no process runs does
//! not count, so a record is kept too long rather than too short.

use crate::records;
use oarlock_client::Error;
use oarlock_steps::{Environment, KeyChange, KeyCondition, KeySpan, KeyWrite, KeyWriteReply};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Number of marks during the time for which records are kept.
const MARKS: u32 = 100;

/// View of one process on the record with the running time.
#[derive(Debug, Default)]
pub(crate) struct AgeClock {
    last_look: Mutex<Option<ClockLook>>,
}

/// Revision of the record, and an uptime of this process at which that revision existed already.
#[derive(Clone, Copy, Debug)]
struct ClockLook {
    revision: u64,
    uptime: Duration,
}

/// Record with the running time.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ClockRecord {
    /// Running time in milliseconds.
    elapsed: u64,
    /// Running times, each with a revision that existed then. The oldest is first.
    marks: VecDeque<(u64, u64)>,
}

impl AgeClock {
    /// Advances the running time in the record `key`. Returns a revision that is older than `keep`; 0 if none is known.
    /// `uptime` reads a monotonic clock. Call this function at regular intervals, in any number of processes.
    pub(crate) async fn expired_revision(
        &self,
        environment: &dyn Environment,
        key: &str,
        uptime: impl Fn() -> Duration,
        keep: Duration,
    ) -> Result<u64, Error> {
        let seen = environment.read(vec![KeySpan::one(key)]).await?;
        let revision = seen.revision_of(key);
        let mut record: ClockRecord =
            seen.get(key).and_then(|found| records::read(&found.value)).unwrap_or_default();

        // The uptime is read after the record, so the record has certainly existed for the time until the next look. If
        // it has changed since the last look, another process counts that time.
        let look = ClockLook { revision, uptime: uptime() };
        let Some(last) = self.replace_look(look).filter(|last| last.revision == revision) else {
            return Ok(record.expired_revision(keep));
        };
        record.advance(revision, look.uptime.saturating_sub(last.uptime), keep);

        let write = KeyWrite {
            when: vec![KeyCondition::Unchanged(key.to_owned(), revision)],
            then: vec![KeyChange::Put(key.to_owned(), records::write(&record))],
            ..KeyWrite::default()
        };
        if let KeyWriteReply::Done { revision, .. } = environment.write(write).await? {
            self.replace_look(ClockLook { revision, uptime: uptime() });
        }
        Ok(record.expired_revision(keep))
    }

    fn replace_look(&self, look: ClockLook) -> Option<ClockLook> {
        // Nothing panics while this lock is held.
        self.last_look.lock().unwrap_or_else(PoisonError::into_inner).replace(look)
    }
}

impl ClockRecord {
    /// Adds the time that has passed since `revision` wrote this record.
    fn advance(&mut self, revision: u64, passed: Duration, keep: Duration) {
        if self.marks.back().is_none_or(|(at, _)| self.age(*at) >= keep / MARKS) {
            self.marks.push_back((self.elapsed, revision));
        }
        self.elapsed = self.elapsed.saturating_add(u64::try_from(passed.as_millis()).unwrap_or(u64::MAX));

        // Of the marks that are old enough, only the newest is needed.
        while self.marks.get(1).is_some_and(|(at, _)| self.age(*at) >= keep) {
            self.marks.pop_front();
        }
    }

    fn expired_revision(&self, keep: Duration) -> u64 {
        self.marks.front().filter(|(at, _)| self.age(*at) >= keep).map_or(0, |(_, revision)| *revision)
    }

    fn age(&self, at: u64) -> Duration {
        Duration::from_millis(self.elapsed.saturating_sub(at))
    }
}
