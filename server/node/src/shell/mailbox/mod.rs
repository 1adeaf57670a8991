//! Queue of a member, into which doors, other members and background jobs put messages from any thread. The core's
//! thread takes out all messages at once, so a busy member pays for one lock and one wake-up per round instead of per
//! request.
//!
//! Four kinds of messages have separate limits, because a full queue has different consequences for each:
//!
//! | messages | limit | when full |
//! | --- | --- | --- |
//! | requests | number and bytes; half of it for [reads of many keys](RequestClass::ManyKeys) | refused |
//! | [requests that sessions depend on](RequestClass::Vital) | as much again, for these alone | refused |
//! | of other members | number and bytes | dropped and counted; consensus repeats them |
//! | of the member's own jobs | the number of jobs | never happens |
//!
//! A full queue refuses requests with [`Refusal::Busy`] instead of letting them wait, because waiting would only hide
//! the overload. Requests of both kinds are taken out in the order of their arrival: a release must not overtake the
//! write that it protects. Tenants share the limits, see [`fairness`](crate::core::fairness), and may have a [`rate`].

mod rate;
#[cfg(test)]
mod tests;

use crate::core::fairness::queue_budget::{QueueBudget, QueueLoad};
use crate::core::fairness::tenants::Tenant;
use crate::core::io::CoreInput;
use crate::core::log_feed::{LogExcerpt, LogRead, LogReadError};
use crate::core::request::{Origin, Refusal, RequestClass, TaggedRequest, class_of};
use oarlock_base::ledger::ClientAccount;
use oarlock_proto::unstable::peer::Envelope;
use oarlock_types::MemberId;
use rate::RateLimiter;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::oneshot;

/// Limits of a mailbox.
#[derive(Clone, Copy, Debug)]
pub struct MailboxLimits {
    /// Number of requests that may wait. Too low: `Busy` in a short burst. Too high: long waits instead of `Busy`.
    pub requests: usize,
    /// Size of the requests that may wait, in bytes.
    pub request_bytes: usize,
    /// Number of messages from other members that may wait. Too low: dropped messages and repeated work after a stall.
    pub peer_messages: usize,
    /// Size of the messages from other members that may wait, in bytes.
    pub peer_bytes: usize,
    /// Number of requests per second that each tenant may make; 0 for no limit. Requests that sessions depend on do not
    /// count.
    pub rate: u32,
}

impl Default for MailboxLimits {
    fn default() -> Self {
        Self {
            requests: 128 * 1024,
            request_bytes: 64 << 20,
            peer_messages: 64 * 1024,
            peer_bytes: 128 << 20,
            rate: 0,
        }
    }
}

/// Receiver of the replies and watch frames of one connection. The methods are called on the core's thread, so they
/// must not block and must not take long.
pub trait ReplySink: Send + Sync {
    /// Takes the reply to the request that was submitted with `tag`. Each request gets exactly one reply, unless its
    /// connection has ended.
    fn reply(&self, tag: u64, result: crate::core::request::RequestResult);
    /// Takes a frame of the watch that was begun with `tag`. The frame precedes every reply on this connection that
    /// could reveal the event.
    fn watch(&self, tag: u64, frame: crate::core::request::WatchFrame);
    /// Ends the round: the collected replies and frames may now be sent together.
    fn flush(&self) {}
    /// Returns true if so much waits for the client that large replies should stay unbuilt, however much room there is.
    fn is_full(&self) -> bool {
        false
    }
    /// Returns true if the client has given up this request. It still gets a reply.
    fn is_cancelled(&self, _tag: u64) -> bool {
        false
    }
    /// Returns the account for the reply to this request, if that is not the connection's.
    fn account(&self, _tag: u64) -> Option<ClientAccount> {
        None
    }
}

/// Message from a door or its connection to the core's thread.
#[allow(clippy::large_enum_variant, reason = "nearly all mail is of the large variant")]
pub(super) enum MailboxMessage {
    /// A connection has begun. Its replies go to `sink`.
    Open { conn: u64, sink: Arc<dyn ReplySink>, account: ClientAccount },
    /// A connection has ended.
    Close { conn: u64 },
    /// An archiver's stream needs entries of the log.
    ReadLog(LogRead, oneshot::Sender<Result<LogExcerpt, LogReadError>>),
    /// The core must process an input.
    Input(CoreInput),
}

/// Content of a mailbox. Each field is in order of arrival.
#[derive(Default)]
pub(super) struct MailboxBatch {
    /// Results of the member's own jobs. They are processed first, because requests wait for them.
    pub own: Vec<CoreInput>,
    /// Messages from other members.
    pub peers: Vec<(MemberId, Envelope)>,
    /// Requests from doors, and connections that begin or end.
    pub requests: Vec<MailboxMessage>,
}

impl MailboxBatch {
    /// Returns true if there are no messages.
    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.peers.is_empty() && self.requests.is_empty()
    }
}

