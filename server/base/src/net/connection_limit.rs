//! Limit on the connections of clients, by number and by memory. No admitted connection is closed for another.
//!
//! | room | is for |
//! | --- | --- |
//! | up to the limit | everybody |
//! | a further eighth | addresses that have less than is left of it; its first half also sessions that reconnect |
//! | 64 places without memory | addresses with few connections, while the streams of others fill the ledger |
//! | spare places | all others, until their protocol knows what they want; and monitoring and operators |

use super::remote::network;
use crate::ledger::{Charge, ClientAccount, Ledger, MemoryUse};
use crate::observe::log_rate_limit::LogRateLimit;
use crate::turns::Turns;
use slog::{Logger, warn};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

/// Sum of the weights at the limit. A connection weighs its part of the number or of the memory, whichever is larger.
const FULL: u64 = 1 << 48;
/// Number of spare places, if the open files allow it.
const SPARES_MAX: usize = 64;
/// Number of connections that are admitted although the ledger is full, and the number that one address may then have.
const NEWCOMERS_MAX: usize = 64;
const NEWCOMER_CONNECTIONS: u64 = 8;
/// Time for which a connection may keep a spare place that others need.
const SPARE_TURN: Duration = Duration::from_millis(250);
/// Time without an operator's call after which a spare connection is closed.
const SPARE_IDLE: Duration = Duration::from_secs(5);

tokio::task_local! {
    static PLACE: Arc<ConnectionPlace>;
}

/// Limit that the connections of several ports share.
pub struct ConnectionLimit {
    count_max: usize,
    bytes_max: usize,
    files: Arc<Semaphore>,
    spares: Arc<Semaphore>,
    /// Permits to keep a spare place that others need. Half of the places stay in rotation.
    operators: Arc<Semaphore>,
    newcomers: Arc<Semaphore>,
    admitted: Mutex<AdmittedConnections>,
    ledger: Arc<Ledger>,
    logger: Logger,
    warnings: LogRateLimit,
}

#[derive(Default)]
struct AdmittedConnections {
    all: ConnectionTotal,
    by_network: HashMap<IpAddr, ConnectionTotal>,
    turns: HashMap<IpAddr, Turns>,
}

#[derive(Clone, Copy, Default)]
struct ConnectionTotal {
    count: u64,
    weight: u64,
}

/// Use of a [`ConnectionLimit`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionUsage {
    /// Number of admitted connections.
    pub open: u64,
    /// Number of such connections that reaches the limit.
    pub limit: u64,
    /// Address with the most connections, and their number.
    pub largest: Option<(IpAddr, u64)>,
}

/// Reason for which a client asks to be admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPurpose {
    /// A new session, or calls without one.
    NewWork,
    /// A session that has lost its earlier connection.
    Reconnect,
}

impl ConnectionLimit {
    /// Creates a limit of `count_max` connections, or fewer if `files` or the ledger have no room for them.
    pub fn new(count_max: usize, files: usize, ledger: Arc<Ledger>, logger: Logger) -> Arc<Self> {
        let spares = (files / 8).clamp(2, SPARES_MAX);
        // Further files are for listeners, and for connections that wait for a spare place.
        let count_max = count_max.min(files.saturating_sub(2 * spares) / 9 * 8).max(1);
        Arc::new(Self {
            count_max,
            // With the further eighth, a quarter is left for streams and watches.
            bytes_max: ledger.capacity(MemoryUse::Standing) / 3 * 2,
            files: Arc::new(Semaphore::new(count_max + count_max / 8 + 2 * spares)),
            spares: Arc::new(Semaphore::new(spares)),
            operators: Arc::new(Semaphore::new(spares / 2)),
            newcomers: Arc::new(Semaphore::new(NEWCOMERS_MAX)),
            admitted: Mutex::default(),
            ledger,
            logger,
            warnings: LogRateLimit::default(),
        })
    }

    /// Returns the permits for sockets, for [`accept`](super::listen::accept). Admitted ones cannot take them all.
    pub fn files(&self) -> Arc<Semaphore> {
        self.files.clone()
    }

