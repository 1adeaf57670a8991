//! The stream of a session's claims.

use crate::ask::follow::Feed;
use crate::native::convert::outcome::answer;
use crate::native::door::{NativeDoor, signed};
use crate::native::errors;
use crate::native::following::{FollowedState, MESSAGE_BYTES_MAX};
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, EventFilter, MemberRequest, Refusal, WatchSpec};
use oarlock_proto::v1::{self, claim_state::Loss, claim_state::State};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState};
use oarlock_types::lock::{LockEvent, LockLoss, LockQuery, LockReply};
use oarlock_types::{Caller, Cause, Event, Query, Revision, SessionId};

signed!(ClaimStates);

/// The claims of a session whose secret the caller knows.
///
/// They are read and watched with the server's rights: their states tell no more than the responses to the session's own
/// requests, so a user who may take a lock need not be allowed to read it.
pub struct SessionClaims(pub SessionId);

impl FollowedState for SessionClaims {
    type Message = v1::ClaimStates;

    async fn read(&mut self, door: &NativeDoor) -> Result<(Revision, v1::ClaimStates), v1::Error> {
        let query = Query::Lock(LockQuery::OfSession { session: self.0, request: None });
        let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        let reply =
            door.handle().call_as(&Caller::Server, read).await.map_err(|refusal| door.error(&refusal))?;
        let (header, QueryReply::Lock(LockReply::OfSession { claims, more })) =
            answer(reply, "a question for a session's claims")?
        else {
            return Err(errors::internal(
                "a question for a session's claims was answered with something else",
            ));
        };
        if more {
            return Err(too_many_claims(self.0));
        }
        let claims = claims.into_iter().filter_map(|(name, info)| current_state(name, &info)).collect();
        Ok((Revision(header.revision), v1::ClaimStates { header: None, whole: true, claims }))
    }

    fn watch(&self, door: &NativeDoor, start: Revision) -> Result<Feed, Refusal> {
        let all_locks = WatchSpec::of(Keyspace::Lock, KeyRange::prefix(b""), start);
        let spec = WatchSpec { concern: EventFilter::Session(self.0), ..all_locks };
        Feed::open(door.handle(), Caller::Server, spec)
    }

    fn apply(&mut self, events: Vec<Event>) -> Option<v1::ClaimStates> {
        let claims = events.iter().filter_map(changed_state).collect();
        Some(v1::ClaimStates { header: None, whole: false, claims })
    }
}

fn too_many_claims(session: SessionId) -> v1::Error {
    v1::Error {
        code: v1::ErrorCode::TooLarge.into(),
        certainty: v1::Certainty::Rejected.into(),
        message: format!(
            "the claims of session {session} have more than {} MiB with their metadata; spread them over several clients",
            MESSAGE_BYTES_MAX >> 20
        ),
        ..v1::Error::default()
    }
}

fn current_state(name: Bytes, info: &ClaimInfo) -> Option<v1::ClaimState> {
    let state = match info.state {
        ClaimState::Waiting { .. } => State::Waiting(true),
        ClaimState::Holding { token, .. } => State::Token(token.get()),
        ClaimState::Withheld { .. } => return None,
    };
    Some(v1::ClaimState { name, request: info.claim.request, state: Some(state) })
}

/// Returns the state of a claim after an event, if the event has changed it.
fn changed_state(event: &Event) -> Option<v1::ClaimState> {
    let (claim, state) = match event.lock()? {
        LockEvent::Queued { claim, .. } => (claim, State::Waiting(true)),
        LockEvent::Granted { claim, .. } => (claim, State::Token(event.revision.get())),
        LockEvent::Changed { claim, token, .. } => (claim, State::Token(token.get())),
        LockEvent::Left { claim, .. } => (claim, State::Lost(loss_of_place(event.cause).into())),
        LockEvent::Lost { claim, loss, .. } => (claim, State::Lost(loss_of_hold(*loss).into())),
        LockEvent::Proclaimed { .. }
        | LockEvent::RevocationRequested { .. }
        | LockEvent::Elapsed { .. }
        | LockEvent::Vacant => return None,
    };
    Some(v1::ClaimState { name: event.key.clone(), request: claim.request, state: Some(state) })
}

fn loss_of_place(cause: Cause) -> Loss {
    match cause {
        Cause::Request => Loss::Released,
        Cause::Expired | Cause::TimedOut => Loss::Expired,
        Cause::Closed => Loss::Closed,
        Cause::Admin => Loss::Revoked,
    }
}

fn loss_of_hold(loss: LockLoss) -> Loss {
    match loss {
        LockLoss::Released => Loss::Released,
        LockLoss::Expired => Loss::Expired,
        LockLoss::Closed => Loss::Closed,
        LockLoss::Revoked => Loss::Revoked,
        LockLoss::Preempted => Loss::Preempted,
        LockLoss::HandedOff => Loss::HandedOff,
    }
}
