//! Lane of a key: runs the requests of one key in order.
//!
//! A request begins with the state that the previous one has left, while that state is still being written to the log
//! (speculative execution). If the log rejects the write, all running requests are dropped and start again from the
//! state in the log, this time without speculative execution. Interleaved requests run concurrently, and the changes
//! that a handler makes between two steps take effect atomically.
//!
//! A request that is set aside is *parked* in its lane until its record changes. If it holds its key, no other request
//! begins meanwhile.

use super::engine::ReplicaEngine;
use super::job::{JobResult, RequestJob, state};
use super::ledger::{KeyLedger, LedgerRefusal};
use super::rules::ReplicaRule;
use super::run::RunContext;
use super::turn::{AsideRequest, QueuedRequest, TurnResult, changed_in_log};
use crate::records::StateValues;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use oarlock_steps::KeySpan;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

/// Maximum number of requests whose results may be on their way into the log before the next request waits.
const AHEAD_MAX: usize = 64;
/// Maximum number of interleaved requests of one key.
const INTERLEAVED_MAX: usize = 64;

/// Message to a lane.
pub(crate) enum LaneMessage {
    /// Open requests of the key, by the revisions that stored them. If one of them was just stored, the message also
    /// contains the state and its revision at that time. A client may wait for one of them.
    Open {
        open: Vec<(u64, String)>,
        fresh: Option<Box<(RequestJob, StateValues, u64)>>,
        wanted: Option<String>,
    },
    /// A client is about to store the request with this id.
    Storing(String),
    /// A task has stopped using the lane. A client names the request that it has waited for.
    Left(Option<String>),
    /// The key belongs to another replica now.
    Over,
}

pub(crate) struct KeyLane {
    engine: Arc<ReplicaEngine>,
    key: String,
    epoch: u64,
    inbox: UnboundedReceiver<LaneMessage>,
    /// Requests that have not begun, in their order.
    queue: BTreeMap<u64, QueuedRequest>,
    /// Ids of the requests that clients are storing. The lane may hear of one from another task first, and would then
    /// take it for an interrupted request, whose first call may have been sent.
    storing: BTreeSet<String>,
    /// Ids of the requests that have begun and are not completed in the log.
    begun: BTreeMap<u64, String>,
    /// Requests that are set aside.
    parked: BTreeMap<u64, ParkedRequest>,
    /// One future for each parked request, which returns its position when it is to be read again.
    watchers: FuturesUnordered<BoxFuture<'static, u64>>,
    /// Revision of the last request that has begun. Earlier open requests are running, or have been completed since.
    last: u64,
    /// State with its revision, if known.
    state: Option<(StateValues, u64)>,
    has_begun: bool,
    /// Number of the next requests that must wait for the log instead of running speculatively.
    non_speculative_turns: usize,
}

/// Request that is set aside.
struct ParkedRequest {
    id: String,
    holds_key: bool,
    /// Sender whose drop ends the request's watcher at once.
    wake: Option<oneshot::Sender<()>>,
}

/// Turns, each of which returns the position and the id of its request.
type RunningRequests = FuturesUnordered<BoxFuture<'static, (u64, String, TurnResult)>>;

impl KeyLane {
    pub(crate) fn new(
        engine: Arc<ReplicaEngine>,
        key: String,
        epoch: u64,
        inbox: UnboundedReceiver<LaneMessage>,
    ) -> Self {
        Self {
            engine,
            key,
            epoch,
            inbox,
            queue: BTreeMap::new(),
            storing: BTreeSet::new(),
            begun: BTreeMap::new(),
            parked: BTreeMap::new(),
            watchers: FuturesUnordered::new(),
            last: 0,
            state: None,
            has_begun: false,
            non_speculative_turns: 0,
        }
    }

    /// Runs requests until there are none, or until another replica owns the key.
    pub(crate) async fn run(mut self) {
        while let Some(refusal) = self.run_requests().await {
            match refusal {
                LedgerRefusal::Epoch => return self.engine.lost_key(&self.key, self.epoch),
                LedgerRefusal::Basis => self.begin_again(),
            }
        }
    }

