//! Random commands of ZooKeeper's clients.

use super::state_view::StateView;
use super::tree;
use bytes::Bytes;
use oarlock_types::command::{QueryReply, SessionInfo};
use oarlock_types::level::Gate;
use oarlock_types::tree::acl::{self, AclPrivilege, Identities};
use oarlock_types::tree::{SessionOrigin, TreeOp, ZnodeKind, ZooKeeperOp};
use oarlock_types::{Query, RequestId, SessionId};

const SECRET: [u8; 16] = *b"fedcba9876543210";

/// Sometimes returns a command with its request id, if the release level allows one.
pub(super) fn op(state_view: &mut StateView<'_>) -> Option<(ZooKeeperOp, Option<RequestId>)> {
    if !state_view.replica.machine.level().allows(Gate::ZooKeeper) || !state_view.chance.one_in(8) {
        return None;
    }
    let sessions = sessions(state_view);
    let timeout_ms = state_view.chance.between(4, 40) * 1000;
    let origin = Some(SessionOrigin { address: "10.0.0.1:4711".to_owned(), member: "n1".to_owned() });
    if sessions.is_empty() || state_view.chance.one_in(12) {
        return Some((
            ZooKeeperOp::Connect { session: SessionId(0), secret: SECRET, timeout_ms, origin },
            None,
        ));
    }
    let SessionInfo { session, last_sequence, .. } = *state_view.chance.pick(&sessions);
    let op = match state_view.chance.below(12) {
        0 => {
            let secret = if state_view.chance.one_in(4) { [0; 16] } else { SECRET };
            return Some((ZooKeeperOp::Connect { session, secret, timeout_ms, origin }, None));
        }
        1 => ZooKeeperOp::Close { session },
        _ => {
            let mut op = tree::op(state_view, true);
            adapt(state_view, session, &mut op);
            ZooKeeperOp::Write { identities: identities(state_view), op }
        }
    };
    let gap = u64::from(state_view.chance.one_in(15));
    Some((op, Some(RequestId { session, sequence: last_sequence + 1 + gap, acked_up_to: 0 })))
}

fn identities(state_view: &mut StateView<'_>) -> Identities {
    let mut identities = Identities::default();
    match state_view.chance.below(6) {
        0 => identities.add(acl::SUPER, b""),
        1 => identities.grant(AclPrivilege::All),
        _ => identities.add("ip", b"10.0.0.1"),
    }
    identities
}

fn sessions(state_view: &StateView<'_>) -> Vec<SessionInfo> {
    match state_view.ask(&Query::Sessions { after: SessionId(0), limit: 1_000 }) {
        Some(QueryReply::Sessions { sessions, .. }) => {
            sessions.into_iter().filter(|info| info.is_zookeeper).collect()
        }
        _ => Vec::new(),
    }
}

/// Makes an operation one that a client could send: with real access lists, its own session, and sometimes null data.
fn adapt(state_view: &mut StateView<'_>, session: SessionId, op: &mut TreeOp) {
    let list = Bytes::from_static(if state_view.chance.one_in(8) { acl::READ_ONLY } else { acl::OPEN });
    let wants_null = state_view.chance.one_in(3);
    match op {
        TreeOp::Create(create) => {
            create.acl = list;
            create.is_null = wants_null && create.data.is_empty();
            if let ZnodeKind::Ephemeral(owner) = &mut create.kind {
                *owner = session;
            }
        }
        TreeOp::SetData { data, is_null, .. } if wants_null => {
            data.clear();
            *is_null = true;
        }
        TreeOp::SetAcl { acl, .. } => *acl = list,
        TreeOp::Multi(ops) => ops.iter_mut().for_each(|op| adapt(state_view, session, op)),
        TreeOp::DeleteIdle { path, .. } => *op = TreeOp::Delete { path: path.clone(), version: -1 },
        TreeOp::SetData { .. } | TreeOp::Delete { .. } | TreeOp::Check { .. } | TreeOp::Restore(_) => {}
    }
}
