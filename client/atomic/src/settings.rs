//! Timeouts and intervals of the commit protocol. They are stored in the root, and all its users follow them.

use crate::error::Error;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Timeouts and intervals of a root. A program that starts with other settings than the root has changes them for all
/// users of the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Maximum time from the beginning of a transaction to its decision; then it is rolled back. If this is too short,
    /// slow work is rolled back. It must be below `max_prepared`.
    pub deadline: Duration,
    /// Maximum time for which a branch may stay prepared and undecided while its coordinator is alive; then a resolver
    /// aborts the transaction. With a shorter time, resolvers may abort work that is only slow. With a longer time, the
    /// locks of abandoned branches are held longer.
    pub max_prepared: Duration,
    /// Minimum time for which receipts are kept. It must exceed the longest time after which a message can be delivered
    /// again. The outcome of older transactions cannot be queried. With a [journal](crate::journal), it must also exceed
    /// the journal's `keep`, or a reconciliation repeats messages that were handled.
    pub keep: Duration,
    /// Additional time for which receipts are kept after `keep`, because the clocks of databases and processes differ.
    pub clock_margin: Duration,
    /// Time for which a decision is kept after its last branch was confirmed. It must exceed the replication lag of
    /// database replicas that may become the primary.
    pub forget_after: Duration,
    /// Interval between deletions of old decisions.
    pub forget_every: Duration,
    /// Age below which the decision on a transaction is never deleted. So a younger transaction without a decision can
    /// be aborted even while a database is unreachable. It must be below `forget_after`.
    pub young: Duration,
    /// Interval between passes of a resolver over its databases.
    pub scan_every: Duration,
    /// Interval between comparisons of all receipts. After each comparison, old receipts are purged.
    pub compare_every: Duration,
    /// Timeout after which a resource counts as unreachable.
    pub patience: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        let (second, minute, day) =
            (Duration::from_secs(1), Duration::from_secs(60), Duration::from_secs(24 * 60 * 60));
        Self {
            deadline: 10 * second,
            max_prepared: 30 * second,
            keep: 7 * day,
            clock_margin: day,
            forget_after: 10 * minute,
            forget_every: minute,
            young: 5 * minute,
            scan_every: second,
            compare_every: day,
            patience: 3 * second,
        }
    }
}

impl Settings {
    /// Returns these settings with another deadline. `max_prepared` is raised to at least three times the deadline.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        let max_prepared = self.max_prepared.max(deadline.saturating_mul(3));
        Self { deadline, max_prepared, ..self }
    }

    /// Returns the reason for aborting a transaction that took too long.
    pub(crate) fn too_late(&self) -> String {
        format!(
            "not all branches were prepared within {:?}; the setting `deadline` gives more time",
            self.deadline
        )
    }

    /// Checks that these times are consistent.
    ///
    /// # Errors
    /// [`Error::Invalid`] names the inconsistent settings.
    pub fn check(&self) -> Result<(), Error> {
        let pairs = [
            ("deadline", self.deadline, "max_prepared", self.max_prepared),
            ("max_prepared", self.max_prepared, "keep", self.keep),
            ("young", self.young, "forget_after", self.forget_after),
            ("forget_after", self.forget_after, "keep", self.keep),
        ];
        for (less, low, more, high) in pairs {
            if low >= high {
                let message = format!("{less} ({low:?}) must be shorter than {more} ({high:?})");
                return Err(Error::Invalid { message });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_deadline_leaves_time_to_decide() {
        let minute = Duration::from_secs(60);
        let slow = Settings::default().with_deadline(minute);
        assert_eq!((slow.deadline, slow.max_prepared), (minute, 3 * minute));
        assert!(slow.check().is_ok() && slow.too_late().contains("within 60s"));
        let short = Settings::default().with_deadline(Duration::from_secs(1));
        assert_eq!(short.max_prepared, Settings::default().max_prepared);
    }

    #[test]
    fn times_that_contradict_each_other_are_refused_by_name() {
        assert!(Settings::default().check().is_ok());
        let slow = Settings { deadline: Duration::from_secs(31), ..Settings::default() };
        let refused = slow.check().expect_err("a resolver would abort what is only slow").to_string();
        assert!(refused.contains("deadline (31s) must be shorter than max_prepared (30s)"), "{refused}");
    }
}
