//! The site record: the sites of a cluster, its timeline, and the breaks that failovers have left.

use super::{Lineage, SiteId, Timeline};
use crate::command::ClusterMember;
use crate::ids::{Index, MemberId, Revision};
use crate::size::{list_bytes, records_bytes};

/// Name of the first site, until an operator renames it.
pub const FIRST_SITE_NAME: &str = "main";

/// Replicated facts about sites and timelines. The default describes a cluster that has never had a second site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteRecord {
    /// Names of the sites, in the order of their ids.
    pub names: Vec<String>,
    /// Site whose members vote. While members of several sites vote, it is the last site that had all votes.
    pub leading: SiteId,
    /// Present timeline.
    pub timeline: Timeline,
    /// Members that have caught up once, ordered by id. Only they count for the majority of their site.
    pub counted: Vec<MemberId>,
    /// Members that a failover removed and that have not returned, oldest first.
    pub former_members: Vec<ClusterMember>,
    /// Ends of the earlier timelines, oldest first.
    pub breaks: Vec<TimelineBreak>,
    /// Length of the pause after a failover or a recovery, in milliseconds; zero once the pause is over.
    pub pause_ms: u64,
    /// Later timeline with which another site has taken over. The state then accepts no more writes.
    pub succeeded_by: Option<Timeline>,
    /// Timeline from which recoveries count their first revision; zero below release level 5.
    pub anchor: Timeline,
    /// Name of the data; `None` until an entry of release level 5 has chosen one.
    pub lineage: Option<Lineage>,
}

/// The end of a timeline. Later revisions of that timeline are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimelineBreak {
    /// Timeline that ended.
    pub timeline: Timeline,
    /// Timeline that began.
    pub next: Timeline,
    /// Index of the last entry before the failover's own.
    pub index: Index,
    /// Last revision that was kept.
    pub revision: Revision,
    /// Stamp of the last entry that was kept, in milliseconds since 1970.
    pub stamp_ms: u64,
    /// Id of the cluster before the failover.
    pub cluster_id: u64,
    /// Revisions that the next timeline has skipped at its beginning; see [`Timeline::offset_for`].
    pub offset: u64,
}

impl TimelineBreak {
    /// First revision after the break.
    pub fn next_revision(&self) -> Revision {
        Revision(self.next.first_revision().get().saturating_add(self.offset))
    }

    /// Returns whether a revision lies between the two timelines.
    pub fn contains(&self, revision: Revision) -> bool {
        self.revision < revision && revision < self.next_revision()
    }
}

impl Default for SiteRecord {
    fn default() -> Self {
        Self {
            names: vec![FIRST_SITE_NAME.to_owned()],
            leading: SiteId(0),
            timeline: Timeline(0),
            counted: Vec::new(),
            former_members: Vec::new(),
            breaks: Vec::new(),
            pause_ms: 0,
            succeeded_by: None,
            anchor: Timeline(0),
            lineage: None,
        }
    }
}

impl SiteRecord {
    /// Name of a site; empty for an unknown id.
    pub fn name(&self, site: SiteId) -> &str {
        self.names.get(usize::from(site.0)).map_or("", String::as_str)
    }

    /// Returns the site of this name.
    pub fn find(&self, name: &str) -> Option<SiteId> {
        (0..=u8::MAX).zip(&self.names).find(|(_, known)| *known == name).map(|(id, _)| SiteId(id))
    }

    /// Returns whether a site has this id.
    pub fn has_site(&self, site: SiteId) -> bool {
        usize::from(site.0) < self.names.len()
    }

    /// Returns whether a second site was ever added.
    pub fn has_several_sites(&self) -> bool {
        self.names.len() > 1
    }

    /// Returns whether the pause after a failover or a recovery still lasts.
    pub fn is_paused(&self) -> bool {
        self.pause_ms != 0
    }

    /// Returns whether a revision lies in a break, so that its write is not part of this history.
    pub fn is_lost(&self, revision: Revision) -> bool {
        self.breaks.iter().any(|one| one.contains(revision))
    }

    /// Id of the cluster before its first failover, which all its timelines have in common. `cluster_id` is the present
    /// id.
    pub fn origin(&self, cluster_id: u64) -> u64 {
        self.breaks.first().map_or(cluster_id, |first| first.cluster_id)
    }

    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        list_bytes(&self.names, String::len)
            + size_of_val(self.counted.as_slice())
            + records_bytes(&self.former_members, ClusterMember::content_bytes)
            + size_of_val(self.breaks.as_slice())
    }
}
