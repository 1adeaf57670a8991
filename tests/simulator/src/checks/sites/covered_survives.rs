//! A failover keeps every revision that a member has reported as covered, or as known to the site that takes over.
//!
//! The promise binds the members that counted for their sites at the time, and those that were counted later. It does
//! not bind members that an earlier failover has removed: their site may go on with its own history instead.

use crate::checks::{Checked, Violation};
use crate::history::Time;
use crate::timeline_tree::{TimelineTree, TreePosition};
use oarlock_types::MemberId;

/// Report of a member that a revision survives a failover.
#[derive(Clone, Debug)]
pub struct SurvivalReport {
    /// Timeline of the member that reported.
    pub timeline: u64,
    /// Time of the report.
    pub at: Time,
    /// The revision.
    pub revision: u64,
    /// Members whose failover must keep the revision.
    pub counted: Vec<MemberId>,
    /// True if the revision was called covered, false if the report was about a single site.
    pub is_covered: bool,
}

/// An entry from which a member counts for its site.
#[derive(Clone, Copy, Debug)]
pub struct CountedMember {
    /// The member.
    pub node: MemberId,
    /// The entry.
    pub entry: TreePosition,
    /// Time at which the first member applied the entry.
    pub at: Time,
}

/// Checks all reports against all failovers.
///
/// # Errors
/// If a reported revision was never given, or a failover lost it.
pub fn check(tree: &TimelineTree, reports: &[SurvivalReport], counted: &[CountedMember]) -> Checked {
    for report in reports {
        let name = if report.is_covered { "covered_survives" } else { "lag_is_upper_bound" };
        let Some(entry) = tree.first_with(report.timeline, report.revision) else {
            return Err(Violation::new(name, format!("no member has applied the revision of {report:?}")));
        };
        let came_later = |node: &MemberId| {
            let is_later = |one: &CountedMember| one.at > report.at && tree.contains(one.entry, entry);
            report.is_covered && counted.iter().any(|one| one.node == *node && is_later(one))
        };
        let was_removed = |node: &&MemberId| {
            let is_earlier =
                |one: &CountedMember| one.at <= report.at && one.entry.timeline == report.timeline;
            !report.counted.contains(node) && counted.iter().any(|one| one.node == **node && is_earlier(one))
        };
        for (head, failover) in tree.failovers().filter(|(head, _)| head.timeline > report.timeline) {
            if 2 * failover.voters.iter().filter(was_removed).count() > failover.voters.len() {
                // Removed members that run on unaware can take over by themselves; see `docs/sites.md`.
                continue;
            }
            let is_bound = |node| report.counted.contains(node) || came_later(node);
            if !tree.contains(head, entry) && failover.voters.iter().any(is_bound) {
                let what = format!("the failover at {head:?} by {:?} lost {report:?}", failover.voters);
                return Err(Violation::new(name, what));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_revision_is_found_if_the_new_voters_were_bound() {
        let tree = TimelineTree::sample(&[100]);
        let report = |revision, node| {
            [SurvivalReport { timeline: 0, at: 6, revision, counted: vec![MemberId(node)], is_covered: true }]
        };
        assert!(check(&tree, &report(3, 7), &[]).is_ok());
        assert!(check(&tree, &report(4, 7), &[]).is_err());
        assert!(check(&tree, &report(4, 8), &[]).is_ok(), "another site took over");
        assert!(check(&tree, &report(6, 8), &[]).is_err(), "never given");
        let later = CountedMember { node: MemberId(7), entry: TreePosition { timeline: 0, index: 5 }, at: 7 };
        assert!(check(&tree, &report(4, 8), &[later]).is_err());
    }
}
