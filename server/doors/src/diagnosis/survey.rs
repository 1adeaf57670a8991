//! Asks all members for their facts, and combines them with those from the local state.

use super::own_facts::OwnFacts;
use super::peers::FactsLink;
use super::{lock, read_state};
use futures::future::join_all;
use oarlock_base::wall_clock::now_ms;
use oarlock_findings::{ClusterFacts, FormerMemberFacts, MemberAnswer, ObservedMember, SiteFacts};
use oarlock_node::core::request::{MemberStatus, Refusal};
use oarlock_node::core::sites::{SiteProgress, SiteStatus};
use oarlock_node::shell::handle::Handle;
use oarlock_node::shell::peer::PeerTransport;
use oarlock_node::shell::runtime::{FormerMemberCondition, MemberRuntime, SiteOperations};
use oarlock_types::auth::{AuthQuery, AuthRejection};
use oarlock_types::command::{Alarm, AlarmKind, ClusterMember};
use oarlock_types::{MemberId, Query, Rejection};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Time in which a member must answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(700);
/// Time in which a member must apply a committed entry, or else it is behind. Surveys are a little more apart.
const APPLY_WITHIN: Duration = Duration::from_millis(900);

/// State that is kept between surveys.
pub(super) struct MemberSurvey {
    handle: Handle,
    transport: PeerTransport,
    sites: Arc<SiteOperations>,
    own: Arc<OwnFacts>,
    links: BTreeMap<MemberId, FactsLink>,
    /// Start time and committed index of the latest surveys, the oldest first.
    committed: VecDeque<(Instant, u64)>,
}

impl MemberSurvey {
    pub(super) fn new(node: &MemberRuntime, own: Arc<OwnFacts>) -> Self {
        let (handle, transport) = (node.handle().clone(), node.transport().clone());
        Self {
            handle,
            transport,
            sites: node.site_operations(),
            own,
            links: BTreeMap::new(),
            committed: VecDeque::new(),
        }
    }

    /// Returns all facts except those from records.
    pub(super) async fn run(&mut self) -> ClusterFacts {
        let begun = Instant::now();
        let status = self.own.status().await;
        let mut answers = self.ask_others(&status, begun + ANSWER_TIMEOUT).await;
        let facts = Box::new(self.own.facts(&status));
        let missing_zookeeper_user =
            missing_user(&self.handle, facts.anonymous_zookeeper_user.as_deref()).await;
        answers.insert(status.node, MemberAnswer::Facts { facts, clock_ahead_ms: 0 });
        let sites = self.handle.aged_site_status();
        let observe = |member: &ClusterMember| {
            observed(member, answers.remove(&member.node).unwrap_or_default(), &sites)
        };
        let mut members: Vec<ObservedMember> = status.members.iter().map(observe).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let alarms = |kind| {
            let raised = status
                .conditions
                .alarms
                .iter()
                .filter(|alarm| alarm.kind == kind && **alarm != Alarm::FREEZE)
                .filter(|alarm| !Alarm::is_of_export(alarm.node.get()));
            raised.map(|alarm| alarm.node.get()).collect()
        };
        let mut facts = ClusterFacts {
            observer: self.handle.local_member().name.clone(),
            now_ms: now_ms(),
            members,
            is_auth_enabled: self.handle.auth_enabled(),
            missing_zookeeper_user,
            release_level: status.upgrade.level.get(),
            upgrade_blockers: status.upgrade.blockers.iter().map(ToString::to_string).collect(),
            space_alarms: alarms(AlarmKind::NoSpace),
            damage_alarms: alarms(AlarmKind::Corrupt),
            is_frozen: status.conditions.alarms.contains(&Alarm::FREEZE),
            follows_etcd: status.conditions.follows_etcd(),
            sites: site_facts(&sites),
            former_members: self.former_members(&sites),
            invited: self.handle.invited_names(now_ms()),
            is_superseded: sites.successor.is_some(),
            archives: self.own.archives.aged().into_iter().filter(|archive| !archive.is_stopped).collect(),
            ..ClusterFacts::default()
        };
        facts.committed_earlier = self.note_committed(begun, facts.committed());
        let led_term = (status.leader == status.node).then_some(status.term);
        lock(&self.own.faults).observe(&facts, led_term, begun.into_std());
        facts
    }

