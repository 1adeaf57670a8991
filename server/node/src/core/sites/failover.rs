//! Decides whether a site may take over, and makes the order.

use super::{FailoverOrder, SiteReport, find_site, names};
use oarlock_state::planted;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use oarlock_types::limits::SITES_MAX;
use oarlock_types::site::{SiteId, Timeline};
use std::collections::BTreeSet;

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

/// The reports from which a failover is planned.
struct SiteSurvey<'a> {
    request: &'a FailoverRequest,
    /// The site that takes over.
    site: SiteId,
    /// Reports of all members of the cluster that have answered, in any timeline.
    all: Vec<&'a SiteReport>,
    /// Reports from the site that takes over.
    local: Vec<&'a SiteReport>,
    /// The local report with the latest state. With an older list of members, two groups could each take themselves for
    /// a majority.
    newest: &'a SiteReport,
}

/// Condition of the site that leads the present timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeadingSite {
    /// The site has no leader that any member hears, and cannot elect one.
    Gone,
    /// The site leads, or can elect a leader, and knows no later timeline.
    Working,
    /// The site runs, but has heard of this later timeline.
    Succeeded(Timeline),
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
    let survey = SiteSurvey::new(request, own, others)?;
    let highest = survey.highest_timeline()?;
    let (voters, learners) = survey.choose_members()?;
    let must_stop_for = survey.check_leading_site()?;
    let first_candidate = survey.choose_first_candidate(&voters)?;
    let pause_ms = pause_ms(request, longest_hold_ms.max(survey.newest.record.pause_ms))?;

    // Every refusal has come before this point, so none leaves a site without writes.
    if let Some(later) = must_stop_for {
        return Ok(FailoverPlan::StopWritesFirst(later));
    }
    // An order that is under way is completed, unless the operator asks for a later timeline.
    if request.above < Some(highest) {
        let mut under_way = survey.local.iter().filter_map(|one| one.order.as_ref());
        if let Some(order) = under_way.find(|order| order.voters == voters && order.timeline == highest) {
            return Ok(FailoverPlan::Order(order.clone()));
        }
    }
    survey.check_members_are_current()?;
    let above = Timeline(highest.0 + survey.skipped_timelines(&voters));
    let timeline = oarlock_state::next_timeline(survey.site, above, survey.newest.known.revision);
    assert!(timeline > highest, "a new timeline is above all known ones");
    assert!(voters.contains(&first_candidate), "the first candidate votes");
    Ok(FailoverPlan::Order(FailoverOrder {
        timeline,
        site: survey.site,
        origin: own.origin,
        cluster_id: cluster_id(own.origin, timeline, &voters),
        voters,
        learners,
        pause_ms,
        first_candidate,
    }))
}

impl<'a> SiteSurvey<'a> {
    /// Sorts the reports. Refuses unless this member belongs to the site that is to take over.
    fn new(
        request: &'a FailoverRequest,
        own: &'a SiteReport,
        others: &'a [SiteReport],
    ) -> Result<Self, String> {
        let site = find_site(&own.record, &request.site)?;
        if !own.record.has_several_sites() {
            return Err(
                "the cluster has only one site; if a majority is lost, see --force-new-cluster".to_owned()
            );
        }
        let at_site: Vec<MemberId> =
            own.members.iter().filter(|member| member.site == site).map(|member| member.node).collect();
        if own.site() != Some(site) {
            let there = names(&own.members, at_site);
            return Err(format!(
                "only a member of site {} can take this order; send it to {there}",
                request.site
            ));
        }
        let mut all = vec![own];
        all.extend(others.iter().filter(|other| own.is_related(other)));
        let local: Vec<&SiteReport> = all.iter().copied().filter(|one| at_site.contains(&one.node)).collect();
        let newest = local.iter().copied().max_by_key(|one| (one.record.timeline, one.applied));
        let newest = newest.expect("this member is at the site");
        Ok(Self { request, site, all, local, newest })
    }

