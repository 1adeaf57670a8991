//! Publishes a resolver's branches in doubt in Oarlock, where `oarlock doctor` and the console find them.

use crate::records::{self, InDoubtRecord, TransactionKeys};
use oarlock_client::{Client, Session};
use oarlock_steps::micros;
use std::time::{Duration, SystemTime};

/// Age from which branches in doubt are published. Every transaction is in doubt for a moment.
const PUBLISH_AFTER: Duration = Duration::from_secs(5);
/// Difference in microseconds below which two times stand for the same branch. Ages are measured anew in each pass.
const SAME_SINCE_US: u64 = 2_000_000;

/// Keeps a resolver's ephemeral key up to date.
pub(crate) struct InDoubtPublisher {
    client: Client,
    keys: TransactionKeys,
    session: Option<Session>,
    /// Value of the key, if it is known to exist.
    published: Option<InDoubtRecord>,
}

impl InDoubtPublisher {
    pub(crate) fn new(client: &Client, keys: &TransactionKeys) -> Self {
        Self { client: client.clone(), keys: keys.clone(), session: None, published: None }
    }

    /// Writes the key, unless it says the same already.
    pub(crate) async fn publish(
        &mut self,
        branches: usize,
        oldest: Option<Duration>,
        unreachable: Vec<String>,
    ) -> oarlock_client::Result<()> {
        let record = InDoubtRecord {
            unreachable: unreachable.len() as u64,
            unreachable_names: unreachable,
            ..record(branches, oldest, SystemTime::now())
        };
        let session = match self.session.take().filter(|session| !session.is_over()) {
            Some(session) => session,
            None => {
                self.published = None;
                self.client.session().open().await?
            }
        };
        let session = self.session.insert(session);
        if !self.published.as_ref().is_some_and(|published| is_same(published, &record)) {
            self.published = None;
            session.put_ephemeral(self.keys.in_doubt(session.id()), records::write(&record)).await?;
            self.published = Some(record);
        }
        Ok(())
    }

    /// Removes the key.
    pub(crate) async fn close(self) {
        if let Some(session) = self.session {
            // After a failure, the session expires.
            let _ = session.close().await;
        }
    }
}

fn record(branches: usize, oldest: Option<Duration>, now: SystemTime) -> InDoubtRecord {
    let since = oldest.filter(|age| *age >= PUBLISH_AFTER).and_then(|age| now.checked_sub(age));
    since.map_or_else(InDoubtRecord::default, |since| InDoubtRecord {
        branches: branches as u64,
        since: micros(since),
        ..InDoubtRecord::default()
    })
}

fn is_same(a: &InDoubtRecord, b: &InDoubtRecord) -> bool {
    (a.branches, &a.unreachable_names) == (b.branches, &b.unreachable_names)
        && a.since.abs_diff(b.since) < SAME_SINCE_US
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_lasting_doubt_are_written() {
        let at = |branches, age_ms, now_s| {
            record(
                branches,
                Some(Duration::from_millis(age_ms)),
                SystemTime::UNIX_EPOCH + Duration::from_secs(now_s),
            )
        };
        assert_eq!(at(3, 40, 100), InDoubtRecord::default());
        assert_eq!(
            at(3, 6_000, 100),
            InDoubtRecord { branches: 3, since: 94_000_000, ..InDoubtRecord::default() }
        );
        assert!(is_same(&at(3, 6_000, 100), &at(3, 66_020, 160)));
        assert!(!is_same(&at(3, 6_000, 100), &at(2, 66_000, 160)));
        assert!(!is_same(&at(3, 6_000, 100), &at(3, 30_000, 160)));
    }
}
