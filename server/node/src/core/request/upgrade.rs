//! Status of the release level, and reasons why it cannot rise.

use oarlock_types::{MemberId, ReleaseLevel};
use thiserror::Error;

/// The release level of the cluster, as one member knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// Release level of the cluster's state.
    pub level: ReleaseLevel,
    /// Highest level that this member's program understands.
    pub known: ReleaseLevel,
    /// Earlier release to which operators may return; empty if they do not hold the level.
    pub held_for: String,
    /// Reasons why the level is below the highest one that this program understands. If there are none and the level is
    /// lower, it is about to rise.
    pub blockers: Vec<UpgradeBlocker>,
}

/// A reason why the release level cannot rise.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UpgradeBlocker {
    /// Operators hold the level, so that members can return to an older release.
    #[error(
        "the level is held, so that members can return to the release before: see `oarlock upgrade resume`"
    )]
    Hold {
        /// The older release.
        release: String,
    },
    /// A member runs an older release.
    #[error("member {} runs an earlier release: upgrade it", name_or_id(*node, name))]
    Old {
        /// The member.
        node: MemberId,
        /// The member's name; empty until it has started once.
        name: String,
        /// The highest level that the member's program understands.
        level: ReleaseLevel,
    },
    /// A member is not connected. It could return with an older program.
    #[error("member {} cannot be reached: start it, or remove it for good", name_or_id(*node, name))]
    Silent {
        /// The member.
        node: MemberId,
        /// The member's name; empty until it has started once.
        name: String,
    },
}

fn name_or_id(node: MemberId, name: &str) -> String {
    if name.is_empty() { node.to_string() } else { format!("{name:?}") }
}
