//! The `Locks` service: locks, semaphores and elections. [`op`] converts its requests, and [`reply`] its replies,
//! rejections and events. [`follow`] streams the claims of a session, and [`leader`] the leaders of an election.

pub mod follow;
pub mod leader;
pub mod op;
pub mod reply;

#[cfg(test)]
mod tests;

use super::convert::{self, Form};
use super::door::NativeDoor;
use super::errors::status;
use super::following::{self, StateStream};
use super::session::{check_owner, session_with_secret};
use follow::SessionClaims;
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_proto::v1::{self, locks_server::Locks};
use std::sync::Arc;
use tonic::{Request, Response, Status};

type LockWriteResult = Result<Response<v1::ObjectResponse>, Status>;
type LockResponse = Result<Response<v1::ObjectAnswer>, Status>;

/// Implements the `Locks` service.
pub struct LockService {
    door: Arc<NativeDoor>,
}

impl LockService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }

    async fn write<T>(&self, request: Request<T>, convert: fn(T) -> Form<WriteRequest>) -> LockWriteResult {
        self.door.write(request, convert, reply::written).await
    }

    async fn read<T>(&self, request: Request<T>, convert: fn(T) -> Form<MemberRequest>) -> LockResponse {
        self.door.read(request, convert, reply::answered).await
    }
}

#[tonic::async_trait]
impl Locks for LockService {
    type FollowSessionStream = StateStream<v1::ClaimStates>;

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> LockWriteResult {
        self.write(request, op::acquire).await
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> LockWriteResult {
        self.write(request, op::release).await
    }

    async fn cancel(&self, request: Request<v1::CancelRequest>) -> LockWriteResult {
        self.write(request, op::cancel).await
    }

    async fn downgrade(&self, request: Request<v1::DowngradeRequest>) -> LockWriteResult {
        self.write(request, op::downgrade).await
    }

    async fn upgrade(&self, request: Request<v1::UpgradeRequest>) -> LockWriteResult {
        self.write(request, op::upgrade).await
    }

    async fn request_revocation(&self, request: Request<v1::RequestRevocationRequest>) -> LockWriteResult {
        self.write(request, op::request_revocation).await
    }

    async fn revoke(&self, request: Request<v1::RevokeRequest>) -> LockWriteResult {
        self.write(request, op::revoke).await
    }

    async fn set_lock_delay(&self, request: Request<v1::SetLockDelayRequest>) -> LockWriteResult {
        self.write(request, op::set_lock_delay).await
    }

    async fn proclaim(&self, request: Request<v1::ProclaimRequest>) -> LockWriteResult {
        self.write(request, op::proclaim).await
    }

    async fn handoff(&self, request: Request<v1::HandoffRequest>) -> LockWriteResult {
        self.write(request, op::handoff).await
    }

    async fn describe(&self, request: Request<v1::DescribeObjectRequest>) -> LockResponse {
        self.read(request, op::describe).await
    }

    async fn list(&self, request: Request<v1::ListObjectsRequest>) -> LockResponse {
        self.read(request, op::list).await
    }

    async fn of_session(&self, request: Request<v1::ObjectsOfSessionRequest>) -> LockResponse {
        self.read(request, op::of_session).await
    }

    async fn why(&self, request: Request<v1::WhyRequest>) -> LockResponse {
        self.read(request, op::why).await
    }

    async fn follow_session(
        &self,
        request: Request<v1::FollowSessionRequest>,
    ) -> Result<Response<Self::FollowSessionStream>, Status> {
        let door = self.door.admit(request.metadata())?;
        let request = request.into_inner();
        let session = convert::session::id(request.session).map_err(|refusal| door.refuse(refusal))?;
        session_with_secret(&door, session, &request.secret).await.map_err(status)?;
        check_owner(&door, session).await.map_err(status)?;
        Ok(Response::new(following::begin(door, Some(session), SessionClaims(session))))
    }
}