    /// Puts all requests that have begun back into the queue, after their runs were dropped.
    fn begin_again(&mut self) {
        for (revision, id) in take(&mut self.begun) {
            self.requeue(revision, id);
        }
        self.non_speculative_turns = self.queue.len();
        self.state = None;
    }

    /// Gives a request another turn, in which it is read from the log.
    fn requeue(&mut self, revision: u64, id: String) {
        let before = self.queue.insert(revision, QueuedRequest { id, fresh: None, has_had_turn: true });
        assert!(before.is_none(), "a request is either queued, begun or parked");
    }

    /// Runs requests until the log rejects an entry. Returns `None` when there is nothing more to do.
    async fn run_requests(&mut self) -> Option<LedgerRefusal> {
        while self.queue.is_empty() && self.parked.is_empty() {
            if self.engine.retire(&self.key, self.epoch, &self.inbox) {
                return None;
            }
            let item = self.inbox.recv().await?;
            self.take(item)?;
        }

        let (values, revision) = self.read_state().await;
        let engine = self.engine.clone();
        let key = self.key.clone();
        let ledger = Arc::new(KeyLedger::new(values, revision));
        let mut refused = pin!(ledger.write_entries(&engine, &key, self.epoch));
        let mut progress = ledger.progress();
        let mut turns = RunningRequests::new();

        loop {
            self.settle(&ledger);
            self.begin_turns(&ledger, &turns);
            let has_requests = !(self.queue.is_empty() && self.begun.is_empty() && self.parked.is_empty());
            if !has_requests
                && turns.is_empty()
                && ledger.is_stored()
                && engine.retire(&key, self.epoch, &self.inbox)
            {
                return None;
            }

            tokio::select! {
                biased;
                refusal = &mut refused => return Some(refusal),
                Some((revision, id, result)) = turns.next(), if !turns.is_empty() => {
                    if let Err(refusal) = self.turn_ended(revision, id, result) {
                        return Some(refusal);
                    }
                }
                Some(revision) = self.watchers.next(), if !self.watchers.is_empty() => {
                    let parked = self.parked.remove(&revision).expect("each watcher has its request");
                    self.requeue(revision, parked.id);
                }
                Ok(()) = progress.changed() => {}
                item = self.inbox.recv() => self.take(item?)?,
            }
        }
    }

    /// Handles a message. Returns `None` if the lane has to end.
    fn take(&mut self, item: LaneMessage) -> Option<()> {
        let (open, fresh, wanted) = match item {
            LaneMessage::Open { open, fresh, wanted } => (open, fresh, wanted),
            LaneMessage::Storing(id) => {
                self.storing.insert(id);
                return Some(());
            }
            LaneMessage::Left(wanted) => (Vec::new(), None, wanted),
            LaneMessage::Over => return None,
        };
        if let Some(id) = &wanted {
            self.storing.remove(id);
        }

        for (revision, id) in open {
            let is_wanted = wanted.as_ref() == Some(&id);
            if let Some(parked) = self.parked.get_mut(&revision) {
                // The client is answered from the log, because an operator may have retried the request a moment ago.
                if is_wanted {
                    parked.wake = None;
                }
                continue;
            }

            let is_known = self.begun.contains_key(&revision) || self.queue.contains_key(&revision);
            let is_past = revision <= self.last;
            if !is_known && (!is_past || is_wanted) {
                self.queue.insert(revision, QueuedRequest { id, fresh: None, has_had_turn: is_past });
            }
        }

        if let Some(fresh) = fresh {
            let (job, values, revision) = *fresh;
            if !self.has_begun {
                // Later states may be older than the changes that this lane has made since.
                self.state.get_or_insert((values, revision));
            }
            if let Some(turn) = self.queue.get_mut(&job.revision).filter(|turn| !turn.has_had_turn) {
                turn.fresh = Some(job);
            }
        }
        Some(())
    }

