//! Tests of heavy entries, which take longer than one round.

use super::cluster::{SimulatedCluster, put, put_all, range, value_in, watch_all};
use crate::core::request::{
    Consistency, MemberReply, MemberRequest, Origin, SINGLE_CALLS, WatchFrame, WriteRequest,
};
use crate::storage::BaseStore;
use oarlock_state::keys;
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, Guard, IdempotencyKey, KeyRange, KvOp, KvOpReply, KvPut, KvTxn,
    ReplyBody, TokenScope, TxnReply,
};
use oarlock_types::{Command, EventKind};

const KEYS: u64 = 300;
/// Connection of a client that makes one request after another.
const CLIENT: u64 = SINGLE_CALLS + 1;

/// Creates a cluster for which these keys are too many for one round.
fn cluster() -> SimulatedCluster {
    let mut cluster = SimulatedCluster::with(3, |options| options.round_records = 100);
    cluster.write(1, put_all((0..KEYS).map(|key| format!("k{key:03}"))));
    cluster
}

/// Returns the write that deletes all keys if the comparisons hold.
fn deletion(compare: Vec<Compare>) -> WriteRequest {
    let delete = KvOp::Delete { range: KeyRange::prefix(b"k"), want_previous: false, limit: 0 };
    WriteRequest::of(Command::Txn(KvTxn { compare, then: vec![delete], ..KvTxn::default() }))
}

fn delete_all(cluster: &mut SimulatedCluster, id: u64) -> Origin {
    cluster.ask(id, CLIENT, MemberRequest::Write(deletion(Vec::new())))
}

