//! Tests of reads: linearizable by default on every member, never stale from a deposed leader, and with a timeout.

use super::cluster::{SimulatedCluster, TICK_MS, put, put_all, range, refusal, value_in};
use crate::core::request::{Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_types::command::{KeyRange, KvOp, KvTxn, QueryReply, RangeQuery};
use oarlock_types::{Command, Query, Revision};

fn read(consistency: Consistency) -> MemberRequest {
    MemberRequest::Read { query: range("a"), consistency, timeout_ms: 0 }
}

#[test]
fn a_deposed_leader_answers_nothing_stale() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.write(1, put("a", "old"));
    for other in [2, 3] {
        cluster.cut.insert((1, other));
        cluster.cut.insert((other, 1));
    }
    // The others elect a new leader; the first one still believes that it leads.
    cluster.nodes.get_mut(&1).expect("there").paused = true;
    cluster.run_ms(3_000);
    let leader = cluster.leader().expect("a majority is there");
    cluster.write(leader, put("a", "new"));
    cluster.nodes.get_mut(&1).expect("there").paused = false;
    let origin = cluster.ask(1, 1, read(Consistency::Linearizable));
    cluster.settle();
    assert_eq!(cluster.reply(1, origin), None, "no quorum confirms it");
    let local = cluster.call(1, read(Consistency::Serializable)).expect("at once");
    assert_eq!(value_in(local).as_deref(), Some("old"), "as asked for");
    cluster.cut.clear();
    cluster.run_ms(1_500);
    let reply = cluster.reply(1, origin).expect("answered by the new leader's confirmation");
    assert_eq!(value_in(reply).as_deref(), Some("new"));
}

#[test]
fn a_read_times_out_without_a_quorum() {
    let mut cluster = SimulatedCluster::new(3);
    for other in [2, 3] {
        cluster.nodes.get_mut(&other).expect("there").paused = true;
    }
    let origin = cluster.ask(1, 1, read(Consistency::Linearizable));
    cluster.run_ms(5_100);
    let refused = refusal(cluster.reply(1, origin));
    assert!(matches!(refused, Refusal::NoLeader | Refusal::TimedOut { after_ms: 5_000 }), "{refused:?}");
}

#[test]
fn a_bounded_read_is_served_from_a_recent_confirmation() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.write(1, put("a", "1"));
    cluster.get(2, "a");
    cluster.cut.insert((2, 1));
    let bounded = read(Consistency::Bounded { max_ms: 500 });
    let reply = cluster.call(2, bounded.clone()).expect("served locally");
    assert_eq!(value_in(reply).as_deref(), Some("1"));
    cluster.sleep_us(600_000);
    assert_eq!(cluster.call(2, bounded), None, "too old, and the leader cannot be asked");
}

#[test]
fn a_follower_that_lost_its_question_asks_again() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.write(1, put("a", "1"));
    cluster.cut.insert((2, 1));
    let origin = cluster.ask(2, 1, read(Consistency::Linearizable));
    cluster.settle();
    cluster.cut.clear();
    cluster.run_ms(1_300);
    assert_eq!(value_in(cluster.reply(2, origin).expect("answered")).as_deref(), Some("1"));
}

