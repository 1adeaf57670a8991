//! Double barrier: a number of participants start together and finish together, repeatedly.
//!
//! # Model
//! [`enter`](DoubleBarrier::enter) waits until `size` participants are there, and [`leave`](Inside::leave)
//! until all of them have left. After that, the same barrier serves the next generation. Participants that
//! come while a generation is inside wait for the next one.
//!
//! # Keys
//! * `{path}/members/{session}-{random}`: one key for each participant, owned by its session.
//! * `{path}/open`: the mark, which exists while a generation is inside. Its mod revision is the number of the
//!   generation. Participants only watch this key, not each other.
//!
//! # Guarantees
//! The entry that makes the barrier complete also opens it, in the same transaction. So no participant can disappear
//! between "enough are there" and "start" without being noticed. The last participant to leave closes the barrier in
//! the same way. Each `enter` belongs to exactly one generation.
//!
//! # Failure model
//! A participant that dies, or whose session is lost, no longer counts:
//! * Before the barrier opens, the others wait for a replacement, or until their time limit. Then
//!   [`enter_for`](DoubleBarrier::enter_for) either withdraws its entry or is inside, never both.
//! * Inside, the others leave without it. No participant hangs.
//!
//! Dropping the future of `enter`, or an [`Inside`], withdraws. If participants name different sizes, at least
//! one of them gets an error and withdraws.
//!
//! ```no_run
//! use oarlock_client::recipes::double_barrier::DoubleBarrier;
//! use oarlock_client::Session;
//!
//! # async fn example(session: Session) -> oarlock_client::Result<()> {
//! let barrier = DoubleBarrier::new(&session, "/jobs/17/rounds", 3);
//! for round in 0..10 {
//!     let inside = barrier.enter().await?; // three are here
//!     println!("round {round} is generation {}", inside.generation());
//!     inside.leave().await?; // all three are done, or dead
//! }
//! # Ok(())
//! # }
//! ```

mod entry;
mod participants;

pub use entry::Inside;
pub use participants::{Occupancy, Participant, Participants};

use crate::error::{Error, Result};
use crate::recipes::common::{RecipeKeys, retry_temporary_errors, while_alive, within};
use crate::recipes::informer::{Informer, Snapshot};
use crate::session::Session;
use crate::txn::{TxnOutcome, compare, op};
use crate::types::key;
use bytes::Bytes;
use entry::BarrierEntry;
use oarlock_proto::v1::{self, op_result};
use std::sync::Arc;
use std::time::Duration;

const MEMBERS: &str = "members/";
const OPEN: &str = "open";
/// Interval between checks for events that the mark does not show: a participant died inside, this participant's entry
/// was removed, or another participant expects a different size.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Double barrier that is entered through a session. Cheap to clone.
#[derive(Clone)]
pub struct DoubleBarrier {
    session: Session,
    keys: Arc<RecipeKeys>,
    size: u64,
}

/// Result of an attempt to enter.
#[derive(Debug, PartialEq, Eq)]
enum EntryAttempt {
    /// The entry exists. It was the last one needed, and opened the barrier.
    Opened,
    /// The entry exists.
    Waiting,
    /// A generation is inside, so no entry was made.
    Occupied,
}

impl DoubleBarrier {
    /// Creates a handle for the barrier at a path for `size` participants, at least 1. All participants must use the
    /// same size.
    pub fn new(session: &Session, path: impl Into<String>, size: u64) -> Self {
        Self { session: session.clone(), keys: Arc::new(RecipeKeys::new(path)), size: size.max(1) }
    }

    /// Waits until `size` participants are there.
    ///
    /// # Errors
    /// [`Error::SessionLost`]; [`Error::Invalid`] if another participant expects a different size.
    pub async fn enter(&self) -> Result<Inside> {
        let view = self.view();
        let (entry, begun) = self.take_place(&view).await?;
        let generation = self.wait_open(&view, &entry, begun).await?;
        Ok(Inside::new(entry, view, generation))
    }

    /// Enters like [`enter`](Self::enter), but waits for at most `timeout`. Returns `None` if there were not enough
    /// participants; the entry is then withdrawn.
    ///
    /// # Errors
    /// Same as for [`enter`](Self::enter).
    pub async fn enter_for(&self, timeout: Duration) -> Result<Option<Inside>> {
        let end = tokio::time::Instant::now() + timeout.min(crate::milliseconds::TIME_LIMIT_MAX);
        let view = self.view();
        let Some((entry, begun)) = within(timeout, self.take_place(&view)).await? else {
            return Ok(None);
        };
        let left = end.saturating_duration_since(tokio::time::Instant::now());
        let generation = match within(left, self.wait_open(&view, &entry, begun)).await? {
            Some(generation) => generation,
            None => match self.withdraw(&entry).await? {
                None => {
                    entry.forget();
                    return Ok(None);
                }
                Some(generation) => generation,
            },
        };
        Ok(Some(Inside::new(entry, view, generation)))
    }

    /// Enters, and leaves without waiting for the others, as with a cyclic barrier. Returns the number of the
    /// generation.
    ///
    /// # Errors
    /// Same as for [`enter`](Self::enter).
    pub async fn pass(&self) -> Result<u64> {
        let inside = self.enter().await?;
        let generation = inside.generation();
        inside.leave_now().await?;
        Ok(generation)
    }

    fn view(&self) -> Informer<Bytes> {
        Informer::raw(self.session.client(), key(self.keys.key(OPEN)))
    }

