//! Queue of the messages to send on one stream: replies and watch frames of the member, and messages of the door
//! itself, in one order.
//!
//! The member's thread adds messages and never waits. The transport takes them when the socket has room. Admission
//! limits their number: a request is *open* from when it is read off the stream until the transport has taken its
//! reply, and the stream's reader waits while too many are open. The ledger limits their size: they are charged to the
//! client's account until they are encoded. Watch frames also need the connection's credit, which is given back as they
//! are taken.
//!
//! Behind a backlog, confirmed keep-alives go first, and large replies to reads take turns with all other messages. So
//! a client that reads much keeps its session, and gets its locks. A read never overtakes an event.

use futures::task::AtomicWaker;
use oarlock_base::ledger::{Charge, MemoryUse};
use oarlock_base::net::remote;
use oarlock_node::core::request::{self, MemberReply, WatchFrame};
use oarlock_node::shell::handle::{ReplySink, frame_bytes};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll};
use tokio::sync::Notify;

/// A message that a door itself sends on one kind of stream. The type also knows that stream's requests by their tags.
pub trait DoorMessage {
    /// Returns how the request with this tag counts until the transport has taken the member's reply.
    fn request_kind(tag: u64) -> OpenRequestKind;
}

/// Message type of streams on which only the member sends, and no request is admitted.
impl DoorMessage for Infallible {
    fn request_kind(_tag: u64) -> OpenRequestKind {
        OpenRequestKind::Uncounted
    }
}

/// Kind of a request, by which it counts among the open ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenRequestKind {
    /// Request that is not counted, because it is a watch's or the door answers it itself. It waits only while too many
    /// answers to such requests wait to be sent.
    Uncounted,
    /// Request that counts as one.
    Counted,
    /// Request that counts as one, and may exceed the limit by [`SPARE_KEEP_ALIVES`].
    KeepAlive,
}

/// Number of keep-alives that are admitted while other requests fill a stream's window.
pub const SPARE_KEEP_ALIVES: usize = 64;
/// Bytes of waiting messages from which on some overtake others.
const BACKLOG_BYTES: usize = 1 << 20;
/// Bytes of waiting messages from which on large reads wait in the member.
const FULL_BYTES: usize = 64 << 20;
/// Size from which on the reply to a read may be overtaken.
const LARGE_READ_BYTES: usize = 4 << 10;
/// Step in which the charge changes, so that few small replies touch the ledger. The stream's standing memory covers
/// the remainder.
const CHARGE_STEP_BYTES: usize = 8 << 10;
/// Number of messages for which an empty queue keeps memory.
const IDLE_CAPACITY: usize = 64;

/// Limits on what is open on a stream or waits to be sent. Above them, no more requests are read from the stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamLimits {
    /// Maximum number of open requests, and also of the waiting answers to requests that are not counted.
    pub open: usize,
}

/// A message to be sent. `T` is the type of the door's own messages on this kind of stream.
#[derive(Debug)]
pub enum OutboxItem<T> {
    /// A reply of the member.
    Reply {
        /// Tag of the request.
        tag: u64,
        /// The result of the request.
        result: request::RequestResult,
    },
    /// A watch frame of the member.
    Watch {
        /// Tag of the watch.
        tag: u64,
        /// The frame.
        frame: WatchFrame,
    },
    /// A message of the door itself.
    Door(T),
}

/// Messages that are sent together.
pub struct OutboxBatch<T> {
    /// The messages, in order.
    pub items: Vec<OutboxItem<T>>,
    /// Credit to give back for the watch frames among the messages.
    pub watch_bytes: usize,
}

/// The queue of messages for one stream.
pub struct Outbox<T> {
    bounds: StreamLimits,
    queue: Mutex<OutboxQueue<T>>,
    room: Notify,
    sender: AtomicWaker,
}

struct OutboxQueue<T> {
    items: VecDeque<(usize, OutboxItem<T>)>,
    /// Position of the first of `items` among all that were ever added at the back.
    front: i64,
    /// Large replies to reads, each with the value of `front` at which all earlier items are taken.
    large_reads: VecDeque<(i64, (usize, OutboxItem<T>))>,
    /// True if the next batch is a large read, provided that one may be sent.
    is_turn_of_reads: bool,
    /// Memory of the waiting messages.
    waiting_bytes: usize,
    /// Memory of the last batch, which is encoded by the time that the transport asks for the next one.
    taken_bytes: usize,
    charge: Charge,
    /// Number of the door's own messages, and of replies to requests that are not counted.
    uncounted: usize,
    open: usize,
    end: StreamEnd,
}

/// Condition under which a stream ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamEnd {
    /// The stream stays open, and more requests may come.
    NotYet,
    /// The stream ends when all requests are answered. No more of them come.
    WhenAnswered,
    /// The stream ends when the messages in the queue are sent.
    WhenSent,
}

