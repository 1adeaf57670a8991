//! Executes the steps of a run, and records the intent before each action and the outcome after it.

use super::file::{Runbook, RunbookAction, RunbookStep};
use super::origin::origin_of;
use super::record::{RunbookProgress, RunbookRecord, RunbookState, RunbookStepState, key_of};
use super::shell::{RunbookLock, ShellPurpose, StepShell, must_stop};
use super::state_file::RunbookStateFile;
use super::{RunbookInvocation, effects, journal, sites, traffic};
use crate::commands::lock;
use crate::error::CommandError;
use crate::output::escaped_line;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::{Client, Error};

/// Exit codes of a shell for a program that it cannot execute or find.
const NOT_EXECUTED: [u8; 2] = [126, 127];
const DETAIL_BYTES_MAX: usize = 1000;

/// Place where a runner writes the record.
#[derive(Clone, Copy)]
pub(super) enum RunbookStore<'a> {
    /// The state file, while the cluster has no leader.
    File(&'a RunbookStateFile),
    /// The runbook's key. Each write is guarded by the lock's token.
    Cluster(&'a RunbookLock),
}

/// Reason why a step was not completed.
pub(super) enum RunbookStepError {
    /// The step has failed, which is recorded as its outcome.
    Failed(String),
    /// The runner must stop, and the step's outcome is unknown.
    Stopped(CommandError),
}

impl From<CommandError> for RunbookStepError {
    fn from(error: CommandError) -> Self {
        Self::Stopped(error)
    }
}

impl From<Error> for RunbookStepError {
    fn from(error: Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Returns whether the effect of a step is there, by its check. `None` if the step has no check.
/// With `needs_answer`, a check that times out fails the step, because an earlier attempt may have completed it.
pub(super) async fn is_done(
    client: &Client,
    shell: &StepShell<'_>,
    step: &RunbookStep,
    needs_answer: bool,
) -> Result<Option<bool>, RunbookStepError> {
    Ok(Some(match &step.action {
        RunbookAction::Command { check: None, .. } | RunbookAction::Reconcile { .. } => return Ok(None),
        RunbookAction::Command { check: Some(check), .. } => match shell.run(check, step.timeout).await? {
            Some(code) if NOT_EXECUTED.contains(&code) => {
                let reason = format!("its check in line {} cannot be run (exit code {code})", check.line);
                return Err(RunbookStepError::Failed(reason));
            }
            None if needs_answer => {
                let reason = format!("its check in line {} timed out, so its outcome is unknown", check.line);
                return Err(RunbookStepError::Failed(reason));
            }
            code => code == Some(0),
        },
        RunbookAction::Names(names) => {
            for (name, target) in names {
                if client.registry().name(name).await?.target.as_ref() != Some(target) {
                    return Ok(Some(false));
                }
            }
            true
        }
        RunbookAction::Failover { site, .. } | RunbookAction::Switchover { site } => {
            sites::leads(&client.site_status().await?, site)
        }
        RunbookAction::Return { site } => sites::has_returned(&client.site_status().await?, site),
    }))
}

/// A run in progress.
pub(super) struct RunbookRunner<'a> {
    pub invocation: &'a RunbookInvocation<'a>,
    pub store: RunbookStore<'a>,
    pub record: RunbookRecord,
}

impl<'a> RunbookRunner<'a> {
    /// Runs the unfinished steps before the index `end`. Stops at the first that fails.
    pub async fn run_steps(&mut self, end: usize) -> Result<(), CommandError> {
        self.record.state = RunbookState::Running;
        self.save().await?;
        for index in self.record.unfinished().into_iter().filter(|index| *index < end) {
            match self.run_step(index).await {
                Ok((state, detail)) => self.record_outcome(index, state, &detail).await?,
                Err(RunbookStepError::Stopped(error)) => return Err(error),
                Err(RunbookStepError::Failed(why)) => self.fail_step(index, &why).await?,
            }
        }
        Ok(())
    }

    /// Records the failure of a step, and returns it as an error unless the step may fail.
    async fn fail_step(&mut self, index: usize, reason: &str) -> Result<(), CommandError> {
        if self.runbook().steps[index].may_fail {
            return self.record_outcome(index, RunbookStepState::Ignored, reason).await;
        }
        self.record_outcome(index, RunbookStepState::Failed, reason).await?;

        // A run can be resumed without the notes, so their loss must not hide the step's failure.
        if effects::note(self.invocation, self.lock(), &mut self.record).await.is_ok() {
            let _ = self.save().await;
        }
        Err(self.invocation.step_failure(&self.record, index))
    }

    /// Records the end of the run. If one of its names serves nobody, the step that has pointed it fails instead.
    pub async fn finish(mut self) -> Result<RunbookRecord, CommandError> {
        let RunbookInvocation { client, runbook, stop, .. } = *self.invocation;
        loop {
            let unserved = tokio::select! {
                error = must_stop(stop, self.lock()) => return Err(error),
                unserved = traffic::wait_until_served(client, runbook, &self.record) => unserved?,
            };
            let Some((index, reason)) = unserved else { break };
            self.fail_step(index, &reason).await?;
        }

        self.record.finish(self.runbook());
        effects::note(self.invocation, self.lock(), &mut self.record).await?;
        self.save().await?;
        effects::warn_of_moved_names(runbook, &self.record);
        Ok(self.record)
    }

    fn runbook(&self) -> &'a Runbook {
        self.invocation.runbook
    }

    fn lock(&self) -> Option<&'a RunbookLock> {
        match self.store {
            RunbookStore::File(_) => None,
            RunbookStore::Cluster(lock) => Some(lock),
        }
    }

    fn shell(&self) -> StepShell<'a> {
        StepShell {
            directory: self.runbook().directory(),
            stop: self.invocation.stop,
            lock: self.lock(),
            purpose: ShellPurpose::Run,
        }
    }

    /// Does what is left of a step. Returns its new state, with the reason if the action was not needed.
    async fn run_step(&mut self, index: usize) -> Result<(RunbookStepState, String), RunbookStepError> {
        let (step, client) = (&self.runbook().steps[index], self.invocation.client);
        let was_interrupted = self.record.steps[index].state == RunbookStepState::Running;
        if self.invocation.stop.is_requested() {
            return Err(must_stop(self.invocation.stop, None).await.into());
        }
        let was_attempted = self.record.steps[index].attempts > 0;
        if is_done(client, &self.shell(), step, was_attempted).await? == Some(true) {
            return Ok(match was_interrupted {
                true => (RunbookStepState::Done, "the interrupted attempt had completed it".to_owned()),
                false => (RunbookStepState::Skipped, "nothing to do".to_owned()),
            });
        }

        if !matches!(step.action, RunbookAction::Reconcile { .. }) {
            effects::forget_notes(&mut self.record);
        }
        let recorded = &mut self.record.steps[index];
        recorded.state = RunbookStepState::Running;
        recorded.attempts = recorded.attempts.saturating_add(1);
        recorded.started_unix_ms.get_or_insert_with(now_ms);
        (recorded.ended_unix_ms, recorded.detail) = (None, String::new());
        self.save().await?;
        let again = if was_interrupted { " again, after an interrupted attempt" } else { "" };
        eprintln!("{}: started{again}", self.runbook().title(index));
        Ok((RunbookStepState::Done, self.act(index).await?))
    }

    /// Runs the action of a step. Returns a remark for the operator, which is usually empty.
    async fn act(&mut self, index: usize) -> Result<String, RunbookStepError> {
        let step = &self.runbook().steps[index];
        let (client, shell) = (self.invocation.client, self.shell());
        let outcome = match &step.action {
            RunbookAction::Command { run, .. } => match shell.run(run, step.timeout).await? {
                Some(0) if is_done(client, &shell, step, true).await? == Some(false) => {
                    Err(RunbookStepError::Failed("the command succeeded, but its check still fails".into()))
                }
                Some(0) => Ok(()),
                Some(code) => {
                    Err(RunbookStepError::Failed(format!("the command ended with exit code {code}")))
                }
                None => Err(timed_out(step)),
            },
            RunbookAction::Reconcile { config } => {
                let since_ms = self.record.outage_unix_ms.unwrap_or(self.record.started_unix_ms);
                let config = self.runbook().directory().join(config);
                let summary = self.call(step, journal::reconcile(client, &config, since_ms)).await?;
                self.record.note_last_mark(self.runbook(), summary.last_mark_unix_ms);
                self.record.seconds_lost.extend(summary.seconds_lost);
                self.record.seconds_lost_max.extend(summary.seconds_lost_max);
                self.record.steps[index].open_findings = summary.open_findings;
                return summary.outcome.map_err(RunbookStepError::Failed);
            }
            RunbookAction::Names(names) => {
                let point = async {
                    for (name, target) in names {
                        let request = client.registry().point(name, target);
                        self.lock()
                            .iter()
                            .fold(request, |request, lock| request.guard(lock.token.clone()))
                            .send()
                            .await?;
                    }
                    traffic::wait_for_targets(client, names, step.timeout).await
                };
                return self.call(step, point).await;
            }
            RunbookAction::Failover { site, pause } => {
                self.call(step, sites::failover(client, site, *pause)).await
            }
            RunbookAction::Switchover { site } => {
                self.call(step, sites::switchover(client, site, self.invocation.common.timeout)).await
            }
            RunbookAction::Return { site } => self.call(step, sites::return_site(client, site)).await,
        };
        outcome.map(|()| String::new())
    }

    /// Runs the calls of a step to the cluster, within its timeout and while the runner may go on.
    async fn call<T, E: ToString>(
        &self,
        step: &RunbookStep,
        calls: impl Future<Output = Result<T, E>>,
    ) -> Result<T, RunbookStepError> {
        tokio::select! {
            biased;
            error = must_stop(self.invocation.stop, self.lock()) => Err(error.into()),
            outcome = tokio::time::timeout(step.timeout, calls) => {
                outcome.map_err(|_| timed_out(step))?.map_err(|error| RunbookStepError::Failed(error.to_string()))
            }
        }
    }

    async fn record_outcome(
        &mut self,
        index: usize,
        state: RunbookStepState,
        detail: &str,
    ) -> Result<(), CommandError> {
        let recorded = &mut self.record.steps[index];
        recorded.state = state;
        recorded.ended_unix_ms = Some(now_ms());
        detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)].clone_into(&mut recorded.detail);
        let detail = escaped_line(detail.as_bytes());
        let outcome = match (state, recorded.seconds()) {
            (RunbookStepState::Done, Some(seconds)) if detail.is_empty() && recorded.attempts > 1 => {
                format!("done, {seconds:.1} s after its first start")
            }
            (RunbookStepState::Done, Some(seconds)) if detail.is_empty() => format!("done in {seconds:.1} s"),
            (RunbookStepState::Ignored, _) => format!("failed; continuing because of may_fail: {detail}"),
            (RunbookStepState::Failed, _) => "failed".to_owned(),
            _ => format!("{}: {detail}", state.word()),
        };
        if state == RunbookStepState::Failed {
            self.record.state = RunbookState::Failed;
        }
        self.save().await?;
        eprintln!("{}: {outcome}", self.runbook().title(index));
        Ok(())
    }

    /// Stores the record. In the cluster, also waits until the other site has it, unless that site is silent.
    async fn save(&mut self) -> Result<(), CommandError> {
        self.record.by = lock::metadata(&self.invocation.args.acquire);
        self.record.file = Some(origin_of(self.runbook()));
        self.record.updated_unix_ms = now_ms();
        let lock = match self.store {
            RunbookStore::File(file) => return file.write(&self.record),
            RunbookStore::Cluster(lock) => lock,
        };
        let client = self.invocation.client;
        match client.put(key_of(&self.record.name), self.record.to_json()).guard(lock.token.clone()).await {
            Ok(written) => Ok(client.cover_before_acting(written.revision).await?),
            Err(error) if error.is_fenced() => Err(lock.loss()),
            Err(error) => Err(error.into()),
        }
    }
}

fn timed_out(step: &RunbookStep) -> RunbookStepError {
    RunbookStepError::Failed(format!(
        "it did not end within its timeout of {}",
        humantime::format_duration(step.timeout)
    ))
}
