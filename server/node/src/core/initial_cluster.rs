//! Initial state of a new cluster. Each founding member computes it without asking the others.

use crate::core::consensus::conf;
use bytes::Bytes;
use oarlock_base::config::{Founders, texts};
use oarlock_state::digest;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::SiteId;

/// Ids and configuration of a new cluster. All members that are started with the same settings compute the same values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// The founding members, all of them voters, in order of their ids.
    pub members: Vec<ClusterMember>,
    /// Initial Raft configuration.
    pub conf_state: Bytes,
}

impl InitialCluster {
    /// Computes the cluster of these founding members. Equal arguments give equal clusters. With another `token`, the
    /// cluster and its members have other ids.
    pub fn new(token: &str, founders: &Founders) -> Self {
        let mut members: Vec<ClusterMember> = founders
            .iter()
            .map(|(name, urls)| {
                let mut peer_urls = texts(urls);
                peer_urls.sort();
                ClusterMember {
                    node: MemberId(id(token, &format!("member {name} {}", peer_urls.join(",")))),
                    name: name.clone(),
                    peer_urls,
                    client_urls: Vec::new(),
                    learner: false,
                    stay_learner: false,
                    version: String::new(),
                    site: SiteId(0),
                }
            })
            .collect();
        members.sort_by_key(|member| member.node);
        let ids: Vec<MemberId> = members.iter().map(|member| member.node).collect();
        // Always in decimal: clusters must keep their ids, even if ids are displayed in another format.
        let text: Vec<String> = ids.iter().map(|node| node.get().to_string()).collect();
        let cluster_id = id(token, &format!("cluster {}", text.join(",")));
        Self { cluster_id, conf_state: conf::initial(&ids, &[]), members }
    }

    /// Id of the founding member with this name.
    pub fn id_of(&self, name: &str) -> Option<MemberId> {
        self.members.iter().find(|member| member.name == name).map(|member| member.node)
    }
}

/// Hashes text to an id. Never returns zero, which means "none".
fn id(token: &str, what: &str) -> u64 {
    // The lower half of the 128-bit hash is enough.
    (digest::digest_of(token.as_bytes(), what.as_bytes()) as u64).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_base::config::founders;

    fn cluster(token: &str, text: &str) -> InitialCluster {
        InitialCluster::new(token, &founders(text).expect("well-formed"))
    }

    #[test]
    fn the_order_of_the_list_does_not_matter_and_everything_else_does() {
        let one = cluster("t", "a=http://h:1,b=http://h:2,b=http://h:3");
        assert_eq!(one, cluster("t", "b=http://h:3,b=http://h:2,a=http://h:1"));
        let others = ["a=http://h:1,b=http://h:2", "a=http://h:1,c=http://h:2,c=http://h:3"];
        for other in others.map(|text| cluster("t", text)) {
            assert_ne!(one.cluster_id, other.cluster_id);
        }
        let other = cluster("u", "a=http://h:1,b=http://h:2,b=http://h:3");
        assert!(one.cluster_id != other.cluster_id && one.id_of("a") != other.id_of("a"));
        assert_eq!(one.id_of("c"), None);
    }

    /// Checks fixed ids, because members of different releases must compute the same ones.
    #[test]
    fn the_ids_are_pinned() {
        let cluster = cluster("oarlock-cluster", "n1=http://127.0.0.1:2380");
        let ids = (cluster.cluster_id, cluster.members[0].node.get());
        assert_eq!(ids, (16_013_424_117_585_701_009, 17_034_525_073_053_077_895));
    }
}
