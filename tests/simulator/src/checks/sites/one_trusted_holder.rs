//! Two holders of a lock never trust their `valid_for` at the same time.
//!
//! A failover cannot stop an old site that still runs. So across a failover, only promises count that the old timeline
//! made before the new one began, as when the old site is dead.

use crate::checks::{Checked, Violation};
use crate::history::Time;
use crate::timeline_tree::TimelineTree;

/// Time during which a client trusted its hold of a lock because of one keep-alive.
#[derive(Clone, Copy, Debug)]
pub struct TrustedHold {
    /// Number of the lock.
    pub lock: u64,
    /// Session of the holder.
    pub session: u64,
    /// Timeline that answered the keep-alive.
    pub timeline: u64,
    /// Time at which the client sent the keep-alive.
    pub sent: Time,
    /// Duration that the keep-alive promised.
    pub valid_for: Time,
    /// Beginning of the trust.
    pub from: Time,
    /// End of the trust.
    pub until: Time,
}

/// Checks all holds. Returns the number of overlaps that a pause shorter than the holder's `valid_for` allowed.
///
/// # Errors
/// If two sessions trusted a lock at the same time.
pub fn check(tree: &TimelineTree, holds: &[TrustedHold]) -> Result<u64, Violation> {
    let mut allowed = 0;
    for (old, new) in holds.iter().flat_map(|old| holds.iter().map(move |new| (old, new))) {
        let overlap = old.from.max(new.from) < old.until.min(new.until);
        if !overlap || old.lock != new.lock || old.session == new.session {
            continue;
        }
        match tree.branches.get(&new.timeline).and_then(|branch| branch.failover.as_ref()) {
            _ if old.timeline == new.timeline => both_trust(old, new)?,
            Some(failover) if old.sent <= failover.applied_at && failover.pause < old.valid_for => {
                allowed += 1
            }
            Some(failover) if old.sent <= failover.applied_at => both_trust(old, new)?,
            _ => {}
        }
    }
    Ok(allowed)
}

fn both_trust(one: &TrustedHold, other: &TrustedHold) -> Checked {
    Err(Violation::new("one_trusted_holder", format!("{one:?} overlaps {other:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlap_is_found_unless_the_old_site_went_on_or_the_pause_was_short() {
        let hold = |session, timeline, sent| {
            let (valid_for, from, until) = (5, sent, sent + 5);
            TrustedHold { lock: 0, session, timeline, sent, valid_for, from, until }
        };
        let mut tree = TimelineTree::sample(&[100]);
        assert_eq!(check(&tree, &[hold(1, 0, 9), hold(2, 1, 12)]), Ok(1));
        let failover = tree.branches.get_mut(&1).and_then(|branch| branch.failover.as_mut());
        failover.expect("the sample has a failover").pause = 5;
        assert!(check(&tree, &[hold(1, 0, 9), hold(2, 1, 12)]).is_err());
        assert!(check(&tree, &[hold(1, 0, 1), hold(2, 0, 5)]).is_err());
        assert_eq!(check(&tree, &[hold(1, 0, 9), hold(2, 1, 15)]), Ok(0));
        assert_eq!(check(&tree, &[hold(1, 0, 14), hold(2, 1, 15)]), Ok(0), "the old site still runs");
    }
}
