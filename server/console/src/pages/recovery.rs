//! Disaster recovery: runs that rules propose, the latest run of each runbook, and the summaries of the sites.
//!
//! Agents and `oarlock runbook` keep these records as keys with JSON. The page starts nothing, because the commands of a
//! runbook run on an operator's machine.

use super::key::key_address;
use super::locks::describe;
use crate::error::PageResult;
use crate::text::{name, number, prose, relative};
use crate::visit::Visit;
use crate::widgets::TableColumn::Text;
use crate::widgets::{PageContent, Tone, commas, empty, heading, none, section, short_table, state};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_base::wall_clock::now_ms;
use oarlock_proto::records::monitor::{MonitorSummary, SUMMARIES_PREFIX};
use oarlock_proto::records::runs::{RUNS_PREFIX, RunbookRecord, RunbookState, RunbookStepState};
use oarlock_types::command::{KeyRange, KeyValue};
use serde::de::DeserializeOwned;

/// Number of summaries, and of runs, that are read.
const RECORDS_MAX: usize = 40;

/// A summary or a run.
struct RecoveryRecord<T> {
    key: Bytes,
    /// Name of the site or the runbook.
    name: Bytes,
    /// `None` if the value is not such a record.
    parsed: Option<T>,
}

impl<T> RecoveryRecord<T> {
    fn link(&self) -> Markup {
        html! { a href=(key_address(&self.key)) { (name(&self.name)) } }
    }
}

/// Renders the page.
pub async fn overview(visit: &Visit) -> PageResult<PageContent> {
    let (proposed, sites) = match read(visit, SUMMARIES_PREFIX).await {
        Ok((summaries, more)) => (proposals(&summaries), html! { (sites(&summaries)) (rest(more)) }),
        Err(error) => (error.markup(), error.markup()),
    };
    let body = html! {
        (section("Proposed runs", Ok(proposed)))
        (section("Runs", runs(visit).await))
        (section("Sites", Ok(sites)))
    };
    let command = "oarlock monitor status".to_owned();
    Ok(PageContent { heading: heading(&[], html! { "Disaster recovery" }), body, command })
}

/// Reads the first records below a prefix, and tells whether more follow.
async fn read<T: DeserializeOwned>(
    visit: &Visit,
    prefix: &str,
) -> PageResult<(Vec<RecoveryRecord<T>>, bool)> {
    let reply = visit.records(KeyRange::prefix(prefix.as_bytes()), RECORDS_MAX, false).await?;
    let parse = |record: KeyValue| RecoveryRecord {
        name: record.key.slice(prefix.len()..),
        parsed: serde_json::from_slice(&record.value).ok(),
        key: record.key,
    };
    Ok((reply.records.into_iter().map(parse).collect(), reply.more))
}

fn rest(more: bool) -> Markup {
    html! { @if more { p.muted { "Further records are not shown." } } }
}

fn seconds(value: Option<f64>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |seconds| format!("{seconds:.1} s"))
}

/// Returns whether a summary is overdue or invalid.
fn is_stale(summary: &RecoveryRecord<MonitorSummary>) -> bool {
    summary.parsed.as_ref().is_none_or(|summary| summary.is_stale(now_ms()))
}

fn proposals(summaries: &[RecoveryRecord<MonitorSummary>]) -> Markup {
    if summaries.is_empty() {
        return empty("No site has a monitor that reports here, so none can propose a run.", "");
    }
    let mut rows = Vec::new();
    for summary in summaries {
        rows.extend(summary.parsed.iter().flat_map(|parsed| &parsed.proposals).map(|proposal| {
            html! {
                td { (summary.link()) @if is_stale(summary) { " " (state(Tone::Warning, "stale")) } }
                td { (name(&proposal.rule)) }
                td { (prose(&proposal.reason)) }
                td { (relative(proposal.since_unix_ms)) }
                td { code { (prose(&proposal.command)) } }
            }
        }));
    }
    if rows.is_empty() && summaries.iter().any(is_stale) {
        return empty(
            "A summary is stale, so proposals may be missing. The site's agents print new ones.",
            "",
        );
    }
    if rows.is_empty() {
        return empty("No rule proposes a run.", "");
    }
    let columns = [Text("Site"), Text("Rule"), Text("Reason"), Text("Since"), Text("To start it")];
    short_table("Proposed runs", &columns, &rows, rows.len())
}

async fn runs(visit: &Visit) -> PageResult<Markup> {
    let (mut runs, more) = read::<RunbookRecord>(visit, RUNS_PREFIX).await?;
    if runs.is_empty() {
        return Ok(empty("No runbook has been run.", ""));
    }
    runs.sort_by_key(|run| std::cmp::Reverse(run.parsed.as_ref().map(|record| record.started_unix_ms)));
    let mut rows = Vec::new();
    for run in &runs {
        let Some(record) = &run.parsed else {
            rows.push(html! { td { (run.link()) } td colspan="5" { (state(Tone::Bad, "invalid record")) } });
            continue;
        };
        let status = match record.state {
            RunbookState::Done if record.ignored_failures() > 0 => {
                state(Tone::Warning, "done, with failures")
            }
            RunbookState::Done => state(Tone::Good, "done"),
            RunbookState::Failed => state(Tone::Bad, "failed"),
            // The runner holds the lock with the key's name.
            RunbookState::Running => match describe(visit, &run.key, 0).await {
                Ok(lock) if lock.as_ref().is_none_or(|lock| lock.summary.holders == 0) => {
                    state(Tone::Bad, "interrupted")
                }
                _ => state(Tone::Warning, "running"),
            },
        };
        rows.push(html! { td { (run.link()) } td { (status) } (run_cells(record)) });
    }
    let columns = [
        Text("Runbook"),
        Text("State"),
        Text("Steps"),
        Text("Started"),
        Text("Without service"),
        Text("Lost"),
    ];
    Ok(html! { (short_table("Runs", &columns, &rows, rows.len())) (rest(more)) })
}

