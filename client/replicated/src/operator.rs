//! Interface for operators of a replicated service: lists requests that are not completed, with the reasons, and
//! retries or ends them.
//!
//! ```no_run
//! # use oarlock_replicated::operator::ServiceOperator;
//! # async fn example(client: oarlock_client::Client) -> Result<(), oarlock_client::Error> {
//! let shop = ServiceOperator::new(&client, "shop", None);
//! for request in shop.requests().await? {
//!     println!("{}/{} {:?} since {:?}: {}", request.key, request.id, request.state, request.since, request.reason);
//! }
//! shop.end("anna", "order-7", 500, "the bank has closed this account").await?;
//! # Ok(())
//! # }
//! ```

pub use crate::core::operator::CallSettlement;

use crate::call::{CallId, decode_part};
use crate::core::operator;
use crate::failed::Failed;
use crate::message::Response;
use crate::records::{self, BODY_BYTES_MAX, RequestRecord, ServiceKeys, UnknownStep, WaitRecord};
use oarlock_client::{Client, Error, KeyValue, between, prefix};
use oarlock_steps::{KeySnapshot, OarlockEnvironment, end_of_prefix};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Default prefix of the keys of services.
const SERVICES: &str = "/replicated/";
/// Number of requests that are read at a time. Each may have 1.4 MiB.
const PAGE: u64 = 20;

/// Lists and ends the requests of one service.
pub struct ServiceOperator {
    client: Client,
    environment: OarlockEnvironment,
    service: String,
    keys: ServiceKeys,
}

/// Request that has no reply yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenRequest {
    /// Key of the request. Requests with the same key run one after another.
    pub key: String,
    /// Id that the client has sent as `Idempotency-Key`.
    pub id: String,
    /// Name of the handler.
    pub handler: String,
    /// Time at which the request arrived, or since when it waits.
    pub since: SystemTime,
    /// State of the request.
    pub state: RequestState,
    /// Reason why the request waits. Empty if no reason is known.
    pub reason: String,
}

/// Open request with its position among those of its key.
struct ListedRequest {
    request: OpenRequest,
    /// Revision that stored the request.
    revision: u64,
    /// True if later requests of the key wait for this one.
    holds_key: bool,
}

/// State of an open request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestState {
    /// The request runs, or waits for earlier requests.
    Open,
    /// The request is tried again and again, because a service, a database or the handler's program fails.
    Failing,
    /// The request waits until an operator enters the outcome of a call.
    Unknown(UnknownCall),
    /// The handler was changed and does not match the request's journal. The request waits for a version that does, and
    /// later requests of its key wait for it, unless the service is interleaved.
    SetAside,
}

/// Call with an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownCall {
    /// Name of the call. A shim lists the call as `calls/` followed by this name.
    pub call: CallId,
    /// Name of the called service in the caller's settings.
    pub backend: String,
    /// Description of the call: method, path and the beginning of the body.
    pub what: String,
    /// True if there is a shim in front of the called service. If so, enter the outcome at the shim; if not, use
    /// [`ServiceOperator::settle`].
    pub has_shim: bool,
}

/// Returns the names of all services below the default prefix.
///
/// # Errors
/// [`Error`] if Oarlock refuses or does not answer.
pub async fn services(client: &Client) -> Result<Vec<String>, Error> {
    names_below(client, SERVICES).await
}

/// Returns the names of the services or shims whose keys are below `parent`, which ends with a slash. Reads one key of
/// each.
pub(crate) async fn names_below(client: &Client, parent: &str) -> Result<Vec<String>, Error> {
    let (mut from, end) = (parent.to_owned(), end_of_prefix(parent));
    let mut names = Vec::new();
    loop {
        let page = client.range(between(from.as_bytes()..end.as_bytes())).keys_only().limit(1).await?;
        let Some(first) = page.records.first().map(key_text) else { return Ok(names) };
        let name = first[parent.len()..].split('/').next().unwrap_or_default();
        names.extend(decode_part(name));
        from = end_of_prefix(&format!("{parent}{name}/"));
    }
}

impl ServiceOperator {
    /// Creates an operator for a service. `root` is needed if the service's keys are not below the default prefix.
    pub fn new(client: &Client, service: &str, root: Option<&str>) -> Self {
        let keys = root.map_or_else(|| ServiceKeys::of_service(service), ServiceKeys::new);
        let environment = OarlockEnvironment::new(client);
        Self { client: client.clone(), environment, service: service.to_owned(), keys }
    }

    /// Lists the requests that have no reply yet, in the order of their arrival.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer.
    pub async fn requests(&self) -> Result<Vec<OpenRequest>, Error> {
        let waits = self.client.range(prefix(self.keys.waits())).all().await?;
        let waits = KeySnapshot::from_iter(waits.records);
        let prefix = self.keys.requests();
        let end = end_of_prefix(&prefix);
        let (mut from, mut found) = (prefix.into_bytes(), Vec::new());
        loop {
            let page = self.client.range(between(&from[..]..end.as_bytes())).limit(PAGE).await?;
            let Some(last) = page.records.last() else { break };
            from = [&last.key[..], b"\0"].concat();
            found.extend(page.records.iter().filter_map(|record| self.open_request(record, &waits)));
        }
        found.sort_by_key(|listed| listed.revision);
        Ok(with_predecessors(found))
    }

