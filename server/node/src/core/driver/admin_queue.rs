//! Queue of administrative operations at the leader, which carries out one at a time and responds when it is done.

use super::admin_requests::AdminOperation;
use super::first_number;
use crate::core::cluster_view::ClusterView;
use crate::core::consensus::{NotProposed, Replica, conf};
use crate::core::io::Now;
use crate::core::log_format::MembershipProposal;
use crate::core::messages::LEADER_PROPOSAL;
use crate::core::request::{InvitationMatch, InvitedMember};
use crate::core::sites::check_promotion;
use bytes::Bytes;
use oarlock_types::command::{ClusterMember, Invitation, InvitationEffect, MembershipObstacle};
use oarlock_types::site::SiteRecord;
use oarlock_types::{MemberId, ProposalId, Rejection};
use std::collections::VecDeque;

/// Limit on the operations that wait.
const QUEUE_MAX: usize = 64;

/// Member that sent the operation, and that member's number for the request. `None` if the leader started the operation
/// itself.
pub(super) type AdminOrigin = Option<(MemberId, u64)>;

/// Refusal of an administrative operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChangeRefused {
    pub(super) obstacle: MembershipObstacle,
    /// Reason for the refusal. Empty if the receiver does not lead, so that the sender must ask another member.
    pub(super) reason: String,
}

impl ChangeRefused {
    pub(super) fn new(obstacle: MembershipObstacle, reason: impl Into<String>) -> Self {
        Self { obstacle, reason: reason.into() }
    }

    pub(super) fn ask_the_leader() -> Self {
        Self::new(MembershipObstacle::Other, "")
    }

    pub(super) fn asks_the_leader(&self) -> bool {
        self.reason.is_empty()
    }
}

/// The result of an administrative operation.
pub(super) type ChangeResult = Result<(), ChangeRefused>;

/// The leader's response to the member that sent an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AdminResponse {
    pub(super) to: MemberId,
    pub(super) request: u64,
    pub(super) result: ChangeResult,
}

/// Facts that the leader needs to check an operation.
pub(super) struct ClusterContext<'a> {
    pub(super) members: &'a [ClusterMember],
    pub(super) invitations: &'a [Invitation],
    pub(super) sites: &'a SiteRecord,
    /// The leader has applied every entry of its log that changes invitations.
    pub(super) are_invitations_settled: bool,
    pub(super) now: Now,
}

/// Result of starting an operation that was not refused.
enum ChangeStart {
    UnderWay,
    /// The change had already been made.
    NothingToDo,
}

#[derive(Debug)]
enum ActiveOperation {
    /// Change of the members. It is done when the entry with this id is applied and the joint configuration is left.
    Change { sender: AdminOrigin, id: ProposalId, seen: bool },
    /// Transfer of leadership. It is done when another member leads.
    TransferLeadership { sender: AdminOrigin, deadline_us: u64 },
}

/// Queue of the administrative operations at this leader. When its leadership ends, all operations are dropped, and the
/// members that sent them learn of the new leader.
#[derive(Debug)]
pub(super) struct AdminQueue {
    node: MemberId,
    queue: VecDeque<(AdminOrigin, AdminOperation)>,
    active: Option<ActiveOperation>,
    /// Number of the last change that was proposed.
    proposed: u64,
}

impl AdminQueue {
    /// Creates an empty queue for the process that `node` and `boot` identify.
    pub(super) fn new(node: MemberId, boot: u64) -> Self {
        Self { node, queue: VecDeque::new(), active: None, proposed: first_number(boot) }
    }

    /// Returns true while an operator's transfer of leadership is under way.
    pub(super) fn is_moving_leader(&self) -> bool {
        matches!(self.active, Some(ActiveOperation::TransferLeadership { .. }))
    }

