//! The `Election` service.

use super::super::convert::record;
use super::super::door::{EtcdDoor, to_i64};
use super::claim::{CandidateKey, claim};
use super::election_queue::ElectionQueues;
use super::{candidates, observe, recipe};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use oarlock_proto::etcd::v3electionpb::election_server::Election;
use oarlock_proto::etcd::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use oarlock_types::Revision;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Error for a client that is not the leader, or not any more.
const NOT_LEADER: &str = "election: not leader";
/// Error for a client that asks for the leader when there is none.
const NO_LEADER: &str = "election: no leader";
/// Error for a request that does not say which leader makes it.
const MISSING: &str = "\"leader\" field must be provided";

/// The `Election` service.
pub struct ElectionService {
    door: Arc<EtcdDoor>,
    lines: Arc<ElectionQueues>,
}

impl ElectionService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>) -> Self {
        Self { door, lines: Arc::default() }
    }
}

#[tonic::async_trait]
impl Election for ElectionService {
    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let wanted = CandidateKey { name: name.clone(), lease, value: Some(value), lost: NOT_LEADER };
        let won = claim(self.door.clone(), self.lines.clone(), client, wanted).await?;
        let rev = to_i64(won.place.created.get());
        Ok(Response::new(CampaignResponse {
            header: Some(self.door.header(won.place.revision)),
            leader: Some(LeaderKey { name, key: won.place.key, rev, lease: won.lease }),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(|| Status::unknown(MISSING))?;
        let lease = leader.lease;
        let changed = candidates::change(&self.door, &client, candidate(leader), lease, value).await;
        let revision = changed.map_err(|status| recipe(&status))?;
        let revision = revision.ok_or_else(|| Status::unknown(NOT_LEADER))?;
        Ok(Response::new(ProclaimResponse { header: Some(self.door.header(revision)) }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let found = candidates::first(&self.door, &client, &request.get_ref().name).await;
        let (first, revision) = found.map_err(|status| recipe(&status))?;
        let first = first.ok_or_else(|| Status::unknown(NO_LEADER))?;
        let header = Some(self.door.header(revision));
        Ok(Response::new(LeaderResponse { header, kv: Some(record(first)) }))
    }

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let LeaderRequest { name } = request.into_inner();
        let leaders = observe::leaders(self.door.clone(), self.lines.clone(), client, name);
        Ok(Response::new(leaders.boxed()))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let leader = request.into_inner().leader.ok_or_else(|| Status::unknown(MISSING))?;
        let left = candidates::leave(&self.door, &client, candidate(leader)).await;
        let revision = left.map_err(|status| recipe(&status))?;
        Ok(Response::new(ResignResponse { header: Some(self.door.header(revision)) }))
    }
}

/// Returns the key of a candidate and the revision at which it was created. No candidate has a negative revision.
fn candidate(leader: LeaderKey) -> (Bytes, Revision) {
    (leader.key, Revision(u64::try_from(leader.rev).unwrap_or(u64::MAX)))
}
