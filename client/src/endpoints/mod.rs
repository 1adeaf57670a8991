//! Endpoints of a cluster, and the connection to the one in use.
//!
//! All calls use one endpoint until it fails. Then the next call takes another one, and for some time avoids those that
//! have failed recently. [`connect`] opens connections, [`silence`] detects members that do not respond,
//! [`slow`] leaves those that respond later than others, and [`own_site`] prefers those of the client's site.

mod connect;
mod own_site;
mod silence;
mod slow;

pub(crate) use connect::{ConnectOptions, MESSAGE_BYTES_MAX};
pub(crate) use slow::{MemberInUse, SecondMember};

use crate::error::{Error, Result};
use crate::hedging::{RevisionFloor, policy::HedgePolicy};
use crate::members_file::MembersFile;
use crate::repeated_write::KnownLogTime;
use crate::site::KnownCoverage;
use connect::is_secure;
use futures::future::BoxFuture;
use own_site::SitePreference;
use silence::SilentMembers;
use slow::LeftMembers;
use std::collections::HashMap;
use std::sync::{Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::transport::Channel;

/// Time for which an endpoint is avoided after a failure.
const AVOIDED: Duration = Duration::from_secs(60);
/// Pause between attempts to learn the members for the first time.
const FIRST_DISCOVERY_PAUSE: Duration = Duration::from_secs(2);
/// Time after a response during which a member counts as alive.
const ALIVE: Duration = Duration::from_secs(1);

/// The known endpoints, and the connection in use.
pub(crate) struct Endpoints {
    list: Mutex<EndpointList>,
    pub(crate) silent: SilentMembers,
    left: watch::Sender<LeftMembers>,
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
    channel: Option<Channel>,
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
        self.generation += 1;
        self.at = self.order(self.at + 1)[0];
        self.channel = None;
        self.responded = None;
        self.hedging.note_other_member();
    }
}

