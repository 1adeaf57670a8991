//! Endpoints of a cluster, and the connection to the one in use.
//!
//! All calls use one endpoint until it fails. Then the next call takes another one, and for some time avoids those that
//! have failed recently. [`attempts`] opens connections, [`silence`] detects members that do not respond,
//! [`slow`] leaves those that respond later than others, and [`own_site`] prefers those of the client's site.
//! [`survey`] accepts only members of the client's cluster, by the rules in [`binding`].

mod attempts;
mod backoff;
mod binding;
mod channel;
mod connect;
mod identify;
mod operator;
mod own_site;
mod rotating_dns;
mod silence;
mod slow;
mod survey;
#[cfg(test)]
mod tests;

pub(crate) use backoff::StreamBackoff;
pub use binding::ClusterChangeKind;
pub(crate) use channel::{ClusterEpoch, MemberChannel};
pub(crate) use connect::{ConnectOptions, MESSAGE_BYTES_MAX};
pub(crate) use operator::LineageVotes;
pub(crate) use rotating_dns::RotatingResolver;
pub(crate) use slow::{MemberInUse, SecondMember};
pub(crate) use survey::OpenLimits;

use crate::cluster_change::ClusterChange;
use crate::error::{Error, Result};
use crate::hedging::{RevisionFloor, policy::HedgePolicy};
use crate::members_file::MembersFile;
use crate::repeated_write::KnownLogTime;
use crate::site::KnownCoverage;
use backoff::ConnectBackoff;
use binding::ClusterBinding;
use connect::is_secure;
use own_site::SitePreference;
use silence::SilentMembers;
use slow::LeftMembers;
use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, watch};

/// Time for which an endpoint is avoided after a failure.
const AVOIDED: Duration = Duration::from_secs(60);
/// Pause between attempts to learn the members for the first time.
const FIRST_DISCOVERY_PAUSE: Duration = Duration::from_secs(2);
/// Time after a response during which a member counts as alive.
const ALIVE: Duration = Duration::from_secs(1);
/// Number of moves to other clusters that are kept for a slow listener.
const CHANGES_KEPT: usize = 16;

/// The known endpoints, and the connection in use.
pub(crate) struct Endpoints {
    list: Mutex<EndpointList>,
    pub(crate) silent: SilentMembers,
    left: watch::Sender<LeftMembers>,
    epoch: watch::Sender<ClusterEpoch>,
    pub(crate) changes: broadcast::Sender<ClusterChange>,
    /// Highest revision in the responses to calls.
    pub(crate) floor: RevisionFloor,
    pub(crate) coverage: KnownCoverage,
    pub(crate) log_time: KnownLogTime,
    /// Files that remember the members, as long as their owners keep them.
    pub(crate) files: Mutex<Vec<Weak<MembersFile>>>,
    /// The URLs from the caller. They always stay in the list.
    pub(crate) given: Vec<String>,
    /// Locked while a connection is set up, so that concurrent calls share one.
    connecting: tokio::sync::Mutex<()>,
    options: ConnectOptions,
}

struct EndpointList {
    urls: Vec<String>,
    /// Position in `urls` of the endpoint in use.
    at: usize,
    /// The connection in use. All calls share it, since HTTP/2 interleaves them.
    channel: Option<MemberChannel>,
    /// Number of the connection in use. It grows whenever an endpoint is given up, so that many calls which
    /// saw the same failure move on only once.
    generation: u64,
    /// Time of the latest response over the connection in use, as far as it was noted.
    responded: Option<Instant>,
    /// Time of the latest failure of each endpoint.
    failed: HashMap<String, Instant>,
    /// Time of the latest check which member leads. The first check is part of connecting.
    members_checked: Instant,
    /// Time from which to ask for the members; `None` once the cluster has reported them.
    first_discovery: Option<Instant>,
    hedging: HedgePolicy,
    /// The connection for hedged requests. The first one opens it.
    second: Option<SecondMember>,
    sites: SitePreference,
    binding: ClusterBinding,
    backoff: ConnectBackoff,
    /// Time at which the latest survey began.
    surveyed: Option<Instant>,
    /// Endpoints of other clusters that the log has reported.
    skipped: HashSet<String>,
    /// Lineage of the addresses from an earlier run; empty if it is not known.
    remembered_lineage: String,
    /// Cluster that each endpoint has shown to an operator's calls.
    identities: HashMap<String, binding::ClusterIdentity>,
    /// Addresses that members have named to those calls.
    reported: HashMap<String, operator::ReportedAddress>,
}

impl EndpointList {
    /// Returns the positions of the endpoints in the order in which to try them: from `first` on, but endpoints that
    /// have failed recently come after the others, the latest failure last. Before them come those of other
    /// sites.
    fn order(&self, first: usize) -> Vec<usize> {
        let count = self.urls.len();
        let mut order: Vec<usize> = (0..count).map(|turn| (first + turn) % count).collect();
        let failed = |&at: &usize| {
            let failed = self.failed.get(&self.urls[at]).copied();
            failed.filter(|at| at.elapsed() < AVOIDED)
        };
        order.sort_by_key(|at| (failed(at), self.sites.far.contains(&self.urls[*at])));
        order
    }

