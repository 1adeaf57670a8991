//! Asks members whether an alarm stops their writes. Unlike doctor's findings, `/health` needs no role.

use axum::body::{Body, to_bytes};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::TokioExecutor;
use oarlock_tls::Tls;
use oarlock_tls::http::Connector;
use serde_json::Value;

/// Largest response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// A reason why a member that runs may refuse writes.
#[derive(Clone, Copy)]
pub struct MemberAlarm {
    /// The name in `/health`.
    pub name: &'static str,
    /// The state of the member and its effect, for a sentence.
    pub condition: &'static str,
}

const ALARMS: [MemberAlarm; 3] = [
    MemberAlarm { name: "FOLLOWS_ETCD", condition: "follows etcd, and refuses writes" },
    MemberAlarm {
        name: "NOSPACE",
        condition: "is out of space. Writes are refused if most members are, or if the alarm was set by hand",
    },
    MemberAlarm {
        name: "CORRUPT",
        condition: "is frozen, or has an alarm for damaged data, and refuses writes",
    },
];

/// Returns the alarm of the member at `endpoint`; `None` if it has none, or does not say.
pub async fn alarm_of(tls: &Tls, endpoint: &str) -> Option<MemberAlarm> {
    let http: HttpClient<Connector, Body> =
        HttpClient::builder(TokioExecutor::new()).build(Connector::new(tls, None));
    let response = http.get(format!("{endpoint}/health?serializable=true").parse().ok()?).await.ok()?;
    let body = to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX).await.ok()?;

    let health: Value = serde_json::from_slice(&body).ok()?;
    let reason = health["reason"].as_str()?;
    ALARMS.into_iter().find(|alarm| reason.contains(alarm.name))
}
