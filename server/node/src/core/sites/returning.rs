//! Members that come back to a newer timeline. Each returns empty and under a new id, because it may have voted for and
//! acknowledged entries that this timeline does not have.

use super::{Reaction, SiteReport, reaction};
use oarlock_types::site::{SiteId, SiteRecord, Timeline, TimelineBreak};

/// Selects the members of a site that cannot take part in the timeline of `own` with their data.
pub fn returning_members<'a>(
    site: SiteId,
    own: &SiteReport,
    others: &'a [SiteReport],
) -> Vec<&'a SiteReport> {
    let must_return = |other: &&SiteReport| {
        let follows_by_itself = matches!(reaction(other, own), Some(Reaction::TakeOrder(_)));
        other.is_stranded || other.cluster_id != own.cluster_id && !follows_by_itself
    };
    let at_site = others.iter().filter(|other| own.is_related(other) && other.site() == Some(site));
    at_site.filter(|other| !other.outranks(own)).filter(must_return).collect()
}

/// Facts from which a member was chosen to return. A failover at its own site may outdate them before the order arrives.
#[derive(Clone, Copy, Debug)]
pub struct ReturnPremise {
    /// The timeline to return to.
    pub target: Timeline,
    /// The timeline that the member was in, or had an order for. Such an order may have been given up long ago.
    pub reported: Timeline,
}

impl ReturnPremise {
    /// Returns whether the member may still give up its data. It has begun `begun`, and has stored an order for `ordered`.
    pub fn holds(self, begun: Timeline, ordered: Option<Timeline>) -> bool {
        begun <= self.target && ordered <= Some(self.target.max(self.reported))
    }
}

/// Returns the break at which two histories of a cluster have parted; `None` if neither has left the other.
pub fn parting_break(one: &SiteRecord, other: &SiteRecord) -> Option<TimelineBreak> {
    let shared = one.breaks.iter().zip(&other.breaks).take_while(|(one, other)| one == other).count();
    let next = [one, other].into_iter().filter_map(|record| record.breaks.get(shared));
    next.min_by_key(|end| (end.revision, end.index)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_has_taken_over_since_it_was_chosen_does_not_return() {
        let holds = |reported, begun, ordered: Option<u64>| {
            let premise = ReturnPremise { target: Timeline(1), reported: Timeline(reported) };
            premise.holds(Timeline(begun), ordered.map(Timeline))
        };
        assert!(holds(0, 0, None) && holds(1, 1, Some(1)));
        assert!(holds(16, 0, Some(16)), "an order that was given up");
        assert!(!holds(0, 0, Some(16)), "a new order");
        assert!(!holds(16, 16, Some(16)), "an old order that has begun");
    }
}
