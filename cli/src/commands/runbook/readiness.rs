//! The tests of a dry run for what a run would otherwise use for the first time in an outage: permissions, files,
//! programs, members and databases. A run itself does not make them, because it must go as far as it can.

use super::file::{RunbookAction, RunbookStep, ShellLine};
use super::permissions::{RunbookNeed, RunbookUser, is_denied};
use super::record::{RunbookRecord, key_of};
use super::{RunbookInvocation, journal, program, shell, traffic};
use crate::error::CommandError;
use crate::output::escaped_line;
use oarlock_client::Error;
use oarlock_client::wire::SiteStatusResponse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest pause that the members choose for a failover by themselves.
const DEFAULT_PAUSE_MS_MAX: u64 = 60_000;
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// Results of the tests of a dry run.
pub(super) struct RunbookReadiness<'a> {
    invocation: &'a RunbookInvocation<'a>,
    status: &'a SiteStatusResponse,
    /// `None` while the leading site is gone.
    user: Option<RunbookUser<'a>>,
    /// Reasons why a run would fail, each with the file and the line.
    pub problems: Vec<String>,
    /// Doubts, and whatever could not be tested.
    pub warnings: Vec<String>,
}

impl<'a> RunbookReadiness<'a> {
    /// Tests what the runner and the unfinished steps need.
    pub async fn test(
        invocation: &'a RunbookInvocation<'a>,
        status: &'a SiteStatusResponse,
        record: &RunbookRecord,
        is_outage: bool,
    ) -> Result<Self, CommandError> {
        let user = if is_outage { None } else { Some(RunbookUser::of(invocation.client).await?) };
        let mut readiness = Self { invocation, status, user, problems: Vec::new(), warnings: Vec::new() };
        if is_outage {
            readiness.warnings.push("permissions and locks cannot be tested without a leader".to_owned());
        }
        let key = key_of(&invocation.runbook.name);
        readiness.needs(None, [RunbookNeed::Key(key.clone()), RunbookNeed::Lock(key)]).await?;
        // The databases may be down now, and come up with an earlier step.
        let mut site_is_away = is_outage;
        for index in record.unfinished() {
            let step = &invocation.runbook.steps[index];
            readiness.test_step(step, site_is_away).await?;
            site_is_away |= matches!(step.action, RunbookAction::Return { .. });
        }
        Ok(readiness)
    }

    async fn test_step(&mut self, step: &RunbookStep, site_is_away: bool) -> Result<(), CommandError> {
        let line = Some(step.line);
        match &step.action {
            RunbookAction::Command { run, check } => {
                for command in std::iter::once(run).chain(check).chain(&step.dry_run) {
                    self.test_command(command).await;
                }
                self.test_hidden_failures(run);
                self.needs(line, step.needs_keys.iter().cloned().map(RunbookNeed::Keys)).await?;
            }
            RunbookAction::Names(names) => {
                for (name, target) in names {
                    let pointer = RunbookNeed::Key(format!("/oarlock/names/{name}"));
                    self.needs(line, [pointer, RunbookNeed::Keys(format!("/oarlock/services/{name}/"))])
                        .await?;
                    self.test_health(line, name, target).await;
                }
            }
            RunbookAction::Failover { site, pause } => {
                self.needs(line, [RunbookNeed::Operator]).await?;
                self.test_state_file(line);
                self.test_endpoints(line, site).await;
                if pause.is_none() && self.user.is_some() {
                    self.test_default_pause(line).await?;
                }
            }
            RunbookAction::Switchover { .. } => self.needs(line, [RunbookNeed::Operator]).await?,
            RunbookAction::Return { site } => {
                self.needs(line, [RunbookNeed::Operator]).await?;
                self.test_former_members(line, site).await?;
            }
            RunbookAction::Reconcile { config } => {
                let client = self.invocation.client;
                let config = self.invocation.runbook.directory().join(config);
                // The preflight reports a file that cannot be read.
                let Ok(needs) = journal::needs(client, &config) else { return Ok(()) };
                self.needs(line, needs).await?;
                for problem in journal::database_problems(client, &config).await? {
                    if site_is_away { self.warn(line, &problem) } else { self.fail(line, &problem) }
                }
            }
        }
        Ok(())
    }

    fn fail(&mut self, line: Option<usize>, reason: &str) {
        self.problems.push(self.invocation.runbook.message(line, reason));
    }

    fn warn(&mut self, line: Option<usize>, reason: &str) {
        self.warnings.push(self.invocation.runbook.message(line, reason));
    }

    async fn needs(
        &mut self,
        line: Option<usize>,
        needs: impl IntoIterator<Item = RunbookNeed>,
    ) -> Result<(), Error> {
        for need in needs {
            let Some(user) = &self.user else { break };
            // Several steps may need the same, and one grant serves them all.
            if let Some(missing) = user.lacks(&need).await?
                && !self.problems.iter().any(|known| known.ends_with(&missing))
            {
                self.fail(line, &missing);
            }
        }
        Ok(())
    }

    async fn test_command(&mut self, command: &ShellLine) {
        let line = Some(command.line);
        let directory = self.invocation.runbook.directory();
        if command.exit_on_error.is_none() && program::has_unguarded_lines(&command.text) {
            let advice = "the command has several lines, and only the failure of the last one counts. Set \
                          exit_on_error = true, or false if that is intended";
            self.warn(line, advice);
        }
        let Some(first) = program::first_program(&command.text) else { return };
        if let Err(problem) = shell::find_program(first, directory).await {
            self.fail(line, &problem);
        } else if first.contains('/')
            && let Some(problem) = program::interpreter_problem(&directory.join(first))
        {
            self.fail(line, &format!("the script {first} {problem}"));
        }
    }

