//! Tests of the list of pending writes.

use super::*;
use crate::core::request::{HTTP1_TAG, SINGLE_CALLS, SOCKET_SHIFT};
use crate::core::time_limit::TimeLimit;
use oarlock_state::machine::write_weight::WriteWeight;
use oarlock_types::command::{KvOp, KvPut, KvTxn};
use oarlock_types::{Caller, Command, Rejection, RequestId, SessionId};

const ORIGIN: Origin = Origin { conn: 7, tag: 1 };

fn write(origin: Origin) -> PendingWrite {
    let command = Command::TouchSessions { sessions: Vec::new() };
    let proposal = Proposal {
        id: ProposalId::default(),
        request: None,
        idempotency: None,
        guards: Vec::new(),
        caller: Caller::Server,
        command,
    };
    let limit = TimeLimit { deadline_us: 1_000, timeout_ms: 1 };
    PendingWrite::new(origin, proposal, None, limit, 1)
}

fn named(sequence: u64) -> PendingWrite {
    let mut write = write(ORIGIN);
    write.proposal.request = Some(RequestId { session: SessionId(1), sequence, acked_up_to: 0 });
    write
}

fn none() -> PendingWrites {
    PendingWrites::new(&CoreOptions {
        pending_requests_max: 100,
        pending_bytes_max: 100,
        writes_each_ms: 2,
        ..CoreOptions::new(MemberId(1), 1, 0)
    })
}

/// Applies these writes, which the log has in an entry of `term`. Returns how many replies were due.
fn apply(
    writes: &mut PendingWrites,
    term: u64,
    counts: impl IntoIterator<Item = u64>,
) -> (usize, RefusedWrites) {
    let ids = counts.into_iter().map(|count| ProposalId { node: MemberId(1), boot: 1, count });
    let answered = ids.filter(|id| writes.answer(*id, Err(Rejection::KeyEmpty), 0).is_some()).count();
    let (_, refused) = writes.applied(term, 0);
    writes.give_turns(0, |_| WriteCheckStep::Worked(0));
    (answered, refused)
}

fn counts(batch: &[Proposal]) -> Vec<u64> {
    batch.iter().map(|proposal| proposal.id.count).collect()
}

#[test]
fn an_entry_without_local_writes_does_not_adopt_those_of_an_earlier_term() {
    let mut writes = none();
    writes.add(write(ORIGIN), 0).expect("there is room");
    writes.mark_handed_out(2, 1);
    writes.add(write(ORIGIN), 0).expect("there is room");
    // The new leader proposes forwarded writes before it has applied an entry of its term.
    assert!(writes.next_batch(3, 100).is_empty(), "the first is undecided");
    writes.mark_handed_out(3, 0);
    assert!(writes.next_batch(3, 100).is_empty(), "it is still undecided");
    assert_eq!(apply(&mut writes, 3, []), (0, Vec::new()));
    assert_eq!(counts(&writes.next_batch(3, 100)), [1, 2], "the first was lost, and goes before the second");
}

#[test]
fn a_write_that_a_snapshot_holds_is_not_waited_for_when_a_later_one_is_applied() {
    let mut writes = none();
    for sequence in 1..=3 {
        writes.add(named(sequence), 0).expect("there is room");
    }
    writes.mark_handed_out(2, 2);
    assert!(writes.snapshot_installed(0).is_empty(), "both have names");
    assert_eq!(writes.next_batch(2, 100).len(), 3, "they are repeated");
    writes.mark_handed_out(2, 3);
    let (answered, refused) = apply(&mut writes, 2, [2]);
    assert_eq!(answered, 1);
    assert!(matches!(refused[..], [(ORIGIN, Refusal::Unknown { .. })]), "the first: {refused:?}");
    assert_eq!(apply(&mut writes, 2, [3]), (1, Vec::new()), "the third was handed out once");
    assert!(writes.is_empty() && writes.ordinary() == QueueLoad::default());
}

