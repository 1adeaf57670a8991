//! HTTP API for programs of this machine, on which services report their health.
//!
//! ```text
//! PUT /v1/services/{service}/{instance}/passing     also warning, critical; the body is the reason
//! GET /v1/services                                  what the agent keeps, and how it stands
//! ```
//!
//! Every program that reaches this address may use it. Web pages could reach it through a browser on this
//! machine, so their requests are refused.

use super::services::Registrations;
use super::state_json;
use crate::error::CommandError;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, put};
use oarlock_client::registry::{Health, Registration};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Longest reason, in bytes.
const REASON_BYTES_MAX: usize = 4096;

/// Serves until the listener fails. Without an address, serves nothing and waits for ever.
pub(super) async fn serve(at: Option<SocketAddr>, routes: Router) -> Result<(), CommandError> {
    let Some(at) = at else { return std::future::pending().await };
    let failed =
        |error| CommandError::Local(format!("cannot serve programs of this machine on {at}: {error}"));
    let listener = tokio::net::TcpListener::bind(at).await.map_err(failed)?;
    let at = listener.local_addr().map_err(failed)?;
    eprintln!("programs of this machine are served on http://{at}/v1");
    axum::serve(listener, routes.layer(middleware::from_fn(programs_only))).await.map_err(failed)
}

/// Routes on which services report their health, and read what is registered.
pub(super) fn reports(registrations: Registrations) -> Router {
    Router::new()
        .route("/v1/services", get(list))
        .route("/v1/services/{service}/{instance}/{health}", put(report))
        .layer(DefaultBodyLimit::max(REASON_BYTES_MAX))
        .with_state(registrations)
}

/// Refuses requests of web pages.
async fn programs_only(request: Request, next: Next) -> Response {
    if is_of_page(request.headers()) {
        let why = "a web page sent this request; only programs of this machine are served\n";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    next.run(request).await
}

/// Returns whether a browser sent this request for a web page. The header `Origin` names the page's server, unless the
/// request goes to that same server. In that case `Host` has a name that is neither `localhost` nor an IP address: an
/// attacker can let a name of their own point to this machine (DNS rebinding).
fn is_of_page(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()?.parse::<Authority>().ok());
    let is_named = |host: Authority| {
        let host = host.host().trim_matches(['[', ']']);
        host != "localhost" && host.parse::<IpAddr>().is_err()
    };
    headers.contains_key(header::ORIGIN) || host.is_some_and(is_named)
}

async fn list(State(registrations): State<Registrations>) -> Json<Value> {
    let document = |registration: &Arc<Registration>| {
        let record = registration.record();
        let mut document = state_json(&registration.state());
        document["service"] = json!(registration.service());
        document["instance"] = json!(registration.instance());
        document["health"] = json!(record.health.word());
        document["health_reason"] = json!(record.health_reason);
        document
    };
    Json(registrations.borrow().iter().map(document).collect())
}

async fn report(
    State(registrations): State<Registrations>,
    Path((service, instance, health)): Path<(String, String, String)>,
    reason: String,
) -> Result<StatusCode, (StatusCode, String)> {
    let health = match health.as_str() {
        "passing" => Health::Passing,
        "warning" => Health::Warning,
        "critical" => Health::Critical,
        other => {
            let why = format!("{other:?} is not one of passing, warning, critical\n");
            return Err((StatusCode::BAD_REQUEST, why));
        }
    };
    let named = |one: &&Arc<Registration>| one.service() == service && one.instance() == instance;
    let Some(registration) = registrations.borrow().iter().find(named).cloned() else {
        let why = format!("this agent does not keep {service}/{instance}\n");
        return Err((StatusCode::NOT_FOUND, why));
    };
    registration.report(health, reason.trim());
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_are_known_by_what_they_send() {
        let of = |name: header::HeaderName, value: &'static str| {
            is_of_page(&HeaderMap::from_iter([(name, header::HeaderValue::from_static(value))]))
        };
        for host in ["localhost:7878", "127.0.0.1:7878", "[::1]:7878", "localhost"] {
            assert!(!of(header::HOST, host), "{host}");
        }
        assert!(of(header::HOST, "evil.example:7878") && of(header::HOST, "localhost.evil.example"));
        assert!(of(header::ORIGIN, "http://evil.example") && of(header::ORIGIN, "null"));
        assert!(!is_of_page(&HeaderMap::new()));
    }
}
