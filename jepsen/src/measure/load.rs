//! Sends calls through the client library in an open loop: each is due at a fixed time, whether or not earlier ones
//! have been answered.

use super::cannot;
use crate::run::RunError;
use bytes::Bytes;
use oarlock_bench::PreciseTimer;
use oarlock_client::Client;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, JoinSet};

/// Maximum number of unanswered calls. Further ones are not sent, and count as failed.
const PENDING_MAX: usize = 20_000;
const VALUE: Bytes = Bytes::from_static(&[b'v'; 256]);

/// Kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallKind {
    Put,
    /// A linearizable read of one key.
    Read,
    /// A transaction that writes a key if its revision is still the one that the client knows. A conflict counts as
    /// success: it happens when the previous update of the key is still under way.
    GuardedUpdate,
    /// A put of a key that no other call writes: [`numbered_key`] of the call's number.
    Insert,
    /// An insert that succeeds only when it is covered.
    CoveredInsert,
}

impl CallKind {
    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::Put => "puts",
            Self::Read => "reads",
            Self::GuardedUpdate => "guarded updates",
            Self::Insert => "inserts",
            Self::CoveredInsert => "covered inserts",
        }
    }
}

/// A finished call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) kind: CallKind,
    /// Position among the calls of its load.
    pub(super) number: usize,
    pub(super) due: Instant,
    /// Time of the response; `None` if the call failed.
    pub(super) succeeded: Option<Instant>,
    /// Revision of a successful put or insert; otherwise 0.
    pub(super) revision: u64,
}

/// Returns the key with this number below a prefix.
pub(super) fn numbered_key(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:08}")
}

/// Kinds of calls that take turns, and how many of each kind are due in a second. There are as many keys, so each key
/// is used once a second.
#[derive(Clone, Copy)]
pub(super) struct Mix {
    pub(super) kinds: &'static [CallKind],
    pub(super) rate: u32,
}

struct Shared {
    client: Client,
    prefix: String,
    /// Each key with its last known revision.
    keys: Vec<(Bytes, AtomicU64)>,
    finished: Mutex<Vec<Call>>,
    is_stopped: AtomicBool,
}

/// A client that sends calls. Dropping it cancels them.
pub(super) struct OpenLoopLoad {
    shared: Arc<Shared>,
    sender: JoinHandle<()>,
}

impl OpenLoopLoad {
    pub(super) fn start(client: Client, mix: Mix) -> Result<Self, RunError> {
        Self::start_below(client, mix, "/measure/".into())
    }

    /// Starts calls whose keys have this prefix.
    pub(super) fn start_below(client: Client, mix: Mix, prefix: String) -> Result<Self, RunError> {
        let timer = PreciseTimer::new().map_err(cannot("create a timer"))?;
        let keys = (0..mix.rate as usize)
            .map(|key| (numbered_key(&prefix, key).into(), AtomicU64::new(0)))
            .collect();
        let shared =
            Arc::new(Shared { client, prefix, keys, finished: Mutex::default(), is_stopped: false.into() });
        Ok(Self { sender: tokio::spawn(send(shared.clone(), mix, timer)), shared })
    }

    pub(super) fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Returns the time of the first success among the calls that were due after `moment`.
    pub(super) fn first_success_after(&self, moment: Instant) -> Option<Instant> {
        self.shared.finished().iter().filter(|call| call.due > moment).filter_map(|call| call.succeeded).min()
    }

    /// Returns the time of the first successful write with this revision or a higher one.
    pub(super) fn first_write_from(&self, revision: u64) -> Option<Instant> {
        let finished = self.shared.finished();
        finished.iter().filter(|call| call.revision >= revision).filter_map(|call| call.succeeded).min()
    }

    /// Cancels the calls that are under way, as if the client had died, and returns the finished ones.
    pub(super) async fn cancel(mut self) -> Vec<Call> {
        self.sender.abort();
        let _ = (&mut self.sender).await; // the error says that it was cancelled
        std::mem::take(&mut *self.shared.finished())
    }

    /// Stops sending, waits for all calls that were due, and returns them.
    pub(super) async fn finish(mut self) -> Result<Vec<Call>, RunError> {
        self.shared.is_stopped.store(true, Relaxed);
        (&mut self.sender).await.map_err(cannot("finish the calls"))?;
        Ok(std::mem::take(&mut *self.shared.finished()))
    }
}

impl Drop for OpenLoopLoad {
    fn drop(&mut self) {
        self.sender.abort();
    }
}

async fn send(shared: Arc<Shared>, mix: Mix, timer: PreciseTimer) {
    let interval = Duration::from_secs(1).div_f64(f64::from(mix.rate) * mix.kinds.len() as f64);
    let (mut due, mut stopped) = (Instant::now(), None);
    let mut pending = JoinSet::new();
    for number in 0.. {
        let (kind, key) = (mix.kinds[number % mix.kinds.len()], number / mix.kinds.len() % shared.keys.len());
        due += interval;
        timer.until(due).await;
        // A sender that has fallen behind still sends what was due, or the slowest calls would be missing.
        if shared.is_stopped.load(Relaxed) && due >= *stopped.get_or_insert_with(Instant::now) {
            break;
        }
        while pending.try_join_next().is_some() {}
        if pending.len() >= PENDING_MAX {
            shared.finished().push(Call { kind, number, due, succeeded: None, revision: 0 });
            continue;
        }
        let shared = shared.clone();
        pending.spawn(async move {
            let revision = shared.call(kind, key, number).await.ok();
            let (succeeded, revision) = (revision.map(|_| Instant::now()), revision.unwrap_or(0));
            shared.finished().push(Call { kind, number, due, succeeded, revision });
        });
        // The timer does not yield while the sender is behind.
        tokio::task::coop::consume_budget().await;
    }
    pending.join_all().await;
}

impl Shared {
    /// Makes one call. Returns the revision of a put or insert, and otherwise 0.
    async fn call(&self, kind: CallKind, key: usize, number: usize) -> oarlock_client::Result<u64> {
        let (key, revision) = &self.keys[key];
        let insert = || self.client.put(numbered_key(&self.prefix, number), VALUE);
        match kind {
            CallKind::Put => Ok(self.client.put(key.clone(), VALUE).await?.revision),
            CallKind::Insert => Ok(insert().await?.revision),
            CallKind::CoveredInsert => Ok(insert().covered().await?.revision),
            CallKind::Read => self.client.get(key.clone()).await.map(|_| 0),
            CallKind::GuardedUpdate => {
                let outcome = self.client.cas(key.clone(), revision.load(Relaxed), VALUE).await?;
                let current = outcome.unwrap_or_else(|record| record.map_or(0, |record| record.mod_revision));
                revision.fetch_max(current, Relaxed);
                Ok(0)
            }
        }
    }

    fn finished(&self) -> MutexGuard<'_, Vec<Call>> {
        self.finished.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
