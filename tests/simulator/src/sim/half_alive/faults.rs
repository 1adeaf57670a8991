//! The long faults: those of a minority, and those that strike all members alike.

use super::operator::OperatorAction;
use super::{HalfAliveEvent, HalfAliveRun, STEP};
use crate::checks::Checked;
use crate::sim::chance::Chance;
use crate::sim::faults::RunSettings;
use crate::sim::network::PacketEndpoint;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::SimEvent;
use oarlock_node::shell::handle::MemberFreshness::{self, Current, Leaderless, SiteCutOff};

/// Duration of a fault that stops the whole cluster.
const OUTAGE: Time = 4 * SECOND;
/// Timeout of a session that must outlast such a fault, or two sick members in a row.
const LONG_SESSION: Time = 10 * SECOND;
/// Time for which a victim is cut off, so that it needs a snapshot. It is too short to send clients away.
const ABSENCE: Time = 2 * SECOND;
/// Time between two writes in a cluster that is in use.
const BUSY_WRITE_PAUSE: Time = 400 * MS;

/// A long fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastingFault {
    /// The syncs of the victims' logs hang.
    HangingSyncs,
    /// The victims' flushes of the state hang, too.
    HangingDisks,
    /// The victims' cores run no round, while their doors do run.
    BlockedCore,
    /// The victims apply nothing.
    ApplyLag,
    /// The victims need a snapshot, which does not arrive.
    ThrottledSnapshot,
    /// The victims get a snapshot, whose installation does not end.
    SlowInstallation,
    /// No message of the victims arrives.
    Mute,
    /// No message arrives at the victims.
    Deaf,
    /// The victims are mute and deaf.
    Isolated,
    /// The link from the first victim to the second is cut. The other direction works.
    OneWayLink,
    /// The link between the two victims is cut.
    CutLink,
    /// The victims are a following site, which is cut off.
    SiteCutOff,
    /// All members apply entries only in bursts, with seconds between them.
    AllLag,
    /// All members need seconds for one entry, and the victim far longer. Its clients know no other member.
    HeavyEntry,
    /// The syncs of all logs hang.
    AllSyncsHang,
    /// All cores run no round, while the doors do run.
    AllCoresBlocked,
    /// All processes are paused.
    AllPaused,
    /// Members hear each other, but elect no leader.
    NoLeader,
    /// No member hears another.
    NoLinks,
    /// The leader's machine loses power. The victims are the other members.
    LostLeader,
}

impl LastingFault {
    /// The faults from which a run draws one. Those that are listed twice have more variants, or more at stake.
    const DRAWN: [Self; 25] = [
        Self::HangingSyncs,
        Self::HangingDisks,
        Self::BlockedCore,
        Self::ApplyLag,
        Self::ApplyLag,
        Self::ThrottledSnapshot,
        Self::SlowInstallation,
        Self::Mute,
        Self::Deaf,
        Self::Isolated,
        Self::OneWayLink,
        Self::OneWayLink,
        Self::CutLink,
        Self::SiteCutOff,
        Self::AllLag,
        Self::AllLag,
        Self::AllLag,
        Self::HeavyEntry,
        Self::AllSyncsHang,
        Self::AllCoresBlocked,
        Self::AllPaused,
        Self::NoLeader,
        Self::NoLeader,
        Self::NoLinks,
        Self::LostLeader,
    ];

    /// Returns true if no healthy majority is left to which clients could move.
    pub(super) fn is_shared(self) -> bool {
        self.is_outage() || matches!(self, Self::AllLag | Self::HeavyEntry)
    }

    /// Returns true if the fault stops the whole cluster.
    fn is_outage(self) -> bool {
        matches!(
            self,
            Self::AllSyncsHang
                | Self::AllCoresBlocked
                | Self::AllPaused
                | Self::NoLeader
                | Self::NoLinks
                | Self::LostLeader
        )
    }

    /// Returns true if a victim cannot tell whether the cluster goes on.
    pub(super) fn hides_leader(self) -> bool {
        matches!(self, Self::Deaf | Self::Isolated | Self::SiteCutOff)
    }

