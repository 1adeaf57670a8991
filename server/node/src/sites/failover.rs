//! Decides whether a site may take over, and makes the order.

use super::{FailoverOrder, SiteReport, find_site, names};
use oarlock_types::MemberId;
use oarlock_types::limits::SITES_MAX;
use oarlock_types::site::{SiteId, Timeline};

/// Shortest default pause, in milliseconds. It also protects sessions with the default timeout whose locks this site has
/// never heard of.
const PAUSE_MS_MIN: u64 = 10_000;
/// Longest default pause, in milliseconds. For a longer one, the operator must decide.
const PAUSE_MS_MAX: u64 = 60_000;
/// Time in milliseconds after which a silent leader counts as gone.
const LEADER_SILENT_MS: u64 = 300;

/// An operator's request that a site takes over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverRequest {
    /// Name of the site.
    pub site: String,
    /// A timeline that the new one must be above.
    pub above: Option<Timeline>,
    /// Names of the members that continue, if a majority of the site is lost; otherwise empty.
    pub members: Vec<String>,
    /// Length of the pause in milliseconds; `None` for the longest timeout of a session that holds something.
    pub pause_ms: Option<u64>,
}

/// Next step of a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverPlan {
    /// Give this order to the members that it names.
    Order(FailoverOrder),
    /// The site is the working leader, and must first stop its writes and store its commit index, so that nothing is
    /// lost. Report this timeline to it as its successor, and plan again.
    StopWritesFirst(Timeline),
}

/// Plans a failover from the reports of all members that have answered. `longest_hold_ms` is the longest timeout of a
/// session that holds something.
///
/// # Errors
/// A message for the operator, with the command that would be right.
pub fn plan_failover(
    request: &FailoverRequest,
    own: &SiteReport,
    others: &[SiteReport],
    longest_hold_ms: u64,
) -> Result<FailoverPlan, String> {
    let (name, site) = (&request.site, find_site(&own.record, &request.site)?);
    if !own.record.has_several_sites() {
        return Err(
            "the cluster has only one site; if a majority is lost, see --force-new-cluster".to_owned()
        );
    }
    let all: Vec<&SiteReport> =
        [own].into_iter().chain(others.iter().filter(|other| own.is_related(other))).collect();
    let at_site = || own.members.iter().filter(|member| member.site == site).map(|member| member.node);
    if own.site() != Some(site) {
        let there = names(&own.members, at_site());
        return Err(format!("only a member of site {name} can take this order; send it to {there}"));
    }
    let local: Vec<&SiteReport> =
        all.iter().copied().filter(|one| at_site().any(|node| node == one.node)).collect();
    // With an older list of members, two groups could each take themselves for a majority.
    let newest = local.iter().copied().max_by_key(|one| (one.record.timeline, one.applied)).unwrap_or(own);
    let highest = highest_timeline(request, &all, newest)?;
    let (voters, learners) = choose_members(request, site, newest, &local)?;
    let must_stop_for = check_leading_site(request, site, newest, &all)?;
    // Every refusal comes before the writes are stopped.
    let first_candidate = choose_first_candidate(name, newest, &local, &voters)?;
    let pause_ms = pause_ms(request, longest_hold_ms.max(newest.record.pause_ms))?;
    if let Some(later) = must_stop_for {
        return Ok(FailoverPlan::StopWritesFirst(later));
    }
    // An order that is under way is completed, unless the operator asks for a later timeline.
    let same = |order: &&FailoverOrder| order.voters == voters && order.timeline == highest;
    let under_way = local.iter().filter_map(|one| one.order.as_ref()).find(same);
    if let Some(order) = under_way.filter(|_| request.above < Some(highest)) {
        return Ok(FailoverPlan::Order(order.clone()));
    }
    let above = Timeline(highest.0 + skipped_timelines(request, site, newest, &voters));
    let timeline = oarlock_state::next_timeline(site, above, newest.known.revision);
    let (origin, cluster_id) = (own.origin, cluster_id(own.origin, timeline, &voters));
    let order =
        FailoverOrder { timeline, site, origin, cluster_id, voters, learners, pause_ms, first_candidate };
    Ok(FailoverPlan::Order(order))
}

