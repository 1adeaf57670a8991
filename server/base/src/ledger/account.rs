//! Accounts of sockets, and the charges on them.

use super::{Ledger, MemoryUse};
use bytes::Bytes;
use futures::task::AtomicWaker;
use std::net::IpAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Mutex;

/// Divisor for the part of its unsent bytes that a socket must take between two checks.
const PROGRESS_DIVISOR: usize = 20;
/// Memory that an unsent buffer takes beside its content: its frames, and its stream.
const BUFFER_OVERHEAD_BYTES: usize = 256;
/// Standing memory up to which an account may use the reserve.
const MODEST_BYTES: usize = 192 << 10;
/// Time after which a waiting charge is tried again without a release, so that the ledger knows that it still waits.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct AccountState {
    ledger: Arc<Ledger>,
    pub(super) id: u64,
    pub(super) address: IpAddr,
    pub(super) user: OnceLock<String>,
    is_http1: AtomicBool,
    held: [AtomicUsize; 3],
    /// Part of the responses that only waits for the socket.
    unsent: AtomicUsize,
    unsent_at_check: AtomicUsize,
    sent_since_check: AtomicUsize,
    /// True if a response has found no room since the last check.
    pub(super) has_waited: AtomicBool,
    is_stalled: AtomicBool,
    /// Task of the socket. It looks for a stall with every request, so that must be cheap.
    socket_task: AtomicWaker,
    /// Queues of the charges that wait, by use. Only the first of each watches the ledger.
    turns: [Mutex<()>; 3],
}

impl AccountState {
    pub(super) fn new(ledger: Arc<Ledger>, id: u64, address: IpAddr) -> Self {
        Self {
            ledger,
            id,
            address,
            user: OnceLock::new(),
            is_http1: AtomicBool::new(false),
            held: Default::default(),
            unsent: AtomicUsize::new(0),
            unsent_at_check: AtomicUsize::new(0),
            sent_since_check: AtomicUsize::new(0),
            has_waited: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            socket_task: AtomicWaker::new(),
            turns: Default::default(),
        }
    }

    pub(super) fn held(&self, purpose: MemoryUse) -> usize {
        self.held[purpose as usize].load(Relaxed)
    }

    pub(super) fn close_socket(&self) {
        self.is_stalled.store(true, SeqCst);
        self.socket_task.wake();
    }

    /// Returns true if the socket has taken too little since the last check.
    pub(super) fn check_stall(&self) -> bool {
        let unsent = self.unsent.load(Relaxed);
        let unsent_before = self.unsent_at_check.swap(unsent, Relaxed);
        self.sent_since_check.swap(0, Relaxed) < unsent.min(unsent_before) / PROGRESS_DIVISOR
    }
}

impl Drop for AccountState {
    fn drop(&mut self) {
        self.ledger.lock().remove(&self.id);
    }
}

/// Account of a client's socket. The default stands for the server itself: it counts nothing, and always has room.
#[derive(Clone, Debug, Default)]
pub struct ClientAccount(pub(super) Option<Arc<AccountState>>);

impl ClientAccount {
    /// Number of the socket; zero for the server.
    pub fn id(&self) -> u64 {
        self.0.as_ref().map_or(0, |state| state.id)
    }

    /// Names the user of the socket. The first name stays.
    pub fn note_user(&self, name: &str) {
        if let Some(state) = &self.0 {
            state.user.get_or_init(|| name.to_owned());
        }
    }

    /// Notes that the socket speaks HTTP/1. Must be called before its first request.
    pub fn note_http1(&self) {
        if let Some(state) = &self.0 {
            state.is_http1.store(true, Relaxed);
        }
    }

