//! Reads, writes and deletes single keys. A value is the body as it is.

use super::parameters::{self, QueryParameters};
use super::{RETAIN_MS, RestApi, browsers, checksum, key_reused, refuse_body};
use crate::http_api::{HttpApiError, body, unexpected};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use oarlock_base::observe::discovery::ServiceCall;
use oarlock_node::core::request::{Consistency, WriteRequest};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, Guard, IdempotencyKey, KeyRange, KvOp, KvPut, KvTxn, QueryReply,
    RangeQuery, ReplyBody, shown,
};
use oarlock_types::limits::{KEY_BYTES_MAX, LARGE_VALUE_BYTES_MAX};
use oarlock_types::{Command, Query, Revision};
use std::sync::Arc;

/// Header with the revision of a key's last change.
const MOD_REVISION: &str = "oarlock-mod-revision";
/// Parameters of a `PUT`.
pub(super) const PUT_PARAMETERS: &[&str] = &["guard", "if_revision", "if_absent"];

/// `GET /v1/kv/{key}`
pub(super) async fn read(State(api): State<Arc<RestApi>>, request: Request) -> Response {
    api.answer(ServiceCall::GetKey, get(&api, request).await)
}

/// `PUT /v1/kv/{key}`
pub(super) async fn write(State(api): State<Arc<RestApi>>, request: Request) -> Response {
    api.answer(ServiceCall::PutKey, put(&api, request).await)
}

/// `DELETE /v1/kv/{key}`
pub(super) async fn remove(State(api): State<Arc<RestApi>>, request: Request) -> Response {
    api.answer(ServiceCall::DeleteKey, delete(&api, request).await)
}

/// Answers requests with any other method.
pub(super) async fn wrong_method(State(api): State<Arc<RestApi>>) -> Response {
    let text = "read a key with GET, write it with PUT (curl -X PUT -d VALUE), and delete it with DELETE";
    let error = HttpApiError::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_method", text);
    api.answer(ServiceCall::Other, Err(error))
}

async fn get(api: &RestApi, request: Request) -> Result<Response, HttpApiError> {
    browsers::refuse_rebinding(api, &request)?;
    let (head, body) = request.into_parts();
    let caller = api.admit(&head.headers)?;
    let key = parameters::name(&head.uri, KEY_BYTES_MAX)?;
    QueryParameters::parse(head.uri.query(), &[])?;
    refuse_body(body).await?;

    let query = Query::Range(RangeQuery::of(KeyRange::Key(key.clone())));
    let QueryReply::Range(mut read) = caller.read(query, Consistency::Linearizable).await? else {
        return Err(unexpected());
    };
    let Some(record) = read.records.pop() else {
        let hint =
            if key.starts_with(b"/") { "" } else { "; for a key that begins with /, write /v1/kv//…" };
        let text = format!("key {} does not exist{hint}", shown(&key));
        return Err(HttpApiError::new(StatusCode::NOT_FOUND, "not_found", text));
    };

    // The type never depends on the value or on its key, so that no browser shows a value as a page.
    let mut response = ([(header::CONTENT_TYPE, "application/octet-stream")], record.value).into_response();
    response.headers_mut().insert(MOD_REVISION, HeaderValue::from(record.mod_revision.get()));
    Ok(response)
}

async fn put(api: &RestApi, request: Request) -> Result<Response, HttpApiError> {
    let (head, body) = request.into_parts();
    let caller = api.admit(&head.headers)?;
    let write = HttpKeyWrite::parse(&head, PUT_PARAMETERS)?;
    let bytes_max = api.request_bytes.saturating_sub(write.key.len()).min(LARGE_VALUE_BYTES_MAX);
    let value = body::read_bytes(body, bytes_max).await?;

    let reply = caller.write(write.request(Some(value))).await?;
    write.response(&reply.body, reply.revision)
}

async fn delete(api: &RestApi, request: Request) -> Result<Response, HttpApiError> {
    let (head, body) = request.into_parts();
    let caller = api.admit(&head.headers)?;
    let write = HttpKeyWrite::parse(&head, &["guard", "if_revision"])?;
    refuse_body(body).await?;

    // A key that does not exist is no error, so that a repetition succeeds, too.
    let reply = caller.write(write.request(None)).await?;
    write.response(&reply.body, reply.revision)
}

/// The key and the conditions of a `PUT` or a `DELETE`.
#[derive(Debug)]
pub(super) struct HttpKeyWrite {
    key: Bytes,
    pub(super) guards: Vec<Guard>,
    pub(super) if_revision: Option<Revision>,
    pub(super) if_absent: Option<bool>,
    idempotency_key: Option<Bytes>,
}

impl HttpKeyWrite {
    /// Parses the head of a request, which may have the parameters in `known`.
    pub(super) fn parse(head: &Parts, known: &[&'static str]) -> Result<Self, HttpApiError> {
        parameters::refuse_condition_headers(&head.headers)?;
        let query = QueryParameters::parse(head.uri.query(), known)?;
        Ok(Self {
            key: parameters::name(&head.uri, KEY_BYTES_MAX)?,
            guards: query.guards()?,
            if_revision: query.parsed("if_revision", "a number", |text| text.parse().ok().map(Revision))?,
            if_absent: query.parsed("if_absent", "true or false", |text| text.parse().ok())?,
            idempotency_key: parameters::idempotency_key(&head.headers)?,
        })
    }

    /// Returns the request that stores a value, or that deletes the key if there is none.
    fn request(&self, value: Option<Bytes>) -> WriteRequest {
        let idempotency = self.idempotency_key.clone().map(|key| {
            let if_revision = self.if_revision.map(Revision::get);
            let conditions = Bytes::from(format!("{if_revision:?} {:?}", self.if_absent));
            let checksum = checksum([&self.key, &conditions].into_iter().chain(&value));
            IdempotencyKey { key, retain_ms: RETAIN_MS, not_after_ms: 0, checksum }
        });

        let range = || KeyRange::Key(self.key.clone());
        let compare = self.if_revision.map(|revision| Compare {
            range: range(),
            target: CompareTarget::ModRevision(revision),
            op: CompareOp::Equal,
        });
        let if_absent = self.if_absent == Some(true);
        let op = match value {
            Some(value) => KvOp::Put(KvPut { key: self.key.clone(), value, if_absent, ..KvPut::default() }),
            None => KvOp::Delete { range: range(), want_previous: false, limit: 0 },
        };

        let txn = KvTxn { compare: compare.into_iter().collect(), then: vec![op], otherwise: Vec::new() };
        WriteRequest { idempotency, guards: self.guards.clone(), ..WriteRequest::of(Command::Txn(txn)) }
    }

    fn response(&self, reply: &ReplyBody, revision: Revision) -> Result<Response, HttpApiError> {
        match reply {
            ReplyBody::Txn(txn) if txn.succeeded => Ok(format!("{revision}\n").into_response()),
            ReplyBody::Txn(_) => {
                let key = shown(&self.key);
                let text = format!("the last change of key {key} is not that of if_revision; read it again");
                Err(HttpApiError::new(StatusCode::PRECONDITION_FAILED, "changed", text))
            }
            // The stored outcome of a request to another API.
            _ => Err(key_reused()),
        }
    }
}
