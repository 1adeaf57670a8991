//! Compares imported and replayed states with a model of etcd's history, and walks all short sequences of steps.

use super::*;
use crate::auth::PortableUsers;
use crate::{Machine, MemoryView, RecoveryKind, RecoveryPlan};
use oarlock_types::command::{Alarm, FreezeCause, KeyRange, KeyValue, QueryReply, RangeQuery};
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp};
use oarlock_types::{
    Caller, Command, CommandResult, EntryBody, EntryStamp, Index, LogEntry, Proposal, ProposalId, Query,
    Rejection, Revision, SessionId, Term,
};
use std::collections::BTreeMap;

const LEASE: (SessionId, u64) = (SessionId(1), 5_000);

#[derive(Clone)]
struct MovedState {
    view: MemoryView,
    machine: Machine,
}

impl MovedState {
    /// Imports changes in small batches, and continues as a follower.
    fn import(changes: &[EtcdChange], revision: u64, compacted: u64) -> Self {
        let mut view = MemoryView::default();
        let mut import = EtcdImport::new(Revision(revision), Revision(compacted));
        for batch in changes.chunks(3) {
            view.write(&import.add_changes(&view, batch).expect("etcd can have made them"));
        }
        view.write(&import.add_leases(&view, &[LEASE]));
        view.write(&import.add_leases(&view, &EtcdImport::unlisted_leases(&view)));

        let following =
            EtcdMove { etcd_cluster_id: 1, users_checksum: 2, attempt: 0, phase: EtcdMovePhase::Following };
        let (mutations, imported) = import.finish(&view, &PortableUsers::default(), Some(following));
        view.write(&mutations);
        view.write(&imported.found(Index(1), &[], Bytes::new(), 3));
        Self { machine: Machine::load(&view).expect("it loads"), view }.refound(RecoveryKind::Continue)
    }