/// Connection in use, which all calls share.
#[derive(Clone)]
pub(crate) struct EndpointConnection {
    pub(crate) channel: Channel,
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
        };
        let connecting = tokio::sync::Mutex::new(());
        let (left, floor) = (watch::Sender::default(), RevisionFloor::default());
        Ok(Self {
            list: Mutex::new(list),
            silent: SilentMembers::new(),
            left,
            floor,
            coverage: KnownCoverage::default(),
            log_time: KnownLogTime::default(),
            files: Mutex::default(),
            given,
            connecting,
            options,
        })
    }

    /// Returns the time limit for connecting to one endpoint. If there is only one, it gets all the time that is left.
    pub(crate) fn connect_timeout(&self, time_left: Duration) -> Duration {
        let longest = time_left.min(self.options.timeout);
        if self.lock().urls.len() > 1 { longest.min(self.silent.limit(time_left)) } else { longest }
    }

    /// Returns the connection in use, or opens a new one within `timeout`. An error means that nothing was sent.
    pub(crate) async fn connection(&self, timeout: Duration) -> Result<EndpointConnection> {
        match self.current_connection() {
            Some(connection) => Ok(connection),
            None => self.boxed_connect(timeout).await,
        }
    }

    /// Returns a boxed future for the reason that the module `rpc` explains, and because hardly any call needs it.
    fn boxed_connect(&self, timeout: Duration) -> BoxFuture<'_, Result<EndpointConnection>> {
        Box::pin(self.connect(timeout))
    }

    async fn connect(&self, timeout: Duration) -> Result<EndpointConnection> {
        let _one_at_a_time = self.connecting.lock().await;
        if let Some(connection) = self.current_connection() {
            return Ok(connection);
        }
        let (url, generation) = {
            let list = self.lock();
            (list.urls[list.at].clone(), list.generation)
        };
        let begun = Instant::now();
        match self.options.connect(&url, timeout).await {
            Ok(channel) => {
                let mut list = self.lock();
                if list.generation == generation {
                    list.channel = Some(channel.clone());
                }
                Ok(EndpointConnection { channel, generation, is_first_use: true })
            }
            Err(error) => {
                if begun.elapsed() >= timeout {
                    self.silent.note_silence();
                }
                self.give_up(generation);
                Err(error)
            }
        }
    }

    fn current_connection(&self) -> Option<EndpointConnection> {
        let list = self.lock();
        let channel = list.channel.clone()?;
        Some(EndpointConnection { channel, generation: list.generation, is_first_use: false })
    }

    /// Opens a separate connection to an endpoint, for one stream.
    pub(crate) async fn connect_stream(&self, url: &str) -> Result<Channel> {
        self.options.connect(url, self.options.timeout).await
    }

    /// Returns the best endpoint for a separate connection.
    pub(crate) fn url_for_stream(&self) -> String {
        let list = self.lock();
        list.urls[list.order(list.at)[0]].clone()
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
    pub(crate) fn add_remembered(&self, urls: &[String]) {
        let acceptable = self.acceptable(urls);
        let mut list = self.lock();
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
            list.generation += 1;
            (list.at, list.channel, list.responded) = (at, None, None);
            list.hedging.note_other_member();
        }
    }

    /// Records that a separate connection to an endpoint failed. For some time, other endpoints are preferred.
    pub(crate) fn note_failure(&self, url: &str) {
        let mut list = self.lock();
        if list.urls[list.at] == url {
            list.move_on();
        } else {
            list.failed.insert(url.to_owned(), Instant::now());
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
    pub(crate) fn acceptable(&self, reported: &[String]) -> Vec<String> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_tls::Tls;

    const OPTIONS: ConnectOptions = ConnectOptions { timeout: Duration::from_secs(1), from: None, tls: None };

    #[test]
    fn an_invalid_url_is_named_in_the_error() {
        let error = Endpoints::new(vec!["ftp://x".into()], 0, OPTIONS).err();
        assert!(matches!(error, Some(Error::Invalid { message }) if message.contains("ftp://x")));
    }

    #[test]
    fn calls_that_saw_the_same_failure_move_on_once() {
        let urls = ["a:1", "b:1", "c:1"].map(String::from).to_vec();
        let endpoints = Endpoints::new(urls, 0, OPTIONS).expect("valid");
        endpoints.give_up(0);
        endpoints.give_up(0);
        assert_eq!(endpoints.lock().at, 1);
    }

    #[test]
    fn endpoints_that_failed_lately_are_avoided() {
        let urls = ["http://a:1", "http://b:1", "http://c:1"].map(String::from).to_vec();
        let endpoints = Endpoints::new(urls, 0, OPTIONS).expect("valid");
        endpoints.note_failure("http://b:1");
        assert_eq!(endpoints.url_for_stream(), "http://a:1");
        endpoints.give_up_silent(0);
        assert_eq!(endpoints.url_for_stream(), "http://c:1", "b failed");
        endpoints.note_failure("http://c:1");
        assert_eq!(endpoints.url_for_stream(), "http://b:1", "it failed first");
        endpoints.give_up(2);
        assert_eq!(endpoints.url_for_stream(), "http://a:1");
    }

    #[test]
    fn the_endpoint_in_use_stays_when_others_are_reported() {
        let urls = ["a:1", "b:1"].map(String::from).to_vec();
        let endpoints = Endpoints::new(urls, 1, OPTIONS).expect("valid");
        endpoints.add_reported(["c:1", "b:1", "d:1"].map(String::from).to_vec());
        assert_eq!(endpoints.lock().at, 1);
        assert_eq!(endpoints.urls(), ["http://a:1", "http://b:1", "http://c:1", "http://d:1"]);
    }

    #[test]
    fn a_text_may_contain_a_list_and_each_endpoint_is_listed_once() {
        for words in [
            vec!["a:1, b:1"],
            vec!["http://a:1/,,b:1,a:1\r\n"],
            vec!["a:1 b:1", " "],
            vec!["a:1", "http://b:1"],
        ] {
            let words = words.into_iter().map(String::from).collect();
            assert_eq!(
                Endpoints::new(words, 0, OPTIONS).expect("valid").urls(),
                ["http://a:1", "http://b:1"]
            );
        }
        assert!(matches!(Endpoints::new(vec![" ,".into()], 0, OPTIONS).err(), Some(Error::Invalid { .. })));
    }

    #[test]
    fn reported_urls_without_tls_are_ignored_if_all_others_use_it() {
        let tls = ConnectOptions { tls: Some(Tls::new().without_verification()), ..OPTIONS };
        let known = |options: &ConnectOptions, given: &str| {
            let endpoints = Endpoints::new(vec![given.into()], 0, options.clone()).expect("valid");
            endpoints.add_reported(["http://b:1", "https://c:1"].map(String::from).to_vec());
            endpoints.urls()
        };
        assert_eq!(known(&tls, "a:1"), ["https://a:1", "https://c:1"]);
        assert_eq!(known(&OPTIONS, "https://a:1"), ["https://a:1", "https://c:1"]);
        assert_eq!(known(&OPTIONS, "a:1"), ["http://a:1", "http://b:1", "https://c:1"]);
        let missing = ConnectOptions { tls: Some(Tls::new().authorities("/no/such.crt")), ..OPTIONS };
        let error = Endpoints::new(vec!["a:1".into()], 0, missing).err();
        assert!(matches!(error, Some(Error::Invalid { message }) if message.contains("/no/such.crt")));
    }
}
