//! Work queue: workers claim items, process them, and complete each exactly once.
//!
//! Designed for hundreds of important items per second, for example jobs and commands, and not for event streams.
//!
//! # Model
//! An item is a sequence of bytes with a priority. A [worker](Worker) claims an item, works on it, and completes it.
//! The claim lasts as long as the worker's session, so there is no time limit for the work, and nothing to renew. If
//! the worker dies, the item can be claimed again when the session has ended, and has one attempt less. An item without
//! attempts left is set aside as *dead*, with the last reason.
//!
//! # Keys
//! * `{path}/items/{id}`: the content. The id consists of the priority and a number from the server.
//! * `{path}/claims/{id}`: the worker that has the item. The key is owned by the worker's session, and its
//!   create revision is the claim's [token](Claim::token).
//! * `{path}/attempts/{id}`: the number of times that the item was claimed.
//! * `{path}/holds/{id}`: the time at which a failed item may be tried again.
//! * `{path}/delayed/{due}-{random}`: the content of an item that is not due yet.
//! * `{path}/dead/{id}` and `{path}/reasons/{id}`: the content of an item that was set aside, and the reason
//!   of its last failure.
//!
//! # Guarantees
//! * An item is put once, completed once, and claimed by one session at a time. Completing, failing and releasing are
//!   single transactions, guarded by the claim's token. So they fail for a worker that was paused until its session had
//!   expired. The results of the work can be written [in the same transaction](Claim::complete_with), and then happen
//!   exactly once.
//! * No wake-up is lost. Idle workers write nothing, and each member wakes only one of them for an item.
//! * Items with a lower priority number come first, then first in, first out. If another worker was faster, a
//!   worker takes one of the next few items.
//!
//! # Failure model
//! The work on an item may begin more than once after a worker's death. So write its results with the
//! completion, or guard them with the token. Delays are measured by wall clocks.
//!
//! [`Queue::consumer`] runs a function for each item, through outages and until the client shuts down. A [`Worker`] gives
//! you control over each step:
//!
//! ```no_run
//! use oarlock_client::recipes::queue::Queue;
//! use oarlock_client::{Session, op};
//!
//! # async fn example(session: Session) -> oarlock_client::Result<()> {
//! let queue = Queue::new(session.client(), "/queues/mail").attempts(5);
//! queue.put("to: alice").await?;
//! let mut worker = queue.worker(&session, "worker-3");
//! loop {
//!     let claim = worker.claim().await?;
//!     match std::str::from_utf8(claim.payload()) {
//!         Ok(mail) => {
//!             println!("attempt {}: sending {mail}", claim.attempt());
//!             let sent = op::put(format!("/sent/{}", claim.id()), "yes");
//!             claim.complete_with([sent]).await?;
//!         }
//!         Err(error) => {
//!             claim.fail(&error.to_string()).await?;
//!         }
//!     }
//! }
//! # }
//! ```

mod claim;
mod consumer;
mod fallback;
mod head;
mod id;
mod inspection;
mod worker;

pub use claim::{Claim, Fate};
pub use consumer::QueueConsumer;
pub use head::HeadItem;
pub use inspection::{DeadItem, DelayedItem, PendingItem, Stats};
pub use worker::Worker;

use super::common::{RecipeKeys, Via};
use crate::error::{Error, Result};
use crate::milliseconds::now_ms;
use crate::session::Session;
use crate::txn::op;
use bytes::Bytes;
use oarlock_proto::v1;
use std::sync::Arc;
use std::time::Duration;

const ITEMS: &str = "items/";
const CLAIMS: &str = "claims/";
const ATTEMPTS: &str = "attempts/";
const DELAYED: &str = "delayed/";
const HOLDS: &str = "holds/";
const DEAD: &str = "dead/";
const REASONS: &str = "reasons/";

/// Default number of attempts.
const ATTEMPTS_DEFAULT: u32 = 3;
/// Default priority.
const PRIORITY_DEFAULT: u8 = 100;

