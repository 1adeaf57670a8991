//! Sending half of a session stream. Everything that is ready goes out in one frame.

use super::convert::{outcome, watch as convert};
use super::door::NativeDoor;
use super::errors;
use super::tags::{self, ReplyKind};
use super::watch_ids::WatchIds;
use super::{locks, pools, subjects};
use crate::ask::outbox::{self, OpenRequestKind, Outbox, OutboxItem};
use futures::Stream;
use oarlock_node::core::request::{self, MemberReply, Refusal, WatchFrame};
use oarlock_node::shell::handle::Conn;
use oarlock_proto::v1::{self, server_item::Item as Body};
use oarlock_types::Rejection;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::AbortHandle;
use tonic::Status;

/// Approximate size of a frame in bytes. A frame is built when the socket has room; a larger one would only
/// delay what follows.
const FRAME_BYTES: usize = 64 * 1024;

/// Messages on a session stream that this module creates without the node.
pub enum SessionMessage {
    /// First message of a stream.
    Welcome(v1::Welcome),
    /// A response or watch frame that did not need the node.
    Item(v1::ServerItem),
    /// Last message of a stream, with the reason for its end.
    Goodbye(v1::Error),
}

impl outbox::DoorMessage for SessionMessage {
    fn request_kind(tag: u64) -> OpenRequestKind {
        tags::open(tag)
    }
}

/// Creates the response to an operation that is refused without asking the node.
pub fn refused(id: u64, error: v1::Error) -> SessionMessage {
    SessionMessage::Item(v1::ServerItem { id, item: Some(Body::Error(error)) })
}

/// The frames of a stream, for the transport. Dropping them ends the task that reads the stream.
pub struct SessionFrames {
    door: Arc<NativeDoor>,
    outbox: Arc<Outbox<SessionMessage>>,
    conn: Arc<Conn>,
    watches: Arc<WatchIds>,
    /// Credit to return for the watch frames that were taken last.
    owed: usize,
    reader: AbortHandle,
}

impl SessionFrames {
    /// Creates the frames from the messages in `outbox`.
    pub fn new(
        door: Arc<NativeDoor>,
        outbox: Arc<Outbox<SessionMessage>>,
        conn: Arc<Conn>,
        watches: Arc<WatchIds>,
        reader: AbortHandle,
    ) -> Self {
        Self { door, outbox, conn, watches, owed: 0, reader }
    }

    fn frame(&self, items: Vec<OutboxItem<SessionMessage>>) -> v1::ServerFrame {
        let mut frame = v1::ServerFrame {
            items: Vec::with_capacity(items.len()),
            several_sites: self.door.has_several_sites(),
            ..v1::ServerFrame::default()
        };
        for item in items {
            match item {
                OutboxItem::Reply { tag, result } => self.reply(&mut frame, tag, result),
                OutboxItem::Watch { tag, frame: watch } => {
                    let item = watch_frame(&self.door, &self.watches, tag, watch);
                    frame.items.push(watch_item(item));
                }
                OutboxItem::Door(SessionMessage::Welcome(welcome)) => frame.welcome = Some(welcome),
                OutboxItem::Door(SessionMessage::Item(item)) => frame.items.push(item),
                OutboxItem::Door(SessionMessage::Goodbye(error)) => frame.goodbye = Some(error),
            }
        }
        frame
    }

    fn reply(&self, frame: &mut v1::ServerFrame, tag: u64, result: request::RequestResult) {
        match tags::parts(tag) {
            Some((ReplyKind::KeepAlive, id)) => merge(&mut frame.alive, alive(id, result)),
            Some((ReplyKind::Watch, id)) => {
                let over = watch_reply(&self.door, &self.watches, id, result);
                frame.items.extend(over.map(watch_item));
            }
            Some((kind, id)) => {
                let result = result.map_err(|refusal| self.door.error(&refusal));
                let body = result.and_then(|response| answer(kind, response)).unwrap_or_else(Body::Error);
                frame.items.push(v1::ServerItem { id, item: Some(body) });
            }
            None => debug_assert!(false, "every tag of this connection was made by `tags::tag`"),
        }
    }
}

impl Stream for SessionFrames {
    type Item = Result<v1::ServerFrame, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // The transport asks for more, so it has sent what it took last.
        let owed = std::mem::take(&mut self.owed);
        self.conn.credit(owed);
        let Some(batch) = std::task::ready!(self.outbox.poll_take(context, FRAME_BYTES)) else {
            return Poll::Ready(None);
        };
        self.owed = batch.watch_bytes;
        Poll::Ready(Some(Ok(self.frame(batch.items))))
    }
}

