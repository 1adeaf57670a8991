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
}

impl CallKind {
    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::Put => "puts",
            Self::Read => "reads",
            Self::GuardedUpdate => "guarded updates",
        }
    }
}

/// A finished call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) kind: CallKind,
    pub(super) due: Instant,
    /// Time of the response; `None` if the call failed.
    pub(super) succeeded: Option<Instant>,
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
        let timer = PreciseTimer::new().map_err(cannot("create a timer"))?;
        let keys =
            (0..mix.rate).map(|key| (format!("/measure/{key:08}").into(), AtomicU64::new(0))).collect();
        let shared = Arc::new(Shared { client, keys, finished: Mutex::default(), is_stopped: false.into() });
        Ok(Self { sender: tokio::spawn(send(shared.clone(), mix, timer)), shared })
    }

    pub(super) fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Returns the time of the first success among the calls that were due after `moment`.
    pub(super) fn first_success_after(&self, moment: Instant) -> Option<Instant> {
        self.shared.finished().iter().filter(|call| call.due > moment).filter_map(|call| call.succeeded).min()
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
    for turn in 0.. {
        let (kind, key) = (mix.kinds[turn % mix.kinds.len()], turn / mix.kinds.len() % shared.keys.len());
        due += interval;
        timer.until(due).await;
        // A sender that has fallen behind still sends what was due, or the slowest calls would be missing.
        if shared.is_stopped.load(Relaxed) && due >= *stopped.get_or_insert_with(Instant::now) {
            break;
        }
        while pending.try_join_next().is_some() {}
        if pending.len() >= PENDING_MAX {
            shared.finished().push(Call { kind, due, succeeded: None });
            continue;
        }
        let shared = shared.clone();
        pending.spawn(async move {
            let succeeded = shared.call(kind, key).await.ok().map(|()| Instant::now());
            shared.finished().push(Call { kind, due, succeeded });
        });
        // The timer does not yield while the sender is behind.
        tokio::task::coop::consume_budget().await;
    }
    pending.join_all().await;
}

impl Shared {
    async fn call(&self, kind: CallKind, key: usize) -> oarlock_client::Result<()> {
        let (key, revision) = &self.keys[key];
        match kind {
            CallKind::Put => self.client.put(key.clone(), VALUE).await.map(drop),
            CallKind::Read => self.client.get(key.clone()).await.map(drop),
            CallKind::GuardedUpdate => {
                let outcome = self.client.cas(key.clone(), revision.load(Relaxed), VALUE).await?;
                let current = outcome.unwrap_or_else(|record| record.map_or(0, |record| record.mod_revision));
                revision.fetch_max(current, Relaxed);
                Ok(())
            }
        }
    }

    fn finished(&self) -> MutexGuard<'_, Vec<Call>> {
        self.finished.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