/// Numbers of refused requests and of dropped messages.
#[derive(Debug, Default)]
pub struct RefusedCounts {
    /// Requests refused as `Busy`.
    pub requests: AtomicU64,
    /// Requests refused because their tenant had more than its share, in this queue or a later one.
    pub shares: AtomicU64,
    /// Requests refused because their tenant makes too many per second.
    pub rates: AtomicU64,
    /// Dropped messages from other members.
    pub peers: AtomicU64,
}

/// Callback that wakes the core's thread. Several calls before the thread runs have the effect of one.
pub type CoreWaker = Box<dyn Fn() + Send + Sync>;

/// Queue of requests and messages for the core's thread.
pub struct Mailbox {
    limits: MailboxLimits,
    state: Mutex<MailboxState>,
    waker: OnceLock<CoreWaker>,
    refused: RefusedCounts,
}

struct MailboxState {
    batch: MailboxBatch,
    requests: QueueBudget,
    /// Number of reads of many keys that wait.
    many_key_reads: usize,
    vital: QueueBudget,
    rate: RateLimiter,
    /// Approximate current time, in microseconds on the monotonic clock.
    now_us: u64,
    peer_bytes: usize,
    closed: bool,
    is_woken: bool,
}

/// Load of requests that are submitted together, by class.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BundleLoad {
    requests: QueueLoad,
    wide: usize,
    vital: QueueLoad,
}

impl BundleLoad {
    /// Computes the load of these requests.
    pub(super) fn of<'a>(requests: impl IntoIterator<Item = &'a TaggedRequest>) -> Self {
        let mut bundle = Self::default();
        for TaggedRequest { tag: _, request, bytes } in requests {
            let load = QueueLoad::one(*bytes);
            match class_of(request) {
                RequestClass::Vital => bundle.vital = bundle.vital.plus(load),
                RequestClass::ManyKeys => {
                    (bundle.requests, bundle.wide) = (bundle.requests.plus(load), bundle.wide + 1)
                }
                RequestClass::Ordinary => bundle.requests = bundle.requests.plus(load),
            }
        }
        bundle
    }

    fn count(&self) -> usize {
        self.requests.requests + self.vital.requests
    }
}

impl MailboxState {
    fn new(limits: &MailboxLimits) -> Self {
        let room = QueueLoad { requests: limits.requests, bytes: limits.request_bytes };
        Self {
            batch: MailboxBatch::default(),
            requests: QueueBudget::new(room),
            many_key_reads: 0,
            vital: QueueBudget::for_quick_requests(room),
            rate: RateLimiter::new(limits.rate),
            now_us: 0,
            peer_bytes: 0,
            closed: false,
            is_woken: false,
        }
    }

    /// Adds the load of a bundle to the budgets: either all of it, or nothing.
    fn admit(&mut self, who: Tenant<'_>, bundle: BundleLoad, limits: &MailboxLimits) -> Result<(), Refusal> {
        let BundleLoad { requests, wide, vital } = bundle;
        if requests.requests > 0 && !self.requests.has_room(requests) {
            return Err(Refusal::Busy { queue: "the request mailbox" });
        }
        if vital.requests > 0 && !self.vital.has_room(vital) {
            return Err(Refusal::Busy { queue: "the mailbox for keep-alives" });
        }
        if wide > 0 && self.many_key_reads + wide > limits.requests.div_ceil(2) {
            return Err(Refusal::Busy { queue: "the mailbox's part for reads of many keys" });
        }
        if requests.requests > 0 {
            self.rate.check(who, self.now_us)?;
            self.requests.enter(who, requests, self.now_us, waiting(&self.batch, false))?;
        }
        if vital.requests > 0
            && let Err(refusal) = self.vital.enter(who, vital, self.now_us, waiting(&self.batch, true))
        {
            self.requests.leave(who, requests);
            return Err(refusal);
        }
        if requests.requests > 0 {
            self.rate.spend(who, requests.requests, self.now_us);
        }
        self.many_key_reads += wide;
        Ok(())
    }
}

/// Returns the waiting requests that count towards one of the two budgets, with their size in bytes.
fn waiting(batch: &MailboxBatch, vital: bool) -> impl Iterator<Item = (Tenant<'_>, usize)> {
    batch.requests.iter().filter_map(move |mail| match mail {
        MailboxMessage::Input(CoreInput::Request { origin, caller, from, request, bytes })
            if (class_of(request) == RequestClass::Vital) == vital =>
        {
            Some((Tenant { caller, from: *from, client: origin.client() }, *bytes))
        }
        MailboxMessage::Input(_)
        | MailboxMessage::ReadLog(..)
        | MailboxMessage::Open { .. }
        | MailboxMessage::Close { .. } => None,
    })
}

impl Mailbox {
    /// Creates an empty mailbox.
    pub fn new(limits: MailboxLimits) -> Self {
        let lanes = Mutex::new(MailboxState::new(&limits));
        Self { limits, state: lanes, waker: OnceLock::new(), refused: RefusedCounts::default() }
    }

