//! A single write of this member, and its refusals.

use super::WriteCheck;
use crate::core::fairness::queue_budget::QueueLoad;
use crate::core::fairness::tenants::{Tenant, TenantKey};
use crate::core::request::{Origin, Refusal};
use crate::core::time_limit::TimeLimit;
use oarlock_state::machine::write_weight::{WriteWeighing, WriteWeight};
use oarlock_types::command::KvTxn;
use oarlock_types::{Caller, Command, MemberId, Proposal};
use std::net::IpAddr;

/// A write whose outcome is not known yet.
#[derive(Debug)]
pub struct PendingWrite {
    /// Connection and tag for the reply; `None` after the write was answered or reported as unknown. Such a write is
    /// kept until it is applied or certainly lost.
    pub origin: Option<Origin>,
    /// The proposal. Its id is set when the write is queued.
    pub proposal: Proposal,
    /// The client's address, if known.
    pub from: Option<IpAddr>,
    /// Time after which the write is refused or reported as unknown.
    pub limit: TimeLimit,
    /// Size that counts towards the limits of queues, in bytes.
    pub bytes: usize,
    /// The write was handed out before a snapshot replaced the state, which may include it.
    pub may_be_in_snapshot: bool,
    /// Estimate of what the write touches in the state.
    pub weight: WriteWeight,
    /// Check that must end before the write enters the log.
    pub check: Option<Box<WriteCheck>>,
    pub(super) client: u64,
    pub(super) is_cost_counted: bool,
}

impl PendingWrite {
    /// Creates a write that has just arrived.
    pub fn new(
        origin: Origin,
        proposal: Proposal,
        from: Option<IpAddr>,
        limit: TimeLimit,
        bytes: usize,
    ) -> Self {
        let is_weighed = WriteWeighing::is_needed(&proposal.command);
        Self {
            origin: Some(origin),
            check: is_weighed.then(|| Box::new(WriteCheck::Weighing(WriteWeighing::new(&proposal)))),
            proposal,
            from,
            limit,
            bytes,
            may_be_in_snapshot: false,
            weight: WriteWeight::default(),
            client: origin.client(),
            is_cost_counted: false,
        }
    }

    pub(super) fn cost(&self) -> usize {
        1 + self.bytes / 1024 + self.weight.cost
    }

    pub(super) fn count(&self) -> u64 {
        self.proposal.id.count
    }

    /// Returns true if the write has no second effect when it is proposed again.
    pub fn is_repeatable(&self) -> bool {
        self.proposal.request.is_some() || self.proposal.idempotency.is_some()
    }

    pub(super) fn tenant(&self) -> Tenant<'_> {
        Tenant { caller: &self.proposal.caller, from: self.from, client: self.client }
    }

    /// Returns the tenant under which a write that was not answered yet waits for its turn.
    pub(super) fn turn_key(&self) -> TenantKey {
        let key = self.tenant().key();
        if self.origin.is_some_and(Origin::is_over_http1) { TenantKey::OverHttp1(Box::new(key)) } else { key }
    }

    pub(super) fn load(&self) -> QueueLoad {
        QueueLoad::one(self.bytes)
    }

    pub(super) fn is_vital(&self) -> bool {
        self.proposal.command.only_releases()
    }

    /// Returns the proposal for a repeated forward.
    pub(super) fn to_send_again(&self) -> Proposal {
        if self.origin.is_some() || oarlock_state::planted("forward_after_answer") {
            return self.proposal.clone();
        }

        // The client was answered and may have written something newer, which this write must not overwrite.
        let command = Command::Txn(KvTxn::default());
        Proposal {
            id: self.proposal.id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Server,
            command,
        }
    }

    /// Refuses the write as unknown, because it may have been executed. Returns `None` if no client waits for it.
    pub(super) fn refuse_as_unknown(&mut self, now_us: u64) -> Option<(Origin, Refusal)> {
        if oarlock_state::planted("unknown_as_not_proposed") {
            return self.refuse_as_not_proposed(MemberId(0));
        }
        Some((self.origin.take()?, Refusal::Unknown { after_ms: self.limit.waited_ms(now_us) }))
    }

    /// Refuses the write, which was never proposed. Returns `None` if no client waits for it.
    pub(super) fn refuse_as_not_proposed(&mut self, leader: MemberId) -> Option<(Origin, Refusal)> {
        let timeout_ms = self.limit.timeout_ms;
        let refusal = if leader.get() == 0 {
            Refusal::NoLeader
        } else {
            Refusal::NotProposed { reason: format!("the leader took no new writes for {timeout_ms} ms") }
        };
        Some((self.origin.take()?, refusal))
    }
}
