//! name: points the traffic of a service at one site's entrance, or at the responders that answer 503.

use super::listing::print_list;
use crate::args::{CommonArgs, NameVerb};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, escaped_line, say};
use crate::table;
use oarlock_client::registry::NameStatus;
use serde_json::{Value, json};
use std::process::ExitCode;

/// Runs a verb on names.
pub async fn run(common: &CommonArgs, verb: NameVerb) -> ExitResult {
    match verb {
        NameVerb::Point { name, target, dry_run } => point(common, &name, &target, dry_run).await,
        NameVerb::Ls => ls(common).await,
    }
}

async fn point(common: &CommonArgs, name: &str, target: &str, is_dry_run: bool) -> ExitResult {
    let registry = common.connect().await?.registry();
    let before = registry.name(name).await?;
    before.check_target(target).map_err(|error| CommandError::NotFound(error.to_string()))?;
    let status = if is_dry_run { before.clone() } else { registry.point(name, target).send().await? };
    let healthy = status.healthy_of(target).count();
    if common.is_json() {
        let mut document = as_json(&status);
        document["healthy"] = json!(healthy);
        document["before"] = json!(before.target);
        output::print_json(&document);
    } else if is_dry_run {
        say!("{name} can be pointed at {target}");
    } else {
        let before = before.target.filter(|before| before != target);
        let before = before.map(|before| format!(" (before: {})", escaped_line(before.as_bytes())));
        say!("{name} points at {target}{}", before.unwrap_or_default());
    }
    if healthy == 0 {
        eprintln!("no instance of {target} is healthy yet; see `oarlock service resolve {name} --all`");
    }
    Ok(ExitCode::SUCCESS)
}

async fn ls(common: &CommonArgs) -> ExitResult {
    let registry = common.connect().await?.registry();
    let mut table = table::with_header(&["name", "points at", "answers with", "targets"]);
    for name in registry.names().await? {
        let status = registry.name(&name).await?;
        if common.is_json() {
            output::print_json(&as_json(&status));
            continue;
        }
        let addresses =
            if status.usable().next().is_some() { addresses(&status) } else { vec!["nothing".into()] };
        let targets = Vec::from_iter(status.targets()).join(", ");
        let cells = [name, status.target.unwrap_or_default(), addresses.join(", "), targets];
        table.add_row(cells.map(|cell| escaped_line(cell.as_bytes())));
    }
    if !common.is_json() {
        print_list(table, &["targets"], "no name points anywhere; see `oarlock name point --help`");
    }
    Ok(ExitCode::SUCCESS)
}

fn addresses(status: &NameStatus) -> Vec<String> {
    status.usable().map(|listed| listed.record.authority()).collect()
}

fn as_json(status: &NameStatus) -> Value {
    json!({
        "name": status.name, "target": status.target, "addresses": addresses(status), "targets": status.targets(),
    })
}
