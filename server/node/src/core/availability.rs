//! A member's judgement of whether it should serve clients. The rule for its freshness is in `driver/marks`.

use crate::core::request::Refusal;

/// Returns for how long a mark keeps its member current, in microseconds.
pub fn mark_lifetime_us(election_us: u64) -> u64 {
    (3 * election_us).max(3_000_000)
}

/// Degree to which a member knows what happens in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberFreshness {
    /// The member has applied what a majority had applied a few seconds ago.
    #[default]
    Current,
    /// The member has known no leader for three election timeouts. A majority has none either, or the release level is
    /// too low to ask.
    Leaderless,
    /// The member belongs to a following site, and hears nothing of a leader.
    SiteCutOff,
    /// The member hears nothing of a leader, so it cannot tell whether the cluster goes on.
    CutOff,
    /// The cluster goes on without the member.
    Behind,
}

impl MemberFreshness {
    /// Returns true if the member confirms keep-alives, and keeps clients that wait for a lock.
    pub fn keeps_sessions(self) -> bool {
        matches!(self, Self::Current | Self::Leaderless)
    }

    /// Returns the refusal for clients that must go to another member; `None` if this one keeps them.
    pub fn refusal(self) -> Option<Refusal> {
        match self {
            Self::Current | Self::Leaderless => None,
            Self::SiteCutOff | Self::CutOff => Some(Refusal::NoLeader),
            Self::Behind => Some(Refusal::NotProposed { reason: OutOfService::Behind.to_string() }),
        }
    }

    /// Returns true if the member has heard of no leader for several election timeouts.
    pub fn lacks_leader(self) -> bool {
        matches!(self, Self::Leaderless | Self::SiteCutOff | Self::CutOff)
    }
}

/// Reason why a member refuses clients. An election or an unconfirmed state is none: requests wait for their end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutOfService {
    /// Another site has taken over.
    #[error("another site has taken over. Use that site's members: see `oarlock site status`")]
    TakenOver,
    /// The member waits after a claim, or because another cluster has a member at its address.
    #[error("this member waits, because its data may not be the cluster's; see `oarlock doctor`")]
    Waiting,
    /// The member has halted before a [fatal entry](crate::core::fatal_entry).
    #[error("this member has halted before a log entry that it cannot apply; see `oarlock doctor`")]
    Halted,
    /// The member's state is disputed.
    #[error("this member's data differs from another member's; see `oarlock doctor`")]
    Disputed,
    /// The member lacks entries that a majority has applied some seconds ago, or its core is blocked.
    #[error("this member is behind the others; ask another member, or see `oarlock doctor`")]
    Behind,
    /// The member has heard of no leader for some seconds.
    #[error("no leader is known to this member; ask another member")]
    NoLeader,
}
