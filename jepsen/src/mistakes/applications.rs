//! Applications that nobody restarts or protects: one for each client library, with discovery and with endpoints that
//! slips may turn into other clusters. They write, lock, watch and cache through all steps.

use super::clients::{ContenderHold, KeySet, SESSION_TIMEOUT, judge_holds};
use super::driver::DriverProcess;
use super::machines::STAGING;
use super::script::StepKind;
use super::sequence::{MistakeSequence, retry};
use super::violation::{SequenceViolation, StatedLimit, StepResult, ViolationKind};
use oarlock_client::prefix;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Prefix of the applications' keys.
const PREFIX: &str = "/applications/";
const PACE: Duration = Duration::from_millis(500);
/// Number of checks during one hold of the lock.
const CHECKS_PER_HOLD: usize = 3;

/// Observations of the applications since they were last judged.
#[derive(Default)]
struct ApplicationRecord {
    /// Acknowledged keys, by the application's name.
    written: Vec<(String, String)>,
    holds: Vec<ContenderHold>,
    /// Watches that have repeated a revision, or gone back.
    disorders: Vec<String>,
}

#[derive(Clone)]
struct Application {
    name: String,
    driver: Arc<DriverProcess>,
    record: Arc<Mutex<ApplicationRecord>>,
}

/// The running applications. Dropping this value ends them.
#[derive(Default)]
pub(super) struct Applications {
    /// Each application, with the number of its changes of clusters that were judged.
    running: Vec<(Application, usize)>,
    tasks: JoinSet<()>,
    record: Arc<Mutex<ApplicationRecord>>,
    /// The given endpoints.
    endpoints: Vec<String>,
    /// True if the true cluster may have had no leader since the applications were last judged.
    had_outage: bool,
    /// True if the operator has recovered the cluster since then.
    had_recovery: bool,
    /// True if a slip was open since then.
    had_slip: bool,
}

fn lock(record: &Mutex<ApplicationRecord>) -> MutexGuard<'_, ApplicationRecord> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Application {
    async fn write(&self) -> Result<String, String> {
        let key = format!("{PREFIX}{}/{:016x}", self.name, rand::random::<u64>());
        self.driver.call("put", json!({ "key": key, "value": "" })).await?;
        lock(&self.record).written.push((self.name.clone(), key.clone()));
        Ok(key)
    }

    async fn keep_writing(self) {
        loop {
            // Calls may fail during a step. The oracle demands progress after it.
            let _ = self.write().await;
            sleep(2 * PACE).await;
        }
    }

    async fn keep_locking(self) {
        loop {
            let request = json!({ "name": "/application-job", "as": "job", "unchecked": true });
            if let Ok(grant) = self.driver.call("lock", request).await {
                self.hold(grant["token"].as_u64().expect("a grant has a token")).await;
                let _ = self.driver.call("release", json!({ "hold": "job" })).await;
            }
            sleep(PACE).await;
        }
    }

    /// Records only times at which the library certainly held the lock: after the grant, and before a successful check.
    async fn hold(&self, token: u64) {
        let from = Instant::now();
        let mut until = None;
        for _ in 0..CHECKS_PER_HOLD {
            let asked = Instant::now();
            if self.driver.call("check", json!({ "hold": "job" })).await.is_err() {
                break;
            }
            until = Some(asked);
            sleep(PACE).await;
        }
        lock(&self.record).holds.extend(until.map(|until| ContenderHold { token, from, until, origin: 0 }));
    }

    /// Watches the keys, and begins again whenever the watch ends.
    async fn keep_watching(self) {
        for number in 0.. {
            let stream = format!("watch-{number}");
            if let Ok(written) = self.driver.call("put", json!({ "key": "/watch-start", "value": "" })).await
            {
                let mut last = written["revision"].as_u64().expect("a write has a revision");
                let _ =
                    self.driver.call("watch", json!({ "prefix": PREFIX, "after": last, "as": stream })).await;
                while let Ok(events) = self.driver.call("next", json!({ "stream": stream })).await {
                    let revision = events["revision"].as_u64().expect("events have a revision");
                    if revision <= last {
                        lock(&self.record)
                            .disorders
                            .push(format!("{}: {revision} came after {last}", self.name));
                    }
                    last = revision;
                }
            }
            sleep(PACE).await;
        }
    }

    async fn cached_keys(&self) -> Result<KeySet, String> {
        let view = self.driver.call("read", json!({ "view": "cache" })).await?;
        let records = view["records"].as_array().into_iter().flatten();
        Ok(records.filter_map(|record| record[0].as_str().map(str::to_owned)).collect())
    }
}

impl MistakeSequence {
    /// Notes what the step that begins may do to the applications.
    pub(super) fn expose_applications(&mut self, kind: StepKind) {
        use StepKind::*;
        let has_spare_voter = 2 * self.model.healthy_voters().len() > self.model.voters().len() + 2;
        let interrupts = matches!(kind, Restart | Move | Upgrade | Repair) && !has_spare_voter;
        let applications = &mut self.applications;
        applications.had_outage |=
            !self.model.has_majority() || interrupts || matches!(kind, RestartAll | ForceInOutage);
        applications.had_recovery |= kind.is_recovery();
        applications.had_slip |= self.before.slip.is_some() || self.model.slip.is_some();
    }

