//! Prints unfinished work as a table or as JSON.

use super::name::WorkName;
use crate::args::WorkState;
use crate::output::{self, escaped_line};
use crate::table;
use clap::ValueEnum;
use serde_json::json;
use std::time::SystemTime;

/// An item of unfinished work.
#[derive(Clone, Debug)]
pub struct WorkItem {
    pub name: WorkName,
    pub state: WorkState,
    /// Time at which the work began. `None` if the database does not say.
    pub since: Option<SystemTime>,
    /// Short description of the work.
    pub what: String,
    /// Reason why the work is not done yet. Empty if no problem is known.
    pub reason: String,
}

/// Name of a state, as `--state` accepts it.
fn word(state: WorkState) -> String {
    state.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

/// Prints the items by state and age: those that need an operator come first, the oldest at the top.
pub fn show(mut items: Vec<WorkItem>, is_json: bool) {
    items.sort_by(|one, other| {
        (one.state, one.since, &one.name).cmp(&(other.state, other.since, &other.name))
    });
    if is_json {
        for item in &items {
            output::print_json(&json!({
                "work": item.name.to_string(),
                "state": word(item.state),
                "since_unix_ms": item.since.map(output::unix_ms),
                "what": item.what,
                "reason": item.reason,
            }));
        }
        return;
    }
    let mut rows = table::with_header(&["STATE", "SINCE", "WORK", "WHAT", "REASON"]);
    for item in &items {
        let since = item.since.map(|since| humantime::format_rfc3339_seconds(since).to_string());
        rows.add_row([
            word(item.state),
            since.unwrap_or_default(),
            item.name.to_string(),
            escaped_line(item.what.as_bytes()),
            escaped_line(item.reason.as_bytes()),
        ]);
    }
    table::print(rows, &["SINCE", "WHAT"]);

    if let Some(item) = items.iter().find(|item| item.state == WorkState::SetAside) {
        eprintln!("To retry what is set aside, correct its cause, and run: oarlock work retry {}", item.name);
    }
}
