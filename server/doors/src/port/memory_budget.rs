//! Memory budget for client messages that have arrived only in part. If a message needs more memory than is free, it
//! waits.
//!
//! ```text
//! part of a message arrives ─► charge on its socket's account ─► the rest may arrive
//! ```
//!
//! Messages that arrive in one piece, as nearly all do, are not counted.
//!
//! **No message waits for ever.** Each message reserves memory once, for its whole length. After that, only its own
//! client can delay it. If the client is too slow while other messages wait, the server refuses the request and
//! releases the memory. The messages of a socket get their memory in the order in which they asked for it.
//!
//! HTTP/2 lets clients send data before the server asks for it: up to [`STREAM_WINDOW`] bytes on each stream, and up to
//! its [`SendWindow`] on each connection. The windows of all connections have a common limit. While a stream waits for
//! memory, the data that it has already sent occupies a part of the connection's window. So the server enlarges the
//! window by the same amount. Otherwise the other streams of the connection would stop, although their memory is
//! reserved. The larger window costs memory, too, so only a limited number of messages may wait.

use futures::FutureExt;
use futures::future::BoxFuture;
use oarlock_base::ledger::{Charge, ClientAccount, Ledger, MemoryUse};
use oarlock_base::net::remote;
use oarlock_types::limits::PROPOSAL_BYTES_MAX;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};
use tonic::Status;

/// Flow-control window of a stream: bytes that a client may send before the server acknowledges some. Too low: distant
/// clients wait for acknowledgements. Too high: memory for each stream that waits.
pub const STREAM_WINDOW: u32 = 256 << 10;
/// Largest flow-control window of a connection. New connections get it while there are few connections.
pub const WINDOW_MOST: usize = 1 << 20;
/// Smallest flow-control window of a connection. HTTP/2 does not let a server go below it.
const WINDOW_LEAST: usize = 64 << 10;
/// Divisor for the window of a new connection: beyond the smallest window, it gets at most the free bytes divided by
/// this number. So some bytes are always left for later connections.
const WINDOW_PART: usize = 64;
/// Length up to which messages are not counted, because an open stream takes as much memory anyway.
pub const SMALL_BYTES: usize = 4096;
/// Maximum size of a reservation. Doors refuse longer messages as soon as they read them.
const MESSAGE_BYTES_MAX: usize = 4 * PROPOSAL_BYTES_MAX;

/// Limits of the memory budget.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimits {
    /// Largest reservation for one message, in bytes.
    pub message_bytes: usize,
    /// Number of messages that may wait for memory. Further ones are refused.
    pub waiting: usize,
    /// Number of messages that may wait on one connection.
    pub waiting_each: usize,
    /// Bytes for the flow-control windows of all connections, in addition to the smallest window that each has.
    pub windows: usize,
    /// Time in which a tenth of a message has to arrive while other messages wait. Too low: clients with a slow line
    /// cannot send large messages to a busy member. Too high: clients that stop midway hold up the others.
    pub patience: Duration,
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self {
            message_bytes: MESSAGE_BYTES_MAX,
            waiting: 2048,
            waiting_each: 1024,
            windows: 256 << 20,
            patience: Duration::from_secs(10),
        }
    }
}

impl MemoryLimits {
    /// Returns the limits for a member with this ledger.
    pub fn of(ledger: &Ledger) -> Self {
        let ample = Self::default();
        let bytes = ledger.capacity(MemoryUse::Requests);
        let waiting = ample.waiting.min(2 * bytes / STREAM_WINDOW as usize);
        Self {
            message_bytes: ample.message_bytes.min(bytes / 4),
            waiting,
            waiting_each: waiting / 2,
            windows: ample.windows.min(bytes),
            ..ample
        }
    }
}

/// Memory budget of a member.
pub struct MemoryBudget {
    limits: MemoryLimits,
    waiting: AtomicUsize,
    /// Bytes that are free for the flow-control windows of new connections.
    windows: AtomicUsize,
}

