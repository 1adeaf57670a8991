//! Numbers of sites and timelines, and the revisions that belong to a timeline.

use crate::ids::{Revision, number};
use crate::limits::SITES_MAX;
use std::fmt;

/// Bits of a revision below the number of its timeline.
const REVISION_BITS: u32 = 40;
/// Least distance from the present revision to a new timeline. The old timeline may still be writing, and needs four
/// months at 50,000 writes a second to get that far.
const REVISION_GAP: u64 = 1 << (REVISION_BITS - 1);

/// Id of a site, below [`SITES_MAX`]. Never changes and is never reused. Zero is the first site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SiteId(pub u8);

impl fmt::Display for SiteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

number!(
    /// Number of a timeline. The first is zero. Each number belongs to one site, so two sites that take over without
    /// hearing of each other never create the same revision.
    Timeline
);

impl Timeline {
    /// Highest timeline whose revisions fit into a signed 64-bit number, the type that etcd's clients use.
    pub const LAST: Self = Self(i64::MAX as u64 >> REVISION_BITS);
    /// Highest timeline that an operator may name. The rest is left for the failovers and restores that follow.
    pub const NAMED_MAX: Self = Self(Self::LAST.0 / 2);

    /// Timeline to which a revision belongs.
    pub const fn of(revision: Revision) -> Self {
        Self(revision.get() >> REVISION_BITS)
    }

    /// Lowest revision of the timeline.
    pub const fn first_revision(self) -> Revision {
        Revision(self.0.saturating_mul(1 << REVISION_BITS))
    }

    /// Returns the revision at this distance from the timeline's first. The distance counts only the lower half of each
    /// timeline, so that a cluster which begins there has the upper half to write. The result is at most in
    /// [`NAMED_MAX`](Self::NAMED_MAX), or in this timeline.
    pub fn revision_after(self, distance: u64) -> Revision {
        let timeline = Self(self.0 + distance / REVISION_GAP).min(Self::NAMED_MAX).max(self);
        Revision(timeline.first_revision().get() + distance % REVISION_GAP)
    }

    /// Returns the number of revisions that the cluster with this id skips when it begins a timeline by a failover.
    ///
    /// Two groups that cannot hear each other may begin the same timeline. The offset keeps their revisions apart, and
    /// rises with the id: the group with the higher id goes on when they meet, so it must have the higher tokens.
    pub const fn offset_for(cluster_id: u64) -> u64 {
        (cluster_id >> (63 - REVISION_GAP.ilog2())) % REVISION_GAP
    }

    /// Site that may begin this timeline.
    pub const fn site(self) -> SiteId {
        SiteId((self.0 % SITES_MAX as u64) as u8)
    }

    /// Returns the lowest timeline that begins far above `revision`.
    pub const fn clear_of(revision: Revision) -> Self {
        Self(revision.get().saturating_add(REVISION_GAP).div_ceil(1 << REVISION_BITS))
    }

    /// Returns the lowest timeline of `site` that is higher than `above` and begins far above `revision`.
    pub fn next_for(site: SiteId, above: Self, revision: Revision) -> Self {
        let lowest = Self::clear_of(revision).0.max(above.0.saturating_add(1));
        let sites = SITES_MAX as u64;
        Self(lowest.saturating_add((sites + u64::from(site.0) - lowest % sites) % sites))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_timeline_is_the_lowest_of_its_site() {
        let next =
            |site, above, revision| Timeline::next_for(SiteId(site), Timeline(above), Revision(revision));
        assert_eq!([next(1, 0, 9), next(0, 0, 9), next(15, 0, 9)], [1, 16, 15].map(Timeline));
        assert_eq!([next(1, 1, 9), next(2, 1, 9), next(0, 255, 9)], [17, 2, 256].map(Timeline));
        assert_eq!([next(1, 0, REVISION_GAP), next(1, 0, REVISION_GAP + 1)], [1, 17].map(Timeline));
        assert!(next(3, u64::MAX, u64::MAX) > Timeline::LAST);
        assert!((0..16).all(|site| next(site, 40, 9).site() == SiteId(site)));
    }

    #[test]
    fn revisions_name_their_timeline() {
        let first = Timeline(17).first_revision();
        assert_eq!(
            (Timeline::of(first), Timeline::of(Revision(first.get() - 1))),
            (Timeline(17), Timeline(16))
        );
        assert_eq!(Timeline::of(Revision(i64::MAX as u64)), Timeline::LAST);
    }

    #[test]
    fn offsets_rise_with_the_cluster_id_and_leave_half_of_the_timeline() {
        let offsets = [1, 1 << 24, 1 << 62, i64::MAX as u64].map(Timeline::offset_for);
        assert_eq!(offsets, [0, 1, REVISION_GAP / 2, REVISION_GAP - 1]);
    }
}
