//! Lane of a key: runs the requests of one key in order.
//!
//! A request begins with the state that the previous one has left, while that state is still being written to the log
//! (speculative execution). If the log rejects the write, all running requests are dropped and start again from the
//! state in the log, this time without speculative execution. Interleaved requests run concurrently, and the changes
//! that a handler makes between two steps take effect atomically.

use super::engine::ReplicaEngine;
use super::job::{JobResult, RequestJob, RequestLookup, load, state};
use super::ledger::{KeyLedger, LedgerRefusal};
use super::rules::ReplicaRule;
use super::run::{HandlerRun, RunContext, RunOutcome};
use crate::records::{HandlerMismatch, ReplyRecord, StateValues};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use oarlock_steps::KeySpan;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc::UnboundedReceiver;

/// Maximum number of requests whose results may be on their way into the log before the next request waits.
const AHEAD_MAX: usize = 64;
/// Maximum number of interleaved requests of one key.
const INTERLEAVED_MAX: usize = 64;

/// Number of attempts that determines the interval between checks whether an operator has ended a request.
const CHECK_PAUSE: u32 = 16;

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
    queue: BTreeMap<u64, Arc<QueuedRequest>>,
    /// Ids of the requests that clients are storing. The lane may hear of one from another task first, and would then
    /// take it for an interrupted request, whose first call may have been sent.
    storing: BTreeSet<String>,
    /// Requests that have begun and are not completed in the log.
    begun: BTreeMap<u64, Arc<QueuedRequest>>,
    /// Revision of the last request that has begun. Earlier open requests are running, or have been completed since.
    last: u64,
    /// State with its revision, if known.
    state: Option<(StateValues, u64)>,
    has_begun: bool,
    /// Number of the next requests that must wait for the log instead of running speculatively.
    non_speculative_turns: usize,
}

/// Request in its lane.
struct QueuedRequest {
    /// Revision of the transaction that stored the request.
    revision: u64,
    id: String,
    job: OnceLock<Arc<RequestJob>>,
    /// Known steps of the request from before the lane started again.
    earlier: Option<Arc<RequestJob>>,
}

/// End of a turn.
enum TurnResult {
    Ran(RunOutcome),
    /// The request was completed before.
    Replied(ReplyRecord),
    /// The request is set aside, because this version of the handler cannot finish it.
    Aside(HandlerMismatch),
    Nothing,
}

type RunningRequests = FuturesUnordered<BoxFuture<'static, (Arc<QueuedRequest>, TurnResult)>>;

