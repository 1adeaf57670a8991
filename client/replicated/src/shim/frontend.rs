//! Handles incoming requests: finds the name of the call, checks whether the caller may make it, and responds.

use super::backend::{Forwarding, Upstream};
use super::caller::{Caller, CallerCheck, CallerDenied};
use super::core::{AcknowledgeResult, CallAnswer, CallOrigin, ShimCall, ShimProtocol};
use super::metrics::ShimMetrics;
use super::peers::ShimPeers;
use super::records::{CallContent, CallName};
use super::request_name::{RequestName, read_call, read_call_name, set_host, text};
use super::response::{self, ShimResponse};
use super::route::{Repetition, ShimRoutes};
use super::session_keeper::SessionKeeper;
use super::shared_calls::SharedCalls;
use super::url::BaseUrl;
use super::votes::{CallBallot, CallVotes, QuorumVerdict};
use super::{Event, headers};
use crate::call::{CALL, CallId, EPOCH, IDEMPOTENCY_KEY, REPLICA, SHIM_VERSION, TOKEN, decode_part};
use crate::caller::{header_texts, proxy_error};
use crate::shim::content::CallComparison;
use crate::try_later::is_interruption;
use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use oarlock_client::Error;
use oarlock_steps::KeySpan;
use oarlock_tls::Tls;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// Additional time beyond the backend's timeout, for Oarlock and for finding out outcomes.
pub(super) const MARGIN: Duration = Duration::from_secs(5);
/// Maximum time for which replicas wait for each other's votes.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// Paths at which callers acknowledge responses with `DELETE`.
const CALLS: &str = "/oarlock/calls/";
const KEYS: &str = "/oarlock/keys/";
/// Version of the shims' guarantees for replicated services: see the table "What callers do" in `docs/guides/shim.md`.
const VERSION: &str = "1";
/// Header of votes that another shim has forwarded. They are not forwarded again.
const PASSED: &str = "oarlock-passed";
/// Maximum number of reported settings that are remembered.
const REPORTED_SETTINGS_MAX: usize = 1000;

/// Wrong settings that were reported, so that each is reported once.
#[derive(Default)]
pub(super) struct ReportedSettings(Mutex<BTreeSet<String>>);

impl ReportedSettings {
    /// Adds a setting. Returns whether it has to be reported. Some texts contain a name from a request, so anybody can
    /// fill the list. It then starts again: a setting may be reported twice, but none is left out.
    fn insert(&self, why: &str) -> bool {
        let mut reported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.len() >= REPORTED_SETTINGS_MAX {
            reported.clear();
        }
        reported.insert(why.to_owned())
    }
}

/// Parts of a shim that requests need.
pub(super) struct ShimFrontend {
    pub(super) protocol: Arc<ShimProtocol>,
    pub(super) store: Arc<SessionKeeper>,
    pub(super) gate: CallerCheck,
    pub(super) routes: ShimRoutes,
    pub(super) upstream: Arc<Upstream>,
    pub(super) timeout: Duration,
    pub(super) allow_unnamed: bool,
    /// Header that identifies callers with an `Idempotency-Key`.
    pub(super) caller_header: HeaderName,
    /// Additional headers that can contain the name of a call.
    pub(super) key_headers: Vec<HeaderName>,
    /// TLS settings for other shims.
    pub(super) peer_tls: Tls,
    pub(super) votes: CallVotes,
    pub(super) shared_calls: SharedCalls,
    pub(super) peers: ShimPeers,
    pub(super) metrics: ShimMetrics,
    pub(super) reported_settings: ReportedSettings,
    pub(super) tell: Arc<dyn Fn(&Event) + Send + Sync>,
}

