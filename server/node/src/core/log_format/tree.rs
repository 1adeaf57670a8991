//! Conversion of operations on the znode tree. A single message serves all kinds, each of which uses some of its
//! fields:
//!
//! | kind | operation | fields beside `path` |
//! | --- | --- | --- |
//! | 1 | create | `data`, `is_null`, `acl`, `mode`, `owner` or `ttl_ms`, `want_stat` |
//! | 2 | delete | `version` |
//! | 3 | set data | `data`, `is_null`, `version` |
//! | 4 | set access list | `acl`, `version` |
//! | 5 | check | `version` |
//! | 6 | multi (no path) | `ops` |
//! | 7 | delete idle | `version` is the `cversion`, `guard_revision` the `mzxid` |
//! | 8 | restore | `restore`, and unless that is a deletion, those of a create |
//!
//! The `mode` of a create is 0 for persistent, 1 for ephemeral, 2 for a container and 3 for a time to live, plus 16
//! for sequential.

use super::command::sixteen_bytes;
use super::{FormatError, FormatResult};
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_types::tree::acl::Identities;
use oarlock_types::tree::subtree::{RestoreZnode, ZnodeContent};
use oarlock_types::tree::{CreateZnode, SessionOrigin, TreeOp, ZnodeKind, ZooKeeperOp};
use oarlock_types::{Revision, SessionId};

const CREATE: u32 = 1;
const DELETE: u32 = 2;
const SET_DATA: u32 = 3;
const SET_ACL: u32 = 4;
const CHECK: u32 = 5;
const MULTI: u32 = 6;
const DELETE_IDLE: u32 = 7;
const RESTORE: u32 = 8;

const PERSISTENT: u32 = 0;
const EPHEMERAL: u32 = 1;
const CONTAINER: u32 = 2;
const WITH_TTL: u32 = 3;
const SEQUENTIAL: u32 = 16;

pub(super) fn to_proto(op: &TreeOp) -> pb::Tree {
    let none = pb::Tree::default();
    match op {
        TreeOp::Create(create) => create_to_proto(create),
        TreeOp::Restore(restore) => restore_to_proto(restore),
        TreeOp::Delete { path, version } => {
            pb::Tree { kind: DELETE, path: path.clone(), version: (*version).into(), ..none }
        }
        TreeOp::SetData { path, data, is_null, version } => pb::Tree {
            kind: SET_DATA,
            path: path.clone(),
            data: data.clone(),
            is_null: *is_null,
            version: (*version).into(),
            ..none
        },
        TreeOp::SetAcl { path, acl, version } => pb::Tree {
            kind: SET_ACL,
            path: path.clone(),
            acl: acl.clone(),
            version: (*version).into(),
            ..none
        },
        TreeOp::Check { path, version } => {
            pb::Tree { kind: CHECK, path: path.clone(), version: (*version).into(), ..none }
        }
        TreeOp::Multi(ops) => pb::Tree { kind: MULTI, ops: ops.iter().map(to_proto).collect(), ..none },
        TreeOp::DeleteIdle { path, cversion, mzxid } => pb::Tree {
            kind: DELETE_IDLE,
            path: path.clone(),
            version: (*cversion).into(),
            guard_revision: mzxid.get(),
            ..none
        },
    }
}

pub(super) fn from_proto(op: pb::Tree) -> FormatResult<TreeOp> {
    let version = i32::try_from(op.version)
        .map_err(|_| FormatError::Unknown { what: "a znode's version", number: op.version })?;
    Ok(match op.kind {
        CREATE => TreeOp::Create(create_from_proto(op)?),
        DELETE => TreeOp::Delete { path: op.path, version },
        SET_DATA => TreeOp::SetData { path: op.path, data: op.data, is_null: op.is_null, version },
        SET_ACL => TreeOp::SetAcl { path: op.path, acl: op.acl, version },
        CHECK => TreeOp::Check { path: op.path, version },
        MULTI => TreeOp::Multi(op.ops.into_iter().map(from_proto).collect::<FormatResult<_>>()?),
        DELETE_IDLE => {
            TreeOp::DeleteIdle { path: op.path, cversion: version, mzxid: Revision(op.guard_revision) }
        }
        RESTORE => TreeOp::Restore(Box::new(restore_from_proto(op)?)),
        0 | 9.. => return Err(FormatError::Unknown { what: "a tree operation", number: op.kind.into() }),
    })
}

