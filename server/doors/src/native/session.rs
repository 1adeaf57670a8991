//! The `Sessions` service. The session stream itself is in [`stream`](super::stream).

use super::calls;
use super::convert::session as convert;
use super::convert::{outcome, read};
use super::door::{NativeDoor, Signed};
use super::errors::{self, status};
use super::frames::SessionFrames;
use super::stream;
use crate::ask::attached;
use crate::auth::secrets::secrets_match;
use crate::port::unary;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberRequest, Refusal, WriteRequest};
use oarlock_proto::v1::{self, sessions_server::Sessions};
use oarlock_types::auth::{AuthRejection, Denial, MissingAccess};
use oarlock_types::command::{OutcomeKey, SessionInfo};
use oarlock_types::{Caller, Command, Query, Rejection, SessionId};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// Largest number of sessions in a list, and the default.
const LIST_MAX: u64 = 1000;

/// Implements the `Sessions` service.
pub struct SessionService {
    door: Arc<NativeDoor>,
}

impl SessionService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Sessions for SessionService {
    type StreamStream = SessionFrames;

    async fn open(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let opened = open(&door, request.get_ref()).await.map_err(status)?;
        Ok(Response::new(opened))
    }

    async fn close(
        &self,
        request: Request<v1::CloseSessionRequest>,
    ) -> Result<Response<v1::CloseSessionResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let request = request.into_inner();
        let session = convert::id(request.session).map_err(|refusal| door.refuse(refusal))?;
        if !request.secret.is_empty() {
            session_with_secret(&door, session, &request.secret).await.map_err(status)?;
        }
        let close = WriteRequest::of(Command::CloseSession { session });
        let header = door.ask(MemberRequest::Write(close)).await.and_then(outcome::done).map_err(status)?;
        Ok(Response::new(v1::CloseSessionResponse { header: Some(door.sign(header)) }))
    }

    async fn keep_alive(
        &self,
        request: Request<v1::KeepAliveRequest>,
    ) -> Result<Response<v1::KeepAliveResponse>, Status> {
        unary::run::<calls::KeepAliveCall>(&self.door, self.door.handle(), request).await
    }

    async fn get(
        &self,
        request: Request<v1::GetSessionRequest>,
    ) -> Result<Response<v1::GetSessionResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let request = request.into_inner();
        let ask = convert::id(request.session).and_then(|session| {
            let query = Query::Session { session, want_attached: request.want_attached };
            read::read(query, request.options.as_ref())
        });
        let ask = ask.map_err(|refusal| door.refuse(refusal))?;
        let (header, mut info) = door.ask(ask).await.and_then(convert::info).map_err(status)?;
        attached::complete(door.handle(), door.who(), &mut info).await.map_err(|error| door.refuse(error))?;
        Ok(Response::new(v1::GetSessionResponse {
            header: Some(door.sign(header)),
            session: Some(convert::record(info)),
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let request = request.into_inner();
        let query = page(request.after, request.limit);
        let ask = read::read(query, request.options.as_ref()).map_err(|refusal| door.refuse(refusal))?;
        let answer = door.ask(ask).await.and_then(convert::list).map_err(status)?;
        Ok(Response::new(answer.signed(&door)))
    }

    async fn stream(
        &self,
        request: Request<Streaming<v1::ClientFrame>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let door = self.door.admit(request.metadata())?;
        Ok(Response::new(stream::begin(door, request.into_inner())))
    }
}

/// Returns the query for a page of sessions.
pub(super) fn page(after: u64, limit: u64) -> Query {
    let limit = if limit == 0 { LIST_MAX } else { limit.min(LIST_MAX) };
    Query::Sessions { after: SessionId(after), limit }
}

/// Opens a session with the client's secret, or a random one.
pub async fn open(
    door: &NativeDoor,
    request: &v1::OpenSessionRequest,
) -> Result<v1::OpenSessionResponse, v1::Error> {
    let malformed = |refusal| door.error(&refusal);
    let secret = convert::secret(&request.secret).map_err(malformed)?.unwrap_or_else(rand::random);
    let command = convert::open(request, secret).map_err(malformed)?;
    let response = door.ask(MemberRequest::Write(WriteRequest::of(command))).await?;
    let (session, timeout_ms, header) = convert::opened(response)?;
    Ok(v1::OpenSessionResponse {
        header: Some(door.sign(header)),
        session: session.get(),
        secret: Bytes::copy_from_slice(&secret),
        timeout_ms,
    })
}

/// Sends a keep-alive. Returns for how many milliseconds the session stays alive, counted from when the request
/// was sent.
pub async fn keep_alive(door: &NativeDoor, session: SessionId) -> Result<u64, v1::Error> {
    let reply = door.handle().call_as(door.who(), MemberRequest::KeepAlive { session }).await;
    let reply = reply.map_err(|refusal| explain_keep_alive(refusal, door.who(), session));
    reply.map_err(|refusal| door.error(&refusal)).and_then(convert::alive)
}

/// Adds the user and the session to the refusal of a keep-alive. The leader answers keep-alives in batches, and so
/// names neither.
pub(super) fn explain_keep_alive(refusal: Refusal, who: &Caller, session: SessionId) -> Refusal {
    match (&refusal, who.name()) {
        (Refusal::Rejected(Rejection::Auth(AuthRejection::PermissionDenied)), Some(user)) => {
            let missing = MissingAccess::Ownership(session);
            let denial = Denial { user: user.to_owned(), role: None, missing, has_other_right: false };
            Refusal::Rejected(Rejection::Denied(Box::new(denial)))
        }
        _ => refusal,
    }
}

/// Checks that the caller is the session's user, or root. Unlike a keep-alive, this does not extend the session.
pub async fn check_owner(door: &NativeDoor, session: SessionId) -> Result<(), v1::Error> {
    // The state tells the outcomes of a session's writes to exactly these callers.
    let query = Query::Outcome { request: OutcomeKey::Session { session, sequence: 1 } };
    door.ask(MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 })
        .await
        .map(drop)
}

/// Returns a session if `secret` is its secret.
pub async fn session_with_secret(
    door: &NativeDoor,
    session: SessionId,
    secret: &[u8],
) -> Result<SessionInfo, v1::Error> {
    let ask = MemberRequest::Read {
        query: Query::Session { session, want_attached: false },
        consistency: Consistency::Linearizable,
        timeout_ms: 0,
    };
    let (_, info) = door.ask(ask).await.and_then(convert::info)?;
    if !secrets_match(&info.secret, secret) {
        return Err(errors::denied(format!(
            "the secret does not match that of session {session}; only who opened it may attach to it"
        )));
    }
    Ok(info)
}
