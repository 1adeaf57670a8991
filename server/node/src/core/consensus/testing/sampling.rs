//! Sample proposals and members.

use bytes::Bytes;
use oarlock_types::command::{ClusterMember, KvOp, KvPut, KvTxn};
use oarlock_types::site::SiteId;
use oarlock_types::{Command, MemberId, Proposal, ProposalId};

/// A proposal that puts `key`.
pub(crate) fn put(key: &str) -> Proposal {
    let put = KvPut { key: Bytes::copy_from_slice(key.as_bytes()), ..KvPut::default() };
    Proposal {
        id: ProposalId { node: MemberId(1), boot: 7, count: 1 },
        request: None,
        idempotency: None,
        guards: Vec::new(),
        caller: oarlock_types::Caller::Anonymous,
        command: Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }),
    }
}

/// The member as a voter.
pub(crate) fn voter(node: u64) -> ClusterMember {
    ClusterMember {
        node: MemberId(node),
        name: format!("n{node}"),
        peer_urls: vec![format!("http://n{node}:2380")],
        client_urls: Vec::new(),
        learner: false,
        stay_learner: false,
        version: String::new(),
        site: SiteId(0),
    }
}

/// The member as a learner.
pub(crate) fn learner(node: u64) -> ClusterMember {
    ClusterMember { learner: true, ..voter(node) }
}