/// Maximum time for which the server remembers a write by its name.
const NAMES_KEPT: Duration = Duration::from_secs(24 * 60 * 60);

/// Time for which the server remembers the outcome of a claim, or of its end. It is log time, which stands still while
/// the cluster has no leader.
const OUTCOMES_KEPT: Duration = Duration::from_secs(60);

/// Queue of items. Cheap to clone.
#[derive(Clone)]
pub struct Queue {
    via: Via,
    keys: Arc<RecipeKeys>,
    attempts: u32,
}

/// Options for a new item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PutOptions {
    /// Items with a lower number are claimed first. Default: 100.
    pub priority: u8,
    /// Time before the item can be claimed.
    pub delay: Duration,
}

impl Default for PutOptions {
    fn default() -> Self {
        Self { priority: PRIORITY_DEFAULT, delay: Duration::ZERO }
    }
}

impl Queue {
    /// Creates a handle for the queue at a path.
    pub fn new(via: impl Into<Via>, path: impl Into<String>) -> Self {
        Self { via: via.into(), keys: Arc::new(RecipeKeys::new(path)), attempts: ATTEMPTS_DEFAULT }
    }

    /// Sets the number of attempts before an item is set aside; at least 1. Default: 3. The setting of the worker
    /// applies.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts.max(1);
        self
    }

    /// Puts an item exactly once. Returns its id.
    ///
    /// # Errors
    /// After [`Error::Unknown`] the item may have been put.
    pub async fn put(&self, payload: impl Into<Bytes>) -> Result<String> {
        self.put_with(payload, PutOptions::default()).await
    }

    /// Puts an item with a priority or a delay. Returns its id. A delayed item gets another id when it is
    /// due.
    ///
    /// # Errors
    /// Same as for [`put`](Self::put).
    pub async fn put_with(&self, payload: impl Into<Bytes>, options: PutOptions) -> Result<String> {
        if options.delay.is_zero() {
            let prefix = self.key(ITEMS, &id::prefix(options.priority));
            let made = self.via.txn().then(op::put_sequential(prefix, payload)).await?.first_key()?;
            return self.id_of(ITEMS, &made);
        }
        let id = id::delayed(now_ms(), options.delay, options.priority);
        self.via.put(self.key(DELAYED, &id), payload).await?;
        Ok(id)
    }

    /// Puts an item under a name of 1 to 256 bytes. For a day, further calls with this name, by any process
    /// of the same user, put nothing and return the id of the first item. All queues share these names.
    ///
    /// # Errors
    /// Same as for [`put`](Self::put). Repeat the call with the same name.
    pub async fn put_once(&self, name: impl Into<Bytes>, payload: impl Into<Bytes>) -> Result<String> {
        let txn = self.via.client().txn().then(self.item(payload)).once(name, NAMES_KEPT);
        self.id_of(ITEMS, &txn.await?.first_key()?)
    }

    /// Returns the operation that puts an item, for use in a transaction with other operations.
    pub fn item(&self, payload: impl Into<Bytes>) -> v1::Op {
        op::put_sequential(self.key(ITEMS, &id::prefix(PRIORITY_DEFAULT)), payload)
    }

    /// Creates a worker of this queue. The name is only shown to operators.
    pub fn worker(&self, session: &Session, name: impl Into<String>) -> Worker {
        Worker::new(self.clone(), session.clone(), name.into())
    }

    fn id_of(&self, part: &str, key: &[u8]) -> Result<String> {
        self.keys.rest(part, key).map(str::to_owned).ok_or_else(|| {
            let key = String::from_utf8_lossy(key);
            Error::Unknown { message: format!("the service put the item under {key}, which is elsewhere") }
        })
    }

    fn key(&self, part: &str, id: &str) -> String {
        self.keys.key(format_args!("{part}{id}"))
    }
}
