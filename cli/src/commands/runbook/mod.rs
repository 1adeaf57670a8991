//! runbook: runs the steps of a failover from a file, and resumes them after any interruption.
//!
//! A run has a [`record`] and a lock, both named `/oarlock/runs/NAME`. The [`runner`] writes its intent into the
//! record before each action, and the outcome after it, guarded by the lock's token.
//!
//! If the leading site is gone, nothing can be written or locked. Then a run has three phases:
//!
//! 1. The steps up to the failover are recorded in a [`state_file`].
//! 2. That record moves into the cluster, where keys are writable at once. Names are put on hold: [`early_hold`].
//! 3. The runner waits for the end of the failover's pause, takes the lock, and goes on like any other runner.

mod advice;
mod dry_run;
mod early_hold;
mod effects;
mod figures;
mod file;
mod journal;
mod origin;
mod permissions;
mod preflight;
mod program;
mod readiness;
mod record;
mod runner;
mod shell;
mod sites;
mod state_file;
mod status;
mod traffic;

use super::lock;
use crate::args::{CommonArgs, RunbookRunArgs, RunbookVerb};
use crate::error::{CommandError, ExitResult};
use crate::stop::StopSignal;
use file::{Runbook, RunbookAction};
use oarlock_client::wire::SiteStatusResponse;
use oarlock_client::{Client, Session};
use oarlock_proto::records::runs::RunbookOrigin;
use origin::RunbookKinship;
use preflight::RunbookPreflight;
use record::{RunbookProgress, RunbookRecord, RunbookState, RunbookStepState, is_responder, key_of};
use runner::{RunbookRunner, RunbookStore};
use shell::RunbookLock;
use state_file::RunbookStateFile;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Runs a verb of `runbook`.
pub async fn run(common: &CommonArgs, verb: RunbookVerb) -> ExitResult {
    let args = match verb {
        RunbookVerb::Status(args) => return status::run(common, &args).await,
        RunbookVerb::Run(args) => args,
    };
    let runbook = Runbook::load(&args.file)?;
    if let Some(number) = args.skip.iter().find(|number| !(1..=runbook.steps.len()).contains(number)) {
        let steps = runbook.steps.len();
        return Err(CommandError::Usage(format!("--skip {number}: the steps have the numbers 1 to {steps}")));
    }
    let stop = StopSignal::listen_as_wrapper()?;
    // `connect` would wait for a login, which needs a leader.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    let invocation =
        RunbookInvocation { common, args: &args, runbook: &runbook, client: &client, stop: &stop };
    match args.dry_run {
        true => dry_run::run(&invocation).await?,
        false => invocation.run().await.map_err(|error| advice::add_to(error, &runbook))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Validates the file of a runbook, and returns whether it orders a failover.
pub fn orders_failover(path: &Path) -> Result<bool, CommandError> {
    Ok(Runbook::load(path)?.failover().is_some())
}

fn other_runbook(record: &RunbookRecord, origin: &RunbookOrigin) -> CommandError {
    CommandError::ConditionFailed(format!(
        "{}.\n{}",
        advice::other_file(record, origin),
        advice::start_again()
    ))
}

/// Invocation of `oarlock runbook run`.
struct RunbookInvocation<'a> {
    common: &'a CommonArgs,
    args: &'a RunbookRunArgs,
    runbook: &'a Runbook,
    client: &'a Client,
    stop: &'a StopSignal,
}

impl RunbookInvocation<'_> {
    async fn run(&self) -> Result<(), CommandError> {
        let had_outage = self.take_over().await?;
        let wait = async {
            let seen = RunbookRecord::read(self.client, &self.runbook.name).await?;
            sites::wait_for_end_of_pause(self.client).await?;
            Ok((seen, self.client.session().timeout(self.args.acquire.ttl()).open().await?))
        };
        let (seen, session) = self.stop.run_unless_stopped("waiting for the cluster", wait).await?;
        // A failover would grant the lock anew, although it may have lost the last writes of the record.
        session.end_at_failover();
        let outcome = self.run_under_lock(&session, seen, had_outage).await;
        lock::close_quickly(session).await;
        status::print_result(self.common, &outcome?);
        Ok(())
    }

    fn state_path(&self) -> PathBuf {
        self.args.state_file.clone().unwrap_or_else(|| self.runbook.path.with_added_extension("state"))
    }

    /// Returns the status of the sites if the runbook's failover is needed now.
    async fn outage(&self) -> Result<Option<SiteStatusResponse>, CommandError> {
        let failover = self.runbook.failover().filter(|(index, _)| !self.args.skip.contains(&(index + 1)));
        let Some((_, site)) = failover else { return Ok(None) };
        let probe = async { Ok(sites::outage(self.client, site, key_of(&self.runbook.name)).await?) };
        self.stop.run_unless_stopped("looking for a leader", probe).await
    }

    /// Runs the steps up to the failover if it is needed, and moves the record of those steps into the cluster.
    /// Returns whether the failover was needed.
    async fn take_over(&self) -> Result<bool, CommandError> {
        let (path, Some((failover, site))) = (self.state_path(), self.runbook.failover()) else {
            return Ok(false);
        };
        let had_outage = self.outage().await?.is_some();
        if !had_outage && !path.exists() {
            return Ok(false);
        }
        let file = RunbookStateFile::lock(&path, self.stop).await?;
        // The runner that had the file before may have completed the failover.
        let status = self.client.site_status().await?;
        if had_outage && status.leading_site != site {
            eprintln!(
                "site {} does not answer; until the failover, the run is recorded in {}",
                status.leading_site,
                path.display()
            );
            let mut record = self.record_during_outage(&status)?;
            effects::verify_before_resuming(self, None, &mut record).await?;
            self.preflight(&status, true).check(&record).await?;
            RunbookRunner { invocation: self, store: RunbookStore::File(&file), record }
                .run_steps(failover + 1)
                .await?;
        }
        self.publish_state_file().await?;
        // A file that stays does no harm, because its record is of an earlier timeline.
        let _ = std::fs::remove_file(&path);
        Ok(had_outage)
    }

    /// Returns the record in the state file, or a new one.
    fn record_during_outage(&self, status: &SiteStatusResponse) -> Result<RunbookRecord, CommandError> {
        let outage_unix_ms = sites::outage_unix_ms(status);
        let stored =
            state_file::read(&self.state_path(), &self.runbook.name, status.timeline, outage_unix_ms);
        let new = || RunbookRecord { outage_unix_ms, ..RunbookRecord::new(self.runbook, 1, status.timeline) };
        self.prepare_record(stored.filter(|_| !self.args.again).unwrap_or_else(new))
    }

    /// Copies the state file's record into the cluster, unless a run has begun there since the failover. No lock is
    /// granted during the pause, so this write depends on the key's revision instead.
    async fn publish_state_file(&self) -> Result<(), CommandError> {
        let (name, status) = (&self.runbook.name, self.client.site_status().await?);
        let Some(ended) = status.breaks.last() else { return Ok(()) };
        let Some(mut record) =
            state_file::read(&self.state_path(), name, ended.timeline, Some(ended.unix_ms))
        else {
            return Ok(());
        };
        let stored = self.client.get(key_of(name)).await?;
        let previous = stored.as_ref().map(RunbookRecord::parse).transpose()?;
        if previous.as_ref().is_some_and(|previous| previous.timeline == status.timeline) {
            return Ok(());
        }
        record.number = previous.map_or(1, |previous| previous.number.saturating_add(1));
        record.timeline = status.timeline;
        record.outage_unix_ms.get_or_insert(ended.unix_ms);
        let unchanged = oarlock_client::compare::mod_revision(key_of(name))
            .eq(stored.map_or(0, |stored| stored.mod_revision));
        let put = oarlock_client::op::put(key_of(name), record.to_json());
        let published = self.client.txn().when(unchanged).then(put).await?;
        if published.succeeded && status.pause_ms > 0 {
            let hold = early_hold::run(self, record, published.revision);
            self.stop.run_unless_stopped("pointing the names at the responders", hold).await?;
        }
        Ok(())
    }

    /// Takes the lock, and runs what is left. `seen` is the record before this runner began to wait.
    async fn run_under_lock(
        &self,
        session: &Session,
        seen: Option<RunbookRecord>,
        had_outage: bool,
    ) -> Result<RunbookRecord, CommandError> {
        let key = key_of(&self.runbook.name);
        let mutex = session.mutex(key.clone());
        let hold = lock::acquire(session, mutex, &[key], &self.args.acquire, self.stop).await?;
        let lock = RunbookLock { session: session.clone(), token: hold.guard(), hold };
        let stored = RunbookRecord::read(self.client, &self.runbook.name).await?;
        let status = self.client.site_status().await?;
        // Two people who start a run at the same time mean the same run, also with `--again`.
        let other_has_worked = stored != seen;
        let again = self.args.again && !had_outage && !other_has_worked;
        let mut record = self.prepare_record(self.current_run(stored, &status, again))?;
        if record.state == RunbookState::Done && record.unfinished().is_empty() {
            if !other_has_worked && let Some(origin) = origin::unconfirmable_copy(&record, self.runbook) {
                return Err(other_runbook(&record, origin));
            }
            return self.confirm_finished_run(&lock, record, &status).await;
        }
        let failed = record.steps.iter().position(|step| step.state == RunbookStepState::Failed);
        if let Some(failed) = failed.filter(|_| other_has_worked && record.state == RunbookState::Failed) {
            return Err(self.step_failure(&record, failed));
        }
        if let Some(refusal) = self.failover_refusal(&record, &status) {
            return Err(CommandError::ConditionFailed(refusal));
        }
        if let Some(index) = self.outdated_site_step(&record, &status) {
            return Err(CommandError::ConditionFailed(advice::outdated_run(self.runbook, index)));
        }
        if !had_outage {
            effects::verify_before_resuming(self, Some(&lock), &mut record).await?;
        }
        self.preflight(&status, false).check(&record).await?;

        if !record.by.is_empty() && !had_outage {
            eprintln!("resuming {}", status::summary(&record));
        }
        if record.by.is_empty() && record.outage_unix_ms.is_none() && !self.runbook.is_planned() {
            record.outage_unix_ms = traffic::unserved_since_unix_ms(self.client, self.runbook).await;
        }
        record.timeline = status.timeline;
        let mut runner = RunbookRunner { invocation: self, store: RunbookStore::Cluster(&lock), record };
        for end in self.preflight_points(&runner.record) {
            runner.run_steps(end).await?;
            let status = self.client.site_status().await?;
            let problems = self.preflight(&status, false).problems(&runner.record).await?;
            if !problems.is_empty() {
                return Err(CommandError::ConditionFailed(advice::stopped_early(
                    self.runbook,
                    end,
                    &problems,
                )));
            }
        }
        runner.run_steps(self.runbook.steps.len()).await?;
        runner.finish().await
    }

    /// Returns the indexes of the steps before which the remaining ones are checked again.
    fn preflight_points(&self, record: &RunbookRecord) -> Vec<usize> {
        let point_of = |index: usize| match &self.runbook.steps[index].action {
            // The instances of the site could not register before.
            RunbookAction::Return { .. } => Some(index + 1),
            // The service stops here, and the earlier steps may have taken hours, in which its new target has died.
            RunbookAction::Names(names)
                if self.runbook.is_planned() && names.values().any(|target| is_responder(target)) =>
            {
                Some(index)
            }
            _ => None,
        };
        record.unfinished().into_iter().filter_map(point_of).collect()
    }

    /// Returns the record of a run that is done, unless its effects are gone: then success would be a lie.
    async fn confirm_finished_run(
        &self,
        lock: &RunbookLock,
        record: RunbookRecord,
        status: &SiteStatusResponse,
    ) -> Result<RunbookRecord, CommandError> {
        let Some(missing) = effects::first_missing(self, lock, &record).await? else {
            eprintln!("{}", advice::already_done(&record));
            return Ok(record);
        };
        let next_run = RunbookRecord::new(self.runbook, record.number, status.timeline);
        let next = self.failover_refusal(&next_run, status).unwrap_or_else(advice::start_again);
        let run = status::summary(&record);
        Err(CommandError::ConditionFailed(format!(
            "{run} is done, but {missing}. No step has run now.\n{next}"
        )))
    }

    /// Returns the run that goes on: the stored one, or the next. A runbook with a failover has a new run after each
    /// failover, so that the record of a drill cannot keep it from running in a real outage.
    fn current_run(
        &self,
        stored: Option<RunbookRecord>,
        status: &SiteStatusResponse,
        again: bool,
    ) -> RunbookRecord {
        let is_first_in_timeline = stored.as_ref().is_none_or(|stored| stored.timeline != status.timeline);
        let follows_failover = self.runbook.failover().is_some() && is_first_in_timeline;
        match stored {
            Some(stored) if !again && !follows_failover => stored,
            _ => {
                let number = stored.map_or(1, |stored| stored.number.saturating_add(1));
                let outage_unix_ms =
                    status.breaks.last().filter(|_| follows_failover).map(|ended| ended.unix_ms);
                RunbookRecord { outage_unix_ms, ..RunbookRecord::new(self.runbook, number, status.timeline) }
            }
        }
    }

    /// Adapts a record to the runbook as it is now, and to `--skip`. Refuses the record of another runbook.
    fn prepare_record(&self, mut record: RunbookRecord) -> Result<RunbookRecord, CommandError> {
        match RunbookKinship::of(&record, self.runbook) {
            RunbookKinship::SameFile => {}
            RunbookKinship::Copy(origin) => eprintln!("note: {}", advice::other_file(&record, origin)),
            RunbookKinship::OtherRunbook(origin) => return Err(other_runbook(&record, origin)),
        }
        record
            .match_steps(self.runbook)
            .map_err(|change| CommandError::ConditionFailed(advice::changed_runbook(&change)))?;
        record.skip(&self.args.skip);
        Ok(record)
    }

    /// Explains why the run's failover would be refused by a cluster that works. No step may run then, even if
    /// the failover is finished or skipped: the other steps would fence databases that are in use.
    fn failover_refusal(&self, record: &RunbookRecord, status: &SiteStatusResponse) -> Option<String> {
        let (index, site) = self.runbook.failover()?;
        (!record.unfinished().is_empty() && status.leading_site != site).then(|| {
            format!(
                "{}: line {}: site {} leads and works, so a failover is refused. A runbook with \"switchover {site}\" \
                 loses nothing",
                self.runbook.path.display(),
                self.runbook.steps[index].line,
                status.leading_site
            )
        })
    }

    /// Returns the index of a finished switchover or return that a later failover may have undone. The remaining steps
    /// rely on it, and could promote stale replicas.
    fn outdated_site_step(&self, record: &RunbookRecord, status: &SiteStatusResponse) -> Option<usize> {
        if record.timeline == status.timeline || record.unfinished().is_empty() {
            return None;
        }
        self.runbook.steps.iter().zip(&record.steps).position(|(step, recorded)| {
            matches!(step.action, RunbookAction::Switchover { .. } | RunbookAction::Return { .. })
                && recorded.state.is_finished()
        })
    }

    fn preflight<'s>(&'s self, status: &'s SiteStatusResponse, is_outage: bool) -> RunbookPreflight<'s> {
        RunbookPreflight { client: self.client, runbook: self.runbook, status, is_outage }
    }

    fn step_failure(&self, record: &RunbookRecord, index: usize) -> CommandError {
        CommandError::ConditionFailed(advice::failed_step(self.runbook, record, index))
    }
}
