//! History that a session has seen. After a failover, it decides whether the session may go on.

use crate::site::{REWOUND, timeline_of};
use oarlock_proto::v1::{self, server_item::Item, watch_frame::Kind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// History that a session has seen.
pub(super) struct SeenHistory {
    /// Highest revision in a response or an event.
    revision: u64,
    /// Highest sequence number of a write that was executed.
    sequence: u64,
    cluster_id: u64,
    /// The cluster's id before its first failover; 0 until a member has told it.
    origin: u64,
    /// True if every failover ends the session.
    ends_at_failover: Arc<AtomicBool>,
    /// Number of failovers that the session has outlived.
    pub(super) failovers: Arc<AtomicU64>,
}

impl SeenHistory {
    /// Begins with the response that has opened the session.
    pub(super) fn new(opened: &v1::Header, ends_at_failover: Arc<AtomicBool>) -> Self {
        Self {
            revision: opened.revision,
            sequence: 0,
            cluster_id: opened.cluster_id,
            origin: 0,
            ends_at_failover,
            failovers: Arc::default(),
        }
    }

    /// Returns the latest timeline that the session has seen.
    pub(super) fn timeline(&self) -> u64 {
        timeline_of(self.revision)
    }

    /// Returns whether no failover lies between a response and the session's latest stream.
    pub(super) fn is_same_timeline(&self, header: &v1::Header) -> bool {
        header.cluster_id == self.cluster_id && timeline_of(header.revision) == self.timeline()
    }

    /// Creates the message that attaches the session to a stream.
    pub(super) fn hello(&self, session: u64, secret: bytes::Bytes) -> v1::Hello {
        v1::Hello { attach: session, secret, open: None, seen_revision: self.revision, origin: self.origin }
    }

    /// Records a new stream. Returns the cause if the session may not go on there.
    pub(super) fn attach(&mut self, welcome: &v1::Welcome) -> Result<(), String> {
        let header = welcome.header.unwrap_or_default();
        if std::mem::replace(&mut self.cluster_id, header.cluster_id) != header.cluster_id {
            // Members compare revisions, but a write that changes no key has no revision of its own.
            if welcome.last_sequence < self.sequence {
                return Err(format!("{REWOUND}: a failover has lost its write number {}", self.sequence));
            }
            if self.ends_at_failover.load(Ordering::SeqCst) {
                return Err("another site has taken over, and the session was to end with that".to_owned());
            }
            self.failovers.fetch_add(1, Ordering::SeqCst);
        }
        self.origin = welcome.origin;
        // The program has not seen this revision, so only its timeline counts.
        if timeline_of(header.revision) > timeline_of(self.revision) {
            self.revision = crate::site::first_revision_of(timeline_of(header.revision));
        }
        Ok(())
    }

    /// Records a response or a watch frame, and returns its revision. `is_write` says that the item's id is a sequence
    /// number.
    pub(super) fn note(&mut self, item: &v1::ServerItem, is_write: bool) -> u64 {
        let header = match &item.item {
            Some(Item::Range(response)) => response.header,
            Some(Item::Put(response)) => response.header,
            Some(Item::Delete(response)) => response.header,
            Some(Item::Txn(response)) => response.header,
            Some(Item::CheckToken(response)) => response.header,
            Some(Item::GetOutcome(response)) => response.header,
            Some(Item::Object(response)) => response.header,
            Some(Item::ObjectAnswer(response)) => response.header,
            Some(Item::Pool(response)) => response.header,
            Some(Item::PoolAnswer(response)) => response.header,
            Some(Item::Watch(v1::WatchFrame { kind: Some(Kind::Events(events)), .. })) => {
                Some(v1::Header { revision: events.through_revision, ..Default::default() })
            }
            Some(Item::Watch(_) | Item::Done(_) | Item::Error(_)) | None => None,
        };
        let Some(header) = header else { return 0 };
        if is_write {
            self.sequence = self.sequence.max(item.id);
        }
        self.revision = self.revision.max(header.revision);
        header.revision
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::first_revision_of;

    fn header(cluster_id: u64, revision: u64) -> v1::Header {
        v1::Header { cluster_id, revision, ..Default::default() }
    }

    fn after_third_write(ends_at_failover: bool) -> SeenHistory {
        let mut seen = SeenHistory::new(&header(1, 5), Arc::new(ends_at_failover.into()));
        let response = v1::TxnResponse { header: Some(header(0, 8)), result: None };
        seen.note(&v1::ServerItem { id: 3, item: Some(Item::Txn(response)) }, true);
        seen
    }

    fn welcome(cluster_id: u64, revision: u64, last_sequence: u64) -> v1::Welcome {
        v1::Welcome { header: Some(header(cluster_id, revision)), last_sequence, ..Default::default() }
    }

    #[test]
    fn a_session_names_what_its_program_has_seen_and_its_latest_timeline() {
        let (mut seen, later) = (after_third_write(false), first_revision_of(1));
        assert_eq!(seen.attach(&welcome(1, 20, 3)), Ok(()));
        assert_eq!(seen.hello(7, bytes::Bytes::new()).seen_revision, 8);
        assert_eq!(seen.attach(&welcome(2, later + 4, 3)), Ok(()));
        assert_eq!(seen.hello(7, bytes::Bytes::new()).seen_revision, later);
    }

    #[test]
    fn a_session_is_rewound_if_the_new_timeline_lacks_one_of_its_writes() {
        let cause = after_third_write(false).attach(&welcome(2, first_revision_of(1), 2));
        assert!(cause.is_err_and(|cause| cause.starts_with(REWOUND)));
    }

    #[test]
    fn a_session_can_end_with_every_failover_but_not_with_a_switchover() {
        let mut seen = after_third_write(true);
        assert_eq!(seen.attach(&welcome(1, 20, 3)), Ok(()));
        assert!(seen.attach(&welcome(2, first_revision_of(1), 3)).is_err());
    }
}
