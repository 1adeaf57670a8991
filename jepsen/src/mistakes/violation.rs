//! Broken promises, and the stated limits that excuse some of them.

use super::script::{member_name, name_of};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Stable name of a broken promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(super) enum ViolationKind {
    /// A connected, intact majority does not write in time.
    NoWrites,
    /// A connected, intact majority grants no lock.
    NoGrants,
    /// The process of an intact member has ended by itself.
    IntactMemberExits,
    /// An intact member that reaches the majority does not serve.
    MemberLeftOut,
    /// The cluster keeps the old address of a member that has moved.
    MoveNotRecorded,
    /// An emptied, forced or abandoned member serves other data than the cluster's.
    WrongClusterServes,
    /// An acknowledged write is missing.
    WriteLost,
    /// The cluster has a write that was made to a copy.
    ForeignWrite,
    /// Two clients held the lock at once.
    HoldsOverlap,
    /// The same, with a restore or a forced recovery between the grants.
    HoldsOverlapAcrossRecovery,
    /// A later holder has no higher token.
    TokenFalls,
    /// The same, with a restore or a forced recovery between the grants.
    TokenFallsAcrossRecovery,
    /// An application does not write to the true cluster, or its cache stays wrong.
    ClientAstray,
    /// An application announces no recovery, or a change of clusters that nobody has intended.
    ClientEventWrong,
    /// A watch has delivered a revision twice, or after a later one.
    WatchGoesBack,
    /// A backup that was reported as saved fails its check.
    BackupDamaged,
    /// A member that has found a damaged table does not rebuild its state.
    DamageStays,
    /// Doctor does not name a visible slip.
    DoctorMissesSlip,
    /// A message names no command that repairs the slip.
    AdviceMissing,
    /// Doctor still reports a slip after its repair.
    FindingStays,
    /// A command that must be possible fails again and again.
    CommandFails,
    /// The test itself cannot use a file or start a process.
    TestBroken,
}

impl ViolationKind {
    pub(super) fn because(self, detail: impl Into<String>) -> SequenceViolation {
        SequenceViolation { kind: self, member: None, detail: detail.into() }
    }

    pub(super) fn at(self, member: usize, detail: impl fmt::Display) -> SequenceViolation {
        SequenceViolation {
            kind: self,
            member: Some(member),
            detail: format!("{}: {detail}", member_name(member)),
        }
    }
}

/// A broken promise with its evidence.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SequenceViolation {
    pub(super) kind: ViolationKind,
    pub(super) member: Option<usize>,
    pub(super) detail: String,
}

impl fmt::Display for SequenceViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", name_of(&self.kind), self.detail)
    }
}

impl From<std::io::Error> for SequenceViolation {
    fn from(error: std::io::Error) -> Self {
        ViolationKind::TestBroken.because(error.to_string())
    }
}

/// Result of an action after whose failure the sequence cannot go on.
pub(super) type StepResult<T = ()> = Result<T, SequenceViolation>;

/// A case in which Oarlock promises no protection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub(super) enum StatedLimit {
    /// An old directory or an abandoned majority serves until it hears a witness.
    NoWitnessHeard,
    /// An emptied lone founder serves while its peers cannot call it.
    LoneFounder,
    /// Voters that all restart before they hear a false claim need `oarlock member overrule`.
    AllVotersRestarted,
    /// A copy that first calls while its original is unreachable counts as a move.
    CopyCountsAsMove,
    /// A member that is forced beside a running majority serves, too.
    ForcedBesideMajority,
    /// During an outage, an application follows another cluster at one of its given endpoints, and says so.
    FollowedDuringOutage,
}

/// Result of one script.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SequenceOutcome {
    /// The first violation of each kind.
    pub(super) violations: Vec<SequenceViolation>,
    /// Limits that have excused a result, once for each result.
    pub(super) excused: Vec<StatedLimit>,
    /// False if a violation, excused or not, has ended the sequence early.
    pub(super) is_complete: bool,
}
