//! The `Cluster` service: list and change the members.
//!
//! A new voter is added as a learner that becomes a voter automatically once it has caught up, so that adding one never
//! endangers the quorum (see `docs/internals/decisions`). etcd's clients expect a learner to stay one until it is promoted, so
//! only members that an operator asked to stay learners are shown as such.

use super::door::{EtcdCaller, EtcdDoor};
use super::errors;
use oarlock_base::config::Url;
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_proto::etcd::etcdserverpb::cluster_server::Cluster;
use oarlock_proto::etcd::etcdserverpb::{self as pb, ResponseHeader};
use oarlock_types::command::{ClusterMember, CommandReply, QueryReply, ReplyBody};
use oarlock_types::{Command, MemberId, Query};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Maximum number of addresses of one member. `URL_BYTES_MAX` is the maximum length of an address.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 1024;

/// The `Cluster` service.
pub struct EtcdClusterService {
    door: Arc<EtcdDoor>,
}

impl EtcdClusterService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>) -> Self {
        Self { door }
    }

    /// Returns a response header without a revision, as etcd does here.
    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: 0, ..self.door.header_now() })
    }

    async fn members(
        &self,
        client: &EtcdCaller,
        consistency: Consistency,
    ) -> Result<Vec<ClusterMember>, Status> {
        let told = self.door.read(client, Query::Members, consistency).await?;
        match self.door.handle().local_member().add_own_addresses(told) {
            MemberReply::Answer { answer: QueryReply::Members(members), .. } => Ok(members),
            other => Err(errors::unexpected(&other)),
        }
    }

    /// Changes the membership. Returns the id of the added member, or zero, and all members after the change.
    async fn change(
        &self,
        client: &EtcdCaller,
        admin: AdminRequest,
    ) -> Result<(MemberId, Vec<ClusterMember>), Status> {
        match self.door.ask(client, MemberRequest::Admin(admin)).await? {
            MemberReply::Members { added, members } => Ok((added, members)),
            other => Err(errors::unexpected(&other)),
        }
    }
}

#[tonic::async_trait]
impl Cluster for EtcdClusterService {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::MemberAddRequest { peer_ur_ls, is_learner } = request.into_inner();
        let peer_urls = urls(peer_ur_ls)?;
        let site = self.door.handle().site_status().record.leading;
        let add = AdminRequest::AddMember { peer_urls, name: String::new(), stay_learner: is_learner, site };
        let (added, members) = self.change(&client, add).await?;
        let members: Vec<pb::Member> = members.into_iter().map(member_to_proto).collect();
        let Some(member) = members.iter().find(|member| member.id == added.get()).cloned() else {
            return Err(Status::internal("the added member is not among the members"));
        };
        Ok(Response::new(pb::MemberAddResponse { header: self.header(), member: Some(member), members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        let remove = AdminRequest::RemoveMember(MemberId(request.get_ref().id));
        let (_, members) = self.change(&client, remove).await?;
        let members = members.into_iter().map(member_to_proto).collect();
        Ok(Response::new(pb::MemberRemoveResponse { header: self.header(), members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::MemberUpdateRequest { id, peer_ur_ls } = request.into_inner();
        let node = MemberId(id);
        let peer_urls = urls(peer_ur_ls)?;
        let write = WriteRequest::of(Command::UpdateMember { node, peer_urls });
        let members = match self.door.ask(&client, MemberRequest::Write(write)).await? {
            MemberReply::Written(CommandReply { body: ReplyBody::Members(members), .. }) => {
                members.into_iter().map(member_to_proto).collect()
            }
            MemberReply::Written(_) => Vec::new(),
            other => return Err(errors::unexpected(&other)),
        };
        Ok(Response::new(pb::MemberUpdateResponse { header: self.header(), members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        let consistency = if request.get_ref().linearizable {
            Consistency::Linearizable
        } else {
            Consistency::Serializable
        };
        let members = self.members(&client, consistency).await?.into_iter().map(member_to_proto).collect();
        Ok(Response::new(pb::MemberListResponse { header: self.header(), members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let client = self.door.identify_operator(request.metadata())?;
        let promote = AdminRequest::PromoteMember(MemberId(request.get_ref().id));
        let (_, members) = self.change(&client, promote).await?;
        let members = members.into_iter().map(member_to_proto).collect();
        Ok(Response::new(pb::MemberPromoteResponse { header: self.header(), members }))
    }
}

/// Converts a member to etcd's message.
fn member_to_proto(member: ClusterMember) -> pb::Member {
    pb::Member {
        id: member.node.get(),
        is_learner: counts_as_learner(&member),
        name: member.name,
        peer_ur_ls: member.peer_urls,
        client_ur_ls: member.client_urls,
    }
}

/// Returns true if etcd's clients are told that the member is a learner.
pub(super) fn counts_as_learner(member: &ClusterMember) -> bool {
    member.learner && member.stay_learner
}

/// Checks peer addresses, and sorts them as etcd does.
fn urls(mut urls: Vec<String>) -> Result<Vec<String>, Status> {
    let is_good = |url: &String| {
        url.len() <= URL_BYTES_MAX && !url.ends_with('/') && Url::parse("peer-urls", url.trim()).is_ok()
    };
    if urls.is_empty() || urls.len() > URLS_MAX || !urls.iter().all(is_good) {
        return Err(errors::MEMBER_BAD_URLS.into());
    }
    urls.sort();
    Ok(urls.into_iter().map(|url| url.trim().to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, url: &str) -> ClusterMember {
        ClusterMember {
            node: MemberId(node),
            name: "n".into(),
            peer_urls: vec![url.into()],
            client_urls: Vec::new(),
            learner: true,
            stay_learner: false,
            version: String::new(),
            site: oarlock_types::SiteId(0),
        }
    }

    #[test]
    fn a_learner_on_its_way_to_a_vote_is_shown_as_a_voter() {
        assert!(!member_to_proto(member(1, "http://a:1")).is_learner);
        assert!(member_to_proto(ClusterMember { stay_learner: true, ..member(1, "http://a:1") }).is_learner);
    }

    #[test]
    fn addresses_that_etcd_refuses_are_refused_in_its_words() {
        for bad in ["", "a:1", "http://a", "http://a:1/path", "ftp://a:1", "http://:1", "http://a:1/"] {
            let refused = urls(vec![bad.into()]).expect_err(bad);
            assert_eq!(refused.message(), "etcdserver: given member URLs are invalid", "{bad}");
        }
        assert!(urls(Vec::new()).is_err());
        let sorted = urls(vec!["http://b:1".into(), " http://a:1".into()]).expect("good");
        assert_eq!(sorted, ["http://a:1", "http://b:1"]);
    }
}
