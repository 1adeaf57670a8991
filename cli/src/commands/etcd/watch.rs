//! Watches of etcd's API: a single stream, and a feed of all changes that outlasts streams.

use super::connection::{ApiCluster, CallResult};
use super::queries::revision_of;
use super::users::ZERO_BYTE;
use bytes::Bytes;
use futures::channel::mpsc;
use futures::{FutureExt, StreamExt};
use oarlock_proto::etcd::etcdserverpb::watch_request::RequestUnion;
use oarlock_proto::etcd::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use oarlock_proto::etcd::mvccpb::{self, Event, event::EventType};
use oarlock_proto::methods::decode;
use oarlock_types::command::KeyValue;
use oarlock_types::etcd_move::EtcdChange;
use oarlock_types::{Revision, SessionId};
use prost::Message;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tonic::{Status, Streaming};

/// Bytes of keys and values from which the feed joins no further responses.
const JOINED_BYTES: usize = 1 << 20;
/// Number of revisions that etcd sends to a watch that is behind. For each such batch it reads all later revisions, too,
/// and blocks writes meanwhile.
pub(super) const BATCH_REVISIONS: u64 = 1_000;
/// Lag from which the feed takes single batches, with pauses between them.
const FAR_BEHIND_REVISIONS: u64 = 5 * BATCH_REVISIONS;
/// Time for which etcd may let a new watch wait, before it reads its batch.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The pause after a batch is this many times as long as etcd has read for it.
const BATCH_PAUSE_FACTOR: u32 = 3;

/// A message of a watch.
pub(super) enum WatchNews {
    /// The events of whole revisions.
    Events(Vec<Event>),
    /// The member has reached this revision. Some versions of etcd say so before they have sent its events.
    Progress(Revision),
}

impl WatchNews {
    /// Returns true if it reports a change after `revision`.
    pub(super) fn has_change_after(&self, revision: Revision) -> bool {
        match self {
            Self::Events(events) => {
                events.iter().any(|event| revision_of(revision_of_event(event)) > revision)
            }
            Self::Progress(_) => false,
        }
    }
}

/// A watch through etcd's API, on a stream of its own.
pub(super) struct ApiWatch {
    cluster: ApiCluster,
    requests: mpsc::UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
    /// Events of a revision that may continue in the next fragment.
    unfinished: Vec<Event>,
}

impl ApiWatch {
    /// Watches all keys from a revision on.
    pub(super) async fn of_all_keys(cluster: &ApiCluster, from: Revision, prev_kv: bool) -> CallResult<Self> {
        // A read renews an expired login, and finds a member that works.
        cluster.header().await?;
        Self::open(cluster, WatchCreateRequest { prev_kv, ..all_keys_from(from) }, true).await
    }

    /// Opens a stream that lasts as long as the member serves any.
    pub(super) async fn idle(member: &ApiCluster) -> CallResult<Self> {
        Self::open(member, WatchCreateRequest { key: ZERO_BYTE, ..Default::default() }, false).await
    }

    async fn open(cluster: &ApiCluster, create: WatchCreateRequest, needs_leader: bool) -> CallResult<Self> {
        let (requests, sent) = mpsc::unbounded();
        send(&requests, RequestUnion::CreateRequest(create));
        let responses = cluster.open_stream("/etcdserverpb.Watch/Watch", sent.boxed(), needs_leader).await?;
        Ok(Self { cluster: cluster.clone(), requests, responses, unfinished: Vec::new() })
    }

    /// Adds a watch of all keys to an [`idle`](Self::idle) stream.
    pub(super) fn add_all_keys(&self, from: Revision) {
        send(&self.requests, RequestUnion::CreateRequest(all_keys_from(from)));
    }