impl KeyLane {
    pub(crate) fn new(
        engine: Arc<ReplicaEngine>,
        key: String,
        epoch: u64,
        inbox: UnboundedReceiver<LaneMessage>,
    ) -> Self {
        let (queue, begun) = (BTreeMap::new(), BTreeMap::new());
        Self {
            engine,
            key,
            epoch,
            inbox,
            queue,
            storing: BTreeSet::new(),
            begun,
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
        self.queue.append(&mut self.begun);
        for turn in self.queue.values_mut() {
            let earlier = turn.job.get().or(turn.earlier.as_ref()).cloned();
            let (revision, id) = (turn.revision, turn.id.clone());
            *turn = Arc::new(QueuedRequest { revision, id, job: OnceLock::new(), earlier });
        }
        self.non_speculative_turns = self.queue.len();
        self.state = None;
    }

    /// Runs requests until the log rejects an entry. Returns `None` when there is nothing more to do.
    async fn run_requests(&mut self) -> Option<LedgerRefusal> {
        while self.queue.is_empty() {
            if self.engine.retire(&self.key, self.epoch, &self.inbox) {
                return None;
            }
            let item = self.inbox.recv().await?;
            self.take(item)?;
        }
        let (values, revision) = self.read_state().await;
        let (engine, key, epoch) = (self.engine.clone(), self.key.clone(), self.epoch);
        let ledger = Arc::new(KeyLedger::new(values, revision));
        let mut refused = pin!(ledger.write_entries(&engine, &key, epoch));
        let (mut turns, mut progress) = (RunningRequests::new(), ledger.progress());
        loop {
            self.settle(&ledger);
            self.begin_turns(&ledger, &turns);
            let is_idle = turns.is_empty() && self.begun.is_empty() && self.queue.is_empty();
            if is_idle && ledger.is_stored() && engine.retire(&key, epoch, &self.inbox) {
                return None;
            }
            tokio::select! {
                biased;
                refusal = &mut refused => return Some(refusal),
                Some((turn, result)) = turns.next(), if !turns.is_empty() => {
                    if matches!(result, TurnResult::Ran(RunOutcome::Reload)) {
                        return Some(LedgerRefusal::Basis);
                    }
                    self.turn_ended(&turn, result);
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
            let is_known = self.begun.contains_key(&revision) || self.queue.contains_key(&revision);
            let is_past = revision <= self.last && wanted.as_ref() != Some(&id);
            if !is_known && !is_past {
                let turn = QueuedRequest { revision, id, job: OnceLock::new(), earlier: None };
                self.queue.insert(revision, Arc::new(turn));
            }
        }

        if let Some(fresh) = fresh {
            let (job, values, revision) = *fresh;
            if !self.has_begun {
                // Later states may be older than the changes that this lane has made since.
                self.state.get_or_insert((values, revision));
            }
            if let Some(turn) = self.queue.get(&job.revision) {
                turn.job.get_or_init(|| Arc::new(job));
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
            self.begun.retain(|_, turn| turn.id != ended.id);
            self.non_speculative_turns = self.non_speculative_turns.saturating_sub(1);
            for (backend, call) in ended.calls {
                self.engine.runtime.acknowledge(&backend, call);
            }
            self.engine.send_result(&self.key, self.epoch, &ended.id, ended.result);
        }
    }

    fn begin_turns(&mut self, ledger: &Arc<KeyLedger>, turns: &RunningRequests) {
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
            self.begun.insert(revision, turn.clone());
            let (engine, key, ledger) = (self.engine.clone(), self.key.clone(), ledger.clone());
            let place = RunContext { engine, key, epoch: self.epoch, ledger, waits_for_log: is_careful };
            turns.push(Box::pin(async move {
                let result = turn.run(place).await;
                (turn, result)
            }));
        }
    }

    /// Handles the end of a turn. A reply is sent to clients only after it is in the log; other results are sent at
    /// once.
    fn turn_ended(&mut self, turn: &Arc<QueuedRequest>, result: TurnResult) {
        let news = match result {
            TurnResult::Ran(_) => return,
            TurnResult::Replied(record) => JobResult::Replied(record),
            TurnResult::Aside(aside) => {
                self.engine.report_mismatch(&self.key, &turn.id, &aside);
                JobResult::Aside(aside)
            }
            TurnResult::Nothing => JobResult::Nothing,
        };
        self.begun.remove(&turn.revision);
        self.non_speculative_turns = self.non_speculative_turns.saturating_sub(1);
        self.engine.send_result(&self.key, self.epoch, &turn.id, news);
    }
}

impl QueuedRequest {
    /// Returns whether the state in the log has not changed since it was read. If replicas vote, faster ones may have
    /// changed it.
    async fn is_current(&self, place: &RunContext) -> bool {
        let (engine, state) = (&place.engine, place.engine.keys.state(&place.key));
        let wanted =
            vec![KeySpan::one(state.clone()), KeySpan::one(engine.keys.request(&place.key, &self.id))];
        let seen = engine.until_done(|| engine.environment.read(wanted.clone())).await;
        let revision = seen.revision_of(&state);
        // If the request is completed, the state may already include its changes.
        seen.records.len() > usize::from(revision > 0) && revision == place.ledger.revision()
    }

    async fn run(&self, place: RunContext) -> TurnResult {
        if self.job.get().is_none() {
            let engine = &place.engine;
            let found = engine
                .until_done(|| load(engine.environment.as_ref(), &engine.keys, &place.key, &self.id))
                .await;
            match found {
                RequestLookup::Replied(record) => return TurnResult::Replied(record),
                RequestLookup::Nothing => return TurnResult::Nothing,
                RequestLookup::Open(job) => {
                    if let Some(earlier) = &self.earlier {
                        job.remember(earlier);
                    }
                    job.resume();
                    self.job.get_or_init(|| Arc::new(*job));
                }
            }
        }
        if place.engine.voter.is_some() && ReplicaRule::SameState.holds() && !self.is_current(&place).await {
            return TurnResult::Ran(RunOutcome::Reload);
        }
        let job = self.job.get().expect("it was just set").clone();
        if let Some(aside) = &job.record.aside
            && place.engine.version(&job.record) == aside.version
        {
            return TurnResult::Aside(aside.clone());
        }
        tokio::select! {
            biased;
            outcome = HandlerRun::run(place.clone(), job.clone()) => TurnResult::Ran(outcome),
            () = Self::ended_by_others(&place, &job) => TurnResult::Ran(RunOutcome::Reload),
        }
    }

    /// Waits until the request was changed or removed in the log, for example by an operator who has ended it while its
    /// handler is still waiting.
    async fn ended_by_others(place: &RunContext, job: &RequestJob) {
        let (engine, name) = (&place.engine, place.engine.keys.request(&place.key, &job.id));
        loop {
            engine.runtime.pause(CHECK_PAUSE).await;
            let seen = engine.until_done(|| engine.environment.read(vec![KeySpan::one(name.clone())])).await;
            if seen.revision_of(&name) != job.revision {
                return;
            }
        }
    }
}
