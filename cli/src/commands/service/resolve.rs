//! service resolve, watch: show the instances of a service, and their changes.

use super::as_json;
use crate::args::{CommonArgs, ResolveArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::table;
use futures::StreamExt;
use oarlock_client::registry::{Change, Listed};
use serde_json::json;
use std::process::ExitCode;

/// Prints the usable instances of a service, or all.
pub(super) async fn run(common: &CommonArgs, args: ResolveArgs) -> Result<ExitCode, CommandError> {
    let registry = common.connect().await?.registry();
    let instances = if args.all {
        registry.instances(&args.service).await?
    } else {
        let mut resolver = registry.resolver(&args.service).zone(args.zone.clone().unwrap_or_default());
        for tag in &args.tag {
            resolver = resolver.tag(tag.clone());
        }
        resolver.start().await?.usable()
    };
    if instances.is_empty() {
        let all = if args.all { Vec::new() } else { registry.instances(&args.service).await? };
        return Err(CommandError::NotFound(why_none(&args, &all)));
    }
    if common.is_json() {
        instances.iter().map(as_json).for_each(|document| output::print_json(&document));
        return Ok(ExitCode::SUCCESS);
    }
    let header = ["instance", "address", "health", "zone", "weight", "tags", "reason"];
    let mut table = table::with_header(&header);
    for Listed { id, record } in instances {
        let (address, weight) = (record.authority(), record.weight.to_string());
        let (health, tags) = (record.health.word().to_owned(), record.tags.join(","));
        table.add_row([id, address, health, record.zone, weight, tags, record.health_reason]);
    }
    table::print(table, &["weight", "zone"]);
    Ok(ExitCode::SUCCESS)
}

/// Says why no instance was found, given all instances of the service.
fn why_none(args: &ResolveArgs, all: &[Listed]) -> String {
    let service = &args.service;
    if all.is_empty() {
        return format!("no instance of {service} is registered; `oarlock service ls` lists the services");
    }
    let has_tags = |listed: &Listed| args.tag.iter().all(|tag| listed.record.tags.contains(tag));
    let missing = if all.iter().any(has_tags) { "healthy instance" } else { "instance" };
    let tags =
        if args.tag.is_empty() { String::new() } else { format!(" tagged {}", args.tag.join(" and ")) };
    format!(
        "{service} has no {missing}{tags} ({} registered); see `oarlock service resolve {service} --all`",
        all.len()
    )
}

/// Prints the present instances and then changes, until interrupted or until `count` lines were printed.
pub(super) async fn watch(
    common: &CommonArgs,
    service: &str,
    count: Option<u64>,
) -> Result<ExitCode, CommandError> {
    let resolver = common.connect().await?.registry().resolver(service).start().await?;
    let mut changes = resolver.changes();
    let mut left = count.unwrap_or(u64::MAX);
    while left > 0 {
        let Some(change) = changes.next().await else { break };
        print(common, &change);
        left -= 1;
    }
    Ok(ExitCode::SUCCESS)
}

fn print(common: &CommonArgs, change: &Change) {
    // `event` has the words of `oarlock watch`, and of the stream over HTTP.
    let (word, event, listed) = match change {
        Change::Set(listed) => ("set", "put", listed),
        Change::Gone(listed) => ("gone", "delete", listed),
    };
    if common.is_json() {
        output::print_json(&json!({ "change": word, "event": event, "instance": as_json(listed) }));
        return;
    }
    let Listed { id, record } = listed;
    let why = match record.health_reason.as_str() {
        "" => String::new(),
        reason => format!("\t({reason})"),
    };
    match change {
        Change::Set(_) => say!("SET\t{id}\t{}\t{}{why}", record.authority(), record.health.word()),
        Change::Gone(_) => say!("GONE\t{id}\t{}", record.authority()),
    }
}
