//! Way in which an operation is sent to the cluster: as a unary call, or over a session's stream.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::hedging::requests::may_be_stale;
use crate::hedging::{HedgeOptions, RepeatSafety, RevisionFloor};
use crate::repeated_write::RepeatedWrite;
use crate::rpc::{self, CallConnection};
use crate::session::Session;
use oarlock_proto::v1::{self, client_op::Op, server_item::Item};
use std::time::Duration;

/// Time limit that the server gets for one attempt. After it, the server reports that it could not finish, and the
/// client repeats the request with the same name. The limit is short enough to recover from a leader's death long
/// before the server's own time limit, and well above the latency of a busy cluster, because repetitions also cost
/// time.
const ATTEMPT_MS: u32 = 2_500;
/// Time for which a read that may be stale waits for a revision that the caller has already seen.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// Way in which an operation is sent to the cluster.
#[derive(Clone)]
pub(crate) enum OperationTarget {
    Client(Client),
    Session(Session),
}

/// Returns the error for a response that does not match the request. This is a fault of the server, not of the caller.
fn mismatch() -> Error {
    Error::Unknown { message: "the server answered with something else than was asked".into() }
}

macro_rules! write {
    ($name:ident, $request:ident, $response:ident, $op:ident, $method:ident) => {
        pub(crate) async fn $name(&self, mut request: v1::$request) -> Result<v1::$response> {
            let response = match self {
                Self::Client(client) => {
                    let repetition = client.name_write(request.options.get_or_insert_default());
                    let is_named = repetition != RepeatSafety::Unnamed;
                    let write = RepeatedWrite::begin(client, is_named).await?;
                    let send = |connection| {
                        write.send_copy(connection, |connection, not_after_ms| {
                            let mut request = request.clone();
                            let options = request.options.get_or_insert_default();
                            options.timeout_ms = client.timeout_ms(&connection, is_named);
                            options.not_after_ms = not_after_ms;
                            if repetition == RepeatSafety::NamedByCaller {
                                rpc::write_with_callers_key(connection, &request)
                            } else {
                                rpc::kv::$method(connection, request)
                            }
                        })
                    };
                    let result =
                        write.client.hedged_call(HedgeOptions::of(&request, repetition), &send).await;
                    write.end(result, |response| response.header.as_ref())?
                }
                Self::Session(session) => {
                    let guards = request.options.take().map_or_else(Vec::new, |options| options.guards);
                    request.options = Some(v1::WriteOptions { timeout_ms: ATTEMPT_MS, ..Default::default() });
                    match session.write(Op::$op(request), guards).await? {
                        Item::$op(response) => response,
                        _ => return Err(mismatch()),
                    }
                }
            };
            self.note_response(response.header.as_ref());
            Ok(response)
        }
    };
}

impl OperationTarget {
    write!(put, PutRequest, PutResponse, Put, put);
    write!(delete, DeleteRequest, DeleteResponse, Delete, delete);
    write!(txn, TxnRequest, TxnResponse, Txn, txn);

    pub(crate) async fn range(&self, request: v1::RangeRequest) -> Result<v1::RangeResponse> {
        let response = match may_be_stale(request.options.as_ref()) {
            true => Box::pin(self.stale_range(request)).await?,
            false => self.send_range(request).await?,
        };
        self.note_response(response.header.as_ref());
        Ok(response)
    }

    /// Makes a read that may be stale. If the member has not reached a revision that another member has already
    /// returned, reads again linearizably.
    async fn stale_range(&self, request: v1::RangeRequest) -> Result<v1::RangeResponse> {
        let floor = self.floor().get();
        let stale = self.send_range(request.clone()).await;
        let is_below_floor =
            |read: &v1::RangeResponse| read.header.as_ref().is_some_and(|header| header.revision < floor);
        let is_behind = match &stale {
            Ok(response) => is_below_floor(response),
            Err(error) => error.code() == Some(v1::ErrorCode::FutureRevision) && request.revision <= floor,
        };
        if !is_behind {
            return stale;
        }
        let fresh = self.send_range(v1::RangeRequest { options: None, ..request });
        let fresh = tokio::time::timeout(CATCH_UP_TIME, fresh).await.ok().and_then(Result::ok);
        if fresh.as_ref().is_none_or(is_below_floor) {
            // There is no quorum, or a new cluster at the same address. The next reads should not wait again.
            self.floor().forget(floor);
        }
        fresh.map_or(stale, Ok)
    }

    async fn send_range(&self, mut request: v1::RangeRequest) -> Result<v1::RangeResponse> {
        match self {
            Self::Client(client) => {
                let send = |connection| {
                    let mut request = request.clone();
                    request.options.get_or_insert_default().timeout_ms = client.timeout_ms(&connection, true);
                    rpc::kv::range(connection, request)
                };
                let response =
                    client.hedged_call(HedgeOptions::of(&request, RepeatSafety::Read), &send).await?;
                // This saves the client's first write a call.
                client.inner.endpoints.log_time.set_first(response.header.unwrap_or_default().log_time_ms);
                Ok(response)
            }
            Self::Session(session) => {
                request.options.get_or_insert_default().timeout_ms = ATTEMPT_MS;
                match session.read(Op::Range(request)).await? {
                    Item::Range(response) => Ok(response),
                    _ => Err(mismatch()),
                }
            }
        }
    }

    pub(crate) fn client(&self) -> &Client {
        match self {
            Self::Client(client) => client,
            Self::Session(session) => session.client(),
        }
    }

    fn note_response(&self, header: Option<&v1::Header>) {
        self.floor().raise(header);
        if let Some(header) = header {
            self.client().inner.endpoints.coverage.note_response(header.revision, header.several_sites);
        }
    }

    fn floor(&self) -> &RevisionFloor {
        match self {
            Self::Client(client) => &client.inner.endpoints.floor,
            Self::Session(session) => session.floor(),
        }
    }
}

impl Client {
    /// Gives a write a name if it has none and the client's options permit it.
    fn name_write(&self, options: &mut v1::WriteOptions) -> RepeatSafety {
        if options.idempotency.is_some() {
            return RepeatSafety::NamedByCaller;
        }
        options.idempotency = self.new_idempotency_key();
        if options.idempotency.is_some() { RepeatSafety::NamedByClient } else { RepeatSafety::Unnamed }
    }

    /// Returns the time limit that the server gets for one attempt, so that it can report a failure instead of staying
    /// silent. An attempt that will not be repeated gets all the time that is left.
    pub(crate) fn timeout_ms(&self, connection: &CallConnection, repeatable: bool) -> u32 {
        let repeats = repeatable && self.inner.options.retries;
        connection.timeout_ms(if repeats { ATTEMPT_MS } else { u32::MAX })
    }
}
