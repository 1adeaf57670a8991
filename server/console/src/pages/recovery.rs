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
use oarlock_types::command::{KeyRange, KeyValue};
use serde_json::Value;

const SUMMARIES_PREFIX: &[u8] = b"/oarlock/monitor/sites/";
const RUNS_PREFIX: &[u8] = b"/oarlock/runs/";
/// Number of summaries, and of runs, that are read.
const RECORDS_MAX: usize = 40;
/// Delay of the next summary, in milliseconds, from which the last one counts as stale.
const STALE_AFTER_MS: u64 = 5_000;

/// A summary or a run.
struct RecoveryRecord {
    key: Bytes,
    /// Name of the site or the runbook.
    name: Bytes,
    /// `Null` if the value is not JSON.
    json: Value,
}

impl RecoveryRecord {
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
async fn read(visit: &Visit, prefix: &[u8]) -> PageResult<(Vec<RecoveryRecord>, bool)> {
    let reply = visit.records(KeyRange::prefix(prefix), RECORDS_MAX, false).await?;
    let parse = |record: KeyValue| RecoveryRecord {
        name: record.key.slice(prefix.len()..),
        json: serde_json::from_slice(&record.value).unwrap_or_default(),
        key: record.key,
    };
    Ok((reply.records.into_iter().map(parse).collect(), reply.more))
}

fn rest(more: bool) -> Markup {
    html! { @if more { p.muted { "Further records are not shown." } } }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn whole(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn seconds(value: &Value) -> String {
    value.as_f64().map_or_else(|| "unknown".to_owned(), |seconds| format!("{seconds:.1} s"))
}

fn is_stale(summary: &Value) -> bool {
    let due_ms = whole(&summary["unix_ms"]).saturating_add(whole(&summary["every_ms"]));
    now_ms() > due_ms.saturating_add(STALE_AFTER_MS)
}

fn proposals(summaries: &[RecoveryRecord]) -> Markup {
    if summaries.is_empty() {
        return empty("Proposals are part of the sites' summaries, and there is none.", "");
    }
    let mut rows = Vec::new();
    for summary in summaries {
        rows.extend(items(&summary.json["proposals"]).iter().map(|proposal| {
            html! {
                td { (summary.link()) @if is_stale(&summary.json) { " " (state(Tone::Warning, "stale")) } }
                td { (name(text(&proposal["rule"]))) }
                td { (prose(text(&proposal["reason"]))) }
                td { (relative(whole(&proposal["since_unix_ms"]))) }
                td { code { (prose(text(&proposal["command"]))) } }
            }
        }));
    }
    if rows.is_empty() && summaries.iter().any(|summary| is_stale(&summary.json)) {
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
    let (mut runs, more) = read(visit, RUNS_PREFIX).await?;
    if runs.is_empty() {
        return Ok(empty("No runbook has been run.", ""));
    }
    runs.sort_by_key(|run| std::cmp::Reverse(whole(&run.json["started_unix_ms"])));
    let mut rows = Vec::new();
    for run in &runs {
        let status = match text(&run.json["state"]) {
            "done" if items(&run.json["steps"]).iter().any(is_ignored) => {
                state(Tone::Warning, "done, with failures")
            }
            "done" => state(Tone::Good, "done"),
            "failed" => state(Tone::Bad, "failed"),
            // The runner holds the lock with the key's name.
            "running" => match describe(visit, &run.key, 0).await {
                Ok(lock) if lock.as_ref().is_none_or(|lock| lock.summary.holders == 0) => {
                    state(Tone::Bad, "interrupted")
                }
                _ => state(Tone::Warning, "running"),
            },
            _ => state(Tone::Bad, "invalid record"),
        };
        rows.push(run_row(run, status));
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

/// Returns whether a step has failed under `may_fail`.
fn is_ignored(step: &Value) -> bool {
    text(&step["state"]) == "ignored"
}

/// Describes a database's loss, the worst end first. Release 0.3 has stored only the lower bound.
fn loss(most: &Value, least: &Value) -> String {
    let worst = match most.as_f64() {
        Some(most) if most <= 0.0 => return "nothing".to_owned(),
        Some(most) => format!("up to {:.1} s", (most * 10.0).ceil() / 10.0),
        None => "unknown".to_owned(),
    };
    if least.as_f64() > Some(0.0) { format!("{worst} (at least {})", seconds(least)) } else { worst }
}

fn run_row(run: &RecoveryRecord, status: Markup) -> Markup {
    let (steps, outage) = (items(&run.json["steps"]), &run.json["seconds_without_service"]);
    let is_over = |step: &&Value| matches!(text(&step["state"]), "done" | "skipped" | "ignored");
    let next = steps.iter().find(|step| !is_over(step));
    let lost = run.json["seconds_lost"].as_object().into_iter().flatten().take(RECORDS_MAX);
    let most = &run.json["seconds_lost_max"];
    html! {
        td { (run.link()) }
        td { (status) }
        td {
            (steps.iter().filter(is_over).count()) " of " (steps.len())
            @if let Some(step) = next {
                ", at " (name(text(&step["name"])))
                @if !text(&step["detail"]).is_empty() { ": " (prose(text(&step["detail"]))) }
            }
            @if let Some(step) = steps.iter().find(|step| is_ignored(step)) {
                "; failed: " (name(text(&step["name"])))
            }
        }
        td { (relative(whole(&run.json["started_unix_ms"]))) " by " (name(text(&run.json["by"]))) }
        td { @if outage.is_null() { (none()) } @else { (seconds(outage)) } }
        td { (commas(lost.map(|(database, lost)| html! { (name(database)) " " (loss(&most[database], lost)) }))) }
    }
}

fn sites(summaries: &[RecoveryRecord]) -> Markup {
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

fn site_rows(summary: &RecoveryRecord) -> Vec<Markup> {
    let json = &summary.json;
    let row = |kind: &str, part: &Value, status: Markup, detail: Markup| {
        html! { td { (summary.link()) } td { (kind) " " (name(text(&part["name"]))) } td { (status) } td { (detail) } }
    };
    let age = if is_stale(json) { state(Tone::Bad, "stale") } else { state(Tone::Good, "current") };
    let source = html! {
        (relative(whole(&json["unix_ms"]))) " by " (name(text(&json["worker"])))
        @for error in items(&json["errors"]).iter().take(2) { "; " (prose(text(error))) }
    };
    let mut rows = vec![row("summary", &Value::Null, age, source)];
    for site in items(&json["sites"]).iter().filter(|site| site["name"] == json["site"]) {
        let (members, silent) = (whole(&site["members"]), whole(&site["silent"]));
        let answering = format!("{} of {members} answer", members.saturating_sub(silent));
        let role = html! { @if site["leads"] == true { "leads" } @else { "follows, lag " (seconds(&site["lag_seconds"])) } };
        rows.push(row(
            "members",
            &Value::Null,
            state(if silent == 0 { Tone::Good } else { Tone::Warning }, &answering),
            role,
        ));
    }
    for rule in items(&json["rules"]) {
        let status = match text(&rule["state"]) {
            "ok" => state(Tone::Good, "ok"),
            "pending" => state(Tone::Warning, "pending"),
            "firing" => state(Tone::Bad, "firing"),
            _ => state(Tone::Warning, "unknown"),
        };
        rows.push(row("rule", rule, status, prose(text(&rule["detail"]))));
    }
    for database in items(&json["databases"]) {
        let tone = if database["lag_seconds"].is_null() { Tone::Warning } else { Tone::Plain };
        let status = state(tone, &format!("lag {}", seconds(&database["lag_seconds"])));
        rows.push(row("database", database, status, prose(text(&database["error"]))));
    }
    for service in items(&json["services"]) {
        let (usable, standby) = (whole(&service["usable"]), whole(&service["standby"]));
        let tone = match usable.saturating_add(standby) {
            0 => Tone::Bad,
            healthy if healthy < whole(&service["instances"]) => Tone::Warning,
            _ => Tone::Good,
        };
        let status =
            state(tone, &format!("{} of {} usable", number(usable), number(whole(&service["instances"]))));
        let on_standby = (standby > 0).then(|| html! { (number(standby)) " on standby" });
        let problems = items(&service["problems"]).iter().take(3).map(|problem| prose(text(problem)));
        rows.push(row("service", service, status, commas(on_standby.into_iter().chain(problems))));
    }
    rows
}
