//! The `Maintenance` service: status, alarms, hashes, backups and leader transfer.

use super::cluster::counts_as_learner;
use super::door::{EtcdDoor, to_i64};
use super::hash::{KvHasher, digest_to_hash};
use super::{EtcdSetup, alarms, errors, snapshot_file};
use crate::auth::AdminAction;
use crate::port::snapshots::Messages;
use oarlock_node::core::request::{AdminRequest, MemberRequest, MemberStatus};
use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use oarlock_proto::etcd::etcdserverpb::maintenance_server::Maintenance;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Time after which `Defragment` returns, and its work continues in the background. etcdctl gives up after 5 s.
const DEFRAGMENT_WAIT: Duration = Duration::from_secs(3);

/// The `Maintenance` service of one member.
pub struct EtcdMaintenanceService {
    door: Arc<EtcdDoor>,
    setup: EtcdSetup,
    hasher: KvHasher,
}

impl EtcdMaintenanceService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>, setup: EtcdSetup) -> Self {
        Self { door, setup, hasher: KvHasher::new() }
    }

    fn shown(&self, node: &MemberStatus) -> pb::StatusResponse {
        let own = node.members.iter().find(|member| member.node == node.node);
        let mut errors = Vec::new();
        if node.leader == MemberId(0) {
            errors.push("etcdserver: no leader".to_owned());
        }
        errors.extend(alarms::texts(node));
        let target_version = node.conditions.downgrade_to.clone();
        // etcdctl divides by the size.
        let bytes = to_i64(node.space.counted_bytes.max(1));
        pb::StatusResponse {
            header: Some(self.door.header(node.revision)),
            version: self.setup.emulation.version.to_string(),
            db_size: bytes,
            leader: node.leader.get(),
            raft_index: node.committed,
            raft_term: node.term,
            raft_applied_index: node.applied,
            errors,
            db_size_in_use: bytes,
            is_learner: own.is_some_and(counts_as_learner),
            storage_version: self.setup.emulation.version.of_cluster().to_string(),
            db_size_quota: to_i64(self.setup.emulation.quota_bytes.unwrap_or(0)),
            downgrade_info: Some(pb::DowngradeInfo { enabled: !target_version.is_empty(), target_version }),
        }
    }
}

#[tonic::async_trait]
impl Maintenance for EtcdMaintenanceService {
    type SnapshotStream = Messages<pb::SnapshotResponse>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        if request.get_ref().action() != AlarmAction::Get {
            self.door.check(&client, AdminAction::SetAlarm).await?;
            alarms::protect_freeze(&request)?;
        }
        let alarms = alarms::serve(&self.door, &client, request.get_ref()).await?;
        Ok(Response::new(pb::AlarmResponse { header: Some(self.door.header_now()), alarms }))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        let node = self.door.member_status(&client).await?;
        Ok(Response::new(self.shown(&node)))
    }

    /// Frees disk space at once. Other requests go on meanwhile.
    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        self.door.check(&client, AdminAction::Defragment).await?;
        let _ = tokio::time::timeout(DEFRAGMENT_WAIT, self.setup.defragmenter.run()).await;
        Ok(Response::new(pb::DefragmentResponse::default()))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        self.door.check(&client, AdminAction::ReadHash).await?;
        let node = self.door.member_status(&client).await?;
        let header = Some(self.door.header(node.revision));
        Ok(Response::new(pb::HashResponse { header, hash: digest_to_hash(node.digest) }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        self.door.check(&client, AdminAction::ReadHash).await?;
        // As in etcd, a negative revision stands for the current one.
        let asked = u64::try_from(request.get_ref().revision).unwrap_or(0);
        let hash = self.hasher.hash(&self.door, &client, asked).await?;
        let header = Some(self.door.header(hash.revisions.current));
        Ok(Response::new(pb::HashKvResponse { header, ..hash.response() }))
    }

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        self.door.check(&client, AdminAction::SaveState).await?;
        let version = self.setup.emulation.version.of_cluster().to_string();
        let source = self.setup.snapshots.clone();
        Ok(Response::new(snapshot_file::chunks(source, self.door.header_now(), version).await?))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        self.door.check(&client, AdminAction::MoveLeader).await?;
        let target = MemberId(request.get_ref().target_id);
        let node = self.door.member_status(&client).await?;
        check_transferee(&node, target)?;
        if target != node.node {
            self.door
                .ask(&client, MemberRequest::Admin(AdminRequest::MoveLeader(target)))
                .await
                .map_err(not_moved)?;
        }
        Ok(Response::new(pb::MoveLeaderResponse::default()))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        self.door.check(&client, AdminAction::HoldUpgrade).await?;
        let version = self.setup.emulation.version;
        alarms::downgrade(&self.door, &client, version, &request).await?;
        // etcd reports the version of a cluster without its patch number.
        let version = format!("{}.{}", version.major, version.minor);
        Ok(Response::new(pb::DowngradeResponse { header: Some(self.door.header_now()), version }))
    }
}

/// Checks that this member is the leader, and that the target is a voter.
fn check_transferee(node: &MemberStatus, target: MemberId) -> Result<(), Status> {
    if node.leader != node.node {
        return Err(errors::NOT_LEADER.into());
    }
    let votes = |member: &&ClusterMember| member.node == target && !member.learner;
    match node.members.iter().find(votes) {
        Some(_) => Ok(()),
        None => Err(errors::BAD_LEADER_TRANSFEREE.into()),
    }
}

/// Converts the error of a failed leader transfer to etcd's. etcd waits until its client gives up, and this member
/// reports the failure earlier.
fn not_moved(status: Status) -> Status {
    if status.message() == Status::from(errors::LEADER_CHANGED).message() {
        return Status::unknown("etcdserver: request timed out, leader transfer took too long");
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::site::SiteId;

    #[test]
    fn only_the_leader_hands_over_and_only_to_a_voter() {
        let member = |node, learner| ClusterMember {
            node: MemberId(node),
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            learner,
            stay_learner: learner,
            version: String::new(),
            site: SiteId(0),
        };
        let members = vec![member(1, false), member(2, false), member(3, true)];
        let node =
            MemberStatus { node: MemberId(1), leader: MemberId(1), members, ..MemberStatus::default() };
        assert!(check_transferee(&node, MemberId(2)).is_ok());
        for bad in [3, 4, 0] {
            let refused = check_transferee(&node, MemberId(bad)).expect_err("no voter");
            assert_eq!(refused.message(), "etcdserver: bad leader transferee");
        }
        let follower = MemberStatus { leader: MemberId(2), ..node };
        let refused = check_transferee(&follower, MemberId(2)).expect_err("not asked of the leader");
        assert_eq!(refused.message(), "etcdserver: not leader");
    }
}
