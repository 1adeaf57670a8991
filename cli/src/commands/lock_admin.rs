//! Shows locks, semaphores and elections, and lets an operator take holds away.

use super::listing::print_list;
use super::{etcd_holders, lock};
use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::output::{escaped, escaped_line, insert_bytes, print_json, say, session_id, unix_ms};
use crate::table;
use futures::{StreamExt, TryStreamExt};
use oarlock_client::lock::{
    Claim, Mode, ObjectInfo, ObjectKind, ObjectSummary, Place, PlaceState, Wait, WaitGraph,
};
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Client, Error, prefix};
use serde_json::{Map, Value, json};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

/// Most keys under a lock's name that are searched for etcd's queue, and the time for that.
const ETCD_KEYS_MAX: u64 = 100;
const ETCD_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of locks whose holders are read at the same time.
const CONCURRENT_READS: usize = 16;
/// Most holders that a message names.
const HOLDERS_NAMED_MAX: usize = 3;

/// Lists locks, semaphores and elections.
pub async fn ls(common: &CommonArgs, prefix: String) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    let if_empty = match prefix.as_str() {
        "" => "no lock is held".to_owned(),
        prefix => format!("no lock whose name begins with {prefix:?} is held"),
    };
    let objects = client.locks().list(prefix.clone()).await?;
    print_objects(common, &client, &objects, &if_empty).await?;
    etcd_holders::mention_holders(&client, &prefix).await;
    Ok(ExitCode::SUCCESS)
}

/// Prints a list of locks, semaphores or elections. In JSON, each has the claims of its holders.
pub async fn print_objects(
    common: &CommonArgs,
    client: &Client,
    objects: &[ObjectSummary],
    if_empty: &str,
) -> Result<(), CommandError> {
    if common.is_json() {
        let documents = futures::stream::iter(objects).map(|object| summary_with_claims(client, object));
        let mut documents = documents.buffered(CONCURRENT_READS);
        while let Some(document) = documents.try_next().await? {
            print_json(&document);
        }
        return Ok(());
    }
    let mut rows = table::with_header(&["NAME", "KIND", "HOLDERS", "USED", "IN LOCK DELAY", "WAITING"]);
    for object in objects {
        rows.add_row(vec![
            escaped(&object.name),
            object.kind.to_string(),
            object.holders.to_string(),
            used(object),
            object.withheld.to_string(),
            object.waiters.to_string(),
        ]);
    }
    print_list(rows, &["IN LOCK DELAY", "USED"], if_empty);
    Ok(())
}

async fn summary_with_claims(client: &Client, object: &ObjectSummary) -> Result<Value, Error> {
    let details = client.locks().describe(object.name.clone()).await?;
    let holders = details.iter().flat_map(|details| &details.holders);
    let mut document = summary_json(object);
    document["claims"] = holders.map(|holder| holder.claim.to_string()).collect();
    Ok(document)
}

fn used(object: &ObjectSummary) -> String {
    match object.kind {
        ObjectKind::Semaphore { capacity } => format!("{}/{capacity}", object.used),
        ObjectKind::Mutex | ObjectKind::ReadWrite | ObjectKind::Election => "-".into(),
    }
}

/// Shows holders and queue of a lock, and who waits for whom.
pub async fn why(common: &CommonArgs, name: String) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    warn_of_etcd_queue(&client, &name).await;
    let locks = client.locks();
    let nobody = || CommandError::NotFound(format!("nobody holds {name:?} or waits for it"));
    let object = locks.describe(name.clone()).await?.ok_or_else(nobody)?;
    let graph = match locks.why(name.clone()).await {
        // The graph shows other locks, so it needs a permission for all of them.
        Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
            eprintln!("deadlocks were not looked for: {error}");
            None
        }
        graph => Some(graph?),
    };
    if common.is_json() {
        print_json(&details_json(&object, graph.as_ref()));
        return Ok(ExitCode::SUCCESS);
    }
    say!("{name} is a {}", object.summary.kind);
    print_holders_and_waiters(&object);
    graph.iter().for_each(print_wait_graph);
    Ok(ExitCode::SUCCESS)
}

