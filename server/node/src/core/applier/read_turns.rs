//! Execution of reads. They take turns by their cost, and wait unbuilt while there is no room for their replies.
//!
//! ```text
//! due ──► first step ──► answered
//!  │       ▲     └─► long, or too large for now ──► room, and a place ──► further steps ──► answered
//!  └─► the round is used up
//! ```
//!
//! Each read gets its first step without regard to the long ones, so a get does not wait for the lists of its own
//! connection. Gets of single keys have a queue of their own: a client of HTTP/1 opens a connection for each read, and
//! each would have a turn before a newcomer's get. For the same reason, a get of a large value counts as long. A read that
//! its client has given up is dropped at its next turn.

use super::read_pause::{ReadPause, needs_pauses};
use crate::core::fairness::fair_queue::{FairQueue, TurnResult};
use crate::core::fairness::queue_budget::QueueLoad;
use crate::core::fairness::tenants::{Tenant, TenantKey};
use crate::core::options::CoreOptions;
use crate::core::request::{MemberReply, Origin, Refusal, RequestResult, reads_many_keys, reply_bytes};
use crate::planted_bugs::planted;
use crate::storage::table_damage::catch_damage;
use oarlock_state::machine::stepped_read::{RangeCounts, ReadResult, SteppedRead};
use oarlock_state::{Machine, View, keys};
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::limits::RANGE_BYTES_MAX;
use oarlock_types::size::RECORD_BYTES;
use oarlock_types::{Caller, Query, Rejection};
use std::net::IpAddr;

/// Divisor of a round's budget for one step. Long reads get at least that part, however many short ones there are.
const STEP_DIVISOR: usize = 4;
/// Size of a record from which its get is costly, and lets smaller ones in the queue go first.
const LARGE_GET_BYTES: usize = 32 << 10;
/// Room that a long read needs before it goes on, while the size of its reply is unknown.
const GUESSED_REPLY_BYTES: usize = 256 << 10;
/// Memory that a long read may hold between its steps. Only a transaction with many large gets needs more.
const PLACE_BYTES: usize = 2 * RANGE_BYTES_MAX as usize;
/// Number of request timeouts for which the first read of a connection waits for room. A client that does not read is
/// disconnected sooner.
const ROOM_TIMEOUTS: u64 = 3;

/// State that reads see in one round, and their results.
pub(super) struct ReadRound<'a> {
    pub(super) machine: &'a Machine,
    pub(super) view: &'a dyn View,
    pub(super) options: &'a CoreOptions,
    pub(super) now_us: u64,
    /// Cost that this round still allows.
    pub(super) left: usize,
    pub(super) answer: &'a mut dyn FnMut(Origin, RequestResult),
}

/// A read that was not answered at once.
#[derive(Debug)]
struct QueuedRead {
    origin: Origin,
    tenant: TenantKey,
    load: QueueLoad,
    caller: Caller,
    query: Query,
    /// Steps so far, which may hold a whole reply.
    progress: Option<Box<SteppedRead>>,
    /// Room that the read needs before it goes on.
    reply_bytes: usize,
    /// Time at which waiting for room ends; `None` until it begins.
    gives_up_us: Option<u64>,
}

/// Reads whose index is applied.
#[derive(Debug, Default)]
pub(super) struct ReadTurns {
    /// Reads that wait for their first step: gets of single keys, and all others.
    fresh_gets: FairQueue<QueuedRead>,
    fresh: FairQueue<QueuedRead>,
    long: FairQueue<QueuedRead>,
    load: QueueLoad,
    /// Number of long reads with progress.
    active: usize,
    /// The only read that may grow beyond [`PLACE_BYTES`].
    oversized: Option<Origin>,
    counts: RangeCounts,
    pub(super) pause: ReadPause,
}

impl ReadTurns {
    /// Answers a read if no other waits and it is short, and otherwise queues it.
    pub(super) fn begin(
        &mut self,
        round: &mut ReadRound<'_>,
        origin: Origin,
        from: Option<IpAddr>,
        caller: Caller,
        query: Query,
    ) {
        let is_get = matches!(query, Query::Range(_)) && !may_be_long(&query);
        let is_first = self.fresh_gets.is_empty() && self.fresh.is_empty();
        if is_first && round.left > 0 && !may_be_long(&query) && !self.pause.delays(&query) {
            let result = round.read_whole(&caller, &query);
            let bytes = reply_bytes(&result);
            self.spend(round, &query, round.cost_of(&query, bytes));
            if round.options.room.reserve_response(origin, bytes) {
                return (round.answer)(origin, result);
            }
        }

        let client = connection_of(origin, &query);
        let who = Tenant { caller: &caller, from, client };
        let load = QueueLoad::one(size_of::<QueuedRead>() + query.content_bytes());
        let room = QueueLoad {
            requests: round.options.pending_requests_max,
            bytes: round.options.pending_bytes_max,
        };
        // The last eighth is for connections that have nothing in the queue.
        let is_crowded = !self.load.plus(room.part(8)).fits(room);
        if is_crowded && (!self.load.fits(room) || self.has(who)) {
            return (round.answer)(origin, Err(Refusal::Busy { queue: "reads that wait for their turn" }));
        }

        self.load = self.load.plus(load);
        let tenant = who.key();
        let reply_bytes = GUESSED_REPLY_BYTES;
        let read = QueuedRead {
            origin,
            tenant,
            load,
            caller,
            query,
            progress: None,
            reply_bytes,
            gives_up_us: None,
        };
        let queue = if is_get { &mut self.fresh_gets } else { &mut self.fresh };
        queue.push(read.tenant.clone(), client, read);
    }