impl<T: DoorMessage> Outbox<T> {
    /// Creates an empty queue, on the account of the current client.
    pub fn new(bounds: StreamLimits) -> Self {
        let queue = OutboxQueue {
            items: VecDeque::new(),
            front: 0,
            large_reads: VecDeque::new(),
            is_turn_of_reads: false,
            waiting_bytes: 0,
            taken_bytes: 0,
            charge: remote::account().charge(MemoryUse::Responses, 0),
            uncounted: 0,
            open: 0,
            end: StreamEnd::NotYet,
        };
        Self { bounds, queue: Mutex::new(queue), room: Notify::new(), sender: AtomicWaker::new() }
    }

    /// Counts a request as open and returns true, if the limits allow it now.
    pub fn try_admit(&self, open: OpenRequestKind) -> bool {
        let mut queue = self.lock();
        let fits = match open {
            OpenRequestKind::Uncounted => return queue.uncounted < self.bounds.open,
            OpenRequestKind::Counted => queue.open < self.bounds.open,
            OpenRequestKind::KeepAlive => queue.open < self.bounds.open + SPARE_KEEP_ALIVES,
        };
        queue.open += usize::from(fits);
        fits
    }

    /// Waits until the limits allow the request, and counts it as open.
    pub async fn admit(&self, open: OpenRequestKind) {
        loop {
            let room = self.room.notified();
            if self.try_admit(open) {
                return;
            }
            room.await;
        }
    }

    /// Counts a request as answered that gets no reply of the member: something else answered it, or it needs no
    /// answer.
    pub fn answered(&self, open: OpenRequestKind) {
        self.lock().close_one(open);
        self.room.notify_one();
    }

    /// Adds a message of the door, and wakes the transport.
    pub fn push(&self, own: T) {
        let mut queue = self.lock();
        queue.uncounted += 1;
        queue.add(0, OutboxItem::Door(own));
        drop(queue);
        self.sender.wake();
    }

    /// Ends the stream when all requests are answered. No more requests may follow.
    pub fn finish(&self) {
        self.end(StreamEnd::WhenAnswered);
    }

    /// Ends the stream when the messages in the queue are sent.
    pub fn close(&self) {
        self.end(StreamEnd::WhenSent);
    }

    fn end(&self, end: StreamEnd) {
        self.lock().end = end;
        self.sender.wake();
    }

    /// Takes messages of about `bytes` together, and at least one. Returns `None` at the end of the stream.
    pub fn poll_take(&self, context: &mut Context<'_>, bytes: usize) -> Poll<Option<OutboxBatch<T>>> {
        self.sender.register(context.waker());
        let mut queue = self.lock();
        queue.taken_bytes = 0;
        queue.settle();

        if queue.items.is_empty() && queue.large_reads.is_empty() {
            let capacity = IDLE_CAPACITY.max(4 * queue.open);
            queue.items.shrink_to(capacity);
            queue.large_reads.shrink_to_fit();
            let over = match queue.end {
                StreamEnd::NotYet => false,
                StreamEnd::WhenAnswered => queue.open == 0,
                StreamEnd::WhenSent => true,
            };
            return if over { Poll::Ready(None) } else { Poll::Pending };
        }
        let batch = queue.take(bytes);
        drop(queue);
        self.room.notify_one();
        Poll::Ready(Some(batch))
    }

    fn lock(&self) -> MutexGuard<'_, OutboxQueue<T>> {
        self.queue.lock().expect("no code panics while it holds the queue")
    }
}

impl<T> OutboxItem<T> {
    /// Memory of a message whose encoding has about `weight` bytes.
    fn memory_bytes(&self, weight: usize) -> usize {
        let events = match self {
            Self::Watch { frame: WatchFrame::Events { events, previous, .. }, .. } => {
                size_of_val(events.as_slice()) + size_of_val(previous.as_slice())
            }
            _ => 0,
        };
        size_of::<Self>() + weight + events
    }
}

impl<T: DoorMessage> OutboxQueue<T> {
    fn add(&mut self, weight: usize, item: OutboxItem<T>) {
        let has_backlog = self.waiting_bytes >= BACKLOG_BYTES;
        self.waiting_bytes += item.memory_bytes(weight);
        self.settle();

        match &item {
            OutboxItem::Reply { result: Ok(MemberReply::Alive { .. }), .. } if has_backlog => {
                self.front -= 1;
                self.items.push_front((weight, item));
            }
            OutboxItem::Reply { result: Ok(MemberReply::Answer { .. }), .. }
                if has_backlog && weight >= LARGE_READ_BYTES =>
            {
                self.large_reads.push_back((self.front + self.items.len() as i64, (weight, item)));
            }
            _ => self.items.push_back((weight, item)),
        }
    }