#[test]
fn a_write_is_answered_while_it_waits_to_be_repeated() {
    let mut writes = none();
    writes.add(named(1), 0).expect("there is room");
    writes.mark_handed_out(2, 1);
    writes.snapshot_installed(0);
    assert_eq!(apply(&mut writes, 2, [1]), (1, Vec::new()), "by the first proposal");
    writes.mark_handed_out(2, 1);
    assert_eq!(apply(&mut writes, 2, [1]), (0, Vec::new()), "and once only");
    assert!(writes.is_empty());
}

#[test]
fn a_write_that_a_snapshot_may_hold_is_unknown_when_it_expires() {
    let mut writes = none();
    writes.add(named(1), 0).expect("there is room");
    writes.mark_handed_out(2, 1);
    assert!(writes.snapshot_installed(0).is_empty(), "it is repeated");
    let refused = writes.expire(u64::MAX, MemberId(0));
    assert!(matches!(refused[..], [(ORIGIN, Refusal::Unknown { .. })]), "{refused:?}");
}

#[test]
fn proposals_of_another_process_answer_no_request() {
    let mut writes = none();
    writes.add(write(ORIGIN), 0).expect("there is room");
    writes.mark_handed_out(2, 1);
    for (node, boot) in [(MemberId(1), 2), (MemberId(2), 1)] {
        assert_eq!(writes.answer(ProposalId { node, boot, count: 1 }, Err(Rejection::KeyEmpty), 0), None);
    }
    assert_eq!(writes.applied(2, 0), (None, Vec::new()));
    assert!(!writes.is_empty());
}

/// Adds a write of a user. Returns how many writes are queued.
fn put(writes: &mut PendingWrites, user: &str, conn: u64) -> usize {
    let mut write = write(Origin { conn, tag: 1 });
    write.proposal.caller = Caller::user(user, 1);
    writes.add(write, 0).expect("there is room");
    writes.next_batch(2, 100).len()
}

#[test]
fn a_tenant_with_neighbours_has_a_part_under_way_and_the_rest_follows() {
    let mut writes = none();
    let alone: Vec<_> = (0..4).map(|_| put(&mut writes, "flood", 1)).collect();
    assert_eq!(alone, [1, 2, 3, 4], "no other tenant waits");
    assert_eq!(put(&mut writes, "app", 2), 5);
    assert_eq!([put(&mut writes, "flood", 1), put(&mut writes, "flood", 3)], [5, 5], "they wait");
    assert_eq!(put(&mut writes, "app", 2), 6, "it has one of two");
    writes.mark_handed_out(2, 6);
    apply(&mut writes, 2, 1..=2);
    assert!(!writes.has_queued(), "it has two still");
    apply(&mut writes, 2, 3..=4);
    assert_eq!(counts(&writes.next_batch(2, 100)), [7, 8]);
    writes.mark_handed_out(2, 2);
    apply(&mut writes, 2, 5..=8);
    assert!(writes.is_empty() && writes.ordinary() == QueueLoad::default());
}

#[test]
fn a_write_overtakes_those_of_its_own_user_over_http1() {
    let mut writes = none();
    put(&mut writes, "neighbour", 1);
    for socket in 1..50 {
        let mut write = write(Origin { conn: SINGLE_CALLS, tag: HTTP1_TAG | socket << SOCKET_SHIFT });
        write.proposal.caller = Caller::user("app", 1);
        writes.add(write, 0).expect("there is room");
    }
    let in_progress = put(&mut writes, "app", ORIGIN.conn);
    assert!(in_progress < 10 && writes.queued.iter().all(|write| write.origin != Some(ORIGIN)), "it waits");

    writes.mark_handed_out(2, in_progress);
    apply(&mut writes, 2, 2..=in_progress as u64);
    assert!(writes.queued.iter().take(2).any(|write| write.origin == Some(ORIGIN)));
}

