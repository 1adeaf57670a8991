//! Health checks for probes, with the paths and responses of etcd.
//!
//! | path | healthy if |
//! | --- | --- |
//! | `/health` | no alarm is raised, the member is current, writes are committed, and a linearizable read succeeds; the response is JSON |
//! | `/livez` | this member can read its own state |
//! | `/readyz` | the check of `/livez` and a linearizable read succeed, the member is current, writes are committed, and no data is corrupt |
//!
//! A failed check gives a 503 with the reason. A member that is out of space is alive and ready, because clients have
//! to reach it to delete data.
//!
//! | parameter | effect |
//! | --- | --- |
//! | `?exclude=` | skips an alarm (`/health`) or a check (the other paths); may be repeated |
//! | `?serializable=true` | limits `/health` to this member |
//! | `?verbose` | lists the checks |
//!
//! Each check has a path of its own, such as `/readyz/linearizable_read`.

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::join_all;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, MemberStatus};
use oarlock_node::shell::handle::{Handle, MemberFreshness, OutOfService};
use oarlock_types::Caller;
use oarlock_types::Query as StateQuery;
use oarlock_types::command::{AlarmKind, KeyRange, RangeQuery};
use std::fmt::Write;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit in milliseconds for the read of a check. Longer than an election, so that a healthy cluster does not fail
/// during one.
const CHECK_MS: u32 = 3_000;
/// Time limit for each reply of the node, so that probes get a response from a member whose node is stuck. Longer than
/// [`CHECK_MS`], because a node that works gives a better reason for a read that fails.
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// Query parameters of a probe. Names may be repeated.
type HealthParams = Query<Vec<(String, String)>>;

/// Check of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthCheck {
    DataCorruption,
    Leader,
    SerializableRead,
    LinearizableRead,
}

const LIVE: &[HealthCheck] = &[HealthCheck::SerializableRead];
const READY: &[HealthCheck] = &[
    HealthCheck::DataCorruption,
    HealthCheck::Leader,
    HealthCheck::SerializableRead,
    HealthCheck::LinearizableRead,
];

/// Creates the routes of the three paths, and of each check.
pub fn routes(handle: Handle) -> Router {
    let live = |State(handle): State<Handle>, asked: HealthParams| async move {
        report(&handle, LIVE, &asked).await
    };
    let ready = |State(handle): State<Handle>, asked: HealthParams| async move {
        report(&handle, READY, &asked).await
    };
    let one = |checks: &'static [HealthCheck]| {
        move |State(handle): State<Handle>, Path(name): Path<String>, asked: HealthParams| async move {
            match checks.iter().position(|check| check.name() == name) {
                Some(at) => report(&handle, &checks[at..=at], &asked).await,
                None => (StatusCode::NOT_FOUND, unknown(&name, checks)).into_response(),
            }
        }
    };
    Router::new()
        .route("/health", get(health))
        .route("/livez", get(live))
        .route("/livez/{check}", get(one(LIVE)))
        .route("/readyz", get(ready))
        .route("/readyz/{check}", get(one(READY)))
        .with_state(handle)
}

fn unknown(name: &str, checks: &[HealthCheck]) -> String {
    let known: Vec<&str> = checks.iter().map(|check| check.name()).collect();
    format!("there is no check {name}; there are {}\n", known.join(", "))
}

/// Values of the query parameter `name`.
fn parameter_values<'a>(asked: &'a HealthParams, name: &'a str) -> impl Iterator<Item = &'a str> {
    asked.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_str())
}

impl HealthCheck {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::Leader => "leader",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
        }
    }

    /// Runs the check. Returns the reason if it fails.
    async fn failure(self, handle: &Handle) -> Option<String> {
        match self {
            Self::DataCorruption => match member_status(handle).await {
                Ok(status) => alarms(&status).find(|name| *name == CORRUPT).map(raised),
                Err(reason) => Some(reason),
            },
            Self::Leader if !handle.is_ready() => Some("no leader is known to this member".to_owned()),
            Self::Leader => not_current(handle).or_else(|| stalled(&handle.status_now())),
            Self::SerializableRead => read(handle, Consistency::Serializable).await,
            Self::LinearizableRead if handle.follows_etcd() => Some(raised(FOLLOWS_ETCD)),
            Self::LinearizableRead => read(handle, Consistency::Linearizable).await,
        }
    }
}

const CORRUPT: &str = "CORRUPT";
const NO_SPACE: &str = "NOSPACE";
const FOLLOWS_ETCD: &str = "FOLLOWS_ETCD";

/// Alarms that stop writes: those that were raised, `NOSPACE` if this member is out of space, and an unfinished move.
fn alarms(status: &MemberStatus) -> impl Iterator<Item = &'static str> {
    let raised = status.conditions.alarms.iter().map(|alarm| match alarm.kind {
        AlarmKind::NoSpace => NO_SPACE,
        AlarmKind::Corrupt => CORRUPT,
    });
    raised
        .chain(status.is_full.then_some(NO_SPACE))
        .chain(status.conditions.follows_etcd().then_some(FOLLOWS_ETCD))
}

fn not_current(handle: &Handle) -> Option<String> {
    match handle.freshness() {
        MemberFreshness::Current | MemberFreshness::Leaderless => None,
        MemberFreshness::SiteCutOff | MemberFreshness::CutOff => Some(OutOfService::NoLeader.to_string()),
        MemberFreshness::Behind => Some(OutOfService::Behind.to_string()),
    }
}