    /// Returns true if the socket speaks HTTP/1.
    pub fn is_http1(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.is_http1.load(Relaxed))
    }

    /// Opens a second account for the same client, whose charges do not make this one wait.
    #[must_use]
    pub fn sibling(&self) -> Self {
        let Some(state) = &self.0 else { return Self::default() };
        let sibling = state.ledger.open_account(state.address);
        if let Some(user) = state.user.get() {
            sibling.note_user(user);
        }
        sibling
    }

    /// Returns the sum of this account's charges for a use, in bytes.
    pub fn held(&self, purpose: MemoryUse) -> usize {
        self.0.as_ref().map_or(0, |state| state.held(purpose))
    }

    /// Returns true if this account may have so many more bytes. Otherwise the ledger notes that a client waits.
    pub fn has_room(&self, purpose: MemoryUse, bytes: usize) -> bool {
        let Some(state) = &self.0 else { return true };
        if state.ledger.has_room(purpose, state.held(purpose), bytes) {
            return true;
        }
        state.ledger.refusals.fetch_add(1, Relaxed);
        state.has_waited.fetch_or(purpose == MemoryUse::Responses, Relaxed);
        false
    }

    /// Returns true if this account may open a stream. Sessions and operators need a few even on a full member, so a
    /// small account may exceed the capacity by a quarter.
    pub fn has_room_for_stream(&self, bytes: usize) -> bool {
        let Some(state) = &self.0 else { return true };
        let is_modest = state.held(MemoryUse::Standing) + bytes <= MODEST_BYTES;
        let has_reserve =
            state.ledger.used(MemoryUse::Standing) < state.ledger.capacity(MemoryUse::Standing) / 4 * 5;
        is_modest && has_reserve || self.has_room(MemoryUse::Standing, bytes)
    }

    /// Charges memory that is already in use, whether there is room or not.
    pub fn charge(&self, purpose: MemoryUse, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), purpose, is_unsent: false, bytes: 0 };
        charge.add(bytes);
        charge
    }

    /// Charges memory if there is room.
    pub fn try_charge(&self, purpose: MemoryUse, bytes: usize) -> Option<Charge> {
        self.has_room(purpose, bytes).then(|| self.charge(purpose, bytes))
    }

    /// Charges memory as soon as there is room. The charges of one account wait in order.
    pub async fn wait_for_room(&self, purpose: MemoryUse, bytes: usize) -> Charge {
        let Some(state) = &self.0 else { return self.charge(purpose, bytes) };
        let _turn = state.turns[purpose as usize].lock().await;
        let _waiting = LedgerWaiter::new(&state.ledger);
        loop {
            // The future is created before the attempt, so that it misses no release.
            let released = state.ledger.released.notified();
            if let Some(charge) = self.try_charge(purpose, bytes) {
                return charge;
            }
            let _ = tokio::time::timeout(RETRY, released).await;
        }
    }

    /// Charges encoded responses that only wait for the socket.
    pub fn unsent(&self, bytes: usize) -> Charge {
        let mut charge =
            Charge { account: self.clone(), purpose: MemoryUse::Responses, is_unsent: true, bytes: 0 };
        charge.add(bytes);
        charge
    }

    /// Returns the same buffer, which is charged as unsent until its last part is dropped.
    pub fn until_sent(&self, buffer: Bytes) -> Bytes {
        Bytes::from_owner(ChargedBuffer {
            _charge: self.unsent(buffer.len() + BUFFER_OVERHEAD_BYTES),
            buffer,
        })
    }

    /// Notes that the socket has taken so many bytes.
    pub fn note_sent(&self, bytes: usize) {
        if let Some(state) = &self.0 {
            state.sent_since_check.fetch_add(bytes, Relaxed);
        }
    }

    /// Completes when the socket must be closed; see [`Ledger::close_stalled`]. Only one task may wait for that.
    pub fn stalled(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            let Some(state) = &self.0 else { return Poll::Pending };
            state.socket_task.register(context.waker());
            if state.is_stalled.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

/// Memory that an account holds until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    account: ClientAccount,
    purpose: MemoryUse,
    is_unsent: bool,
    bytes: usize,
}

impl Charge {
    /// Size of the charge.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds to the charge, whether there is room or not.
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        let Some(state) = &self.account.0 else { return };
        state.held[self.purpose as usize].fetch_add(bytes, Relaxed);
        state.ledger.used[self.purpose as usize].fetch_add(bytes, Relaxed);
        if self.is_unsent {
            state.unsent.fetch_add(bytes, Relaxed);
        }
    }

    /// Gives back a part of the charge, or all if it is smaller.
    pub fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let Some(state) = &self.account.0 else { return };
        state.held[self.purpose as usize].fetch_sub(bytes, Relaxed);
        state.ledger.used[self.purpose as usize].fetch_sub(bytes, SeqCst);
        if self.is_unsent {
            state.unsent.fetch_sub(bytes, Relaxed);
        }
        if bytes > 0 && state.ledger.waiting.load(SeqCst) > 0 {
            state.ledger.released.notify_waiters();
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

struct ChargedBuffer {
    buffer: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

/// Task that waits for a release, counted until this value is dropped.
struct LedgerWaiter<'l>(&'l Ledger);

impl<'l> LedgerWaiter<'l> {
    fn new(ledger: &'l Ledger) -> Self {
        ledger.waiting.fetch_add(1, SeqCst);
        Self(ledger)
    }
}

impl Drop for LedgerWaiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}
