//! Checks and proposals of membership changes.

use super::options::CAUGHT_UP_ENTRIES;
use super::{MembershipProposal, NotProposed, PeerProgress, Replica, conf};
use crate::core::log_format::encode_membership;
use oarlock_types::MemberId;
use oarlock_types::command::{ClusterMember, MembershipObstacle};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};
use std::collections::BTreeSet;

impl Replica {
    /// Proposes a membership change. A change of a single voter takes one step. Larger changes use a joint
    /// configuration, which the raft crate then leaves by itself. Only one change can be in progress.
    ///
    /// The caller recognizes its change by the id in the [`Membership`] entry that is handed out.
    ///
    /// [`Membership`]: oarlock_types::EntryBody::Membership
    ///
    /// # Errors
    /// Nothing was proposed. The error names the problem and a remedy.
    pub fn propose_membership(&mut self, change: MembershipProposal) -> Result<(), NotProposed> {
        self.assert_not_installing();
        self.may_propose()?;
        if !self.knows_members() {
            return Err(NotProposed::refused_because_of(
                MembershipObstacle::NotNow,
                "the leader has not committed in its own term yet; retry in a moment",
            ));
        }
        let conf = self.raw.raft.prs().conf().to_conf_state();
        if self.raw.raft.has_pending_conf() || !conf.voters_outgoing.is_empty() {
            return Err(NotProposed::refused_because_of(
                MembershipObstacle::NotNow,
                "another change of the membership is under way; retry when it is done",
            ));
        }
        let raft_log = &self.raw.raft.raft_log;
        let check = MembershipCheck {
            node: self.options.node,
            conf: &conf,
            peers: &self.progress(),
            committed: raft_log.committed,
        };
        let singles = check.check(&change)?;
        let mut order = ConfChangeV2::default();
        order.set_changes(singles);
        order.set_context(encode_membership(&change).into());
        let proposed = self.raw.propose_conf_change(Vec::new(), order);
        self.pin_timeout();
        proposed.map_err(|_| NotProposed::Full)
    }

    /// Returns whether this leader has committed an entry of its own term. Before that, it may not know the latest
    /// configuration. It could then start a change from an outdated one, and two configurations without a common
    /// majority could be in use.
    pub fn knows_members(&self) -> bool {
        self.raw.raft.commit_to_current_term()
    }

    /// Learners that are close enough to the leader's log to become voters, ordered by id. Only the leader returns
    /// any.
    pub fn caught_up_learners(&self) -> Vec<MemberId> {
        let conf = self.raw.raft.prs().conf().to_conf_state();
        let peers = self.progress();
        let committed = self.raw.raft.raft_log.committed;
        let check = MembershipCheck { node: self.options.node, conf: &conf, peers: &peers, committed };
        let learners = peers.iter().map(|peer| peer.node).filter(|node| conf.learners.contains(&node.get()));
        learners.filter(|node| check.check_caught_up(*node).is_ok()).collect()
    }
}

/// Data that decides whether a membership change is safe.
struct MembershipCheck<'a> {
    /// Id of the leader.
    node: MemberId,
    conf: &'a ConfState,
    /// Progress of all other members.
    peers: &'a [PeerProgress],
    committed: u64,
}

