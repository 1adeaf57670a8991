//! Plain HTTP on the client port, beside gRPC.
//!
//! | path | response |
//! | --- | --- |
//! | `/health`, `/livez`, `/readyz` | health checks, see [`super::health`] |
//! | `/version` | versions of Oarlock and of the etcd that it stands in for, as JSON |
//! | `/metrics` | metrics in the OpenMetrics format |

use super::health;
use crate::metrics::Exposition;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use oarlock_base::config::Emulation;
use oarlock_node::shell::handle::Handle;
use std::sync::Arc;

/// State that the handlers of `/version` and `/metrics` read.
struct Sources {
    handle: Handle,
    exposition: Exposition,
    emulation: Emulation,
}

/// Creates the routes of plain HTTP, to be merged with those of gRPC.
pub fn routes(handle: Handle, exposition: Exposition, emulation: Emulation) -> Router {
    let health = health::routes(handle.clone());
    Router::new()
        .route("/version", get(version))
        .route("/metrics", get(metrics))
        .with_state(Arc::new(Sources { handle, exposition, emulation }))
        .merge(health)
}

/// Response for a path that does not exist: gRPC clients get the status `UNIMPLEMENTED`, all others a 404.
pub async fn unknown(uri: Uri, headers: HeaderMap) -> Response {
    let grpc = headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    if grpc {
        return tonic::Status::unimplemented(format!("{} is not offered here", uri.path())).into_http();
    }
    let paths = "/health, /readyz, /livez, /version and /metrics. A port for clients also has /v1/kv/KEY, \
                 /v1/locks/NAME, /v1/elections/NAME, /v1/services, the native API below /v1/api/, etcd's below /v3/, \
                 and /console/";
    let text = format!("there is nothing at {}; see {paths}\n", uri.path());
    (StatusCode::NOT_FOUND, text).into_response()
}

/// Responds with the versions in etcd's fields, and with Oarlock's own version.
async fn version(State(sources): State<Arc<Sources>>) -> Response {
    let version = sources.handle.local_member().version;
    let emulated = sources.emulation.version;
    let body = serde_json::json!({
        "etcdserver": emulated.to_string(),
        "etcdcluster": emulated.of_cluster().to_string(),
        "storage": emulated.of_cluster().to_string(),
        "oarlockserver": version,
        "oarlockcluster": version,
    });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

async fn metrics(State(sources): State<Arc<Sources>>) -> Response {
    const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    super::pace::wait_for_turn().await;
    match sources.exposition.text() {
        Ok(text) => ([(header::CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
