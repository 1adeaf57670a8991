//! The session of a lock that is taken over HTTP, with the renewal and the release of that lock.
//!
//! Each acquisition has a session of its own, whose timeout is the lock's time to live. The session has one claim.
//!
//! The release is the only numbered write of the session, and its number is the fencing token. This has two effects:
//!
//! * The state remembers the outcome beyond the session's end. So a repeated release succeeds as the first one did, while
//!   that of a lock which has expired fails.
//! * The session shows that a release has begun. From then on no acquisition responds with a grant, which the closing of
//!   the session would take away again.

use super::lock_token::{LockSecret, LockToken};
use super::{RestCaller, foreign_token};
use crate::auth::secrets::secrets_match;
use crate::http_api::{HttpApiError, unexpected};
use axum::http::StatusCode;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_types::auth::{AuthQuery, AuthReply};
use oarlock_types::command::{KeyRange, OutcomeKey, QueryReply, SessionInfo, shown};
use oarlock_types::lock::reply::ClaimState;
use oarlock_types::lock::{LockClaim, LockHold, LockKind, LockOp, LockQuery, LockReply};
use oarlock_types::{Caller, Command, Query, RequestId, Revision, SessionId};

/// Request number of a session's only claim.
const REQUEST: u64 = 1;

/// A lock that its caller holds.
pub(super) struct HeldLock {
    pub(super) token: LockToken,
    /// Time for which the lock lasts without a renewal, in milliseconds.
    pub(super) ttl_ms: u64,
}

/// A session, and the lock that it is for.
pub(super) struct LockSession {
    pub(super) caller: RestCaller,
    pub(super) name: Bytes,
    pub(super) kind: LockKind,
    pub(super) id: SessionId,
    pub(super) secret: LockSecret,
}

impl LockSession {
    pub(super) const fn claim(&self) -> LockClaim {
        LockClaim { session: self.id, request: REQUEST }
    }

    /// Checks that the session is that of this lock and this secret, and returns it. Reads this member's state first, and
    /// asks the leader if that lacks the session.
    pub(super) async fn prove(&self) -> Result<SessionInfo, HttpApiError> {
        let query = || Query::Session { session: self.id, want_attached: false };
        let reply = match self.caller.read(query(), Consistency::Serializable).await {
            Ok(reply) => reply,
            Err(_) => self.caller.read(query(), Consistency::Linearizable).await?,
        };
        let QueryReply::Session(info) = reply else { return Err(unexpected()) };

        if !secrets_match(&info.secret, &self.secret.of_session(self.kind, &self.name)) {
            let text = format!("this is no token of {}; use the one that POST returned", self.described());
            return Err(HttpApiError::new(StatusCode::FORBIDDEN, "denied", text));
        }
        Ok(info)
    }

    /// Checks that the caller may still write the lock. A keep-alive needs only the ownership of the session.
    pub(super) async fn check_permission(&self) -> Result<(), HttpApiError> {
        let RestCaller { handle, caller } = &self.caller;
        let Some(user) = caller.name() else { return Ok(()) };
        if !handle.auth_enabled() {
            return Ok(());
        }

        let range = KeyRange::Key(self.name.clone());
        let query = AuthQuery::Explain { user: user.to_owned(), kind: self.kind.resource_kind(), range };
        let server = RestCaller { handle: handle.clone(), caller: Caller::Server };
        match server.read(Query::Auth(query), Consistency::Linearizable).await? {
            QueryReply::Auth(AuthReply::Explanation(roles)) if roles.writing.is_empty() => {
                let text = format!(
                    "permission denied: the user {user:?} may not write {}, so it was not renewed. Stop the work",
                    self.described()
                );
                Err(HttpApiError::new(StatusCode::FORBIDDEN, "denied", text))
            }
            QueryReply::Auth(AuthReply::Explanation(_)) => Ok(()),
            _ => Err(unexpected()),
        }
    }

    fn described(&self) -> String {
        format!("the {} {}", self.kind.resource_kind().name(), shown(&self.name))
    }

    /// Reads the state of the claim linearizably. Returns `None` if it neither holds nor waits.
    async fn claim_state(&self) -> Result<Option<ClaimState>, HttpApiError> {
        Ok(self.claim_state_at().await?.0)
    }

    /// Returns the [state of the claim](Self::claim_state), and the revision at which it was read.
    pub(super) async fn claim_state_at(&self) -> Result<(Option<ClaimState>, Revision), HttpApiError> {
        let query = Query::Lock(LockQuery::OfSession { session: self.id, request: Some(REQUEST) });
        let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        match self.caller.ask(read).await? {
            MemberReply::Answer {
                answer: QueryReply::Lock(LockReply::OfSession { claims, .. }),
                revision,
                ..
            } => Ok((claims.first().map(|(_, info)| info.state), revision)),
            _ => Err(unexpected()),
        }
    }