    fn former_members(&self, status: &SiteStatus) -> Vec<FormerMemberFacts> {
        let facts = |(member, condition): (ClusterMember, FormerMemberCondition)| FormerMemberFacts {
            name: member.name,
            site: status.record.name(member.site).to_owned(),
            answers: condition != FormerMemberCondition::Silent,
            takes_writes: condition == FormerMemberCondition::TakesWrites,
        };
        self.sites.former_members().into_iter().map(facts).collect()
    }

    async fn ask_others(
        &mut self,
        status: &MemberStatus,
        deadline: Instant,
    ) -> BTreeMap<MemberId, MemberAnswer> {
        let others = status.members.iter().map(|member| member.node).filter(|node| *node != status.node);
        self.links = others.map(|node| (node, self.links.remove(&node).unwrap_or_default())).collect();
        let (transport, mut questions) = (&self.transport, Vec::new());
        for (node, link) in &mut self.links {
            questions.push(async move { (*node, link.ask(transport, *node, deadline).await) });
        }
        let answers: BTreeMap<MemberId, MemberAnswer> = join_all(questions).await.into_iter().collect();
        let answering = answers.iter().filter(|(_, answer)| !matches!(answer, MemberAnswer::Silent(_)));
        self.own.set_answering(answering.map(|(node, _)| *node).collect());
        let reported = answers.values().filter_map(|answer| match answer {
            MemberAnswer::Facts { facts, .. } => Some(&**facts),
            MemberAnswer::OlderRelease | MemberAnswer::Silent(_) => None,
        });
        self.own.merge_clients(reported.clone());
        for report in reported.flat_map(|facts| &facts.archives) {
            self.own.archives.merge(report.clone());
        }
        answers
    }

    /// Stores the committed index of this survey. Returns the latest one that every member should have applied.
    fn note_committed(&mut self, begun: Instant, index: u64) -> u64 {
        self.committed.push_back((begun, index));
        let is_due = |(time, _): &(Instant, u64)| begun - *time >= APPLY_WITHIN;
        while self.committed.get(1).is_some_and(is_due) {
            self.committed.pop_front();
        }
        self.committed.front().filter(|oldest| is_due(oldest)).map_or(0, |(_, index)| *index)
    }
}

/// Returns the name of a user that a setting names, if authentication is on and the state certainly lacks that user.
async fn missing_user(handle: &Handle, name: Option<&str>) -> Option<String> {
    if !handle.auth_enabled() {
        return None;
    }

    let name = name?.to_owned();
    let read = read_state(handle, Query::Auth(AuthQuery::User { name: name.clone() }));
    let answer = timeout(ANSWER_TIMEOUT, read).await.ok()?;
    matches!(answer, Err(Refusal::Rejected(Rejection::Auth(AuthRejection::UserNotFound)))).then_some(name)
}

fn observed(member: &ClusterMember, answer: MemberAnswer, sites: &SiteStatus) -> ObservedMember {
    let has_sites = sites.sites.len() > 1;
    ObservedMember {
        id: member.node.get(),
        name: if member.name.is_empty() { member.node.to_string() } else { member.name.clone() },
        site: if has_sites { sites.record.name(member.site).to_owned() } else { String::new() },
        is_voter: !member.learner,
        version: member.version.clone(),
        client_urls: member.client_urls.clone(),
        peer_urls: member.peer_urls.clone(),
        answer,
    }
}

fn site_facts(status: &SiteStatus) -> Vec<SiteFacts> {
    let facts = |site: &SiteProgress| SiteFacts {
        name: status.record.name(site.site).to_owned(),
        leads: site.site == status.record.leading,
        is_reachable: site.is_reachable,
        lag_ms: site.lag_ms,
    };
    if status.sites.len() > 1 { status.sites.iter().map(facts).collect() } else { Vec::new() }
}
