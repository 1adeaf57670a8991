//! service: registers, finds and manages instances of services.

mod own_address;
mod register;
mod register_args;
mod resolve;

pub(super) use register::{drain_all, is_same_state};

use super::listing::print_list;
use crate::args::{CommonArgs, ServiceVerb};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::table;
use oarlock_client::registry::{Health, Listed};
use serde_json::{Value, json};
use std::process::ExitCode;

/// Runs a verb on services.
pub async fn run(common: &CommonArgs, verb: ServiceVerb) -> Result<ExitCode, CommandError> {
    match verb {
        ServiceVerb::Register(args) => register::run(common, args).await,
        ServiceVerb::Resolve(args) => resolve::run(common, args).await,
        ServiceVerb::Ls => ls(common).await,
        ServiceVerb::Watch { service, count } => resolve::watch(common, &service, count).await,
        ServiceVerb::Health { service, instance, state, reason } => {
            health(common, &service, &instance, state.into(), &reason).await
        }
        ServiceVerb::Deregister { service, instance } => deregister(common, &service, &instance).await,
    }
}

async fn ls(common: &CommonArgs) -> Result<ExitCode, CommandError> {
    let registry = common.connect().await?.registry();
    let mut table = table::with_header(&["service", "instances", "usable"]);
    for service in registry.services().await?.into_keys() {
        let instances = registry.instances(&service).await?;
        let usable = instances.iter().filter(|listed| listed.record.health.is_usable()).count();
        if common.is_json() {
            output::print_json(
                &json!({ "service": service, "instances": instances.len(), "usable": usable }),
            );
        } else {
            table.add_row([service, instances.len().to_string(), usable.to_string()]);
        }
    }
    if !common.is_json() {
        print_list(table, &[], "no service is registered");
    }
    Ok(ExitCode::SUCCESS)
}

async fn health(
    common: &CommonArgs,
    service: &str,
    instance: &str,
    health: Health,
    reason: &str,
) -> Result<ExitCode, CommandError> {
    let reason = if health == Health::Passing { "" } else { reason };
    let registry = common.connect().await?.registry();
    let before = registry.impose(service, instance, health, reason).await?;
    let before = before.ok_or_else(|| no_such(service, instance))?;
    if common.is_json() {
        output::print_json(&json!({ "health": health.word(), "before": before.health.word() }));
    } else {
        say!("{} (it was {})", health.word(), before.health.word());
    }
    Ok(ExitCode::SUCCESS)
}

async fn deregister(common: &CommonArgs, service: &str, instance: &str) -> Result<ExitCode, CommandError> {
    if !common.connect().await?.registry().remove(service, instance).await? {
        return Err(no_such(service, instance));
    }
    if common.is_json() {
        output::print_json(&json!({ "deregistered": format!("{service}/{instance}") }));
    } else {
        say!("deregistered");
    }
    Ok(ExitCode::SUCCESS)
}

fn no_such(service: &str, instance: &str) -> CommandError {
    CommandError::NotFound(format!(
        "{service} has no instance {instance}; see `oarlock service resolve {service} --all`"
    ))
}

/// An instance as JSON: its record, and its name, also in the field `name` as over HTTP.
fn as_json(listed: &Listed) -> Value {
    // This never fails: a record is plain data.
    let mut document = serde_json::to_value(&listed.record).unwrap_or_default();
    document["instance"] = json!(listed.id);
    document["name"] = json!(listed.id);
    document
}
