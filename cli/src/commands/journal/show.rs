//! Prints the reports of the journal for people.

use crate::moment::Moment;
use crate::output::{self, say};
use crate::table;
use oarlock_atomic::journal::{DatabaseReport, FindingState, JournalFinding, JournalReport};
use serde::Serialize;

/// Maximum number of findings in the table.
const FINDINGS_MAX: usize = 50;

pub(super) fn databases(databases: &[DatabaseReport]) {
    let seconds =
        |time: Option<f64>| time.map_or_else(|| "unknown".to_owned(), |time| format!("{time:.1} s"));
    let mut rows = table::with_header(&["DATABASE", "STATE", "NEWEST MARK", "REVISION", "LAG", "LOST"]);
    for DatabaseReport { name, state, mark, lag_seconds, lost_seconds, lost_seconds_max, .. } in databases {
        let (time, revision) =
            mark.map(|mark| (moment(mark.time_ms), mark.revision.to_string())).unwrap_or_default();
        let lost = match (*lost_seconds, *lost_seconds_max) {
            (Some(least), Some(most)) if most > least => format!("{least:.1} to {most:.1} s"),
            (None, Some(most)) if most > 0.0 => format!("at most {most:.1} s"),
            (least, _) => seconds(least),
        };
        rows.add_row([name.clone(), words(state), time, revision, seconds(*lag_seconds), lost]);
    }
    table::print(rows, &["REVISION"]);
}

pub(super) fn report(report: &JournalReport) {
    databases(&report.databases);
    if let Some(cut) = report.cut_ms {
        say!("\ncommon cut: {}", moment(cut));
    }
    for listener in report.listeners.iter().filter(|listener| !listener.compared.is_empty()) {
        let (name, messages, receipts) = (&listener.name, listener.messages, listener.receipts);
        say!("{name}: compared since {}; messages: {messages}, receipts: {receipts}", moment(report.from_ms));
    }
    if report.findings.is_empty() {
        say!("no findings");
        return;
    }
    let mut findings: Vec<&JournalFinding> = report.findings.iter().collect();
    findings.sort_by_key(|finding| finding.state == FindingState::Repaired);
    let mut rows = table::with_header(&["FINDING", "STATE", "LISTENER", "MESSAGE", "DETAIL"]);
    for JournalFinding { kind, state, listener, id, detail, .. } in findings.iter().take(FINDINGS_MAX) {
        let [id, detail] = [id, detail].map(|text| output::escaped_line(text.as_bytes()));
        rows.add_row([words(kind), words(state), listener.clone(), id, detail]);
    }
    say!("");
    table::print(rows, &[]);
    if findings.len() > FINDINGS_MAX {
        say!("and {} more; -o json has all", findings.len() - FINDINGS_MAX);
    }
    let (found, open) = (report.found, report.open.total());
    let repaired = found.total() - open;
    say!(
        "\n{} broken, {} dangling, {} disagreeing; {repaired} repaired, {open} open",
        found.broken,
        found.dangling,
        found.disagreeing
    );
}

fn moment(unix_ms: i64) -> String {
    Moment::from_unix_ms(u64::try_from(unix_ms).unwrap_or(0)).short()
}

/// Returns the name that a kind or a state has in JSON, with blanks between its words.
fn words(name: &impl Serialize) -> String {
    serde_json::json!(name).as_str().unwrap_or_default().replace('_', " ")
}
