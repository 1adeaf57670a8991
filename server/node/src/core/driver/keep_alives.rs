//! Keep-alives of this member's clients, while they wait for the leader.

use super::first_number;
use crate::core::fairness::queue_budget::{QueueBudget, QueueLoad};
use crate::core::fairness::tenants::Tenant;
use crate::core::messages::{KeepAliveReply, LeaderTerm, ToApplier};
use crate::core::request::{MemberReply, Origin, Refusal};
use crate::core::time_limit::TimeLimit;
use oarlock_types::limits::SESSIONS_PER_ENTRY_MAX;
use oarlock_types::{Caller, MemberId, Rejection, SessionId};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Load of one keep-alive. Only the number of keep-alives is limited, not their size.
const ONE_KEEP_ALIVE: QueueLoad = QueueLoad::one(0);

/// Keep-alives that wait for the leader's reply. They are sent in batches, even if this member leads. A batch is sent
/// again if the reply does not arrive in time, or if the leader changes.
#[derive(Debug)]
pub(super) struct PendingKeepAlives {
    waiting: Vec<PendingKeepAlive>,
    batches: BTreeMap<u64, SentKeepAlives>,
    last_batch: u64,
    budget: QueueBudget,
}

#[derive(Clone, Debug)]
pub(super) struct PendingKeepAlive {
    pub(super) session: SessionId,
    pub(super) origin: Origin,
    /// The client only asks for the remaining time of the session.
    pub(super) is_query: bool,
    pub(super) caller: Caller,
    pub(super) from: Option<IpAddr>,
    pub(super) limit: TimeLimit,
}

impl PendingKeepAlive {
    /// Key for grouping keep-alives into batches. All keep-alives of a batch have the same caller and purpose, and
    /// therefore the same permissions.
    fn batch_key(&self) -> (bool, &Caller) {
        (self.is_query, &self.caller)
    }

    fn tenant(&self) -> Tenant<'_> {
        Tenant { caller: &self.caller, from: self.from, client: self.origin.client() }
    }
}

/// Message to the leader with the keep-alives of one caller.
#[derive(Debug)]
pub(super) struct KeepAliveMessage {
    pub(super) batch: u64,
    pub(super) sessions: Vec<SessionId>,
    pub(super) is_query: bool,
    pub(super) caller: Caller,
}

#[derive(Debug)]
struct SentKeepAlives {
    leader_term: LeaderTerm,
    sent_us: u64,
    requests: BTreeMap<SessionId, Vec<PendingKeepAlive>>,
}

impl PendingKeepAlives {
    /// Creates an empty queue for the process with this `boot`.
    pub(super) fn new(boot: u64, capacity: QueueLoad) -> Self {
        Self {
            waiting: Vec::new(),
            batches: BTreeMap::new(),
            last_batch: first_number(boot),
            budget: QueueBudget::for_quick_requests(capacity),
        }
    }

    pub(super) fn add(&mut self, request: PendingKeepAlive, now_us: u64) -> Result<(), Refusal> {
        if !self.budget.has_room(ONE_KEEP_ALIVE) {
            return Err(Refusal::Busy { queue: "keep-alives" });
        }
        let sent = self.batches.values().flat_map(|batch| batch.requests.values().flatten());
        let all = sent.chain(&self.waiting).map(|other| (other.tenant(), ONE_KEEP_ALIVE.bytes));
        self.budget.enter(request.tenant(), ONE_KEEP_ALIVE, now_us, all)?;
        self.waiting.push(request);
        Ok(())
    }

    /// Returns the keep-alives to send to the leader now. Each message has a single caller, and contains either
    /// keep-alives or questions for the remaining time.
    pub(super) fn take_batches(&mut self, leader_term: LeaderTerm, now_us: u64) -> Vec<KeepAliveMessage> {
        if leader_term.leader.get() == 0 || self.waiting.is_empty() {
            return Vec::new();
        }
        let mut waiting = std::mem::take(&mut self.waiting);
        // Without authentication, the keep-alives are already in order, except for the rare questions for the remaining
        // time.
        waiting.sort_by(|one, other| one.batch_key().cmp(&other.batch_key()));
        let alike = waiting.chunk_by(|one, other| one.batch_key() == other.batch_key());
        let mut sent = Vec::new();
        for part in alike.flat_map(|alike| alike.chunks(SESSIONS_PER_ENTRY_MAX)) {
            self.last_batch += 1;
            let (is_query, caller) = (part[0].is_query, part[0].caller.clone());
            let mut requests: BTreeMap<SessionId, Vec<PendingKeepAlive>> = BTreeMap::new();
            for one in part {
                requests.entry(one.session).or_default().push(one.clone());
            }
            let sessions = requests.keys().copied().collect();
            sent.push(KeepAliveMessage { batch: self.last_batch, sessions, is_query, caller });
            self.batches.insert(self.last_batch, SentKeepAlives { leader_term, sent_us: now_us, requests });
        }
        sent
    }

