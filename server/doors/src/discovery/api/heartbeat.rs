//! Heartbeat of an instance: keeps its session alive and updates its health.

use super::ServiceApi;
use super::body;
use super::parameters::{self, PathParameters};
use super::proof::GivenProof;
use super::register::write;
use crate::http_api::{HttpApiError, as_json, unexpected};
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::core::request::{Consistency, MemberReply};
use oarlock_proto::registry::{self, Health, Instance};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KeyValue, KvOp, KvPut, KvTxn, QueryReply, RangeQuery,
    ReplyBody,
};
use oarlock_types::{Caller, Command, Query, SessionId};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

/// Largest size of a heartbeat's body in bytes.
const BYTES_MAX: usize = 4096;
/// Attempts to change the health while other writers change the record.
const TRIES: usize = 5;

/// The body of a heartbeat. All fields are optional, and so is the body.
#[derive(Debug, Deserialize)]
struct Beat {
    session: Option<String>,
    secret: Option<String>,
    health: Option<Health>,
    #[serde(default)]
    reason: String,
}

/// `PUT /v1/services/{service}/{instance}/alive`
pub(super) async fn alive(
    State(api): State<Arc<ServiceApi>>,
    path: PathParameters<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let answered = beat(&api, path, &headers, body).await;
    api.answer(ServiceCall::Alive, answered)
}

async fn beat(
    api: &ServiceApi,
    path: PathParameters<(String, String)>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, HttpApiError> {
    let (service, instance) = &parameters::instance(path)?;
    let caller = api.caller(headers)?;
    let beat: Beat = body::read(body, BYTES_MAX).await?;
    if beat.reason.len() > registry::TEXT_BYTES_MAX {
        return Err(HttpApiError::bad(format!("reason has more than {} bytes", registry::TEXT_BYTES_MAX)));
    }
    if beat.health.is_none() && !beat.reason.is_empty() {
        return Err(HttpApiError::bad("a reason goes with a health: passing, warning, draining or critical"));
    }
    let proof = GivenProof::read(headers, beat.session.as_deref(), beat.secret.as_deref())?.whole()?;
    let info = api.prove(&caller, proof).await?;
    let valid_for_ms = api.keep_alive(&caller, proof.session).await?;
    let key: Bytes = registry::key(service, instance).into();
    let record = read_owned_record(api, &caller, &key, proof.session).await?;
    let record = match beat.health {
        Some(health) => update_health(api, &caller, record, (health, beat.reason)).await?,
        None => record,
    };
    let body = json!({
        "ttl_ms": info.timeout_ms,
        "valid_for_ms": valid_for_ms,
        "revision": record.mod_revision.get(),
    });
    Ok(as_json(StatusCode::OK, &body))
}

/// Returns the instance's record if the session owns it. Reads this member's state first, and asks the leader
/// if that does not have it.
async fn read_owned_record(
    api: &ServiceApi,
    caller: &Caller,
    key: &Bytes,
    session: SessionId,
) -> Result<KeyValue, HttpApiError> {
    for consistency in [Consistency::Serializable, Consistency::Linearizable] {
        if let Some(record) = look(api, caller, key, consistency).await?
            && record.owner == session
        {
            return Ok(record);
        }
    }
    let name = String::from_utf8_lossy(key);
    let text = format!("{name} is not registered in session {session}; register it again");
    Err(HttpApiError::new(StatusCode::GONE, "not_registered", text))
}

async fn look(
    api: &ServiceApi,
    caller: &Caller,
    key: &Bytes,
    consistency: Consistency,
) -> Result<Option<KeyValue>, HttpApiError> {
    let query = Query::Range(RangeQuery::of(KeyRange::Key(key.clone())));
    match api.read(caller, query, consistency).await? {
        MemberReply::Answer { answer: QueryReply::Range(mut read), .. } => Ok(read.records.pop()),
        _ => Err(unexpected()),
    }
}

/// Writes the instance's health if it has changed, and keeps the other fields of the record.
async fn update_health(
    api: &ServiceApi,
    caller: &Caller,
    record: KeyValue,
    (health, reason): (Health, String),
) -> Result<KeyValue, HttpApiError> {
    let mut record = record;
    for _ in 0..TRIES {
        let Ok(mut instance) = serde_json::from_slice::<Instance>(&record.value) else {
            return Err(HttpApiError::new(
                StatusCode::CONFLICT,
                "unreadable",
                "the record is no instance any more; register it again",
            ));
        };
        if instance.health == health && instance.health_reason == reason {
            return Ok(record);
        }
        (instance.health, instance.health_reason) = (health, reason.clone());
        let value: Bytes = serde_json::to_vec(&instance).expect("plain data").into();
        if let Some(changed) = change(api, caller, &record, value).await? {
            return Ok(changed);
        }
        record = read_owned_record(api, caller, &record.key, record.owner).await?;
    }
    Err(HttpApiError::new(StatusCode::CONFLICT, "contended", "others change the record all the time; retry"))
}

/// Replaces the record's value if the record has not changed meanwhile; otherwise returns `None`.
async fn change(
    api: &ServiceApi,
    caller: &Caller,
    record: &KeyValue,
    value: Bytes,
) -> Result<Option<KeyValue>, HttpApiError> {
    let unchanged = Compare {
        range: KeyRange::Key(record.key.clone()),
        target: CompareTarget::ModRevision(record.mod_revision),
        op: CompareOp::Equal,
    };
    let put = KvPut { key: record.key.clone(), value, owner: record.owner, ..KvPut::default() };
    let txn = KvTxn { compare: vec![unchanged], then: vec![KvOp::Put(put)], otherwise: Vec::new() };
    match write(api, caller, Command::Txn(txn)).await? {
        (ReplyBody::Txn(reply), revision) if reply.succeeded => {
            Ok(Some(KeyValue { mod_revision: revision, ..record.clone() }))
        }
        (ReplyBody::Txn(_), _) => Ok(None),
        _ => Err(unexpected()),
    }
}
