//! Identity and addresses of this member, which do not change while it runs.

use crate::core::request::MemberReply;
use oarlock_types::MemberId;
use oarlock_types::command::QueryReply;

/// Identity and addresses of this member, which do not change while it runs.
#[derive(Clone, Debug, Default)]
pub struct LocalMember {
    /// Id of this member.
    pub node: MemberId,
    /// Id of the cluster.
    pub cluster_id: u64,
    /// The member's name.
    pub name: String,
    /// Version of the program.
    pub version: &'static str,
    /// Addresses for clients.
    pub client_urls: Vec<String>,
}

impl LocalMember {
    /// Adds this member's client addresses to a list of members in a reply. The cluster learns these addresses only a
    /// moment after the member's first start, and the list lacks them until then.
    pub fn add_own_addresses(&self, mut read: MemberReply) -> MemberReply {
        if let MemberReply::Answer { answer: QueryReply::Members(members), .. } = &mut read {
            let own = members.iter_mut().find(|member| member.node == self.node);
            if let Some(member) = own.filter(|member| member.client_urls.is_empty()) {
                member.client_urls.clone_from(&self.client_urls);
            }
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Revision;
    use oarlock_types::command::ClusterMember;
    use oarlock_types::site::SiteId;

    #[test]
    fn a_member_knows_its_own_addresses_before_the_cluster_does() {
        let client_urls = vec!["http://here:2379".to_owned()];
        let identity = LocalMember { node: MemberId(2), client_urls, ..LocalMember::default() };
        let member = |node| ClusterMember {
            node: MemberId(node),
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            learner: false,
            stay_learner: false,
            version: String::new(),
            site: SiteId(0),
        };
        let answer = QueryReply::Members(vec![member(1), member(2)]);
        let read =
            identity.add_own_addresses(MemberReply::Answer { answer, revision: Revision(1), index: 1 });
        let MemberReply::Answer { answer: QueryReply::Members(members), .. } = read else {
            panic!("{read:?}")
        };
        assert_eq!((members[0].client_urls.len(), members[1].client_urls.len()), (0, 1));
    }
}