    /// Judges the applications after a step, and starts them anew if the operator would have to.
    pub(super) async fn check_applications(&mut self) -> StepResult {
        if self.drivers.is_empty() || !self.model.has_majority() {
            return Ok(());
        }
        let voters = self.machines.endpoints(&self.model.healthy_voters());
        let is_reachable = voters.iter().any(|voter| self.applications.endpoints.contains(voter));
        let stays = is_reachable && self.judge_applications().await;

        // The rehearsal's address is listed by mistake, as long as most endpoints are right.
        let mut servers = self.model.intact();
        if self.model.slip_kind() == Some(StepKind::Rehearse)
            && servers.len() > 1
            && self.machines.has_recovery_flags
        {
            servers.insert(0, STAGING.start);
        }
        let rehearsal = &self.machines.endpoints(&[STAGING.start])[0];
        if !stays || servers.contains(&STAGING.start) != self.applications.endpoints.contains(rehearsal) {
            self.start_applications(&servers).await?;
        }
        Ok(())
    }

    async fn start_applications(&mut self, servers: &[usize]) -> StepResult {
        self.applications.tasks.shutdown().await;
        self.applications =
            Applications { endpoints: self.machines.endpoints(servers), ..Applications::default() };
        let mut settings = self.machines.driver_login();
        settings["endpoints"] = json!(self.applications.endpoints);
        settings["session_timeout"] = json!(SESSION_TIMEOUT.as_secs());
        settings["timeout"] = json!(3);
        settings["discover"] = Value::Bool(true);

        for program in &self.drivers {
            let driver = Arc::new(DriverProcess::spawn(program, self.machines.open_log(&program.name)?)?);
            driver
                .call("connect", settings.clone())
                .await
                .map_err(|why| ViolationKind::TestBroken.because(why))?;
            self.insist(async || driver.call("cache", json!({ "prefix": PREFIX, "as": "cache" })).await)
                .await?;

            let application =
                Application { name: program.name.clone(), driver, record: self.applications.record.clone() };
            self.applications.tasks.spawn(application.clone().keep_writing());
            self.applications.tasks.spawn(application.clone().keep_locking());
            self.applications.tasks.spawn(application.clone().keep_watching());
            self.applications.running.push((application, 0));
        }
        Ok(())
    }

    /// Reports what the applications have done wrong. Returns whether all of them work with the true cluster.
    async fn judge_applications(&mut self) -> bool {
        let Applications { had_outage, had_recovery, had_slip, .. } = self.applications;
        let mut violations = Vec::new();
        for position in 0..self.applications.running.len() {
            let (application, judged) = self.applications.running[position].clone();
            let has_moved = || application.driver.changes() > judged;
            // During an outage, another cluster at a given endpoint looks like a recovery. The event is all that is promised.
            let is_excused = || has_moved() && had_slip && had_outage;
            let is_current =
                async || if is_excused() { Ok(()) } else { self.check_application(&application).await };
            let outcome = retry(3 * self.timeout, is_current).await;
            if is_excused() {
                self.count_limit(StatedLimit::FollowedDuringOutage);
                return false;
            }

            let name = &application.name;
            violations.extend(
                outcome.err().map(|why| ViolationKind::ClientAstray.because(format!("{name}: {why}"))),
            );
            if has_moved() != had_recovery {
                let what = if had_recovery { "announces no recovery" } else { "has left a working cluster" };
                violations.push(ViolationKind::ClientEventWrong.because(format!("{name} {what}")));
            }
            self.applications.running[position].1 = application.driver.changes();
        }

        violations.extend(self.judge_application_record().await);
        self.applications.had_outage = false;
        self.applications.had_recovery = false;
        self.applications.had_slip = false;
        let is_sound = violations.is_empty();
        violations.into_iter().for_each(|violation| self.report(violation));
        is_sound
    }

    /// Checks that an application writes to the true cluster, and that its cache has no other keys than that.
    async fn check_application(&self, application: &Application) -> Result<(), String> {
        let key = application.write().await?;
        let before = self.application_keys().await?;
        if !before.contains(&key) {
            return Err(format!("the cluster lacks its write {key}"));
        }

        sleep(PACE / 5).await;
        let cached = application.cached_keys().await?;
        let after = self.application_keys().await?;
        match before.difference(&cached).chain(cached.difference(&after)).next() {
            Some(key) => Err(format!("its cache differs from the cluster in {key}")),
            None => Ok(()),
        }
    }

    async fn judge_application_record(&self) -> Vec<SequenceViolation> {
        let ApplicationRecord { written, mut holds, disorders } =
            std::mem::take(&mut *lock(&self.applications.record));
        let mut violations =
            Vec::from_iter(disorders.into_iter().map(|why| ViolationKind::WatchGoesBack.because(why)));
        if self.applications.had_recovery {
            // The recovery may drop these writes. The other clients judge its holds.
            return violations;
        }

        holds.sort_by_key(|hold| hold.from);
        violations.extend(judge_holds(&holds));
        match retry(self.timeout, async || self.application_keys().await).await {
            Ok(keys) => {
                let lost = written.iter().find(|(_, key)| !keys.contains(key));
                violations.extend(
                    lost.map(|(name, key)| ViolationKind::WriteLost.because(format!("{name} wrote {key}"))),
                );
            }
            Err(why) => violations.push(ViolationKind::NoWrites.because(why)),
        }
        violations
    }

    async fn application_keys(&self) -> Result<KeySet, String> {
        let client = self.machines.client(&self.model.healthy_voters()).map_err(|broken| broken.detail)?;
        let page = client.range(prefix(PREFIX)).keys_only().all().await.map_err(|error| error.to_string())?;
        Ok(page.records.iter().map(|record| String::from_utf8_lossy(&record.key).into_owned()).collect())
    }
}
