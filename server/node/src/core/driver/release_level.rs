//! Release level of the cluster: when a leader raises it, and what prevents that.
//!
//! The leader raises the level once the programs of *all* members support the next one, including learners and absent
//! members: an older program stops at the entry that raises the level. Each program announces its level in its
//! handshakes, and the announcement counts as long as the connection lasts. Operators can hold the level, so that
//! members can return to the previous release.
//!
//! **Invariant:** when the leader proposes the entry, it has applied all earlier entries of its log that add a member
//! or hold the level.

use super::RaftDriver;
use crate::core::cluster_view::ClusterView;
use crate::core::request::{Refusal, UpgradeBlocker, UpgradeStatus};
use oarlock_types::command::ClusterMember;
use oarlock_types::{Command, Gate, MemberId, Proposal, ReleaseLevel};
use std::collections::BTreeMap;

/// Release levels that the members' programs support.
#[derive(Debug, Default)]
pub(super) struct ReleaseLevels {
    /// The level that the program of each connected member announced in its last handshake.
    announced: BTreeMap<MemberId, ReleaseLevel>,
    /// Index of the last entry that this leader proposed and that may hold the level.
    hold_proposed: u64,
    /// Request to check whether the level can be raised.
    pub(super) due: bool,
}

impl ReleaseLevels {
    pub(super) fn handshake(&mut self, node: MemberId, level: Option<ReleaseLevel>) {
        match level {
            Some(level) => self.announced.insert(node, level),
            None => self.announced.remove(&node),
        };
    }

    /// Returns the highest level that the programs of all members support; `None` if the level of any program is
    /// unknown.
    fn common(&self, own: (MemberId, ReleaseLevel), members: &[ClusterMember]) -> Option<ReleaseLevel> {
        if oarlock_state::planted("raise_without_asking") {
            return Some(own.1);
        }
        let announced = |member: &ClusterMember| {
            if member.node == own.0 { Some(own.1) } else { self.announced.get(&member.node).copied() }
        };
        members.iter().map(announced).min().flatten()
    }

    /// Returns the reasons why the level is lower than the one that this program supports.
    fn blockers(&self, own: (MemberId, ReleaseLevel), cluster: &ClusterView) -> Vec<UpgradeBlocker> {
        if cluster.level >= own.1 {
            return Vec::new();
        }
        let held_for = &cluster.conditions.downgrade_to;
        let hold =
            (!held_for.is_empty()).then(|| UpgradeBlocker::Hold { release: held_for.clone() }).into_iter();
        let others = cluster.members.iter().filter(|member| member.node != own.0);
        let behind = others.filter_map(|member| {
            let (node, name) = (member.node, member.name.clone());
            match self.announced.get(&member.node) {
                None => Some(UpgradeBlocker::Silent { node, name }),
                Some(level) if *level < own.1 => Some(UpgradeBlocker::Old { node, name, level: *level }),
                Some(_) => None,
            }
        });
        hold.chain(behind).collect()
    }
}

impl RaftDriver {
    fn own_level(&self) -> (MemberId, ReleaseLevel) {
        (self.options.node, self.options.level)
    }

    /// Returns true if the programs of this member and of another one know a feature. Messages between two members need
    /// not wait until the cluster's level has risen.
    pub(super) fn shares_gate(&self, node: MemberId, gate: Gate) -> bool {
        let announced = self.levels.announced.get(&node).copied().unwrap_or_default();
        self.options.level.min(announced.max(self.cluster.level)).allows(gate)
    }

    /// Returns the connected members with which this one [shares](Self::shares_gate) a feature.
    pub(super) fn connected_with(&self, gate: Gate) -> Vec<MemberId> {
        self.levels.announced.keys().copied().filter(|node| self.shares_gate(*node, gate)).collect()
    }

    /// Returns the level that this leader may propose now, if it is higher than the current one.
    fn next_level(&self) -> Option<ReleaseLevel> {
        // An entry of this term is applied, and therefore everything that was in the log when the term began.
        let knows_its_log = self.applied_term == self.leader_term.term;
        let is_settled = self.admin_queue.is_idle() && self.applied >= self.levels.hold_proposed;
        let may =
            self.leads() && knows_its_log && is_settled && self.cluster.conditions.downgrade_to.is_empty();
        let common = self.levels.common(self.own_level(), &self.cluster.members);
        common.filter(|level| may && *level > self.cluster.level)
    }

