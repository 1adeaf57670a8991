//! name: points the traffic of a service at one site's entrance, or at the responders that answer 503.

use super::listing::print_list;
use super::outage_reader::OutageReader;
use crate::args::{CommonArgs, NameVerb};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, escaped_line, say};
use crate::table;
use oarlock_client::registry::{Listed, NameStatus};
use oarlock_client::{KeyValue, prefix};
use serde_json::{Value, json};
use std::process::ExitCode;

const NAMES_PREFIX: &str = "/oarlock/names/";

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

/// Reads all names. Without a leader, they come from a member's own copy.
async fn read_names(common: &CommonArgs) -> Result<Vec<NameStatus>, CommandError> {
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    let mut reader = OutageReader::new(&client, common.timeout);
    let pointers = reader.read(prefix(NAMES_PREFIX)).await?;
    let mut statuses = Vec::new();
    if reader.is_confirmed() {
        for name in client.registry().names().await? {
            statuses.push(client.registry().name(&name).await?);
        }
        return Ok(statuses);
    }
    for pointer in pointers {
        let name = String::from_utf8_lossy(&pointer.key[NAMES_PREFIX.len()..]).into_owned();
        let value: Value = serde_json::from_slice(&pointer.value).unwrap_or_default();
        let service = format!("/oarlock/services/{name}/");
        let listed = |stored: &KeyValue| {
            let id = String::from_utf8_lossy(&stored.key[service.len()..]).into_owned();
            Some(Listed { id, record: serde_json::from_slice(&stored.value).ok()? })
        };
        let instances = reader.read(prefix(service.clone())).await?.iter().filter_map(listed).collect();
        statuses.push(NameStatus { name, target: value["target"].as_str().map(str::to_owned), instances });
    }
    Ok(statuses)
}

async fn ls(common: &CommonArgs) -> ExitResult {
    let mut table = table::with_header(&["name", "points at", "answers with", "targets"]);
    for status in read_names(common).await? {
        if common.is_json() {
            output::print_json(&as_json(&status));
            continue;
        }
        let addresses =
            if status.usable().next().is_some() { addresses(&status) } else { vec!["nothing".into()] };
        let targets = Vec::from_iter(status.targets()).join(", ");
        let cells = [status.name, status.target.unwrap_or_default(), addresses.join(", "), targets];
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
