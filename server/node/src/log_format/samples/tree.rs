//! Samples of operations on znodes.

use super::bytes;
use oarlock_types::tree::acl::Identities;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, ZooKeeperOp};
use oarlock_types::{Revision, SessionId};

/// Samples of all operations on znodes except `Multi`.
pub(super) fn ops() -> Vec<TreeOp> {
    let create = |kind, sequential| {
        TreeOp::Create(CreateZnode {
            path: bytes("/a"),
            data: bytes("d"),
            is_null: false,
            acl: bytes("l"),
            kind,
            sequential,
            want_stat: sequential,
        })
    };
    vec![
        create(ZnodeKind::Persistent, true),
        create(ZnodeKind::Ephemeral(SessionId(4)), true),
        create(ZnodeKind::Container, false),
        create(ZnodeKind::Ttl(1000), false),
        TreeOp::Delete { path: bytes("/a"), version: -1 },
        TreeOp::SetData { path: bytes("/a"), data: bytes("d"), is_null: false, version: i32::MAX },
        TreeOp::SetAcl { path: bytes("/a"), acl: bytes("l"), version: i32::MIN },
        TreeOp::Check { path: bytes("/a"), version: 0 },
        TreeOp::DeleteIdle { path: bytes("/a"), cversion: 1, mzxid: Revision(2) },
    ]
}

/// Samples of all commands of ZooKeeper's clients, with their names.
pub(crate) fn zookeeper_ops() -> [(&'static str, ZooKeeperOp); 3] {
    let identities = Identities::from_encoded(bytes("i"));
    let op = TreeOp::SetData { path: bytes("/a"), data: bytes(""), is_null: true, version: 1 };
    [
        ("zookeeper connect", ZooKeeperOp::Connect { session: SessionId(4), secret: [5; 16], timeout_ms: 6 }),
        ("zookeeper write", ZooKeeperOp::Write { identities, op }),
        ("zookeeper close", ZooKeeperOp::Close { session: SessionId(4) }),
    ]
}
