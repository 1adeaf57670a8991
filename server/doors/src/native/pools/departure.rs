//! The `Departures` service: drains an instance until its session ends, and waits for the hand-over of its shards.

use super::{op, reply};
use crate::native::composed::{after_write, deadline_after, serve};
use crate::native::convert::outcome::Out;
use crate::native::door::{NativeDoor, signed};
use crate::native::errors;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberRequest, WatchSpec};
use oarlock_proto::v1::{self, departures_server::Departures, pool_refusal::Reason};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::pool::{PoolMemberState, PoolQuery, PoolReply, PoolState};
use oarlock_types::{Gate, Query, Revision, SessionId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

signed!(DepartPoolResponse);

/// Pause between two reads of the pool: the least, and the addition for each shard.
const READ_PAUSE: Duration = Duration::from_millis(20);
const READ_PAUSE_PER_SHARD: Duration = Duration::from_micros(50);

/// Implements the `Departures` service.
pub struct DepartureService(pub Arc<NativeDoor>);

#[tonic::async_trait]
impl Departures for DepartureService {
    async fn depart(
        &self,
        request: Request<v1::DepartPoolRequest>,
    ) -> Result<Response<v1::DepartPoolResponse>, Status> {
        serve(&self.0, Gate::Departures, request, depart).await
    }
}

async fn depart(door: Arc<NativeDoor>, request: v1::DepartPoolRequest) -> Out<v1::DepartPoolResponse> {
    let deadline = deadline_after(request.wait_ms);
    let pool = request.pool.clone();
    let instance = request.instance.clone();
    let session = SessionId(request.session);
    let _charge = door.charge_wait(pool.len() + instance.len())?;
    let write = MemberRequest::Write(door.valid(op::depart(request))?);
    let header = door.ask(write).await.and_then(reply::written)?.header;

    loop {
        let unfinished = read_unfinished(&door, &pool, &instance, session).await.map_err(after_write)?;
        let Some((revision, pause)) = unfinished else {
            return Ok(v1::DepartPoolResponse { header, finished: true });
        };
        let changes = WatchSpec::of(Keyspace::Pool, KeyRange::Key(pool.clone()), revision.next());
        tokio::time::sleep_until(deadline.min(Instant::now() + pause)).await;
        door.wait_for_event(changes, deadline).await.map_err(after_write)?;
        if Instant::now() >= deadline {
            return Ok(v1::DepartPoolResponse { header, finished: false });
        }
    }
}

/// Reads the pool. Returns the revision and the pause before the next read, or `None` if the hand-over is finished.
async fn read_unfinished(
    door: &NativeDoor,
    pool: &Bytes,
    instance: &Bytes,
    session: SessionId,
) -> Out<Option<(Revision, Duration)>> {
    // The member has applied the write, which has checked the caller's permission.
    let query = Query::Pool(PoolQuery::State { pool: pool.clone() });
    match door.query_as_server(query, Consistency::Serializable).await {
        Ok((_, QueryReply::Pool(PoolReply::State(state)))) if is_finished(&state, instance, session) => {
            Ok(None)
        }
        Ok((revision, QueryReply::Pool(PoolReply::State(state)))) => {
            let shards = u32::try_from(state.shards.len()).unwrap_or(u32::MAX);
            Ok(Some((revision, READ_PAUSE + READ_PAUSE_PER_SHARD * shards)))
        }
        Ok(_) => Err(errors::internal("a question for a pool was answered with something else")),
        Err(error) if error.pool.as_ref().is_some_and(|pool| pool.reason() == Reason::PoolNotFound) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

fn is_finished(pool: &PoolState, instance: &Bytes, session: SessionId) -> bool {
    let mut owners = pool.shards.iter().filter_map(|shard| shard.primary.owner());
    let owns_shards = owners.any(|owner| owner.instance == instance && owner.session == session);
    let has_successor = pool.members.iter().any(|member| {
        member.instance != instance
            && member.session != SessionId(0)
            && member.state == PoolMemberState::Active
    });
    !owns_shards || !has_successor
}