    fn has(&self, who: Tenant<'_>) -> bool {
        let tenant = who.key();
        [&self.fresh_gets, &self.fresh, &self.long].iter().any(|queue| queue.has(&tenant, who.client))
    }

    /// Gives turns to the queued reads. Returns true if the next round has more to do at once.
    pub(super) fn serve(&mut self, round: &mut ReadRound<'_>) -> bool {
        if self.load.requests == 0 {
            return self.is_measuring();
        }

        let mut gets = std::mem::take(&mut self.fresh_gets);
        let has_gets = gets.serve(round.left.max(round.step_cost()), |read| self.first_step(round, read));
        self.fresh_gets = gets;

        let mut fresh = std::mem::take(&mut self.fresh);
        let has_fresh = fresh.serve(round.left.max(round.step_cost()), |read| self.first_step(round, read));
        self.fresh = fresh;

        let waiting = self.long.len();
        let mut long = std::mem::take(&mut self.long);
        let has_long = long.serve(round.left.max(round.step_cost()), |read| self.further_step(round, read));
        self.long = long;

        // A read that has ended may have freed its place for one that was passed over.
        has_gets || has_fresh || has_long || (1..waiting).contains(&self.long.len()) || self.is_measuring()
    }

    fn is_measuring(&self) -> bool {
        matches!(self.pause, ReadPause::Measuring(_))
    }

    fn spend(&mut self, round: &mut ReadRound<'_>, query: &Query, cost: usize) {
        round.left = round.left.saturating_sub(cost);
        if cost >= round.step_cost() && needs_pauses(query) {
            self.pause = ReadPause::Measuring(round.now_us);
        }
    }

    fn first_step(&mut self, round: &mut ReadRound<'_>, mut read: QueuedRead) -> TurnResult<QueuedRead> {
        if round.is_cancelled(&read) {
            return self.finish(round, &read, Err(Refusal::cancelled()), 1);
        }
        if self.pause.delays(&read.query) {
            return TurnResult::ConnectionWaits(read);
        }
        if let Some(bytes) = round.size_of_get(&read.query).filter(|bytes| *bytes >= LARGE_GET_BYTES) {
            read.reply_bytes = bytes;
            self.long.push(read.tenant.clone(), connection_of(read.origin, &read.query), read);
            return TurnResult::Done(1);
        }

        let (result, cost) = self.step(round, &mut read);
        if let Some(result) = result {
            read.reply_bytes = reply_bytes(&result);
            if round.options.room.reserve_response(read.origin, read.reply_bytes) {
                return self.finish(round, &read, result, cost);
            }
        }

        // Only a read whose turn is next keeps its progress. Behind another one, it could hold the place that the other
        // waits for.
        if read.progress.is_some() && self.long.is_empty() && round.has_room(&read) {
            self.active += 1;
        } else {
            read.progress = None;
        }
        self.long.push(read.tenant.clone(), connection_of(read.origin, &read.query), read);
        TurnResult::Done(cost)
    }

    fn further_step(&mut self, round: &mut ReadRound<'_>, mut read: QueuedRead) -> TurnResult<QueuedRead> {
        self.active -= usize::from(read.progress.is_some());
        if round.is_cancelled(&read) {
            return self.finish(round, &read, Err(Refusal::cancelled()), 1);
        }
        if self.pause.delays(&read.query) {
            return TurnResult::ConnectionWaits(read);
        }

        // The reply of a read that has found room is never dropped, or the read might never end. The few places bound
        // what such replies add.
        if read.progress.is_none() {
            let places = (round.options.pending_bytes_max / RANGE_BYTES_MAX as usize).max(2);
            let is_oversized = read.reply_bytes > PLACE_BYTES;
            if may_be_long(&read.query) && self.active >= places || is_oversized && self.oversized.is_some() {
                return TurnResult::ConnectionWaits(read);
            }
            if !round.has_room(&read) {
                let timeout_us = ROOM_TIMEOUTS * round.options.request_timeout_ms * 1_000;
                if round.now_us < *read.gives_up_us.get_or_insert(round.now_us + timeout_us) {
                    return TurnResult::ConnectionWaits(read);
                }
                return self.finish(
                    round,
                    &read,
                    Err(Refusal::Busy { queue: "the memory for responses" }),
                    1,
                );
            }
            if is_oversized {
                self.oversized = Some(read.origin);
            }
        }

        let (result, cost) = self.step(round, &mut read);
        if let Some(result) = result {
            return self.finish(round, &read, result, cost);
        }

        let held_bytes = read.progress.as_ref().map_or(0, |progress| progress.held_bytes());
        let bytes_max = round.options.room.response_bytes_max().max(PLACE_BYTES);
        if held_bytes > bytes_max {
            let what = format!(
                "the reply is larger than {} MiB, which --memory-limit-bytes allows; read fewer keys at once",
                bytes_max >> 20
            );
            return self.finish(round, &read, Err(Refusal::Invalid { what }), cost);
        }
        if held_bytes > PLACE_BYTES && self.oversized != Some(read.origin) {
            // The read begins again when the largest reply would fit.
            read.progress = None;
            read.reply_bytes = bytes_max;
        } else {
            self.active += 1;
        }
        TurnResult::Again(read, cost)
    }

