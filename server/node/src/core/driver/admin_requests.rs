//! Administrative requests of this member's clients, while they wait for the leader.

use super::admin_queue::{ChangeRefused, ChangeResult};
use super::first_number;
use super::read_index::{PendingReadIndex, ReadIndexCaller};
use crate::core::log_format::MembershipProposal;
use crate::core::messages::{LeaderTerm, LocalRead};
use crate::core::request::{AdminRequest, InvitedMember, MemberReply, Origin, Refusal};
use crate::core::time_limit::TimeLimit;
use oarlock_types::command::{ClusterMember, InvitationEffect};
use oarlock_types::site::SiteId;
use oarlock_types::{MemberId, Rejection};
use std::collections::{BTreeMap, BTreeSet};

/// Operation that the leader carries out for an administrative request.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum AdminOperation {
    /// Change the members.
    ChangeMembers(MembershipProposal),
    /// Transfer leadership to this member; zero: to the voter with the most recent log.
    MoveLeader(MemberId),
}

#[derive(Debug)]
struct PendingAdminRequest {
    origin: Origin,
    operation: AdminOperation,
    limit: TimeLimit,
    /// Leader and term when the request was last sent; `None` if the request must be sent.
    sent: Option<LeaderTerm>,
}

/// Next step for an administrative request that the leader has answered, or will never answer.
#[derive(Debug)]
pub(super) enum AdminOutcome {
    /// Send this reply.
    Reply(Origin, Result<MemberReply, Refusal>),
    /// Reply with the members, once this member has applied the change.
    ReplyWithMembers(PendingReadIndex),
}

/// Administrative requests of this member that wait for the leader's response.
#[derive(Debug)]
pub(super) struct PendingAdminRequests {
    pending: BTreeMap<u64, PendingAdminRequest>,
    /// Requests that were sent to a member that does not lead. They are sent again at the next tick.
    sent_back: BTreeSet<u64>,
    last: u64,
}

impl PendingAdminRequests {
    /// Creates an empty list for the process with this `boot`.
    pub(super) fn new(boot: u64) -> Self {
        Self { pending: BTreeMap::new(), sent_back: BTreeSet::new(), last: first_number(boot) }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn add(&mut self, origin: Origin, operation: AdminOperation, limit: TimeLimit) {
        self.last += 1;
        self.pending.insert(self.last, PendingAdminRequest { origin, operation, limit, sent: None });
    }

    /// Returns the operations that must be sent to the leader now.
    pub(super) fn take_unsent(&mut self, leader_term: LeaderTerm) -> Vec<(u64, AdminOperation)> {
        if leader_term.leader.get() == 0 {
            return Vec::new();
        }
        let unsent = self.pending.iter_mut().filter(|(_, pending)| pending.sent.is_none());
        unsent
            .map(|(request, pending)| {
                pending.sent = Some(leader_term);
                (*request, pending.operation.clone())
            })
            .collect()
    }

    /// Processes the leader's response. A refusal without a reason means that the receiver does not lead; the request
    /// is then sent again.
    pub(super) fn answered(&mut self, request: u64, result: ChangeResult) -> Option<AdminOutcome> {
        if result.as_ref().is_err_and(ChangeRefused::asks_the_leader) {
            self.sent_back.insert(request);
            return None;
        }
        let pending = self.pending.remove(&request)?;
        let Err(ChangeRefused { obstacle, reason }) = result else {
            return Some(pending.done());
        };
        let refusal = match pending.operation {
            AdminOperation::ChangeMembers(_) => {
                Refusal::Rejected(Rejection::MembershipRefused { obstacle, reason })
            }
            AdminOperation::MoveLeader(_) => Refusal::NotProposed { reason },
        };
        Some(AdminOutcome::Reply(pending.origin, Err(refusal)))
    }

    /// Marks the requests that a member without leadership has refused, to send them again. Must be called at a tick,
    /// and not at once, because the next leader is not known yet.
    pub(super) fn retry_sent_back(&mut self) {
        for request in std::mem::take(&mut self.sent_back) {
            if let Some(pending) = self.pending.get_mut(&request) {
                pending.sent = None;
            }
        }
    }

    /// Finishes requests that were sent to an earlier leader, which will not respond any more. A transfer of leadership
    /// is done if another member leads now. The outcome of a membership change is unknown.
    pub(super) fn settle_after_new_leader(
        &mut self,
        leader_term: LeaderTerm,
        now_us: u64,
    ) -> Vec<AdminOutcome> {
        let mut outcomes = Vec::new();
        if leader_term.leader.get() == 0 {
            return outcomes;
        }
        let sent_back = &self.sent_back;
        let is_old = |request: &u64, pending: &PendingAdminRequest| {
            pending.sent.is_some_and(|sent| sent.term < leader_term.term) && !sent_back.contains(request)
        };
        let old = self.pending.iter().filter(|(request, pending)| is_old(request, pending));
        let requests: Vec<u64> = old.map(|(request, _)| *request).collect();
        for request in requests {
            let Some(pending) = self.pending.remove(&request) else {
                continue;
            };
            let was = pending.sent.map(|sent| sent.leader);
            outcomes.push(match &pending.operation {
                AdminOperation::MoveLeader(to)
                    if *to == leader_term.leader || (to.get() == 0 && was != Some(leader_term.leader)) =>
                {
                    pending.done()
                }
                AdminOperation::MoveLeader(_) => {
                    let reason = format!("member {} became the leader instead", leader_term.leader);
                    AdminOutcome::Reply(pending.origin, Err(Refusal::NotProposed { reason }))
                }
                AdminOperation::ChangeMembers(_) => pending.unknown(now_us),
            });
        }
        outcomes
    }

    /// Refuses requests whose deadline has passed.
    pub(super) fn expire(&mut self, now_us: u64) -> Vec<AdminOutcome> {
        let late: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.limit.is_over(now_us))
            .map(|(request, _)| *request)
            .collect();
        late.into_iter()
            .filter_map(|request| self.pending.remove(&request))
            .map(|pending| match (&pending.sent, &pending.operation) {
                (Some(_), AdminOperation::ChangeMembers(_)) => pending.unknown(now_us),
                (Some(_), AdminOperation::MoveLeader(_)) => {
                    let refusal = Refusal::TimedOut { after_ms: pending.limit.timeout_ms };
                    AdminOutcome::Reply(pending.origin, Err(refusal))
                }
                (None, _) => AdminOutcome::Reply(pending.origin, Err(Refusal::NoLeader)),
            })
            .collect()
    }
}

