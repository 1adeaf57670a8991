//! The `Pools` service: shard pools and their routes.
//!
//! [`op`] converts requests; [`reply`], [`event`], [`plan`] and [`table`] convert replies and events;
//! [`routes`] streams routes, and [`follow`] the shards of a member.

pub mod departure;
pub mod event;
pub mod follow;
pub mod op;
pub mod plan;
pub mod reply;
pub mod routes;
pub mod table;

#[cfg(test)]
mod tests;

use super::convert::{self, Form};
use super::door::{NativeDoor, signed};
use super::errors::{self, status};
use super::following::{self, StateStream};
use bytes::Bytes;
use follow::MemberShards;
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_proto::v1::{self, pools_server::Pools};
use oarlock_state::pool::placement::{explain, plan, simulate};
use oarlock_types::Rejection;
use oarlock_types::pool::{PoolRejection, PoolState};
use routes::RouteStream;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status};

signed!(PoolResponse, PoolAnswer);

type PoolWriteResult = Result<Response<v1::PoolResponse>, Status>;
type PoolResponse = Result<Response<v1::PoolAnswer>, Status>;

/// Number of plans and explanations that are computed at once. Each holds several copies of its pool.
const COMPUTATIONS_MAX: usize = 2;

/// Implements the `Pools` service.
pub struct PoolService {
    door: Arc<NativeDoor>,
    computations: Arc<Semaphore>,
}

impl PoolService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door, computations: Arc::new(Semaphore::new(COMPUTATIONS_MAX)) }
    }

    async fn turn_to_compute(&self) -> OwnedSemaphorePermit {
        self.computations.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    async fn write<T>(&self, request: Request<T>, convert: fn(T) -> Form<WriteRequest>) -> PoolWriteResult {
        self.door.write(request, convert, reply::written).await
    }

    async fn read<T>(&self, request: Request<T>, convert: fn(T) -> Form<MemberRequest>) -> PoolResponse {
        self.door.read(request, convert, reply::answered).await
    }
}

/// Reads a pool's state, for results that are computed here and not in the log.
async fn state(
    door: &NativeDoor,
    pool: Bytes,
    options: Option<&v1::ReadOptions>,
) -> Result<(Option<v1::Header>, Box<PoolState>), Status> {
    let ask = op::state(pool, options).map_err(|refusal| door.refuse(refusal))?;
    let (header, state) = door.ask(ask).await.and_then(reply::state).map_err(status)?;
    Ok((Some(door.sign(header)), state))
}

/// Runs a long computation, such as a plan for a large pool, on a thread that may block, so that it does not
/// delay streams.
async fn compute<T: Send + 'static>(
    turn: OwnedSemaphorePermit,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let failed = |_| status(errors::internal("the computation for a pool broke off"));
    // The thread keeps the turn, because it goes on if the client cancels.
    let work = move || {
        let _turn = turn;
        work()
    };
    tokio::task::spawn_blocking(work).await.map_err(failed)
}

#[tonic::async_trait]
impl Pools for PoolService {
    type RouteStream = RouteStream;
    type FollowMemberStream = StateStream<v1::ShardStates>;

    async fn create(&self, request: Request<v1::CreatePoolRequest>) -> PoolWriteResult {
        self.write(request, op::create).await
    }

    async fn set_policy(&self, request: Request<v1::SetPoolPolicyRequest>) -> PoolWriteResult {
        self.write(request, op::set_policy).await
    }

    async fn delete(&self, request: Request<v1::DeletePoolRequest>) -> PoolWriteResult {
        self.write(request, op::delete).await
    }

    async fn add_shards(&self, request: Request<v1::AddShardsRequest>) -> PoolWriteResult {
        self.write(request, op::add_shards).await
    }

    async fn remove_shards(&self, request: Request<v1::RemoveShardsRequest>) -> PoolWriteResult {
        self.write(request, op::remove_shards).await
    }

    async fn join(&self, request: Request<v1::JoinPoolRequest>) -> PoolWriteResult {
        self.write(request, op::join).await
    }

    async fn leave(&self, request: Request<v1::LeavePoolRequest>) -> PoolWriteResult {
        self.write(request, op::leave).await
    }

    async fn ready(&self, request: Request<v1::ShardsReadyRequest>) -> PoolWriteResult {
        self.write(request, op::ready).await
    }

