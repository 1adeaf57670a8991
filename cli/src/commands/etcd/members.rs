//! Finds the members of etcd or Oarlock, and finds out when those of etcd have stopped.
//!
//! The operator may name only some members. So every claim about a whole cluster begins with its own [`survey`].
//!
//! A frozen etcd still renews leases. If it did so while Oarlock lets them expire, a lock would have two holders. Silence
//! proves nothing, so a member counts as stopped only when its address refuses or drops connections.

use super::connection::ApiCluster;
use super::watch::ApiWatch;
use crate::commands::way_back::{MemberAddress, host_and_port};
use crate::error::CommandError;
use futures::future::{join_all, try_join_all};
use oarlock_proto::etcd::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use oarlock_types::Revision;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Time after which an address counts as silent.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_EVERY: Duration = Duration::from_millis(20);
/// Time in which a member closes its port after a signal.
const SIGNAL_TIME: Duration = Duration::from_secs(1);
/// Time after which a member that still runs is named.
const REMINDER_AFTER: Duration = Duration::from_secs(3);
const SURVEY_EVERY: Duration = Duration::from_millis(100);
const FIND_OR_REMOVE: &str =
    "Add addresses that work to --etcd-endpoints, or remove dead members with `etcdctl member remove`";
const WRITTEN_AFTER_SEAL: &str = "somebody has disarmed etcd's alarm, and etcd has taken further writes. If it has stopped, start it again";

/// The answer of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressState {
    /// An answer from the member with this id, of the expected cluster.
    Member(u64),
    /// A server answers with an error.
    Failing,
    /// A member of another cluster answers.
    OtherCluster,
    /// An address where nothing listens, or a proxy without a server behind it.
    Vacant,
    /// No answer.
    Silent,
}

/// Asks an address on a new connection.
pub(super) async fn probe(etcd: &ApiCluster, cluster_id: u64, url: &str) -> AddressState {
    let (Ok(member), Ok(uri)) = (etcd.at(&[url.to_owned()]), url.parse::<http::Uri>()) else {
        return AddressState::Silent;
    };
    let asking = async {
        match TcpStream::connect(host_and_port(&uri)).await {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return AddressState::Vacant,
            Err(_) => return AddressState::Silent,
        }

        match member.call_once(StatusRequest {}).await.map(|status| status.header.unwrap_or_default()) {
            Ok(header) if header.cluster_id == cluster_id => AddressState::Member(header.member_id),
            Ok(_) => AddressState::OtherCluster,
            Err(failure) if failure.is_of_connection && !failure.message.contains("certificate") => {
                AddressState::Vacant
            }
            Err(_) => AddressState::Failing,
        }
    };
    timeout(PROBE_TIMEOUT, asking).await.unwrap_or(AddressState::Silent)
}

/// A voter of etcd that was seen running.
struct RunningMember {
    name: String,
    url: String,
    /// After SIGTERM, etcd refuses connections at once, but serves its open streams for several seconds.
    stream: ApiWatch,
}

/// The voters of etcd that must stop.
pub(super) struct RunningEtcd {
    etcd: ApiCluster,
    cluster_id: u64,
    members: Vec<RunningMember>,
    /// The cluster's list of members, with learners and those that are down.
    pub(super) listed: Vec<MemberAddress>,
}

/// The members of a cluster, by their answers.
pub(super) struct MembershipSurvey {
    /// The cluster's list of members, with learners and those that do not answer.
    pub(super) listed: Vec<MemberAddress>,
    /// The name of each voter that answers, with a connection to it alone.
    pub(super) answering: Vec<(String, ApiCluster)>,
    /// The other voters.
    missing: Vec<Member>,
    /// True if every address of the missing voters refuses connections.
    are_missing_down: bool,
}

impl MembershipSurvey {
    /// Lists the voters that do not answer, with their addresses; `None` if all answer.
    pub(super) fn describe_missing(&self) -> Option<String> {
        let names =
            self.missing.iter().map(|voter| format!("{} ({})", voter.name, voter.client_ur_ls.join(",")));
        (!self.missing.is_empty()).then(|| Vec::from_iter(names).join(", "))
    }

    /// Returns true if most voters answer. Otherwise a working cluster is behind a firewall, or advertises wrong addresses.
    pub(super) fn reaches_majority(&self) -> bool {
        self.answering.len() > self.missing.len()
    }
}

/// Asks a cluster for its members. Returns them with all addresses that they advertise, or that the operator has named.
pub(super) async fn list(cluster: &ApiCluster) -> Result<(Vec<Member>, Vec<String>), CommandError> {
    let members = cluster.call(MemberListRequest { linearizable: true }).await?.members;
    let urls = members.iter().flat_map(|member| &member.client_ur_ls).chain(cluster.urls.iter());
    let mut seen = BTreeSet::new();
    let urls = urls.filter(|url| seen.insert(*url)).cloned().collect();
    Ok((members, urls))
}

/// Finds out at which address each member of a cluster answers.
pub(super) async fn survey(cluster: &ApiCluster, cluster_id: u64) -> Result<MembershipSurvey, CommandError> {
    let (members, urls) = list(cluster).await?;
    let states = join_all(urls.iter().map(async |url| (url, probe(cluster, cluster_id, url).await))).await;

    let mut listed = Vec::new();
    let mut answering = Vec::new();
    let mut missing = Vec::new();
    for member in members {
        let found =
            states.iter().find(|(_, state)| *state == AddressState::Member(member.id)).map(|(url, _)| *url);
        let url = found.or_else(|| member.client_ur_ls.iter().find(|url| url.starts_with("http"))).cloned();
        listed.push(MemberAddress { name: member.name.clone(), url, is_voter: !member.is_learner });
        match found {
            _ if member.is_learner => {}
            Some(url) => answering.push((member.name, cluster.at(std::slice::from_ref(url))?)),
            None => missing.push(member),
        }
    }

    let is_down =
        |voter: &Member| voter.client_ur_ls.iter().all(|url| states.contains(&(url, AddressState::Vacant)));
    let are_missing_down = missing.iter().all(is_down);
    Ok(MembershipSurvey { listed, answering, missing, are_missing_down })
}

