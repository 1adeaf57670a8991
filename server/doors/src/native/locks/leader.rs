//! The `Leaders` service: the stream of an election's leaders.

use crate::ask::follow::Feed;
use crate::native::convert::key;
use crate::native::door::{NativeDoor, signed};
use crate::native::errors;
use crate::native::following::{self, FollowedState, StateStream};
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, EventFilter, Refusal, WatchSpec};
use oarlock_proto::v1::{self, leaders_server::Leaders, object_refusal::Reason};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState};
use oarlock_types::lock::{LockClaim, LockEvent, LockQuery, LockReply};
use oarlock_types::{Event, Gate, Query, Revision};
use std::sync::Arc;
use tonic::{Request, Response, Status};

signed!(LeaderStates);

/// Implements the `Leaders` service.
pub struct LeaderService(pub Arc<NativeDoor>);

#[tonic::async_trait]
impl Leaders for LeaderService {
    type FollowLeaderStream = StateStream<v1::LeaderStates>;

    async fn follow_leader(
        &self,
        request: Request<v1::FollowLeaderRequest>,
    ) -> Result<Response<Self::FollowLeaderStream>, Status> {
        let door = self.0.admit(request.metadata())?;
        door.check_gate(Gate::ComposedCalls).await.map_err(errors::status)?;
        let request = request.into_inner();
        let name = key::key(request.name).map_err(|refusal| door.refuse(refusal))?;
        let resume_after = (request.after > 0).then_some(Revision(request.after));
        Ok(Response::new(following::begin(door, None, ElectionLeaders { name, resume_after })))
    }
}

/// The leaders of one election.
struct ElectionLeaders {
    name: Bytes,
    /// Revision up to which the client knows the leaders from an earlier stream.
    resume_after: Option<Revision>,
}

impl FollowedState for ElectionLeaders {
    type Message = v1::LeaderStates;

    async fn read(&mut self, door: &NativeDoor) -> Result<(Revision, v1::LeaderStates), v1::Error> {
        let (revision, leader) = self.read_leader(door).await?;
        // Only the first read resumes. A later one means that the changes were lost.
        Ok(match self.resume_after.take().filter(|after| *after <= revision) {
            Some(after) => (after, v1::LeaderStates::default()),
            None => (revision, v1::LeaderStates { header: None, leaders: vec![leader] }),
        })
    }

    fn watch(&self, door: &NativeDoor, start: Revision) -> Result<Feed, Refusal> {
        let election = WatchSpec::of(Keyspace::Lock, KeyRange::Key(self.name.clone()), start);
        Feed::open(door.handle(), door.who().clone(), WatchSpec { concern: EventFilter::Holders, ..election })
    }

    fn apply(&mut self, events: Vec<Event>) -> Option<v1::LeaderStates> {
        Some(v1::LeaderStates { header: None, leaders: events.iter().filter_map(leader_after).collect() })
    }
}

impl ElectionLeaders {
    /// Returns the leader, and a revision at which that was true.
    async fn read_leader(&self, door: &NativeDoor) -> Result<(Revision, v1::LeaderState), v1::Error> {
        let unexpected = || errors::internal("a question for an election was answered with something else");
        loop {
            let describe = LockQuery::Describe { name: self.name.clone(), skip: 0, limit: 0 };
            match door.query(Query::Lock(describe), Consistency::Linearizable).await {
                Ok((revision, QueryReply::Lock(LockReply::Described(election)))) => {
                    return Ok((revision, election.holders.first().and_then(holder).unwrap_or_default()));
                }
                Ok(_) => return Err(unexpected()),
                Err(error)
                    if error.object.as_ref().is_some_and(|lock| lock.reason() == Reason::NobodyHolds) => {}
                Err(error) => return Err(error),
            }

            // A rejection has no revision, but a list has one. The caller may read this name, and learns no other.
            let list = LockQuery::List { prefix: self.name.clone(), after: Bytes::new(), limit: 1 };
            let (revision, answer) =
                door.query_as_server(Query::Lock(list), Consistency::Serializable).await?;
            let QueryReply::Lock(LockReply::Listed { locks, .. }) = answer else { return Err(unexpected()) };
            if locks.first().is_none_or(|first| first.name != self.name) {
                return Ok((revision, v1::LeaderState::default()));
            }
        }
    }
}

fn holder(info: &ClaimInfo) -> Option<v1::LeaderState> {
    let ClaimState::Holding { token, .. } = info.state else { return None };
    Some(leader(info.claim, token, &info.metadata))
}

fn leader(claim: LockClaim, token: Revision, value: &Bytes) -> v1::LeaderState {
    let claim = v1::Claim { session: claim.session.get(), request: claim.request };
    v1::LeaderState { token: token.get(), value: value.clone(), claim: Some(claim) }
}

/// Returns the leader after an event, if the event has changed it. A loss is followed by a grant or a vacancy.
fn leader_after(event: &Event) -> Option<v1::LeaderState> {
    match event.lock()? {
        LockEvent::Granted { claim, metadata, .. } => Some(leader(*claim, event.revision, metadata)),
        LockEvent::Proclaimed { claim, token, metadata } => Some(leader(*claim, *token, metadata)),
        LockEvent::Vacant => Some(v1::LeaderState::default()),
        LockEvent::Queued { .. }
        | LockEvent::Left { .. }
        | LockEvent::Lost { .. }
        | LockEvent::Changed { .. }
        | LockEvent::RevocationRequested { .. }
        | LockEvent::Elapsed { .. } => None,
    }
}