/// Prints all holders and waiters of a lock as a table.
pub fn print_holders_and_waiters(object: &ObjectInfo) {
    let mut rows = table::with_header(&["STATE", "CLAIM", "MODE", "TOKEN", "FOR", "PRIORITY", "METADATA"]);
    for place in object.holders.iter().chain(&object.withheld).chain(&object.queue) {
        rows.add_row(row(place));
    }
    table::print(rows, &["PRIORITY", "MODE", "FOR"]);
}

fn row(place: &Place) -> Vec<String> {
    let (state, token, since) = match place.state {
        PlaceState::Holding { token, since } => ("holds".to_owned(), token.to_string(), ago(since)),
        PlaceState::Withheld { until } => {
            ("lock delay".to_owned(), "-".into(), format!("{} more", left(until)))
        }
        PlaceState::Waiting { position } => {
            (format!("waits, {position} ahead"), "-".into(), ago(place.since))
        }
    };
    let metadata = escaped(&place.metadata);
    vec![state, place.claim.to_string(), mode(place.mode), token, since, place.priority.to_string(), metadata]
}

fn mode(mode: Mode) -> String {
    match mode {
        Mode::Exclusive => "exclusive".into(),
        Mode::Shared => "shared".into(),
        Mode::Weight(weight) => format!("weight {weight}"),
    }
}

/// Formats the time since `since` in whole seconds. `since` is from a server's clock, and is compared with this
/// machine's.
fn ago(since: SystemTime) -> String {
    let passed = SystemTime::now().duration_since(since).unwrap_or_default();
    humantime::format_duration(std::time::Duration::from_secs(passed.as_secs())).to_string()
}

fn left(until: SystemTime) -> String {
    let left = until.duration_since(SystemTime::now()).unwrap_or_default();
    humantime::format_duration(std::time::Duration::from_secs(left.as_secs())).to_string()
}

fn print_wait_graph(graph: &WaitGraph) {
    for Wait { name, waiter, blocker, state } in &graph.edges {
        let how = match state {
            PlaceState::Holding { .. } => "which holds",
            PlaceState::Withheld { .. } => "which held, before its session expired,",
            PlaceState::Waiting { .. } => "which is before it in the queue of",
        };
        say!("{waiter} waits for {blocker}, {how} {}", escaped(name));
    }
    for circle in &graph.circles {
        let sessions: Vec<String> = circle.iter().map(u64::to_string).collect();
        say!("DEADLOCK? sessions {} wait for each other in a circle", sessions.join(" -> "));
    }
    if graph.more {
        say!("(the list is incomplete: there are too many waiters)");
    }
}