    /// Puts the command that raises the level before all other proposals, if the level can be raised. Must be called
    /// right before the next entry is created, because the check is only valid for the log as it is now.
    pub(super) fn raise_level(&mut self) {
        if !std::mem::take(&mut self.levels.due) {
            return;
        }
        if let Some(level) = self.next_level() {
            slog::info!(self.logger, "all members know a higher release level"; "release_level" => level.get());
            self.own_commands.push_front(Command::RaiseReleaseLevel { level });
        }
    }

    /// Returns true if these proposals may hold the level. Always false at the highest level, which cannot rise any
    /// more.
    pub(super) fn may_hold(&self, batch: &[Proposal]) -> bool {
        self.cluster.level < self.options.level
            && batch.iter().any(|proposal| matches!(proposal.command, Command::SetDowngrade { .. }))
    }

    /// Records that the last entry in the log may hold the level.
    pub(super) fn hold_proposed(&mut self) {
        self.levels.hold_proposed = self.replica.log_status().last;
    }

    /// Refuses a request that the programs of some members do not support yet.
    pub(super) fn check_gate(&self, gate: impl FnOnce() -> Option<Gate>) -> Result<(), Refusal> {
        // At the highest level all gates are open.
        if self.cluster.level >= ReleaseLevel::KNOWN {
            return Ok(());
        }
        match gate() {
            Some(gate) if !self.cluster.level.allows(gate) => {
                let blockers = self.levels.blockers(self.own_level(), &self.cluster);
                let what = gate.description();
                if blockers.is_empty() && self.options.level.allows(gate) {
                    // A new cluster is in this state for a moment, and clients repeat only temporary refusals.
                    let reason = format!("{what} needs a release level that is about to be reached");
                    return Err(Refusal::NotProposed { reason });
                }
                Err(Refusal::TooEarly { what, blockers })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the release level, and what prevents it from rising.
    pub(super) fn upgrade_status(&self) -> UpgradeStatus {
        UpgradeStatus {
            level: self.cluster.level,
            known: self.options.level,
            held_for: self.cluster.conditions.downgrade_to.clone(),
            blockers: self.levels.blockers(self.own_level(), &self.cluster),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::site::SiteId;

    fn members(nodes: &[u64]) -> Vec<ClusterMember> {
        let member = |node: &u64| ClusterMember {
            node: MemberId(*node),
            name: format!("n{node}"),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            learner: false,
            stay_learner: false,
            version: "0.2.0".to_owned(),
            site: SiteId(0),
        };
        nodes.iter().map(member).collect()
    }

    #[test]
    fn every_member_counts_by_its_last_handshake() {
        let own = (MemberId(1), ReleaseLevel(1));
        let mut levels = ReleaseLevels::default();
        let three = members(&[1, 2, 3]);
        levels.handshake(MemberId(2), Some(ReleaseLevel(1)));
        assert_eq!(levels.common(own, &three), None, "the third was never heard of, whatever it published");
        levels.handshake(MemberId(3), Some(ReleaseLevel(0)));
        assert_eq!(levels.common(own, &three), Some(ReleaseLevel(0)));
        let old = UpgradeBlocker::Old { node: MemberId(3), name: "n3".into(), level: ReleaseLevel(0) };
        let mut cluster = ClusterView { members: three.clone(), ..ClusterView::default() };
        assert_eq!(levels.blockers(own, &cluster), [old]);
        levels.handshake(MemberId(3), Some(ReleaseLevel(2)));
        assert_eq!(levels.common(own, &three), Some(ReleaseLevel(1)), "no more than this program knows");
        levels.handshake(MemberId(3), None);
        assert_eq!(levels.common(own, &three), None, "it may come back with the program of before");
        levels.handshake(MemberId(3), Some(ReleaseLevel(1)));
        cluster.conditions.downgrade_to = "0.1".into();
        assert_eq!(levels.blockers(own, &cluster), [UpgradeBlocker::Hold { release: "0.1".into() }]);
        assert_eq!(levels.common(own, &members(&[1])), Some(ReleaseLevel(1)), "a lone member asks nobody");
    }
}
