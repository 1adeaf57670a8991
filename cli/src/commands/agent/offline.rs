//! HTTP API of the offline cache and outbox, for programs in any language.
//!
//! ```text
//! GET    /v1/offline                       progress and problems
//! GET    /v1/offline/get?key=K             a prefetched key, with its age
//! GET    /v1/offline/list?prefix=P         prefetched keys
//! POST   /v1/offline/enqueue               {"queue", "value", "name"}
//! POST   /v1/offline/put                   {"key", "value"}
//! POST   /v1/offline/cas                   {"key", "expected", "value"}
//! POST   /v1/offline/delete                {"key"}
//! GET    /v1/offline/conflicts             conditional writes that found another value
//! DELETE /v1/offline/conflicts/{number}    dismisses one
//! POST   /v1/offline/repair                goes on after damage or a mismatch; ?new_cluster=true
//! DELETE /v1/offline/rejected/{number}     discards the write that the cluster rejects
//! ```

use crate::commands::agent_file::OfflineSection;
use crate::error::CommandError;
use crate::output::insert_bytes;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{delete, get, post};
use base64::Engine;
use oarlock_client::offline::{LocalValue, Offline, OfflineError, WriteConflict};
use oarlock_client::{Client, prefix};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// Interval at which the agent looks for a new problem to print.
const PROBLEM_POLL: Duration = Duration::from_secs(1);

/// Response to a write: status 202 and the write's number.
type WriteAccepted = Result<(StatusCode, Json<Value>), OfflineApiError>;

/// Opens the folder, and returns the routes of the API. Without `[offline]` there are none.
pub(super) async fn start(
    client: &Client,
    settings: Option<&OfflineSection>,
) -> Result<Router, CommandError> {
    let Some(settings) = settings else { return Ok(Router::new()) };
    let mut builder = client.offline(&settings.dir);
    for start in &settings.prefetch {
        builder = builder.prefetch(prefix(start.clone()));
    }
    if let Some(root) = &settings.root {
        builder = builder.root(root);
    }
    if let Some(bytes) = settings.max_bytes {
        builder = builder.max_bytes(bytes);
    }
    let offline = builder.open().await.map_err(|error| CommandError::Local(error.to_string()))?;
    tokio::spawn(print_problems(offline.clone()));
    Ok(Router::new()
        .route("/v1/offline", get(status))
        .route("/v1/offline/get", get(read))
        .route("/v1/offline/list", get(list))
        .route("/v1/offline/enqueue", post(enqueue))
        .route("/v1/offline/put", post(put))
        .route("/v1/offline/cas", post(cas))
        .route("/v1/offline/delete", post(remove))
        .route("/v1/offline/conflicts", get(conflicts))
        .route("/v1/offline/conflicts/{number}", delete(dismiss))
        .route("/v1/offline/repair", post(repair))
        .route("/v1/offline/rejected/{number}", delete(discard))
        .with_state(offline))
}

/// Prints each problem that needs an operator, when it begins.
async fn print_problems(offline: Offline) {
    let mut printed = Vec::new();
    loop {
        let status = offline.status();
        let rejection =
            status.send_failure.filter(|error| !error.is_passing()).map(|error| error.to_string());
        let lost = status.lost.map(|lost| format!("writes {} to {} are lost", lost.start(), lost.end()));
        let problems: Vec<String> =
            [status.damage, status.mismatch, rejection, lost].into_iter().flatten().collect();
        for problem in problems.iter().filter(|problem| !printed.contains(*problem)) {
            eprintln!("offline outbox: {problem}");
        }
        printed = problems;
        tokio::time::sleep(PROBLEM_POLL).await;
    }
}

/// Error response: `{"error": KIND, "message": SENTENCE}`.
struct OfflineApiError(OfflineError);

impl From<OfflineError> for OfflineApiError {
    fn from(error: OfflineError) -> Self {
        Self(error)
    }
}

impl IntoResponse for OfflineApiError {
    fn into_response(self) -> Response {
        let (status, kind) = match self.0 {
            OfflineError::Invalid(_) => (StatusCode::BAD_REQUEST, "invalid"),
            OfflineError::DiskFull { .. } => (StatusCode::INSUFFICIENT_STORAGE, "disk_full"),
            OfflineError::OutboxFull(_) => (StatusCode::INSUFFICIENT_STORAGE, "outbox_full"),
            OfflineError::Damaged(_) => (StatusCode::INTERNAL_SERVER_ERROR, "damaged"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "io"),
        };
        (status, Json(json!({ "error": kind, "message": self.0.to_string() }))).into_response()
    }
}

/// Fields of a request's body that were not taken yet.
struct WriteFields(Map<String, Value>);

impl WriteFields {
    /// Reads a body as JSON whatever its header says, because curl calls it a form.
    fn parse(body: &[u8]) -> Result<Self, OfflineError> {
        let parsed = serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body));
        parsed
            .map(Self)
            .map_err(|error| OfflineError::Invalid(format!("the body is no JSON object in UTF-8: {error}")))
    }

    fn optional_text(&mut self, name: &str) -> Result<Option<String>, OfflineError> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(OfflineError::Invalid(format!("{name:?} must be a string"))),
        }
    }

    /// Takes bytes, from `{name}_base64` if the body has that, as in all JSON that Oarlock prints.
    fn optional_bytes(&mut self, name: &str) -> Result<Option<Bytes>, OfflineError> {
        let text = self.optional_text(name)?;
        let Some(coded) = self.optional_text(&format!("{name}_base64"))? else {
            return Ok(text.map(Bytes::from));
        };
        match base64::engine::general_purpose::STANDARD.decode(coded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(OfflineError::Invalid(format!("\"{name}_base64\" is not base64: {error}"))),
        }
    }

    fn bytes(&mut self, name: &str) -> Result<Bytes, OfflineError> {
        self.optional_bytes(name)?.ok_or_else(|| missing(name))
    }

    /// Refuses fields that are left. A misspelt condition must not become a write without it.
    fn finish(self) -> Result<(), OfflineError> {
        let unknown = |name| Err(OfflineError::Invalid(format!("this request has no field {name:?}")));
        self.0.keys().next().map_or(Ok(()), unknown)
    }
}