/// Describes the holders of a lock on one line.
pub fn holders_text(holders: &[Place]) -> String {
    let describe = |holder: &Place| format!("{} (claim {})", escaped_line(&holder.metadata), holder.claim);
    let named = holders.iter().take(HOLDERS_NAMED_MAX).map(describe).collect::<Vec<_>>().join(", ");
    match holders.len().saturating_sub(HOLDERS_NAMED_MAX) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

/// Asks the holders of a lock to release it.
pub async fn ask(common: &CommonArgs, name: String, reason: String) -> Result<ExitCode, CommandError> {
    let by = lock::whoami();
    common.connect().await?.locks().request_revocation(name.clone(), by, reason).await?;
    if common.is_json() {
        print_json(&json!({ "asked": name }));
    } else {
        say!("asked the holders of {name} to release it");
    }
    Ok(ExitCode::SUCCESS)
}

/// Revokes a hold, or removes a waiter from the queue.
pub async fn revoke(common: &CommonArgs, name: String, claim: Claim) -> Result<ExitCode, CommandError> {
    common.connect().await?.locks().revoke(name.clone(), claim).await?;
    if common.is_json() {
        print_json(&json!({ "revoked": claim.to_string(), "name": name }));
    } else {
        say!("revoked claim {claim} on {name}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Warns if clients of etcd queue under the same name. Their queue is in the keys under that name, so one of
/// them and this program can hold "the same" lock at once.
pub async fn warn_of_etcd_queue(client: &Client, name: &str) {
    let first = format!("{name}/");
    let looking = client.range(prefix(first.clone())).keys_only().limit(ETCD_KEYS_MAX);
    // The warning is not essential. Missing permission or a slow answer must not hold up the command.
    let Ok(Ok(page)) = tokio::time::timeout(ETCD_TIMEOUT, looking).await else { return };
    if page.records.iter().any(|record| etcd_holders::claimed_name(record) == Some(name.as_bytes())) {
        eprintln!(
            "CAUTION: a client of etcd holds {name:?} or waits for it (`etcdctl lock` or `elect`). Its queue is in \
             the keys under {first:?} and is not this one: both can be held at the same time"
        );
    }
}

fn summary_json(object: &ObjectSummary) -> Value {
    let mut out = Map::new();
    insert_bytes(&mut out, "name", &object.name);
    out.insert("kind".into(), json!(object.kind.to_string()));
    for (name, number) in [
        ("created", object.created),
        ("used", object.used),
        ("holders", object.holders),
        ("withheld", object.withheld),
        ("waiters", object.waiters),
    ] {
        out.insert(name.into(), json!(number));
    }
    Value::Object(out)
}

/// A holder or waiter as JSON.
pub fn place_json(place: &Place) -> Value {
    let mut out = Map::new();
    out.insert("claim".into(), json!(place.claim.to_string()));
    out.insert("mode".into(), json!(mode(place.mode)));
    out.insert("ticket".into(), json!(place.ticket));
    out.insert("priority".into(), json!(place.priority));
    out.insert("lock_delay_ms".into(), json!(place.lock_delay_ms));
    insert_bytes(&mut out, "metadata", &place.metadata);
    let state = match place.state {
        PlaceState::Waiting { position } => json!({"waiting": {"position": position}}),
        PlaceState::Holding { token, since } => {
            json!({"holding": {"token": token, "since_unix_ms": unix_ms(since)}})
        }
        PlaceState::Withheld { until } => json!({"withheld": {"until_unix_ms": unix_ms(until)}}),
    };
    out.insert("state".into(), state);
    Value::Object(out)
}

fn details_json(object: &ObjectInfo, graph: Option<&WaitGraph>) -> Value {
    let all = |places: &[Place]| places.iter().map(place_json).collect::<Vec<_>>();
    let waits = |graph: &WaitGraph| {
        let edges = graph.edges.iter().map(|wait| {
            let mut out = Map::new();
            insert_bytes(&mut out, "name", &wait.name);
            out.insert("waiter".into(), json!(wait.waiter.to_string()));
            out.insert("blocker".into(), json!(wait.blocker.to_string()));
            Value::Object(out)
        });
        edges.collect::<Vec<_>>()
    };
    let circles = |graph: &WaitGraph| -> Vec<Value> {
        graph.circles.iter().map(|circle| circle.iter().copied().map(session_id).collect()).collect()
    };
    json!({
        "object": summary_json(&object.summary),
        "holders": all(&object.holders),
        "withheld": all(&object.withheld),
        "queue": all(&object.queue),
        "waits": graph.map(waits),
        "circles": graph.map(circles),
        "more": object.more || graph.is_some_and(|graph| graph.more),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_says_what_it_has_come_to() {
        let held = Place {
            claim: Claim { session: 7, request: 3 },
            mode: Mode::Weight(2),
            ticket: 5,
            since: SystemTime::now(),
            priority: 1,
            metadata: "host 7".into(),
            lock_delay_ms: 0,
            together_with: Vec::new(),
            state: PlaceState::Holding { token: 9, since: SystemTime::UNIX_EPOCH },
        };
        let waits = Place { state: PlaceState::Waiting { position: 4 }, ..held.clone() };
        assert_eq!(row(&held)[..4], ["holds", "7/3", "weight 2", "9"]);
        assert_eq!(row(&waits)[0], "waits, 4 ahead");
        assert_eq!(place_json(&held)["state"]["holding"]["token"], 9);
        assert_eq!(place_json(&waits)["state"]["waiting"]["position"], 4);
        assert_eq!(holders_text(std::slice::from_ref(&held)), "host 7 (claim 7/3)");
        assert!(holders_text(&vec![held; 5]).ends_with("(claim 7/3) and 2 more"));
    }
}
