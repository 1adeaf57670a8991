//! Converts what the member sends on a watch stream to etcd's responses.

use super::super::convert::event;
use super::super::door::{EtcdDoor, to_i64};
use super::super::{errors, message_bytes};
use super::fragment;
use super::registry::{NO_WATCH, NamedWatch, STREAM_PROGRESS, WatchEntry, WatchRegistry};
use crate::ask::outbox::{OpenRequestKind, Outbox, OutboxItem};
use futures::Stream;
use oarlock_base::net::remote;
use oarlock_node::core::request::{self, Refusal, WatchFrame};
use oarlock_node::shell::handle::Conn;
use oarlock_proto::etcd::etcdserverpb::WatchResponse;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::KeyValue;
use oarlock_types::{Event, Rejection, Revision};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::AbortHandle;
use tonic::Status;

/// Approximate number of bytes taken from the outbox at a time.
const BATCH_BYTES: usize = 64 * 1024;

/// Responses of a watch stream, as the transport takes them. Dropping it ends the stream's reader and watches.
pub struct EtcdWatchResponses {
    door: Arc<EtcdDoor>,
    outbox: Arc<Outbox<Status>>,
    conn: Arc<Conn>,
    registry: Arc<WatchRegistry>,
    /// Items taken from the outbox and not converted yet.
    items: VecDeque<OutboxItem<Status>>,
    /// Converted responses that the transport has not taken yet.
    ready: VecDeque<WatchResponse>,
    /// Latest revision in the responses of this stream, so that later responses do not go back.
    latest_revision: Revision,
    /// Credit to give back for the watch frames that were taken last.
    credit_due: usize,
    reader: AbortHandle,
}

impl EtcdWatchResponses {
    /// Creates the responses for what `outbox` collects.
    pub fn new(
        door: Arc<EtcdDoor>,
        outbox: Arc<Outbox<Status>>,
        conn: Arc<Conn>,
        registry: Arc<WatchRegistry>,
        reader: AbortHandle,
    ) -> Self {
        let (items, ready) = (VecDeque::new(), VecDeque::new());
        Self {
            door,
            outbox,
            conn,
            registry,
            items,
            ready,
            latest_revision: Revision(0),
            credit_due: 0,
            reader,
        }
    }

    /// Converts one item to responses in `ready`.
    ///
    /// # Errors
    /// The stream ends with this error.
    fn take(&mut self, item: OutboxItem<Status>) -> Result<(), Status> {
        match item {
            // The token with which the stream was opened is no longer valid, but the user may still have the
            // permission. After this error, clients open the stream again with a new token and miss nothing. If the
            // watch were cancelled, they would give it up.
            OutboxItem::Watch {
                frame: WatchFrame::Cancelled(Refusal::Rejected(Rejection::Auth(AuthRejection::Stale))),
                ..
            } if remote::report_unknown_user().is_none() => {
                return Err(Status::unavailable("etcdserver: the token has ended; log in again"));
            }
            // The watch has met a damaged table. Clients resume it after the repair, or at another member.
            OutboxItem::Watch { frame: WatchFrame::Cancelled(refusal), .. }
                if refusal == Refusal::damaged_table() =>
            {
                return Err(Status::unavailable(refusal.to_string()));
            }
            OutboxItem::Watch { tag, frame } => self.frame(tag, frame),
            OutboxItem::Reply { tag, result } => self.reply(tag, result)?,
            OutboxItem::Door(reason) => return Err(reason),
        }
        Ok(())
    }

    fn frame(&mut self, tag: u64, frame: WatchFrame) {
        match frame {
            WatchFrame::Created { next: _, current } => {
                self.outbox.answered(OpenRequestKind::Counted);
                if let Some(NamedWatch { id, .. }) = self.registry.created(tag) {
                    self.say(current, WatchResponse { watch_id: id, created: true, ..Default::default() });
                }
            }
            WatchFrame::Events { events, previous, through } => self.events(tag, events, previous, through),
            WatchFrame::Progress { through } if tag == STREAM_PROGRESS => {
                self.say(through, WatchResponse { watch_id: NO_WATCH, ..Default::default() });
            }
            WatchFrame::Progress { through } => {
                if let Some(NamedWatch { id, .. }) = self.registry.find(tag) {
                    self.say(through, WatchResponse { watch_id: id, ..Default::default() });
                }
            }
            WatchFrame::Cancelled(refusal) => self.cancelled(tag, &refusal),
            WatchFrame::Resync { .. } | WatchFrame::Znode(_) => {
                debug_assert!(false, "no watch of this door asks for it")
            }
        }
    }

