//! The monitor's worker in the agent: measures, evaluates the rules, and publishes the summary while it is elected.

use super::databases::MarkedDatabases;
use super::notify::ProposalNotifier;
use super::prometheus::PrometheusClient;
use super::readiness::{self, MonitorReadiness};
use super::rule::{MonitorRule, RuleMeasure, RuleMeasurement};
use super::sources::{self, SiteInstances};
use super::{SOURCE_TIMEOUT, in_time};
use crate::commands::agent_file::{Config, MonitorSection};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::text;
use axum::routing::get;
use axum::{Json, Router};
use futures::future::join_all;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::recipes::singleton::{Running, Singleton, Standing, Term};
use oarlock_client::{Client, Error};
use oarlock_proto::records::monitor::{MonitorSummary, MonitoredService, SUMMARIES_PREFIX};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Largest number of services in a summary. The healthiest ones are left out.
const SERVICES_MAX: usize = 100;
/// Shortest interval between two summaries. Each one is a write.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The newest summary; `None` before the first one.
type LatestSummary = watch::Receiver<Option<MonitorSummary>>;

/// A worker that is ready to start.
pub struct MonitorWorker {
    client: Client,
    site: String,
    /// Host and process of this agent.
    name: String,
    every: Duration,
    session_timeout: Duration,
    instances: SiteInstances,
    databases: MarkedDatabases,
    prometheus: Option<PrometheusClient>,
    rules: Vec<MonitorRule>,
    notify: Vec<String>,
    readiness: MonitorReadiness,
    /// The sites in the settings were compared with those of the cluster.
    has_checked_sites: bool,
    /// Time since which the members have answered without a leader.
    leaderless_since: Option<Instant>,
}

/// The worker of a running agent.
pub struct RunningMonitor {
    latest: LatestSummary,
    publisher: Arc<Running>,
    measuring: JoinSet<()>,
}

impl MonitorWorker {
    /// Prepares the worker, if the file has a `[monitor]`. Connects to nothing yet.
    pub fn of(client: &Client, config: &Config) -> Result<Option<Self>, CommandError> {
        let Some(monitor) = &config.monitor else { return Ok(None) };
        let wrong = |why: String| CommandError::Usage(format!("[monitor]: {why}"));
        check_word("site", &monitor.site).map_err(wrong)?;
        if monitor.every < INTERVAL_MIN {
            return Err(wrong(format!("every must be at least {INTERVAL_MIN:?}")));
        }
        let zones = if monitor.zones.is_empty() { vec![monitor.site.clone()] } else { monitor.zones.clone() };
        let mut services = BTreeSet::from_iter(monitor.services.iter().cloned());
        if !services.is_empty() {
            services.extend(monitor.rule.iter().filter_map(|rule| rule.usable.clone()));
        }
        let mut worker = Self {
            client: client.clone(),
            site: monitor.site.clone(),
            name: format!("{} pid {}", text::host_name(), std::process::id()),
            every: monitor.every,
            session_timeout: config.session_timeout,
            instances: SiteInstances { zones, services },
            databases: MarkedDatabases::of(&config.resource)?,
            prometheus: PrometheusClient::of(monitor).map_err(wrong)?,
            rules: Vec::new(),
            notify: monitor.notify.clone(),
            readiness: MonitorReadiness::of(monitor),
            has_checked_sites: false,
            leaderless_since: None,
        };
        worker.add_rules(monitor).map_err(wrong)?;
        Ok(Some(worker))
    }

    fn add_rules(&mut self, monitor: &MonitorSection) -> Result<(), String> {
        let mut names = BTreeSet::new();
        for of in &monitor.rule {
            check_word("the name of a rule", &of.name)?;
            let wrong = |why: String| format!("rule {}: {why}", of.name);
            if !names.insert(&of.name) {
                return Err(wrong("it is there twice".into()));
            }
            let rule = MonitorRule::of(of).map_err(wrong)?;
            match &rule.measure {
                RuleMeasure::DatabaseLag(name) if !self.databases.contains(name) => {
                    return Err(wrong(format!("no [[resource]] is a database with the name {name:?}")));
                }
                RuleMeasure::Query(_) if self.prometheus.is_none() => {
                    return Err(wrong("a query needs prometheus = \"URL\" in [monitor]".into()));
                }
                _ => self.rules.push(rule),
            }
        }
        Ok(())
    }

