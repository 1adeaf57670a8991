//! History of keys: how they have changed and who has changed them, as far back as the server stores it.
//!
//! ```no_run
//! use oarlock_client::{Client, key};
//!
//! # async fn example(client: Client) -> oarlock_client::Result<()> {
//! let history = client.history(key("/config/limit")).limit(10).await?;
//! for change in &history.changes {
//!     println!("{} {:?} {:?}", change.record.mod_revision, change.record.value, change.user);
//! }
//! # Ok(())
//! # }
//! ```

use crate::client::Client;
use crate::error::Result;
use crate::milliseconds::to_unix_ms;
use crate::rpc;
use crate::types::KeyRange;
use crate::watch::WatchEvent;
use futures::future::BoxFuture;
use oarlock_proto::v1;
use std::future::IntoFuture;
use std::time::{Duration, SystemTime};

/// Stored changes of some keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Revision of the state that the first page was read from.
    pub revision: u64,
    /// Revision at which history is compacted. Before it, only one change remains for each key that existed
    /// then: the one that wrote its value. 0: history is complete.
    pub compacted_revision: u64,
    /// The changes, oldest first.
    pub changes: Vec<WatchEvent>,
}

/// A stored change with its time.
#[derive(Clone, Debug, PartialEq)]
pub struct TimedChange {
    /// The change.
    pub change: WatchEvent,
    /// Time of the change by the leader's clock; `None` if it was made before all members had release 0.3.
    pub time: Option<SystemTime>,
}

/// A page of stored changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryPage {
    /// Revision at which history is compacted, as in [`History`].
    pub compacted_revision: u64,
    /// The changes, ordered by key, and for each key from new to old. May be empty although more pages follow.
    pub changes: Vec<TimedChange>,
}

/// Result of [`HistoryOf::revision_at`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionAt {
    /// The revision that was current; `None` if the time is before the oldest change whose time is stored.
    pub revision: Option<u64>,
    /// Revision and time of the first stored change after the time, of any key.
    pub next_change: Option<(u64, SystemTime)>,
}

/// Reader of a history, page by page.
pub struct HistoryPages {
    client: Client,
    /// The next request; `None` after the last page.
    request: Option<v1::HistoryRequest>,
}

impl HistoryPages {
    /// Reads the next page; `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<HistoryPage>> {
        let timed =
            |change: v1::WatchEvent| TimedChange { time: time(change.time_ms), change: change.into() };
        Ok(self.next_response().await?.map(|page| HistoryPage {
            compacted_revision: page.compacted_revision,
            changes: page.changes.into_iter().map(timed).collect(),
        }))
    }

    /// Skips the older changes of the key with which the last page ended.
    pub fn skip_rest_of_key(&mut self) {
        if let Some(after) = self.request.as_mut().and_then(|request| request.after.as_mut()) {
            after.revision = 0;
        }
    }

    async fn next_response(&mut self) -> Result<Option<v1::HistoryResponse>> {
        let Some(request) = &mut self.request else { return Ok(None) };
        let ask = |connection| {
            let mut request = request.clone();
            request.options.get_or_insert_default().timeout_ms = self.client.timeout_ms(&connection, true);
            rpc::kv::history(connection, request)
        };
        let mut page = self.client.call(true, ask).await?;
        request.after = page.next.take();
        if request.after.is_none() {
            self.request = None;
        }
        Ok(Some(page))
    }
}

/// Converts milliseconds since 1970, where 0 stands for an unknown time.
fn time(unix_ms: u64) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).filter(|_| unix_ms > 0)
}

/// A history request that is about to be sent.
#[must_use = "nothing happens until it is awaited"]
pub struct HistoryOf {
    client: Client,
    range: v1::KeyRange,
    limit: usize,
}

impl Client {
    /// Returns the stored changes of a key or a range: `client.history(prefix("/config/")).await`. Needs permission to
    /// read the range.
    pub fn history(&self, range: impl Into<KeyRange>) -> HistoryOf {
        HistoryOf { client: self.clone(), range: range.into().0, limit: 0 }
    }
}

