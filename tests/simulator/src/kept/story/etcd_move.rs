//! The story of a state that follows etcd: one attempt to switch is cancelled, and the next one opens.

use crate::kept::log::{Payload, RecordedEntry, Story};
use crate::kept::replica::ReplayedState;
use bytes::Bytes;
use oarlock_state::MemoryView;
use oarlock_state::auth::PortableUsers;
use oarlock_state::etcd_move::{EtcdImport, leases_checksum};
use oarlock_types::command::KeyValue;
use oarlock_types::etcd_move::{EtcdChange, EtcdMove, EtcdMoveOp, EtcdMovePhase};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, Index, Proposal, ProposalId, Revision, SessionId, Term,
};

const LEASE: (SessionId, u64) = (SessionId(7), 10_000);

/// Records the story.
pub(super) fn story() -> Result<Story, String> {
    let mut view = MemoryView::default();
    let following =
        EtcdMove { etcd_cluster_id: 1, users_checksum: 2, attempt: 0, phase: EtcdMovePhase::Following };
    let (mutations, imported) =
        EtcdImport::new(Revision(1), Revision(0)).finish(&view, &PortableUsers::default(), Some(following));
    view.write(&mutations);
    view.write(&imported.found(Index(1), &[], Bytes::new(), 3));
    let records = Vec::from_iter(view.records);

    let mut replica = ReplayedState::founded(&records)?;
    let entries = (1..).zip(commands()).map(|(count, command)| {
        let id = ProposalId { count, ..ProposalId::default() };
        let proposal = Proposal {
            id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Anonymous,
            command,
        };
        let stamp = EntryStamp { log_ms: count, wall_ms: Some(1_000_000 + count) };
        let body = EntryBody::Proposals { stamp, proposals: vec![proposal] };
        RecordedEntry { term: Term(2), payload: Payload::of(&body), mark: replica.apply(Term(2), body).1 }
    });
    Ok(Story { name: "etcd".to_owned(), entries: entries.collect(), records })
}

fn commands() -> Vec<Command> {
    let create = |revision| {
        let (owner, _) = LEASE;
        EtcdChange::Put(KeyValue {
            key: "k".into(),
            value: "v".into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            owner,
        })
    };
    let revision = Revision(3);
    let seal = |attempt| EtcdMoveOp::Seal { attempt, revision, leases_checksum: leases_checksum([LEASE]) };
    let steps = [
        EtcdMoveOp::Replay(vec![
            create(Revision(2)),
            EtcdChange::Delete { key: "k".into(), revision },
            create(revision),
        ]),
        seal(0),
        EtcdMoveOp::SetLeases(vec![LEASE]),
        EtcdMoveOp::Compact(revision),
        seal(0),
        EtcdMoveOp::Cancel,
        EtcdMoveOp::Open { attempt: 0 },
        seal(1),
        EtcdMoveOp::Open { attempt: 1 },
        EtcdMoveOp::Cancel,
    ];
    // Only the open state lets the lease end.
    steps
        .into_iter()
        .flat_map(|step| [Command::EtcdMove(step), Command::CloseSession { session: LEASE.0 }])
        .collect()
}