    /// Adjusts the charge to the messages that are in memory.
    fn settle(&mut self) {
        let due = (self.waiting_bytes + self.taken_bytes) / CHARGE_STEP_BYTES * CHARGE_STEP_BYTES;
        let charged = self.charge.bytes();
        if due > charged {
            self.charge.add(due - charged);
        } else if due < charged {
            self.charge.release(charged - due);
        }
    }

    fn pop(&mut self) -> Option<(usize, OutboxItem<T>)> {
        let may_send_read = self.large_reads.front().is_some_and(|(after, _)| *after <= self.front);
        // The last message of a closed stream must stay the last.
        if may_send_read
            && (self.is_turn_of_reads || self.items.is_empty() || self.end == StreamEnd::WhenSent)
        {
            return self.large_reads.pop_front().map(|(_, read)| read);
        }
        let item = self.items.pop_front()?;
        self.front += 1;
        Some(item)
    }

    fn take(&mut self, bytes: usize) -> OutboxBatch<T> {
        let mut batch = OutboxBatch { items: Vec::with_capacity(self.items.len().min(1024)), watch_bytes: 0 };
        let mut taken = 0;
        while taken < bytes {
            let Some((weight, item)) = self.pop() else { break };
            taken += weight + ITEM_BYTES;
            self.taken_bytes += item.memory_bytes(weight);
            match &item {
                OutboxItem::Reply { tag, .. } => match T::request_kind(*tag) {
                    OpenRequestKind::Uncounted => self.uncounted -= 1,
                    counted => self.close_one(counted),
                },
                OutboxItem::Watch { .. } => batch.watch_bytes += weight,
                OutboxItem::Door(_) => self.uncounted -= 1,
            }
            batch.items.push(item);
        }

        self.waiting_bytes -= self.taken_bytes;
        self.is_turn_of_reads = !self.is_turn_of_reads;
        batch
    }

    fn close_one(&mut self, open: OpenRequestKind) {
        self.open = self.open.saturating_sub(usize::from(open != OpenRequestKind::Uncounted));
    }
}

/// Bytes counted for each message in addition to its content.
const ITEM_BYTES: usize = 16;

impl<T: DoorMessage + Send> ReplySink for Outbox<T> {
    fn reply(&self, tag: u64, result: request::RequestResult) {
        let weight = request::reply_bytes(&result);
        let mut queue = self.lock();
        queue.uncounted += usize::from(T::request_kind(tag) == OpenRequestKind::Uncounted);
        queue.add(weight, OutboxItem::Reply { tag, result });
    }

    fn watch(&self, tag: u64, frame: WatchFrame) {
        let weight = frame_bytes(&frame);
        self.lock().add(weight, OutboxItem::Watch { tag, frame });
    }

    fn is_full(&self) -> bool {
        self.lock().waiting_bytes >= FULL_BYTES
    }

    fn flush(&self) {
        self.sender.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::command::{KeyValue, QueryReply};
    use oarlock_types::{Revision, SessionId};

    const SMALL: u64 = 1;
    const LARGE: u64 = 2;
    const WATCH: u64 = 3;

    impl DoorMessage for &'static str {
        fn request_kind(tag: u64) -> OpenRequestKind {
            match tag {
                SMALL | LARGE => OpenRequestKind::Counted,
                _ => OpenRequestKind::Uncounted,
            }
        }
    }