    /// Sets the function that wakes the core's thread. The runtime must call this once, before it first takes
    /// the messages.
    pub(super) fn set_waker(&self, bell: CoreWaker) {
        let _ = self.waker.set(bell);
    }

    /// Numbers of refused requests and of dropped messages.
    pub fn refused_counts(&self) -> &RefusedCounts {
        &self.refused
    }

    /// Adds all of these requests of one connection, or none of them. `bundle` is their load.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if they do not fit now, [`Refusal::OverShare`] if the tenant has more than its share,
    /// [`Refusal::OverRate`] if the tenant makes too many per second, [`Refusal::ShuttingDown`] once the member stops.
    pub(super) fn put_requests(
        &self,
        conn: u64,
        who: Tenant<'_>,
        bundle: BundleLoad,
        requests: impl Iterator<Item = TaggedRequest>,
    ) -> Result<(), Refusal> {
        let mut lanes = self.lock();
        if lanes.closed {
            return Err(Refusal::ShuttingDown);
        }
        if let Err(refusal) = lanes.admit(who, bundle, &self.limits) {
            drop(lanes);
            let turned = match refusal {
                Refusal::OverShare { .. } => &self.refused.shares,
                Refusal::OverRate { .. } => &self.refused.rates,
                _ => &self.refused.requests,
            };
            turned.fetch_add(bundle.count() as u64, Relaxed);
            return Err(refusal);
        }
        lanes.batch.requests.extend(requests.map(|TaggedRequest { tag, request, bytes }| {
            let (origin, caller) = (Origin { conn, tag }, who.caller.clone());
            MailboxMessage::Input(CoreInput::Request { origin, caller, from: who.from, request, bytes })
        }));
        self.wake_core(lanes);
        Ok(())
    }

    /// Adds the beginning or end of a connection, or credit for its watches, even if the mailbox is full. The number of
    /// connections limits these messages, and a lost one would leak watches.
    pub(super) fn put(&self, mail: MailboxMessage) {
        let mut lanes = self.lock();
        lanes.batch.requests.push(mail);
        self.wake_core(lanes);
    }

    /// Adds messages from another member, or drops all of them if they do not fit. Returns the number of dropped
    /// messages.
    pub fn put_peer(&self, from: MemberId, envelopes: Vec<Envelope>, bytes: usize) -> usize {
        let count = envelopes.len();
        let mut lanes = self.lock();
        let fits = lanes.batch.peers.len() + count <= self.limits.peer_messages
            && lanes.peer_bytes + bytes <= self.limits.peer_bytes;
        if !fits {
            drop(lanes);
            self.refused.peers.fetch_add(count as u64, Relaxed);
            return count;
        }
        lanes.peer_bytes += bytes;
        lanes.batch.peers.extend(envelopes.into_iter().map(|envelope| (from, envelope)));
        self.wake_core(lanes);
        0
    }

    /// Adds the transport's word on a caller between that caller's messages, even if there is no room.
    pub fn put_standing(&self, from: MemberId, standing: Envelope) {
        let mut lanes = self.lock();
        lanes.batch.peers.push((from, standing));
        self.wake_core(lanes);
    }

    /// Adds the result of one of the member's own jobs, or an event of its transport.
    pub fn put_own(&self, input: CoreInput) {
        let mut lanes = self.lock();
        lanes.batch.own.push(input);
        self.wake_core(lanes);
    }

    /// Takes out all messages. `emptied` must be empty; the mailbox reuses its memory. `now_us` is the approximate
    /// current time on the monotonic clock.
    pub(super) fn take(&self, mut emptied: MailboxBatch, now_us: u64) -> MailboxBatch {
        let mut lanes = self.lock();
        lanes.requests.clear();
        lanes.vital.clear();
        lanes.many_key_reads = 0;
        lanes.now_us = now_us;
        lanes.peer_bytes = 0;
        lanes.is_woken = false;
        std::mem::swap(&mut lanes.batch, &mut emptied);
        emptied
    }

    /// Returns true if messages have arrived since the last [`take`](Self::take).
    pub(super) fn is_woken(&self) -> bool {
        self.lock().is_woken
    }

    /// Refuses requests from now on. Messages from other members are still accepted, because leadership must be
    /// transferred.
    pub(super) fn close(&self) {
        self.lock().closed = true;
    }

    /// Wakes the core's thread, but only once for each batch that the thread takes out.
    fn wake_core(&self, mut lanes: MutexGuard<'_, MailboxState>) {
        let first = !std::mem::replace(&mut lanes.is_woken, true);
        drop(lanes);
        if let Some(bell) = self.waker.get().filter(|_| first) {
            bell();
        }
    }

    fn lock(&self) -> MutexGuard<'_, MailboxState> {
        self.state.lock().expect("no code panics while it holds the lanes")
    }
}
