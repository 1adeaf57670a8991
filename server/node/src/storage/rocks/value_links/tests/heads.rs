//! Tests that nobody reads a value without need, and that the scrub still reads all of them.

use super::*;
use oarlock_state::RemovalScan;
use oarlock_state::digest::SumCheck;
use oarlock_state::tree::ClientTree;
use oarlock_types::command::{Guard, OpenSession, Query, ReplyBody, TokenScope};
use oarlock_types::tree::acl::Identities;
use oarlock_types::tree::{TreeQuery, ZooKeeperOp};
use std::panic::{AssertUnwindSafe, catch_unwind};

const LEASE: SessionId = SessionId(1);

/// Creates large keys and znodes, and removes their values from RocksDB. So each read of a value fails.
fn without_values(level: ReleaseLevel) -> TwinStores {
    let mut twins = TwinStores::at(level);
    let large = || Bytes::from(vec![1; LINKED_BYTES_MIN]);
    let lease = OpenSession {
        id: LEASE,
        secret: [0; 16],
        timeout_ms: 9_000,
        principal: String::new(),
        is_lease: false,
    };
    let commands = [
        Command::OpenSession(lease),
        put("a", 1),
        put("b", 1),
        txn(vec![KvOp::Put(KvPut { owner: LEASE, ..put_op("c", large()) })]),
        Command::Tree(create("/z".into(), large())),
        Command::Tree(create("/z/child".into(), large())),
    ];
    commands.into_iter().for_each(|command| assert!(twins.apply(command)));
    // A change of a znode from before the compacted revision looks for its event.
    assert!(twins.apply(Command::Compact { revision: twins.machine.revision() }));
    twins.flush();

    let records = collect(|visit| twins.memory.scan(b"h", b"i", false, visit));
    let events = records.into_iter().filter(|(_, event)| event.len() > LINKED_BYTES_MIN);
    twins.rocks.write(&mut events.map(|(key, _)| (key, None))).expect("written");
    twins
}

/// Checks that `work` reads a value behind a link without a hash, and none behind a link with one.
fn assert_only_old_links_are_followed<T: std::fmt::Debug>(cases: &[T], work: impl Fn(&mut TwinStores, &T)) {
    for case in cases {
        for level in [UNHASHED, ReleaseLevel::KNOWN] {
            let mut twins = without_values(level);
            let panic = catch_unwind(AssertUnwindSafe(|| work(&mut twins, case))).err();
            let message =
                panic.map(|panic| panic.downcast::<String>().map_or_else(|_| String::new(), |text| *text));
            let expected = (level == UNHASHED).then_some(true);
            let has_read =
                message.as_ref().map(|message| message.contains("is missing; the store is damaged"));
            assert_eq!(has_read, expected, "level {level}, {case:?}: {message:?}");
        }
    }
}

fn all_keys() -> RangeQuery {
    RangeQuery::of(KeyRange::prefix(b""))
}

fn if_version_is_one(range: KeyRange) -> KvTxn {
    let compare = vec![Compare { range, target: CompareTarget::Version(1), op: CompareOp::Equal }];
    KvTxn { compare, ..KvTxn::default() }
}

#[test]
fn writes_do_not_read_the_values_that_they_replace() {
    let commands = [
        txn(vec![KvOp::Put(put_op("a", "small".into()))]),
        txn(vec![delete("a")]),
        txn(vec![KvOp::Delete { range: KeyRange::prefix(b""), want_previous: false, limit: 0 }]),
        Command::Txn(KvTxn { then: vec![delete("other")], ..if_version_is_one(single("a")) }),
        Command::Txn(KvTxn { then: vec![delete("other")], ..if_version_is_one(KeyRange::prefix(b"")) }),
        Command::CloseSession { session: LEASE },
    ];
    assert_only_old_links_are_followed(&commands, |twins, command| assert!(twins.apply(command.clone())));
}

#[test]
fn writes_of_znodes_read_neither_their_data_nor_that_of_the_parent() {
    let ops = [
        TreeOp::Delete { path: "/z/child".into(), version: 0 },
        TreeOp::SetData { path: "/z".into(), data: "small".into(), is_null: false, version: 0 },
        TreeOp::Check { path: "/z".into(), version: 0 },
        create("/z/other".into(), Bytes::new()),
    ];
    assert_only_old_links_are_followed(&ops, |twins, op| assert!(twins.apply(Command::Tree(op.clone()))));

    // ZooKeeper's clients have their own checks.
    assert_only_old_links_are_followed(&ops, |twins, op| {
        let connect =
            ZooKeeperOp::Connect { session: SessionId(0), secret: [0; 16], timeout_ms: 9_000, origin: None };
        let reply = twins.execute(Command::ZooKeeper(connect), None).expect("a new session");
        let ReplyBody::SessionConnected { session, .. } = reply.body else { panic!("{reply:?}") };

        let write = ZooKeeperOp::Write { identities: Identities::default(), op: op.clone() };
        let request = RequestId { session, sequence: 1, acked_up_to: 0 };
        twins.execute(Command::ZooKeeper(write), Some(request)).expect("the access list is open");
    });
}