#[test]
fn heavy_writes_go_one_by_one_and_another_connection_overtakes_them() {
    let mut writes = none();
    let weight = WriteWeight { cost: 100_000, memory_bytes: 1 << 20, reply_bytes: 0 };
    for _ in 0..3 {
        writes.add(PendingWrite { weight, ..write(ORIGIN) }, 0).expect("there is room");
    }
    writes.add(write(ORIGIN), 0).expect("there is room");
    writes.add(write(Origin { conn: 8, tag: 1 }), 0).expect("there is room");
    assert_eq!(Vec::from_iter(writes.queued.iter().map(|write| write.client)), [7, 8]);
    assert_eq!(counts(&writes.next_batch(2, 100)), [1], "its weight ends the entry");

    writes.mark_handed_out(2, 2);
    apply(&mut writes, 2, 1..=2);
    assert_eq!((writes.queued.len(), writes.waiting.len()), (1, 2));
}

#[test]
fn the_end_of_a_session_does_not_wait_for_the_limits_of_other_writes() {
    let mut writes = none();
    for _ in 0..4 {
        let mut costly = write(ORIGIN);
        costly.weight.cost = 4_000;
        writes.add(costly, 0).expect("there is room");
    }
    let PendingWrite { mut proposal, limit, .. } = write(ORIGIN);
    proposal.command = Command::CloseSession { session: SessionId(1) };
    let close = PendingWrite::new(Origin { conn: 8, tag: 1 }, proposal, None, limit, 1);
    writes.add(close, 0).expect("there is room");

    writes.give_turns(0, |write| {
        write.check = None;
        WriteCheckStep::Worked(0)
    });
    assert_eq!((writes.queued.len(), writes.waiting.len()), (4, 1));
}

#[test]
fn ends_of_sessions_that_hold_much_take_turns_and_other_writes_overtake_them() {
    let mut writes = none();
    let close = |conn, cost| {
        let mut close = write(Origin { conn, tag: 1 });
        close.proposal.command = Command::CloseSession { session: SessionId(1) };
        close.weight.cost = cost;
        close
    };
    for conn in 11..=15 {
        writes.add(close(conn, 500), 0).expect("there is room");
    }
    writes.add(write(Origin { conn: 6, tag: 1 }), 0).expect("there is room");
    writes.add(close(7, 0), 0).expect("there is room");
    let queued = |writes: &PendingWrites| Vec::from_iter(writes.queued.iter().map(|write| write.client));
    assert_eq!(queued(&writes), [11, 12, 6, 7]);

    writes.mark_handed_out(2, 4);
    apply(&mut writes, 2, 1..=4);
    assert_eq!(queued(&writes), [13, 14]);
}

#[test]
fn only_small_writes_begin_while_a_flush_is_late() {
    let mut writes = none();
    writes.is_flush_late = true;
    let mut large = write(ORIGIN);
    large.weight.cost = 100;
    let put = KvOp::Put(KvPut::default());
    large.proposal.command = Command::Txn(KvTxn { then: vec![put], ..KvTxn::default() });
    writes.add(large, 0).expect("there is room");
    writes.add(write(Origin { conn: 8, tag: 1 }), 0).expect("there is room");
    writes.give_turns(0, |_| WriteCheckStep::Worked(0));
    assert_eq!(Vec::from_iter(writes.queued.iter().map(|write| write.client)), [8]);

    writes.is_flush_late = false;
    writes.give_turns(0, |_| WriteCheckStep::Worked(0));
    assert!(!writes.has_waiting());
}

#[test]
fn only_a_check_that_is_unfinished_at_a_tick_extends_deadlines() {
    for (is_finished, expired) in [(false, 0), (true, 1)] {
        let mut writes = none();
        let PendingWrite { mut proposal, limit, .. } = write(ORIGIN);
        proposal.command = Command::CloseSession { session: SessionId(1) };
        writes.add(PendingWrite::new(ORIGIN, proposal, None, limit, 1), 0).expect("there is room");
        writes.postpone_for_checks(0);

        writes.give_turns(0, |_| WriteCheckStep::Worked(100_000));
        writes.give_turns(0, |write| {
            write.check.take_if(|_| is_finished);
            WriteCheckStep::Waits
        });
        writes.postpone_for_checks(limit.deadline_us);
        assert_eq!(writes.expire(limit.deadline_us, MemberId(1)).len(), expired);
    }
}

