//! Registers and deregisters instances.
//!
//! An instance is an ephemeral key that a session owns. The first request opens the session. A repeated request
//! with the session's id and secret renews the session, and updates the record if it differs. A client that
//! chooses the secret itself can also repeat the first request, for example after it lost the response: the
//! secret identifies the session.

use super::ServiceApi;
use super::body::{self, Time};
use super::parameters::{self, PathParameters};
use super::proof::{self, GivenProof, SessionProof};
use crate::discovery::table::RECORD_BYTES_MAX;
use crate::http_api::{HttpApiError, as_json, unexpected};
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_proto::registry::{self, Instance};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KeyValue, KvOp, KvOpReply, KvPut, KvTxn, OpenSession,
    RangeQuery, ReplyBody, TxnReply,
};
use oarlock_types::{Caller, Command, Revision, SessionId};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Default time to live of an instance without a heartbeat.
const TTL: Duration = Duration::from_secs(15);
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);

/// The body of a registration.
#[derive(Debug, Deserialize)]
struct Registration {
    ttl: Option<Time>,
    session: Option<String>,
    secret: Option<String>,
    #[serde(flatten)]
    instance: Instance,
    /// Fields that are neither known here nor part of an instance.
    #[serde(flatten)]
    unknown: BTreeMap<String, serde::de::IgnoredAny>,
}

/// The query string of a request that registers or deregisters an instance.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    /// Replace a registration that belongs to another session.
    #[serde(default)]
    replace: bool,
    /// Do not end the session when deregistering.
    #[serde(default)]
    keep_session: bool,
}

type Asked = Result<Query<Options>, QueryRejection>;

/// The response to a registration.
#[derive(Serialize)]
struct RegisterResponse<'r> {
    service: &'r str,
    instance: &'r str,
    /// Id of the session. A string, because the numbers of some languages cannot hold 64 bits.
    session: String,
    secret: String,
    ttl_ms: u64,
    revision: u64,
    created: bool,
}

/// `PUT /v1/services/{service}/{instance}`
pub(super) async fn register(
    State(api): State<Arc<ServiceApi>>,
    path: PathParameters<(String, String)>,
    options: Asked,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let answered = put(&api, path, options, &headers, body).await;
    api.answer(ServiceCall::Register, answered)
}