    /// Returns true if no operation waits or is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.active.is_none() && self.queue.is_empty()
    }

    /// Adds an operation. Returns a response only if the operation is refused at once.
    pub(super) fn add(&mut self, sender: AdminOrigin, operation: AdminOperation) -> Option<AdminResponse> {
        if self.queue.len() >= QUEUE_MAX {
            let refused = ChangeRefused::new(
                MembershipObstacle::NotNow,
                "too many changes wait already; retry after a pause",
            );
            return respond(sender, Err(refused));
        }
        self.queue.push_back((sender, operation));
        None
    }

    /// Starts the next operation, unless one is in progress. `move_max_us` is the timeout of a transfer of leadership.
    pub(super) fn work(
        &mut self,
        replica: &mut Replica,
        context: &ClusterContext<'_>,
        move_max_us: u64,
    ) -> Option<AdminResponse> {
        let comes_early = match self.queue.front() {
            // An operation that removes the old leader arrives right after the transfer of leadership, when the new
            // leader does not know the members yet.
            Some((_, AdminOperation::ChangeMembers(change))) => {
                !replica.knows_members()
                    || change.invited != InvitationEffect::None && !context.are_invitations_settled
            }
            Some((_, AdminOperation::MoveLeader(_))) | None => false,
        };
        if self.active.is_some() || comes_early {
            return None;
        }
        let (sender, operation) = self.queue.pop_front()?;
        let started = match operation {
            AdminOperation::MoveLeader(to) => {
                self.begin_move(replica, sender, to, context.now.mono_us + move_max_us)
            }
            AdminOperation::ChangeMembers(membership) => {
                if membership.remove.contains(&self.node) && replica.abdicate().is_ok() {
                    // The next leader carries out the operation.
                    return respond(sender, Err(ChangeRefused::ask_the_leader()));
                }
                self.begin_change(replica, sender, membership, context)
            }
        };
        match started {
            Ok(ChangeStart::UnderWay) => None,
            Ok(ChangeStart::NothingToDo) => respond(sender, Ok(())),
            Err(refused) => respond(sender, Err(refused)),
        }
    }

    fn begin_move(
        &mut self,
        replica: &mut Replica,
        sender: AdminOrigin,
        to: MemberId,
        deadline_us: u64,
    ) -> Result<ChangeStart, ChangeRefused> {
        if to == self.node {
            self.active = None;
            return Err(ChangeRefused::new(MembershipObstacle::Other, format!("member {to} leads already")));
        }
        let started = if to.get() == 0 { replica.abdicate().map(drop) } else { replica.transfer_leader(to) };
        started.map_err(refusal_for)?;
        self.active = Some(ActiveOperation::TransferLeadership { sender, deadline_us });
        Ok(ChangeStart::UnderWay)
    }

    fn begin_change(
        &mut self,
        replica: &mut Replica,
        sender: AdminOrigin,
        mut membership: MembershipProposal,
        context: &ClusterContext<'_>,
    ) -> Result<ChangeStart, ChangeRefused> {
        if let ChangeStart::NothingToDo = check_invitations(replica, &mut membership, context)? {
            return Ok(ChangeStart::NothingToDo);
        }
        let mut change = fill_in_members(membership, context.members)?;
        check_switchover(&change, context.members)?;
        check_promotion(&change.put, context.members, context.sites)
            .map_err(|reason| ChangeRefused::new(MembershipObstacle::Other, reason))?;
        self.proposed += 1;
        change.id = ProposalId { node: self.node, boot: LEADER_PROPOSAL, count: self.proposed };
        let id = change.id;
        replica.propose_membership(change).map_err(refusal_for)?;
        self.active = Some(ActiveOperation::Change { sender, id, seen: false });
        Ok(ChangeStart::UnderWay)
    }

    /// Responds to a change of the members, once its entry is applied and the joint configuration is left.
    pub(super) fn applied(&mut self, id: ProposalId, conf_state: &Bytes) -> Option<AdminResponse> {
        let Some(ActiveOperation::Change { sender, id: own, seen }) = &mut self.active else {
            return None;
        };
        *seen |= *own == id;
        let is_joint = conf::is_joint(conf_state).unwrap_or(false);
        if !*seen || is_joint {
            return None;
        }
        let sender = *sender;
        self.active = None;
        respond(sender, Ok(()))
    }

    /// Gives up a transfer of leadership that takes too long.
    pub(super) fn tick(&mut self, now_us: u64) -> Option<AdminResponse> {
        match self.active {
            Some(ActiveOperation::TransferLeadership { sender, deadline_us }) if deadline_us <= now_us => {
                self.active = None;
                let reason = "the member did not take over in time; it may be unreachable";
                respond(sender, Err(ChangeRefused::new(MembershipObstacle::Other, reason)))
            }
            Some(ActiveOperation::TransferLeadership { .. } | ActiveOperation::Change { .. }) | None => None,
        }
    }

    /// Handles the end of this member's leadership: refuses the operations that wait, so that their senders ask the
    /// next leader.
    pub(super) fn end(&mut self) -> Vec<AdminResponse> {
        self.active = None;
        self.queue
            .drain(..)
            .filter_map(|(sender, _)| respond(sender, Err(ChangeRefused::ask_the_leader())))
            .collect()
    }

    /// Selects the learner that becomes a voter next. Only members of the leading site do, and only once they count.
    /// Otherwise a majority of the voters could commit without a majority of the members that may take over.
    pub(super) fn to_promote(&self, caught_up: Vec<MemberId>, cluster: &ClusterView) -> Option<MemberId> {
        let may = |member: &&ClusterMember| {
            !member.stay_learner && member.site == cluster.sites.leading && cluster.counts(member.node)
        };
        caught_up
            .into_iter()
            .find(|node| cluster.members.iter().filter(may).any(|member| member.node == *node))
    }
}