/// Waits until a starting etcd answers at all voters and all named addresses, and returns the voters' names and connections.
pub(super) async fn all_voters(etcd: &ApiCluster) -> Result<Vec<(String, ApiCluster)>, CommandError> {
    let cluster_id = etcd.header().await?.cluster_id;
    let began = Instant::now();
    loop {
        let voters = survey(etcd, cluster_id).await?;
        let cause = if let Some(missing) = voters.describe_missing() {
            format!("these members of etcd do not answer: {missing}. {FIND_OR_REMOVE}")
        } else if let Some(url) = first_outsider(etcd, cluster_id).await {
            format!(
                "{url} is down, or a cluster of its own. Give each restore the --initial-cluster of all members, and name \
                 each member once in --etcd-endpoints"
            )
        } else {
            return Ok(voters.answering);
        };

        if began.elapsed() >= etcd.timeout {
            return Err(CommandError::ConditionFailed(cause));
        }
        sleep(SURVEY_EVERY).await;
    }
}

/// Finds a named address that is no further member of the cluster. Separate restores with default flags get equal ids.
async fn first_outsider(etcd: &ApiCluster, cluster_id: u64) -> Option<&String> {
    let states = join_all(etcd.urls.iter().map(|url| probe(etcd, cluster_id, url))).await;
    let is_further_member =
        |at: usize| matches!(states[at], AddressState::Member(_)) && !states[..at].contains(&states[at]);
    (0..states.len()).find(|at| !is_further_member(*at)).map(|at| &etcd.urls[at])
}

/// Finds an address of each voter that runs.
///
/// # Errors
/// It would be impossible to tell when some voter has stopped.
pub(super) async fn find_running(etcd: &ApiCluster, cluster_id: u64) -> Result<RunningEtcd, CommandError> {
    let voters = survey(etcd, cluster_id).await?;
    if let Some(missing) = voters.describe_missing()
        && (!voters.reaches_majority() || !voters.are_missing_down)
    {
        return Err(CommandError::ConditionFailed(format!(
            "these members of etcd do not answer, so the switch could not see them stop: {missing}. {FIND_OR_REMOVE}"
        )));
    }

    let mut members = Vec::new();
    for (name, member) in voters.answering {
        let stream = ApiWatch::idle(&member).await?;
        members.push(RunningMember { name, url: member.urls[0].clone(), stream });
    }
    Ok(RunningEtcd { etcd: etcd.clone(), cluster_id, members, listed: voters.listed })
}

impl RunningEtcd {
    /// Returns the number of voters that are a majority.
    pub(super) fn majority(&self) -> usize {
        self.listed.iter().filter(|member| member.is_voter).count() / 2 + 1
    }

    /// Returns the number of logs that are certain to include a majority's. A log does not show that it is a learner's.
    pub(super) fn logs_needed(&self) -> usize {
        self.majority() + self.listed.iter().filter(|member| !member.is_voter).count()
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.members.iter().map(|member| member.url.clone()).collect()
    }

    /// Returns true if all members answer, also after the time that a signal needs.
    pub(super) async fn all_keep_running(&self) -> bool {
        for pause in [Duration::ZERO, SIGNAL_TIME] {
            sleep(pause).await;
            let states =
                join_all(self.members.iter().map(|member| probe(&self.etcd, self.cluster_id, &member.url)))
                    .await;
            if !states.iter().all(|state| matches!(state, AddressState::Member(_))) {
                return false;
            }
        }
        true
    }

    /// Lets each member report writes after `sealed`. Polling would miss those just before it is killed.
    pub(super) fn watch_writes_after(&self, sealed: Revision) {
        for member in &self.members {
            member.stream.add_all_keys(Revision(sealed.get() + 1));
        }
    }

    /// Waits until all members have stopped at the same time. A supervisor may start one again.
    ///
    /// # Errors
    /// A member has reported a write after `sealed`.
    pub(super) async fn wait_until_stopped(self, sealed: Revision) -> Result<(), CommandError> {
        let Self { etcd, cluster_id, mut members, .. } = self;
        let is_vacant = async |url: &str| {
            matches!(probe(&etcd, cluster_id, url).await, AddressState::Vacant | AddressState::OtherCluster)
        };
        let wait_for_one = async |RunningMember { name, url, stream }: &mut RunningMember| {
            let mut stopping = std::pin::pin!(async {
                while let Ok(news) = stream.next().await {
                    if news.has_change_after(sealed) {
                        return Err(CommandError::ConditionFailed(WRITTEN_AFTER_SEAL.into()));
                    }
                }
                while !is_vacant(url).await {
                    sleep(PROBE_EVERY).await;
                }
                Ok(())
            });
            if let Ok(stopped) = timeout(REMINDER_AFTER, &mut stopping).await {
                return stopped;
            }
            eprintln!(
                "waiting until etcd's member {name} at {url} has stopped, and its machine refuses connections"
            );
            stopping.await
        };

        loop {
            try_join_all(members.iter_mut().map(&wait_for_one)).await?;
            if join_all(members.iter().map(|member| is_vacant(&member.url)))
                .await
                .into_iter()
                .all(|is_vacant| is_vacant)
            {
                return Ok(());
            }
        }
    }
}