    /// Warns of failures that `sh -e` lets pass. Checks are left alone: there, pipes and `&&` are meant as conditions.
    fn test_hidden_failures(&mut self, command: &ShellLine) {
        if command.exit_on_error.unwrap_or_else(|| command.text.trim_start().starts_with("set -e")) {
            for advice in program::failures_hidden_from_errexit(&command.text) {
                self.warn(Some(command.line), advice);
            }
        }
    }

    /// Warns of an unhealthy target. The preflight decides whether a run may begin nevertheless.
    async fn test_health(&mut self, line: Option<usize>, name: &str, target: &str) {
        if self.user.is_some()
            && let Ok(status) = self.invocation.client.registry().name(name).await
            && let Some(problem) = traffic::health_problem(&status, target)
        {
            self.warn(line, &problem);
        }
    }

    /// Opens the state file, or else creates a nameless file in its directory.
    fn test_state_file(&mut self, line: Option<usize>) {
        let path = self.invocation.state_path();
        let opened = if path.exists() {
            std::fs::File::options().append(true).open(&path)
        } else {
            tempfile::tempfile_in(std::path::Path::new(".").join(&path).with_file_name(""))
        };
        if let Err(error) = opened {
            self.fail(line, &super::state_file::cannot_write(&path, &error));
        }
    }

    /// Members tell a client of the others, but in an outage only those of the surviving site can.
    async fn test_endpoints(&mut self, line: Option<usize>, site: &str) {
        let RunbookInvocation { client, common, .. } = self.invocation;
        let asked = common.endpoints.iter().map(|endpoint| client.site_status_of(endpoint, MEMBER_TIMEOUT));
        let answers = futures::future::join_all(asked).await;
        if !answers.iter().flatten().any(|status| status.site == site) {
            self.warn(line, &format!("no endpoint is a member of site {site}; in an outage, you need one"));
        }
    }

    /// Finds the sessions that use a lock or a pool, and whose timeout is too long for a failover without `pause`.
    async fn test_default_pause(&mut self, line: Option<usize>) -> Result<(), Error> {
        let client = self.invocation.client;
        let lists = async { Ok((client.locks().list("").await?, client.pools().list("").await?)) };
        let (locks, pools) = match lists.await {
            // The missing role is reported already.
            Err(error) if is_denied(&error) => return Ok(()),
            lists => lists?,
        };
        let mut sessions = BTreeMap::new();
        for lock in locks {
            let Some(found) = client.locks().describe(lock.name.clone()).await? else { continue };
            for place in found.holders.iter().chain(&found.queue) {
                sessions
                    .entry(place.claim.session)
                    .or_insert_with(|| format!("the lock {}", escaped_line(&lock.name)));
            }
        }
        for pool in pools {
            let (found, _) = client.pools().describe(pool.pool.clone()).await?;
            // An absent member has no session.
            for member in found.members.iter().filter(|member| member.session != 0) {
                sessions
                    .entry(member.session)
                    .or_insert_with(|| format!("the pool {}", escaped_line(&pool.pool)));
            }
        }
        let mut hidden = Vec::new();
        for (session, used) in sessions {
            match client.session_record(session).await {
                Ok(Some(record)) if record.timeout_ms > DEFAULT_PAUSE_MS_MAX => {
                    let seconds = record.timeout_ms.div_ceil(1000);
                    let reason = format!(
                        "the failover would be refused, because a session with a timeout of {seconds} s uses \
                         {used}. Shorten that timeout to 60 s, or set pause in this step"
                    );
                    self.fail(line, &reason);
                }
                Ok(_) => {}
                Err(error) if is_denied(&error) => hidden.push(used),
                Err(error) => return Err(error),
            }
        }
        if let Some(used) = hidden.first() {
            let reason = format!(
                "you may not read {} of the sessions that use locks or pools, such as that of {used}. A timeout \
                 above 60 s would stop the failover, unless you set pause in this step",
                hidden.len()
            );
            self.warn(line, &reason);
        }
        Ok(())
    }

    /// A return waits for all members that the failover has removed.
    async fn test_former_members(&mut self, line: Option<usize>, site: &str) -> Result<(), Error> {
        let former: Vec<_> = self.status.former_members.iter().filter(|member| member.site == site).collect();
        if former.is_empty() {
            return Ok(());
        }
        let answers = self.invocation.client.site_statuses().await?;
        // A new member may have the name of a lost one.
        let has_answered =
            |id| answers.iter().any(|status| status.header.unwrap_or_default().member_id == id);
        // A member that is returning has a new id at the same address.
        let is_returning =
            |urls: &[String]| self.status.members.iter().any(|member| member.peer_urls == urls);
        let silent =
            former.iter().filter(|member| !has_answered(member.id) && !is_returning(&member.peer_urls));
        for name in silent.map(|member| &member.name).collect::<Vec<_>>() {
            let advice = format!("If it is lost for good, run `oarlock site forget {site}`");
            self.fail(line, &format!("{name} of site {site} does not answer, so it cannot return. {advice}"));
        }
        Ok(())
    }
}