pub(super) fn zookeeper_to_proto(op: &ZooKeeperOp) -> pb::ZooKeeper {
    use pb::zoo_keeper::Op;
    let of = |op| pb::ZooKeeper { op: Some(op), ..pb::ZooKeeper::default() };
    match op {
        ZooKeeperOp::Connect { session, secret, timeout_ms, origin } => {
            let connect = pb::OpenSession {
                id: session.get(),
                secret: Bytes::copy_from_slice(secret),
                timeout_ms: *timeout_ms,
                ..pb::OpenSession::default()
            };
            let origin = origin
                .clone()
                .map(|SessionOrigin { address, member }| pb::ZooKeeperOrigin { address, member });
            pb::ZooKeeper { origin: origin.map(Box::new), ..of(Op::Connect(connect)) }
        }
        ZooKeeperOp::Write { identities, op } => {
            pb::ZooKeeper { identities: identities.encoded().clone(), ..of(Op::Write(to_proto(op))) }
        }
        ZooKeeperOp::Close { session } => of(Op::Close(pb::CloseSession { session: session.get() })),
    }
}

pub(super) fn zookeeper_from_proto(command: pb::ZooKeeper) -> FormatResult<ZooKeeperOp> {
    use pb::zoo_keeper::Op;
    Ok(match command.op {
        Some(Op::Connect(connect)) => ZooKeeperOp::Connect {
            session: SessionId(connect.id),
            secret: sixteen_bytes("a session's secret", &connect.secret)?,
            timeout_ms: connect.timeout_ms,
            origin: command
                .origin
                .map(|origin| SessionOrigin { address: origin.address, member: origin.member }),
        },
        Some(Op::Write(op)) => ZooKeeperOp::Write {
            identities: Identities::from_encoded(command.identities),
            op: from_proto(op)?,
        },
        Some(Op::Close(close)) => ZooKeeperOp::Close { session: SessionId(close.session) },
        None => return Err(FormatError::Unknown { what: "a command of a ZooKeeper client", number: 0 }),
    })
}

fn create_to_proto(create: &CreateZnode) -> pb::Tree {
    let (mode, owner, ttl_ms) = match create.kind {
        ZnodeKind::Persistent => (PERSISTENT, 0, 0),
        ZnodeKind::Ephemeral(session) => (EPHEMERAL, session.get(), 0),
        ZnodeKind::Container => (CONTAINER, 0, 0),
        ZnodeKind::Ttl(ttl_ms) => (WITH_TTL, 0, ttl_ms),
    };
    pb::Tree {
        kind: CREATE,
        path: create.path.clone(),
        data: create.data.clone(),
        is_null: create.is_null,
        acl: create.acl.clone(),
        mode: mode | if create.sequential { SEQUENTIAL } else { 0 },
        owner,
        ttl_ms,
        want_stat: create.want_stat,
        ..pb::Tree::default()
    }
}

fn create_from_proto(op: pb::Tree) -> FormatResult<CreateZnode> {
    let kind = match op.mode & !SEQUENTIAL {
        PERSISTENT => ZnodeKind::Persistent,
        EPHEMERAL => ZnodeKind::Ephemeral(SessionId(op.owner)),
        CONTAINER => ZnodeKind::Container,
        WITH_TTL => ZnodeKind::Ttl(op.ttl_ms),
        4.. => return Err(FormatError::Unknown { what: "a znode's mode", number: op.mode.into() }),
    };
    Ok(CreateZnode {
        path: op.path,
        data: op.data,
        is_null: op.is_null,
        acl: op.acl,
        kind,
        sequential: op.mode & SEQUENTIAL != 0,
        want_stat: op.want_stat,
    })
}

fn restore_to_proto(restore: &RestoreZnode) -> pb::Tree {
    let content = restore.content.clone().unwrap_or_default();
    let (expected_mzxid, expected_acl_changes) = restore.expected.unwrap_or_default();
    let fields = pb::TreeRestore {
        identities: restore.identities.encoded().clone(),
        is_deletion: restore.content.is_none(),
        must_exist: restore.expected.is_some(),
        expected_mzxid: expected_mzxid.get(),
        expected_acl_changes,
        creates: content.creates,
        data_changes: content.data_changes,
        acl_changes: content.acl_changes,
    };
    pb::Tree {
        kind: RESTORE,
        restore: Some(Box::new(fields)),
        ..create_to_proto(&content.creation(&restore.path))
    }
}

fn restore_from_proto(mut op: pb::Tree) -> FormatResult<RestoreZnode> {
    let fields = op.restore.take().unwrap_or_default();
    let CreateZnode { path, data, is_null, acl, kind, .. } = create_from_proto(op)?;
    let pb::TreeRestore { creates, data_changes, acl_changes, .. } = *fields;
    let content =
        ZnodeContent { data: (!is_null).then_some(data), acl, kind, creates, data_changes, acl_changes };
    Ok(RestoreZnode {
        identities: Identities::from_encoded(fields.identities),
        path,
        expected: fields.must_exist.then_some((Revision(fields.expected_mzxid), fields.expected_acl_changes)),
        content: (!fields.is_deletion).then_some(content),
    })
}
