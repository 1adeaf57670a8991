//! Conversion of the steps of a move from etcd. The command line sends them in the form that the log has.

use super::{FormatResult, required};
use oarlock_proto::unstable::log as pb;
use oarlock_proto::unstable::log::etcd_move::Op as Proto;
use oarlock_types::command::KeyValue;
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp};
use oarlock_types::{Revision, SessionId};

/// Converts a step to its message.
pub fn etcd_move_to_proto(op: &EtcdMoveOp) -> pb::EtcdMove {
    let op = match op {
        EtcdMoveOp::Replay(changes) => {
            Proto::Replay(pb::EtcdChanges { changes: changes.iter().map(change_to_proto).collect() })
        }
        EtcdMoveOp::SetLeases(leases) => {
            let leases = leases.iter().map(|(id, ttl_ms)| pb::EtcdLease { id: id.get(), ttl_ms: *ttl_ms });
            Proto::SetLeases(pb::EtcdLeases { leases: leases.collect() })
        }
        EtcdMoveOp::Compact(revision) => Proto::Compact(revision.get()),
        &EtcdMoveOp::Seal { attempt, revision, leases_checksum } => {
            Proto::Seal(pb::EtcdSeal { attempt, revision: revision.get(), leases_checksum })
        }
        EtcdMoveOp::Open { attempt } => Proto::Open(*attempt),
        EtcdMoveOp::Cancel => Proto::Cancel(true),
    };
    pb::EtcdMove { op: Some(op) }
}

/// Converts a message to its step.
///
/// # Errors
/// This program does not know the step.
pub fn etcd_move_from_proto(step: pb::EtcdMove) -> FormatResult<EtcdMoveOp> {
    Ok(match required(step.op, "the step of the move from etcd")? {
        Proto::Replay(list) => EtcdMoveOp::Replay(list.changes.into_iter().map(change_from_proto).collect()),
        Proto::SetLeases(list) => EtcdMoveOp::SetLeases(
            list.leases.iter().map(|lease| (SessionId(lease.id), lease.ttl_ms)).collect(),
        ),
        Proto::Compact(revision) => EtcdMoveOp::Compact(Revision(revision)),
        Proto::Seal(pb::EtcdSeal { attempt, revision, leases_checksum }) => {
            EtcdMoveOp::Seal { attempt, revision: Revision(revision), leases_checksum }
        }
        Proto::Open(attempt) => EtcdMoveOp::Open { attempt },
        Proto::Cancel(_) => EtcdMoveOp::Cancel,
    })
}

fn change_to_proto(change: &EtcdChange) -> pb::EtcdChange {
    let deletion =
        pb::EtcdChange { key: change.key().clone(), revision: change.revision().get(), ..Default::default() };
    match change {
        EtcdChange::Delete { .. } => deletion,
        EtcdChange::Put(record) => pb::EtcdChange {
            version: record.version,
            create_revision: record.create_revision.get(),
            lease: record.owner.get(),
            value: record.value.clone(),
            ..deletion
        },
    }
}

fn change_from_proto(change: pb::EtcdChange) -> EtcdChange {
    let pb::EtcdChange { key, revision, version, create_revision, lease, value } = change;
    if version == 0 {
        return EtcdChange::Delete { key, revision: Revision(revision) };
    }
    EtcdChange::Put(KeyValue {
        key,
        value,
        create_revision: Revision(create_revision),
        mod_revision: Revision(revision),
        version,
        owner: SessionId(lease),
    })
}