    /// Prints warnings about the settings, for `agent --dry-run`. Fails if nobody could be paged.
    pub async fn dry_run(&self) -> Result<(), CommandError> {
        readiness::warn(&self.readiness.rule_warnings);
        match in_time(self.client.with_deadline(SOURCE_TIMEOUT).site_status()).await {
            Ok(status) => readiness::warn(self.readiness.site_warnings(&status)),
            Err(why) => readiness::warn([format!("the names of sites were not checked: {why}")]),
        }
        match &self.readiness.notify_problem {
            Some(problem) => Err(CommandError::Usage(format!("[monitor]: {problem}"))),
            None => Ok(()),
        }
    }

    /// Starts to measure, and becomes a candidate for publishing, even if the cluster is out of reach.
    pub fn start(self, is_json: bool) -> RunningMonitor {
        readiness::warn(self.readiness.rule_warnings.iter().chain(&self.readiness.notify_problem));
        let (summaries, latest) = watch::channel(None);
        let (key, published) = (format!("{SUMMARIES_PREFIX}{}", self.site), latest.clone());
        let election = Singleton::new(&self.client, key.clone()).value(self.name.clone());
        let election = election.timeout(self.session_timeout).grace(Duration::ZERO);
        let publisher = Arc::new(election.start(move |term| publish(term, key.clone(), published.clone())));
        let mut measuring = JoinSet::new();
        measuring.spawn(self.run(summaries, publisher.clone(), is_json));
        RunningMonitor { latest, publisher, measuring }
    }

    async fn run(
        mut self,
        summaries: watch::Sender<Option<MonitorSummary>>,
        publisher: Arc<Running>,
        is_json: bool,
    ) {
        let mut notifier = ProposalNotifier::new(std::mem::take(&mut self.notify), is_json);
        let mut ticks = tokio::time::interval(self.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reported = Standing::Standby;
        loop {
            ticks.tick().await;
            let summary = self.summarize().await;
            let standing = publisher.standing();
            // Without a leader, the elected agent may be dead and cannot be replaced. Two messages are better than none.
            notifier.update(&summary, standing != Standing::Standby || !summary.has_leader);
            if standing != reported {
                report_standing(&self.site, &standing, is_json);
                reported = standing;
            }
            summaries.send_replace(Some(summary));
        }
    }

    async fn summarize(&mut self) -> MonitorSummary {
        // `site_status` waits for silent members for half of its deadline, so it ends before our timeout.
        let impatient = self.client.with_deadline(SOURCE_TIMEOUT);
        let (status, services, databases, answers) = tokio::join!(
            in_time(impatient.site_status()),
            in_time(self.instances.read(&self.client)),
            self.databases.read(),
            join_all(self.rules.iter().map(|rule| self.query(rule))),
        );
        if let Ok(status) = &status
            && !std::mem::replace(&mut self.has_checked_sites, true)
        {
            readiness::warn(self.readiness.site_warnings(status));
        }
        let status = status.map_err(|why| format!("cannot read the status of the sites: {why}"));
        let services = services.map_err(|why| format!("cannot read the registry: {why}"));
        let mut summary = MonitorSummary {
            site: self.site.clone(),
            worker: self.name.clone(),
            unix_ms: now_ms(),
            every_ms: u64::try_from(self.every.as_millis()).unwrap_or(u64::MAX),
            has_leader: status.as_ref().is_ok_and(sources::has_leader),
            sites: status.as_ref().map(sources::sites_in).unwrap_or_default(),
            errors: status.err().into_iter().chain(services.as_ref().err().cloned()).collect(),
            databases,
            ..MonitorSummary::default()
        };
        let leaderless = self.note_leader(&summary);
        for (rule, answer) in self.rules.iter_mut().zip(answers) {
            let measured = answer.or_else(|| partial_lag(rule, &summary)).unwrap_or_else(|| {
                look_up(&rule.measure, &summary, services.as_deref().ok(), leaderless).into()
            });
            let (reading, proposal) = rule.evaluate(&measured, Instant::now(), summary.unix_ms);
            summary.rules.push(reading);
            summary.proposals.extend(proposal);
        }
        summary.services = services.unwrap_or_default();
        summary.services_left_out = summary.services.len().saturating_sub(SERVICES_MAX);
        summary.services.truncate(SERVICES_MAX);
        summary
    }

    /// Returns for how long the members have had no leader, as far as this agent has seen.
    fn note_leader(&mut self, summary: &MonitorSummary) -> Option<Duration> {
        if summary.has_leader {
            self.leaderless_since = None;
        } else if !summary.sites.is_empty() {
            self.leaderless_since.get_or_insert_with(Instant::now);
        }
        self.leaderless_since.map(|since| since.elapsed())
    }

    /// Asks Prometheus, if the rule has a query.
    async fn query(&self, rule: &MonitorRule) -> Option<RuleMeasurement> {
        let RuleMeasure::Query(query) = &rule.measure else { return None };
        let result = in_time(self.prometheus.as_ref()?.query(query)).await;
        Some(result.map_or_else(RuleMeasurement::Unknown, |result| rule.worst_of(result)))
    }
}

impl RunningMonitor {
    /// Returns the route `GET /v1/monitor`, which answers with this agent's newest summary, also without a cluster.
    pub fn routes(&self) -> Router {
        let latest = self.latest.clone();
        let newest = move || {
            let mut latest = latest.clone();
            async move { Json(latest.wait_for(Option::is_some).await.ok().and_then(|summary| summary.clone())) }
        };
        Router::new().route("/v1/monitor", get(newest))
    }