    /// The members of the site that takes over, whether they have answered or not.
    fn site_members(&self) -> impl Iterator<Item = &'a ClusterMember> {
        let site = self.site;
        self.newest.members.iter().filter(move |member| member.site == site)
    }

    fn has_answered(&self, node: MemberId) -> bool {
        self.local.iter().any(|one| one.node == node)
    }

    /// Returns the names of members as the value of `--members`.
    fn members_flag(&self, nodes: impl IntoIterator<Item = MemberId>) -> String {
        names(&self.newest.members, nodes).replace(", ", ",")
    }

    /// Returns how many timelines an order skips because other members of the site may be alive, and take over, too: those
    /// that `--members` leaves out, and those that an earlier failover has left behind. Groups without a common member
    /// then begin different timelines, and the lower one stops.
    fn skipped_timelines(&self, voters: &[MemberId]) -> u64 {
        let mut turns = 0;
        let left_behind =
            self.newest.record.former_members.iter().filter(|member| member.site == self.site).count();
        if left_behind > 0 {
            // They may also list the members that have returned, and can skip one turn for each.
            turns += left_behind + self.site_members().count() + 1;
        }
        if !self.request.members.is_empty() {
            // Groups without a common member have different first members.
            turns += self.site_members().take_while(|member| !voters.contains(&member.node)).count() + 1;
        }
        (turns * SITES_MAX) as u64
    }

    /// Returns the timeline that the new one must be above.
    fn highest_timeline(&self) -> Result<Timeline, String> {
        let known = self.all.iter().flat_map(|one| [Some(one.timeline()), one.successor]).flatten().max();
        let known = known.expect("this member has a timeline");
        let told = self.all.iter().filter_map(|one| one.told_timeline).max();
        let command =
            |above: Timeline| format!("`oarlock site failover {} --above {above}`", self.request.site);
        match (self.request.above, told) {
            (Some(above), _) if above > Timeline::NAMED_MAX => {
                Err(format!("--above {above} is too high: timelines end at {}", Timeline::NAMED_MAX))
            }
            (Some(above), _) if above < known => Err(format!(
                "timeline {known} is known, so --above {above} is too low; run {}",
                command(known)
            )),
            (Some(_), _) if planted("failover_ignores_told") => Ok(known),
            (Some(above), _) => Ok(above),
            // A client may be wrong or hostile, so the operator must confirm what it says.
            (None, Some(told)) if told > known => Err(format!(
                "clients have seen timeline {told}, which no member here knows; run {}",
                command(told)
            )),
            (None, _) => Ok(known),
        }
    }

    /// Returns the voters and learners of the new timeline.
    fn choose_members(&self) -> Result<(Vec<MemberId>, Vec<MemberId>), String> {
        if !self.request.members.is_empty() {
            // The operator has declared the other members lost.
            return Ok((self.named_members()?, Vec::new()));
        }
        // Only counted members vote, because every majority of them has every covered write.
        let counts = |node: &MemberId| {
            self.newest.record.counted.contains(node) || planted("count_before_catching_up")
        };
        let (mut voters, learners): (Vec<_>, Vec<_>) =
            self.site_members().map(|member| member.node).partition(counts);
        if voters.is_empty() || self.are_counted_unawares(&voters) {
            let name = &self.request.site;
            let answering = self.members_flag(self.local.iter().map(|one| one.node));
            return Err(format!(
                "no member of site {name} has caught up since it was added. To take over with the data that they have, \
                run `oarlock site failover {name} --members {answering}`; covered writes may then be missing"
            ));
        }
        if planted("failover_without_majority") {
            voters.retain(|node| self.has_answered(*node));
        }
        Ok((voters, learners))
    }

    /// Returns whether only learners know that the site counts. Until it did, writes were covered without it, and its
    /// voters may lack the last of those.
    fn are_counted_unawares(&self, voters: &[MemberId]) -> bool {
        let knows =
            |one: &SiteReport| self.site_members().any(|member| one.record.counted.contains(&member.node));
        let mut answering = self.local.iter().filter(|one| voters.contains(&one.node)).peekable();
        answering.peek().is_some() && !planted("count_before_catching_up") && !answering.any(|one| knows(one))
    }

    /// Returns the members of `--members`, ordered by their ids.
    fn named_members(&self) -> Result<Vec<MemberId>, String> {
        let mut named = BTreeSet::new();
        for name in &self.request.members {
            let Some(member) = self.site_members().find(|member| member.name == *name) else {
                let there = names(&self.newest.members, self.site_members().map(|member| member.node));
                return Err(format!("site {} has no member {name:?}; it has {there}", self.request.site));
            };
            if !self.has_answered(member.node) {
                return Err(format!("{name} does not answer; leave it out of --members"));
            }
            named.insert(member.node);
        }
        Ok(named.into_iter().collect())
    }

    /// The reports of the members that take part in the present timeline.
    fn current(&self) -> impl Iterator<Item = &'a SiteReport> {
        let timeline = self.newest.record.timeline;
        self.all.iter().copied().filter(move |one| one.order.is_none() && one.record.timeline == timeline)
    }

    /// Returns whether a majority of the present voters has sent a report of this kind.
    fn is_true_of_majority(&self, is_true: impl Fn(&SiteReport) -> bool) -> bool {
        let voters: Vec<MemberId> =
            self.newest.members.iter().filter(|member| !member.learner).map(|member| member.node).collect();
        2 * self.current().filter(|one| voters.contains(&one.node) && is_true(one)).count() > voters.len()
    }

    /// Returns whether a switchover is under way, and the other site lacks the majority that an election then needs.
    fn is_stuck_in_switchover(&self) -> bool {
        let elsewhere: Vec<&ClusterMember> =
            self.newest.members.iter().filter(|member| member.site != self.site).collect();
        let answering = elsewhere.iter().filter(|member| self.current().any(|one| one.node == member.node));
        self.newest.is_changing_voters && 2 * answering.count() <= elsewhere.len()
    }

    fn leading_site(&self) -> LeadingSite {
        let hears_leader =
            self.current().any(|one| one.leader_silent_ms.is_some_and(|ms| ms < LEADER_SILENT_MS));
        let can_elect = self.is_true_of_majority(|_| true) && !self.is_stuck_in_switchover();
        if !hears_leader && !can_elect {
            return LeadingSite::Gone;
        }
        self.current()
            .filter_map(|one| one.successor)
            .max()
            .map_or(LeadingSite::Working, LeadingSite::Succeeded)
    }

    /// Refuses a failover while the leading site works. Returns a timeline if the site leads itself, and must stop taking
    /// writes before it goes above that one.
    fn check_leading_site(&self) -> Result<Option<Timeline>, String> {
        let name = &self.request.site;
        let record = &self.newest.record;
        let leads_itself = self.site == record.leading;
        let told =
            self.request.above.filter(|above| *above > record.timeline && !planted("failover_ignores_told"));
        let later = match (self.leading_site(), told) {
            // This is the disaster for which a failover exists.
            (LeadingSite::Gone, _) => return Ok(None),
            (LeadingSite::Working, _) if !leads_itself => {
                let leading = record.name(record.leading);
                return Err(format!(
                    "site {leading} leads and works, and a failover would lose writes; run `oarlock site switchover {name}`"
                ));
            }
            // The other site takes no more writes, so none is lost by not waiting for it.
            (LeadingSite::Succeeded(_), _) if !leads_itself => return Ok(None),
            (LeadingSite::Working, None) => {
                return Err(format!("site {name} leads already, and timeline {} goes on", record.timeline));
            }
            // This site goes above a timeline that another site has begun, and that has ended since.
            (LeadingSite::Succeeded(later), _) | (LeadingSite::Working, Some(later)) => later,
        };
        // The order cuts each log at the commit index on its disk. That loses nothing once a majority has stored the last one.
        let has_stopped =
            |one: &SiteReport| one.record.succeeded_by.is_some() && one.known.index >= one.applied;
        Ok(if self.is_true_of_majority(has_stopped) { None } else { Some(later) })
    }

    /// Refuses while a member of the site has committed entries that no member there has applied, as just after a
    /// restart. They may remove voters, and removed members lack the covered writes since.
    fn check_members_are_current(&self) -> Result<(), String> {
        let is_ahead = |one: &&SiteReport| one.known.index > self.newest.applied && !one.is_stranded;
        let is_local = |one: &&SiteReport| self.has_answered(one.node);
        match self.current().filter(is_local).find(is_ahead) {
            Some(ahead) if self.request.members.is_empty() => {
                let name = names(&self.newest.members, [ahead.node]);
                Err(format!("{name} is still applying its log; repeat the command"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a majority of the voters can take the order. Returns the one that knows most.
    fn choose_first_candidate(&self, voters: &[MemberId]) -> Result<MemberId, String> {
        let answering: Vec<&SiteReport> =
            self.local.iter().copied().filter(|one| voters.contains(&one.node) && !one.is_stranded).collect();
        let Some(best) = answering.iter().max_by_key(|one| (one.record.timeline, one.known.index)) else {
            return Err(self.too_few(voters, &[]));
        };
        // No snapshot can be sent before the timeline has begun, so the others must catch up from the best one's log.
        let able: Vec<MemberId> =
            answering.iter().filter(|one| one.applied + 1 >= best.first).map(|one| one.node).collect();
        if 2 * able.len() > voters.len() { Ok(best.node) } else { Err(self.too_few(voters, &able)) }
    }

    /// Returns the refusal for a site of which only these voters can take over.
    fn too_few(&self, voters: &[MemberId], able: &[MemberId]) -> String {
        let site = &self.request.site;
        let missing = names(&self.newest.members, voters.iter().copied().filter(|node| !able.contains(node)));
        let refusal = format!(
            "only {} of the {} members of site {site} can take over; silent or far behind: {missing}",
            able.len(),
            voters.len()
        );
        if able.is_empty() {
            return refusal;
        }
        let left = self.members_flag(able.iter().copied());
        format!(
            "{refusal}. Start them, or, if they are lost for good, run `oarlock site failover {site} --members {left}`; \
            covered writes may then be missing"
        )
    }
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