    /// Processes the leader's reply for some or all sessions of a batch, or the reply of a member that does not lead.
    pub(super) fn answered(&mut self, number: u64, reply: KeepAliveReply) -> Vec<ToApplier> {
        let mut replies = Vec::new();
        let Some(batch) = self.batches.get_mut(&number) else {
            return replies;
        };
        let (sessions, denied) = match reply {
            KeepAliveReply::Left(sessions) => (sessions, None),
            KeepAliveReply::Denied(sessions, error) => {
                (sessions.into_iter().map(|session| (session, 0)).collect(), Some(error))
            }
            KeepAliveReply::NotLeader => {
                // The batch is sent again at the next tick. If it were sent at once, it would be refused again.
                batch.sent_us = 0;
                return replies;
            }
        };
        for (session, left_ms) in sessions {
            for request in batch.requests.remove(&session).unwrap_or_default() {
                self.budget.leave(request.tenant(), ONE_KEEP_ALIVE);
                let result = match denied {
                    Some(error) => Err(Refusal::Rejected(error.into())),
                    None if left_ms == 0 => Err(Refusal::Rejected(Rejection::SessionNotFound { session })),
                    None if request.is_query => Ok(MemberReply::TimeLeft { left_ms }),
                    None => Ok(MemberReply::Alive { valid_for_ms: left_ms }),
                };
                replies.push(ToApplier::Reply { origin: request.origin, result });
            }
        }
        if batch.requests.is_empty() {
            self.batches.remove(&number);
        }
        replies
    }

    /// Takes back the batches that were sent to another leader or before `since_us`, to send them again.
    pub(super) fn take_back(&mut self, leader_term: LeaderTerm, since_us: u64) {
        let is_stale = |batch: &SentKeepAlives| batch.leader_term != leader_term || batch.sent_us < since_us;
        let stale: Vec<u64> =
            self.batches.iter().filter(|(_, batch)| is_stale(batch)).map(|(number, _)| *number).collect();
        for number in stale {
            let batch = self.batches.remove(&number);
            self.waiting.extend(batch.into_iter().flat_map(|batch| batch.requests.into_values().flatten()));
        }
    }

    /// Refuses keep-alives whose deadline has passed.
    pub(super) fn expire(&mut self, now_us: u64, leader: MemberId) -> Vec<(Origin, Refusal)> {
        let refusal = |request: PendingKeepAlive| {
            let after_ms = request.limit.timeout_ms;
            (
                request.origin,
                if leader.get() == 0 { Refusal::NoLeader } else { Refusal::TimedOut { after_ms } },
            )
        };
        self.take_if(|request| request.limit.is_over(now_us)).into_iter().map(refusal).collect()
    }

    /// Removes the keep-alives that would renew a client's session, and returns their origins.
    pub(super) fn take_renewals_of_clients(&mut self) -> Vec<Origin> {
        let taken = self.take_if(|request| !request.is_query && request.caller != Caller::Server);
        taken.into_iter().map(|request| request.origin).collect()
    }

    /// Removes and returns the keep-alives that meet the condition, whether they were sent or not.
    fn take_if(&mut self, condition: impl Fn(&PendingKeepAlive) -> bool) -> Vec<PendingKeepAlive> {
        let mut taken: Vec<_> = self.waiting.extract_if(.., |request| condition(request)).collect();
        for batch in self.batches.values_mut() {
            batch.requests.retain(|_, requests| {
                taken.extend(requests.extract_if(.., |request| condition(request)));
                !requests.is_empty()
            });
        }
        self.batches.retain(|_, batch| !batch.requests.is_empty());

        for request in &taken {
            self.budget.leave(request.tenant(), ONE_KEEP_ALIVE);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent_by(boot: u64) -> (PendingKeepAlives, u64) {
        let mut pending = PendingKeepAlives::new(boot, QueueLoad { requests: 10, bytes: 1_000 });
        let request = PendingKeepAlive {
            session: SessionId(1),
            origin: Origin { conn: 1, tag: 1 },
            is_query: false,
            caller: Caller::Anonymous,
            from: None,
            limit: TimeLimit { deadline_us: 1_000, timeout_ms: 1 },
        };
        pending.add(request, 0).expect("there is room");
        let leader_term = LeaderTerm { leader: MemberId(2), ..LeaderTerm::default() };
        let batch = pending.take_batches(leader_term, 0)[0].batch;
        (pending, batch)
    }

    #[test]
    fn a_late_reply_to_an_earlier_process_keeps_no_session_alive() {
        let (_, earlier) = sent_by(1);
        let (mut pending, batch) = sent_by(2);
        let alive = KeepAliveReply::Left(vec![(SessionId(1), 5_000)]);
        assert!(pending.answered(earlier, alive.clone()).is_empty());
        assert_eq!(pending.answered(batch, alive).len(), 1);
    }
}
