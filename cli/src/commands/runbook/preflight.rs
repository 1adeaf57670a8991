//! Finds, before the first step, the reasons why the remaining steps of a run would fail.

use super::file::{Runbook, RunbookAction, RunbookStep};
use super::record::RunbookRecord;
use super::{journal, shell, sites, traffic};
use crate::error::CommandError;
use oarlock_client::Client;
use oarlock_client::wire::SiteStatusResponse;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time that agents get to register their instances again after a failover, or after the return of their site.
const REGISTRATION_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster as a run finds it.
pub(super) struct RunbookPreflight<'a> {
    pub client: &'a Client,
    pub runbook: &'a Runbook,
    pub status: &'a SiteStatusResponse,
    /// The leading site is gone, so nothing can be written before the failover.
    pub is_outage: bool,
}

impl RunbookPreflight<'_> {
    /// Fails with all problems of the unfinished steps, each with its line.
    pub async fn check(&self, record: &RunbookRecord) -> Result<(), CommandError> {
        let problems = self.problems(record).await?;
        if problems.is_empty() { Ok(()) } else { Err(CommandError::ConditionFailed(problems.join("\n"))) }
    }

    /// Returns the problems of the unfinished steps, each with the file and the line.
    pub async fn problems(&self, record: &RunbookRecord) -> Result<Vec<String>, CommandError> {
        let mut problems = Vec::new();
        let is_return = |step: &RunbookStep| matches!(step.action, RunbookAction::Return { .. });
        let agents_reconnect = record.outage_unix_ms.is_some() || self.runbook.steps.iter().any(is_return);
        let wait = if agents_reconnect { REGISTRATION_TIME } else { Duration::ZERO };
        // Instances cannot be listed without a leader, and those of a removed site cannot register. The run checks its
        // names again after the failover or the return.
        let mut targets_by = (!self.is_outage).then(|| Instant::now() + wait);
        for index in record.unfinished() {
            let step = &self.runbook.steps[index];
            problems.extend(self.order_problem(index).map(|problem| (step.line, problem)));
            problems.extend(self.step_problems(record, index, targets_by).await?);
            if matches!(&step.action, RunbookAction::Return { site } if !sites::has_returned(self.status, site))
            {
                targets_by = None;
            }
        }
        Ok(problems.iter().map(|(line, why)| self.runbook.message(Some(*line), why)).collect())
    }

    /// Finds a step that needs the cluster, but comes before the failover.
    fn order_problem(&self, index: usize) -> Option<String> {
        let (step, (failover, site)) = (&self.runbook.steps[index], self.runbook.failover()?);
        let needs_cluster = !matches!(step.action, RunbookAction::Command { .. });
        (index < failover && needs_cluster && !step.may_fail).then(|| {
            format!("this step needs a cluster with a leader, so it must come after \"failover {site}\"")
        })
    }

    /// Returns the problems of a step, with their lines. Its targets must be ready by `targets_by`, if that is set.
    async fn step_problems(
        &self,
        record: &RunbookRecord,
        index: usize,
        targets_by: Option<Instant>,
    ) -> Result<Vec<(usize, String)>, CommandError> {
        let step = &self.runbook.steps[index];
        let mut problems = Vec::new();
        match &step.action {
            RunbookAction::Command { run, check } => {
                for command in std::iter::once(run).chain(check) {
                    let problem = shell::validate(command, self.runbook.directory()).await.err();
                    problems.extend(problem.map(|problem| (command.line, problem)));
                }
            }
            RunbookAction::Names(names) => {
                let (Some(deadline), false) = (targets_by, step.may_fail) else { return Ok(problems) };
                for (name, target) in names {
                    problems.extend(
                        self.target_problem(record, index, name, target, deadline)
                            .await?
                            .map(|why| (step.line, why)),
                    );
                }
            }
            RunbookAction::Failover { site, .. }
            | RunbookAction::Switchover { site }
            | RunbookAction::Return { site } => {
                let is_returned =
                    |step: &RunbookStep| step.action == RunbookAction::Return { site: site.clone() };
                let problem = self.site_problem(site, self.runbook.steps.iter().any(is_returned));
                problems.extend(problem.map(|problem| (step.line, problem)));
            }
            RunbookAction::Reconcile { config } => {
                let problem = journal::validate(&self.runbook.directory().join(config)).err();
                problems.extend(problem.map(|problem| (step.line, problem)));
            }
        }
        Ok(problems)
    }

    async fn target_problem(
        &self,
        record: &RunbookRecord,
        index: usize,
        name: &str,
        target: &str,
        deadline: Instant,
    ) -> Result<Option<String>, CommandError> {
        loop {
            let status = self.client.registry().name(name).await;
            let problem = match status.and_then(|status| status.check_target(target).map(|()| status)) {
                Ok(status) if traffic::needs_healthy_target(self.runbook, record, index, &status, target) => {
                    traffic::health_problem(&status, target)
                }
                Ok(_) => None,
                Err(oarlock_client::Error::Invalid { message }) => Some(message),
                Err(error) => return Err(error.into()),
            };
            if problem.is_none() || Instant::now() >= deadline {
                return Ok(problem);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn site_problem(&self, site: &str, is_returned: bool) -> Option<String> {
        let SiteStatusResponse { sites, former_members, .. } = self.status;
        let former = former_members.iter().map(|member| member.site.as_str());
        let known: BTreeSet<&str> = sites.iter().map(|site| site.name.as_str()).chain(former).collect();
        match sites.iter().find(|progress| progress.name == site) {
            _ if !known.contains(site) => {
                let known: Vec<&str> = known.into_iter().collect();
                Some(format!("there is no site {site:?}; the sites are {}", known.join(", ")))
            }
            _ if is_returned || self.is_outage || self.status.leading_site == site => None,
            None => {
                Some(format!("a failover has removed site {site}; add the step site = \"return {site}\""))
            }
            Some(progress) if !progress.reachable => Some(format!("site {site} does not answer")),
            Some(_) => None,
        }
    }
}