async fn put(
    api: &ServiceApi,
    path: PathParameters<(String, String)>,
    options: Asked,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, HttpApiError> {
    let (service, instance) = &parameters::instance(path)?;
    let replace = options_of(options)?.replace;
    let caller = api.caller(headers)?;
    let registration: Registration = body::read(body, RECORD_BYTES_MAX).await?;
    if let Some(name) = registration.unknown.keys().next() {
        return Err(HttpApiError::bad(registry::unknown_field(name, &["ttl", "session", "secret"])));
    }
    registration.instance.check().map_err(HttpApiError::bad)?;
    let ttl = ttl(registration.ttl.as_ref())?;
    let given = GivenProof::read(headers, registration.session.as_deref(), registration.secret.as_deref())?;
    let value: Bytes = serde_json::to_vec(&registration.instance).expect("plain data").into();
    if value.len() > RECORD_BYTES_MAX {
        let text = format!("the record has {} bytes; at most {RECORD_BYTES_MAX} are allowed", value.len());
        return Err(HttpApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", text));
    }
    let record = NewRecord { key: registry::key(service, instance).into(), value, replace };
    let kept = match given.session {
        Some(_) => renew(api, &caller, given.whole()?, &record).await?,
        None => register_in_new_session(api, &caller, given.secret, ttl, &record).await?,
    };
    let status = if kept.created { StatusCode::CREATED } else { StatusCode::OK };
    let body = RegisterResponse {
        service,
        instance,
        session: kept.proof.session.to_string(),
        secret: proof::format_secret(kept.proof.secret),
        ttl_ms: kept.ttl_ms,
        revision: kept.revision.get(),
        created: kept.created,
    };
    Ok(as_json(status, &body))
}

fn options_of(options: Asked) -> Result<Options, HttpApiError> {
    let Query(options) = options.map_err(|rejection| HttpApiError::bad(rejection.body_text()))?;
    Ok(options)
}

fn ttl(given: Option<&Time>) -> Result<Duration, HttpApiError> {
    let Some(given) = given else { return Ok(TTL) };
    let ttl = given.get().filter(|ttl| (TTL_MIN..=TTL_MAX).contains(ttl));
    ttl.ok_or_else(|| HttpApiError::bad("ttl must be a time from 1s to 24h, such as \"15s\" or 15"))
}

/// A record to be written.
struct NewRecord {
    key: Bytes,
    value: Bytes,
    replace: bool,
}

/// A record that is stored, and its session.
struct StoredRegistration {
    proof: SessionProof,
    ttl_ms: u64,
    revision: Revision,
    created: bool,
}

/// Registers an instance in a new session. Closes the session again if the record cannot be written.
async fn register_in_new_session(
    api: &ServiceApi,
    caller: &Caller,
    secret: Option<[u8; 16]>,
    ttl: Duration,
    record: &NewRecord,
) -> Result<StoredRegistration, HttpApiError> {
    let own = secret.is_some();
    let secret = secret.unwrap_or_else(rand::random);
    let (session, ttl_ms) = open(api, caller, secret, ttl).await?;
    match store_record(api, caller, session, record).await {
        Ok(RecordStoreResult::Stored { revision, created }) => {
            Ok(StoredRegistration { proof: SessionProof { session, secret }, ttl_ms, revision, created })
        }
        Ok(RecordStoreResult::Taken(other)) => {
            close(api, caller, session).await;
            match other {
                // An earlier attempt of the same client, whose response was lost.
                Some(other) if own => {
                    let earlier = SessionProof { session: other.owner, secret };
                    renew(api, caller, earlier, record).await.map_err(|refused| not_renewed(refused, record))
                }
                Some(_) | None => Err(name_taken(record)),
            }
        }
        // The record may be stored, and the client's repetition at another member may have taken the session over.
        // Otherwise the session expires.
        Err(refused) if own && refused.is_outcome_unknown() => Err(refused),
        Err(refused) => {
            close(api, caller, session).await;
            Err(refused)
        }
    }
}

/// Registers an instance in an existing session, or renews its registration.
async fn renew(
    api: &ServiceApi,
    caller: &Caller,
    proof: SessionProof,
    record: &NewRecord,
) -> Result<StoredRegistration, HttpApiError> {
    let info = api.prove(caller, proof).await?;
    api.keep_alive(caller, proof.session).await?;
    match store_record(api, caller, proof.session, record).await? {
        RecordStoreResult::Stored { revision, created } => {
            Ok(StoredRegistration { proof, ttl_ms: info.timeout_ms, revision, created })
        }
        RecordStoreResult::Taken(_) => Err(name_taken(record)),
    }
}

/// Returns the response to a first request for a name that has a registration, if the request's secret did not renew
/// it. Only a wrong secret or an ended session mean that the name is taken.
fn not_renewed(refused: HttpApiError, record: &NewRecord) -> HttpApiError {
    if refused.is(StatusCode::FORBIDDEN) || refused.is_session_gone() { name_taken(record) } else { refused }
}

fn name_taken(record: &NewRecord) -> HttpApiError {
    let name = String::from_utf8_lossy(&record.key);
    let text = format!(
        "{name} is registered in another session; it goes when that ends. Choose another name, or take it over with ?replace=true"
    );
    HttpApiError::new(StatusCode::CONFLICT, "taken", text)
}

async fn open(
    api: &ServiceApi,
    caller: &Caller,
    secret: [u8; 16],
    ttl: Duration,
) -> Result<(SessionId, u64), HttpApiError> {
    let timeout_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let open =
        OpenSession { id: SessionId(0), secret, timeout_ms, principal: String::new(), is_lease: false };
    match write(api, caller, Command::OpenSession(open)).await? {
        (ReplyBody::SessionOpened { session, timeout_ms }, _) => Ok((session, timeout_ms)),
        _ => Err(unexpected()),
    }
}

/// Closes a session that is not needed. Errors are ignored, because the session expires anyway.
async fn close(api: &ServiceApi, caller: &Caller, session: SessionId) {
    let _ = write(api, caller, Command::CloseSession { session }).await;
}

pub(super) async fn write(
    api: &ServiceApi,
    caller: &Caller,
    command: Command,
) -> Result<(ReplyBody, Revision), HttpApiError> {
    match api.ask(caller, MemberRequest::Write(WriteRequest::of(command))).await? {
        MemberReply::Written(reply) => Ok((reply.body, reply.revision)),
        _ => Err(unexpected()),
    }
}

enum RecordStoreResult {
    Stored {
        revision: Revision,
        created: bool,
    },
    /// The name belongs to another session; its record, if it could be read.
    Taken(Option<KeyValue>),
}

/// Writes the record if the name is free or belongs to this session. An identical record is not written again,
/// so that watches get no event for a repeated request.
async fn store_record(
    api: &ServiceApi,
    caller: &Caller,
    session: SessionId,
    record: &NewRecord,
) -> Result<RecordStoreResult, HttpApiError> {
    let key = || KeyRange::Key(record.key.clone());
    let is = |target| Compare { range: key(), target, op: CompareOp::Equal };
    let put = || {
        let (key, value) = (record.key.clone(), record.value.clone());
        KvOp::Put(KvPut { key, value, owner: session, ..KvPut::default() })
    };
    let look = || KvOp::Range(RangeQuery::of(key()));
    let own = is(CompareTarget::Owner(session));
    let other = if record.replace { put() } else { look() };
    let absent = is(CompareTarget::Version(0));
    let fresh = KvTxn { compare: vec![absent], then: vec![put()], otherwise: vec![other] };
    let changed = KvTxn { compare: vec![own.clone()], then: vec![put()], otherwise: vec![KvOp::Txn(fresh)] };
    let same = vec![own, is(CompareTarget::Value(record.value.clone()))];
    let txn = KvTxn { compare: same, then: vec![look()], otherwise: vec![KvOp::Txn(changed)] };
    let (ReplyBody::Txn(reply), revision) = write(api, caller, Command::Txn(txn)).await? else {
        return Err(unexpected());
    };
    Ok(store_result(reply, revision))
}

fn store_result(reply: TxnReply, revision: Revision) -> RecordStoreResult {
    let mut reply = reply;
    for depth in 0..3 {
        let first = reply.results.pop();
        match first {
            Some(KvOpReply::Range(read)) if depth == 0 => {
                let revision = read.records.first().map_or(revision, |record| record.mod_revision);
                return RecordStoreResult::Stored { revision, created: false };
            }
            Some(KvOpReply::Range(read)) => return RecordStoreResult::Taken(read.records.into_iter().next()),
            Some(KvOpReply::Txn(inner)) => reply = inner,
            Some(_) | None => return RecordStoreResult::Stored { revision, created: depth == 2 },
        }
    }
    RecordStoreResult::Taken(None)
}

/// The body of a deregistration. Headers can replace it.
#[derive(Debug, Default, Deserialize)]
struct Shown {
    session: Option<String>,
    secret: Option<String>,
}

/// `DELETE /v1/services/{service}/{instance}`
pub(super) async fn deregister(
    State(api): State<Arc<ServiceApi>>,
    path: PathParameters<(String, String)>,
    options: Asked,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let answered = delete(&api, path, options, &headers, body).await;
    api.answer(ServiceCall::Deregister, answered)
}

async fn delete(
    api: &ServiceApi,
    path: PathParameters<(String, String)>,
    options: Asked,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, HttpApiError> {
    let (service, instance) = &parameters::instance(path)?;
    let options = options_of(options)?;
    let caller = api.caller(headers)?;
    let shown: Shown = body::read(body, RECORD_BYTES_MAX).await?;
    let proof = GivenProof::read(headers, shown.session.as_deref(), shown.secret.as_deref())?.whole()?;
    match api.prove(&caller, proof).await {
        // The instance was removed when its session ended.
        Err(refused) if refused.is_session_gone() => {
            return Ok(as_json(StatusCode::OK, &json!({ "deleted": false })));
        }
        proven => proven?,
    };
    let key = KeyRange::Key(registry::key(service, instance).into());
    let own =
        Compare { range: key.clone(), target: CompareTarget::Owner(proof.session), op: CompareOp::Equal };
    let then = vec![KvOp::Delete { range: key, want_previous: false, limit: 0 }];
    let txn = KvTxn { compare: vec![own], then, otherwise: Vec::new() };
    let (ReplyBody::Txn(reply), revision) = write(api, &caller, Command::Txn(txn)).await? else {
        return Err(unexpected());
    };
    if !options.keep_session {
        end_if_idle(api, &caller, proof.session).await?;
    }
    let body = json!({ "deleted": reply.succeeded, "revision": revision.get() });
    Ok(as_json(StatusCode::OK, &body))
}

/// Closes the session if no keys or other objects belong to it any more.
async fn end_if_idle(api: &ServiceApi, caller: &Caller, session: SessionId) -> Result<(), HttpApiError> {
    let info = api.session(caller, session, Consistency::Linearizable, true).await;
    match info {
        Ok(info) if info.attached.is_empty() => close(api, caller, session).await,
        Ok(_) => {}
        Err(refused) if refused.is_session_gone() => {}
        Err(refused) => return Err(refused),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_not_taken_because_the_member_is_busy() {
        let record = NewRecord { key: "web".into(), value: Bytes::new(), replace: false };
        let of = |status| not_renewed(HttpApiError::new(status, "code", "text"), &record);
        assert!(of(StatusCode::FORBIDDEN).is(StatusCode::CONFLICT));
        for status in [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE] {
            assert!(of(status).is(status));
        }
    }
}
