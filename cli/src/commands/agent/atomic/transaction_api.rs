//! HTTP API for programs that run transactions over several databases.

use super::TransactionApi;
use super::idempotency_keys::{KEY_BYTES_MAX, KeyOwner, KeyState};
use super::open_transactions::TransactionEnd;
use super::statements::{BranchStatements, ReceiptText};
use crate::metrics::scrape_response;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use oarlock_atomic::{Answer, Coordinator, Error, TxId};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// Longest body of a request, in bytes.
const BODY_BYTES_MAX: usize = 64 * 1024;
const KEY_HEADER: &str = "idempotency-key";

/// Body of the request that begins a transaction.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Begin {
    branches: Vec<String>,
}

/// An error response: its status, and a sentence for people.
struct TransactionApiError(StatusCode, String);

/// The response about a transaction's outcome. `wanted` is the outcome that the program asked for.
struct TransactionResponse {
    id: TxId,
    end: TransactionEnd,
    wanted: Option<Answer>,
}

/// Routes of the API.
pub fn routes(api: Arc<TransactionApi>) -> Router {
    Router::new()
        .route("/v1/atomic", post(begin))
        .route("/v1/atomic/{id}", get(outcome))
        .route("/v1/atomic/{id}/commit", post(commit))
        .route("/v1/atomic/{id}/abort", post(abort))
        .route("/metrics", get(metrics))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(api)
}

/// Begins a transaction. The body is read as JSON whatever its header says, because curl calls it a form.
async fn begin(
    State(api): State<Arc<TransactionApi>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, TransactionApiError> {
    let Begin { branches } = serde_json::from_slice(&body).map_err(|error| {
        bad_request(format!("the body is not of the form {{\"branches\": [\"NAME\"]}}: {error}"))
    })?;
    let known = || api.dialects.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    if branches.is_empty() {
        return Err(bad_request(format!(
            "a transaction needs branches; this agent has the databases {}",
            known()
        )));
    }
    for (index, name) in branches.iter().enumerate() {
        if !api.dialects.contains_key(name) {
            return Err(bad_request(format!("this agent has no database {name:?}; it has {}", known())));
        }
        if branches[..index].contains(name) {
            return Err(bad_request(format!(
                "{name:?} is there twice; a transaction has one branch at each database"
            )));
        }
    }
    let Some(key) = idempotency_key(&headers)? else {
        return Ok(Json(api.begin(&branches, None).await?).into_response());
    };
    loop {
        // The deadline of the new transaction counts from after this.
        let found = match api.repeats.abort_earlier(&key).await? {
            KeyState::Free(found) => found,
            KeyState::Used(id, answer) => {
                let reason = match answer {
                    Answer::Undecided => {
                        format!("an earlier transaction has the key {key:?}; begin again later")
                    }
                    _ => {
                        format!("an earlier transaction has the key {key:?}; the work need not be done again")
                    }
                };
                let end = TransactionEnd::new(answer, Some(reason));
                return Ok(TransactionResponse { id, end, wanted: Some(Answer::Committed) }.into_response());
            }
        };
        // Nothing begins if another program took the key in the meantime.
        if let Some(begun) = api.begin(&branches, Some((&key, found))).await? {
            return Ok(Json(begun).into_response());
        }
    }
}

/// The `Idempotency-Key`, by which repeated requests for the same work are recognized.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, TransactionApiError> {
    let key = headers.get(KEY_HEADER).map(|key| match key.to_str() {
        Ok(key) if (1..=KEY_BYTES_MAX).contains(&key.len()) => Ok(key.to_owned()),
        _ => Err(bad_request(format!("Idempotency-Key is not 1 to {KEY_BYTES_MAX} letters of ASCII"))),
    });
    key.transpose()
}

async fn outcome(
    State(api): State<Arc<TransactionApi>>,
    Path(id): Path<String>,
) -> Result<TransactionResponse, TransactionApiError> {
    let id = parse(&id)?;
    let end = match api.open.aborted(id) {
        Some(end) => end,
        None => TransactionEnd::new(api.coordinator()?.outcome(id).await?, None),
    };
    Ok(TransactionResponse { id, end, wanted: None })
}