    /// Runs a connection that takes so many bytes, with its [`ConnectionPlace`]. Ends it when its time on a spare place
    /// is over.
    pub async fn serve<F: Future<Output = ()>>(
        self: &Arc<Self>,
        address: IpAddr,
        bytes: usize,
        start: impl FnOnce() -> F,
    ) {
        let place = Arc::new(self.place(address, bytes));
        if !place.admit(ConnectionPurpose::NewWork) {
            self.warn(address);
            let spare = self.spares.clone().acquire_owned().await.ok();
            let mut state = lock(&place.state);
            state.spare = spare;
            state.idle_since = Instant::now();
        }

        // Without the box, each enclosing future would have room for another copy of the connection's state.
        let serving = Box::pin(PLACE.scope(place.clone(), start()));
        tokio::select! {
            biased;
            () = serving => {}
            () = place.spare_time_over() => {}
        }
    }

    /// Returns the present use.
    pub fn usage(&self) -> ConnectionUsage {
        let admitted = lock(&self.admitted);
        let mean_weight = admitted.all.weight.checked_div(admitted.all.count);
        let counts = admitted.by_network.iter().map(|(network, total)| (*network, total.count));
        ConnectionUsage {
            open: admitted.all.count,
            limit: mean_weight.map_or(self.count_max as u64, |weight| FULL / weight),
            largest: counts.max_by_key(|(_, count)| *count),
        }
    }

    fn place(self: &Arc<Self>, address: IpAddr, bytes: usize) -> ConnectionPlace {
        let state = ConnectionPlaceState {
            charge: None,
            spare: None,
            operator: None,
            newcomer: None,
            calls: 0,
            idle_since: Instant::now(),
        };
        ConnectionPlace {
            limit: self.clone(),
            account: self.ledger.open_account(address),
            network: network(address),
            bytes,
            weight: FULL / (self.bytes_max / bytes).clamp(1, self.count_max) as u64,
            state: Mutex::new(state),
        }
    }

    fn warn(&self, address: IpAddr) {
        if !self.warnings.is_time_for("", address) {
            return;
        }
        let usage = self.usage();
        let (largest, count) = usage.largest.unwrap_or((address, 0));
        warn!(
            self.logger,
            "there are as many client connections as may be; \
            see --max-connections, --memory-limit-bytes, and the limit of open files (LimitNOFILE=)";
            "refused" => %address,
            "largest" => format!("{largest} has {count} of {}", usage.open),
        );
    }
}

/// Place of one connection within a [`ConnectionLimit`].
pub struct ConnectionPlace {
    limit: Arc<ConnectionLimit>,
    /// Account of the socket.
    pub account: ClientAccount,
    network: IpAddr,
    bytes: usize,
    weight: u64,
    state: Mutex<ConnectionPlaceState>,
}

struct ConnectionPlaceState {
    /// Memory of the connection; `None` until it is admitted.
    charge: Option<Charge>,
    spare: Option<OwnedSemaphorePermit>,
    operator: Option<OwnedSemaphorePermit>,
    newcomer: Option<OwnedSemaphorePermit>,
    /// Number of an operator's calls in progress.
    calls: usize,
    idle_since: Instant,
}

impl ConnectionPlace {
    /// Returns the place of the task's connection.
    ///
    /// # Panics
    /// Panics outside of [`ConnectionLimit::serve`].
    pub fn current() -> Arc<Self> {
        PLACE.get()
    }

    /// Admits the connection if there is room. Returns true if it may do anything, and false if it stays a spare one.
    pub fn admit(&self, purpose: ConnectionPurpose) -> bool {
        let mut state = lock(&self.state);
        if state.charge.is_some() {
            return true;
        }

        let admitted = &mut *lock(&self.limit.admitted);
        let all_after = admitted.all.weight + self.weight;
        let own = admitted.by_network.get(&self.network).copied().unwrap_or_default();
        let has_place = all_after <= FULL || all_after + own.weight <= FULL + FULL / 8;
        let has_room = match purpose {
            ConnectionPurpose::NewWork => has_place && self.account.has_room(MemoryUse::Standing, self.bytes),
            ConnectionPurpose::Reconnect => {
                (has_place || all_after <= FULL + FULL / 16) && self.account.has_room_for_stream(self.bytes)
            }
        };

        // The ledger judges each socket alone, so one address can fill it with a waiting call on each of many.
        if !has_room && has_place && own.count < NEWCOMER_CONNECTIONS {
            state.newcomer = self.limit.newcomers.clone().try_acquire_owned().ok();
        }
        if !has_room && state.newcomer.is_none() {
            return false;
        }

        for total in [&mut admitted.all, admitted.by_network.entry(self.network).or_default()] {
            total.count += 1;
            total.weight += self.weight;
        }
        state.charge = Some(self.account.charge(MemoryUse::Standing, self.bytes));
        state.spare = None;
        state.operator = None;
        true
    }