    /// Sends a keep-alive, and returns the time to live in milliseconds.
    pub(super) async fn keep_alive(&self) -> Result<u64, HttpApiError> {
        // `RenewLease` would be confirmed even in the pause after a failover, when no lock is certain.
        let reply = self.caller.ask(MemberRequest::KeepAlive { session: self.id }).await;
        match reply.map_err(|error| if error.is(StatusCode::FORBIDDEN) { foreign_token() } else { error })? {
            MemberReply::Alive { valid_for_ms } => Ok(valid_for_ms),
            _ => Err(unexpected()),
        }
    }

    /// Checks that the session holds the lock under this fencing token, and renews it. The session must be
    /// [proven](Self::prove).
    pub(super) async fn renew(&self, fencing_token: Revision) -> Result<HeldLock, HttpApiError> {
        // The check comes first, so that a lost lock does not keep its session alive.
        match self.claim_state().await? {
            Some(ClaimState::Holding { token, .. }) if token == fencing_token => {}
            // A preempted leader is a candidate again, but nobody would tell it of its next term.
            Some(ClaimState::Waiting { .. }) => {
                let _ = self.cancel().await;
                return Err(self.lost());
            }
            Some(ClaimState::Holding { .. } | ClaimState::Withheld { .. }) | None => return Err(self.lost()),
        }

        let ttl_ms = self.keep_alive().await?;
        Ok(HeldLock { token: LockToken { fencing_token, session: self.id, secret: self.secret }, ttl_ms })
    }

    /// Releases the lock and closes the session. Succeeds also if an earlier request has done that.
    pub(super) async fn release(&self, fencing_token: Revision) -> Result<(), HttpApiError> {
        let sequence = fencing_token.get();
        assert!(sequence > 0, "a parsed token has a revision");
        match self.prove().await {
            Err(error) if error.is_session_gone() => return self.earlier_release(sequence).await,
            proven => proven?,
        };

        let hold = LockHold { name: self.name.clone(), claim: self.claim(), token: fencing_token };
        let request = Some(RequestId { session: self.id, sequence, acked_up_to: sequence - 1 });
        let release = Command::Lock(LockOp::Release { holds: vec![hold] });
        let released = self.caller.write(WriteRequest { request, ..WriteRequest::of(release) }).await;

        // Closing comes after the release, because it cannot check the token. If it fails, the session expires.
        match released {
            Ok(_) => {
                let _ = self.close().await;
                Ok(())
            }
            Err(error) if error.is(StatusCode::CONFLICT) => match self.claim_state().await? {
                // The state accepts no release at the moment, as during a freeze.
                Some(ClaimState::Holding { token, .. }) if token == fencing_token => Err(error),
                // A later hold of this session must stay: a repetition may have responded with it.
                Some(ClaimState::Holding { .. }) => Err(self.lost()),
                Some(ClaimState::Waiting { .. } | ClaimState::Withheld { .. }) | None => {
                    let _ = self.close().await;
                    Err(self.lost())
                }
            },
            Err(error) => Err(error),
        }
    }

    /// Succeeds if the session, which has ended, released its lock before.
    async fn earlier_release(&self, sequence: u64) -> Result<(), HttpApiError> {
        let query = Query::Outcome { request: OutcomeKey::Session { session: self.id, sequence } };
        match self.caller.read(query, Consistency::Linearizable).await? {
            QueryReply::Outcome(Some(Ok(_))) => Ok(()),
            _ => Err(self.lost()),
        }
    }

    /// Removes the claim from the queue. The state rejects that for a holder, so it never releases a lock.
    pub(super) async fn cancel(&self) -> Result<(), HttpApiError> {
        let cancel = LockOp::Cancel { name: self.name.clone(), claim: self.claim() };
        self.caller.write(WriteRequest::of(Command::Lock(cancel))).await.map(drop)
    }

    pub(super) async fn close(&self) -> Result<(), HttpApiError> {
        self.caller.write(WriteRequest::of(Command::CloseSession { session: self.id })).await.map(drop)
    }

    /// Error for a hold or a place in the queue that has ended.
    pub(super) fn lost(&self) -> HttpApiError {
        let text = format!(
            "you do not hold {}: it has expired, or was released or revoked. Stop the work, and take it again with \
             POST and a new Idempotency-Key",
            shown(&self.name)
        );
        HttpApiError::new(StatusCode::GONE, "lost", text)
    }

    /// Reports the end of the session as the loss of the lock, because the API does not show sessions.
    pub(super) fn explain(&self, error: HttpApiError) -> HttpApiError {
        if error.is_session_gone() { self.lost() } else { error }
    }
}