    fn events(&mut self, tag: u64, events: Vec<Event>, previous: Vec<Option<KeyValue>>, through: Revision) {
        let Some(NamedWatch { id, fragment, .. }) = self.registry.find(tag) else { return };
        // Empty unless the watch asked for previous records.
        let previous = previous.into_iter().chain(std::iter::repeat(None));
        let events = events.into_iter().zip(previous).map(|(one, before)| event(one, before)).collect();
        let response = WatchResponse { watch_id: id, events, ..Default::default() };
        let response = self.headed(through, response);
        if fragment {
            self.ready.extend(fragment::split(response, message_bytes(&self.door)));
        } else {
            self.ready.push_back(response);
        }
    }

    /// Handles a watch that the member has ended or refused.
    fn cancelled(&mut self, tag: u64, refusal: &Refusal) {
        match self.registry.end(tag) {
            Some(WatchEntry::Watch(NamedWatch { id, created: true, .. })) => {
                let over = WatchResponse { watch_id: id, canceled: true, ..Default::default() };
                match refusal {
                    // Clients recognize this error by the compacted revision alone. As in etcd, the header has no
                    // revision.
                    Refusal::Rejected(Rejection::Compacted { oldest, .. }) => {
                        let compact_revision = to_i64(oldest.get());
                        self.say(Revision(0), WatchResponse { compact_revision, ..over });
                    }
                    other => self.say_now(WatchResponse { cancel_reason: reason(other), ..over }),
                }
            }
            Some(WatchEntry::Watch(NamedWatch { created: false, .. }) | WatchEntry::Refused(_)) => {
                self.outbox.answered(OpenRequestKind::Counted);
                self.refused(reason(refusal));
            }
            None => {}
        }
    }

    /// Handles the reply to a cancellation, or to a watch that the member did not accept.
    fn reply(&mut self, tag: u64, result: request::RequestResult) -> Result<(), Status> {
        if tag == STREAM_PROGRESS {
            return Ok(());
        }
        match (self.registry.end(tag), result) {
            (Some(WatchEntry::Refused(reason)), _) => self.refused(reason),
            (Some(WatchEntry::Watch(NamedWatch { id, .. })), Ok(_)) => {
                self.say_now(WatchResponse { watch_id: id, canceled: true, ..Default::default() });
            }
            (
                Some(WatchEntry::Watch(NamedWatch { created: false, .. })),
                Err(refusal @ Refusal::Rejected(_)),
            ) => {
                self.refused(reason(&refusal));
            }
            (Some(WatchEntry::Watch(_)), Err(refusal)) => return Err(errors::refusal_to_status(&refusal)),
            // The watch had ended before its cancellation came.
            (None, _) => {}
        }
        Ok(())
    }

    /// Reports a watch that cannot be created: as created and cancelled in one response, without an id.
    fn refused(&mut self, cancel_reason: String) {
        let response = WatchResponse {
            watch_id: NO_WATCH,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        };
        self.say_now(response);
    }

    fn say(&mut self, revision: Revision, response: WatchResponse) {
        let response = self.headed(revision, response);
        self.ready.push_back(response);
    }

    /// Adds a response that belongs to no particular revision.
    fn say_now(&mut self, response: WatchResponse) {
        let revision = self.latest_revision.max(self.door.handle().revision_now());
        self.say(revision, response);
    }

    fn headed(&mut self, revision: Revision, response: WatchResponse) -> WatchResponse {
        self.latest_revision = self.latest_revision.max(revision);
        WatchResponse { header: Some(self.door.header(revision)), ..response }
    }
}

/// Returns the reason for a cancellation. If authentication refuses, etcd's text includes the gRPC code, and clients in
/// Go compare the whole text.
fn reason(refusal: &Refusal) -> String {
    let status = errors::refusal_to_status(refusal);
    match refusal {
        Refusal::Rejected(Rejection::Auth(_) | Rejection::Denied(_)) => {
            format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
        }
        _ => status.message().to_owned(),
    }
}

impl Stream for EtcdWatchResponses {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Poll::Ready(Some(Ok(response)));
            }
            if let Some(item) = self.items.pop_front() {
                if let Err(status) = self.take(item) {
                    return Poll::Ready(Some(Err(status)));
                }
                continue;
            }
            // The transport asks for more, so it is done with what it took last.
            self.items = VecDeque::new();
            let owed = std::mem::take(&mut self.credit_due);
            self.conn.credit(owed);
            let Some(batch) = std::task::ready!(self.outbox.poll_take(context, BATCH_BYTES)) else {
                return Poll::Ready(None);
            };
            self.credit_due = batch.watch_bytes;
            self.items = batch.items.into();
        }
    }
}

impl Drop for EtcdWatchResponses {
    fn drop(&mut self) {
        self.reader.abort();
    }
}
