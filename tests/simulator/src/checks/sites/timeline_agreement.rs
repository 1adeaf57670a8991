//! Members of all sites apply the same entries within a timeline, without gaps, and reach the same digests. A
//! switchover therefore loses nothing, and a site that resumes never goes back.

use crate::checks::{Checked, Violation};
use crate::timeline_tree::{TimelineBranch, TimelineTree, TreeEntry, TreePosition};

/// Adds an entry that a member has applied after `previous`, or compares it with the entry that the tree has.
///
/// # Errors
/// If the entry does not follow `previous`, or another member reached another state.
pub fn add(tree: &mut TimelineTree, previous: TreePosition, at: TreePosition, entry: TreeEntry) -> Checked {
    let violation = |what: String| Err(Violation::new("timeline_agreement", format!("{at:?} {what}")));
    if at.index != previous.index + 1 || at.timeline < previous.timeline || tree.get(previous).is_none() {
        return violation(format!("is applied after {previous:?}"));
    }
    if at.timeline != previous.timeline {
        let parent = Some(previous);
        let empty = TimelineBranch { parent, entries: Vec::new(), failover: None, succeeded_at: None };
        let known = tree.branches.entry(at.timeline).or_insert(empty).parent;
        if known != parent {
            return violation(format!(
                "begins its timeline after {previous:?}, and elsewhere after {known:?}"
            ));
        }
    }
    match tree.get(at) {
        Some(known) if (known.digest, known.revision) != (entry.digest, entry.revision) => {
            violation(format!("leads to {entry:?}, and on another member to {known:?}"))
        }
        Some(_) => Ok(()),
        None => {
            tree.branches.entry(at.timeline).and_modify(|branch| branch.entries.push(entry));
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_other_digests_and_second_beginnings_are_found() {
        let at = |timeline, index| TreePosition { timeline, index };
        let add_to_sample = |previous, position, digest| {
            let entry = TreeEntry { digest, revision: 100, applied_at: 0 };
            add(&mut TimelineTree::sample(&[100]), previous, position, entry)
        };
        assert!(add_to_sample(at(0, 3), at(1, 4), 0).is_ok());
        assert!(add_to_sample(at(1, 4), at(1, 5), 9).is_ok());
        assert!(add_to_sample(at(0, 3), at(1, 4), 9).is_err(), "another digest");
        assert!(add_to_sample(at(1, 4), at(1, 6), 0).is_err(), "a gap");
        assert!(add_to_sample(at(0, 4), at(1, 5), 0).is_err(), "a second beginning");
        assert!(add_to_sample(at(1, 4), at(0, 5), 0).is_err(), "back to an older timeline");
    }
}
