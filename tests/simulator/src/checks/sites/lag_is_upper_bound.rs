//! A site knows every revision that is older than its reported lag. [`covered_survives`](super::covered_survives)
//! checks that its failover then keeps what it is said to know.

use crate::checks::{Checked, Violation};
use crate::history::Time;
use crate::timeline_tree::TimelineTree;

/// Report of a member about the progress of a site.
#[derive(Clone, Copy, Debug)]
pub struct LagReport {
    /// Timeline of the member that reported.
    pub timeline: u64,
    /// Time of the report.
    pub at: Time,
    /// Last revision that the site knows.
    pub revision: u64,
    /// The reported lag.
    pub lag: Time,
}

/// Checks a report. `tolerance` allows for rounding and for the error of clocks.
///
/// # Errors
/// If the site lacks a revision that is older than the lag.
pub fn check(tree: &TimelineTree, report: LagReport, tolerance: Time) -> Checked {
    let missing = tree.first_with(report.timeline, report.revision + 1).and_then(|at| tree.get(at));
    match missing {
        Some(entry) if entry.applied_at + report.lag + tolerance < report.at => {
            Err(Violation::new("lag_is_upper_bound", format!("{report:?}, but the site lacks {entry:?}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_that_is_too_short_is_found() {
        let tree = TimelineTree::sample(&[]);
        let report = |revision, lag| LagReport { timeline: 0, at: 20, revision, lag };
        assert!(check(&tree, report(3, 16), 0).is_ok());
        assert!(check(&tree, report(3, 15), 0).is_err());
        assert!(check(&tree, report(3, 15), 1).is_ok());
        assert!(check(&tree, report(5, 0), 0).is_ok(), "nothing is missing");
    }
}
