//! Samples of the steps of a move from etcd.

use super::{bytes, proposal};
use oarlock_types::command::KeyValue;
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp};
use oarlock_types::{Command, Proposal, Revision, SessionId};

/// Samples of all steps, with their names.
pub(crate) fn samples() -> [(&'static str, Proposal); 6] {
    let revision = Revision(9);
    let put = EtcdChange::Put(KeyValue {
        key: bytes("k"),
        value: bytes("v"),
        create_revision: Revision(5),
        mod_revision: revision,
        version: 2,
        owner: SessionId(4),
    });
    [
        ("etcd replay", EtcdMoveOp::Replay(vec![put, EtcdChange::Delete { key: bytes("d"), revision }])),
        ("etcd leases", EtcdMoveOp::SetLeases(vec![(SessionId(4), 1000)])),
        ("etcd compact", EtcdMoveOp::Compact(revision)),
        ("etcd seal", EtcdMoveOp::Seal { attempt: 1, revision, leases_checksum: 7 }),
        ("etcd open", EtcdMoveOp::Open { attempt: 0 }),
        ("etcd cancel", EtcdMoveOp::Cancel),
    ]
    .map(|(name, op)| (name, proposal(Command::EtcdMove(op))))
}