/// Returns how many timelines an order skips because other members of the site may be alive, and take over, too: those
/// that `--members` leaves out, and those that an earlier failover has left behind. Groups without a common member then
/// begin different timelines, and the lower one stops.
fn skipped_timelines(
    request: &FailoverRequest,
    site: SiteId,
    newest: &SiteReport,
    voters: &[MemberId],
) -> u64 {
    let at_site = || newest.members.iter().filter(|member| member.site == site);
    let left_behind = newest.record.former_members.iter().filter(|member| member.site == site).count();
    // The members that were left behind may also list those that have returned, and can skip one turn for each.
    let past_former = if left_behind == 0 { 0 } else { left_behind + at_site().count() + 1 };
    let before_first = at_site().take_while(|member| !voters.contains(&member.node)).count();
    let past_others = if request.members.is_empty() { 0 } else { before_first + 1 };
    ((past_former + past_others) * SITES_MAX) as u64
}

/// Returns the timeline that the new one must be above.
fn highest_timeline(
    request: &FailoverRequest,
    all: &[&SiteReport],
    newest: &SiteReport,
) -> Result<Timeline, String> {
    let known = all.iter().flat_map(|one| [Some(one.timeline()), one.successor]).flatten().max();
    let known = known.unwrap_or(newest.record.timeline);
    let told = all.iter().filter_map(|one| one.told_timeline).max();
    let command = |above: Timeline| format!("`oarlock site failover {} --above {}`", request.site, above.0);
    match (request.above, told) {
        (Some(above), _) if above > Timeline::NAMED_MAX => {
            Err(format!("--above {} is too high: timelines end at {}", above.0, Timeline::NAMED_MAX.0))
        }
        (Some(above), _) if above < known => Err(format!(
            "timeline {} is known, so --above {} is too low; run {}",
            known.0,
            above.0,
            command(known)
        )),
        (Some(_), _) if oarlock_state::planted("failover_ignores_told") => Ok(known),
        (Some(above), _) => Ok(above),
        (None, Some(told)) if told > known => Err(format!(
            "clients have seen timeline {}, which no member here knows; run {}",
            told.0,
            command(told)
        )),
        (None, _) => Ok(known),
    }
}

/// Returns the voters and learners of the new timeline.
fn choose_members(
    request: &FailoverRequest,
    site: SiteId,
    newest: &SiteReport,
    local: &[&SiteReport],
) -> Result<(Vec<MemberId>, Vec<MemberId>), String> {
    let at_site = || newest.members.iter().filter(|member| member.site == site);
    let counts = |node: &MemberId| {
        newest.record.counted.contains(node) || oarlock_state::planted("count_before_catching_up")
    };
    if request.members.is_empty() {
        let (voters, learners): (Vec<_>, Vec<_>) = at_site().map(|member| member.node).partition(counts);
        if voters.is_empty() {
            let name = &request.site;
            let answering = names(&newest.members, local.iter().map(|one| one.node)).replace(", ", ",");
            return Err(format!(
                "no member of site {name} has caught up since it was added. To take over with the data that they have, \
                run `oarlock site failover {name} --members {answering}`; covered writes may then be missing"
            ));
        }
        if oarlock_state::planted("failover_without_majority") {
            let answers = |node: &MemberId| local.iter().any(|one| one.node == *node);
            return Ok((voters.into_iter().filter(answers).collect(), learners));
        }
        return Ok((voters, learners));
    }
    let mut voters = Vec::new();
    for name in &request.members {
        let Some(member) = at_site().find(|member| member.name == *name) else {
            let there = names(&newest.members, at_site().map(|member| member.node));
            return Err(format!("site {} has no member {name:?}; it has {there}", request.site));
        };
        if !local.iter().any(|one| one.node == member.node) {
            return Err(format!("{name} does not answer; leave it out of --members"));
        }
        voters.push(member.node);
    }
    voters.sort();
    voters.dedup();
    Ok((voters, Vec::new()))
}

