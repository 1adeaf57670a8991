//! once: runs a job on one of the hosts that start it, and remembers that it is done.
//!
//! A job has a lock and a [`record`], both named `/oarlock/once/NAME`, so one permission covers both. The
//! holder of the lock reads the record, counts its attempt there, runs the command, and writes the result. Both
//! writes are guarded by the lock's token, so a runner that has lost the lock changes nothing.
//!
//! The command and the last write cannot be one atomic step. If the runner dies between them, the next host runs
//! the command again, unless `--attempts` forbids it.

mod list;
mod overlap;
mod record;
mod status;

use super::{lock, outage};
use crate::args::{AcquireArgs, CommonArgs, OnceArgs, OverlapPolicy};
use crate::child::{self, CommandEnd, CommandSpec};
use crate::error::{CommandError, ExitResult};
use crate::output;
use crate::stop::StopSignal;
use crate::text::shell_word;
use oarlock_client::lock::Hold;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::once::records::{self, ClusterClock};
use oarlock_client::{Error, Session};
use overlap::RunAdmission;
use record::{JobRecord, JobRecordText, JobState, PREFIX};
use serde_json::json;
use status::JobEvent;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::OnceCell;

/// The cluster's limit on the name of a lock.
const LOCK_NAME_BYTES_MAX: usize = 1024;
/// Time in which a signal that this process has received reaches [`StopSignal`].
const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(100);
/// Outcome of a run whose command has succeeded, but had left processes running.
const CUT_OFF: &str = "has ended with exit code 0, but processes that it left running were cut off";

/// Runs the command unless the job is done. Ends with the command's exit code, or with 0 if it was done before.
pub async fn run(common: &CommonArgs, mut args: OnceArgs) -> ExitResult {
    let name = &args.name.take().unwrap_or_default();
    if args.list {
        return list::run(common, name).await;
    }
    check(name, &args)?;
    let stop = StopSignal::listen_as_wrapper()?;
    let (session, acquire) = lock::open_for(common, &OnceCell::new(), &args.acquire, &stop).await?;
    args.acquire = acquire;
    let job =
        OnceJob { common, session: &session, name, key: format!("{PREFIX}{name}"), args: &args, stop: &stop };
    let outcome = job.run().await;
    // The result is stored, so a failure to close the session must not change the exit code.
    lock::close_quickly(session).await;
    outcome
}

fn check(name: &str, args: &OnceArgs) -> Result<(), CommandError> {
    if args.command.is_empty() {
        return Err(CommandError::Usage(format!(
            "the command is missing: oarlock once NAME -- COMMAND\n`oarlock once --list` lists the runs, and \
             `oarlock delete {PREFIX}NAME` lets one run again"
        )));
    }
    // `report/$DAY` without the variable would run on the first day only.
    if name.is_empty() || name.ends_with('/') {
        let why = "is a variable or the date missing? Write a name such as report/2026-12-22";
        return Err(CommandError::Usage(format!("the name {name:?} is empty or ends with a slash; {why}")));
    }
    if args.overlap != OverlapPolicy::Allow && overlap::job_of(name).is_none() {
        return Err(CommandError::Usage(format!(
            "--overlap needs a name of the form JOB/RUN, such as sync/12:00, and {name:?} has no slash"
        )));
    }
    let limit = LOCK_NAME_BYTES_MAX - PREFIX.len();
    if name.len() > limit {
        return Err(CommandError::Usage(format!(
            "the name has {} bytes, and the limit is {limit}",
            name.len()
        )));
    }
    Ok(())
}

struct OnceJob<'a> {
    common: &'a CommonArgs,
    session: &'a Session,
    name: &'a str,
    /// Key of the record, and name of the lock.
    key: String,
    args: &'a OnceArgs,
    stop: &'a StopSignal,
}

