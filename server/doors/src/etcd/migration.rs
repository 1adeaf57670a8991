//! The `Migration` service, with which `oarlock etcd` moves a running etcd here. It has etcd's logins and errors, because
//! that command speaks etcd's API with both clusters.

use super::door::EtcdDoor;
use super::errors;
use oarlock_node::core::log_format::etcd_move_from_proto;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_proto::unstable::migration::migration_server::Migration;
use oarlock_proto::unstable::migration::progress_response::Phase;
use oarlock_proto::unstable::migration::{ProgressRequest, ProgressResponse, StepRequest, StepResponse};
use oarlock_types::command::QueryReply;
use oarlock_types::etcd_move::{EtcdMove, EtcdMovePhase};
use oarlock_types::{Command, Query};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the `Migration` service.
pub(super) struct MigrationService(pub(super) Arc<EtcdDoor>);

#[tonic::async_trait]
impl Migration for MigrationService {
    async fn step(&self, request: Request<StepRequest>) -> Result<Response<StepResponse>, Status> {
        let client = self.0.identify_operator(request.metadata())?;
        let op = etcd_move_from_proto(request.into_inner().step.unwrap_or_default())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;

        match self.0.ask(&client, MemberRequest::Write(WriteRequest::of(Command::EtcdMove(op)))).await? {
            MemberReply::Written(reply) => Ok(Response::new(StepResponse { revision: reply.revision.get() })),
            other => Err(errors::unexpected(&other)),
        }
    }

    async fn progress(
        &self,
        request: Request<ProgressRequest>,
    ) -> Result<Response<ProgressResponse>, Status> {
        let client = self.0.identify_operator(request.metadata())?;
        match self.0.read(&client, Query::Conditions, Consistency::Linearizable).await? {
            MemberReply::Answer { answer: QueryReply::Conditions(conditions), revision, .. } => {
                let progress = conditions.etcd_move.map(progress_to_proto).unwrap_or_default();
                // An import that follows nothing is open from its start, at which its log time begins.
                let opened_ms = conditions.etcd_move.map_or(Some(0), |progress| progress.opened_ms());
                let open_ms =
                    opened_ms.map_or(0, |opened_ms| self.0.handle().log_time_ms().saturating_sub(opened_ms));
                Ok(Response::new(ProgressResponse { revision: revision.get(), open_ms, ..progress }))
            }
            other => Err(errors::unexpected(&other)),
        }
    }
}

fn progress_to_proto(progress: EtcdMove) -> ProgressResponse {
    let EtcdMove { etcd_cluster_id, users_checksum, attempt, phase } = progress;
    let phase = match phase {
        EtcdMovePhase::Following => Phase::Following,
        EtcdMovePhase::Sealed => Phase::Sealed,
        EtcdMovePhase::Opened { .. } => Phase::Opened,
    };
    ProgressResponse { phase: phase.into(), etcd_cluster_id, users_checksum, attempt, ..Default::default() }
}
