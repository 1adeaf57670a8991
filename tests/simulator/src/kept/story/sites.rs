//! Operations on sites.

use super::state_view::StateView;
use oarlock_node::core::consensus::conf;
use oarlock_types::command::QueryReply;
use oarlock_types::site::{SiteId, SiteOp, Timeline};
use oarlock_types::{Gate, MemberId, Query};

/// Returns the operation that ends a pause or a succession, most of the time, so that the story goes on.
pub(super) fn recovery(state_view: &mut StateView<'_>) -> Option<SiteOp> {
    let sites = state_view.replica.machine.sites();
    if sites.succeeded_by.is_some() && state_view.chance.one_in(3) {
        return Some(failover(state_view));
    }
    (sites.is_paused() && state_view.chance.one_in(6)).then_some(SiteOp::Resume)
}

/// Returns a random operation; `None` while the release level allows none.
pub(super) fn op(state_view: &mut StateView<'_>) -> Option<SiteOp> {
    let machine = &state_view.replica.machine;
    if !machine.level().allows(Gate::Sites) {
        return None;
    }
    let names = ["main", "a", "b", "no name"];
    Some(match state_view.chance.below(8) {
        0..3 => SiteOp::Add { name: state_view.text(&names) },
        3 => SiteOp::Rename { from: state_view.text(&names), to: state_view.text(&names) },
        4 => SiteOp::Count { node: MemberId(state_view.chance.between(1, 5)) },
        5 => SiteOp::Succeeded { by: machine.sites().timeline.next() },
        6 if machine.level().allows(Gate::ForgottenMembers) => SiteOp::Forget { site: site(state_view) },
        _ => failover(state_view),
    })
}

/// Returns one of the sites.
pub(super) fn site(state_view: &mut StateView<'_>) -> SiteId {
    SiteId(state_view.chance.below(state_view.replica.machine.sites().names.len() as u64) as u8)
}

/// Returns a failover that keeps the three newest members, the oldest of them without a vote.
fn failover(state_view: &mut StateView<'_>) -> SiteOp {
    let Some(QueryReply::Members(members)) = state_view.ask(&Query::Members) else {
        unreachable!("every state knows its members")
    };
    let mut voters: Vec<MemberId> = members.iter().rev().take(3).map(|member| member.node).collect();
    let learners = voters.split_off(2);
    let (site, machine) = (site(state_view), &state_view.replica.machine);
    let known = machine.sites().succeeded_by.unwrap_or(machine.sites().timeline);
    SiteOp::Failover {
        timeline: Timeline::next_for(site, known, machine.revision()),
        site,
        cluster_id: machine.cluster_id() + 1,
        conf_state: conf::initial(&voters, &learners),
        voters,
        learners,
        pause_ms: *state_view.chance.pick(&[0, 10_000]),
    }
}
