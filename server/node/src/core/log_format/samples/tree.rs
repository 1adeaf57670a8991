//! Samples of operations on znodes.

use super::bytes;
use oarlock_types::Command;
use oarlock_types::tree::acl::Identities;
use oarlock_types::tree::subtree::{RestoreZnode, ZnodeContent};
use oarlock_types::tree::{CreateZnode, SessionOrigin, TreeOp, ZnodeKind, ZooKeeperOp};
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
        (
            "zookeeper connect",
            ZooKeeperOp::Connect { session: SessionId(4), secret: [5; 16], timeout_ms: 6, origin: None },
        ),
        ("zookeeper write", ZooKeeperOp::Write { identities, op }),
        ("zookeeper close", ZooKeeperOp::Close { session: SessionId(4) }),
    ]
}

/// Samples of the commands for znodes that release level 5 has added or extended.
pub(crate) fn znode_additions() -> [(&'static str, Command); 3] {
    let restore = |expected, content| {
        let identities = Identities::from_encoded(bytes("i"));
        Command::Tree(TreeOp::Restore(Box::new(RestoreZnode {
            identities,
            path: bytes("/a"),
            expected,
            content,
        })))
    };
    let content = ZnodeContent {
        data: Some(bytes("d")),
        acl: bytes("l"),
        kind: ZnodeKind::Ttl(3),
        creates: 4,
        data_changes: 5,
        acl_changes: 6,
    };
    let origin = Some(SessionOrigin { address: "a".to_owned(), member: "m".to_owned() });
    let connect = ZooKeeperOp::Connect { session: SessionId(4), secret: [5; 16], timeout_ms: 6, origin };
    [
        ("restore a znode", restore(None, Some(content))),
        ("restore by deleting", restore(Some((Revision(7), 8)), None)),
        ("zookeeper connect with its origin", Command::ZooKeeper(connect)),
    ]
}