/// Refuses a failover while the leading site works. Returns a timeline if the site leads itself, and must stop taking
/// writes before it goes above that one.
fn check_leading_site(
    request: &FailoverRequest,
    site: SiteId,
    newest: &SiteReport,
    all: &[&SiteReport],
) -> Result<Option<Timeline>, String> {
    let (name, record) = (&request.site, &newest.record);
    let current = || all.iter().filter(|one| one.order.is_none() && one.record.timeline == record.timeline);
    let voters: Vec<_> = newest.members.iter().filter(|member| !member.learner).collect();
    let answering = || current().filter(|one| voters.iter().any(|voter| voter.node == one.node));
    let is_majority = |count: usize| 2 * count > voters.len();
    let hears_leader = current().any(|one| one.leader_silent_ms.is_some_and(|ms| ms < LEADER_SILENT_MS));
    let successor = current().filter_map(|one| one.successor).max();
    // In the middle of a switchover, an election also needs a majority of the old site.
    let elsewhere = || newest.members.iter().filter(|member| member.site != site);
    let answering_elsewhere =
        elsewhere().filter(|member| current().any(|one| one.node == member.node)).count();
    let is_stuck = newest.is_changing_voters && 2 * answering_elsewhere <= elsewhere().count();
    if !hears_leader && (is_stuck || !is_majority(answering().count())) {
        return Ok(None);
    }
    if site != record.leading && successor.is_none() {
        let leading = record.name(record.leading);
        return Err(format!(
            "site {leading} leads and works, and a failover would lose writes; run `oarlock site switchover {name}`"
        ));
    }
    let has_stopped =
        |one: &&&SiteReport| one.record.succeeded_by.is_some() && one.known.index >= one.applied;
    let told = request.above.filter(|_| !oarlock_state::planted("failover_ignores_told"));
    match successor.or(told.filter(|above| *above > record.timeline)) {
        Some(_) if site != record.leading || is_majority(answering().filter(has_stopped).count()) => Ok(None),
        Some(later) => Ok(Some(later)),
        None => Err(format!("site {name} leads already, and timeline {} goes on", record.timeline.0)),
    }
}

/// Checks that a majority of the voters can take the order. Returns the one that knows most.
fn choose_first_candidate(
    site: &str,
    newest: &SiteReport,
    local: &[&SiteReport],
    voters: &[MemberId],
) -> Result<MemberId, String> {
    let answering = || local.iter().filter(|one| voters.contains(&one.node) && !one.is_stranded);
    let best = answering().max_by_key(|one| (one.record.timeline, one.known.index));
    // No snapshot can be sent before the timeline has begun.
    let can_follow = |one: &&&SiteReport| best.is_some_and(|best| one.applied + 1 >= best.first);
    let able: Vec<MemberId> = answering().filter(can_follow).map(|one| one.node).collect();
    if let Some(best) = best.filter(|_| 2 * able.len() > voters.len()) {
        return Ok(best.node);
    }
    let missing = names(&newest.members, voters.iter().copied().filter(|node| !able.contains(node)));
    let refusal = format!(
        "only {} of the {} members of site {site} can take over; silent or far behind: {missing}",
        able.len(),
        voters.len()
    );
    if able.is_empty() {
        return Err(refusal);
    }
    let left = names(&newest.members, able).replace(", ", ",");
    Err(format!(
        "{refusal}. Start them, or, if they are lost for good, run `oarlock site failover {site} --members {left}`; \
        covered writes may then be missing"
    ))
}

fn pause_ms(request: &FailoverRequest, longest_hold_ms: u64) -> Result<u64, String> {
    match request.pause_ms {
        Some(pause_ms) => Ok(pause_ms),
        None if longest_hold_ms <= PAUSE_MS_MAX => Ok(longest_hold_ms.max(PAUSE_MS_MIN)),
        None => {
            let seconds = longest_hold_ms.div_ceil(1_000);
            let above = request.above.map(|above| format!(" --above {}", above.0)).unwrap_or_default();
            let members = if request.members.is_empty() { "" } else { " --members " };
            let site = format!("{}{above}{members}{}", request.site, request.members.join(","));
            Err(format!(
                "a session with a timeout of {seconds} s holds something, so locks would pause that long; run \
                `oarlock site failover {site} --pause {seconds}s`, or use --pause 0 if the old site's clients are dead"
            ))
        }
    }
}

/// Derives the id of the new cluster. Two operators who give the same order get the same id, so their orders merge.
fn cluster_id(origin: u64, timeline: Timeline, voters: &[MemberId]) -> u64 {
    let parts = [origin, timeline.0].into_iter().chain(voters.iter().map(|node| node.get()));
    let mixed = parts.fold(0_u64, |sum, part| {
        let mixed = (sum ^ part).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 29)
    });
    (mixed >> 1).max(1)
}