    /// Returns true if the victims must get a snapshot.
    pub(super) fn needs_snapshot(self) -> bool {
        matches!(self, Self::ThrottledSnapshot | Self::SlowInstallation)
    }

    /// Returns each freshness that a member may have under this fault; `None` if it may have any.
    pub(super) fn allowed_freshness(self, is_victim: bool) -> Option<&'static [MemberFreshness]> {
        match self {
            // No member can tell that the others are no better off.
            Self::AllCoresBlocked | Self::NoLinks => None,
            Self::AllLag | Self::HeavyEntry | Self::AllPaused => Some(&[Current]),
            Self::AllSyncsHang | Self::NoLeader | Self::LostLeader => Some(&[Current, Leaderless]),
            // A following site keeps its watches.
            Self::SiteCutOff if is_victim => Some(&[Current, SiteCutOff]),
            _ if is_victim => None,
            // An election may need several attempts.
            _ => Some(&[Current, Leaderless]),
        }
    }
}

/// Role of the first victim when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VictimRole {
    Leader,
    Follower,
    Learner,
}

/// The fault of a run, with its circumstances.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultPlan {
    pub(super) fault: LastingFault,
    pub(super) lasts: Time,
    pub(super) role: VictimRole,
    /// Number of victims, unless the fault strikes all members.
    pub(super) victims: usize,
    pub(super) learners: usize,
    /// An operator moves the leadership during the fault.
    pub(super) has_election: bool,
    /// Time between two writes of the operator. Followers replace a leader sooner in a cluster that is in use.
    pub(super) write_pause: Time,
    pub(super) session_timeout: Time,
    pub(super) zookeeper_timeout: Time,
}

impl FaultPlan {
    /// Draws the plan for a run, whose length is five session timeouts.
    pub(super) fn draw(settings: &RunSettings, chance: &mut Chance) -> Self {
        use VictimRole::{Follower, Leader, Learner};
        let fault = *chance.pick(&LastingFault::DRAWN);
        let mut role = *chance.pick(&[Leader, Leader, Follower, Follower, Learner]);
        let mut learners = usize::from(role == Learner || chance.one_in(6));
        let mut victims = if settings.members == 5 && chance.one_in(2) { 2 } else { 1 };
        match fault {
            LastingFault::OneWayLink | LastingFault::CutLink => victims = 2,
            LastingFault::HeavyEntry => victims = 1,
            LastingFault::SiteCutOff => {
                role = Learner;
                learners = victims;
            }
            _ => {}
        }

        let short_session = settings.length / 5;
        let lasts = match fault {
            _ if fault.is_outage() => OUTAGE,
            // A member's time for one entry is excused for 30 s.
            LastingFault::HeavyEntry => settings.length().min(25 * SECOND),
            _ => settings.length(),
        };
        let write_pause = *chance.pick(&[BUSY_WRITE_PAUSE, 2 * SECOND, 6 * SECOND]);
        Self {
            fault,
            lasts,
            role,
            victims,
            learners,
            has_election: !fault.is_shared() && chance.one_in(2),
            // Members lag only while there is something to apply.
            write_pause: if fault == LastingFault::AllLag { BUSY_WRITE_PAUSE } else { write_pause },
            session_timeout: if fault.is_outage() { LONG_SESSION } else { short_session },
            // ZooKeeper's clients ask one member at a time.
            zookeeper_timeout: if fault.is_outage() || victims > 1 { LONG_SESSION } else { short_session },
        }
    }
}