    /// Gives up the endpoint in use: the next call uses another one.
    fn move_on(&mut self) {
        self.failed.insert(self.urls[self.at].clone(), Instant::now());
        self.binding.note_failure(Instant::now());
        self.at = self.order(self.at + 1)[0];
        self.drop_connection();
    }

    /// Makes the next call connect again. Running calls keep the old connection.
    fn drop_connection(&mut self) {
        self.generation += 1;
        self.channel = None;
        self.responded = None;
        self.hedging.note_other_member();
    }

    /// Moves to a given endpoint. A firewall may block all discovered addresses, and trying each would outlast a session.
    fn return_to_given(&mut self, given: &[String]) {
        let first_given = self.order(self.at).into_iter().find(|&at| given.contains(&self.urls[at]));
        if let Some(at) = first_given.filter(|&at| at != self.at) {
            self.at = at;
            self.drop_connection();
        }
    }
}

/// Connection in use, which all calls share.
#[derive(Clone)]
pub(crate) struct EndpointConnection {
    pub(crate) channel: MemberChannel,
    /// Number of the connection, with which failures are reported.
    pub(crate) generation: u64,
    /// True for the call that set up the connection.
    pub(crate) is_first_use: bool,
}

impl Endpoints {
    /// Creates the list of the endpoints in `texts`. The endpoint at `first` is used first.
    pub(crate) fn new(texts: Vec<String>, first: usize, options: ConnectOptions) -> Result<Self> {
        if let Some(tls) = &options.tls {
            tls.check().map_err(|error| Error::Invalid { message: error.to_string() })?;
        }
        let urls = options.urls(&texts);
        if urls.is_empty() {
            return Err(Error::Invalid { message: "no endpoints were given".into() });
        }
        // `first` was chosen at random among the texts, but one text may contain a whole list.
        let first = if urls.len() > texts.len() { rand::random_range(0..urls.len()) } else { first };
        for url in &urls {
            options.endpoint(url)?;
        }
        let pinned_lineage = options.lineage.as_deref().map(parse_lineage).transpose()?;

        let given = urls.clone();
        let list = EndpointList {
            at: first % urls.len(),
            urls,
            channel: None,
            generation: 0,
            responded: None,
            failed: HashMap::new(),
            members_checked: Instant::now(),
            first_discovery: Some(Instant::now()),
            hedging: HedgePolicy::new(),
            second: None,
            sites: SitePreference::default(),
            binding: ClusterBinding::new(given.len(), pinned_lineage),
            backoff: ConnectBackoff::default(),
            surveyed: None,
            skipped: HashSet::new(),
            remembered_lineage: String::new(),
            identities: HashMap::new(),
            reported: HashMap::new(),
        };
        let connecting = tokio::sync::Mutex::new(());
        let (left, floor) = (watch::Sender::default(), RevisionFloor::default());
        Ok(Self {
            list: Mutex::new(list),
            silent: SilentMembers::new(),
            left,
            epoch: watch::Sender::default(),
            changes: broadcast::Sender::new(CHANGES_KEPT),
            floor,
            coverage: KnownCoverage::default(),
            log_time: KnownLogTime::default(),
            files: Mutex::default(),
            given,
            connecting,
            options,
        })
    }

    fn is_given(&self, url: &str) -> bool {
        self.given.iter().any(|given| given == url)
    }

    /// Returns the numbers of the client's moves to other clusters.
    pub(crate) fn epoch(&self) -> ClusterEpoch {
        *self.epoch.borrow()
    }

    /// Completes when the client has moved to another cluster than that of this epoch.
    pub(crate) async fn wait_for_move(&self, since: ClusterEpoch) {
        // Cannot fail, because `self` has the sender.
        let _ = self.epoch.subscribe().wait_for(|epoch| *epoch != since).await;
    }

    /// Returns the lineage of the client's cluster; empty if it is not known.
    pub(crate) fn lineage(&self) -> String {
        self.lock().binding.own().map(|own| own.lineage.clone()).unwrap_or_default()
    }

    /// Returns the endpoint in use.
    pub(crate) fn current_url(&self) -> String {
        let list = self.lock();
        list.urls[list.at].clone()
    }

    /// Returns whether it is time to check the members and their leader again. If so, the caller has to check.
    pub(crate) fn is_check_due(&self, interval: Duration) -> bool {
        let mut list = self.lock();
        let is_due = list.members_checked.elapsed() >= interval;
        if is_due {
            list.members_checked = Instant::now();
        }
        is_due
    }

    /// Returns whether it is time to ask for the members, because the cluster has never reported them. If so, the caller
    /// has to ask.
    pub(crate) fn is_first_discovery_due(&self) -> bool {
        let mut list = self.lock();
        let is_due = list.first_discovery.is_some_and(|due| due <= Instant::now());
        if is_due {
            list.first_discovery = Some(Instant::now() + FIRST_DISCOVERY_PAUSE);
        }
        is_due
    }