    fn outbox() -> Outbox<&'static str> {
        Outbox::new(StreamLimits { open: 2 })
    }

    fn take(outbox: &Outbox<&'static str>, bytes: usize) -> Poll<Option<usize>> {
        let mut context = Context::from_waker(std::task::Waker::noop());
        outbox.poll_take(&mut context, bytes).map(|batch| batch.map(|batch| batch.items.len()))
    }

    #[test]
    fn a_request_is_open_until_its_answer_was_taken() {
        let outbox = outbox();
        assert!(outbox.try_admit(OpenRequestKind::Counted) && outbox.try_admit(OpenRequestKind::Counted));
        assert!(!outbox.try_admit(OpenRequestKind::Counted), "the window is full");
        outbox.reply(SMALL, Ok(MemberReply::Done));
        assert!(!outbox.try_admit(OpenRequestKind::Counted), "answered, but not taken");
        assert_eq!(take(&outbox, 1000), Poll::Ready(Some(1)));
        assert!(outbox.try_admit(OpenRequestKind::Counted));
        outbox.answered(OpenRequestKind::Counted);
        assert!(outbox.try_admit(OpenRequestKind::Counted));
    }

    #[test]
    fn whoever_takes_nothing_may_not_even_ask_what_needs_no_node() {
        let outbox = outbox();
        outbox.push("refused");
        assert!(outbox.try_admit(OpenRequestKind::Uncounted));
        outbox.push("refused");
        assert!(!outbox.try_admit(OpenRequestKind::Uncounted), "too many of the door's own items wait");
        assert_eq!(take(&outbox, 1000), Poll::Ready(Some(2)));
        assert!(outbox.try_admit(OpenRequestKind::Uncounted));
        outbox.reply(WATCH, Ok(MemberReply::Done));
        outbox.reply(WATCH, Ok(MemberReply::Done));
        assert!(!outbox.try_admit(OpenRequestKind::Uncounted), "too many replies wait");
        assert_eq!(take(&outbox, 1000), Poll::Ready(Some(2)));
        assert!(outbox.try_admit(OpenRequestKind::Uncounted));
    }

    fn large_read() -> request::RequestResult {
        let revision = Revision(2);
        let record = KeyValue {
            key: "k".into(),
            value: vec![0; BACKLOG_BYTES].into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            owner: SessionId(0),
        };
        Ok(MemberReply::Answer { answer: QueryReply::Previous(Some(record)), revision, index: 2 })
    }

    #[test]
    fn keep_alives_and_events_pass_large_reads_and_no_read_passes_an_event() {
        let outbox = outbox();
        while outbox.try_admit(OpenRequestKind::Counted) {}
        assert!(outbox.try_admit(OpenRequestKind::KeepAlive));

        let event = || outbox.watch(WATCH, WatchFrame::Progress { through: Revision(2) });
        outbox.reply(LARGE, large_read());
        (0..2).for_each(|_| event());
        (0..3).for_each(|_| outbox.reply(LARGE, large_read()));
        (0..2).for_each(|_| event());
        outbox.reply(SMALL, Ok(MemberReply::Alive { valid_for_ms: 1 }));

        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut tags = Vec::new();
        while let Poll::Ready(Some(batch)) = outbox.poll_take(&mut context, 1) {
            if let [OutboxItem::Reply { tag, .. } | OutboxItem::Watch { tag, .. }] = batch.items[..] {
                tags.push(tag);
            }
        }
        assert_eq!(tags, [SMALL, LARGE, WATCH, WATCH, WATCH, LARGE, WATCH, LARGE, LARGE]);
    }

    #[test]
    fn a_message_is_charged_until_the_transport_asks_for_the_next() {
        let outbox = outbox();
        outbox.reply(LARGE, large_read());
        assert_eq!(take(&outbox, 1), Poll::Ready(Some(1)));
        assert!(outbox.lock().charge.bytes() >= BACKLOG_BYTES);
        assert_eq!(take(&outbox, 1), Poll::Pending);
        assert_eq!(outbox.lock().charge.bytes(), 0);
    }

    #[test]
    fn a_batch_is_bounded_by_bytes_and_has_at_least_one_item() {
        let outbox = outbox();
        for _ in 0..3 {
            outbox.push("word");
        }
        assert_eq!(take(&outbox, 1), Poll::Ready(Some(1)));
        assert_eq!(take(&outbox, 1000), Poll::Ready(Some(2)));
        assert_eq!(take(&outbox, 1000), Poll::Pending);
    }

    #[test]
    fn a_stream_ends_when_all_is_answered_or_at_once() {
        let outbox = outbox();
        assert!(outbox.try_admit(OpenRequestKind::Counted));
        outbox.finish();
        assert_eq!(take(&outbox, 10), Poll::Pending);
        outbox.reply(SMALL, Ok(MemberReply::Done));
        assert_eq!(take(&outbox, 10), Poll::Ready(Some(1)));
        assert_eq!(take(&outbox, 10), Poll::Ready(None));

        let hasty = super::tests::outbox();
        assert!(hasty.try_admit(OpenRequestKind::Counted));
        hasty.push("goodbye");
        hasty.close();
        assert_eq!(take(&hasty, 10), Poll::Ready(Some(1)));
        assert_eq!(take(&hasty, 10), Poll::Ready(None));
    }

    #[test]
    fn the_credit_of_taken_watch_frames_is_given_back() {
        let outbox = outbox();
        let frame = WatchFrame::Progress { through: Revision(3) };
        let weight = frame_bytes(&frame);
        outbox.reply(WATCH, Ok(MemberReply::Done));
        outbox.watch(WATCH, frame);
        let mut context = Context::from_waker(std::task::Waker::noop());
        let Poll::Ready(Some(batch)) = outbox.poll_take(&mut context, 1000) else {
            panic!("a frame is waiting")
        };
        assert_eq!((batch.items.len(), batch.watch_bytes), (2, weight));
    }
}
