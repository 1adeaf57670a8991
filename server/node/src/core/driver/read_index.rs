//! Confirmation of leadership by a quorum, for linearizable reads, keep-alives and followers (Raft's *ReadIndex*).
//!
//! Confirmations run one at a time. Requests that arrive in the meantime wait for the next one, because a confirmation
//! proves nothing about the time after it began. Each attempt has a context that is never used again. If an attempt
//! fails or takes too long, it is given up, and its requests join the next one.
//!
//! **Invariant:** a request gets its index only from a confirmation that began after the request arrived. Otherwise a
//! read could miss a write that was acknowledged before the read was sent. So new requests join `pending`, and only
//! [`ReadIndexRounds::begin`] moves them to `running`.

use super::first_number;
use crate::core::fairness::queue_budget::{QueueBudget, QueueLoad};
use crate::core::fairness::tenants::Tenant;
use crate::core::messages::{LeaderTerm, LocalRead};
use crate::core::request::{Origin, Refusal};
use crate::core::time_limit::TimeLimit;
use oarlock_state::test_assert;
use oarlock_types::MemberId;
use std::net::IpAddr;

/// A request that needs a confirmed index.
#[derive(Clone, Debug)]
pub(super) enum ReadIndexCaller {
    /// Request to this member, with the address of its client.
    Own { origin: Origin, from: Option<IpAddr>, question: LocalRead },
    /// Confirmation for a follower, with the follower's context.
    Peer { node: MemberId, context: u64 },
}

impl ReadIndexCaller {
    /// Size of the request's question, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Own { origin: _, from: _, question } => question.bytes(),
            Self::Peer { .. } => 0,
        }
    }

    /// Returns the tenant, if the request is a client's read.
    fn reader(&self) -> Option<Tenant<'_>> {
        match self {
            Self::Own { question: LocalRead::State(caller, _), from, origin } => {
                Some(Tenant { caller, from: *from, client: origin.client() })
            }
            Self::Own { question: LocalRead::Members { .. }, .. } | Self::Peer { .. } => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct PendingReadIndex {
    pub(super) caller: ReadIndexCaller,
    pub(super) limit: TimeLimit,
}

/// A confirmation in progress.
#[derive(Debug)]
struct RunningRound {
    context: u64,
    began_us: u64,
    leader_term: LeaderTerm,
    callers: Vec<PendingReadIndex>,
}

/// A successful confirmation.
#[derive(Debug)]
pub(super) struct ConfirmedRound {
    /// Number of the confirmation.
    pub(super) round: u64,
    pub(super) began_us: u64,
    pub(super) callers: Vec<PendingReadIndex>,
}

/// The successful confirmation that began last. Reads with bounded staleness rely on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LastConfirmation {
    pub(super) began_us: u64,
    /// Index that includes everything that was committed at `began_us`.
    pub(super) index: u64,
}

/// Confirmations of leadership, and the requests that wait for them.
#[derive(Debug)]
pub(super) struct ReadIndexRounds {
    /// Requests that wait for the next confirmation, oldest first.
    pending: Vec<PendingReadIndex>,
    running: Option<RunningRound>,
    /// Size of all waiting questions, in bytes.
    bytes: usize,
    /// Load of the clients' reads among the waiting requests.
    reads: QueueBudget,
    /// A confirmation is needed even if no request waits for its index.
    wanted: bool,
    next_context: u64,
    /// Number of confirmations that were started.
    begun: u64,
    pub(super) last: Option<LastConfirmation>,
}

impl ReadIndexRounds {
    /// Creates an empty set. `boot` makes the contexts of this process differ from those of earlier ones.
    pub(super) fn new(boot: u64, capacity: QueueLoad) -> Self {
        Self {
            pending: Vec::new(),
            running: None,
            bytes: 0,
            reads: QueueBudget::new(capacity),
            wanted: false,
            next_context: first_number(boot),
            begun: 0,
            last: None,
        }
    }

