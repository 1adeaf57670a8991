//! Members that come back to a newer timeline. Each returns empty and under a new id, because it may have voted for and
//! acknowledged entries that this timeline does not have.

use super::{Reaction, SiteReport, reaction};
use oarlock_types::site::{SiteId, SiteRecord, TimelineBreak};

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

/// Returns the break at which two histories of a cluster have parted; `None` if neither has left the other.
pub fn parting_break(one: &SiteRecord, other: &SiteRecord) -> Option<TimelineBreak> {
    let shared = one.breaks.iter().zip(&other.breaks).take_while(|(one, other)| one == other).count();
    let next = [one, other].into_iter().filter_map(|record| record.breaks.get(shared));
    next.min_by_key(|end| (end.revision, end.index)).copied()
}