fn refusal_for(refused: NotProposed) -> ChangeRefused {
    match refused {
        // The next leader can carry out the operation.
        NotProposed::NotLeader { .. } | NotProposed::Removed | NotProposed::Transferring { .. } => {
            ChangeRefused::ask_the_leader()
        }
        NotProposed::Full => ChangeRefused::new(MembershipObstacle::NotNow, refused.to_string()),
        NotProposed::TooLarge { .. } => ChangeRefused::new(MembershipObstacle::Other, refused.to_string()),
        NotProposed::Refused { obstacle, reason } => ChangeRefused { obstacle, reason },
    }
}

fn respond(sender: AdminOrigin, result: ChangeResult) -> Option<AdminResponse> {
    let (to, request) = sender?;
    Some(AdminResponse { to, request, result })
}

/// Checks the invitation of a member that is added, or the new invitation for a successor.
fn check_invitations(
    replica: &Replica,
    change: &mut MembershipProposal,
    context: &ClusterContext<'_>,
) -> Result<ChangeStart, ChangeRefused> {
    let ClusterContext { members, invitations, now, .. } = context;
    match &mut change.invited {
        InvitationEffect::None => {}
        InvitationEffect::Used(secret) => {
            let refused = |reason| ChangeRefused::new(MembershipObstacle::NotInvited, reason);
            let Some(ClusterMember { name, peer_urls, .. }) = change.put.first().cloned() else {
                return Err(refused("nobody joins with this invitation".to_owned()));
            };
            let joining = InvitedMember { secret: *secret, name, peer_urls };
            if let InvitationMatch::AlreadyAdded(node) =
                joining.find_invitation(invitations, members, now.wall_ms).map_err(refused)?
            {
                // A member that has received entries knows its id from its data directory, and needs no invitation.
                let has_begun = replica.progress().iter().any(|peer| peer.node == node && peer.matched > 0);
                return if has_begun {
                    Err(refused(joining.already_used(&joining.name)))
                } else {
                    Ok(ChangeStart::NothingToDo)
                };
            }
            if let Some(invitation) = invitations.iter().find(|one| one.secret == joining.secret) {
                change.put[0].site = invitation.site;
            }
        }
        InvitationEffect::InviteSuccessor { invite, stamp_ms } => {
            if let Some(predecessor) = members.iter().find(|member| change.remove.contains(&member.node)) {
                invite.site = predecessor.site;
            }
            *stamp_ms = now.wall_ms;
            let stay = members.iter().filter(|member| !change.remove.contains(&member.node));
            let stay: Vec<ClusterMember> = stay.cloned().collect();
            invite.check(&stay, invitations, now.wall_ms).map_err(|rejection| match rejection {
                Rejection::MembershipRefused { obstacle, reason } => ChangeRefused { obstacle, reason },
                other => ChangeRefused::new(MembershipObstacle::Other, other.to_string()),
            })?;
        }
    }
    Ok(ChangeStart::UnderWay)
}

/// Refuses a switchover that would leave voters at several sites, because it was planned with an older list of members.
fn check_switchover(change: &MembershipProposal, members: &[ClusterMember]) -> Result<(), ChangeRefused> {
    let is_named = |member: &&ClusterMember| change.put.iter().any(|put| put.node == member.node);
    let votes = |node| members.iter().any(|member| member.node == node && !member.learner);
    let is_switchover = change.put.iter().any(|put| put.learner && votes(put.node));
    let after = members.iter().filter(|member| !is_named(member)).chain(&change.put);
    let mut sites = after.filter(|member| !member.learner).map(|member| member.site);
    if is_switchover && sites.next().is_some_and(|first| sites.any(|site| site != first)) {
        let reason = "another member has just become a voter; repeat the switchover";
        return Err(ChangeRefused::new(MembershipObstacle::NotNow, reason));
    }
    Ok(())
}

/// Fills in names and addresses of known members. Refuses a change that contradicts the list of members.
fn fill_in_members(
    mut change: MembershipProposal,
    members: &[ClusterMember],
) -> Result<MembershipProposal, ChangeRefused> {
    let missing =
        |node| ChangeRefused::new(MembershipObstacle::NoSuchMember, format!("member {node} does not exist"));
    for put in &mut change.put {
        if let Some(known) = members.iter().find(|member| member.node == put.node) {
            let stay_learner = put.learner && known.stay_learner;
            *put = ClusterMember { learner: put.learner, stay_learner, ..known.clone() };
            continue;
        }
        if put.peer_urls.is_empty() {
            return Err(missing(put.node));
        }
        let taken = |url: &&String| members.iter().any(|member| member.peer_urls.contains(url));
        if let Some(url) = put.peer_urls.iter().find(taken) {
            let reason = format!("peer URL {url} belongs to a member already; remove that one first");
            return Err(ChangeRefused::new(MembershipObstacle::AddressTaken, reason));
        }
    }
    for node in &change.remove {
        if !members.iter().any(|member| member.node == *node) {
            return Err(missing(*node));
        }
    }
    Ok(change)
}
