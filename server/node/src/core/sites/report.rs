//! Reports that members exchange outside of Raft, and their reactions. Members of different timelines have different
//! cluster ids, so they exchange no other messages.

use super::{FailoverOrder, SitePosition};
use crate::core::request::MemberStatus;
use oarlock_state::planted;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::{SiteId, SiteRecord, Timeline};

/// A member's report on its timeline and its log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SiteReport {
    /// Id of the member.
    pub node: MemberId,
    /// Id that the cluster had before its first failover; zero for a member without a state.
    pub origin: u64,
    /// Id of the cluster that the member exchanges messages with.
    pub cluster_id: u64,
    /// Sites and timelines in the member's state.
    pub record: SiteRecord,
    /// Members in the member's state.
    pub members: Vec<ClusterMember>,
    /// The order that the member has taken, if its timeline has not begun there.
    pub order: Option<FailoverOrder>,
    /// The order with which the member's timeline has begun, if the member took it.
    pub begun_order: Option<FailoverOrder>,
    /// Last position that the member knows to be committed, on its disk.
    pub known: SitePosition,
    /// Index of the last entry that the member has applied.
    pub applied: u64,
    /// Index of the first entry in the member's log.
    pub first: u64,
    /// Time since the member has heard from a leader.
    pub leader_silent_ms: Option<u64>,
    /// A later timeline that the member has heard of from other members.
    pub successor: Option<Timeline>,
    /// A later timeline that the member has heard of from clients.
    pub told_timeline: Option<Timeline>,
    /// The member cannot follow its timeline with its data.
    pub is_stranded: bool,
    /// The member is in a joint configuration, as during a switchover.
    pub is_changing_voters: bool,
}

impl SiteReport {
    /// Creates the report of the member with this status.
    pub fn of(status: &MemberStatus) -> Self {
        let sites = &status.sites;
        Self {
            node: status.node,
            origin: sites.record.origin(status.cluster_id),
            cluster_id: sites.order.as_ref().map_or(status.cluster_id, |order| order.cluster_id),
            record: SiteRecord::clone(&sites.record),
            members: status.members.clone(),
            order: sites.order.clone(),
            begun_order: sites.begun_order.clone(),
            known: sites.known,
            applied: status.applied,
            first: status.first,
            leader_silent_ms: sites.leader_silent_ms,
            successor: sites.successor,
            told_timeline: sites.told_timeline,
            is_stranded: sites.is_stranded,
            is_changing_voters: sites.is_changing_voters,
        }
    }

    /// The member's own entry in its list of members.
    pub fn member(&self) -> Option<&ClusterMember> {
        self.members.iter().find(|member| member.node == self.node)
    }

    /// Site of the member.
    pub fn site(&self) -> Option<SiteId> {
        self.member().map(|member| member.site)
    }

    /// The timeline that the member takes part in, or has an order to begin.
    pub fn timeline(&self) -> Timeline {
        self.order.as_ref().map_or(self.record.timeline, |order| order.timeline)
    }

    /// Returns whether both members belong to timelines of the same cluster.
    pub fn is_related(&self, other: &Self) -> bool {
        self.origin == other.origin && self.origin != 0
    }

    /// Returns whether this member's history wins over that of `other`. Two groups that cannot hear each other may begin
    /// the same timeline, and then the one with the higher cluster id wins.
    pub fn outranks(&self, other: &Self) -> bool {
        let have_begun = self.order.is_none() && other.order.is_none();
        let wins_tie = have_begun && self.cluster_id > other.cluster_id;
        self.record.timeline > other.record.timeline
            || self.record.timeline == other.record.timeline && wins_tie
    }

    /// Returns the order with which `late` can enter the timeline that this member has begun. It must still be a member,
    /// and have applied nothing beyond the entries that were kept.
    fn order_for(&self, late: &Self) -> Option<&FailoverOrder> {
        let is_listed = self.members.iter().any(|member| member.node == late.node);
        let is_within = self.record.breaks.last().is_some_and(|last| late.applied <= last.index.get());
        let begun = self.begun_order.as_ref().filter(|_| is_listed && is_within);
        begun.filter(|order| order.includes(late.node))
    }
}

/// Reaction of a member to the report of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Take this order: the member's site has taken over without it.
    TakeOrder(FailoverOrder),
    /// Stop taking writes: another site has begun this timeline.
    Succeeded(Timeline),
}

/// Returns what a member must do after it has read the report of another one.
pub fn reaction(own: &SiteReport, other: &SiteReport) -> Option<Reaction> {
    // An order alone has no effect on others. It may be from a failover that was given up long ago.
    let begun = other.record.timeline;
    if !own.is_related(other) {
        return None;
    }
    if begun <= own.timeline() {
        // A group that has lost against another one in its own timeline stops as it would for the next timeline.
        // The cluster ids decide, also while this member only has the order: the rest of its group may have begun.
        let is_rival = begun == own.timeline() && other.order.is_none() && !planted("equal_timeline_ignored");
        let is_higher = other.cluster_id > own.cluster_id || planted("stop_own_group") && own.order.is_some();
        let has_lost = is_rival && is_higher && own.successor.is_none();
        return has_lost.then_some(Reaction::Succeeded(begun.next()));
    }
    if let Some(order) = other.order_for(own) {
        return Some(Reaction::TakeOrder(order.clone()));
    }
    (own.successor < Some(begun)).then_some(Reaction::Succeeded(begun))
}