impl HalfAliveRun<'_> {
    /// Begins the fault. Faults of processes end by themselves.
    pub(super) fn strike(&mut self) -> Checked {
        let victims = self.victims.clone();
        let mut others: Vec<u64> = self.world.nodes.keys().copied().collect();
        others.retain(|member| !victims.contains(member));

        match self.plan.fault {
            LastingFault::Mute => self.block_links(&victims, &others),
            LastingFault::Deaf => self.block_links(&others, &victims),
            LastingFault::Isolated | LastingFault::SiteCutOff => self.cut_links(&victims, &others),
            LastingFault::OneWayLink if self.chance.one_in(2) => {
                self.block_links(&victims[..1], &victims[1..])
            }
            LastingFault::OneWayLink => self.block_links(&victims[1..], &victims[..1]),
            LastingFault::CutLink => self.cut_links(&victims[..1], &victims[1..]),
            LastingFault::NoLinks => self.cut_links(&victims, &victims),
            LastingFault::NoLeader => self.world.network.loses_raft_messages = true,
            LastingFault::LostLeader => self.world.stop_process(others[0], false)?,
            LastingFault::ThrottledSnapshot | LastingFault::SlowInstallation => self.leave_behind(&others),
            LastingFault::AllLag => self.lag_alike(),
            LastingFault::HeavyEntry => self.delay_heavy_entry(&others),
            _ => {}
        }
        for victim in victims {
            self.strike_process(victim);
        }
        Ok(())
    }

    /// Ends the faults of links and machines.
    pub(super) fn end_fault(&mut self) {
        self.restore_links();
        self.world.network.loses_raft_messages = false;
        for node in self.world.nodes.values().filter(|node| node.process.is_none()) {
            self.world.queue.after(0, SimEvent::Start(node.id));
        }
    }

    /// Opens all links. The delays between sites stay.
    pub(super) fn restore_links(&mut self) {
        let blocked: Vec<_> = self.world.network.blocked_links().copied().collect();
        for (from, to) in blocked {
            self.world.network.open(from, to);
        }
    }

    fn strike_process(&mut self, victim: u64) {
        let end = self.fault_end;
        let Some(process) = self.world.process_mut(victim) else { return };
        match self.plan.fault {
            LastingFault::HangingSyncs | LastingFault::AllSyncsHang => process.syncs_hang_until = end,
            LastingFault::HangingDisks => {
                process.syncs_hang_until = end;
                process.background_busy_until = end;
            }
            LastingFault::BlockedCore | LastingFault::AllCoresBlocked => {
                process.busy_until = end;
                process.no_ticks_until = end;
            }
            LastingFault::AllPaused => process.frozen_until = end,
            LastingFault::SlowInstallation => process.background_busy_until = end,
            LastingFault::ThrottledSnapshot => process.overload.delay_snapshots(end),
            LastingFault::HeavyEntry => process.overload.delay_heavy_entries(end),
            LastingFault::ApplyLag => self.world.lag_until(victim, end),
            _ => {}
        }
    }

    fn block_links(&mut self, senders: &[u64], receivers: &[u64]) {
        for from in senders {
            for to in receivers {
                self.world.network.block(PacketEndpoint::Node(*from), PacketEndpoint::Node(*to));
            }
        }
    }

    fn cut_links(&mut self, ones: &[u64], others: &[u64]) {
        self.block_links(ones, others);
        self.block_links(others, ones);
    }

    /// Cuts the victims off while the others write so much that their logs no longer have what the victims lack.
    fn leave_behind(&mut self, others: &[u64]) {
        let now = self.now();
        self.cut_links(&self.victims.clone(), others);
        for at in (now..now + ABSENCE).step_by(STEP as usize) {
            self.events.at(at, HalfAliveEvent::Operator(OperatorAction::Fill));
        }
        self.events.at(now + ABSENCE, HalfAliveEvent::LinksRestored);
    }

    /// Lets all members apply entries only for a moment in each period, and each up to 1.5 s later than the first.
    fn lag_alike(&mut self) {
        let now = self.now();
        let period = self.chance.between(2, 10) * SECOND;
        for member in self.victims.clone() {
            let offset = self.chance.below(1_500 * MS);
            let mut start = now;
            for burst in (now..self.fault_end).step_by(period as usize) {
                let end = (burst + period).min(self.fault_end) + offset;
                self.events.at(start, HalfAliveEvent::Lag(member, end));
                start = end + 200 * MS;
            }
        }
    }

    /// Writes a heavy entry, for which the other members need up to five seconds.
    fn delay_heavy_entry(&mut self, others: &[u64]) {
        let now = self.now();
        for member in others {
            let end = now + self.chance.below(5 * SECOND);
            if let Some(process) = self.world.process(*member) {
                process.overload.delay_heavy_entries(end);
            }
        }
        self.operate(OperatorAction::DeleteMany);
    }
}
