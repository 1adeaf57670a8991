//! Checks of the simulator, with one property per file, its source, and a test that shows that the check can fail.
//!
//! | about | checks |
//! | --- | --- |
//! | the log | [`election_safety`], [`log_matching`], [`committed_never_changes`], [`log_time`] |
//! | the state | [`state_agreement`], [`revision_monotone`], [`exactly_once`], [`membership_agreement`],
//!   [`release_level`] |
//! | results of clients | [`linearizable`], [`revision_order`], [`errors_of_four_kinds`], [`answered_in_time`],
//!   [`connection_order`] |
//! | sessions and tokens | [`session_not_early`], [`session_eventually`], [`session_stays_gone`],
//!   [`ephemeral_with_session`], [`token_exclusive`] |
//! | locks and elections | [`lock_exclusive`], [`lock_fifo`], [`lock_no_lost_wakeup`], [`lock_delay_kept`] |
//! | shard pools | [`shard_exclusive`], [`shard_token`], [`shard_delay_kept`], [`shard_handoff_kept`],
//!   [`shard_eventually_owned`] |
//! | watches | [`watch_ordered`], [`watch_no_gap`], [`watch_no_duplicate`], [`watch_atomic`], [`watch_resumable`],
//!   [`watch_bookmarkable`] |
//! | long faults | [`hears_in_time`], [`clients_kept`] |
//! | several sites | the modules of [`sites`] |
//! | ZooKeeper's clients | the modules of [`zookeeper`] |
//!
//! The checks do not depend on the simulator. They judge plain data, which real processes can produce, too. Each check
//! must also fail in a simulated run: `sim/plants/expected_checks.rs` names a deliberate bug for it.

use std::fmt;
use std::panic::Location;

pub mod answered_in_time;
pub mod clients_kept;
pub mod committed_never_changes;
pub mod connection_order;
pub mod election_safety;
pub mod ephemeral_with_session;
pub mod errors_of_four_kinds;
pub mod exactly_once;
pub mod hears_in_time;
pub mod linearizable;
pub mod lock_delay_kept;
pub mod lock_exclusive;
pub mod lock_fifo;
pub mod lock_no_lost_wakeup;
pub mod log_matching;
pub mod log_time;
pub mod membership_agreement;
pub mod release_level;
pub mod revision_monotone;
pub mod revision_order;
pub mod session_eventually;
pub mod session_not_early;
pub mod session_stays_gone;
pub mod shard_delay_kept;
pub mod shard_eventually_owned;
pub mod shard_exclusive;
pub mod shard_handoff_kept;
pub mod shard_token;
pub mod sites;
pub mod state_agreement;
pub mod token_exclusive;
pub mod watch_atomic;
pub mod watch_bookmarkable;
pub mod watch_no_duplicate;
pub mod watch_no_gap;
pub mod watch_ordered;
pub mod watch_resumable;
pub mod zookeeper;

/// A violated property, with evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the property, which is also the name of its file.
    pub check: &'static str,
    /// Description of the evidence.
    pub what: String,
    /// Source file that reported the violation. Scenarios report under the names of checks, too.
    pub file: &'static str,
}

impl Violation {
    /// Creates a violation of this property.
    #[track_caller]
    pub fn new(check: &'static str, what: impl Into<String>) -> Self {
        Self { check, what: what.into(), file: Location::caller().file() }
    }

    /// Adds the member or connection at which the violation was found.
    pub fn at(self, place: impl fmt::Display) -> Self {
        Self { what: format!("{place}: {}", self.what), ..self }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.what)
    }
}

impl std::error::Error for Violation {}

/// Result of a check.
pub type Checked = Result<(), Violation>;