#[test]
fn a_removal_scan_reads_no_value() {
    assert_only_old_links_are_followed(&[KeyRange::prefix(b"")], |twins, range| {
        assert_eq!(RemovalScan::new(range.clone()).step(&twins.stores[0], 10), Ok(Some(3)));
    });
}

#[test]
fn queries_do_not_read_the_values_that_they_leave_out() {
    // A long list goes on at an earlier revision after each write.
    let before = without_values(ReleaseLevel::KNOWN).machine.revision();
    let queries = [
        Query::Range(RangeQuery { keys_only: true, ..all_keys() }),
        Query::Range(RangeQuery { keys_only: true, reverse: true, revision: before, ..all_keys() }),
        Query::Range(RangeQuery { keys_only: true, ..RangeQuery::of(single("a")) }),
        Query::Range(RangeQuery { count_only: true, ..all_keys() }),
        Query::ReadTxn(if_version_is_one(single("a"))),
        Query::CheckToken(Guard { scope: TokenScope::Key("a".into()), token: Revision(2) }),
        Query::CheckToken(Guard { scope: TokenScope::Node("/z".into()), token: Revision(5) }),
        Query::Tree(TreeQuery::Exists { path: "/z".into() }),
        Query::Tree(TreeQuery::GetAcl { path: "/z".into() }),
        Query::Tree(TreeQuery::GetAllChildrenNumber { path: "/".into() }),
    ];
    assert_only_old_links_are_followed(&queries, |twins, query| {
        twins.apply(txn(vec![KvOp::Put(put_op("new", "small".into()))]));
        let reply = twins.machine.read(&twins.stores[0], query);
        assert!(reply.is_ok());
        assert_eq!(reply, twins.in_memory.read(&twins.stores[1], query));
    });
}

#[test]
fn exists_has_the_length_of_data_that_it_does_not_read() {
    assert_only_old_links_are_followed(&[Bytes::from("/z")], |twins, path| {
        let identities = Identities::default();
        let stat = ClientTree::new(&twins.stores[0], twins.machine.level(), &identities).exists(path);
        assert_eq!(stat.expect("it exists").data_length as usize, LINKED_BYTES_MIN);
    });
}

#[test]
fn a_list_does_not_read_the_values_that_were_replaced_since_the_last_flush() {
    let mut twins = without_values(ReleaseLevel::KNOWN);
    twins.apply(txn(vec![delete("a"), KvOp::Put(put_op("b", "small".into())), delete("c")]));
    let query = Query::Range(all_keys());
    assert_eq!(twins.machine.read(&twins.stores[0], &query), twins.in_memory.read(&twins.stores[1], &query));
}

#[test]
fn no_cache_gives_a_head_to_a_reader_of_values() {
    let mut twins = TwinStores::at(ReleaseLevel::KNOWN);
    twins.apply(put("a", 1));
    twins.flush();
    let whole = twins.stores[1].get(b"ka").expect("present");

    let store = StateStore::open(twins.rocks.clone(), StateOptions::default()).expect("opened");
    assert_eq!(store.head(b"ka").expect("present").omitted_bytes(), LINKED_BYTES_MIN);
    store.scan_heads(b"k", b"l", false, &mut |_, _| ControlFlow::Continue(()));

    let mut found = Vec::from_iter(store.get(b"ka"));
    store.scan(b"k", b"l", false, &mut |_, record| {
        found.push(record.clone());
        ControlFlow::Continue(())
    });
    assert!(found == [whole.clone(), whole]);
}

#[test]
fn the_scrub_notices_a_damaged_value_and_a_damaged_hash() {
    let sum_error = |rocks: &RocksBase| {
        let mut check = SumCheck::default();
        let records = collect(|visit| rocks.scan_without_history(visit));
        records.iter().for_each(|(key, record)| check.take(key, record));
        check.error()
    };

    let event_key = keys::history(Revision(2), 0);
    let in_value = LINKED_BYTES_MIN / 2;
    let in_hash = 1 + EVENT_KEY_BYTES + 4;
    let known = ReleaseLevel::KNOWN;
    for (level, key, offset) in
        [(UNHASHED, &event_key, in_value), (known, &event_key, in_value), (known, &"ka".into(), in_hash)]
    {
        let mut twins = TwinStores::at(level);
        twins.apply(put("a", 1));
        twins.flush();
        assert_eq!(sum_error(&twins.rocks), 0);

        let mut stored = twins.rocks.stored_record(key).expect("readable").expect("present").to_vec();
        stored[offset] ^= 1;
        twins.rocks.write(&mut std::iter::once((key.clone(), Some(stored.into())))).expect("written");
        assert_ne!(sum_error(&twins.rocks), 0, "level {level}, byte {offset} of {key:?}");
    }
}