    /// Does one step. Returns the result if that was the last one, and the cost.
    fn step(&mut self, round: &mut ReadRound<'_>, read: &mut QueuedRead) -> (Option<RequestResult>, usize) {
        let mut left = round.step_cost();
        let result = if may_be_long(&read.query) {
            let begin = || Box::new(SteppedRead::new(read.caller.clone(), read.query.clone()));
            let progress = read.progress.get_or_insert_with(begin);
            result_of(|| round.machine.continue_read(round.view, progress, &mut self.counts, &mut left))
        } else {
            Some(round.read_whole(&read.caller, &read.query))
        };

        let mut cost = round.step_cost() - left;
        if let Some(result) = &result {
            read.progress = None;
            cost = cost.max(round.cost_of(&read.query, reply_bytes(result)));
        }
        self.spend(round, &read.query, cost);
        (result, cost)
    }

    fn finish(
        &mut self,
        round: &mut ReadRound<'_>,
        read: &QueuedRead,
        result: RequestResult,
        cost: usize,
    ) -> TurnResult<QueuedRead> {
        self.load = self.load.minus(read.load);
        self.oversized.take_if(|origin| *origin == read.origin);
        (round.answer)(read.origin, result);
        TurnResult::Done(cost)
    }
}

impl ReadRound<'_> {
    fn step_cost(&self) -> usize {
        self.options.round_records.div_ceil(STEP_DIVISOR)
    }

    /// Estimates the cost of a read from its reply. Only reads of keys count the records that they visit.
    fn cost_of(&self, query: &Query, reply_bytes: usize) -> usize {
        let records = (reply_bytes / RECORD_BYTES).min(self.options.round_records);
        match query {
            // A large value is seldom cached.
            Query::Range(_) if reply_bytes >= LARGE_GET_BYTES && !may_be_long(query) => reply_bytes / 256,
            Query::Range(_) | Query::ReadTxn(_) => 1 + reply_bytes / 1024,
            // A search may visit far more than it returns.
            _ if reads_many_keys(query) => self.step_cost() + records,
            _ => records,
        }
    }

    /// Returns the size of the record that a get returns, without reading a large value. `None` for other reads.
    fn size_of_get(&self, query: &Query) -> Option<usize> {
        let Query::Range(RangeQuery { range: KeyRange::Key(key), keys_only: false, .. }) = query else {
            return None;
        };
        // The get itself reports a damaged table.
        let head = catch_damage(|| self.view.head(&keys::kv(key))).ok()??;
        Some(key.len() + head.bytes.len() + head.omitted_bytes())
    }

    fn is_cancelled(&self, read: &QueuedRead) -> bool {
        self.options.room.is_cancelled(read.origin) && !planted("reset_ignored")
    }

    fn has_room(&self, read: &QueuedRead) -> bool {
        self.options.room.reserve_response(read.origin, read.reply_bytes)
    }

    fn read_whole(&self, caller: &Caller, query: &Query) -> RequestResult {
        let read = catch_damage(|| self.machine.read_as(self.view, caller, query));
        let answer = read.map_err(|_| Refusal::damaged_table())??;
        Ok(MemberReply::Answer {
            answer,
            revision: self.machine.revision(),
            index: self.machine.applied().get(),
        })
    }
}

/// Returns true if a query may examine any number of records.
fn may_be_long(query: &Query) -> bool {
    matches!(query, Query::ReadTxn(_) | Query::Range(RangeQuery { range: KeyRange::Span { .. }, .. }))
}

/// Returns the number under which a read takes turns. Ranges and pauses hold up no other reads of their connection.
fn connection_of(origin: Origin, query: &Query) -> u64 {
    origin.client() << 2 | u64::from(needs_pauses(query)) << 1 | u64::from(may_be_long(query))
}

/// Runs a step of a read, and returns its result if that was the last one.
fn result_of(step: impl FnOnce() -> Result<Option<ReadResult>, Rejection>) -> Option<RequestResult> {
    let Ok(step) = catch_damage(step) else { return Some(Err(Refusal::damaged_table())) };
    match step {
        Ok(None) => None,
        Ok(Some(ReadResult { reply: answer, revision, index })) => {
            Some(Ok(MemberReply::Answer { answer, revision, index: index.get() }))
        }
        Err(rejection) => Some(Err(rejection.into())),
    }
}