    fn open_request(&self, record: &KeyValue, waits: &KeySnapshot) -> Option<ListedRequest> {
        let name = key_text(record);
        let (key, id) = name.strip_prefix(&self.keys.requests())?.split_once('/')?;
        let (key, id) = (decode_part(key)?, decode_part(id)?);
        let request: RequestRecord = records::read(&record.value)?;
        let wait = waits.get(&self.keys.wait(&key, &id));
        let wait = wait.and_then(|found| records::read::<WaitRecord>(&found.value));
        let holds_key = request.aside.is_none() || request.holds_key;
        let (since, state, reason) = match (request.aside, wait) {
            (Some(aside), _) => {
                let since = request.aside_at.unwrap_or(request.at);
                (since, RequestState::SetAside, aside.to_string())
            }
            (None, Some(WaitRecord { since, reason, unknown: None })) => {
                (since, RequestState::Failing, reason)
            }
            (None, Some(WaitRecord { since, reason, unknown: Some(unknown) })) => {
                let UnknownStep { step, backend, what, has_shim } = unknown;
                let (service, key, request) = (self.service.clone(), key.clone(), id.clone());
                let call = CallId { service, key, request, step };
                (since, RequestState::Unknown(UnknownCall { call, backend, what, has_shim }), reason)
            }
            (None, None) => (request.at, RequestState::Open, String::new()),
        };
        let since = UNIX_EPOCH + Duration::from_micros(since);
        let handler = request.handler;
        let request = OpenRequest { key, id, handler, since, state, reason };
        Some(ListedRequest { request, revision: record.create_revision, holds_key })
    }

    /// Ends a request with an error, which is then the reply for its client. The next request with the same key begins
    /// within seconds. Calls that were already made are not undone. A call or transaction that is under way may still
    /// take effect. Returns `false` if the request is not open: it has a reply already, or does not exist.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer. [`Error::Invalid`] if the status is not from 400 to 599.
    pub async fn end(&self, key: &str, id: &str, status: u16, error: &str) -> Result<bool, Error> {
        if !(400..600).contains(&status) {
            let message = format!("a request ends with a status from 400 to 599, not with {status}");
            return Err(Error::Invalid { message });
        }
        let reply = Failed::new(status, error).reply();
        operator::end(&self.environment, &self.keys, (key, id), &reply).await
    }

    /// Lets a request that is set aside run again, within seconds. If the handler still does not match its journal, the
    /// request is set aside again. Returns `false` if the request is not set aside.
    ///
    /// A release before 0.6 did not record a call before it was sent. A request of such a release therefore waits for the
    /// version of the handler that began it. This function allows a higher version, too, so check first that the call
    /// after its last recorded one was not made, or is the same in that version.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer.
    pub async fn retry(&self, key: &str, id: &str) -> Result<bool, Error> {
        operator::retry(&self.environment, &self.keys, (key, id)).await
    }

    /// [Retries](Self::retry) all requests that are set aside, and returns them.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer. Some requests may have been retried then.
    pub async fn retry_all(&self) -> Result<Vec<OpenRequest>, Error> {
        let mut retried = Vec::new();
        for request in self.requests().await? {
            if request.state == RequestState::SetAside && self.retry(&request.key, &request.id).await? {
                retried.push(request);
            }
        }
        Ok(retried)
    }

    /// Enters the outcome of the call that a request waits for, if there is no shim in front of the called service. The
    /// request continues within seconds. Returns `false` if the request does not wait for such a call.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer. [`Error::Invalid`] for a response that is too large.
    pub async fn settle(&self, key: &str, id: &str, settlement: CallSettlement) -> Result<bool, Error> {
        if let CallSettlement::Answered(response) = &settlement {
            let length = records::write(response).len();
            if length > BODY_BYTES_MAX || !(100..1000).contains(&response.status) {
                let message = format!(
                    "an answer has a status like 200 and {BODY_BYTES_MAX} bytes at most, not {} and {length}",
                    response.status
                );
                return Err(Error::Invalid { message });
            }
        }
        operator::settle(&self.environment, &self.keys, &self.service, (key, id), &settlement).await
    }
}

impl OpenRequest {
    /// Returns whether the request waits until an operator enters the outcome of a call.
    pub fn is_unknown(&self) -> bool {
        matches!(self.state, RequestState::Unknown(_))
    }
}

impl CallSettlement {
    /// Creates the outcome of a call that was executed, with the status and the body of the service's response.
    pub fn answered(status: u16, body: impl Into<bytes::Bytes>) -> Self {
        Self::Answered(Response { status, headers: Vec::new(), body: body.into() })
    }
}

/// Adds the reason to requests that wait for an earlier request.
fn with_predecessors(mut requests: Vec<ListedRequest>) -> Vec<OpenRequest> {
    let mut first: BTreeMap<String, String> = BTreeMap::new();
    for ListedRequest { request, .. } in requests.iter_mut().filter(|listed| listed.holds_key) {
        match first.get(&request.key) {
            Some(before) if request.reason.is_empty() => {
                request.reason = format!("{before:?} of the same key came before it");
            }
            Some(_) => {}
            None => drop(first.insert(request.key.clone(), request.id.clone())),
        }
    }
    requests.into_iter().map(|listed| listed.request).collect()
}

/// Returns a record's key as text.
pub(crate) fn key_text(record: &KeyValue) -> String {
    String::from_utf8_lossy(&record.key).into_owned()
}
