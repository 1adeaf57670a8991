//! Conversion of reports and orders to and from their messages.

use super::{FailoverOrder, SitePosition, SiteReport};
use crate::core::log_format::{member_from_proto, member_to_proto, sites_from_proto, sites_to_proto};
use oarlock_proto::unstable::peer as pb;
use oarlock_types::site::{SiteId, Timeline};
use oarlock_types::{MemberId, Revision};

/// Converts an order into its message.
pub fn order_to_proto(order: &FailoverOrder) -> pb::FailoverOrder {
    let ids = |nodes: &[MemberId]| nodes.iter().map(|node| node.get()).collect();
    pb::FailoverOrder {
        timeline: order.timeline.0,
        site: order.site.0.into(),
        origin: order.origin,
        cluster_id: order.cluster_id,
        voters: ids(&order.voters),
        learners: ids(&order.learners),
        pause_ms: order.pause_ms,
        first_candidate: order.first_candidate.get(),
    }
}

/// Converts a message into an order.
pub fn order_from_proto(order: pb::FailoverOrder) -> FailoverOrder {
    FailoverOrder {
        timeline: Timeline(order.timeline),
        site: SiteId(order.site as u8),
        origin: order.origin,
        cluster_id: order.cluster_id,
        voters: order.voters.into_iter().map(MemberId).collect(),
        learners: order.learners.into_iter().map(MemberId).collect(),
        pause_ms: order.pause_ms,
        first_candidate: MemberId(order.first_candidate),
    }
}

/// Converts a report into its message.
pub fn report_to_proto(report: &SiteReport) -> pb::SiteReport {
    pb::SiteReport {
        node: report.node.get(),
        origin: report.origin,
        cluster_id: report.cluster_id,
        record: Some(sites_to_proto(&report.record)),
        members: report.members.iter().map(member_to_proto).collect(),
        order: report.order.as_ref().map(order_to_proto),
        begun_order: report.begun_order.as_ref().map(order_to_proto),
        known_index: report.known.index,
        known_revision: report.known.revision.get(),
        applied: report.applied,
        first: report.first,
        leader_silent_ms: report.leader_silent_ms,
        successor: report.successor.map(|timeline| timeline.0),
        told_timeline: report.told_timeline.map(|timeline| timeline.0),
        is_stranded: report.is_stranded,
        is_changing_voters: report.is_changing_voters,
    }
}

/// Converts a message into a report.
pub fn report_from_proto(report: pb::SiteReport) -> SiteReport {
    SiteReport {
        node: MemberId(report.node),
        origin: report.origin,
        cluster_id: report.cluster_id,
        record: report.record.map(sites_from_proto).unwrap_or_default(),
        members: report.members.into_iter().map(member_from_proto).collect(),
        order: report.order.map(order_from_proto),
        begun_order: report.begun_order.map(order_from_proto),
        known: SitePosition { index: report.known_index, revision: Revision(report.known_revision) },
        applied: report.applied,
        first: report.first,
        leader_silent_ms: report.leader_silent_ms,
        successor: report.successor.map(Timeline),
        told_timeline: report.told_timeline.map(Timeline),
        is_stranded: report.is_stranded,
        is_changing_voters: report.is_changing_voters,
    }
}
