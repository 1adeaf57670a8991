//! Conversion of the sites' status and of failover orders.

use super::member;
use oarlock_node::core::request::MemberStatus;
use oarlock_node::core::sites::{FailoverOrder, FailoverRequest, SiteProgress, SiteStatus, WriteCoverage};
use oarlock_proto::v1::{self, wait_until_covered_response};
use oarlock_types::MemberId;
use oarlock_types::site::{SiteRecord, Timeline, TimelineBreak};

/// Converts the status for a response, without the header and the member's name.
pub fn status(own: &MemberStatus, status: &SiteStatus) -> v1::SiteStatusResponse {
    let record = &*status.record;
    let mut response = v1::SiteStatusResponse {
        site: record.name(status.own_site).to_owned(),
        leader_id: own.leader.get(),
        leader_silent_ms: status.leader_silent_ms,
        leading_site: record.name(record.leading).to_owned(),
        timeline: record.timeline.0,
        leader_revision: status.revision.get(),
        known_index: status.known.index,
        known_revision: status.known.revision.get(),
        sites: status.sites.iter().map(|site| progress(site, record)).collect(),
        members: member::members(own.members.to_vec(), record),
        former_members: member::members(record.former_members.clone(), record),
        covered_revision: status.covered.get(),
        covered_lag_ms: status.covered_lag_ms,
        breaks: record.breaks.iter().map(timeline_break).collect(),
        pause_ms: record.pause_ms,
        order: status.order.as_ref().map(|taken| order(taken, record)),
        successor: status.successor.or(record.succeeded_by).map(|timeline| timeline.0),
        told_timeline: status.told_timeline.map(|timeline| timeline.0),
        stranded: status.is_stranded,
        ..v1::SiteStatusResponse::default()
    };
    // The members of a single site do not report their progress.
    if let [only] = &mut response.sites[..] {
        let revision = own.revision.get();
        (only.revision, response.leader_revision, response.covered_revision) = (revision, revision, revision);
    }
    response
}

fn progress(site: &SiteProgress, record: &SiteRecord) -> v1::SiteProgress {
    v1::SiteProgress {
        name: record.name(site.site).to_owned(),
        members: u32::try_from(site.members).unwrap_or(u32::MAX),
        silent: ids(&site.silent),
        uncounted: ids(&site.uncounted),
        revision: site.revision.get(),
        lag_ms: site.lag_ms,
        reachable: site.is_reachable,
    }
}

fn timeline_break(end: &TimelineBreak) -> v1::TimelineBreak {
    v1::TimelineBreak {
        timeline: end.timeline.0,
        next_timeline: end.next.0,
        revision: end.revision.get(),
        unix_ms: end.stamp_ms,
        cluster_id: end.cluster_id,
        next_revision: end.next_revision().get(),
    }
}

/// Converts an order for a response.
pub fn order(order: &FailoverOrder, record: &SiteRecord) -> v1::FailoverOrder {
    v1::FailoverOrder {
        timeline: order.timeline.0,
        site: record.name(order.site).to_owned(),
        cluster_id: order.cluster_id,
        voters: ids(&order.voters),
        pause_ms: order.pause_ms,
    }
}

fn ids(members: &[MemberId]) -> Vec<u64> {
    members.iter().map(|member| member.get()).collect()
}

/// Converts a request for a failover.
pub fn failover(request: v1::FailoverRequest) -> FailoverRequest {
    let v1::FailoverRequest { site, above, members, pause_ms } = request;
    FailoverRequest { site, above: above.map(Timeline), members, pause_ms }
}

/// Converts the result of waiting until a revision is covered.
pub fn coverage(coverage: WriteCoverage) -> wait_until_covered_response::Coverage {
    match coverage {
        WriteCoverage::Covered => wait_until_covered_response::Coverage::Covered,
        WriteCoverage::NotYet => wait_until_covered_response::Coverage::NotYet,
        WriteCoverage::SiteSilent => wait_until_covered_response::Coverage::SiteSilent,
        WriteCoverage::Lost => wait_until_covered_response::Coverage::Lost,
    }
}
