//! Registered services, with their usable and unusable instances.

use super::key::key_address;
use crate::address::page;
use crate::error::PageResult;
use crate::text::{command, name, number};
use crate::visit::Visit;
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{
    LIST_BUDGET, PAGE_ROWS, PageContent, TABLE_BUDGET, Tone, empty, heading, heading_below, link, optional,
    paged_table, session_link, state,
};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_proto::registry::{self, Instance};
use oarlock_types::auth::SERVICES;
use oarlock_types::command::{KeyRange, KeyValue};

/// Number of instances that the list reads.
const INSTANCES_MAX: usize = 2000;

/// Returns the keys with a prefix, or those of them that follow `after`.
pub fn keys_after(prefix: &[u8], after: Option<Bytes>) -> KeyRange {
    let all = KeyRange::prefix(prefix);
    after.filter(|after| after.starts_with(prefix)).and_then(|after| all.after(after, false)).unwrap_or(all)
}

fn instance(record: &KeyValue) -> Option<Instance> {
    serde_json::from_slice(&record.value).ok()
}

/// Renders the list.
pub async fn list(visit: &Visit) -> PageResult<PageContent> {
    let body = listing(visit).await.unwrap_or_else(|error| error.markup());
    Ok(PageContent { heading: heading(&[], html! { "Services" }), body, command: command("service ls", &[]) })
}

async fn listing(visit: &Visit) -> PageResult<Markup> {
    // All names of instances are ASCII, so they precede this byte.
    let after =
        visit.query.get("after-service").map(|service| [SERVICES, &service, b"/\xff"].concat().into());
    let reply = visit.records(keys_after(SERVICES, after), INSTANCES_MAX, false).await?;
    // Name, number of instances, and number of usable ones.
    let mut services: Vec<(&str, u64, u64)> = Vec::new();
    for record in &reply.records {
        let Some((service, _)) = registry::parse_key(&record.key) else { continue };
        let usable = u64::from(instance(record).is_some_and(|instance| instance.health.is_usable()));
        match services.last_mut().filter(|last| last.0 == service) {
            Some(last) => (last.1, last.2) = (last.1 + 1, last.2 + usable),
            None => services.push((service, 1, usable)),
        }
    }
    if services.is_empty() {
        let command = "oarlock service register web web-1 --port 8080 -- ./web";
        return Ok(empty("No service is registered. To register an instance, run:", command));
    }
    // The read may have ended within the last service.
    let is_partial = reply.more && services.len() == 1;
    services.truncate(services.len() - usize::from(reply.more && !is_partial));
    let at_least = if is_partial { "at least " } else { "" };
    let row = |&(service, all, usable): &(&str, u64, u64)| {
        html! {
            td { (link("services", "service", service)) }
            td {
                @if is_partial { (state(Tone::Plain, "partly read")) }
                @else if usable == all { (state(Tone::Good, "all usable")) }
                @else if usable == 0 { (state(Tone::Bad, "none usable")) }
                @else { (state(Tone::Warning, "some unusable")) }
            }
            td.n { (at_least) (number(usable)) }
            td.n { (at_least) (number(all - usable)) }
        }
    };
    let rows: Vec<Markup> = services.iter().take(PAGE_ROWS).map(row).collect();
    let columns = [Text("Service"), Text("State"), Number("Usable"), Number("Unusable")];
    Ok(paged_table(
        ("Services", &columns),
        &rows,
        (reply.more || services.len() > PAGE_ROWS, TABLE_BUDGET),
        |last| page("services").with("after-service", services[last].0),
    ))
}

/// Renders the instances of one service.
pub async fn detail(visit: &Visit) -> PageResult<PageContent> {
    let service = visit.query.required("service")?;
    let prefix = [SERVICES, &service, b"/"].concat();
    let reply = visit.records(keys_after(&prefix, visit.query.get("after")), PAGE_ROWS, false).await?;
    let row = |record: &KeyValue| {
        html! {
            td { a href=(key_address(&record.key)) { (name(&record.key[prefix.len()..])) } }
            @if let Some(instance) = instance(record) {
                td {
                    (state(if instance.health.is_usable() { Tone::Good } else { Tone::Bad }, instance.health.word()))
                    " " (name(&instance.health_reason))
                }
                td { (name(instance.authority())) }
                td { (optional(&instance.zone)) }
                td { (optional(instance.tags.join(", "))) }
                td.n { (instance.weight) }
            } @else {
                td colspan="5" { (state(Tone::Bad, "invalid record")) }
            }
            td { (session_link(record.owner)) }
        }
    };
    let rows: Vec<Markup> = reply.records.iter().map(row).collect();
    let columns = [
        Text("Instance"),
        Text("Health"),
        Text("Address"),
        Text("Zone"),
        Text("Tags"),
        Number("Weight"),
        Text("Session"),
    ];
    let body = match rows.is_empty() {
        true => empty("This service has no instances.", ""),
        false => paged_table(("Instances", &columns), &rows, (reply.more, LIST_BUDGET), |last| {
            page("services").with("service", &service).with("after", &reply.records[last].key)
        }),
    };
    let heading = heading_below("services", "Services", name(&service));
    Ok(PageContent { heading, body, command: command("service resolve --all", &[&service]) })
}