    /// Number of waiting requests, including those of the running confirmation.
    pub(super) fn len(&self) -> usize {
        self.pending.len() + self.running.as_ref().map_or(0, |running| running.callers.len())
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a request to those that wait for the next confirmation.
    #[inline]
    pub(super) fn ask(&mut self, pending: PendingReadIndex) {
        self.bytes += pending.caller.bytes();
        self.pending.push(pending);
    }

    /// Adds a client's read, or refuses it if the tenant has more than its share. See [`ask`](Self::ask).
    pub(super) fn read(&mut self, pending: PendingReadIndex, now_us: u64) -> Result<(), Refusal> {
        if let Some(reader) = pending.caller.reader() {
            let all = self.running.iter().flat_map(|running| &running.callers).chain(&self.pending);
            let reads = all.filter_map(|other| Some((other.caller.reader()?, other.caller.bytes())));
            self.reads.enter(reader, QueueLoad::one(pending.caller.bytes()), now_us, reads)?;
        }
        self.ask(pending);
        Ok(())
    }

    /// Requests a confirmation even if no request waits for its index. Returns its number.
    pub(super) fn request_round(&mut self) -> u64 {
        self.wanted = true;
        // A running confirmation does not count, because it began before this call.
        self.begun + 1
    }

    /// Returns a context for the next confirmation; `None` if one is in progress or none is needed.
    pub(super) fn next(&mut self) -> Option<u64> {
        if self.running.is_some() || (self.pending.is_empty() && !self.wanted) {
            return None;
        }
        self.next_context = self.next_context.wrapping_add(1);
        Some(self.next_context)
    }

    /// Records that the confirmation with this context has begun.
    pub(super) fn begin(&mut self, context: u64, leader_term: LeaderTerm, now_us: u64) {
        test_assert!(self.running.is_none(), "confirmations run one at a time");
        test_assert!(context == self.next_context, "each attempt has the newest context");
        self.begun += 1;
        self.wanted = false;

        // Under a steady load, about as many requests will wait for the next confirmation.
        let next = Vec::with_capacity(self.pending.len());
        let callers = std::mem::replace(&mut self.pending, next);
        self.running = Some(RunningRound { context, began_us: now_us, leader_term, callers });
    }

    /// Ends a successful confirmation. Everything up to `index` was committed when it began.
    pub(super) fn confirm(&mut self, context: u64, index: u64) -> Option<ConfirmedRound> {
        let running = self.running.take_if(|running| running.context == context)?;
        self.last = self.last.max(Some(LastConfirmation { began_us: running.began_us, index }));

        for PendingReadIndex { caller, .. } in &running.callers {
            self.bytes -= caller.bytes();
            if let Some(reader) = caller.reader() {
                self.reads.leave(reader, QueueLoad::one(caller.bytes()));
            }
        }
        test_assert!(!self.pending.is_empty() || self.bytes == 0, "only waiting requests count");

        // No other confirmation has begun since this one, so `begun` is its number.
        Some(ConfirmedRound { round: self.begun, began_us: running.began_us, callers: running.callers })
    }

    /// Ends a confirmation that failed.
    pub(super) fn fail(&mut self, context: u64) {
        if let Some(running) = self.running.take_if(|running| running.context == context) {
            self.repeat(running);
        }
    }

    /// Handles the refusal of a member that does not lead. The confirmation is given up at the next tick: if that
    /// member were asked again at once, it would only refuse again.
    pub(super) fn refused(&mut self, context: u64) {
        if let Some(running) = self.running.as_mut().filter(|running| running.context == context) {
            // `give_up` now finds it overdue.
            running.began_us = 0;
        }
    }

    /// Gives up a confirmation that began before `since_us` or under another leader.
    pub(super) fn give_up(&mut self, leader_term: LeaderTerm, since_us: u64) {
        if let Some(running) =
            self.running.take_if(|running| running.leader_term != leader_term || running.began_us < since_us)
        {
            self.repeat(running);
        }
    }

    /// Returns the requests of a failed attempt to the front of the queue.
    fn repeat(&mut self, running: RunningRound) {
        let newer = std::mem::replace(&mut self.pending, running.callers);
        self.pending.extend(newer);
        // Keep-alives that waited for the failed confirmation are answered after any later one.
        self.wanted = true;
    }

    /// Removes and returns the confirmations for followers. This member does not lead, so the followers must ask
    /// another one.
    pub(super) fn refuse_peers(&mut self) -> Vec<(MemberId, u64)> {
        let peer = |pending: &PendingReadIndex| match pending.caller {
            ReadIndexCaller::Peer { node, context } => Some((node, context)),
            ReadIndexCaller::Own { .. } => None,
        };
        let refused = self.pending.iter().filter_map(peer).collect();
        self.pending.retain(|pending| peer(pending).is_none());

        // Only a leader needs confirmations for which no request waits.
        self.wanted = false;
        refused
    }

    /// Refuses requests whose deadline has passed.
    pub(super) fn expire(&mut self, now_us: u64, leader: MemberId) -> Vec<(Origin, Refusal)> {
        let mut refused = Vec::new();
        let mut is_live = |pending: &PendingReadIndex| {
            if !pending.limit.is_over(now_us) {
                return true;
            }

            self.bytes -= pending.caller.bytes();
            if let Some(reader) = pending.caller.reader() {
                self.reads.leave(reader, QueueLoad::one(pending.caller.bytes()));
            }

            // A follower needs no refusal, because it gives up by itself and asks again.
            if let ReadIndexCaller::Own { origin, question, .. } = &pending.caller {
                let after_ms = pending.limit.timeout_ms;
                let refusal = match question {
                    // The members were changed. Only the list of members for the reply is missing.
                    LocalRead::Members { .. } => Refusal::Unknown { after_ms },
                    LocalRead::State(..) if leader.get() == 0 => Refusal::NoLeader,
                    LocalRead::State(..) => Refusal::TimedOut { after_ms },
                };
                refused.push((*origin, refusal));
            }
            false
        };

        self.pending.retain(&mut is_live);
        if let Some(running) = &mut self.running {
            running.callers.retain(&mut is_live);
        }
        refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: QueueLoad = QueueLoad { requests: 10, bytes: 1_000 };

    fn peer(context: u64) -> PendingReadIndex {
        let caller = ReadIndexCaller::Peer { node: MemberId(2), context };
        PendingReadIndex { caller, limit: TimeLimit { deadline_us: 1_000, timeout_ms: 1 } }
    }

    #[test]
    fn late_comers_wait_for_the_next_round() {
        let mut rounds = ReadIndexRounds::new(7, ROOM);
        assert_eq!(rounds.next(), None);
        rounds.ask(peer(1));
        let first = rounds.next().expect("somebody waits");
        rounds.begin(first, LeaderTerm::default(), 10);
        rounds.ask(peer(2));
        assert_eq!(rounds.request_round(), 2, "the running round does not count");
        assert_eq!(rounds.next(), None, "one at a time");
        let confirmed = rounds.confirm(first, 5).expect("it runs");
        assert_eq!((confirmed.round, confirmed.callers.len()), (1, 1));
        let second = rounds.next().expect("the late comer waits");
        assert_ne!(first, second);
    }

    #[test]
    fn a_failed_round_is_repeated_under_another_context() {
        let mut rounds = ReadIndexRounds::new(7, ROOM);
        rounds.ask(peer(1));
        let first = rounds.next().expect("somebody waits");
        rounds.begin(first, LeaderTerm::default(), 10);
        rounds.give_up(LeaderTerm::default(), 11);
        assert!(rounds.confirm(first, 5).is_none(), "a late answer says nothing");
        let second = rounds.next().expect("it waits still");
        assert_ne!(first, second);
    }
}
