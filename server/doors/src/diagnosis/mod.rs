//! Collects the facts of all members once a second, and turns them into findings: for the `Doctor` service, the console
//! and `/metrics`. Nothing here needs a leader or a majority. The rules are in the crate `oarlock-findings`.
//!
//! | file | holds |
//! | --- | --- |
//! | `own_facts` | this member's facts |
//! | `crashes` | this member's crashes, which it keeps on disk |
//! | `recurring` | outages of other members, and lost leaderships |
//! | `archives` | the latest reports of archivers |
//! | `peers` | the facts of the other members |
//! | `survey` | one round of questions, and the facts from this member's state |
//! | `records` | facts from the records of quotas, transactions, services and shims |
//! | `pools` | shards that no instance can take |
//! | `visibility` | removes the facts that a caller may not see |

mod archives;
mod clients;
mod crashes;
mod own_facts;
mod peers;
mod pools;
mod records;
mod recurring;
mod survey;
mod visibility;

pub use crashes::{CrashHistory, note_graceful_shutdown};

use crate::auth::{AdminAction, Authenticator};
use oarlock_base::config::{Config, MemoryLimit};
use oarlock_base::net::connection_limit::ConnectionLimit;
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_base::tasks::Tasks;
use oarlock_findings::{ArchiveFacts, ClusterFacts, Diagnosis, FindingTimer, RecordFacts};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal};
use oarlock_node::shell::handle::Handle;
use oarlock_node::shell::peer::facts::FactsSource;
use oarlock_node::shell::runtime::MemberRuntime;
use oarlock_types::command::QueryReply;
use oarlock_types::{Caller, Query};
use own_facts::OwnFacts;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use survey::MemberSurvey;
use tokio::time::{Instant, MissedTickBehavior};

/// Interval between two surveys, and between two reads of the records.
const SURVEY_EVERY: Duration = Duration::from_secs(1);
/// Time between two readings of the system's limit on memory.
const MEMORY_LIMIT_EVERY: Duration = Duration::from_secs(5);
/// Time after its end for which a survey answers all callers.
const SHARED_FOR: Duration = Duration::from_millis(250);
/// Longest pause after a read of many records.
const RECORDS_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Source of the findings about the cluster, as this member sees it.
pub struct ClusterDoctor {
    handle: Handle,
    authenticator: Arc<Authenticator>,
    own: Arc<OwnFacts>,
    /// Locked during a survey.
    survey: tokio::sync::Mutex<MemberSurvey>,
    /// With the last time at which they were current.
    records: Mutex<(RecordFacts, Instant)>,
    latest: Mutex<LatestSurvey>,
    started: Instant,
}

#[derive(Default)]
struct LatestSurvey {
    facts: ClusterFacts,
    timer: FindingTimer,
    /// `None` before the first survey.
    ended: Option<Instant>,
}

impl ClusterDoctor {
    /// Begins to watch the cluster, and to report this member's facts to the others.
    pub fn start(
        node: &MemberRuntime,
        authenticator: Arc<Authenticator>,
        config: &Config,
        shutdown: ConnectionShutdown,
        crashes: CrashHistory,
    ) -> Arc<Self> {
        let own = Arc::new(OwnFacts::new(node, config, shutdown, crashes));
        let source: Arc<dyn FactsSource> = own.clone();
        node.transport().serve_facts(Arc::downgrade(&source));
        let doctor = Arc::new(Self {
            handle: node.handle().clone(),
            authenticator,
            survey: MemberSurvey::new(node, own.clone()).into(),
            own,
            records: Mutex::new((records::unread("They were not read yet.".to_owned()), Instant::now())),
            latest: Mutex::default(),
            started: Instant::now(),
        });
        node.tasks().spawn(doctor.clone().read_records_regularly());
        node.tasks().spawn(doctor.clone().survey_regularly());
        node.tasks()
            .spawn(doctor.clone().watch_memory_limit(config.memory_limit.clone(), node.tasks().clone()));
        doctor
    }