fn deleted(cluster: &SimulatedCluster, id: u64, origin: Origin) -> Option<u64> {
    let Ok(MemberReply::Written(reply)) = cluster.reply(id, origin)? else { panic!("it was refused") };
    match reply.body {
        ReplyBody::Txn(TxnReply { results, .. }) => match &results[..] {
            [KvOpReply::Delete { deleted, .. }] => Some(*deleted),
            other => panic!("unexpected {other:?}"),
        },
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn a_leader_whose_disk_hangs_waits_for_a_successor_that_has_applied_the_entry() {
    let mut cluster = cluster();
    cluster.nodes.values_mut().for_each(|node| node.applies_slowly = true);
    cluster.nodes.get_mut(&1).expect("it runs").syncs_slowly = true;
    delete_all(&mut cluster, 1);
    cluster.run_ms(4_000);
    assert_eq!(cluster.leader(), Some(1));

    assert!(cluster.apply(3));
    cluster.run_ms(2_500);
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn a_large_delete_costs_no_lead_and_shows_at_once() {
    let mut cluster = cluster();
    let watch = cluster.ask(2, 7, MemberRequest::Watch(watch_all(0)));
    cluster.settle();
    cluster.nodes.values_mut().for_each(|node| node.applies_slowly = true);
    let delete = delete_all(&mut cluster, 1);
    cluster.settle();
    let next = cluster.ask(2, 1, MemberRequest::Write(WriteRequest::of(put("k000", "again"))));
    let linearizable =
        MemberRequest::Read { query: range("k299"), consistency: Consistency::Linearizable, timeout_ms: 0 };
    let later = cluster.ask(3, CLIENT, linearizable);
    // Wait longer than the timeout of a request that waits for anything else.
    cluster.run_ms(8_000);
    assert_eq!(
        (cluster.leader(), deleted(&cluster, 1, delete), cluster.reply(2, next), cluster.reply(3, later)),
        (Some(1), None, None, None)
    );
    let read = || MemberRequest::Read {
        query: range("k299"),
        consistency: Consistency::Serializable,
        timeout_ms: 0,
    };
    for id in 1..=3 {
        let before = cluster.call(id, read()).expect("the state before can be read");
        assert_eq!(value_in(before).as_deref(), Some(""), "at {id}");
        assert!(cluster.apply(id), "member {id} has work beside its turns");
        let after = cluster.call(id, read()).expect("the state after can be read");
        assert_eq!(value_in(after), None, "at {id}");
    }
    assert_eq!(deleted(&cluster, 1, delete), Some(KEYS));
    assert!(matches!(cluster.reply(2, next), Some(Ok(MemberReply::Written(_)))));
    assert_eq!(value_in(cluster.reply(3, later).expect("it was answered")), None);
    assert_eq!(cluster.get(3, "k000").as_deref(), Some("again"));
    let frames = cluster.frames(2, watch);
    let removed = frames.iter().filter_map(|frame| match frame {
        WatchFrame::Events { events, .. } => {
            Some(events.iter().filter(|event| event.kind == EventKind::Delete).count())
        }
        _ => None,
    });
    assert_eq!(removed.collect::<Vec<_>>(), [KEYS as usize, 0], "all of a revision are in one frame");
}

#[test]
fn a_member_that_ends_meanwhile_begins_anew() {
    let mut cluster = cluster();
    cluster.nodes.get_mut(&3).expect("it runs").applies_slowly = true;
    let delete = delete_all(&mut cluster, 3);
    cluster.settle();
    assert_eq!(deleted(&cluster, 3, delete), None);
    cluster.restart(3);
    cluster.run_ms(2_000);
    cluster.write(1, put("k000", "again"));
    assert_eq!((cluster.get(3, "k000").as_deref(), cluster.get(3, "k001")), (Some("again"), None));
    assert_eq!(cluster.revision(3), cluster.revision(1));
}

/// Counting the keys of a range takes several rounds, which must not change the order of writes.
#[test]
fn what_is_counted_before_it_is_proposed_keeps_its_place() {
    const MANY: u64 = 40_000;
    let mut cluster = SimulatedCluster::new(1);
    for first in (0..MANY).step_by(1_000) {
        cluster.write(1, put_all((first..first + 1_000).map(|key| format!("k{key:06}"))));
    }
    let delete = delete_all(&mut cluster, 1);
    let next = cluster.ask(1, CLIENT, MemberRequest::Write(WriteRequest::of(put("k0", "later"))));
    let other = cluster.ask(1, CLIENT + 1, MemberRequest::Write(WriteRequest::of(put("other", "now"))));
    cluster.round(1);
    cluster.round(1);
    let is_answered = [delete, next, other].map(|origin| cluster.reply(1, origin).is_some());
    assert_eq!(is_answered, [false, false, true], "another connection does not wait");
    cluster.settle();
    assert_eq!(deleted(&cluster, 1, delete), Some(MANY));
    assert_eq!(cluster.get(1, "k0").as_deref(), Some("later"));
}

/// Asks member 2 to delete all keys, and lets all members scan them for some rounds.
fn begin_scans_ahead(cluster: &mut SimulatedCluster, write: WriteRequest) -> Origin {
    for first in (KEYS..10 * KEYS).step_by(100) {
        cluster.write(1, put_all((first..first + 100).map(|key| format!("k{key}"))));
    }
    let delete = cluster.ask(2, CLIENT, MemberRequest::Write(write));
    while members_that_scan(cluster) == 0 {
        assert!(cluster.step(), "the write is weighed first");
    }
    for _ in 0..4 {
        cluster.step();
    }
    assert_eq!(members_that_scan(cluster), 3);
    delete
}

fn members_that_scan(cluster: &SimulatedCluster) -> usize {
    cluster.nodes.values().filter(|node| node.core.is_scanning_ahead()).count()
}

#[test]
fn all_members_scan_a_large_range_while_other_writes_go_on() {
    let mut cluster = cluster();
    let delete = begin_scans_ahead(&mut cluster, deletion(Vec::new()));
    let other = cluster.ask(1, CLIENT, MemberRequest::Write(WriteRequest::of(put("other", "now"))));
    while cluster.reply(1, other).is_none() {
        cluster.step();
    }
    assert_eq!((deleted(&cluster, 2, delete), members_that_scan(&cluster)), (None, 3));
    cluster.settle();
    assert_eq!((deleted(&cluster, 2, delete), members_that_scan(&cluster)), (Some(10 * KEYS), 0));
}

#[test]
fn a_key_that_is_written_behind_the_scan_is_deleted_too() {
    let mut cluster = cluster();
    let delete = begin_scans_ahead(&mut cluster, deletion(Vec::new()));
    let write =
        cluster.ask(1, CLIENT, MemberRequest::Write(WriteRequest::of(put("k", "first of the range"))));
    while cluster.reply(1, write).is_none() {
        cluster.step();
    }
    assert_eq!(members_that_scan(&cluster), 3, "the write corrects the scans");
    cluster.settle();
    assert_eq!(deleted(&cluster, 2, delete), Some(10 * KEYS + 1));
    assert_eq!([1, 2, 3].map(|id| cluster.get(id, "k")), [None, None, None]);
}

#[test]
fn a_delete_with_a_condition_a_guard_and_an_idempotency_key_is_scanned_too() {
    let mut cluster = cluster();
    cluster.write(1, put("owner", "me"));
    let guard = Guard { scope: TokenScope::Key("owner".into()), token: cluster.revision(1) };
    let compare = Compare {
        range: KeyRange::Key("owner".into()),
        target: CompareTarget::Version(1),
        op: CompareOp::Equal,
    };
    let once = IdempotencyKey { key: "once".into(), retain_ms: 60_000, not_after_ms: 0, checksum: 0 };
    let write = WriteRequest { guards: vec![guard], idempotency: Some(once), ..deletion(vec![compare]) };
    let delete = begin_scans_ahead(&mut cluster, write.clone());
    cluster.settle();
    assert_eq!((deleted(&cluster, 2, delete), members_that_scan(&cluster)), (Some(10 * KEYS), 0));

    cluster.write(1, put_all((0..KEYS).map(|key| format!("k{key:03}"))));
    let repeated = cluster.ask(3, CLIENT, MemberRequest::Write(write));
    cluster.settle();
    assert_eq!((deleted(&cluster, 3, repeated), members_that_scan(&cluster)), (Some(10 * KEYS), 0));
    assert_eq!(cluster.get(1, "k000").as_deref(), Some(""));
}

#[test]
fn a_repetition_of_a_delete_waits_for_the_running_scan() {
    let steps_until_applied = |is_repeated: bool| {
        let mut cluster = cluster();
        let once = IdempotencyKey { key: "once".into(), retain_ms: 60_000, not_after_ms: 0, checksum: 0 };
        let write = WriteRequest { idempotency: Some(once), ..deletion(Vec::new()) };
        begin_scans_ahead(&mut cluster, write.clone());
        if is_repeated {
            cluster.ask(2, CLIENT + 1, MemberRequest::Write(write));
        }

        let mut steps = 0;
        while members_that_scan(&cluster) == 3 {
            cluster.step();
            steps += 1;
        }
        steps
    };
    assert!(steps_until_applied(true) >= steps_until_applied(false), "the repetition has cut the scan short");
}

#[test]
fn a_scan_whose_write_never_comes_is_dropped() {
    let mut cluster = cluster();
    begin_scans_ahead(&mut cluster, deletion(Vec::new()));
    cluster.kill(2);
    cluster.run_ms(1_000);
    assert_eq!(members_that_scan(&cluster), 2);
    cluster.run_ms(20_000);
    assert_eq!(members_that_scan(&cluster), 0);
}

#[test]
fn sessions_that_expire_together_end_in_entries_that_fit_a_round() {
    let mut cluster = SimulatedCluster::with(3, |options| options.round_records = 100);
    let sessions: Vec<_> = (0..20).map(|_| cluster.open_session(1, 1_000)).collect();
    for owner in sessions.iter().copied() {
        let put = |key| KvOp::Put(KvPut { key: format!("{owner}/{key}").into(), owner, ..KvPut::default() });
        let txn = KvTxn { then: (0..10).map(put).collect(), ..KvTxn::default() };
        assert!(matches!(cluster.write(1, Command::Txn(txn)), Some(Ok(_))));
    }

    // A heavy entry would never end.
    cluster.nodes.values_mut().for_each(|node| node.applies_slowly = true);
    cluster.run_ms(2_000);
    assert!(matches!(cluster.write(2, put("k", "v")), Some(Ok(_))));
    assert!(sessions.iter().all(|session| !cluster.has_session(3, *session)));
}

#[test]
fn small_writes_over_large_values_hold_up_no_keep_alive() {
    let mut cluster = SimulatedCluster::with(3, |options| options.round_records = 100);
    let session = cluster.open_session(1, 3_000);
    let keys: Vec<String> = (0..20).map(|key| format!("k{key}")).collect();
    for key in &keys {
        cluster.write(1, put(key, &"x".repeat(50_000)));
    }

    cluster.nodes.values_mut().for_each(|node| node.applies_slowly = true);
    for key in &keys {
        cluster.ask(1, CLIENT, MemberRequest::Write(WriteRequest::of(put(key, "small"))));
    }
    cluster.run_ms(1_000);
    let alive = cluster.call(2, MemberRequest::KeepAlive { session });
    assert_eq!(alive, Some(Ok(MemberReply::Alive { valid_for_ms: 3_000 })));
    assert!((1..=3).all(|id| cluster.apply(id)), "the entry has left its round");
    assert_eq!(cluster.get(3, "k19").as_deref(), Some("small"));
}

#[test]
fn no_later_write_is_added_to_the_changes_of_a_large_entry() {
    let mut cluster = SimulatedCluster::with(1, |options| {
        options.round_records = 100;
        options.state.freeze_records = KEYS as usize;
    });
    cluster.write(1, put_all((0..KEYS).map(|key| format!("k{key:03}"))));
    let is_on_disk = |cluster: &SimulatedCluster, key: &[u8]| {
        cluster.nodes[&1].base.get(&keys::kv(key)).expect("in memory").is_some()
    };
    assert!(is_on_disk(&cluster, b"k000"));

    cluster.nodes.get_mut(&1).expect("it runs").applies_slowly = true;
    delete_all(&mut cluster, 1);
    cluster.settle();
    assert!(cluster.write(1, put("later", "1")).is_none());
    assert!(cluster.apply(1));

    assert_eq!(cluster.get(1, "later").as_deref(), Some("1"));
    assert!(!is_on_disk(&cluster, b"k000") && !is_on_disk(&cluster, b"later"));
}