impl HistoryOf {
    /// Returns only the newest changes, at most this many; 0 for all.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Reads the changes with their times, page by page: for histories that do not fit into memory. A limit, if set,
    /// applies to each page.
    pub fn pages(self) -> HistoryPages {
        let Self { client, range, limit } = self;
        let request = v1::HistoryRequest { range: Some(range), limit: limit as u64, ..Default::default() };
        HistoryPages { client, request: Some(request) }
    }

    /// Finds the revision that was current at a time, by the leader's clock. [`Range::at`](crate::kv::Range::at) reads
    /// the keys as they were then.
    pub async fn revision_at(self, at: SystemTime) -> Result<RevisionAt> {
        let at_time_ms = to_unix_ms(at).max(1);
        // A member of release 0.2 ignores the time and sends changes; the limit keeps its response small.
        let request =
            v1::HistoryRequest { range: Some(self.range), at_time_ms, limit: 1, ..Default::default() };
        let page = HistoryPages { client: self.client, request: Some(request) }.next_response().await?;
        let found = page.and_then(|page| page.revision_at).unwrap_or_default();
        Ok(RevisionAt {
            revision: (found.revision > 0).then_some(found.revision),
            next_change: time(found.next_time_ms).map(|time| (found.next_revision, time)),
        })
    }

    async fn read(self) -> Result<History> {
        let (mut history, mut newest) =
            (History::default(), Newest { limit: self.limit, changes: Vec::new() });
        let mut pages = self.pages();
        while let Some(page) = pages.next_response().await? {
            if history.revision == 0 {
                history.revision = page.header.unwrap_or_default().revision;
            }
            history.compacted_revision = page.compacted_revision;
            if !newest.take(page.changes) {
                // The remaining changes of this key are older than all changes that are kept.
                pages.skip_rest_of_key();
            }
        }
        history.changes = newest.finish();
        Ok(history)
    }
}

impl IntoFuture for HistoryOf {
    type Output = Result<History>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.read())
    }
}

/// Collects the newest changes. They arrive ordered by key, and for each key from new to old.
struct Newest {
    limit: usize,
    changes: Vec<WatchEvent>,
}

impl Newest {
    /// Adds a page. Returns whether changes older than the last one of the page may still be among the newest.
    fn take(&mut self, page: Vec<v1::WatchEvent>) -> bool {
        let last = page.last().and_then(|change| change.record.as_ref()).map(|record| record.mod_revision);
        self.changes.extend(page.into_iter().map(WatchEvent::from));
        if self.limit == 0 || self.changes.len() < self.limit {
            return true;
        }
        self.changes.sort_by_key(|change| std::cmp::Reverse(change.record.mod_revision));
        self.changes.truncate(self.limit);
        let oldest = self.changes.last().map_or(0, |change| change.record.mod_revision);
        last.is_none_or(|last| last > oldest)
    }

    fn finish(mut self) -> Vec<WatchEvent> {
        self.changes.sort_by_key(|change| change.record.mod_revision);
        self.changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(revisions: &[u64]) -> Vec<v1::WatchEvent> {
        let change = |revision: &u64| {
            let record = v1::KeyValue { mod_revision: *revision, ..v1::KeyValue::default() };
            v1::WatchEvent { record: Some(record), ..v1::WatchEvent::default() }
        };
        revisions.iter().map(change).collect()
    }

    #[test]
    fn the_newest_are_kept_and_older_ones_of_a_key_are_not_asked_for() {
        let mut newest = Newest { limit: 3, changes: Vec::new() };
        assert!(newest.take(page(&[9, 4])), "there is room");
        assert!(!newest.take(page(&[8, 2])), "2 is not among the newest three, and nothing before it");
        assert!(newest.take(Vec::new()), "a page may be empty");
        assert!(!newest.take(page(&[7, 6])));
        let revisions: Vec<u64> = newest.finish().iter().map(|change| change.record.mod_revision).collect();
        assert_eq!(revisions, [7, 8, 9]);
        let mut all = Newest { limit: 0, changes: Vec::new() };
        assert!(all.take(page(&[9, 4])) && all.take(page(&[5])));
        assert_eq!(all.finish().len(), 3);
    }
}