    /// Stops measuring, and resigns, so that another agent takes over at once.
    pub async fn stop(mut self) {
        self.measuring.shutdown().await;
        if let Some(publisher) = Arc::into_inner(self.publisher) {
            // Without a leader nobody can resign. The session ends by itself.
            let _ = tokio::time::timeout(SOURCE_TIMEOUT, publisher.stop()).await;
        }
    }
}

/// Writes each new summary, under the session of the term.
async fn publish(term: Term, key: String, mut latest: LatestSummary) -> Result<(), Error> {
    loop {
        let value = latest.borrow_and_update().as_ref().map(|summary| json!(summary).to_string());
        if let Some(value) = value {
            let session = term.session();
            match session.client().put(key.clone(), value).owner(session).guard(term.guard()).await {
                // The next summary replaces one that was not written.
                Ok(_) | Err(Error::NotProposed { .. } | Error::Unknown { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if latest.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Returns the lag that a rule measures, if only some hosts of its database have answered.
fn partial_lag(rule: &MonitorRule, summary: &MonitorSummary) -> Option<RuleMeasurement> {
    let RuleMeasure::DatabaseLag(name) = &rule.measure else { return None };
    let database = summary.databases.iter().find(|database| database.name == *name)?;
    Some(rule.measurement(Some(database.lag_seconds?), Some(database.error.clone()?)))
}

/// Returns the value of a measure that is part of every summary. `services` is `None` if the registry was not read.
fn look_up(
    measure: &RuleMeasure,
    summary: &MonitorSummary,
    services: Option<&[MonitoredService]>,
    leaderless: Option<Duration>,
) -> Result<f64, String> {
    match measure {
        RuleMeasure::Usable { service, expected } => {
            let found =
                services.ok_or("the registry cannot be read")?.iter().find(|one| one.name == *service);
            Ok(found.map_or(0.0, |found| found.healthy_share(*expected)))
        }
        RuleMeasure::DatabaseLag(name) => {
            let found = summary.databases.iter().find(|one| one.name == *name).ok_or("it is not known")?;
            found.lag_seconds.ok_or_else(|| found.error.clone().unwrap_or_default())
        }
        RuleMeasure::SiteLag(_) if summary.sites.is_empty() => Err("no member answers".into()),
        RuleMeasure::SiteLag(name) => {
            let found = summary.sites.iter().find(|one| one.name == *name);
            let found = found.ok_or("the cluster has no members at such a site")?;
            // Members that have started without a leader know no lag. It is at least the time without one.
            let least = leaderless.map(|time| time.as_secs_f64());
            Ok(found.lag_seconds.or(least).ok_or("the members do not know it")?)
        }
        RuleMeasure::Query(_) => Err("no Prometheus is known".into()),
    }
}

fn report_standing(site: &str, standing: &Standing, is_json: bool) {
    let (state, cause) = match standing {
        Standing::Leading { .. } => ("publishing", None),
        Standing::Standby | Standing::Done => ("standby", None),
        Standing::Pausing { why } => ("pausing", Some(why)),
    };
    if is_json {
        output::print_json(&json!({ "monitor": site, "state": state, "cause": cause }));
    } else {
        say!(
            "the monitor of site {site} is {state}{}",
            cause.map(|why| format!(": {why}")).unwrap_or_default()
        );
    }
}

/// Rejects a name that would not fit into a key or a line.
fn check_word(what: &str, word: &str) -> Result<(), String> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return Ok(());
    }
    Err(format!("{what} is {word:?}; it may have letters, digits, - _ and ."))
}