    pub(super) fn request_progress(&self) {
        send(&self.requests, RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    /// Waits for the next message. Dropping the future loses none.
    pub(super) async fn next(&mut self) -> CallResult<WatchNews> {
        loop {
            let response = self.receive().await.map_err(|status| self.cluster.failure(&status))?;
            if response.events.is_empty() && self.unfinished.is_empty() && !response.created {
                return Ok(WatchNews::Progress(revision_of(response.header.unwrap_or_default().revision)));
            }
            let Some(last) = response.events.last().map(revision_of_event) else { continue };

            self.unfinished.extend(response.events);
            let whole = self
                .unfinished
                .partition_point(|event| !response.fragment || revision_of_event(event) < last);
            if whole > 0 {
                return Ok(WatchNews::Events(self.unfinished.drain(..whole).collect()));
            }
        }
    }

    async fn receive(&mut self) -> Result<WatchResponse, Status> {
        let message =
            self.responses.message().await?.ok_or_else(|| Status::unavailable("the watch has ended"))?;
        let response: WatchResponse = decode(message)?;
        if response.compact_revision > 0 {
            return Err(Status::out_of_range(format!(
                "the history is compacted up to revision {}",
                response.compact_revision
            )));
        }
        if response.canceled {
            return Err(Status::unavailable(format!("the watch was cancelled: {}", response.cancel_reason)));
        }
        Ok(response)
    }
}

fn all_keys_from(from: Revision) -> WatchCreateRequest {
    WatchCreateRequest {
        key: ZERO_BYTE,
        range_end: ZERO_BYTE,
        start_revision: from.get().cast_signed(),
        fragment: true,
        ..Default::default()
    }
}

fn send(requests: &mpsc::UnboundedSender<Bytes>, request: RequestUnion) {
    // If the stream has ended, its responses say why.
    let _ = requests.unbounded_send(WatchRequest { request_union: Some(request) }.encode_to_vec().into());
}

fn revision_of_event(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |record| record.mod_revision)
}

/// Converts a record of etcd's API.
pub(super) fn record_of(record: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: record.key,
        value: record.value,
        create_revision: revision_of(record.create_revision),
        mod_revision: revision_of(record.mod_revision),
        version: record.version.cast_unsigned(),
        owner: SessionId(record.lease.cast_unsigned()),
    }
}

/// Converts an event of etcd's API.
pub(super) fn change_of_event(event: Event) -> EtcdChange {
    let kind = event.r#type();
    let record = record_of(event.kv.unwrap_or_default());
    match kind {
        EventType::Put => EtcdChange::Put(record),
        EventType::Delete => EtcdChange::Delete { key: record.key, revision: record.mod_revision },
    }
}

/// A reader of all changes after a revision, in whole revisions. After an error, it resumes on a new stream.
pub(super) struct ChangeFeed {
    cluster: ApiCluster,
    /// Revision of the last change that was returned.
    last: Revision,
    watch: Option<ApiWatch>,
    /// Set while the watch is far behind.
    batch: Option<SingleBatch>,
    /// Earliest time for the next watch.
    paused_until: Instant,
}

/// The one batch that a watch far behind may deliver.
struct SingleBatch {
    last: Revision,
    asked: Instant,
    /// Time until the first changes arrived.
    waited: Option<Duration>,
}

impl ChangeFeed {
    pub(super) fn after(cluster: &ApiCluster, last: Revision) -> Self {
        Self { cluster: cluster.clone(), last, watch: None, batch: None, paused_until: Instant::now() }
    }

    /// Returns the revision of the last change that was read.
    pub(super) fn last(&self) -> Revision {
        self.last
    }

    async fn open_watch(&mut self) -> CallResult<ApiWatch> {
        sleep_until(self.paused_until).await;
        let lag = self.cluster.revision().await?.get().saturating_sub(self.last.get());
        self.batch = (lag > FAR_BEHIND_REVISIONS).then(|| SingleBatch {
            last: Revision(self.last.get() + BATCH_REVISIONS - 1),
            asked: Instant::now(),
            waited: None,
        });

        // etcd may drop the deletions of its compacted revision without an error. So the watch begins at a revision that
        // is not needed any more.
        ApiWatch::of_all_keys(&self.cluster, self.last, false).await
    }

    /// Waits for changes, and returns them with those that have arrived meanwhile.
    pub(super) async fn next(&mut self) -> CallResult<Vec<EtcdChange>> {
        let mut watch = match self.watch.take() {
            Some(watch) => watch,
            None => self.open_watch().await?,
        };

        let mut changes = Vec::new();
        let mut bytes = 0;
        while bytes < JOINED_BYTES {
            let news =
                if changes.is_empty() { Some(watch.next().await) } else { watch.next().now_or_never() };
            let Some(news) = news else { break };
            let WatchNews::Events(events) = news? else { continue };
            for change in
                events.into_iter().map(change_of_event).filter(|change| change.revision() > self.last)
            {
                bytes += change.content_bytes();
                changes.push(change);
            }
        }

        self.last = changes.last().map_or(self.last, EtcdChange::revision);

        if let Some(batch) = &mut self.batch {
            let waited = *batch.waited.get_or_insert(batch.asked.elapsed());
            if self.last >= batch.last {
                // Dropping the watch ends etcd's reads. Callers take a silence of the whole timeout for a failure.
                let pause = waited.saturating_sub(BATCH_DELAY) * BATCH_PAUSE_FACTOR;
                self.paused_until = Instant::now() + pause.min(self.cluster.timeout / 2);
                return Ok(changes);
            }
        }
        self.watch = Some(watch);
        Ok(changes)
    }
}
