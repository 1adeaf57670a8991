//! Revisions and tokens of a timeline exceed those of all older timelines, so none is given twice. A timeline that has
//! recorded its successor gives no more revisions.

use crate::checks::{Checked, Violation};
use crate::timeline_tree::TimelineTree;

/// A hold of a lock, as a client was told of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReportedToken {
    /// Number of the lock.
    pub lock: u64,
    /// Timeline of the member that answered.
    pub timeline: u64,
    /// The fencing token.
    pub token: u64,
    /// Session of the holder.
    pub session: u64,
}

/// Checks the revisions of all timelines.
///
/// # Errors
/// If a revision is not above all those of older timelines, or a timeline goes on after its end.
pub fn check_revisions(tree: &TimelineTree) -> Checked {
    let mut highest = None;
    for (timeline, branch) in &tree.branches {
        for (entry, revision) in tree.revisions(*timeline) {
            if let Some((other, before)) = highest.filter(|(_, before)| revision <= *before) {
                let what = format!("{entry:?} has revision {revision}, and {other:?} has {before}");
                return Err(Violation::new("forward_only", what));
            }
            if let Some(end) = branch.succeeded_at.filter(|end| entry.index > *end) {
                let what = format!("{entry:?} writes although entry {end} recorded a later timeline");
                return Err(Violation::new("forward_only", what));
            }
            highest = Some((entry, revision));
        }
    }
    Ok(())
}

/// Checks that a resource that compares tokens prefers the holder in the newer timeline.
///
/// # Errors
/// If the token of another holder in an older timeline is not lower.
pub fn check_tokens(tokens: &[ReportedToken]) -> Checked {
    for new in tokens {
        let is_rival = |old: &&ReportedToken| old.lock == new.lock && old.session != new.session;
        let mut rivals = tokens.iter().filter(is_rival);
        if let Some(old) = rivals.find(|old| old.timeline < new.timeline && old.token >= new.token) {
            return Err(Violation::new("forward_only", format!("resources prefer {old:?} to {new:?}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_that_is_given_twice_or_too_late_is_found() {
        assert!(check_revisions(&TimelineTree::sample(&[3, 6, 7])).is_ok());
        assert!(check_revisions(&TimelineTree::sample(&[3, 5, 6])).is_err());
        for (end, is_right) in [(4, false), (5, true)] {
            let mut tree = TimelineTree::sample(&[100]);
            tree.branches.entry(0).and_modify(|branch| branch.succeeded_at = Some(end));
            assert_eq!(check_revisions(&tree).is_ok(), is_right);
        }
    }

    #[test]
    fn a_kept_token_below_a_lost_one_is_found() {
        let token = |timeline, token, session| ReportedToken { lock: 0, timeline, token, session };
        assert!(check_tokens(&[token(0, 3, 1), token(0, 5, 2), token(1, 100, 1)]).is_ok());
        assert!(check_tokens(&[token(0, 3, 1), token(0, 5, 2), token(1, 3, 1)]).is_err());
    }
}
