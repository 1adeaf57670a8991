//! Keys and events of a file or a server, in a form that can be compared.

use crate::commands::etcd::change_of_row;
use crate::commands::etcd::connection::{ApiCluster, CallResult};
use crate::commands::etcd::users::ZERO_BYTE;
use crate::commands::etcd::watch::{ApiWatch, WatchNews, change_of_event, record_of};
use bytes::Bytes;
use oarlock_etcd_files::{EtcdDatabase, EtcdFileError, EtcdRows};
use oarlock_proto::etcd::etcdserverpb::RangeRequest;
use oarlock_state::digest::digest_of;
use oarlock_types::command::{KeyValue, shown};
use oarlock_types::etcd_move::EtcdChange;
use oarlock_types::{Revision, SessionId};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;
use tokio::time::timeout;

/// Silence after which a watch is asked for its progress.
const SILENCE: Duration = Duration::from_secs(1);

/// A record without its key, and with a checksum for its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ComparedEtcdRecord {
    create_revision: Revision,
    pub(super) mod_revision: Revision,
    version: u64,
    pub(super) lease: SessionId,
    pub(super) value_bytes: usize,
    value_checksum: u128,
}

/// Records by their keys.
pub(super) type ComparedRecords = BTreeMap<Bytes, ComparedEtcdRecord>;

impl ComparedEtcdRecord {
    fn of(record: &KeyValue) -> Self {
        Self {
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            version: record.version,
            lease: record.owner,
            value_bytes: record.value.len(),
            value_checksum: digest_of(b"", &record.value),
        }
    }

    /// Describes how `found` differs from this record. Values are not shown, because they may be secret.
    pub(super) fn differences(&self, found: &Self) -> String {
        let numbers = [
            ("create revision", self.create_revision.get(), found.create_revision.get()),
            ("mod revision", self.mod_revision.get(), found.mod_revision.get()),
            ("version", self.version, found.version),
            ("lease", self.lease.get(), found.lease.get()),
        ];
        let differing = numbers.iter().filter(|(_, expected, found)| expected != found);
        let mut parts = Vec::from_iter(
            differing.map(|(name, expected, found)| format!("{name} {found} instead of {expected}")),
        );
        if self.value_checksum != found.value_checksum {
            parts.push("another value".into());
        }
        parts.join(", ")
    }
}

/// An event with the record before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ComparedEvent {
    pub(super) revision: Revision,
    pub(super) key: Bytes,
    /// The new record; `None` for a deletion.
    pub(super) record: Option<ComparedEtcdRecord>,
    pub(super) previous: Option<ComparedEtcdRecord>,
}

impl ComparedEvent {
    fn of(change: &EtcdChange) -> Self {
        let record =
            if let EtcdChange::Put(record) = change { Some(ComparedEtcdRecord::of(record)) } else { None };
        // A slice would keep the value in memory.
        Self {
            revision: change.revision(),
            key: Bytes::copy_from_slice(change.key()),
            record,
            previous: None,
        }
    }
}

impl fmt::Display for ComparedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.record.is_some() { "put" } else { "deletion" };
        write!(f, "the {kind} of {} at revision {}", shown(&self.key), self.revision)
    }
}

/// Reads up to `limit` records from the key `from` up to `end`. Returns true if there are more.
pub(super) async fn read_page(
    server: &ApiCluster,
    at: Revision,
    from: &Bytes,
    end: Option<Bytes>,
    limit: usize,
) -> CallResult<(ComparedRecords, bool)> {
    let revision = at.get().cast_signed();
    let range_end = end.unwrap_or(ZERO_BYTE);
    let request =
        RangeRequest { key: from.clone(), range_end, limit: limit as i64, revision, ..Default::default() };
    let page = server.call(request).await?;
    let records = page
        .kvs
        .into_iter()
        .map(record_of)
        .map(|record| (record.key.clone(), ComparedEtcdRecord::of(&record)));
    Ok((records.collect(), page.more))
}

/// Replays a file up to a revision. It shares no code with the import, except for the reader.
pub(super) struct FileReplay<'a> {
    rows: EtcdRows<'a>,
    last: Revision,
    /// The records after the events so far.
    pub(super) records: ComparedRecords,
}

impl<'a> FileReplay<'a> {
    pub(super) fn new(database: &'a EtcdDatabase, last: Revision) -> Self {
        Self { rows: database.rows(), last, records: BTreeMap::new() }
    }

    /// Returns the next event above the revision `after`.
    pub(super) fn next(&mut self, after: Revision) -> Result<Option<ComparedEvent>, EtcdFileError> {
        for row in &mut self.rows {
            let mut event = ComparedEvent::of(&change_of_row(row?));
            if event.revision > self.last {
                break;
            }
            event.previous = match event.record {
                Some(record) => self.records.insert(event.key.clone(), record),
                None => self.records.remove(&event.key),
            };
            if event.revision > after {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }
}

/// The events of a server between two revisions.
pub(super) struct ServerEvents {
    watch: ApiWatch,
    last: Revision,
    received: VecDeque<ComparedEvent>,
    is_complete: bool,
}

impl ServerEvents {
    pub(super) async fn open(server: &ApiCluster, after: Revision, last: Revision) -> CallResult<Self> {
        let watch = ApiWatch::of_all_keys(server, after.next(), true).await?;
        Ok(Self { watch, last, received: VecDeque::new(), is_complete: after >= last })
    }

    /// Returns the next event. The last revision may have none, so a report of progress counts as the end, too. If that
    /// report was early, a later call has the event.
    pub(super) async fn next(&mut self) -> CallResult<Option<ComparedEvent>> {
        while self.received.is_empty() && !self.is_complete {
            let Ok(news) = timeout(SILENCE, self.watch.next()).await else {
                self.watch.request_progress();
                continue;
            };
            let events = match news? {
                WatchNews::Events(events) => events,
                WatchNews::Progress(revision) if revision >= self.last => break,
                WatchNews::Progress(_) => continue,
            };

            for mut event in events {
                let previous = event.prev_kv.take().map(|record| ComparedEtcdRecord::of(&record_of(record)));
                let event = ComparedEvent { previous, ..ComparedEvent::of(&change_of_event(event)) };
                self.is_complete = event.revision >= self.last;
                if event.revision <= self.last {
                    self.received.push_back(event);
                }
            }
        }
        Ok(self.received.pop_front())
    }
}