impl MembershipCheck<'_> {
    /// Checks the change, and converts it into Raft's format.
    fn check(&self, change: &MembershipProposal) -> Result<Vec<ConfChangeSingle>, NotProposed> {
        self.check_named_once(change)?;
        let mut singles = Vec::new();
        let mut voters: BTreeSet<u64> = self.conf.voters.iter().copied().collect();
        for member in &change.put {
            let kind = self.check_put(member)?;
            match kind {
                ConfChangeType::AddNode => voters.insert(member.node.get()),
                ConfChangeType::AddLearnerNode | ConfChangeType::RemoveNode => {
                    voters.remove(&member.node.get())
                }
            };
            singles.push(single(member.node, kind));
        }
        for node in &change.remove {
            if !conf::contains_id(self.conf, node.get()) {
                return Err(NotProposed::refused_because_of(
                    MembershipObstacle::NoSuchMember,
                    format!("member {node} is not in the cluster; nothing to remove"),
                ));
            }
            voters.remove(&node.get());
            singles.push(single(*node, ConfChangeType::RemoveNode));
        }
        self.check_quorum(&voters)?;
        Ok(singles)
    }

    fn check_named_once(&self, change: &MembershipProposal) -> Result<(), NotProposed> {
        let named = change.put.iter().map(|member| member.node).chain(change.remove.iter().copied());
        let mut seen = BTreeSet::new();
        for node in named {
            if node.get() == 0 {
                return Err(NotProposed::refused("no member has the id 0"));
            }
            if !seen.insert(node) {
                return Err(NotProposed::refused(format!("member {node} is named twice in one change")));
            }
        }
        if seen.is_empty() {
            return Err(NotProposed::refused("the change names no member"));
        }
        Ok(())
    }

    fn check_put(&self, member: &ClusterMember) -> Result<ConfChangeType, NotProposed> {
        let (node, id) = (member.node, member.node.get());
        let votes = self.conf.voters.contains(&id);
        let learns = self.conf.learners.contains(&id);
        match (member.learner, votes, learns) {
            (true, true, _) | (true, false, false) => Ok(ConfChangeType::AddLearnerNode),
            (true, false, true) => Err(NotProposed::refused(format!("member {node} is a learner already"))),
            (false, true, _) => Err(NotProposed::refused_because_of(
                MembershipObstacle::NoLearner,
                format!("member {node} is a voter already"),
            )),
            (false, false, true) => {
                self.check_caught_up(node)?;
                Ok(ConfChangeType::AddNode)
            }
            (false, false, false) => Err(NotProposed::refused(format!(
                "member {node} is unknown; add it as a learner first and promote it when it has caught up"
            ))),
        }
    }

    fn check_caught_up(&self, node: MemberId) -> Result<(), NotProposed> {
        let peer = self.peers.iter().find(|peer| peer.node == node);
        let matched = peer.map_or(0, |peer| peer.matched);
        let is_there = peer.is_some_and(|peer| peer.active && !peer.snapshot && peer.matched > 0);
        if is_there && matched + CAUGHT_UP_ENTRIES >= self.committed {
            return Ok(());
        }
        Err(NotProposed::refused_because_of(
            MembershipObstacle::LearnerBehind,
            format!(
                "learner {node} has not caught up: it holds {matched} of {} entries{}. Wait, then promote it",
                self.committed,
                if is_there { "" } else { " and was not heard of lately, or waits for a snapshot" },
            ),
        ))
    }

    /// Refuses a change after which the reachable members would not form a quorum.
    fn check_quorum(&self, voters: &BTreeSet<u64>) -> Result<(), NotProposed> {
        if voters.is_empty() {
            return Err(NotProposed::refused_because_of(
                MembershipObstacle::LastVoter,
                "the last voter cannot be removed; stop the cluster instead",
            ));
        }
        if self.conf.voters.len() == voters.len() && self.conf.voters.iter().all(|id| voters.contains(id)) {
            return Ok(());
        }
        let is_there = |id: &&u64| {
            **id == self.node.get() || self.peers.iter().any(|peer| peer.node.get() == **id && peer.active)
        };
        let (reachable, quorum) = (voters.iter().filter(is_there).count(), voters.len() / 2 + 1);
        if reachable < quorum {
            return Err(NotProposed::refused_because_of(
                MembershipObstacle::QuorumLost,
                format!(
                    "only {reachable} of the {} voters after this change can be reached, and {quorum} are needed: \
                 the cluster would stop. Bring back or remove the unreachable ones first",
                    voters.len(),
                ),
            ));
        }
        Ok(())
    }
}

fn single(node: MemberId, kind: ConfChangeType) -> ConfChangeSingle {
    let mut single = ConfChangeSingle { node_id: node.get(), ..ConfChangeSingle::default() };
    single.set_change_type(kind);
    single
}
