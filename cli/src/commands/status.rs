//! status: shows the members and their state in a table.

use super::alarms::{MemberAlarm, alarm_of};
use crate::args::{CommonArgs, StatusArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::table;
use futures::stream::{FuturesUnordered, StreamExt};
use oarlock_client::wire::{ErrorCode, StatusResponse, status_response::Role};
use oarlock_client::{Client, Error};
use oarlock_tls::Tls;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::Instant;

/// Longest time for a member's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that the other members still get once one has answered.
const TIMEOUT_AFTER_FIRST: Duration = Duration::from_millis(700);
const HEADER: [&str; 12] = [
    "member", "endpoint", "role", "term", "revision", "applied", "lag", "log", "state", "memory", "sessions",
    "watches",
];
/// Columns that a narrow terminal leaves out, the least important first.
const OPTIONAL_COLUMNS: [&str; 7] = ["applied", "term", "watches", "log", "state", "sessions", "memory"];

/// Shows the members once, or repeatedly with `--watch`.
pub async fn run(common: &CommonArgs, args: StatusArgs) -> Result<ExitCode, CommandError> {
    let client = match common.connect().await {
        // Endpoints of several clusters are what this command should show.
        Err(CommandError::Client(error)) if error.is_wrong_cluster() => {
            common.builder()?.connect_lazy(common.endpoints.clone())?
        }
        connected => connected?,
    };
    let tls = common.tls.tls()?.unwrap_or_else(Tls::new);
    loop {
        let members = ask_all(&client, ANSWER_TIMEOUT.min(common.timeout / 2)).await;
        let alarms = ask_for_alarms(&tls, &members).await;
        if args.watch.is_some() && !common.is_json() {
            output::write(format_args!("\x1b[2J\x1b[H")); // clears the screen, cursor to the top left
        }
        print(common, &client, &members, &alarms);
        let failure = failure(&members);
        let Some(pause) = args.watch else { return failure.map_or(Ok(ExitCode::SUCCESS), Err) };
        if let Some(failure) = failure {
            failure.report(common.is_json());
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the error that ends the command: a member has refused, or none has answered. A silent member beside others
/// is a result, which scripts read from the table.
fn failure(answers: &[StatusAnswer]) -> Option<CommandError> {
    let mut errors = answers.iter().filter_map(|(_, status)| status.as_ref().err());
    if let Some(refusal) = errors.find(|error| is_refusal(error)) {
        return Some(refusal.clone().into());
    }
    if answers.iter().any(|(_, status)| status.is_ok()) {
        return None;
    }

    let mut errors = answers.iter().filter_map(|(_, status)| status.as_ref().err());
    let foreign = errors.find(|error| error.is_wrong_cluster());
    let silence =
        Error::NotProposed { code: ErrorCode::Unavailable, message: "no member answers".to_owned() };
    Some(foreign.cloned().unwrap_or(silence).into())
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Rejected { .. })
}

type StatusAnswer = (String, Result<StatusResponse, Error>);

/// Alarms by the endpoints of their members.
type EndpointAlarms<'a> = BTreeMap<&'a str, MemberAlarm>;

/// Lineages by the endpoints of their members, with an entry for each answer.
type EndpointLineages<'a> = BTreeMap<&'a str, String>;

/// Asks those members that have answered.
async fn ask_for_alarms<'a>(tls: &Tls, answers: &'a [StatusAnswer]) -> EndpointAlarms<'a> {
    let asked = answers.iter().filter(|(_, status)| status.is_ok()).map(|(endpoint, _)| async move {
        let alarm = tokio::time::timeout(ANSWER_TIMEOUT, alarm_of(tls, endpoint)).await.ok()??;
        Some((endpoint.as_str(), alarm))
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

async fn ask_all(client: &Client, patience: Duration) -> Vec<StatusAnswer> {
    let known = client.endpoints();
    // Members that have joined since the last round are asked, too. If discovery fails, the old list is used.
    let waiting = client.with_deadline(patience);
    let (_, mut answers) = tokio::join!(waiting.discover(), ask(client, known.clone(), patience));
    let others = client.endpoints().into_iter().filter(|endpoint| !known.contains(endpoint));
    let is_any_there = answers.iter().any(|(_, status)| status.is_ok());
    answers.extend(
        ask(client, others.collect(), if is_any_there { TIMEOUT_AFTER_FIRST } else { patience }).await,
    );
    let silent =
        answers.iter().filter(|(_, status)| status.is_err()).map(|(endpoint, _)| resolve_addresses(endpoint));
    let silent = futures::future::join_all(silent).await;
    let mut answers = one_per_member(answers, silent);
    answers.sort_by(|one, other| one.0.cmp(&other.0));
    answers
}

/// Asks several members at the same time. Once one has answered, the others have little time left, so that a
/// silent member does not hold up the rest.
async fn ask(client: &Client, mut endpoints: Vec<String>, patience: Duration) -> Vec<StatusAnswer> {
    let one = |endpoint: String| async move {
        let status = client.status_of(&endpoint, patience).await;
        (endpoint, status)
    };
    let mut asked: FuturesUnordered<_> = endpoints.iter().cloned().map(one).collect();
    let (begun, mut deadline) = (Instant::now(), Instant::now() + patience);
    let mut answers = Vec::new();
    while let Ok(Some((endpoint, status))) = tokio::time::timeout_at(deadline, asked.next()).await {
        if status.is_ok() {
            deadline = deadline.min(Instant::now() + TIMEOUT_AFTER_FIRST);
        }
        endpoints.retain(|other| *other != endpoint);
        answers.push((endpoint, status));
    }
    let waited = begun.elapsed().as_millis();
    answers.extend(endpoints.into_iter().map(|endpoint| {
        let message = format!("{endpoint} did not answer within {waited} ms");
        (endpoint, Err(Error::Unknown { message }))
    }));
    answers
}

/// The addresses of an endpoint, as far as this machine can resolve them.
async fn resolve_addresses(endpoint: &str) -> Vec<SocketAddr> {
    let host = endpoint.split_once("://").map_or(endpoint, |(_, host)| host).to_owned();
    let found = tokio::time::timeout(ANSWER_TIMEOUT, tokio::net::lookup_host(host)).await;
    found.ok().and_then(Result::ok).map(Iterator::collect).unwrap_or_default()
}

/// Keeps one answer of each member. A member may be known by two endpoints: its own, and the one that was
/// given here. Of silent endpoints, whose addresses are in `places`, one is kept for each address.
fn one_per_member(answers: Vec<StatusAnswer>, places: Vec<Vec<SocketAddr>>) -> Vec<StatusAnswer> {
    let (mut members, mut silent) = (BTreeSet::new(), BTreeSet::new());
    let mut places = places.into_iter();
    let is_first = |(_, status): &StatusAnswer| match status {
        Ok(status) => {
            let header = status.header.unwrap_or_default();
            members.insert((header.cluster_id, header.member_id))
        }
        Err(_) => {
            let places = places.next().unwrap_or_default();
            let is_known = places.iter().any(|place| silent.contains(place));
            silent.extend(places);
            !is_known
        }
    };
    answers.into_iter().filter(is_first).collect()
}

fn print(common: &CommonArgs, client: &Client, answers: &[StatusAnswer], alarms: &EndpointAlarms<'_>) {
    let lineages: EndpointLineages<'_> =
        answers.iter().map(|(endpoint, _)| (endpoint.as_str(), client.lineage_of(endpoint))).collect();
    let cluster_of = |answer| cluster_of(answer, answers, &lineages);
    let clusters: BTreeSet<_> = answers.iter().filter_map(cluster_of).collect();

    if common.is_json() {
        let members = answers.iter().map(|answer| as_json(answer, alarms, &lineages));
        output::print_json(&Value::Array(members.collect()));
    } else if clusters.len() > 1 {
        // Members that did not answer come last, because their cluster is unknown.
        for cluster in clusters.iter().copied().map(Some).chain([None]) {
            let members: Vec<_> = answers.iter().filter(|answer| cluster_of(answer) == cluster).collect();
            if !members.is_empty() {
                say!("cluster {}", cluster.map_or("unknown".to_owned(), |(id, _)| format!("{id:x}")));
                print_table(&members);
            }
        }
    } else {
        print_table(&answers.iter().collect::<Vec<_>>());
    }
    for (endpoint, status) in answers {
        if let (Ok(status), Some(alarm)) = (status, alarms.get(endpoint.as_str())) {
            eprintln!("warning: {} {}; see `oarlock doctor`", status.name, alarm.condition);
        }
    }
    if clusters.len() > 1 {
        eprintln!(
            "warning: the endpoints belong to {} different clusters, and older clients may write to any of them; \
             list the members of one cluster only",
            clusters.len()
        );
    }
}

/// Returns the id and the lineage of a member's cluster. Clusters with equal settings differ only in the lineage.
fn cluster_of<'a>(
    answer: &StatusAnswer,
    all: &[StatusAnswer],
    lineages: &'a EndpointLineages<'_>,
) -> Option<(u64, &'a str)> {
    let id_of =
        |(_, status): &StatusAnswer| Some(status.as_ref().ok()?.header.unwrap_or_default().cluster_id);
    let id = id_of(answer)?;

    // A member that is behind may lack the lineage.
    let same_id = std::iter::once(answer).chain(all).filter(|other| id_of(other) == Some(id));
    let mut known = same_id.map(|(endpoint, _)| lineages[endpoint.as_str()].as_str());
    Some((id, known.find(|lineage| !lineage.is_empty()).unwrap_or_default()))
}

/// Prints the members of one cluster, each with its lag behind the newest of them.
fn print_table(answers: &[&StatusAnswer]) {
    let mut table = table::with_header(&HEADER);
    // A terminal has no room for the ids, which `member ls` shows, too.
    let has_ids = table.width().is_none();
    let committed = answers.iter().filter_map(|(_, status)| status.as_ref().ok());
    let newest = committed.map(|status| status.committed_index).max().unwrap_or(0);
    for (endpoint, status) in answers {
        match status {
            Ok(status) => table.add_row(row(endpoint, status, newest, has_ids)),
            Err(error) if is_refusal(error) => table.add_row(["?", endpoint, "refused"]),
            Err(error) if error.is_wrong_cluster() => table.add_row(["?", endpoint, "other cluster"]),
            Err(_) => table.add_row(["?", endpoint, "no answer"]),
        };
    }
    table::print(table, &OPTIONAL_COLUMNS);
    // `run` reports a refusal, once and with its hint.
    let errors = answers.iter().filter_map(|(_, status)| status.as_ref().err());
    for error in errors.filter(|error| !is_refusal(error)) {
        eprintln!("{error}");
    }
    let statuses = answers.iter().filter_map(|(_, status)| status.as_ref().ok());
    if statuses.clone().map(|status| status.leader_id).max() == Some(0) {
        eprintln!("warning: no member knows a leader, so the cluster takes no writes; see `oarlock doctor`");
    }
    let unoptimized: Vec<&str> =
        statuses.filter(|status| status.unoptimized).map(|status| &*status.name).collect();
    if !unoptimized.is_empty() {
        eprintln!("not optimized, and several times slower than a release: {}", unoptimized.join(", "));
    }
}

fn row(endpoint: &str, status: &StatusResponse, newest: u64, has_ids: bool) -> Vec<String> {
    let header = status.header.unwrap_or_default();
    let id = format!("({:x})", header.member_id);
    vec![
        if has_ids || status.name.is_empty() { format!("{} {id}", status.name) } else { status.name.clone() },
        endpoint.to_owned(),
        role(status).to_owned(),
        header.term.to_string(),
        header.revision.to_string(),
        status.applied_index.to_string(),
        newest.saturating_sub(status.applied_index).to_string(),
        output::human_bytes(status.log_bytes),
        output::human_bytes(status.state_bytes + status.overlay_bytes),
        output::human_bytes(status.resident_bytes),
        status.sessions.to_string(),
        status.watches.to_string(),
    ]
}

fn role(status: &StatusResponse) -> &'static str {
    match status.role() {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}

fn as_json(
    (endpoint, status): &StatusAnswer,
    alarms: &EndpointAlarms<'_>,
    lineages: &EndpointLineages<'_>,
) -> Value {
    let status = match status {
        Ok(status) => status,
        Err(error) => return json!({ "endpoint": endpoint, "error": error.to_string() }),
    };
    let header = status.header.unwrap_or_default();
    json!({
        "endpoint": endpoint,
        "name": status.name,
        "member_id": format!("{:x}", header.member_id),
        "cluster_id": format!("{:x}", header.cluster_id),
        "role": role(status),
        "leader_id": format!("{:x}", status.leader_id),
        "term": header.term,
        "revision": header.revision,
        "compacted_revision": status.compacted_revision,
        "committed_index": status.committed_index,
        "applied_index": status.applied_index,
        "durable_index": status.durable_index,
        "first_index": status.first_index,
        "last_index": status.last_index,
        "log_bytes": status.log_bytes,
        "state_bytes": status.state_bytes,
        "overlay_bytes": status.overlay_bytes,
        "resident_bytes": status.resident_bytes,
        "sessions": status.sessions,
        "watches": status.watches,
        "digest": status.digest,
        "alarm": alarms.get(endpoint.as_str()).map(|alarm| alarm.name),
        "lineage": lineages[endpoint.as_str()],
        "version": status.version,
        "unoptimized": status.unoptimized,
        "uptime_ms": status.uptime_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_client::wire::Header;

    #[test]
    fn a_member_has_one_row_whatever_it_is_called() {
        let up = |endpoint: &str, member_id| {
            let header = Some(Header { member_id, ..Default::default() });
            (endpoint.to_owned(), Ok(StatusResponse { header, ..Default::default() }))
        };
        let down = |endpoint: &str| (endpoint.to_owned(), Err(Error::Unknown { message: "silent".into() }));
        let answers = vec![
            up("http://localhost:1", 1),
            up("http://127.0.0.1:1", 1),
            down("b"),
            up("c", 3),
            down("d"),
            down("e"),
        ];
        let place = |port| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        let left = one_per_member(answers, vec![place(2), place(2), Vec::new()]);
        let left: Vec<&str> = left.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
        assert_eq!(left, ["http://localhost:1", "b", "c", "e"]);
    }
}
