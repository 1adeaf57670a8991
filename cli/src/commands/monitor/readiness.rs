//! Finds the mistakes in `[monitor]` that would show only when a rule should page somebody.

use crate::commands::agent_file::{MonitorRuleSection, MonitorSection};
use crate::commands::runbook;
use crate::text;
use oarlock_client::wire::SiteStatusResponse;
use std::collections::BTreeSet;
use std::path::Path;

/// The programs, files and sites that a table `[monitor]` names.
pub(super) struct MonitorReadiness {
    /// Reason why nobody would be paged.
    pub notify_problem: Option<String>,
    /// Doubts about rules. A proposed runbook may rightly be on another machine, so its absence is no error.
    pub rule_warnings: Vec<String>,
    sites: BTreeSet<String>,
}

impl MonitorReadiness {
    pub(super) fn of(monitor: &MonitorSection) -> Self {
        let missing = monitor.notify.first().filter(|program| !text::is_program(program));
        let notify_problem =
            missing.map(|program| format!("the program {program} of notify is missing, or not executable"));
        let mut rule_warnings = Vec::new();
        for rule in &monitor.rule {
            let doubts = runbook_doubt(rule).into_iter().chain(query_doubt(rule));
            rule_warnings.extend(doubts.map(|doubt| format!("rule {}: {doubt}", rule.name)));
        }
        let lagging = monitor.rule.iter().filter_map(|rule| rule.site_lag.clone());
        Self { notify_problem, rule_warnings, sites: lagging.chain([monitor.site.clone()]).collect() }
    }

    /// Returns a warning for each site that the cluster does not know.
    pub(super) fn site_warnings(&self, status: &SiteStatusResponse) -> Vec<String> {
        let former = status.former_members.iter().map(|member| member.site.as_str());
        let known: BTreeSet<&str> =
            status.sites.iter().map(|site| site.name.as_str()).chain(former).collect();
        let names = Vec::from_iter(known.iter().copied()).join(", ");
        let unknown = self.sites.iter().filter(|site| !known.contains(site.as_str()));
        unknown.map(|site| format!("the cluster has no site {site:?}; its sites are {names}")).collect()
    }
}

pub(super) fn warn(warnings: impl IntoIterator<Item = impl std::fmt::Display>) {
    warnings.into_iter().for_each(|warning| eprintln!("warning: [monitor]: {warning}"));
}

fn runbook_doubt(rule: &MonitorRuleSection) -> Option<String> {
    let path = Path::new(&rule.propose);
    if !path.is_file() {
        return Some(format!("the runbook {} is not on this machine", rule.propose));
    }
    match runbook::orders_failover(path) {
        Err(error) => Some(error.to_string()),
        Ok(true) if rule.usable.is_some() => Some(format!(
            "usable is measured only while a site leads, and then the failover in {} is refused. Propose a runbook \
             with a switchover",
            rule.propose
        )),
        Ok(_) => None,
    }
}

/// Warns of a query that was copied from an alert, whose comparison returns nothing while all is well.
fn query_doubt(rule: &MonitorRuleSection) -> Option<String> {
    let query = rule.query.as_ref()?;
    // The braces of selectors contain `!=`, too.
    let outside: String = query.split(['{', '}']).step_by(2).collect();
    let compares = ["<", ">", "==", "!="].iter().any(|operator| outside.contains(operator));
    let filters = compares && !outside.split_whitespace().any(|word| word.ends_with("bool"));
    (filters && rule.if_empty.is_none()).then(|| {
        "a comparison in a query returns nothing while all is well, and the rule would never stop firing. Set \
         if_empty = \"ok\""
            .to_owned()
    })
}