impl PendingAdminRequest {
    fn done(&self) -> AdminOutcome {
        match &self.operation {
            AdminOperation::ChangeMembers(membership) => {
                let added = membership.put.iter().find(|member| member.learner).map(|member| member.node);
                let question = LocalRead::Members { added: added.unwrap_or_default() };
                let caller = ReadIndexCaller::Own { origin: self.origin, from: None, question };
                AdminOutcome::ReplyWithMembers(PendingReadIndex { caller, limit: self.limit })
            }
            AdminOperation::MoveLeader(_) => AdminOutcome::Reply(self.origin, Ok(MemberReply::Done)),
        }
    }

    fn unknown(&self, now_us: u64) -> AdminOutcome {
        AdminOutcome::Reply(self.origin, Err(Refusal::Unknown { after_ms: self.limit.waited_ms(now_us) }))
    }
}

/// Returns the operation for a request. `new_id` is the id for a member that is added.
///
/// # Errors
/// The request is invalid, whatever the state is.
pub(super) fn operation_for(admin: AdminRequest, new_id: MemberId) -> Result<AdminOperation, Refusal> {
    let change = |put: Vec<ClusterMember>, remove: Vec<MemberId>| {
        AdminOperation::ChangeMembers(MembershipProposal { put, remove, ..MembershipProposal::default() })
    };
    Ok(match admin {
        AdminRequest::AddMember { peer_urls, name, stay_learner, site } => {
            if peer_urls.is_empty() || peer_urls.iter().any(String::is_empty) {
                let what = "a new member needs at least one peer URL, and none may be empty".to_owned();
                return Err(Refusal::Invalid { what });
            }
            change(
                vec![ClusterMember { name, peer_urls, stay_learner, site, ..unnamed_member(new_id, true) }],
                Vec::new(),
            )
        }
        AdminRequest::Join(InvitedMember { secret, name, peer_urls }) => {
            AdminOperation::ChangeMembers(MembershipProposal {
                put: vec![ClusterMember { name, peer_urls, ..unnamed_member(new_id, true) }],
                invited: InvitationEffect::Used(secret),
                ..MembershipProposal::default()
            })
        }
        AdminRequest::RemoveMember(node) => change(Vec::new(), vec![node]),
        AdminRequest::ReplaceMember { node, successor } => {
            AdminOperation::ChangeMembers(MembershipProposal {
                remove: vec![node],
                // The leader sets the time.
                invited: InvitationEffect::InviteSuccessor { invite: Box::new(successor), stamp_ms: 0 },
                ..MembershipProposal::default()
            })
        }
        AdminRequest::PromoteMember(node) => promotion(node),
        AdminRequest::Switchover { promote, demote } => {
            let voters = promote.into_iter().map(|node| unnamed_member(node, false));
            change(
                voters.chain(demote.into_iter().map(|node| unnamed_member(node, true))).collect(),
                Vec::new(),
            )
        }
        AdminRequest::MoveLeader(to) => AdminOperation::MoveLeader(to),
    })
}

/// Returns the operation that makes a learner a voter. The leader fills in the member's name and addresses.
pub(super) fn promotion(node: MemberId) -> AdminOperation {
    AdminOperation::ChangeMembers(MembershipProposal {
        put: vec![unnamed_member(node, false)],
        ..MembershipProposal::default()
    })
}

fn unnamed_member(node: MemberId, learner: bool) -> ClusterMember {
    ClusterMember {
        node,
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        learner,
        stay_learner: false,
        version: String::new(),
        site: SiteId(0),
    }
}