    /// Returns the turns that the connections of this address share; `None` on a spare place, which lasts too briefly
    /// for a wait.
    pub fn turns_of_address(&self) -> Option<Turns> {
        self.is_admitted().then(|| lock(&self.limit.admitted).turns.entry(self.network).or_default().clone())
    }

    /// Keeps a spare connection open for a call of an operator or of monitoring.
    pub fn begin_operator_call(self: &Arc<Self>) -> SpareCallGuard {
        let mut state = lock(&self.state);
        state.calls += 1;
        if state.spare.is_some() && state.operator.is_none() {
            state.operator = self.limit.operators.clone().try_acquire_owned().ok();
        }
        SpareCallGuard(self.clone())
    }

    /// Completes when the connection must leave its spare place; never once it is admitted.
    async fn spare_time_over(&self) {
        while !self.is_admitted() {
            sleep(SPARE_TURN).await;
            if self.must_leave() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Returns false for a spare connection.
    pub fn is_admitted(&self) -> bool {
        lock(&self.state).charge.is_some()
    }

    fn must_leave(&self) -> bool {
        let state = lock(&self.state);
        let is_idle = state.calls == 0 && state.idle_since.elapsed() >= SPARE_IDLE;
        let is_in_the_way = state.operator.is_none() && self.limit.spares.available_permits() == 0;
        state.spare.is_some() && (is_idle || is_in_the_way)
    }
}

impl Drop for ConnectionPlace {
    fn drop(&mut self) {
        if !self.is_admitted() {
            return;
        }
        let admitted = &mut *lock(&self.limit.admitted);
        let own = admitted.by_network.entry(self.network).or_default();
        for total in [&mut admitted.all, &mut *own] {
            total.count -= 1;
            total.weight -= self.weight;
        }
        if own.count == 0 {
            admitted.by_network.remove(&self.network);
            admitted.turns.remove(&self.network);
        }
    }
}

/// Call on a spare connection, which is in progress until this value is dropped.
pub struct SpareCallGuard(Arc<ConnectionPlace>);

impl Drop for SpareCallGuard {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.calls -= 1;
        state.idle_since = Instant::now();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds the lock")
}

#[cfg(test)]
mod tests {
    use super::ConnectionPurpose::{NewWork, Reconnect};
    use super::*;

    fn fill(limit: &Arc<ConnectionLimit>, host: u8, purpose: ConnectionPurpose) -> Vec<ConnectionPlace> {
        let places = (0..1_000).map(|_| limit.place([10, 0, 0, host].into(), 1_000));
        places.take_while(|place| place.admit(purpose)).collect()
    }

    #[test]
    fn leaks_leave_room_for_reconnects_and_other_addresses() {
        // The setting, the files and the memory each allow 128 connections.
        for (count, files, bytes) in [(128, 9_999, 1 << 30), (9_999, 192, 1 << 30), (9_999, 9_999, 384_000)] {
            let ledger = Ledger::new(bytes);
            let limit =
                ConnectionLimit::new(count, files, ledger.clone(), Logger::root(slog::Discard, slog::o!()));
            let clients = [(1, NewWork), (1, Reconnect), (2, NewWork), (3, NewWork)];
            let places = clients.map(|(host, purpose)| fill(&limit, host, purpose));
            assert_eq!(places.each_ref().map(Vec::len), [128, 8, 4, 2]);
            assert_eq!(limit.usage().limit, 128);
            assert_eq!(limit.usage().largest, Some(([10, 0, 0, 1].into(), 136)));
            assert_eq!(ledger.used(MemoryUse::Standing), 142_000);

            drop(places);
            assert_eq!((limit.usage().largest, ledger.used(MemoryUse::Standing)), (None, 0));
        }
    }

    #[test]
    fn streams_that_fill_the_ledger_leave_room_for_some_connections_of_other_addresses() {
        let ledger = Ledger::new(3 << 20);
        let limit =
            ConnectionLimit::new(9_999, 9_999, ledger.clone(), Logger::root(slog::Discard, slog::o!()));
        let first = limit.place([10, 0, 0, 1].into(), 1_000);
        let _streams = first.account.charge(MemoryUse::Standing, 2 << 20);

        let places: Vec<_> = (2..=10).map(|host| fill(&limit, host, NewWork)).collect();
        assert_eq!(Vec::from_iter(places.iter().map(Vec::len)), [8, 8, 8, 8, 8, 8, 8, 8, 0]);
        drop(places);
        assert_eq!(fill(&limit, 10, NewWork).len(), 8);
    }
}
