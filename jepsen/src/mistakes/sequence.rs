//! Runs one script on real servers: each step, and then the oracle.

use super::applications::Applications;
use super::clients::{KeySet, RecordingClients};
use super::driver::DriverProgram;
use super::machines::Machines;
use super::model::ClusterModel;
use super::script::{ClusterSetup, MEMBERS_MAX, MistakeScript, OperatorStep, StepKind, name_of};
use super::violation::{SequenceOutcome, SequenceViolation, StatedLimit, StepResult, ViolationKind};
use std::fmt::Display;
use std::time::{Duration, Instant, SystemTime};
use tokio::task::JoinSet;

const RETRY_PAUSE: Duration = Duration::from_millis(400);

/// A running script.
pub(super) struct MistakeSequence {
    pub(super) applications: Applications,
    /// Drivers of the client libraries, one for each application.
    pub(super) drivers: Vec<DriverProgram>,
    client_tasks: JoinSet<()>,
    client_endpoints: Vec<String>,
    pub(super) clients: RecordingClients,
    pub(super) machines: Machines,
    /// Expected state before the current step.
    pub(super) before: ClusterModel,
    /// Expected state after the current step.
    pub(super) model: ClusterModel,
    /// Keys that each member had when the oracle last read them.
    pub(super) seen_keys: [KeySet; MEMBERS_MAX],
    /// The same before the last restore.
    pub(super) former_keys: [KeySet; MEMBERS_MAX],
    /// File of the last good backup, and the keys that it must have.
    pub(super) backup: Option<(String, KeySet)>,
    /// Names of the leading and the other site.
    pub(super) sites: [&'static str; 2],
    /// Time within which a majority must write. Commands get twice as long.
    pub(super) timeout: Duration,
    pub(super) step_number: usize,
    /// Members that the script reverts, and that therefore need images.
    pub(super) reverted: Vec<usize>,
    step_title: String,
    outcome: SequenceOutcome,
}

impl MistakeSequence {
    pub(super) async fn run(
        script: &MistakeScript,
        machines: Machines,
        drivers: Vec<DriverProgram>,
        timeout: Duration,
    ) -> SequenceOutcome {
        let mut sequence = Self {
            applications: Applications::default(),
            drivers,
            client_tasks: JoinSet::new(),
            client_endpoints: Vec::new(),
            clients: RecordingClients::default(),
            machines,
            before: ClusterModel::new(ClusterSetup { has_second_site: false, ..script.setup }),
            model: ClusterModel::new(script.setup),
            seen_keys: Default::default(),
            former_keys: Default::default(),
            backup: None,
            sites: ["main", "b"],
            timeout,
            step_number: 0,
            reverted: script
                .steps
                .iter()
                .filter(|step| step.kind == StepKind::Revert)
                .map(|step| step.member)
                .collect(),
            step_title: "the founding".to_owned(),
            outcome: SequenceOutcome::default(),
        };

        match sequence.run_steps(script).await {
            Ok(()) => sequence.outcome.is_complete = true,
            Err(violation) => {
                println!("    ends with {violation}");
                for finding in sequence.doctor().unwrap_or_default() {
                    println!("    doctor: {}", finding.says);
                }
                // An exit explains whatever has failed after it.
                sequence.report(sequence.check_exits().err().unwrap_or(violation));
            }
        }
        sequence.check_holds();
        sequence.outcome
    }

    async fn run_steps(&mut self, script: &MistakeScript) -> StepResult {
        self.found(script.setup).await?;
        self.direct_clients(&self.model.intact()).await?;
        self.check_cluster().await?;
        self.check_applications().await?;
        self.wait_for_grant().await?;

        for &step in &script.steps {
            self.run_step(step).await?;
        }
        while let Some(step) = self.model.closing_step() {
            self.run_step(step).await?;
        }

        self.run_step(OperatorStep { kind: StepKind::Save, member: 0 }).await?;
        self.wait_for_grant().await?;
        self.check_findings_end().await
    }

    async fn run_step(&mut self, step: OperatorStep) -> StepResult {
        self.check_exits()?;
        self.take_images()?;
        self.step_number += 1;
        self.step_title = format!("step {} ({step})", self.step_number);
        println!("{} {}", humantime::format_rfc3339_millis(SystemTime::now()), self.step_title);
        let next = self.model.after(step).expect("the script was checked");
        self.before = std::mem::replace(&mut self.model, next);

        self.expose_applications(step.kind);

        // The oracle's own clients must leave a member before it can become another cluster.
        if step.kind.has_victim() {
            self.direct_clients(&self.model.intact()).await?;
        }
        self.perform(step).await?;
        self.machines.partition(&[self.model.isolated.as_slice()]);

        // The holder of before a recovery keeps running until the new cluster has granted the lock.
        let mut earlier_clients = JoinSet::new();
        if step.kind.is_recovery() {
            earlier_clients = std::mem::take(&mut self.client_tasks);
            self.client_endpoints.clear();
        }
        self.direct_clients(&self.model.intact()).await?;
        self.check_cluster().await?;
        if step.kind.is_recovery() {
            self.wait_for_grant().await?;
        }
        earlier_clients.shutdown().await;

        self.check_holds();
        self.check_applications().await
    }

    /// Restarts the clients with these members, unless they have them already.
    async fn direct_clients(&mut self, members: &[usize]) -> StepResult {
        let endpoints = self.machines.endpoints(members);
        if !endpoints.is_empty() && endpoints != self.client_endpoints {
            self.client_tasks.shutdown().await;
            self.client_tasks = self.clients.spawn(&self.machines.client(members)?);
            self.client_endpoints = endpoints;
        }
        Ok(())
    }

    /// Records a violation, or the limit that excuses it.
    pub(super) fn report(&mut self, mut violation: SequenceViolation) {
        // A repair is judged with the slip that it repairs.
        let is_repair = self.before.slip.is_some() && self.model.slip.is_none();
        let model = if is_repair { &self.before } else { &self.model };

        if let Some(limit) = model.excuse(&violation) {
            println!("    {violation}");
            self.count_limit(limit);
        } else if self.outcome.violations.iter().all(|known| known.kind != violation.kind) {
            println!("    {violation}");
            violation.detail = format!("at {}: {}", self.step_title, violation.detail);
            self.outcome.violations.push(violation);
        }
    }

    pub(super) fn count_limit(&mut self, limit: StatedLimit) {
        println!("    stated limit: {}", name_of(&limit));
        self.outcome.excused.push(limit);
    }

    /// Returns the members that the operator talks to: those that are healthy before and after the step.
    pub(super) fn contacts(&self) -> Vec<usize> {
        let mut contacts = self.model.healthy();
        if contacts.iter().any(|member| self.before.healthy().contains(member)) {
            contacts.retain(|member| self.before.healthy().contains(member));
        }
        contacts
    }

    /// Repeats an action of the operator until it succeeds.
    pub(super) async fn insist<T, E: Display>(
        &self,
        attempt: impl AsyncFn() -> Result<T, E>,
    ) -> StepResult<T> {
        retry(2 * self.timeout, attempt).await.map_err(|why| ViolationKind::CommandFails.because(why))
    }

    /// Runs `oarlock` in the true cluster until it succeeds.
    pub(super) async fn order(&self, arguments: &str) -> StepResult<String> {
        self.insist(async || self.machines.oarlock(&self.contacts(), arguments)).await
    }
}

/// Repeats an attempt until it succeeds. Returns the last error after `timeout`.
pub(super) async fn retry<T, E: Display>(
    timeout: Duration,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, String> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => return Err(format!("after {timeout:?}: {error}")),
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