    async fn read_state(&mut self) -> (StateValues, u64) {
        self.has_begun = true;
        if let Some(known) = self.state.take() {
            return known;
        }
        let (engine, key) = (&self.engine, &self.key);
        engine
            .until_done(|| async {
                let seen = engine.environment.read(vec![KeySpan::one(engine.keys.state(key))]).await?;
                state(&engine.keys, key, &seen)
            })
            .await
    }

    /// Sends the results of requests that were completed in the log to their clients.
    fn settle(&mut self, ledger: &KeyLedger) {
        for ended in ledger.ended() {
            self.begun.retain(|_, id| *id != ended.id);
            self.non_speculative_turns = self.non_speculative_turns.saturating_sub(1);
            for (backend, call) in ended.calls {
                self.engine.runtime.acknowledge(&backend, call);
            }
            self.engine.send_result(&self.key, self.epoch, &ended.id, ended.result);
        }
    }

    fn begin_turns(&mut self, ledger: &Arc<KeyLedger>, turns: &RunningRequests) {
        if self.parked.values().any(|parked| parked.holds_key) {
            return;
        }
        loop {
            if self.queue.values().next().is_some_and(|first| self.storing.contains(&first.id)) {
                return;
            }

            let is_careful = self.non_speculative_turns > 0 || !self.engine.is_speculative;
            let has_room = match self.engine.is_interleaved {
                true => self.begun.len() < INTERLEAVED_MAX,
                false if is_careful => self.begun.is_empty() && turns.is_empty(),
                false => turns.is_empty() && self.begun.len() < AHEAD_MAX,
            };
            let next = if ReplicaRule::Order.holds() { BTreeMap::pop_first } else { BTreeMap::pop_last };
            let Some((revision, turn)) = has_room.then(|| next(&mut self.queue)).flatten() else { return };

            self.last = self.last.max(revision);
            self.begun.insert(revision, turn.id.clone());
            let place = RunContext {
                engine: self.engine.clone(),
                key: self.key.clone(),
                epoch: self.epoch,
                ledger: ledger.clone(),
            };
            turns.push(Box::pin(async move { (revision, turn.id.clone(), turn.run(place).await) }));
        }
    }

    /// Handles the end of a turn. A new reply is sent to clients only after it is in the log; other results are sent at
    /// once. An error means that the lane must start again from the log, or end.
    fn turn_ended(&mut self, revision: u64, id: String, result: TurnResult) -> Result<(), LedgerRefusal> {
        let news = match &result {
            TurnResult::Ended => return Ok(()),
            TurnResult::Refused(refusal) => return Err(*refusal),
            TurnResult::Replied(record) => JobResult::Replied(record.clone()),
            TurnResult::Aside(aside) => JobResult::Aside(aside.mismatch.clone()),
            TurnResult::Nothing => JobResult::Nothing,
        };

        self.begun.remove(&revision);
        self.non_speculative_turns = self.non_speculative_turns.saturating_sub(1);
        self.engine.send_result(&self.key, self.epoch, &id, news);
        if let TurnResult::Aside(aside) = result {
            self.park(revision, id, &aside);
        }
        Ok(())
    }

    /// Keeps a request that is set aside until its record changes, or a client asks for it.
    fn park(&mut self, revision: u64, id: String, aside: &AsideRequest) {
        self.engine.report_mismatch(&self.key, &id, &aside.mismatch);
        let (wake, woken) = oneshot::channel();
        self.parked
            .insert(revision, ParkedRequest { id: id.clone(), holds_key: aside.holds_key, wake: Some(wake) });

        let engine = self.engine.clone();
        let key = self.key.clone();
        let record_revision = aside.revision;
        self.watchers.push(Box::pin(async move {
            tokio::select! {
                biased;
                _ = woken => {}
                () = changed_in_log(&engine, &key, &id, record_revision) => {}
            }
            revision
        }));
    }
}
