//! The `Maintenance` service: status, compaction, quotas and snapshots.

use super::convert::{Form, member, outcome, quota, read};
use super::door::{NativeDoor, Signed};
use super::errors::{self, status};
use super::snapshots;
use crate::auth::{AdminAction, draw_key};
use crate::port::snapshots::Messages;
use oarlock_base::observe::process::resident_bytes;
use oarlock_node::core::request::{Consistency, MemberRequest, WriteRequest};
use oarlock_proto::v1::{self, maintenance_server::Maintenance};
use oarlock_types::auth::AuthOp;
use oarlock_types::command::QueryReply;
use oarlock_types::quota::{QuotaOp, QuotaQuery};
use oarlock_types::{Command, Query, Revision};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the `Maintenance` service.
pub struct MaintenanceService {
    door: Arc<NativeDoor>,
}

impl MaintenanceService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    type SnapshotStream = Messages<v1::SnapshotChunk>;

    async fn status(
        &self,
        request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        let node = door.ask(MemberRequest::Status).await.and_then(member::status).map_err(status)?;
        let header =
            v1::Header { revision: node.revision.get(), index: node.applied, ..v1::Header::default() };
        let identity = door.handle().local_member();
        Ok(Response::new(v1::StatusResponse {
            header: Some(door.sign(header)),
            version: identity.version.to_string(),
            name: identity.name.clone(),
            uptime_ms: door.uptime_ms(),
            // Clients also call this to find out whether a slow member is alive, so it must cost little.
            resident_bytes: resident_bytes(),
            unoptimized: cfg!(debug_assertions),
            ..member::status_response(*node)
        }))
    }

    async fn compact(
        &self,
        request: Request<v1::CompactRequest>,
    ) -> Result<Response<v1::CompactResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let revision = match request.get_ref().revision {
            0 => current_revision(&door).await.map_err(status)?,
            revision => Revision(revision),
        };
        let compact = WriteRequest::of(Command::Compact { revision });
        let header = door.ask(MemberRequest::Write(compact)).await.and_then(outcome::done).map_err(status)?;
        Ok(Response::new(v1::CompactResponse { header: Some(door.sign(header)) }))
    }

    async fn rotate_token_key(
        &self,
        request: Request<v1::RotateTokenKeyRequest>,
    ) -> Result<Response<v1::RotateTokenKeyResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let rotate = WriteRequest::of(Command::Auth(AuthOp::RotateKey { secret: draw_key() }));
        let header = door.ask(MemberRequest::Write(rotate)).await.and_then(outcome::done).map_err(status)?;
        Ok(Response::new(v1::RotateTokenKeyResponse { header: Some(door.sign(header)) }))
    }

    async fn set_quota(
        &self,
        request: Request<v1::SetQuotaRequest>,
    ) -> Result<Response<v1::SetQuotaResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let header = change_quota(&door, quota::set(request.into_inner())).await?;
        Ok(Response::new(v1::SetQuotaResponse { header }))
    }

    async fn remove_quota(
        &self,
        request: Request<v1::RemoveQuotaRequest>,
    ) -> Result<Response<v1::RemoveQuotaResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let remove = quota::quota_scope(request.into_inner().of).map(|of| QuotaOp::Remove { of });
        let header = change_quota(&door, remove).await?;
        Ok(Response::new(v1::RemoveQuotaResponse { header }))
    }

    async fn list_quotas(
        &self,
        request: Request<v1::ListQuotasRequest>,
    ) -> Result<Response<v1::ListQuotasResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let ask = read::read(Query::Quota(QuotaQuery::List), request.get_ref().options.as_ref());
        let ask = ask.map_err(|refusal| door.refuse(refusal))?;
        let answer = door.ask(ask).await.and_then(|told| outcome::answer(told, "a list of quotas"));
        let (header, answer) = answer.map_err(status)?;
        let QueryReply::Quotas(quotas) = answer else {
            return Err(status(errors::internal(
                "the node answered a question for quotas with something else",
            )));
        };
        let quotas = quotas.into_iter().map(quota::quota_to_proto).collect();
        Ok(Response::new(v1::ListQuotasResponse { header: Some(header), quotas }.signed(&door)))
    }

    async fn snapshot(
        &self,
        request: Request<v1::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let door = self.door.admit_without_leader(request.metadata()).await?;
        door.check(AdminAction::SaveState).await.map_err(status)?;
        let Some(source) = door.snapshots() else {
            let what = "this member offers no snapshots over the network; copy its data directory while it is stopped";
            return Err(status(errors::unimplemented(what)));
        };
        let version = door.handle().local_member().version.to_string();
        Ok(Response::new(snapshots::chunks(source, version).await?))
    }
}

async fn change_quota(door: &NativeDoor, op: Form<QuotaOp>) -> Result<Option<v1::Header>, Status> {
    let write = WriteRequest::of(Command::Quota(op.map_err(|refusal| door.refuse(refusal))?));
    let header = door.ask(MemberRequest::Write(write)).await.and_then(outcome::done).map_err(status)?;
    Ok(Some(door.sign(header)))
}

/// Reads the cluster's current revision with a linearizable read. This member's own revision may be older than
/// what its caller has seen.
async fn current_revision(door: &NativeDoor) -> Result<Revision, v1::Error> {
    let read =
        MemberRequest::Read { query: Query::Members, consistency: Consistency::Linearizable, timeout_ms: 0 };
    let (header, _) = door.ask(read).await.and_then(|response| outcome::answer(response, "the revision"))?;
    Ok(Revision(header.revision))
}