    fn refound(mut self, kind: RecoveryKind) -> Self {
        let plan = RecoveryPlan { kind, ..RecoveryPlan::default() };
        self.view.write(&self.machine.refound(&self.view, &[], Bytes::new(), 4, &plan));
        assert!(!is_unused_import(&self.view));
        Self { machine: Machine::load(&self.view).expect("it loads"), ..self }
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<CommandResult> {
        let id = ProposalId::default();
        let proposal = |command| Proposal {
            id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Server,
            command,
        };
        let index = self.machine.applied().next();
        let stamp = EntryStamp { log_ms: index.get(), wall_ms: Some(index.get()) };
        let body = EntryBody::Proposals { stamp, proposals: commands.into_iter().map(proposal).collect() };
        let applied = self.machine.apply(&self.view, &LogEntry { index, term: Term(2), body });
        self.view.take(&applied);
        applied.outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    fn step(&mut self, op: EtcdMoveOp) -> CommandResult {
        self.apply(vec![Command::EtcdMove(op)]).remove(0)
    }

    fn assert_equals(&self, history: &[EtcdChange]) {
        self.machine.check(&self.view).expect("all invariants hold");
        for at in self.machine.compacted().get().max(1)..=self.machine.revision().get() {
            let query = RangeQuery { revision: Revision(at), ..RangeQuery::of(KeyRange::prefix(b"k")) };
            let Ok(QueryReply::Range(found)) = self.machine.read(&self.view, &Query::Range(query)) else {
                panic!("{at}")
            };
            assert_eq!(
                found.records,
                Vec::from_iter(records_at(history, at).into_values()),
                "at revision {at}"
            );
        }
    }
}

fn records_at(history: &[EtcdChange], at: u64) -> BTreeMap<Bytes, KeyValue> {
    let mut records = BTreeMap::new();
    for change in history.iter().take_while(|change| change.revision().get() <= at) {
        match change {
            EtcdChange::Put(record) => records.insert(record.key.clone(), record.clone()),
            EtcdChange::Delete { key, .. } => records.remove(key),
        };
    }
    records
}

/// Generates the revisions from 2 to `last`. Some delete a key and put it again.
fn generate(seed: u64, last: u64) -> Vec<EtcdChange> {
    let mut drawn = 0_u64;
    let mut below = |limit: u64| {
        drawn += 1;
        crate::digest::digest_of(&seed.to_be_bytes(), &drawn.to_be_bytes()) as u64 % limit
    };
    let mut history = Vec::new();
    for revision in (2..=last).map(Revision) {
        let first = below(3);
        for key in (first..=first + below(2)).map(|number| Bytes::from(format!("k{number}"))) {
            let mut before = records_at(&history, last).remove(&key);
            if before.take_if(|_| below(12) == 0).is_some() {
                history.push(EtcdChange::Delete { key: key.clone(), revision });
                if below(2) == 0 {
                    continue;
                }
            }
            history.push(EtcdChange::Put(KeyValue {
                key,
                value: revision.to_string().into(),
                create_revision: before.as_ref().map_or(revision, |before| before.create_revision),
                mod_revision: revision,
                version: before.map_or(1, |before| before.version + 1),
                owner: SessionId(below(3)),
            }));
        }
    }
    history
}

#[test]
fn import_replay_and_export_keep_every_revision() {
    for seed in (1..40).step_by(2) {
        println!("seed {seed}");
        let history = generate(seed, 80);
        let saved = 10 + seed;
        let compacted = seed * 7 % (saved + 1);

        // etcd removes compacted rows in order, and may be interrupted.
        let kept = records_at(&history, compacted);
        let is_stored = |change: &&EtcdChange| {
            let is_kept = matches!(change, EtcdChange::Put(record) if kept.get(&record.key) == Some(record));
            change.revision().get() <= saved
                && (is_kept || change.revision().get() + seed % 3 * 4 > compacted)
        };
        let mut state =
            MovedState::import(&Vec::from_iter(history.iter().filter(is_stored).cloned()), saved, compacted);
        state.assert_equals(&history);

        for last in (saved..80).step_by(9).chain([80]) {
            let overlapping = history.iter().filter(|change| change.revision().get() <= last);
            assert_eq!(
                state.step(EtcdMoveOp::Replay(overlapping.cloned().collect())).map(|reply| reply.revision),
                Ok(Revision(last))
            );
            state.step(EtcdMoveOp::Compact(Revision(last.saturating_sub(seed)))).expect("it follows");
            state.view.write(&state.machine.reclaim(&state.view, 20));
            state.assert_equals(&history);
        }

        while !state.machine.is_reclaimed() {
            state.view.write(&state.machine.reclaim(&state.view, 20));
        }
        state.assert_equals(&history);

        let mut exported = Vec::new();
        let Ok(()) = visit_changes(&state.view, |change, _| {
            exported.push(change);
            Ok::<_, std::convert::Infallible>(())
        });
        MovedState::import(&exported, 80, state.machine.compacted().get()).assert_equals(&history);
        assert_eq!(listed_leases(&state.view), [LEASE]);
    }
}

#[test]
fn a_lost_event_stops_the_replay() {
    let history = generate(1, 60);
    for lost in 0..30 {
        let mut state = MovedState::import(&[], 1, 0);
        let rejected =
            state.step(EtcdMoveOp::Replay([&history[..lost], &history[lost + 1..]].concat())).is_err();
        // Only a put that the key's next change deletes can go unnoticed.
        let next = history[lost + 1..].iter().find(|later| later.key() == history[lost].key());
        assert!(rejected || matches!(next, Some(EtcdChange::Delete { .. })), "{:?}", history[lost]);
        state.machine.check(&state.view).expect("a rejection leaves nothing");
    }
}

fn seal(attempt: u64, revision: u64) -> EtcdMoveOp {
    EtcdMoveOp::Seal { attempt, revision: Revision(revision), leases_checksum: leases_checksum([LEASE]) }
}

#[test]
fn no_sequence_opens_without_a_seal_that_still_holds() {
    let steps = [
        EtcdMoveOp::Replay(generate(1, 2)),
        EtcdMoveOp::SetLeases(vec![(SessionId(9), 1_000)]),
        seal(0, 1),
        seal(1, 2),
        EtcdMoveOp::Open { attempt: 0 },
        EtcdMoveOp::Open { attempt: 1 },
        EtcdMoveOp::Cancel,
    ];
    let mut opened = 0;
    let mut pending = vec![(MovedState::import(&[], 1, 0), Vec::new())];
    while let Some((state, accepted)) = pending.pop() {
        for step in &steps {
            let mut next = state.clone();
            if next.step(step.clone()).is_err() {
                continue;
            }
            if let EtcdMoveOp::Open { attempt } = *step {
                let valid = seal(attempt, next.machine.revision().get());
                let sealed = accepted.iter().position(|one| *one == valid).expect("it was sealed");
                assert!(!accepted[sealed..].contains(&EtcdMoveOp::Cancel), "{accepted:?}");
                assert_eq!(listed_leases(&next.view), [LEASE], "{accepted:?}");
                assert!(next.step(EtcdMoveOp::Cancel).is_err() && next.machine.freeze().is_none());
                opened += 1;
            } else if accepted.len() < 4 {
                assert_eq!(next.machine.freeze(), Some(FreezeCause::FollowsEtcd));
                pending.push((next, [accepted.clone(), vec![step.clone()]].concat()));
            }
        }
    }
    assert!(opened > 20, "{opened}");
}

#[test]
fn the_alarm_stops_what_follows_it_in_the_same_entry_and_a_restore_ends_both_freezes() {
    let mut state = MovedState::import(&generate(1, 9), 9, 0);
    assert_eq!(state.clone().refound(RecoveryKind::Restore).machine.freeze(), None);
    assert_eq!(state.clone().refound(RecoveryKind::Force).machine.freeze(), Some(FreezeCause::FollowsEtcd));
    state.step(seal(0, 9)).expect("it is equal");
    state.step(EtcdMoveOp::Open { attempt: 0 }).expect("it is sealed");

    let alarm = |raised| Command::SetAlarm { alarm: Alarm::FREEZE, raised };
    let expiry = Command::ExpireSessions { sessions: vec![(LEASE.0, Index(0))] };
    let outcomes = state.apply(vec![alarm(true), expiry.clone(), Command::Compact { revision: Revision(5) }]);
    assert!(
        outcomes[1..].iter().all(|outcome| *outcome == Err(Rejection::Frozen(FreezeCause::Alarm))),
        "{outcomes:?}"
    );
    assert_eq!(state.clone().refound(RecoveryKind::Restore).machine.freeze(), None);

    state.apply(vec![alarm(false), expiry]);
    assert_eq!(listed_leases(&state.view), []);
}

#[test]
fn a_restore_ends_the_alarm_of_an_export() {
    let mut state = MovedState::import(&generate(1, 9), 9, 0);
    state.step(seal(0, 9)).expect("it is equal");
    state.step(EtcdMoveOp::Open { attempt: 0 }).expect("it is sealed");
    state.apply(vec![Command::RaiseReleaseLevel { level: oarlock_types::ReleaseLevel::KNOWN }]);
    let alarms = [Alarm::FREEZE, Alarm::of_export(7)];
    state.apply(alarms.map(|alarm| Command::SetAlarm { alarm, raised: true }).into());

    let left_after = |kind| crate::cluster::conditions::all(&state.clone().refound(kind).view).alarms;
    assert_eq!(left_after(RecoveryKind::Force), alarms);
    assert_eq!(left_after(RecoveryKind::Restore), []);
}