    async fn release(&self, request: Request<v1::ReleaseShardsRequest>) -> PoolWriteResult {
        self.write(request, op::release).await
    }

    async fn report(&self, request: Request<v1::ReportLoadRequest>) -> PoolWriteResult {
        self.write(request, op::report).await
    }

    async fn set_member_state(&self, request: Request<v1::SetPoolMemberStateRequest>) -> PoolWriteResult {
        self.write(request, op::set_member_state).await
    }

    async fn pin(&self, request: Request<v1::PinShardRequest>) -> PoolWriteResult {
        self.write(request, op::pin).await
    }

    async fn set_weights(&self, request: Request<v1::SetShardWeightsRequest>) -> PoolWriteResult {
        self.write(request, op::set_weights).await
    }

    async fn pause(&self, request: Request<v1::PausePoolRequest>) -> PoolWriteResult {
        self.write(request, op::pause).await
    }

    async fn r#move(&self, request: Request<v1::MoveShardRequest>) -> PoolWriteResult {
        self.write(request, op::move_shard).await
    }

    async fn force(&self, request: Request<v1::ForceShardRequest>) -> PoolWriteResult {
        self.write(request, op::force).await
    }

    async fn list(&self, request: Request<v1::ListPoolsRequest>) -> PoolResponse {
        self.read(request, op::list).await
    }

    async fn describe(&self, request: Request<v1::DescribePoolRequest>) -> PoolResponse {
        self.read(request, op::describe).await
    }

    async fn describe_shard(&self, request: Request<v1::DescribeShardRequest>) -> PoolResponse {
        self.read(request, op::shard).await
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainShardRequest>,
    ) -> Result<Response<v1::ExplainShardResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let v1::ExplainShardRequest { pool, shard, options } = request.into_inner();
        let shard = convert::key::key(shard).map_err(|refusal| door.refuse(refusal))?;
        let turn = self.turn_to_compute().await;
        let (header, state) = state(&door, pool, options.as_ref()).await?;
        let missing = PoolRejection::ShardNotFound { pool: state.pool.clone(), shard: shard.clone() };
        let explained = compute(turn, move || {
            let of = state.shards.iter().find(|one| one.shard == shard)?.clone();
            Some(plan::explanation(of, explain(&state, &shard)?))
        });
        let Some(answer) = explained.await? else {
            return Err(status(errors::rejection(&Rejection::Pool(missing))));
        };
        Ok(Response::new(v1::ExplainShardResponse { header, ..answer }))
    }

    async fn plan(
        &self,
        request: Request<v1::PlanPoolRequest>,
    ) -> Result<Response<v1::PlanPoolResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let v1::PlanPoolRequest { pool, changes, options } = request.into_inner();
        let changes: Form<Vec<_>> = changes.into_iter().map(op::what_if).collect();
        let changes = changes.map_err(|refusal| door.refuse(refusal))?;
        let turn = self.turn_to_compute().await;
        let (header, state) = state(&door, pool, options.as_ref()).await?;
        let planned = compute(turn, move || {
            plan::plan(if changes.is_empty() { plan(&state) } else { simulate(&state, &changes) })
        });
        Ok(Response::new(v1::PlanPoolResponse { header, ..planned.await? }))
    }

    async fn route(&self, request: Request<v1::RouteRequest>) -> Result<Response<Self::RouteStream>, Status> {
        let door = self.door.admit(request.metadata())?;
        let routes = routes::begin(door.clone(), request.into_inner());
        Ok(Response::new(routes.map_err(|refusal| door.refuse(refusal))?))
    }

    async fn follow_member(
        &self,
        request: Request<v1::FollowMemberRequest>,
    ) -> Result<Response<Self::FollowMemberStream>, Status> {
        let door = self.door.admit(request.metadata())?;
        let request = request.into_inner();
        let malformed = |refusal| door.refuse(refusal);
        let pool = convert::key::key(request.pool).map_err(malformed)?;
        let instance = convert::key::key(request.instance).map_err(malformed)?;
        let session = convert::session::id(request.session).map_err(malformed)?;
        Ok(Response::new(following::begin(door, Some(session), MemberShards::new(pool, instance, session))))
    }
}