#[test]
fn a_check_that_the_limits_hold_up_extends_no_deadline() {
    let mut writes = none();
    for _ in 0..4 {
        let mut costly = write(ORIGIN);
        costly.weight.cost = 4_000;
        writes.add(costly, 0).expect("there is room");
    }
    let mut weighed = write(Origin { conn: 8, tag: 1 });
    weighed.check = Some(Box::new(WriteCheck::Scanning(oarlock_types::command::KeyRange::Key("/".into()))));
    let deadline_us = weighed.limit.deadline_us;
    writes.add(weighed, 0).expect("there is room");
    writes.add(write(Origin { conn: 9, tag: 1 }), 0).expect("there is room");
    writes.postpone_for_checks(0);

    let (has_more, _) =
        writes.give_turns(0, |write| WriteCheckStep::Worked(usize::from(write.check.is_some())));
    assert!(!has_more, "the check goes on only at the next input");
    writes.postpone_for_checks(deadline_us);
    assert_eq!(writes.expire(deadline_us, MemberId(1)).len(), 6);
}

#[test]
fn time_before_a_write_arrived_does_not_extend_its_deadline() {
    let mut writes = none();
    let mut late = write(ORIGIN);
    late.limit.deadline_us = 9_000;
    writes.add(late, 8_000).expect("there is room");
    writes.postpone(8_500, 8_500);
    assert_eq!([9_499, 9_500].map(|now_us| writes.expire(now_us, MemberId(1)).len()), [0, 1]);
}

#[test]
fn where_members_are_far_more_is_under_way() {
    let mut writes = none();
    writes.set_latency(1_500);
    assert_eq!(put(&mut writes, "app", 2), 1);
    let queued = (0..6).map(|_| put(&mut writes, "flood", 1)).last();
    assert_eq!(queued, Some(1 + 4), "two for each of two milliseconds");
    assert_eq!(writes.expire(1_000, MemberId(1)).len(), 7);
    assert!(writes.is_empty() && writes.ordinary() == QueueLoad::default());
}

#[test]
fn a_write_is_not_sent_again_after_its_client_was_answered() {
    let mut writes = none();
    writes.add(named(1), 0).expect("there is room");
    writes.mark_handed_out(2, 1);
    let first = writes.handed_out_between(1, 1).remove(0);
    assert_eq!(first.request, named(1).proposal.request);
    assert_eq!(writes.expire(u64::MAX, MemberId(2)).len(), 1);
    let again = writes.handed_out_between(1, 1).remove(0);
    assert_eq!((again.id, again.request, again.command), (first.id, None, Command::Txn(KvTxn::default())));
}

#[test]
fn a_rejection_that_may_hide_the_outcome_in_a_snapshot_is_unknown() {
    let answer = |rejection: Rejection| {
        let mut writes = none();
        writes.add(named(1), 0).expect("there is room");
        writes.mark_handed_out(2, 1);
        writes.snapshot_installed(0);
        writes.answer(ProposalId { node: MemberId(1), boot: 1, count: 1 }, Err(rejection), 0)
    };
    assert!(matches!(answer(Rejection::Paused), Some((ORIGIN, Err(Refusal::Unknown { .. })))));
    assert!(matches!(answer(Rejection::KeyEmpty), Some((ORIGIN, Err(Refusal::Rejected(_))))));
}

#[test]
#[should_panic(expected = "snapshot of its memory")]
fn a_process_that_finds_its_own_future_stops() {
    none().answer(ProposalId { node: MemberId(1), boot: 1, count: 1 }, Err(Rejection::KeyEmpty), 0);
}