async fn commit(
    State(api): State<Arc<TransactionApi>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<TransactionResponse, TransactionApiError> {
    let id = parse(&id)?;
    let key = idempotency_key(&headers)?;
    // This needs a task of its own: a program that stops waiting for the response must not interrupt a
    // decision.
    run_to_end(async move { api.commit(id, key).await }).await
}

async fn abort(
    State(api): State<Arc<TransactionApi>>,
    Path(id): Path<String>,
) -> Result<TransactionResponse, TransactionApiError> {
    let id = parse(&id)?;
    run_to_end(async move { api.abort(id).await }).await
}

async fn metrics(State(api): State<Arc<TransactionApi>>) -> Response {
    let count = ConstGauge::new(api.resolver.report().in_doubt);
    let oldest = ConstGauge::new(api.resolver.oldest_in_doubt().unwrap_or(Duration::ZERO).as_secs_f64());

    let mut registry = Registry::default();
    registry.register("oarlock_atomic_in_doubt", "Branches that are in doubt", count);
    registry.register("oarlock_atomic_oldest_in_doubt_seconds", "Age of the oldest branch in doubt", oldest);
    if let Some(journal) = &api.journal {
        journal.register_metrics(&mut registry).await;
    }
    scrape_response(&registry)
}

/// Runs `work` to its end, even if the client does not wait for it.
async fn run_to_end(
    work: impl Future<Output = Result<TransactionResponse, TransactionApiError>> + Send + 'static,
) -> Result<TransactionResponse, TransactionApiError> {
    let failed = |error| {
        TransactionApiError(StatusCode::INTERNAL_SERVER_ERROR, format!("the agent is ending: {error}"))
    };
    tokio::spawn(work).await.map_err(failed)?
}

fn parse(id: &str) -> Result<TxId, TransactionApiError> {
    id.parse().map_err(bad_request)
}

fn bad_request(why: impl Display) -> TransactionApiError {
    TransactionApiError(StatusCode::BAD_REQUEST, why.to_string())
}

impl TransactionApi {
    fn coordinator(&self) -> Result<Coordinator, TransactionApiError> {
        let none = |cause| {
            TransactionApiError(StatusCode::SERVICE_UNAVAILABLE, format!("no coordinator yet: {cause}"))
        };
        self.coordinator_keeper.coordinator().map_err(none)
    }

    /// Begins a transaction, and returns the statements for its databases. Returns `None` if another
    /// transaction took the key.
    async fn begin(
        &self,
        branches: &[String],
        key: Option<(&str, u64)>,
    ) -> Result<Option<Value>, TransactionApiError> {
        let unavailable = |why| TransactionApiError(StatusCode::SERVICE_UNAVAILABLE, why);
        let mut tables = Vec::new();
        for name in branches {
            tables.push(self.tables.name(name).await.map_err(unavailable)?);
        }
        let coordinator = self.coordinator()?;
        let tx = coordinator.begin();
        if let Some((key, found)) = key
            && !self.repeats.assign(key, tx.id(), found).await?
        {
            return Ok(None);
        }
        let mut names = Vec::new();
        for name in branches {
            names.push(tx.foreign(name)?);
        }
        let receipt = tx.receipt();
        let receipt = String::from_utf8_lossy(&receipt);
        let deadline = coordinator.settings().deadline;
        let statements = names.iter().zip(&tables).map(|(branch, table)| {
            let dialect = &self.dialects[&branch.resource];
            let receipt = ReceiptText { table, content: &receipt };
            (branch.resource.clone(), json!(BranchStatements::new(dialect, branch, receipt, deadline)))
        });
        let document = json!({ "id": tx.id().to_string(), "branches": statements.collect::<Map<_, _>>() });
        self.open.keep(tx, coordinator.settings()).map_err(unavailable)?;
        Ok(Some(document))
    }

    async fn commit(
        &self,
        id: TxId,
        key: Option<String>,
    ) -> Result<TransactionResponse, TransactionApiError> {
        let wanted = Some(Answer::Committed);
        if let Some(key) = key {
            let counted = match self.repeats.claim(&key, id).await? {
                KeyOwner::ThisTransaction => None,
                KeyOwner::Earlier(other, answer) => Some((other, answer, "an earlier")),
                KeyOwner::Later => Some((id, Answer::Aborted, "a later")),
            };
            if let Some((id_that_counts, answer, which)) = counted {
                let reason = format!("{which} transaction has the key {key:?}, and counts in place of {id}");
                self.open.roll_back(id, &reason).await;
                let end = TransactionEnd::new(answer, Some(reason));
                return Ok(TransactionResponse { id: id_that_counts, end, wanted });
            }
        }
        let end = match self.open.commit(id).await {
            Some(end) => end,
            // The transaction was decided before, or another agent began it.
            None => TransactionEnd::new(self.coordinator()?.outcome(id).await?, None),
        };
        Ok(TransactionResponse { id, end, wanted })
    }

    async fn abort(&self, id: TxId) -> Result<TransactionResponse, TransactionApiError> {
        let wanted = Some(Answer::Aborted);
        let end = match self.open.roll_back(id, "a program gave it up").await {
            Some(end) if end.answer == Answer::Aborted => end,
            _ => TransactionEnd::new(self.operator.abort(id).await?, None),
        };
        Ok(TransactionResponse { id, end, wanted })
    }
}

impl From<Error> for TransactionApiError {
    fn from(error: Error) -> Self {
        let status = match &error {
            Error::Invalid { .. } => StatusCode::BAD_REQUEST,
            Error::Oarlock(_) | Error::Resource(_) | Error::NotReady { .. } | Error::OtherCluster { .. } => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        Self(status, error.to_string())
    }
}

impl IntoResponse for TransactionApiError {
    fn into_response(self) -> Response {
        let Self(status, why) = self;
        (status, Json(json!({ "error": why }))).into_response()
    }
}

impl TransactionResponse {
    /// Returns a success status only if the outcome is the one that the program asked for, because many programs check
    /// nothing else.
    fn status(&self) -> StatusCode {
        match self.end.answer {
            answer if self.wanted.is_none_or(|wanted| wanted == answer) => StatusCode::OK,
            Answer::Committed | Answer::Aborted => StatusCode::CONFLICT,
            Answer::Undecided => StatusCode::SERVICE_UNAVAILABLE,
            Answer::TooOld => StatusCode::GONE,
        }
    }
}

impl IntoResponse for TransactionResponse {
    fn into_response(self) -> Response {
        let TransactionEnd { answer, reason, pending } = &self.end;
        let mut document = json!({ "id": self.id.to_string(), "outcome": answer });
        if let Some(reason) = reason {
            document["reason"] = json!(reason);
        }
        if !pending.is_empty() {
            document["pending"] = json!(pending);
        }
        let mut response = (self.status(), Json(document)).into_response();
        if self.end.answer == Answer::Undecided {
            response.headers_mut().insert(header::RETRY_AFTER, header::HeaderValue::from_static("1"));
        }
        response
    }
}