impl ShimFrontend {
    /// Handles a request.
    pub(super) async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let is_call = request.headers().contains_key(CALL) || request.uri().path().starts_with(CALLS);
        let counted = self.metrics.begin();
        let mut response = self.answer(request).await.unwrap_or_else(|own| {
            own.to_correct().into_iter().for_each(|why| self.tell_once(why));
            own.into_response()
        });
        // Only a shim may set this header. If the service itself has set it, it is removed.
        response.headers_mut().remove(SHIM_VERSION);
        if is_call {
            response.headers_mut().insert(SHIM_VERSION, HeaderValue::from_static(VERSION));
        }
        counted.end(&response);
        response
    }

    /// Reports a setting that prevents calls. Reports each setting once.
    pub(super) fn tell_once(&self, why: &str) {
        if self.reported_settings.insert(why) {
            (self.tell)(&Event::Misconfigured { why: why.to_owned() });
        }
    }

    async fn answer(&self, request: Request<Body>) -> Result<Response<Body>, ShimResponse> {
        let (mut parts, body) = request.into_parts();
        set_host(&mut parts);
        let path = parts.uri.path().to_owned();
        if parts.method == Method::DELETE && (path.starts_with(CALLS) || path.starts_with(KEYS)) {
            return self.acknowledge(&parts.headers, &path).await;
        }
        match read_call_name(&parts.headers, &self.key_headers)? {
            None if parts.method.is_safe() || self.allow_unnamed => {
                Ok(self.upstream.stream(Request::from_parts(parts, body)).await?)
            }
            None => {
                let why =
                    format!("a {} needs the header Idempotency-Key, so that it happens once", parts.method);
                Err(ShimResponse::refused(StatusCode::BAD_REQUEST, why))
            }
            Some(RequestName::Call(call, epoch)) => {
                self.call(parts, body, call, epoch).await.map_err(ShimResponse::into_service)
            }
            Some(RequestName::Key(key)) => self.key(parts, body, &key).await,
        }
    }

    /// Handles a call whose name is an `Idempotency-Key`.
    async fn key(&self, parts: Parts, body: Body, key: &str) -> Result<Response<Body>, ShimResponse> {
        let name = CallName::of_key(key);
        let (repetition, ask) = self.routes.of(&parts.method, parts.uri.path(), &name.key());
        // A client that polls with the same key wants the current state, not a stored response.
        if parts.method.is_safe() && repetition == Repetition::Repeat {
            return Ok(self.upstream.stream(Request::from_parts(parts, body)).await?);
        }
        self.admit_anybody(text(&parts.headers, TOKEN)?).await?;
        let (parts, body, content) = read_call(parts, body).await?;
        let content = content.caller(&parts.headers, &self.caller_header, &name.to_string());
        let (until, ask_for) = (self.until(), self.timeout);
        let call = ShimCall { name, content, origin: None, repetition, until, ask_for };
        self.share_call(call, parts, body, ask).await
    }

    fn caller(&self, service: &str) -> Result<&Caller, ShimResponse> {
        let why =
            || format!("this shim does not know the caller {service:?}; start it with --caller {service}");
        self.gate.caller(service).ok_or_else(|| ShimResponse::setting(StatusCode::FORBIDDEN, why()))
    }

    /// Handles a call of a replicated service.
    async fn call(
        &self,
        parts: Parts,
        body: Body,
        id: CallId,
        epoch: Option<u64>,
    ) -> Result<Response<Body>, ShimResponse> {
        let caller = self.caller(&id.service)?;
        let (repetition, ask) = self.routes.of(&parts.method, parts.uri.path(), &id.to_string());
        if caller.quorum.is_none() {
            if epoch.is_none() {
                let name = &caller.name;
                let why = format!(
                    "{name} calls without a quorum, so it must show its epoch in {EPOCH}; if its replicas vote, start this \
                     shim with --caller {name}=2of3, or as many as there are"
                );
                return Err(ShimResponse::setting(StatusCode::BAD_REQUEST, why));
            }
            // The response needs no storing here: the caller acts on it only after it is in the caller's journal.
            if parts.method.is_safe() && repetition == Repetition::Repeat {
                return self.stream_call(Request::from_parts(parts, body)).await;
            }
        }
        self.admit(text(&parts.headers, TOKEN)?, caller).await?;
        let (mut parts, body, content) = read_call(parts, body).await?;
        let name = CallName::of_call(&id);
        let mut ballot = None;
        if caller.quorum.is_some() {
            let is_passed = parts.headers.remove(PASSED).is_some();
            let counting_shim = self.peers.counting_shim(&(self.protocol.shim_key)(), &name);
            if let Some(counting_shim) = counting_shim.filter(|_| !is_passed) {
                return self.pass_on(&counting_shim, parts, body).await;
            }
            ballot = self.vote(caller, &name, &parts.headers, &content).await?;
        }
        // Backends that support this header need nothing else.
        let key = HeaderValue::try_from(id.to_string()).expect("a call's name is ASCII");
        parts.headers.entry(IDEMPOTENCY_KEY).or_insert(key);
        let epoch = epoch.filter(|_| caller.quorum.is_none());
        let origin = Some(CallOrigin { keys: caller.keys(), call: id, epoch });
        let (until, ask_for) = (self.until(), self.timeout);
        let call = ShimCall { name, content, origin, repetition, until, ask_for };
        let answered = self.share_call(call, parts, body, ask).await;
        drop(ballot);
        answered
    }

    /// Forwards a safe call of a replicated service without storing it. The caller takes the backend's response for final,
    /// so after an interruption it must be told to send the call again.
    async fn stream_call(&self, request: Request<Body>) -> Result<Response<Body>, ShimResponse> {
        let response = self.upstream.stream(request).await.map_err(|broken| {
            ShimResponse::again(StatusCode::SERVICE_UNAVAILABLE, broken.why().to_owned())
        })?;

        let status = response.status();
        if is_interruption(status.as_u16(), &header_texts(response.headers())) {
            let why = format!("the backend, or a proxy before it, answers with status {}", status.as_u16());
            return Err(ShimResponse::again(status, why));
        }
        Ok(response)
    }

    /// Waits for a quorum of replicas that make the same call.
    async fn vote(
        &self,
        caller: &Caller,
        name: &CallName,
        headers: &HeaderMap,
        content: &CallContent,
    ) -> Result<Option<CallBallot>, ShimResponse> {
        let Some(quorum) = caller.quorum else { return Ok(None) };
        let Some(replica) = text(headers, REPLICA)? else {
            let name = &caller.name;
            let why = format!(
                "replicas of {name} vote, so each must name itself in {REPLICA}; if they do not vote, start this shim with \
                 --caller {name}"
            );
            return Err(ShimResponse::setting(StatusCode::BAD_REQUEST, why));
        };
        // If there is a record, a quorum has agreed, and the record shows on which content.
        let key = self.protocol.place.record(name);
        match self.protocol.environment.read(vec![KeySpan::one(key.clone())]).await {
            Ok(seen) if seen.get(&key).is_some() => return Ok(None),
            Ok(_) => {}
            Err(error) => return Err(self.away(error).await),
        }
        let (verdict, ballot) = self.votes.vote(name, quorum, replica, content, VOTE_TIMEOUT).await;
        let (groups, is_final) = match verdict {
            QuorumVerdict::Agreed => return Ok(Some(ballot)),
            QuorumVerdict::Outvoted(groups) => (groups, true),
            QuorumVerdict::Open(groups) => (groups, false),
        };
        if groups.len() > 1 {
            let replicas = groups.iter().map(|(_, replicas)| replicas.clone()).collect();
            (self.tell)(&Event::Differ { call: name.to_string(), replicas });
        }
        let why = match groups.len() {
            1 => format!("{quorum} replicas must make this call, and the others did not come in time"),
            _ => format!("{quorum} replicas must make the same call, and they differ"),
        };
        Err(ShimResponse::differ(&groups, is_final, why))
    }

    /// Forwards a vote to the shim that counts the votes for its call.
    async fn pass_on(&self, to: &str, mut parts: Parts, body: Bytes) -> Result<Response<Body>, ShimResponse> {
        let away = |why: String| ShimResponse::again(StatusCode::SERVICE_UNAVAILABLE, why);
        let url = BaseUrl::parse(to).map_err(|error| away(error.to_string()))?;
        parts.headers.insert(PASSED, HeaderValue::from_static("1"));
        let patience = self.timeout + VOTE_TIMEOUT + MARGIN;
        let peer = Upstream::new(url, &self.peer_tls, patience, Vec::new(), false);
        let unreached = |why: &str| away(format!("votes for this call meet at the shim {to}: {why}"));
        let passed = peer.pass(parts, Body::from(body)).await.map_err(|broken| unreached(broken.why()))?;

        // This shim is about to mark the response, and then the caller could not tell a proxy's from the backend's.
        match proxy_error(&passed) {
            Some(why) => Err(unreached(&why)),
            None => Ok(passed),
        }
    }

    /// Executes a call and waits for the response. If a copy of the call is running already, waits for that one.
    async fn share_call(
        &self,
        call: ShimCall,
        parts: Parts,
        body: Bytes,
        ask: Option<String>,
    ) -> Result<Response<Body>, ShimResponse> {
        if !self.store.is_ready_within(MARGIN).await {
            let why = self.store.why_away("this shim has no session yet, or not any more").await;
            return Err(ShimResponse::again(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        let is_key = call.origin.is_none();
        let path = parts.uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        let method = parts.method;
        let forwarding = Forwarding {
            upstream: self.upstream.clone(),
            path,
            headers: headers::of_call(&parts.headers, parts.version, &method, body.is_empty()),
            extensions: parts.extensions,
            method,
            body,
            ask,
        };
        let epoch = call.origin.as_ref().and_then(|origin| origin.epoch);
        let id = (call.name.clone(), call.content.clone(), epoch);
        let (protocol, tell) = (self.protocol.clone(), self.tell.clone());
        let flight = self.shared_calls.join(id, || {
            async move {
                let answer = protocol.answer(&call, &forwarding).await;
                if let CallAnswer::Unknown(why) = &answer {
                    tell(&Event::Unknown { call: call.name.to_string(), why: why.clone() });
                }
                answer
            }
            .boxed()
        });
        match tokio::time::timeout(self.timeout + MARGIN, flight).await {
            Ok(CallAnswer::Away(error)) => {
                let why = self.store.why_away(&error).await;
                Err(ShimResponse::again(StatusCode::SERVICE_UNAVAILABLE, why))
            }
            Ok(answer) => Ok(response::response(answer, is_key)),
            Err(_) => {
                let why = "the call is still under way; send it again to get its answer";
                Err(ShimResponse::again(StatusCode::GATEWAY_TIMEOUT, why))
            }
        }
    }

    async fn admit(&self, token: Option<&str>, caller: &Caller) -> Result<(), ShimResponse> {
        match self.gate.admit(token, caller).await {
            Err(CallerDenied::Away(error)) => Err(self.away(error).await),
            admitted => admitted.map_err(ShimResponse::from),
        }
    }

    async fn admit_anybody(&self, token: Option<&str>) -> Result<(), ShimResponse> {
        match self.gate.admit_anybody(token).await {
            Err(CallerDenied::Away(error)) => Err(self.away(error).await),
            admitted => admitted.map_err(ShimResponse::from),
        }
    }

    async fn away(&self, error: Error) -> ShimResponse {
        let why = self.store.why_away(&error.to_string()).await;
        ShimResponse::again(StatusCode::SERVICE_UNAVAILABLE, why)
    }

    fn until(&self) -> SystemTime {
        SystemTime::now() + self.timeout
    }

    /// Handles the acknowledgement of a response.
    async fn acknowledge(&self, headers: &HeaderMap, path: &str) -> Result<Response<Body>, ShimResponse> {
        let token = text(headers, TOKEN)?;
        let away = |error| ShimResponse::from(CallerDenied::Away(error));
        let done = if let Some(key) = path.strip_prefix(KEYS) {
            self.admit_anybody(token).await?;
            let Some(key) = decode_part(key) else {
                return Err(ShimResponse::refused(StatusCode::BAD_REQUEST, "the key is no text in UTF-8"));
            };
            let name = CallName::of_key(&key);
            let mut done = self.protocol.acknowledge_key(&name).await.map_err(away)?;
            if let (AcknowledgeResult::Missing, Some(other)) = (done, name.other_spelling()) {
                done = self.protocol.acknowledge_key(&other).await.map_err(away)?;
            }
            done
        } else {
            let rest = path.strip_prefix(CALLS).unwrap_or_default();
            // A name without a step means all calls of the request.
            let is_whole = rest.split('/').count() == 3;
            let call = if is_whole { format!("{rest}/0") } else { rest.to_owned() };
            let Ok(call) = call.parse::<CallId>() else {
                return Err(ShimResponse::refused(
                    StatusCode::BAD_REQUEST,
                    format!("{rest:?} names no call"),
                ));
            };
            self.admit(token, self.caller(&call.service)?).await?;
            self.protocol.acknowledge_calls(&call, is_whole).await.map_err(away)?
        };
        match done {
            AcknowledgeResult::Done => {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = StatusCode::NO_CONTENT;
                Ok(response)
            }
            AcknowledgeResult::Missing => {
                Err(ShimResponse::refused(StatusCode::NOT_FOUND, "there is no such call"))
            }
            AcknowledgeResult::Early => Err(ShimResponse::again(
                StatusCode::CONFLICT,
                "the call has no answer yet that could be acknowledged",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_reported_once_however_many_names_are_invented() {
        let reported = ReportedSettings::default();
        for name in 0..REPORTED_SETTINGS_MAX {
            assert!(reported.insert(&format!("the caller {name} is unknown")));
        }
        assert!(reported.insert("the caller shop is unknown"));
        assert!(!reported.insert("the caller shop is unknown"));
    }
}