fn stalled(status: &MemberStatus) -> Option<String> {
    // A follower sees only its own log, so it cannot tell whether the others go on.
    let reason = if status.leader == status.node {
        "the cluster takes no writes: they wait for a majority's disks"
    } else {
        "this member takes no writes: they wait for its own disk, or for a majority's"
    };
    status.are_commits_stalled.then(|| reason.to_owned())
}

fn raised(alarm: &str) -> String {
    format!("ALARM {alarm}")
}

/// Asks the node. Returns the reason if it refuses, or does not reply in time.
async fn ask_node(handle: &Handle, request: MemberRequest) -> Result<MemberReply, String> {
    match timeout(REPLY_TIMEOUT, handle.call_as(&Caller::Server, request)).await {
        Ok(reply) => reply.map_err(|refusal| refusal.to_string()),
        Err(_) => Err(format!("the member did not reply within {REPLY_TIMEOUT:?}")),
    }
}

/// Asks the node for its status. The published status would be too old: a client whose write was refused for lack of
/// space expects the alarm at once.
async fn member_status(handle: &Handle) -> Result<Box<MemberStatus>, String> {
    match ask_node(handle, MemberRequest::Status).await? {
        MemberReply::Status(status) => Ok(status),
        _ => Err("the member does not tell its status".to_owned()),
    }
}

async fn read(handle: &Handle, consistency: Consistency) -> Option<String> {
    let query = match consistency {
        // A member reads keys only while it trusts its state.
        Consistency::Linearizable => StateQuery::Range(RangeQuery::of(KeyRange::Key("health".into()))),
        Consistency::Serializable | Consistency::Bounded { .. } => StateQuery::Members,
    };
    let asked = MemberRequest::Read { query, consistency, timeout_ms: CHECK_MS };
    ask_node(handle, asked).await.err()
}

/// Responds to `/health`. As in etcd, both fields are strings.
async fn health(State(handle): State<Handle>, asked: HealthParams) -> Response {
    let failure = unhealthy(&handle, &asked).await;
    let healthy = failure.is_none();
    let body = serde_json::json!({ "health": healthy.to_string(), "reason": failure.unwrap_or_default() });
    (code(healthy), [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// Returns the reason if the cluster is not healthy. With `serializable=true`, only this member counts.
async fn unhealthy(handle: &Handle, asked: &HealthParams) -> Option<String> {
    let status = match member_status(handle).await {
        Ok(status) => status,
        Err(reason) => return Some(reason),
    };
    let is_excluded = |alarm: &&str| parameter_values(asked, "exclude").any(|excluded| excluded == *alarm);
    if let Some(alarm) = alarms(&status).find(|alarm| !is_excluded(alarm)) {
        return Some(raised(alarm));
    }
    let is_local = parameter_values(asked, "serializable").any(|value| value.is_empty() || value == "true");
    if is_local {
        return read(handle, Consistency::Serializable).await;
    }
    read(handle, Consistency::Linearizable).await.or_else(|| not_current(handle)).or_else(|| stalled(&status))
}

/// Runs checks at the same time, so that a stuck member takes no longer for many than for one. The response is `ok`, or
/// a line for each check if one fails or `verbose` is given.
async fn report(handle: &Handle, checks: &[HealthCheck], asked: &HealthParams) -> Response {
    let mut wanted = checks.to_vec();
    wanted.retain(|check| !parameter_values(asked, "exclude").any(|excluded| excluded == check.name()));
    let running = wanted.into_iter().map(|check| async move { (check, check.failure(handle).await) });
    let found = join_all(running).await;
    let is_verbose = parameter_values(asked, "verbose").next().is_some();
    let (is_good, text) = report_text(&found, is_verbose);
    (code(is_good), text).into_response()
}

fn report_text(found: &[(HealthCheck, Option<String>)], is_verbose: bool) -> (bool, String) {
    let is_good = found.iter().all(|(_, failure)| failure.is_none());
    let mut text = String::new();
    if is_verbose || !is_good {
        for (check, failure) in found {
            let name = check.name();
            let line = match failure {
                None => writeln!(text, "[+]{name} ok"),
                Some(reason) => writeln!(text, "[-]{name} failed: {reason}"),
            };
            line.expect("a string takes everything");
        }
    }
    text.push_str(if is_good { "ok\n" } else { "not ok\n" });
    (is_good, text)
}

fn code(is_good: bool) -> StatusCode {
    if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_node::shell::handle::LocalMember;
    use oarlock_node::shell::mailbox::MailboxLimits;

    #[tokio::test(start_paused = true)]
    async fn probes_get_a_response_from_a_stuck_member() {
        // No node takes requests out of this mailbox.
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let probes = async {
            let health = health(State(handle.clone()), Query(Vec::new())).await;
            let live = report(&handle, LIVE, &Query(Vec::new())).await;
            let ready = report(&handle, READY, &Query(Vec::new())).await;
            [health.status(), live.status(), ready.status()]
        };
        // Each probe waits once, however many checks it runs.
        let codes = timeout(4 * REPLY_TIMEOUT, probes).await.expect("they do not wait for the node");
        assert_eq!(codes, [StatusCode::SERVICE_UNAVAILABLE; 3]);
    }

    #[test]
    fn a_failed_check_is_listed_without_being_asked() {
        let bad = [(HealthCheck::Leader, Some("none".into())), (HealthCheck::SerializableRead, None)];
        let text = "[-]leader failed: none\n[+]serializable_read ok\nnot ok\n";
        assert_eq!(report_text(&bad, false), (false, text.into()));
        assert_eq!(report_text(&bad[1..], false), (true, "ok\n".into()));
        assert_eq!(report_text(&bad[1..], true), (true, "[+]serializable_read ok\nok\n".into()));
    }
}