    /// Sets the limit on the connections of clients.
    pub fn count_connections(&self, limit: Arc<ConnectionLimit>) {
        self.own.count_connections(limit);
    }

    /// Stores the report of an archiver.
    pub fn note_archive(&self, report: ArchiveFacts) {
        self.own.archives.replace(report);
    }

    /// Asks all members, and returns what the caller may see of the result. Takes less than a second.
    ///
    /// # Errors
    /// The caller lacks the role `operator` in this member's state, or the member is busy or stopping.
    pub async fn diagnose(&self, caller: &Caller) -> Result<Diagnosis, Refusal> {
        self.authenticator.permits(caller, AdminAction::Diagnose).await?;
        self.refresh().await;
        let mut facts = lock(&self.latest).facts.clone();
        visibility::restrict(&self.handle, caller, &mut facts.records).await?;
        Ok(lock(&self.latest).timer.diagnose(facts, millis(self.started.elapsed())))
    }

    /// Returns the result of the last survey, whoever may see it; `None` before the first one.
    pub(crate) fn latest_diagnosis(&self) -> Option<Diagnosis> {
        let latest = lock(&self.latest);
        latest.ended.map(|_| latest.timer.diagnose(latest.facts.clone(), millis(self.started.elapsed())))
    }

    /// Id of this member's cluster.
    pub(crate) fn cluster_id(&self) -> u64 {
        self.handle.local_member().cluster_id
    }

    /// Makes a survey, unless one has just ended.
    async fn refresh(&self) {
        let mut survey = self.survey.lock().await;
        if lock(&self.latest).ended.is_some_and(|ended| ended.elapsed() < SHARED_FOR) {
            return;
        }
        let begun_ms = millis(self.started.elapsed());
        let facts = survey.run().await;
        let (records, current_at) = lock(&self.records).clone();
        let records = RecordFacts { age_ms: millis(current_at.elapsed()), ..records };
        let facts = ClusterFacts { records, ..facts };
        let mut latest = lock(&self.latest);
        latest.timer.observe(&facts, begun_ms);
        (latest.facts, latest.ended) = (facts, Some(Instant::now()));
    }

    async fn survey_regularly(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(SURVEY_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.own.sample();
            self.refresh().await;
        }
    }

    /// Notices that a container or service was resized. The kernel may take milliseconds to produce the files.
    async fn watch_memory_limit(self: Arc<Self>, limit: MemoryLimit, tasks: Tasks) {
        loop {
            tokio::time::sleep(MEMORY_LIMIT_EVERY).await;
            let limit = limit.clone();
            let changed_bytes = tasks.blocking(move || limit.changed_bytes()).await;
            *lock(&self.own.changed_memory_limit_bytes) = changed_bytes;
        }
    }

    /// Reads the records whenever the state has changed. Many records cause longer pauses instead of more load.
    async fn read_records_regularly(self: Arc<Self>) {
        let mut read_at = None;
        loop {
            let begun = Instant::now();
            // The revision is always current, but misses changes of quotas.
            let version = Some((self.handle.revision_now(), self.handle.status_now().applied));
            let mut pause = SURVEY_EVERY;
            if read_at != version {
                let result = records::read(&self.handle).await;
                read_at = version.filter(|_| result.is_ok());
                let failed =
                    |refusal| (records::unread(format!("They cannot be read: {refusal}.")), SURVEY_EVERY);
                let (facts, cost) = result.unwrap_or_else(failed);
                lock(&self.records).0 = facts;
                pause = cost;
            }
            lock(&self.records).1 = begun;
            tokio::time::sleep(pause.clamp(SURVEY_EVERY, RECORDS_PAUSE_MAX)).await;
        }
    }
}

/// Reads this member's own state, without a check of permissions.
async fn read_state(handle: &Handle, query: Query) -> Result<QueryReply, Refusal> {
    let read = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
    match handle.call_as(&Caller::Server, read).await? {
        MemberReply::Answer { answer, .. } => Ok(answer),
        _ => unreachable!("the reply to a read is an answer"),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds facts")
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