fn missing(name: &str) -> OfflineError {
    OfflineError::Invalid(format!("the body lacks the field {name:?}"))
}

fn accepted(number: u64) -> (StatusCode, Json<Value>) {
    (StatusCode::ACCEPTED, Json(json!({ "number": number })))
}

async fn enqueue(State(offline): State<Offline>, body: Bytes) -> WriteAccepted {
    let mut fields = WriteFields::parse(&body)?;
    let queue = fields.optional_text("queue")?.ok_or_else(|| missing("queue"))?;
    let (name, value) = (fields.optional_text("name")?, fields.bytes("value")?);
    fields.finish()?;
    Ok(accepted(match name {
        Some(name) => offline.enqueue_named(&queue, &name, value).await?,
        None => offline.enqueue(&queue, value).await?,
    }))
}

async fn put(State(offline): State<Offline>, body: Bytes) -> WriteAccepted {
    let mut fields = WriteFields::parse(&body)?;
    let (key, value) = (fields.bytes("key")?, fields.bytes("value")?);
    fields.finish()?;
    Ok(accepted(offline.put(key, value).await?))
}

async fn cas(State(offline): State<Offline>, body: Bytes) -> WriteAccepted {
    let mut fields = WriteFields::parse(&body)?;
    if !["expected", "expected_base64"].iter().any(|name| fields.0.contains_key(*name)) {
        return Err(missing("expected").into());
    }
    let (key, expected, value) =
        (fields.bytes("key")?, fields.optional_bytes("expected")?, fields.bytes("value")?);
    fields.finish()?;
    Ok(accepted(offline.cas(key, expected, value).await?))
}

async fn remove(State(offline): State<Offline>, body: Bytes) -> WriteAccepted {
    let mut fields = WriteFields::parse(&body)?;
    let key = fields.bytes("key")?;
    fields.finish()?;
    Ok(accepted(offline.delete(key).await?))
}

async fn dismiss(State(offline): State<Offline>, Path(number): Path<u64>) -> WriteAccepted {
    Ok(accepted(offline.dismiss(number).await?))
}

async fn discard(
    State(offline): State<Offline>,
    Path(number): Path<u64>,
) -> Result<Json<Value>, OfflineApiError> {
    offline.discard(number).await?;
    Ok(Json(json!({ "discarded": number })))
}

async fn repair(
    State(offline): State<Offline>,
    Query(query): Query<OfflineRepairQuery>,
) -> Result<Json<Value>, OfflineApiError> {
    let report =
        if query.new_cluster { offline.repair_for_new_cluster().await? } else { offline.repair().await? };
    Ok(Json(
        json!({ "skipped": report.skipped, "unknown": report.unknown, "header_lost": report.is_header_lost }),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfflineRepairQuery {
    #[serde(default)]
    new_cluster: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfflineGetQuery {
    key: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfflineListQuery {
    #[serde(default)]
    prefix: String,
}

async fn read(
    State(offline): State<Offline>,
    Query(query): Query<OfflineGetQuery>,
) -> (StatusCode, Json<Value>) {
    let local = offline.get(&query.key);
    let status = if local.value.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
    (status, Json(local_json(query.key.as_bytes(), &local)))
}

async fn list(State(offline): State<Offline>, Query(query): Query<OfflineListQuery>) -> Json<Value> {
    Json(offline.list(&query.prefix).iter().map(|(key, local)| local_json(key, local)).collect())
}

async fn conflicts(State(offline): State<Offline>) -> Json<Value> {
    Json(offline.conflicts().iter().map(conflict_json).collect())
}

async fn status(State(offline): State<Offline>) -> Json<Value> {
    let status = offline.status();
    Json(json!({
        "outbox": status.outbox,
        "accepted": status.accepted,
        "sent": status.sent,
        "covered": status.covered,
        "bytes": status.bytes,
        "conflicts": offline.conflicts().len(),
        "send_failure": status.send_failure.map(|error| error.to_string()),
        "rejected": status.rejected,
        "cache_failure": status.cache_failure,
        "damage": status.damage,
        "mismatch": status.mismatch,
        "lost": status.lost.map(|lost| json!({ "first": lost.start(), "last": lost.end() })),
    }))
}

fn local_json(key: &[u8], local: &LocalValue) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", key);
    insert_optional(&mut object, "value", local.value.as_deref());
    object.insert("age_ms".into(), json!(local.age.map(|age| age.as_millis() as u64)));
    object.insert("pending".into(), json!(local.is_pending));
    Value::Object(object)
}

fn conflict_json(conflict: &WriteConflict) -> Value {
    let mut object = Map::new();
    object.insert("number".into(), json!(conflict.number));
    insert_bytes(&mut object, "key", &conflict.key);
    insert_bytes(&mut object, "ours", &conflict.ours);
    insert_optional(&mut object, "theirs", conflict.theirs.as_deref());
    object.insert("truncated".into(), json!(conflict.is_truncated));
    Value::Object(object)
}

fn insert_optional(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => insert_bytes(object, name, bytes),
        None => drop(object.insert(name.to_owned(), Value::Null)),
    }
}