    /// Returns whether the cluster has reported its members.
    pub(crate) fn has_discovered(&self) -> bool {
        self.lock().first_discovery.is_none()
    }

    /// Adds the URLs that an earlier run has saved, unless the cluster has reported its members since.
    pub(crate) fn add_remembered(&self, urls: &[String], lineage: &str) {
        let acceptable = self.acceptable(urls);
        let mut list = self.lock();
        lineage.clone_into(&mut list.remembered_lineage);
        for url in acceptable {
            if list.first_discovery.is_some() && !list.urls.contains(&url) {
                list.urls.push(url);
            }
        }
    }

    /// Returns the URLs in `texts` that are already known, in the same form as in the list.
    pub(crate) fn known(&self, texts: &[String]) -> Vec<String> {
        let mut urls = self.options.urls(texts);
        let known = self.urls();
        urls.retain(|url| known.contains(url));
        urls
    }

    /// Makes the next call use this endpoint, if it is known. Running calls continue at the old one.
    pub(crate) fn move_to(&self, url: &str) {
        let mut list = self.lock();
        if let Some(at) = list.urls.iter().position(|known| known == url) {
            list.at = at;
            list.drop_connection();
        }
    }

    /// Records that a stream has failed whose endpoint was chosen at this time, unless connecting has recorded that.
    pub(crate) fn note_failure_of_stream(&self, url: &str, chosen: Instant) {
        let is_recorded =
            self.lock().failed.get(url).is_some_and(|failed| *failed >= chosen) && self.current_url() != url;
        if !is_recorded {
            self.note_failure(url);
        }
    }

    /// Records that a connection to an endpoint failed. For some time, other endpoints are preferred.
    pub(crate) fn note_failure(&self, url: &str) {
        let mut list = self.lock();
        if list.urls[list.at] == url {
            list.move_on();
        } else {
            list.failed.insert(url.to_owned(), Instant::now());
            list.binding.note_failure(Instant::now());
        }
    }

    /// Gives up the connection of this generation after a temporary error.
    pub(crate) fn give_up_after(&self, generation: u64, error: &Error) {
        if !error.is_wrong_cluster() {
            return self.give_up(generation);
        }
        // The cluster may only have got its lineage, so the same member is asked for its identity again.
        let mut list = self.lock();
        if list.generation == generation {
            list.drop_connection();
        }
    }

    /// Gives up the connection of this generation: the next call uses another endpoint.
    pub(crate) fn give_up(&self, generation: u64) {
        let mut list = self.lock();
        if list.generation == generation {
            list.move_on();
        }
    }

    /// Gives up the connection of this generation because its member is silent. All calls that wait for that member are
    /// notified.
    pub(crate) fn give_up_silent(&self, generation: u64) {
        self.silent.note_silence();
        self.give_up(generation);
        self.silent.announce(generation);
    }

    /// Records a response over the connection of this generation.
    pub(crate) fn note_response(&self, generation: u64) {
        let mut list = self.lock();
        if list.generation == generation {
            list.responded = Some(Instant::now());
        }
    }

    /// Returns whether there was a response over the connection of this generation a moment ago.
    pub(crate) fn has_just_responded(&self, generation: u64) -> bool {
        let list = self.lock();
        list.generation == generation && list.responded.is_some_and(|at| at.elapsed() < ALIVE)
    }

    /// Adds the URLs that the cluster reports to those from the caller, and keeps the endpoint in use. The caller's
    /// URLs are not replaced, because a member's own URL may not be reachable from here.
    pub(crate) fn add_reported(&self, urls: Vec<String>) {
        let mut valid = self.given.clone();
        for url in self.acceptable(&urls) {
            if !valid.contains(&url) {
                valid.push(url);
            }
        }
        let mut list = self.lock();
        let in_use = list.urls[list.at].clone();
        let position = valid.iter().position(|url| *url == in_use);
        list.urls = valid;
        list.first_discovery = None;
        match position {
            Some(position) => list.at = position,
            None => {
                // The other members no longer report this endpoint, but it works, so it stays.
                list.urls.push(in_use);
                list.at = list.urls.len() - 1;
            }
        }
    }

    /// Returns those of the reported URLs that may be used. If all of the caller's URLs use TLS, others are left out:
    /// passwords and tokens are sent there, too.
    fn acceptable(&self, reported: &[String]) -> Vec<String> {
        let must_be_secure = self.given.iter().all(|url| is_secure(url));
        let mut urls = self.options.urls(reported);
        urls.retain(|url| self.options.endpoint(url).is_ok() && (is_secure(url) || !must_be_secure));
        urls
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        self.lock().urls.clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, EndpointList> {
        // No code panics while holding the lock, so a poisoned lock still protects complete data.
        self.list.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Checks a lineage from the settings, and returns it as members write it.
fn parse_lineage(text: &str) -> Result<String> {
    let lineage = text.trim().to_ascii_lowercase();
    if lineage.len() == 32 && lineage.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(lineage);
    }
    let message = format!(
        "the lineage {text:?} does not have 32 hexadecimal digits; `oarlock status -o json` shows it"
    );
    Err(Error::Invalid { message })
}