/// Checks that other requests are served during a long count, and that their changes do not affect the count.
#[test]
fn a_count_takes_turns_with_everybody_else() {
    const KEYS: u64 = 80_000;
    // All keys are in one interval, so the count index does not help.
    let mut cluster = SimulatedCluster::with(1, |options| options.count_index.interval_keys = KEYS);
    for first in (0..KEYS).step_by(1_000) {
        let written = cluster.write(1, put_all((first..first + 1_000).map(|key| format!("k{key:06}"))));
        assert!(matches!(written, Some(Ok(_))), "{written:?}");
    }
    let query = RangeQuery { limit: 10, want_count: true, ..RangeQuery::of(KeyRange::prefix(b"k")) };
    let request = MemberRequest::Read {
        query: Query::Range(query),
        consistency: Consistency::Serializable,
        timeout_ms: 0,
    };
    let counted = cluster.ask(1, 1, request);
    let mut puts = Vec::new();
    while cluster.reply(1, counted).is_none() {
        let put = put(&format!("k{:06}", 2 * KEYS - 1 - puts.len() as u64), "new");
        puts.push(cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put))));
        assert!(puts.len() < 1_000, "it has no end");
        cluster.round(1);
    }
    let written = puts.iter().filter(|put| cluster.reply(1, **put).is_some()).count();
    assert!(written >= 1, "{written} of {} puts came in between", puts.len());
    let Some(Ok(MemberReply::Answer { answer: QueryReply::Range(reply), .. })) = cluster.reply(1, counted)
    else {
        panic!("{:?}", cluster.reply(1, counted));
    };
    assert_eq!((reply.records.len(), reply.more, reply.count), (10, true, KEYS));
}

/// Returns the number of keys that a member reports within one round, which is too short to visit them.
fn count_in_one_round(cluster: &mut SimulatedCluster, id: u64, revision: Revision) -> u64 {
    let query = RangeQuery { count_only: true, revision, ..RangeQuery::of(KeyRange::prefix(b"k")) };
    let (query, consistency) = (Query::Range(query), Consistency::Serializable);
    let origin = cluster.ask(id, 1, MemberRequest::Read { query, consistency, timeout_ms: 0 });
    cluster.round(id);
    match cluster.reply(id, origin) {
        Some(Ok(MemberReply::Answer { answer: QueryReply::Range(reply), .. })) => reply.count,
        other => panic!("member {id} at revision {revision}: {other:?}"),
    }
}

#[test]
fn every_member_counts_with_its_index_after_a_heavy_entry_and_a_restart() {
    let mut cluster = SimulatedCluster::with(3, |options| {
        (options.round_records, options.count_index.interval_keys) = (200, 8);
    });
    for first in (0..900).step_by(100) {
        cluster.write(1, put_all((first..first + 100).map(|key| format!("k{key:03}"))));
    }
    cluster.run_ms(3_000);
    let before = cluster.revision(1);
    let range = KeyRange::Span { start: "k2".into(), end: Some("k5".into()) };
    let then = vec![KvOp::Delete { range, want_previous: false, limit: 0 }];
    cluster.write(1, Command::Txn(KvTxn { then, ..KvTxn::default() }));
    for id in 1..=3 {
        assert_eq!(count_in_one_round(&mut cluster, id, Revision(0)), 600);
        assert_eq!(count_in_one_round(&mut cluster, id, before), 900);
    }
    cluster.flush(3);
    cluster.restart(3);
    cluster.run_ms(3_000);
    assert_eq!(count_in_one_round(&mut cluster, 3, Revision(0)), 600);
}

#[test]
fn after_a_restart_many_keys_are_counted_without_visiting_them() {
    let mut cluster = SimulatedCluster::with(1, |options| {
        options.round_records = 100;
        options.count_index.interval_keys = 8;
        options.state.freeze_records = 500;
    });
    for first in (0..5_000).step_by(50) {
        cluster.write(1, put_all((first..first + 50).map(|key| format!("k{key:04}"))));
        cluster.run_ms(TICK_MS);
    }
    cluster.restart(1);
    cluster.run_ms(3 * TICK_MS);
    let query =
        Query::Range(RangeQuery { limit: 10, want_count: true, ..RangeQuery::of(KeyRange::prefix(b"k")) });
    let read = cluster.ask(
        1,
        1,
        MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 },
    );
    for _ in 0..20 {
        cluster.step();
    }
    let Some(Ok(MemberReply::Answer { answer: QueryReply::Range(page), .. })) = cluster.reply(1, read) else {
        panic!("no page within 20 rounds: {:?}", cluster.reply(1, read));
    };
    assert_eq!((page.records.len(), page.count), (10, 5_000));
}
