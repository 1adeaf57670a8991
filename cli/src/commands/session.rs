//! session: opens, shows and closes sessions.

use super::lock;
use crate::args::{CommonArgs, SessionVerb};
use crate::child::{self, CommandEnd};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::table;
use oarlock_client::wire::{SessionRecord, ZnodeClient};
use oarlock_client::{Client, Error};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

/// Explanation of the two numbers of a session, which look like times.
const LEGEND: &str =
    "(last touch is an index in the Raft log; last write is the number of the session's last write)";

/// Runs a verb on sessions.
pub async fn run(common: &CommonArgs, verb: SessionVerb) -> Result<ExitCode, CommandError> {
    match verb {
        SessionVerb::Open { ttl } => open(common, ttl).await,
        SessionVerb::Get { session } => get(common, session).await,
        SessionVerb::Ls { limit } => ls(common, limit).await,
        SessionVerb::Close { session } => {
            common.connect().await?.close_session(session).await?;
            if common.is_json() {
                output::print_json(&json!({ "closed": output::session_id(session) }));
            } else {
                say!("closed");
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn open(common: &CommonArgs, ttl: Duration) -> Result<ExitCode, CommandError> {
    let stop = StopSignal::listen()?;
    let session = lock::open(common, ttl, &stop).await?;
    if common.is_json() {
        let timeout_ms = u64::try_from(session.timeout().as_millis()).unwrap_or(u64::MAX);
        output::print_json(&json!({ "session": output::session_id(session.id()), "timeout_ms": timeout_ms }));
    } else {
        say!("{}", session.id());
    }
    // The id above is the result, and must not be dropped.
    output::never_wait();
    eprintln!("kept alive until interrupted; its timeout is {:?}", session.timeout());
    let outcome = tokio::select! {
        cause = child::session_lost(&session) => CommandEnd::Lost(cause),
        () = stop.requested() => CommandEnd::Interrupted(0),
    };
    let outcome = outcome.code(&session).map(ExitCode::from);
    lock::close(session, outcome).await
}

async fn get(common: &CommonArgs, id: u64) -> Result<ExitCode, CommandError> {
    let not_found =
        || CommandError::NotFound(format!("session {id} does not exist; it expired or was closed"));
    let client = common.connect().await?;
    let record = client.session_record(id).await?.ok_or_else(not_found)?;
    let connection = zookeeper_clients(&client, std::slice::from_ref(&record)).await?.remove(&id);

    if common.is_json() {
        let text =
            |owned: &[bytes::Bytes]| owned.iter().map(|key| output::lossless_text(key)).collect::<Vec<_>>();
        let mut document = as_json(&record, connection.as_ref());
        document["attached_keys"] = json!(text(&record.attached_keys));
        document["attached_nodes"] = json!(text(&record.attached_nodes));
        output::print_json(&document);
        return Ok(ExitCode::SUCCESS);
    }
    say!("session {}\ntimeout {:?}", record.session, Duration::from_millis(record.timeout_ms));
    if record.is_zookeeper {
        say!("ZooKeeper session {:#x}", record.session);
    }
    if let Some(connection) = connection {
        say!("connected from {} to {}", connection.address, connection.member);
    }
    say!("last touch {}\nlast write {}", record.last_touch, last_write(&record));
    for key in &record.attached_keys {
        say!("owns {}", output::escaped(key));
    }
    for path in &record.attached_nodes {
        say!("owns znode {}", output::escaped(path));
    }
    say!("opened {}", opened(&record));
    eprintln!("{LEGEND}");
    Ok(ExitCode::SUCCESS)
}

async fn ls(common: &CommonArgs, limit: u64) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    let (sessions, more) = client.sessions(0, limit).await?;
    let connections = zookeeper_clients(&client, &sessions).await?;

    if common.is_json() {
        for record in &sessions {
            output::print_json(&as_json(record, connections.get(&record.session)));
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut table = table::with_header(&["session", "timeout", "last touch", "last write", "opened", "kind"]);
    for record in &sessions {
        let timeout = format!("{:?}", Duration::from_millis(record.timeout_ms));
        let numbers = [record.session.to_string(), timeout, record.last_touch.to_string()];
        let address = connections.get(&record.session).map_or("", |connection| &connection.address);
        table.add_row(numbers.into_iter().chain([
            last_write(record),
            opened(record),
            format!("{} {address}", kind(record)).trim_end().to_owned(),
        ]));
    }
    table::print(table, &["last write", "last touch"]);
    if !sessions.is_empty() {
        eprintln!("{LEGEND}");
    }
    if more {
        eprintln!("there are more; see --limit");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the ZooKeeper clients of these consecutive sessions, by their ids.
async fn zookeeper_clients(
    client: &Client,
    sessions: &[SessionRecord],
) -> Result<BTreeMap<u64, ZnodeClient>, Error> {
    if !sessions.iter().any(|record| record.is_zookeeper) {
        return Ok(BTreeMap::new());
    }
    match client.znode_clients(sessions[0].session - 1, sessions.len() as u64).await {
        Ok(clients) => Ok(clients.into_iter().map(|client| (client.session, client)).collect()),
        // A member of release 0.4 does not have the call.
        Err(Error::Invalid { .. }) => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}

fn kind(record: &SessionRecord) -> &'static str {
    if record.is_zookeeper {
        "zookeeper"
    } else if record.is_lease {
        "lease"
    } else {
        "session"
    }
}

/// Number of the session's last write. ZooKeeper's sessions skip numbers whenever they connect, so theirs says nothing.
fn last_write(record: &SessionRecord) -> String {
    if record.is_zookeeper { "-".to_owned() } else { record.last_sequence.to_string() }
}

fn opened(record: &SessionRecord) -> String {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(record.opened_unix_ms);
    humantime::format_rfc3339_seconds(time).to_string()
}

fn as_json(record: &SessionRecord, connection: Option<&ZnodeClient>) -> Value {
    let mut document = json!({
        "session": output::session_id(record.session),
        "kind": kind(record),
        "timeout_ms": record.timeout_ms,
        "opened_unix_ms": record.opened_unix_ms,
        "last_touch": record.last_touch,
        "last_sequence": record.last_sequence,
        "acked_up_to": record.acked_up_to,
    });
    if let Some(connection) = connection {
        document["client_address"] = json!(connection.address);
        document["client_member"] = json!(connection.member);
    }
    document
}
