//! Compares the events that both sides still have.

use super::records::{ComparedEvent, FileReplay, ServerEvents};
use super::{ComparedHistory, EtcdComparison, VerifiedSource};
use crate::commands::etcd::watch::BATCH_REVISIONS;
use crate::error::CommandError;
use oarlock_types::Revision;

/// Number of times that a side is asked again if only the other one has a further event.
const LATE_EVENT_TRIES: usize = 10;

/// The events of the source.
enum SourceEvents<'a> {
    /// A file, with the revision after which its events count.
    File(Box<FileReplay<'a>>, Revision),
    Server(Box<ServerEvents>),
}

impl SourceEvents<'_> {
    async fn next(&mut self) -> Result<Option<ComparedEvent>, CommandError> {
        match self {
            Self::File(replay, after) => Ok(replay.next(*after)?),
            Self::Server(events) => Ok(events.next().await?),
        }
    }
}

impl EtcdComparison<'_> {
    /// Compares the events up to the common revision. Only the first difference is reported, because it shifts the rest.
    pub(super) async fn compare_history(&mut self, part: ComparedHistory) -> Result<(), CommandError> {
        let lowest = match part {
            ComparedHistory::Nothing => return Ok(()),
            ComparedHistory::Recent => Revision(self.revision.get().saturating_sub(BATCH_REVISIONS)),
            ComparedHistory::Whole => Revision(0),
        };

        let mut after = self.oldest_common().await?.max(lowest);
        eprintln!("comparing the history after revision {after}");
        while after < self.revision {
            let result = self.first_difference(after).await;
            if matches!(result, Ok(None)) {
                break;
            }

            // A compaction ends a watch, or silently takes the previous records from its events.
            let oldest = self.oldest_common().await?;
            if oldest <= after {
                self.differences.extend(result?);
                break;
            }
            after = oldest;
        }
        Ok(())
    }

    async fn oldest_common(&self) -> Result<Revision, CommandError> {
        Ok(self.source.oldest_revision().await?.max(self.target.oldest_revision(Revision(1)).await?))
    }

    async fn first_difference(&mut self, after: Revision) -> Result<Option<String>, CommandError> {
        let last = self.revision;
        let mut source = match self.source {
            VerifiedSource::File(database) => {
                SourceEvents::File(Box::new(FileReplay::new(database, last)), after)
            }
            VerifiedSource::Server(etcd) => {
                SourceEvents::Server(Box::new(ServerEvents::open(etcd, after, last).await?))
            }
        };
        let mut target = ServerEvents::open(&self.target, after, last).await?;

        self.events = 0;
        loop {
            let mut expected = source.next().await?;
            let mut found = target.next().await?;
            for _ in 0..LATE_EVENT_TRIES {
                match (&expected, &found) {
                    (None, Some(_)) => expected = source.next().await?,
                    (Some(_), None) => found = target.next().await?,
                    _ => break,
                }
            }

            match (expected, found) {
                (None, None) => return Ok(None),
                (Some(expected), None) => return Ok(Some(format!("history: {expected} is missing"))),
                (None, Some(found)) => return Ok(Some(format!("history: {found} is not in the source"))),
                (Some(expected), Some(found)) => match describe(&expected, &found) {
                    Some(difference) => return Ok(Some(format!("history: {difference}"))),
                    None => self.events += 1,
                },
            }
        }
    }

    /// Returns true if the target has only deleted keys of expired leases since the common revision.
    pub(super) async fn has_only_expired_since(&self, last: Revision) -> Result<bool, CommandError> {
        let mut events = ServerEvents::open(&self.target, self.revision, last).await?;
        let mut reached = self.revision;
        while let Some(event) = events.next().await? {
            let has_expired = event.previous.is_some_and(|previous| self.expired.contains(&previous.lease));
            if event.record.is_some() || !has_expired {
                return Ok(false);
            }
            reached = event.revision;
        }
        Ok(reached == last)
    }
}

/// Describes the difference of two events, if there is one.
fn describe(expected: &ComparedEvent, found: &ComparedEvent) -> Option<String> {
    let is_same_change = expected.revision == found.revision && expected.key == found.key;
    match (expected.record, found.record) {
        (Some(one), Some(other)) if is_same_change && one != other => {
            Some(format!("{found} has {}", one.differences(&other)))
        }
        (one, other) if !is_same_change || one != other => {
            Some(format!("{found} stands in the place of {expected}"))
        }
        // For the second change of a key in one revision, etcd sends the record from before both.
        _ if [expected, found]
            .iter()
            .any(|event| event.previous.is_some_and(|one| one.mod_revision == event.revision)) =>
        {
            None
        }
        _ => (expected.previous != found.previous).then(|| format!("{found} has another previous record")),
    }
}
