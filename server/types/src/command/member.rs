//! Members of the cluster, their alarms, and rejections of membership changes.

use super::InvitationEffect;
use crate::etcd_move::EtcdMove;
use crate::ids::{MemberId, ProposalId};
use crate::level::{Gate, ReleaseLevel};
use crate::site::SiteId;
use crate::size;
use bytes::Bytes;
use thiserror::Error;

/// A membership change that consensus has decided. A configuration entry of the log carries it.
#[derive(Clone, Debug, PartialEq)]
pub struct MembershipChange {
    /// Resulting configuration in the encoding of the raft crate, which this crate does not decode.
    pub conf_state: Bytes,
    /// Members to add, or to change from learner to voter.
    pub put: Vec<ClusterMember>,
    /// Members to remove. Their ids are never used again.
    pub remove: Vec<MemberId>,
    /// Proposal that requested the change, if a client waits for it.
    pub id: ProposalId,
    /// Effect on invitations.
    pub invited: InvitationEffect,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// Id of the member.
    pub node: MemberId,
    /// Name of the member; empty until it has started once.
    pub name: String,
    /// URLs at which other members reach this member.
    pub peer_urls: Vec<String>,
    /// URLs at which clients reach this member; empty until it has started once.
    pub client_urls: Vec<String>,
    /// True for a learner, which receives the log but has no vote.
    pub learner: bool,
    /// True for a learner that does not become a voter automatically once it has caught up. False for every voter.
    pub stay_learner: bool,
    /// Version of the member's program; empty until it has started once.
    pub version: String,
    /// Site of the member.
    pub site: SiteId,
}

impl ClusterMember {
    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        let Self { node: _, name, peer_urls, client_urls, learner: _, stay_learner: _, version, site: _ } =
            self;
        name.len()
            + version.len()
            + size::list_bytes(peer_urls, String::len)
            + size::list_bytes(client_urls, String::len)
    }
}

/// An alarm: a problem of a member that operators must know about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// Member that has the problem; zero for no particular one.
    pub node: MemberId,
    /// Kind of the problem.
    pub kind: AlarmKind,
}

impl Alarm {
    /// The alarm with which `oarlock etcd freeze` stops all changes. Its number is no member's. With zero, etcd's
    /// clients would take it for a request about all alarms.
    pub const FREEZE: Self = Self { node: MemberId(1_000), kind: AlarmKind::Corrupt };
    /// The upper half in the number of an export's alarm. It is so long that no member's random id begins with it.
    const EXPORT_MARK: u64 = 0x0a80_0000;

    /// Returns the further alarm which says that a checked export relies on the freeze.
    pub const fn of_export(number: u32) -> Self {
        Self { node: MemberId(Self::EXPORT_MARK << 32 | number as u64), kind: AlarmKind::NoSpace }
    }

    /// Returns true if an alarm with this number is [that of an export](Self::of_export), and so reports no fault.
    pub const fn is_of_export(number: u64) -> bool {
        number >> 32 == Self::EXPORT_MARK
    }
}

/// Kind of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum AlarmKind {
    /// The disk is full.
    NoSpace = 1,
    /// The state of the member differs from that of the other members.
    Corrupt = 2,
}

impl AlarmKind {
    /// Kind with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::NoSpace, Self::Corrupt].into_iter().find(|kind| *kind as u32 == number)
    }
}

/// Alarms of the cluster, an announced downgrade, and the move from etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterConditions {
    /// Raised alarms, ordered by member.
    pub alarms: Vec<Alarm>,
    /// Release to which operators are about to downgrade; empty for none.
    pub downgrade_to: String,
    /// Progress of the move, if this cluster follows etcd or has done so.
    pub etcd_move: Option<EtcdMove>,
}

impl ClusterConditions {
    /// Returns true until a move from etcd has opened this cluster.
    pub fn follows_etcd(&self) -> bool {
        self.etcd_move.is_some_and(|progress| progress.opened_ms().is_none())
    }

    /// Returns the reason why the data is frozen, if it is.
    pub fn freeze(&self, level: ReleaseLevel) -> Option<FreezeCause> {
        if self.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) && level.allows(Gate::Freeze) {
            return Some(FreezeCause::Alarm);
        }
        self.follows_etcd().then_some(FreezeCause::FollowsEtcd)
    }
}

/// Reason why neither clients nor deadlines may change the data.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum FreezeCause {
    /// The alarm CORRUPT is raised.
    #[error("the alarm CORRUPT has frozen this cluster")]
    Alarm,
    /// All revisions come from etcd.
    #[error("this cluster follows etcd until `oarlock etcd switch` opens it")]
    FollowsEtcd,
}

/// Reason why a membership change is rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum MembershipObstacle {
    /// A reason without a number of its own.
    #[default]
    Other = 0,
    /// A peer URL belongs to a member already.
    AddressTaken = 1,
    /// The member to change does not exist.
    NoSuchMember = 2,
    /// The member to promote is a voter already.
    NoLearner = 3,
    /// The learner to promote has not caught up.
    LearnerBehind = 4,
    /// The remaining members that are reachable would be too few for a quorum.
    QuorumLost = 5,
    /// The change would remove the last voter.
    LastVoter = 6,
    /// The cluster is busy with an earlier change, or has just elected its leader. A later retry can succeed.
    NotNow = 7,
    /// The invitation does not admit the member that presents it.
    NotInvited = 8,
}

impl MembershipObstacle {
    /// Reasons in the order of their numbers.
    pub const ALL: [Self; 9] = [
        Self::Other,
        Self::AddressTaken,
        Self::NoSuchMember,
        Self::NoLearner,
        Self::LearnerBehind,
        Self::QuorumLost,
        Self::LastVoter,
        Self::NotNow,
        Self::NotInvited,
    ];

    /// Reason with this number; [`Self::Other`] for a number that this program does not know.
    pub fn from_number(number: u32) -> Self {
        Self::ALL.get(number as usize).copied().unwrap_or_default()
    }
}
