//! The `Cluster` service: members and invitations.

use super::convert::{Form, member, outcome, read};
use super::door::{NativeDoor, Signed};
use super::errors::{self, status};
use super::invitations;
use super::sites::site_of_new_member;
use crate::auth::AdminAction;
use oarlock_node::core::request::{AdminRequest, MemberRequest, MemberStatus, Refusal, WriteRequest};
use oarlock_proto::v1::{self, cluster_server::Cluster};
use oarlock_types::command::{ClusterMember, InvitationOp, MembershipObstacle};
use oarlock_types::{Command, MemberId, Query, Rejection};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the `Cluster` service.
pub struct ClusterService {
    door: Arc<NativeDoor>,
}

impl ClusterService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }

    /// Changes the membership. Returns the id of the added member, if any, and all members.
    async fn change(
        door: &NativeDoor,
        admin: Form<AdminRequest>,
    ) -> Result<(MemberId, Vec<v1::Member>), Status> {
        let admin = admin.map_err(|refusal| door.refuse(refusal))?;
        door.ask_with_sites(MemberRequest::Admin(admin), member::changed).await.map_err(status)
    }

    fn header(&self) -> Option<v1::Header> {
        Some(self.door.header_now())
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn list_members(
        &self,
        request: Request<v1::ListMembersRequest>,
    ) -> Result<Response<v1::ListMembersResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let ask = read::read(Query::Members, request.get_ref().options.as_ref());
        let ask = ask.map_err(|refusal| door.refuse(refusal))?;
        let own = door.handle().local_member();
        let read = door.ask_with_sites(ask, |read, sites| member::list(own.add_own_addresses(read), sites));
        let answer = read.await.map_err(status)?;
        Ok(Response::new(answer.signed(&door)))
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let site = site_of_new_member(&door, &request.get_ref().site).await.map_err(status)?;
        let add = member::add(request.into_inner(), site);
        let (added, members) = Self::change(&door, add).await?;
        let Some(member) = members.iter().find(|member| member.id == added.get()).cloned() else {
            return Err(status(errors::internal("the added member is not among the members")));
        };
        let header = self.header();
        Ok(Response::new(v1::AddMemberResponse { header, member: Some(member), members }))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let (_, members) =
            Self::change(&door, member::id(request.get_ref().id).map(AdminRequest::RemoveMember)).await?;
        Ok(Response::new(v1::RemoveMemberResponse { header: self.header(), members }))
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let (_, members) =
            Self::change(&door, member::id(request.get_ref().id).map(AdminRequest::PromoteMember)).await?;
        Ok(Response::new(v1::PromoteMemberResponse { header: self.header(), members }))
    }

    async fn update_member(
        &self,
        request: Request<v1::UpdateMemberRequest>,
    ) -> Result<Response<v1::UpdateMemberResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let request = request.into_inner();
        let form = member::id(request.id).and_then(|node| {
            let peer_urls = member::peer_urls(request.peer_urls)?;
            Ok(WriteRequest::of(Command::UpdateMember { node, peer_urls }))
        });
        let write = form.map_err(|refusal| door.refuse(refusal))?;
        let changed = door.ask_with_sites(MemberRequest::Write(write), member::changed).await;
        let (_, members) = changed.map_err(status)?;
        Ok(Response::new(v1::UpdateMemberResponse { header: self.header(), members }))
    }

    async fn move_leader(
        &self,
        request: Request<v1::MoveLeaderRequest>,
    ) -> Result<Response<v1::MoveLeaderResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let target = MemberId(request.get_ref().target);
        door.check(AdminAction::MoveLeader).await.map_err(status)?;
        let node = door.ask(MemberRequest::Status).await.and_then(member::status).map_err(status)?;
        if target != MemberId(0) && node.leader == target {
            return Ok(Response::new(v1::MoveLeaderResponse { header: self.header() }));
        }
        check_successor(&node, target).map_err(|refusal| door.refuse(refusal))?;
        let moved = door.ask(MemberRequest::Admin(AdminRequest::MoveLeader(target))).await;
        moved.and_then(outcome::done).map_err(status)?;
        Ok(Response::new(v1::MoveLeaderResponse { header: self.header() }))
    }

    async fn invite_member(
        &self,
        request: Request<v1::InviteMemberRequest>,
    ) -> Result<Response<v1::InviteMemberResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let invited = invitations::invite(&door, request.into_inner()).await?;
        Ok(Response::new(v1::InviteMemberResponse { header: self.header(), invited: Some(invited) }))
    }

    async fn replace_member(
        &self,
        request: Request<v1::ReplaceMemberRequest>,
    ) -> Result<Response<v1::ReplaceMemberResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let (invited, members) = invitations::replace(&door, request.into_inner()).await?;
        let header = self.header();
        Ok(Response::new(v1::ReplaceMemberResponse { header, invited: Some(invited), members }))
    }

    async fn list_invitations(
        &self,
        request: Request<v1::ListInvitationsRequest>,
    ) -> Result<Response<v1::ListInvitationsResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let ask = read::read(Query::Invitations, request.get_ref().options.as_ref());
        let ask = ask.map_err(|refusal| door.refuse(refusal))?;
        let answer = door.ask_with_sites(ask, member::open_invitations).await.map_err(status)?;
        Ok(Response::new(answer.signed(&door)))
    }

    async fn withdraw_invitation(
        &self,
        request: Request<v1::WithdrawInvitationRequest>,
    ) -> Result<Response<v1::WithdrawInvitationResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let command = Command::Invitation(InvitationOp::Withdraw { name: request.into_inner().name });
        let written = door.ask(MemberRequest::Write(WriteRequest::of(command))).await.and_then(outcome::done);
        let header = written.map_err(status)?;
        Ok(Response::new(v1::WithdrawInvitationResponse { header: Some(door.sign(header)) }))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let (member, members) = invitations::join(&self.door, request.into_inner()).await?;
        Ok(Response::new(v1::JoinResponse { header: self.header(), member: Some(member), members }))
    }

    async fn get_authority(
        &self,
        _request: Request<v1::GetAuthorityRequest>,
    ) -> Result<Response<v1::GetAuthorityResponse>, Status> {
        let certificate = self.door.authority().await.map(|authority| authority.certificate.to_vec());
        Ok(Response::new(v1::GetAuthorityResponse { certificate: certificate.unwrap_or_default().into() }))
    }
}

/// Refuses to move the leadership to a member that does not exist or has no vote. A learner is refused at once,
/// because it would not get a vote before the request times out.
fn check_successor(node: &MemberStatus, target: MemberId) -> Result<(), Refusal> {
    let can_follow = |member: &ClusterMember| !member.learner && member.node != node.leader;
    let reason = match node.members.iter().find(|member| member.node == target) {
        Some(member) if !member.learner => return Ok(()),
        None if target == MemberId(0) && node.members.iter().any(can_follow) => return Ok(()),
        None if target == MemberId(0) => "no other member has a vote, so the leader stays".to_owned(),
        Some(_) => format!("member {target} has no vote, so it cannot lead; promote it first"),
        None => format!("member {target} does not exist"),
    };
    Err(Rejection::MembershipRefused { obstacle: MembershipObstacle::Other, reason }.into())
}
