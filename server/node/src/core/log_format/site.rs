//! Conversion of operations on sites, and of the site record for messages between members.

use super::{FormatResult, member_from_proto, member_to_proto, required};
use oarlock_proto::unstable::log as pb;
use oarlock_proto::unstable::log::site::Op as Proto;
use oarlock_types::site::{SiteId, SiteOp, SiteRecord, Timeline, TimelineBreak};
use oarlock_types::{Index, MemberId, Revision};

pub(super) fn to_proto(op: &SiteOp) -> pb::Site {
    let op = match op {
        SiteOp::Add { name } => Proto::Add(name.clone()),
        SiteOp::Rename { from, to } => Proto::Rename(pb::RenameSite { from: from.clone(), to: to.clone() }),
        SiteOp::Count { node } => Proto::Count(node.get()),
        SiteOp::Failover { timeline, site, cluster_id, conf_state, voters, learners, pause_ms } => {
            Proto::Failover(pb::Failover {
                timeline: timeline.get(),
                site: site.0.into(),
                cluster_id: *cluster_id,
                conf_state: conf_state.clone(),
                voters: numbers(voters),
                learners: numbers(learners),
                pause_ms: *pause_ms,
            })
        }
        SiteOp::Resume => Proto::Resume(true),
        SiteOp::Succeeded { by } => Proto::Succeeded(by.get()),
        SiteOp::Forget { site } => Proto::Forget(site.0.into()),
    };
    pb::Site { op: Some(op) }
}

pub(super) fn from_proto(site: pb::Site) -> FormatResult<SiteOp> {
    Ok(match required(site.op, "the operation on sites")? {
        Proto::Add(name) => SiteOp::Add { name },
        Proto::Rename(pb::RenameSite { from, to }) => SiteOp::Rename { from, to },
        Proto::Count(node) => SiteOp::Count { node: MemberId(node) },
        Proto::Failover(failover) => SiteOp::Failover {
            timeline: Timeline(failover.timeline),
            site: site_id_from_proto(failover.site),
            cluster_id: failover.cluster_id,
            conf_state: failover.conf_state,
            voters: member_ids(failover.voters),
            learners: member_ids(failover.learners),
            pause_ms: failover.pause_ms,
        },
        Proto::Resume(_) => SiteOp::Resume,
        Proto::Succeeded(by) => SiteOp::Succeeded { by: Timeline(by) },
        Proto::Forget(site) => SiteOp::Forget { site: site_id_from_proto(site) },
    })
}

/// Converts the id of a site. A number that is too large becomes an id that no site has.
pub fn site_id_from_proto(number: u32) -> SiteId {
    SiteId(u8::try_from(number).unwrap_or(u8::MAX))
}

/// Converts the site record for messages between members, which need neither the anchor nor the lineage.
pub fn sites_to_proto(sites: &SiteRecord) -> pb::SiteRecord {
    let breaks = sites.breaks.iter().map(|one| pb::TimelineBreak {
        timeline: one.timeline.get(),
        next: one.next.get(),
        index: one.index.get(),
        revision: one.revision.get(),
        stamp_ms: one.stamp_ms,
        cluster_id: one.cluster_id,
        offset: one.offset,
    });
    pb::SiteRecord {
        names: sites.names.clone(),
        leading: sites.leading.0.into(),
        timeline: sites.timeline.get(),
        counted: numbers(&sites.counted),
        former_members: sites.former_members.iter().map(member_to_proto).collect(),
        breaks: breaks.collect(),
        pause_ms: sites.pause_ms,
        succeeded_by: sites.succeeded_by.map(Timeline::get),
    }
}

/// Converts the result of [`sites_to_proto`] back. An empty message gives the default record.
pub fn sites_from_proto(sites: pb::SiteRecord) -> SiteRecord {
    let breaks = sites.breaks.into_iter().map(|one| TimelineBreak {
        timeline: Timeline(one.timeline),
        next: Timeline(one.next),
        index: Index(one.index),
        revision: Revision(one.revision),
        stamp_ms: one.stamp_ms,
        cluster_id: one.cluster_id,
        offset: one.offset,
    });
    SiteRecord {
        names: if sites.names.is_empty() { SiteRecord::default().names } else { sites.names },
        leading: site_id_from_proto(sites.leading),
        timeline: Timeline(sites.timeline),
        counted: member_ids(sites.counted),
        former_members: sites.former_members.into_iter().map(member_from_proto).collect(),
        breaks: breaks.collect(),
        pause_ms: sites.pause_ms,
        succeeded_by: sites.succeeded_by.map(Timeline),
        ..SiteRecord::default()
    }
}

fn numbers(members: &[MemberId]) -> Vec<u64> {
    members.iter().map(|node| node.get()).collect()
}

fn member_ids(numbers: Vec<u64>) -> Vec<MemberId> {
    numbers.into_iter().map(MemberId).collect()
}
