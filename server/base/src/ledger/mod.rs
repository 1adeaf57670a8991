//! Ledger of the memory that a member spends on its clients. Each socket has a [`ClientAccount`], and each buffer a
//! [`Charge`] that ends when the buffer is freed.
//!
//! **The largest account is refused first.** An account may grow to a multiple of what stays free. So the fuller the
//! ledger is, the smaller an account must be to get more, and a newcomer finds room without any search.
//!
//! **No use waits for another.** Standing memory may take half of the ledger, and requests a sixth. Responses have the
//! other third, and borrow what standing memory leaves. They end without further memory, unless their client does not
//! read; see [`Ledger::close_stalled`].

mod account;
#[cfg(test)]
mod tests;

pub use account::{Charge, ClientAccount};

use account::AccountState;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// Size up to which a response needs almost no free memory.
pub const SMALL_RESPONSE_BYTES: usize = 4096;
/// Time between two calls of [`Ledger::close_stalled`].
pub const STALL_CHECK_EVERY: Duration = Duration::from_secs(5);
/// Small responses that an account may hold even if the ledger is full, in bytes.
const PREPAID_BYTES: usize = 16 << 10;

/// Purpose of a charge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// Connections, streams and watches.
    Standing,
    /// Requests that are arriving.
    Requests,
    /// Responses and events, until the socket has taken them.
    Responses,
}

impl MemoryUse {
    /// Uses, with their names in metrics.
    pub const ALL: [(Self, &str); 3] =
        [(Self::Standing, "standing"), (Self::Requests, "requests"), (Self::Responses, "responses")];
}

/// Memory of all sockets of one user at one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientUsage {
    /// Name of the user; empty without a login.
    pub user: String,
    /// Address of the client.
    pub address: IpAddr,
    /// Charges of all uses, in bytes.
    pub bytes: usize,
}

/// Memory for all clients of a member.
#[derive(Debug)]
pub struct Ledger {
    bytes: usize,
    used: [AtomicUsize; 3],
    accounts: Mutex<HashMap<u64, Weak<AccountState>>>,
    next_id: AtomicU64,
    /// Number of tasks that wait for `released`.
    waiting: AtomicUsize,
    released: Notify,
    refusals: AtomicU64,
}

impl Ledger {
    /// Creates an empty ledger of this size.
    pub fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes,
            used: Default::default(),
            accounts: Mutex::default(),
            next_id: AtomicU64::new(1),
            waiting: AtomicUsize::new(0),
            released: Notify::new(),
            refusals: AtomicU64::new(0),
        })
    }

    /// Opens the account of a socket. It is closed when its last clone and charge are dropped.
    pub fn open_account(self: &Arc<Self>, address: IpAddr) -> ClientAccount {
        let id = self.next_id.fetch_add(1, Relaxed);
        let state = Arc::new(AccountState::new(self.clone(), id, address.to_canonical()));
        self.lock().insert(id, Arc::downgrade(&state));
        ClientAccount(Some(state))
    }

    /// Returns the sum of all charges for a use, in bytes.
    pub fn used(&self, purpose: MemoryUse) -> usize {
        self.used[purpose as usize].load(Relaxed)
    }

    /// Returns the memory that a use may take now, in bytes.
    pub fn capacity(&self, purpose: MemoryUse) -> usize {
        match purpose {
            MemoryUse::Standing => self.bytes / 2,
            MemoryUse::Requests => self.bytes / 6,
            MemoryUse::Responses => {
                self.bytes / 3 + (self.bytes / 2).saturating_sub(self.used(MemoryUse::Standing))
            }
        }
    }

    /// Returns the size of the largest response that fits alone. A response is in memory twice while it is encoded.
    pub fn response_bytes_max(&self) -> usize {
        self.capacity(MemoryUse::Responses) / 16 * 7
    }

    /// Returns true while responses take less than a quarter of their memory.
    pub fn is_relaxed(&self) -> bool {
        self.used(MemoryUse::Responses) < self.capacity(MemoryUse::Responses) / 4
    }

    /// Returns how often a charge has found no room.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }

    /// Decides whether an account that has `held` bytes may have `bytes` more.
    fn has_room(&self, purpose: MemoryUse, held: usize, bytes: usize) -> bool {
        let capacity = self.capacity(purpose);
        let used = self.used(purpose);
        let free_after = capacity.saturating_sub(used + bytes);
        let held_after = held + bytes;
        match purpose {
            // A lone client gets seven eighths.
            MemoryUse::Standing => held_after <= 7 * free_after,
            // Keep-alives and locks must get through beside the same client's large responses.
            MemoryUse::Responses if bytes <= SMALL_RESPONSE_BYTES => {
                held_after <= PREPAID_BYTES.max(16 * free_after)
            }
            // A lone client gets half. A message that needs more goes through while little else is there.
            MemoryUse::Requests | MemoryUse::Responses => held_after <= free_after || used <= capacity / 8,
        }
    }

    /// Returns the client that uses most.
    pub fn largest_client(&self) -> Option<ClientUsage> {
        let mut clients = HashMap::<_, usize>::new();
        for account in self.accounts() {
            let user = account.user.get().cloned().unwrap_or_default();
            let bytes: usize = MemoryUse::ALL.iter().map(|(purpose, _)| account.held(*purpose)).sum();
            *clients.entry((user, account.address)).or_default() += bytes;
        }
        let ((user, address), bytes) = clients.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        Some(ClientUsage { user, address, bytes })
    }

    /// Closes sockets that do not take their responses while others wait for the memory: the largest first, and only
    /// until such sockets hold a sixteenth of it. Call this every [`STALL_CHECK_EVERY`].
    pub fn close_stalled(&self) {
        let mut accounts = self.accounts();
        let refused = accounts.iter().filter(|account| account.has_waited.swap(false, Relaxed));
        let waiting: Vec<u64> = refused.map(|account| account.id).collect();
        accounts.retain(|account| account.check_stall());
        accounts.sort_by_cached_key(|account| Reverse(account.held(MemoryUse::Responses)));

        let mut stalled_bytes: usize =
            accounts.iter().map(|account| account.held(MemoryUse::Responses)).sum();
        for account in accounts {
            let do_others_wait = waiting.iter().any(|id| *id != account.id);
            if !do_others_wait || stalled_bytes <= self.capacity(MemoryUse::Responses) / 16 {
                return;
            }
            stalled_bytes = stalled_bytes.saturating_sub(account.held(MemoryUse::Responses));
            account.close_socket();
        }
    }

    /// Returns the open accounts. None is dropped under the lock, which closing it needs.
    fn accounts(&self) -> Vec<Arc<AccountState>> {
        self.lock().values().filter_map(Weak::upgrade).collect()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Weak<AccountState>>> {
        self.accounts.lock().expect("no code panics while it holds the accounts")
    }
}