impl Drop for SessionFrames {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

fn answer(kind: ReplyKind, response: MemberReply) -> Result<Body, v1::Error> {
    Ok(match kind {
        ReplyKind::Point | ReplyKind::Span => Body::Range(outcome::range(response)?),
        ReplyKind::Put => Body::Put(outcome::put(response)?),
        ReplyKind::Delete => Body::Delete(outcome::delete(response)?),
        ReplyKind::Txn => Body::Txn(outcome::txn(response)?),
        ReplyKind::CheckToken => Body::CheckToken(outcome::check_token(response)?),
        ReplyKind::GetOutcome => Body::GetOutcome(outcome::get_outcome(response)?),
        ReplyKind::LockOp => Body::Object(locks::reply::written(response)?),
        ReplyKind::PoolOp => Body::Pool(pools::reply::written(response)?),
        ReplyKind::SubjectQuery => subjects::answered(response)?,
        ReplyKind::Close => Body::Done(outcome::done(response)?),
        ReplyKind::KeepAlive | ReplyKind::Watch => {
            return Err(errors::internal("keep-alives and watches are answered elsewhere"));
        }
    })
}

fn alive(keep_alive: u64, result: request::RequestResult) -> v1::Alive {
    let (valid_for_ms, lost) = match result {
        Ok(MemberReply::Alive { valid_for_ms }) => (valid_for_ms, false),
        Err(Refusal::Rejected(Rejection::SessionNotFound { .. })) => (0, true),
        Ok(_) | Err(_) => (0, false), // not confirmed; the client tries again
    };
    v1::Alive { keep_alive, valid_for_ms, lost }
}

/// Merges two keep-alive responses, because a frame has one: a lost session wins, then a confirmed keep-alive,
/// then the latest.
fn merge(slot: &mut Option<v1::Alive>, next: v1::Alive) {
    let rank = |alive: &v1::Alive| (alive.lost, alive.valid_for_ms > 0, alive.keep_alive);
    if slot.as_ref().is_none_or(|before| rank(&next) > rank(before)) {
        *slot = Some(next);
    }
}

fn watch_item(frame: v1::WatchFrame) -> v1::ServerItem {
    v1::ServerItem { id: 0, item: Some(Body::Watch(frame)) }
}

/// Converts a watch frame of the node.
pub fn watch_frame(door: &NativeDoor, watches: &WatchIds, tag: u64, frame: WatchFrame) -> v1::WatchFrame {
    let id = tags::parts(tag).map_or(0, |(_, id)| id);
    if matches!(frame, WatchFrame::Cancelled(_)) {
        watches.end(id);
    }
    convert::frame(id, frame, |refusal| door.error(&refusal))
}

/// Creates the last frame of a watch that was cancelled or could not start. Returns `None` if the reply does
/// not end the watch.
pub fn watch_reply(
    door: &NativeDoor,
    watches: &WatchIds,
    id: u64,
    result: request::RequestResult,
) -> Option<v1::WatchFrame> {
    let error = result.err().map(|refusal| door.error(&refusal));
    watches.answered(id, error.is_some()).then(|| convert::cancelled(id, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::SessionId;

    #[test]
    fn a_lost_session_is_told_apart_from_a_missing_quorum() {
        let lost = Refusal::Rejected(Rejection::SessionNotFound { session: SessionId(4) });
        assert_eq!(alive(1, Err(lost)), v1::Alive { keep_alive: 1, valid_for_ms: 0, lost: true });
        assert_eq!(
            alive(2, Err(Refusal::NoLeader)),
            v1::Alive { keep_alive: 2, valid_for_ms: 0, lost: false }
        );
        assert_eq!(alive(3, Ok(MemberReply::Alive { valid_for_ms: 5 })).valid_for_ms, 5);
    }

    #[test]
    fn of_several_keep_alives_in_a_frame_the_best_news_counts_and_a_loss_above_all() {
        let of = |keep_alive, valid_for_ms, lost| v1::Alive { keep_alive, valid_for_ms, lost };
        let mut slot = None;
        merge(&mut slot, of(1, 900, false));
        merge(&mut slot, of(2, 800, false));
        assert_eq!(slot, Some(of(2, 800, false)));
        merge(&mut slot, of(3, 0, false));
        assert_eq!(slot, Some(of(2, 800, false)));
        merge(&mut slot, of(4, 0, true));
        merge(&mut slot, of(5, 700, false));
        assert_eq!(slot, Some(of(4, 0, true)));
    }
}