    /// Waits until no generation is inside, and enters. Returns the entry and its revision.
    async fn take_place(&self, view: &Informer<Bytes>) -> Result<(BarrierEntry, u64)> {
        loop {
            let name = format!("{MEMBERS}{:016x}-{:08x}", self.session.id(), rand::random::<u32>());
            let me = Bytes::from(self.keys.key(name));
            // The entry may exist from here on. Dropping this value removes it.
            let entry = BarrierEntry::new(self.session.clone(), self.keys.clone(), me);
            let outcome = self.attempt(&entry.me).await?;
            match attempt_of(&outcome, self.size) {
                EntryAttempt::Opened | EntryAttempt::Waiting => return Ok((entry, outcome.revision)),
                EntryAttempt::Occupied => entry.forget(),
            }
            // No entry was created, because a generation is inside. Try again when it has left.
            let outside = |all: &Snapshot<Bytes>| {
                let is_free = all.get(self.keys.key(OPEN)).is_none();
                (all.revision() >= outcome.revision && is_free).then_some(Ok(()))
            };
            while_alive(&self.session, within(CHECK_INTERVAL, view.until(outside))).await?;
        }
    }

    /// Tries to enter with one transaction. It enters and opens the barrier, or only enters, or clears the
    /// mark that dead participants left and enters.
    async fn attempt(&self, me: &Bytes) -> Result<TxnOutcome> {
        let open = self.keys.key(OPEN);
        let inside = || compare::count(self.keys.range(MEMBERS));
        let entry = || op::put_owned(me.clone(), self.size.to_string(), self.session.id());
        let mark = || op::put(open.clone(), self.size.to_string());
        let over = if self.size == 1 { mark() } else { op::delete(key(open.clone())) };
        let leftover = v1::Txn {
            compare: vec![compare::version(open.clone()).gt(0_u64), inside().eq(0_u64)],
            then: vec![entry(), over],
            otherwise: Vec::new(),
        };
        let early = v1::Txn {
            compare: vec![compare::version(open.clone()).eq(0_u64), inside().ne(self.size - 1)],
            then: vec![entry()],
            otherwise: vec![op::txn(leftover)],
        };
        let txn = self.session.txn();
        txn.when(compare::version(open.clone()).eq(0_u64))
            .when(inside().eq(self.size - 1))
            .then(entry())
            .then(mark())
            .otherwise(op::txn(early))
            .await
    }

    /// Waits for a mark that is newer than the entry, and returns its revision. The mark cannot be missed, because it
    /// exists until all participants have left, including this one.
    async fn wait_open(&self, view: &Informer<Bytes>, entry: &BarrierEntry, begun: u64) -> Result<u64> {
        let opened = |all: &Snapshot<Bytes>| {
            let mark = all.get(self.keys.key(OPEN)).filter(|mark| mark.mod_revision >= begun)?;
            Some(Ok(mark.mod_revision))
        };
        let waited = async {
            loop {
                if let Some(generation) = self.look(entry, begun).await? {
                    return Ok(generation);
                }
                if let Some(generation) = within(CHECK_INTERVAL, view.until(opened)).await? {
                    return Ok(generation);
                }
            }
        };
        while_alive(&self.session, waited).await
    }

    /// Returns the number of the generation if the barrier has opened since the entry.
    async fn look(&self, entry: &BarrierEntry, begun: u64) -> Result<Option<u64>> {
        let client = self.session.client();
        let members = || client.range(self.keys.range(MEMBERS)).limit(1);
        let own = || client.range(key(entry.me.clone()));
        let mark = || client.range(key(self.keys.key(OPEN)));
        // Reading the first and the last entry is enough: if participants disagree about the size, at least one of them
        // sees an entry with another size than its own.
        let pages = retry_temporary_errors(|| client.ranges([own(), mark(), members(), members().reverse()]));
        let mut found = pages.await?.into_iter().map(|page| page.records.into_iter().next());
        let (own, mark) = (found.next().flatten(), found.next().flatten());
        let mine = self.size.to_string();
        if let Some(other) = found.flatten().find(|other| other.value != mine) {
            return Err(self.disagreement(&other.text()));
        }
        let generation = mark.map(|mark| mark.mod_revision).filter(|generation| *generation >= begun);
        if generation.is_none() && own.is_none() {
            let cause = "its entry in the barrier is gone".to_owned();
            return Err(Error::SessionLost { session: self.session.id(), cause });
        }
        Ok(generation)
    }

    fn disagreement(&self, theirs: &str) -> Error {
        let (path, mine) = (self.keys.path(), self.size);
        let message = format!(
            "the barrier {path} is for {mine} participants here and for {theirs} elsewhere; they must agree"
        );
        Error::Invalid { message }
    }

    /// Removes the entry, unless the barrier has opened. If it has, returns the number of the generation.
    async fn withdraw(&self, entry: &BarrierEntry) -> Result<Option<u64>> {
        let open = self.keys.key(OPEN);
        let outcome = self
            .session
            .txn()
            .when(compare::version(open.clone()).eq(0_u64))
            .then(op::delete(key(entry.me.clone())))
            .otherwise(op::get(open))
            .await?;
        Ok(outcome.first_record().map(|open| open.mod_revision))
    }
}

fn attempt_of(outcome: &TxnOutcome, size: u64) -> EntryAttempt {
    if outcome.succeeded {
        return EntryAttempt::Opened;
    }
    let within = |results: &[v1::OpResult]| match results.first().and_then(|first| first.result.clone()) {
        Some(op_result::Result::Txn(inner)) => Some(inner),
        _ => None,
    };
    let Some(early) = within(&outcome.results) else { return EntryAttempt::Occupied };
    if early.succeeded {
        return EntryAttempt::Waiting;
    }
    match within(&early.results) {
        Some(leftover) if leftover.succeeded && size == 1 => EntryAttempt::Opened,
        Some(leftover) if leftover.succeeded => EntryAttempt::Waiting,
        Some(_) | None => EntryAttempt::Occupied,
    }
}