impl OnceJob<'_> {
    async fn run(&self) -> ExitResult {
        let client = self.session.client();
        // Hosts that come after the job's end need no lock, so they cannot block each other under `--try`.
        let known = record::read(client, &self.key, now_ms()).await?;
        if let Some(done) = known.filter(|record| record.state == JobState::Done) {
            return Ok(self.skip(&done));
        }
        let hold = self.acquire(&self.key, &self.args.acquire).await?;
        let clock = ClusterClock::read(client, &self.key, &hold).await?;
        let previous = record::read(client, &self.key, clock.now_ms()).await?;
        if let Some(previous) = &previous {
            if previous.state == JobState::Done {
                return Ok(self.skip(previous));
            }
            self.check_attempts(previous)?;
            self.wait_before_retry(previous, &clock).await?;
        }
        let job_hold = match overlap::admit(self, &clock).await? {
            RunAdmission::Start(job_hold) => job_hold,
            RunAdmission::Skip(reason) => return self.skip_overlapping(previous.as_ref(), &reason),
        };
        let code = self.attempt(&hold, job_hold.as_ref(), &clock, previous).await?;
        // If these fail, the locks are released with the session.
        if let Some(job_hold) = job_hold {
            let _ = job_hold.release().await;
        }
        let _ = hold.release().await;
        tokio::select! {
            () = record::remove_expired(client, self.name, clock.now_ms()) => {}
            () = self.stop.requested() => {}
        }
        Ok(ExitCode::from(code))
    }

    async fn acquire(&self, name: &str, options: &AcquireArgs) -> Result<Hold, CommandError> {
        let mutex = self.session.mutex(name.to_owned());
        if self.args.quiet {
            lock::acquire_without_notice(mutex, name, options, self.stop).await
        } else {
            lock::acquire(self.session, mutex, &[name.to_owned()], options, self.stop).await
        }
    }

    /// Prints a message that is no failure, unless `--quiet` is given.
    fn inform(&self, message: &str) {
        if !self.args.quiet {
            eprintln!("{message}");
        }
    }

    fn skip_overlapping(&self, previous: Option<&JobRecord>, reason: &str) -> ExitResult {
        let name = self.name;
        if let Some(failed) = previous {
            return Err(CommandError::ConditionFailed(format!(
                "{name} has not succeeded: {}. It is not retried, because {reason}",
                failed.describe_failure()
            )));
        }
        if self.common.is_json() {
            output::print_json(&json!({ "name": name, "ran": false, "skipped": reason, "record": null }));
        } else {
            // Even with `--quiet`: a run that hangs would otherwise end the job unnoticed.
            eprintln!("{name} is skipped: {reason}");
        }
        Ok(ExitCode::SUCCESS)
    }

    fn skip(&self, done: &JobRecord) -> ExitCode {
        self.report(done, false, &format!("is already done, {}; nothing to run", done.author()));
        ExitCode::SUCCESS
    }

    fn check_attempts(&self, previous: &JobRecord) -> Result<(), CommandError> {
        let name = self.name;
        let end = previous.describe_failure();
        if self.args.attempts.is_some_and(|limit| previous.attempt >= limit) {
            return Err(CommandError::ConditionFailed(format!(
                "{name} has not succeeded, and no attempts are left: {end}. To run it again, type: oarlock delete {}",
                shell_word(&self.key)
            )));
        }
        self.inform(&format!("retrying {name}: {end}"));
        Ok(())
    }

    /// Waits for the rest of `--retry-after`. This host keeps the lock meanwhile, so the standbys stay behind it.
    async fn wait_before_retry(
        &self,
        previous: &JobRecord,
        clock: &ClusterClock,
    ) -> Result<(), CommandError> {
        let passed = Duration::from_millis(clock.now_ms().saturating_sub(previous.at_unix_ms));
        let left = self.args.retry_after.unwrap_or_default().saturating_sub(passed);
        if left.is_zero() {
            return Ok(());
        }
        let name = self.name;
        let shown = humantime::format_duration(Duration::from_secs(left.as_secs().saturating_add(1)));
        let options = &self.args.acquire;
        if options.at_once || options.wait.is_some_and(|limit| limit < left) {
            return Err(CommandError::ConditionFailed(format!(
                "{name} has not succeeded, and --retry-after allows the next attempt only in {shown}"
            )));
        }
        self.inform(&format!("the next attempt of {name} starts in {shown}"));
        let pause = async {
            tokio::time::sleep(left).await;
            Ok(())
        };
        self.stop.run_unless_stopped(&format!("waiting to retry {name}"), pause).await
    }

    /// Runs the command between two writes of the record. Returns its exit code.
    async fn attempt(
        &self,
        hold: &Hold,
        job_hold: Option<&Hold>,
        clock: &ClusterClock,
        previous: Option<JobRecord>,
    ) -> Result<u8, CommandError> {
        let name = self.name;
        let attempt = previous.as_ref().map_or(0, |previous| previous.attempt).saturating_add(1);
        let by = lock::metadata(&self.args.acquire);
        let record = |state| JobRecord::new(state, attempt, by.clone(), clock.now_ms(), self.args.keep);
        self.write(hold, Some(&record(JobState::Started))).await?;
        self.inform(&format!("running {name}: attempt {attempt}, fencing token {}", hold.guard().revision));
        let mut variables = lock::prepare_command(self.session, hold, &self.key);
        variables.push(("OARLOCK_ATTEMPT", attempt.to_string()));
        let start = CommandSpec::new(&self.args.command, variables)
            .with_limits(self.args.limits)
            .forwarding_except_hangup(self.stop);
        let running = match start.spawn_under(self.session).await {
            Ok(running) => running,
            Err(failure) => {
                // A host that lacks the program must not use up an attempt.
                self.write(hold, previous.as_ref()).await?;
                status::note(
                    self,
                    &JobEvent::Problem(format!("{name} could not be started")),
                    clock.now_ms(),
                )
                .await;
                return Err(failure);
            }
        };
        let holds: Vec<&Hold> = std::iter::once(hold).chain(job_hold).collect();
        let losses = futures::future::select_all(holds.iter().map(|hold| Box::pin(hold.lost())));
        let lost = async {
            let (lost, index, _) = losses.await;
            lock::loss_text(&lost, holds[index].refusal())
        };
        let noted = status::note(self, &JobEvent::Started, clock.now_ms());
        let (ended, ()) = tokio::join!(child::supervise(running, self.session, self.stop, lost), noted);
        let ended = ended?;

        let cut_off = matches!(ended, CommandEnd::CutOff(_));
        let (state, code) = match ended {
            CommandEnd::Done(0) | CommandEnd::CutOff(0) if self.is_signalled().await => {
                (JobState::Interrupted, 0)
            }
            // A run that was cut off is not repeated: the next attempt would end the same way, on every host.
            CommandEnd::Done(0) | CommandEnd::CutOff(0) => (JobState::Done, 0),
            CommandEnd::Done(exit_code) | CommandEnd::CutOff(exit_code) => {
                (JobState::Failed { exit_code }, exit_code)
            }
            CommandEnd::Interrupted(code) => (JobState::Interrupted, code),
            lost @ CommandEnd::Lost(_) => return lost.code(self.session),
        };
        self.finish(hold, &JobRecord { cut_off, ..record(state) }, code).await
    }

    /// Records and reports the result of an attempt. Returns the command's exit code.
    async fn finish(&self, hold: &Hold, result: &JobRecord, code: u8) -> Result<u8, CommandError> {
        let name = self.name;
        self.write_result(hold, result).await.inspect_err(|_| {
            eprintln!(
                "the command ended with exit code {code}, but that may not be recorded: {name} may run again"
            );
        })?;

        let (outcome, event) = match result.state {
            JobState::Done if result.cut_off => (CUT_OFF, JobEvent::Problem(format!("{name} {CUT_OFF}"))),
            JobState::Done => ("is done", JobEvent::Succeeded),
            _ => ("has not succeeded", JobEvent::Problem(format!("{name}: {}", result.describe_failure()))),
        };
        status::note(self, &event, result.at_unix_ms).await;
        self.report(result, true, outcome);

        if result.state == JobState::Interrupted && code == 0 {
            // Many programs end with 0 after SIGTERM, although their work is not finished.
            return Err(CommandError::ConditionFailed(format!("interrupted while running {name}")));
        }
        Ok(code)
    }

    /// Writes the result even after an outage, because the job would otherwise run again. No session expires without a
    /// majority, and the guard refuses the write if the lock was lost.
    async fn write_result(&self, hold: &Hold, result: &JobRecord) -> Result<(), CommandError> {
        let write = || async { Ok(self.write(hold, Some(result)).await?) };
        match write().await {
            Err(error) if outage::is_outage(&error) && !self.stop.is_requested() => {
                let limit = self.args.acquire.wait.unwrap_or_default().max(self.session.valid_for());
                if limit.is_zero() {
                    return Err(error);
                }
                self.stop
                    .run_unless_stopped("recording the result", outage::outlast(limit, write))
                    .await
                    .map(drop)
            }
            first => first,
        }
    }

    /// Returns whether this process got a signal. If the command got it too, its exit can be noticed first.
    async fn is_signalled(&self) -> bool {
        tokio::time::timeout(SIGNAL_DELAY_MAX, self.stop.requested()).await.is_ok()
    }

    /// Writes or deletes the record, unless the lock is lost.
    async fn write(&self, hold: &Hold, record: Option<&JobRecord>) -> Result<(), Error> {
        records::write(self.session, &self.key, hold, record).await
    }

    fn report(&self, record: &JobRecord, ran_here: bool, outcome: &str) {
        let is_trouble = record.state != JobState::Done || (ran_here && record.cut_off);
        if self.common.is_json() {
            output::print_json(&json!({ "name": self.name, "ran": ran_here, "record": record }));
        } else if is_trouble || !self.args.quiet {
            eprintln!("{} {outcome}", self.name);
        }
    }
}
