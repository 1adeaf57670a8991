//! Only a failover loses writes, and its breaks say exactly which revisions are lost.

use crate::checks::{Checked, Violation};
use crate::timeline_tree::TimelineTree;
use oarlock_types::Revision;
use oarlock_types::site::SiteRecord;
use std::collections::BTreeMap;

/// Checks the breaks of each timeline against all revisions of the older ones.
///
/// # Errors
/// If a lost revision lies in no break, or a kept one lies in a break.
pub fn check_breaks(tree: &TimelineTree) -> Checked {
    for (head, failover) in tree.failovers() {
        let older = tree.branches.range(..head.timeline).flat_map(|(timeline, _)| tree.revisions(*timeline));
        for (entry, revision) in older {
            let is_kept = tree.contains(head, entry);
            if is_kept == failover.record.is_lost(Revision(revision)) {
                let (fate, breaks) = (if is_kept { "kept" } else { "lost" }, &failover.record.breaks);
                let what = format!("the failover at {head:?} {fate} revision {revision}, and has {breaks:?}");
                return Err(Violation::new("loss_is_stated", what));
            }
        }
    }
    Ok(())
}

/// Checks the final state. `acknowledged` and `found` have the revision of each write, by the number of the write.
///
/// # Errors
/// If an acknowledged write is missing outside of the breaks, or is there although it lies in one.
pub fn check_writes(
    record: &SiteRecord,
    acknowledged: &BTreeMap<u64, Revision>,
    found: &BTreeMap<u64, Revision>,
) -> Checked {
    for (number, revision) in acknowledged {
        let (expected, found) = ((!record.is_lost(*revision)).then_some(revision), found.get(number));
        if expected != found {
            let breaks = &record.breaks;
            let what =
                format!("write {number} got revision {revision}, and is at {found:?} after {breaks:?}");
            return Err(Violation::new("loss_is_stated", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Index;
    use oarlock_types::site::{Timeline, TimelineBreak};

    fn record_that_keeps(revision: u64) -> SiteRecord {
        let (timeline, next, revision) = (Timeline(0), Timeline(1), Revision(revision));
        let one = TimelineBreak {
            timeline,
            next,
            index: Index(3),
            revision,
            stamp_ms: 0,
            cluster_id: 1,
            offset: 0,
        };
        SiteRecord { timeline: next, breaks: vec![one], ..SiteRecord::default() }
    }

    #[test]
    fn a_break_at_the_wrong_revision_is_found() {
        for (kept, is_right) in [(2, false), (3, true), (4, false)] {
            let mut tree = TimelineTree::sample(&[1 << 40]);
            let failover = tree.branches.get_mut(&1).and_then(|branch| branch.failover.as_mut());
            failover.expect("the sample has a failover").record = record_that_keeps(kept);
            assert_eq!(check_breaks(&tree).is_ok(), is_right, "{kept}");
        }
    }

    #[test]
    fn a_write_that_is_missing_outside_of_the_breaks_is_found() {
        let writes = |numbers: &[u64]| numbers.iter().map(|number| (*number, Revision(*number))).collect();
        let check = |found| check_writes(&record_that_keeps(3), &writes(&[3, 4]), &writes(found));
        assert!(check(&[2, 3]).is_ok());
        assert!(check(&[2]).is_err() && check(&[3, 4]).is_err());
    }
}