impl MemoryBudget {
    /// Creates a budget of which nothing is reserved.
    pub fn new(limits: MemoryLimits) -> Arc<Self> {
        Arc::new(Self { limits, waiting: AtomicUsize::new(0), windows: AtomicUsize::new(limits.windows) })
    }

    /// Creates the budget of the current client. `changed` is called whenever the number of its waiting messages changes.
    pub fn connection_budget(
        self: &Arc<Self>,
        changed: impl Fn() + Send + Sync + 'static,
    ) -> Arc<ConnectionBudget> {
        Arc::new(ConnectionBudget {
            room: self.clone(),
            account: remote::account(),
            waiting: AtomicUsize::new(0),
            changed: Box::new(changed),
        })
    }

    /// Reserves the flow-control window of a new HTTP/2 connection. The more connections there are, the smaller it is.
    pub fn window(self: &Arc<Self>) -> SendWindow {
        let mut lent = 0;
        let _ = self.windows.fetch_update(Relaxed, Relaxed, |left| {
            lent = (left / WINDOW_PART).min(WINDOW_MOST - WINDOW_LEAST);
            Some(left - lent)
        });
        SendWindow { room: self.clone(), lent }
    }
}

/// Flow-control window of a connection: bytes that the client may send before the server acknowledges some.
pub struct SendWindow {
    room: Arc<MemoryBudget>,
    lent: usize,
}

impl SendWindow {
    /// Size of the window in bytes, at most a MiB.
    pub fn bytes(&self) -> u32 {
        (WINDOW_LEAST + self.lent) as u32
    }
}

impl Drop for SendWindow {
    fn drop(&mut self) {
        self.room.windows.fetch_add(self.lent, Relaxed);
    }
}

/// Memory budget of one connection, within that of the member.
pub struct ConnectionBudget {
    room: Arc<MemoryBudget>,
    account: ClientAccount,
    waiting: AtomicUsize,
    changed: Box<dyn Fn() + Send + Sync>,
}

impl ConnectionBudget {
    /// Number of this connection's messages that wait for memory.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }

    fn try_take(&self, bytes: usize) -> Option<HeldMemory> {
        if self.waiting() > 0 {
            return None;
        }
        self.account.try_charge(MemoryUse::Requests, bytes).map(HeldMemory::new)
    }

    fn wait(self: &Arc<Self>, bytes: usize) -> Result<BoxFuture<'static, HeldMemory>, Status> {
        let turn = WaitingMessage::new(self)?;
        let held =
            async move { HeldMemory::new(turn.0.account.wait_for_room(MemoryUse::Requests, bytes).await) };
        Ok(held.boxed())
    }

    /// Returns true if messages wait for memory that this connection may hold.
    fn is_short(&self) -> bool {
        self.room.waiting.load(Relaxed) > 0
    }
}

#[cfg(test)]
impl MemoryBudget {
    /// Creates the budget of a new socket in this ledger.
    pub(super) fn of_socket(self: &Arc<Self>, ledger: &Arc<Ledger>) -> Arc<ConnectionBudget> {
        let budget = Arc::into_inner(self.connection_budget(|| {})).expect("it is new");
        Arc::new(ConnectionBudget { account: ledger.open_account([127, 0, 0, 1].into()), ..budget })
    }
}

/// Message that waits for memory, counted until this value is dropped.
struct WaitingMessage(Arc<ConnectionBudget>);

impl WaitingMessage {
    fn new(share: &Arc<ConnectionBudget>) -> Result<Self, Status> {
        let (each, all) = (share.waiting.fetch_add(1, Relaxed), share.room.waiting.fetch_add(1, Relaxed));
        let turn = Self(share.clone());
        let MemoryLimits { waiting, waiting_each, .. } = share.room.limits;
        if each >= waiting_each || all >= waiting {
            return Err(Status::resource_exhausted(
                "too many large requests are on their way to this member; nothing was done. Retry after a pause, \
                 and send fewer of them at once",
            ));
        }
        (share.changed)();
        Ok(turn)
    }
}