fn run_cells(record: &RunbookRecord) -> Markup {
    let unfinished = record.unfinished();
    let next = unfinished.first().map(|index| &record.steps[*index]);
    let lost = record.seconds_lost.keys().take(RECORDS_MAX);
    html! {
        td {
            (record.steps.len() - unfinished.len()) " of " (record.steps.len())
            @if let Some(step) = next {
                ", at " (name(&step.name))
                @if !step.detail.is_empty() { ": " (prose(&step.detail)) }
            }
            @if let Some(step) = record.steps.iter().find(|step| step.state == RunbookStepState::Ignored) {
                "; failed: " (name(&step.name))
            }
        }
        td { (relative(record.started_unix_ms)) " by " (name(&record.by)) }
        td { @match record.seconds_without_service { None => (none()), outage => (seconds(outage)) } }
        td { (commas(lost.map(|database| html! { (name(database)) " " (record.loss_in_words(database)) }))) }
    }
}

fn sites(summaries: &[RecoveryRecord<MonitorSummary>]) -> Markup {
    if summaries.is_empty() {
        return empty("No site has a summary. An agent with a table [monitor] publishes one.", "");
    }
    // The rows of all sites take turns, so that a long list of one site does not push out the others.
    let mut rows: Vec<(usize, usize, Markup)> = Vec::new();
    for (site, summary) in summaries.iter().enumerate() {
        rows.extend(site_rows(summary).into_iter().enumerate().map(|(rank, row)| (rank, site, row)));
    }
    let total = rows.len();
    rows.sort_by_key(|(rank, ..)| *rank);
    rows.truncate(crate::widgets::PAGE_ROWS / 2);
    rows.sort_by_key(|(_, site, _)| *site);
    let rows: Vec<Markup> = rows.into_iter().map(|(.., row)| row).collect();
    short_table("Sites", &[Text("Site"), Text("Part"), Text("State"), Text("Detail")], &rows, total)
}

fn site_rows(stored: &RecoveryRecord<MonitorSummary>) -> Vec<Markup> {
    let row = |kind: &str, part: &str, status: Markup, detail: Markup| {
        html! { td { (stored.link()) } td { (kind) " " (name(part)) } td { (status) } td { (detail) } }
    };
    let Some(summary) = &stored.parsed else {
        return vec![row("summary", "", state(Tone::Bad, "invalid record"), html! {})];
    };
    let age = if is_stale(stored) { state(Tone::Bad, "stale") } else { state(Tone::Good, "current") };
    let source = html! {
        (relative(summary.unix_ms)) " by " (name(&summary.worker))
        @for error in summary.errors.iter().take(2) { "; " (prose(error)) }
    };
    let mut rows = vec![row("summary", "", age, source)];
    for site in summary.sites.iter().filter(|site| site.name == summary.site) {
        let answering =
            format!("{} of {} answer", (site.members as usize).saturating_sub(site.silent), site.members);
        let status = state(if site.silent == 0 { Tone::Good } else { Tone::Warning }, &answering);
        let role = html! { @if site.leads { "leads" } @else { "follows, lag " (seconds(site.lag_seconds)) } };
        rows.push(row("members", "", status, role));
    }
    for rule in &summary.rules {
        let status = match rule.state.as_str() {
            "ok" => state(Tone::Good, "ok"),
            "pending" => state(Tone::Warning, "pending"),
            "firing" => state(Tone::Bad, "firing"),
            _ => state(Tone::Warning, "unknown"),
        };
        rows.push(row("rule", &rule.name, status, prose(&rule.detail)));
    }
    for database in &summary.databases {
        let tone = if database.lag_seconds.is_none() { Tone::Warning } else { Tone::Plain };
        let status = state(tone, &format!("lag {}", seconds(database.lag_seconds)));
        rows.push(row(
            "database",
            &database.name,
            status,
            prose(database.error.as_deref().unwrap_or_default()),
        ));
    }
    for service in &summary.services {
        let tone = match service.usable.saturating_add(service.standby) {
            0 => Tone::Bad,
            healthy if healthy < service.instances => Tone::Warning,
            _ => Tone::Good,
        };
        let usable =
            format!("{} of {} usable", number(service.usable.into()), number(service.instances.into()));
        let on_standby =
            (service.standby > 0).then(|| html! { (number(service.standby.into())) " on standby" });
        let problems = service.problems.iter().take(3).map(|problem| prose(problem));
        let detail = commas(on_standby.into_iter().chain(problems));
        rows.push(row("service", &service.name, state(tone, &usable), detail));
    }
    rows
}