impl Drop for WaitingMessage {
    fn drop(&mut self) {
        self.0.room.waiting.fetch_sub(1, Relaxed);
        self.0.waiting.fetch_sub(1, Relaxed);
        (self.0.changed)();
    }
}

/// Memory that is reserved for one message.
struct HeldMemory {
    charge: Charge,
    /// Time of the next check whether the client is fast enough.
    alarm: Option<Pin<Box<Sleep>>>,
    /// Bytes that have arrived since the last check.
    came: usize,
}

impl HeldMemory {
    fn new(charge: Charge) -> Self {
        Self { charge, alarm: None, came: 0 }
    }
}

/// Memory reservation of a message, from the first need until the message is complete.
#[derive(Default)]
pub struct MessageMemory(MessageMemoryState);

#[derive(Default)]
enum MessageMemoryState {
    #[default]
    None,
    Waiting(BoxFuture<'static, HeldMemory>),
    Held(HeldMemory),
}

impl MessageMemory {
    /// Completes when `bytes` are reserved for a message. The reservation lasts until [`release`](Self::release), or
    /// until this value is dropped.
    pub fn poll_take(
        &mut self,
        share: &Arc<ConnectionBudget>,
        bytes: usize,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Status>> {
        loop {
            self.0 = match &mut self.0 {
                MessageMemoryState::Held(_) => return Poll::Ready(Ok(())),
                MessageMemoryState::Waiting(turn) => {
                    MessageMemoryState::Held(ready!(turn.as_mut().poll(context)))
                }
                MessageMemoryState::None => {
                    let bytes = bytes.min(share.room.limits.message_bytes);
                    match share.try_take(bytes) {
                        Some(held) => MessageMemoryState::Held(held),
                        None => MessageMemoryState::Waiting(share.wait(bytes)?),
                    }
                }
            };
        }
    }

    /// Reserves `bytes` for a message if that needs no waiting. Returns true if all of them are reserved.
    pub fn try_take(&mut self, share: &ConnectionBudget, bytes: usize) -> bool {
        if matches!(self.0, MessageMemoryState::None)
            && bytes <= share.room.limits.message_bytes
            && let Some(held) = share.try_take(bytes)
        {
            self.0 = MessageMemoryState::Held(held);
        }
        matches!(&self.0, MessageMemoryState::Held(held) if held.charge.bytes() >= bytes)
    }

    /// Notes that `bytes` have arrived. Returns true if memory is reserved for the rest.
    pub fn note_arrival(&mut self, bytes: usize) -> bool {
        let MessageMemoryState::Held(held) = &mut self.0 else { return false };
        held.came += bytes;
        true
    }

    /// Returns true if the message still waits for its reservation.
    pub fn is_waiting(&self) -> bool {
        matches!(self.0, MessageMemoryState::Waiting(_))
    }

    /// Completes when the client is too slow and other messages wait for the memory. Poll it whenever there is no data
    /// to read.
    pub fn poll_too_slow(&mut self, share: &ConnectionBudget, context: &mut Context<'_>) -> Poll<Status> {
        let MessageMemoryState::Held(held) = &mut self.0 else { return Poll::Pending };
        let patience = share.room.limits.patience;
        let alarm = held.alarm.get_or_insert_with(|| Box::pin(tokio::time::sleep(patience)));
        while alarm.as_mut().poll(context).is_ready() {
            let came = std::mem::take(&mut held.came);
            if share.is_short() && 10 * came < held.charge.bytes() {
                return Poll::Ready(Status::resource_exhausted(format!(
                    "less than a tenth of the request came within {patience:?}, and others wait for the memory that \
                     it takes; nothing was done"
                )));
            }
            alarm.as_mut().reset(Instant::now() + patience);
        }
        Poll::Pending
    }

    /// Releases the reservation.
    pub fn release(&mut self) {
        self.0 = MessageMemoryState::None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::future::poll_fn;

    const SHORT: MemoryLimits = MemoryLimits {
        message_bytes: 60,
        waiting: 3,
        waiting_each: 2,
        windows: 0,
        patience: Duration::from_millis(100),
    };

    async fn take(share: &Arc<ConnectionBudget>, bytes: usize) -> Result<MessageMemory, Status> {
        let mut place = MessageMemory::default();
        poll_fn(|context| place.poll_take(share, bytes, context)).await.map(|()| place)
    }

    #[tokio::test]
    async fn turns_come_in_order_and_few_may_wait() {
        let room = MemoryBudget::new(SHORT);
        let ledger = Ledger::new(600);
        let share = room.of_socket(&ledger);
        let held = take(&share, 40).await.expect("free");
        let mut large = Box::pin(take(&share, 60));
        assert!(large.as_mut().now_or_never().is_none());
        let mut small = Box::pin(take(&share, 5));
        assert!(small.as_mut().now_or_never().is_none(), "it comes after the large one, although it fits");
        assert_eq!(share.waiting(), 2);
        let refused = take(&share, 5).await.err().expect("too many wait");
        assert!(refused.message().contains("too many large requests"), "{refused:?}");
        drop(held);
        let large = large.await.expect("its turn");
        assert!(small.as_mut().now_or_never().is_none());
        drop(large);
        small.await.expect("its turn");
        assert_eq!(share.waiting(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_does_not_go_on_loses_its_place_when_others_wait() {
        let room = MemoryBudget::new(SHORT);
        let ledger = Ledger::new(600);
        let [idle, other] = [(); 2].map(|()| room.of_socket(&ledger));
        let mut places = vec![take(&idle, 60).await.expect("free"), take(&other, 20).await.expect("free")];
        let mut lost = Box::pin(poll_fn(|context| places[0].poll_too_slow(&idle, context)));
        let begun = Instant::now();
        let alone = tokio::time::timeout(2 * SHORT.patience, lost.as_mut()).await;
        assert!(alone.is_err(), "nobody wants it");
        let third = room.of_socket(&ledger);
        let next = tokio::spawn(async move { take(&third, 20).await.is_ok() });
        let status = lost.await;
        assert!(status.message().contains("came within 100ms"), "{status:?}");
        assert!(begun.elapsed() < 20 * SHORT.patience);
        places.clear();
        assert!(next.await.expect("it runs"));
    }

    #[tokio::test]
    async fn windows_shrink_and_come_back() {
        let limits = MemoryLimits { windows: 256 << 20, ..SHORT };
        let room = MemoryBudget::new(limits);
        let windows: Vec<SendWindow> = (0..10_000).map(|_| room.window()).collect();
        assert_eq!(windows[0].bytes(), 1 << 20);
        assert!(windows.is_sorted_by_key(|window| std::cmp::Reverse(window.bytes())));
        let all: usize = windows.iter().map(|window| window.bytes() as usize).sum();
        assert!(all <= limits.windows + windows.len() * WINDOW_LEAST, "{all}");
        drop(windows);
        assert_eq!(room.window().bytes(), 1 << 20);
    }

    #[tokio::test(start_paused = true)]
    async fn everybody_gets_through() {
        let room = MemoryBudget::new(MemoryLimits { waiting: 1000, waiting_each: 1000, ..SHORT });
        let ledger = Ledger::new(600);
        let shares: Vec<_> = (0..4).map(|_| room.of_socket(&ledger)).collect();
        let all = (0..400_usize).map(|number| {
            let share = shares[number % 4].clone();
            async move {
                let place = take(&share, 1 + number * 7 % 70).await.expect("its turn");
                tokio::task::yield_now().await;
                drop(place);
            }
        });
        oarlock_wait::finished("none is forgotten", join_all(all)).await;
        assert_eq!(ledger.used(MemoryUse::Requests), 0);
    }
}
