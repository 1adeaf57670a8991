//! Steps of reads over large values, and sorted reads in transactions.

use crate::filled::{FilledState, names, proposal, txn};
use crate::meter::peak;
use oarlock_state::machine::stepped_read::{RangeCounts, SteppedRead};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvOpReply, KvPut, KvTxn, OrderField, RangeQuery,
    RecordOrder, ReplyBody, TopRecords,
};
use oarlock_types::{Caller, Query, Rejection, ReleaseLevel, Revision};

#[test]
fn a_step_of_a_read_ends_after_its_bytes() {
    let state = FilledState::new(ReleaseLevel::KNOWN, 16, 128 << 10);
    let all = || RangeQuery::of(KeyRange::prefix(b"/"));
    let revision = Revision(state.machine.revision().get() - 1);
    let keys = || (0..3).flat_map(|_| names("/plain", 16)).map(KeyRange::Key);
    let exists = |range| Compare { range, target: CompareTarget::Version(1), op: CompareOp::Equal };
    let gets = keys().map(|key| KvOp::Range(RangeQuery::of(key))).collect();
    for query in [
        Query::Range(all()),
        Query::Range(RangeQuery { count_only: true, ..all() }),
        Query::Range(RangeQuery { keys_only: true, ..all() }),
        Query::Range(RangeQuery { count_only: true, revision, ..all() }),
        Query::Range(RangeQuery { keys_only: true, revision, ..all() }),
        Query::ReadTxn(KvTxn { then: gets, ..KvTxn::default() }),
        Query::ReadTxn(KvTxn { compare: keys().map(exists).collect(), ..KvTxn::default() }),
        Query::ReadTxn(KvTxn { compare: vec![exists(all().range)], ..KvTxn::default() }),
    ] {
        let mut read = SteppedRead::new(Caller::Server, query.clone());
        for steps in 1.. {
            let held = read.held_bytes();
            let (result, bytes) = peak(|| {
                state.machine.continue_read(&state, &mut read, &mut RangeCounts::default(), &mut 512)
            });
            assert!(bytes < 2 << 20, "{bytes} bytes in a step of {query:?}");
            if let Some(result) = result.expect("it may") {
                assert!(steps >= 5, "{steps} steps for {query:?}");
                assert!(
                    result.reply.content_bytes().abs_diff(held) < 1 << 20,
                    "{held} bytes held of {query:?}"
                );
                assert!(state.machine.read(&state, &query) == Ok(result.reply), "{query:?}");
                break;
            }
        }
    }
}

#[test]
fn from_level_5_only_the_returned_records_of_a_sorted_read_count() {
    let mut state = FilledState::new(ReleaseLevel(4), 0, 0);
    for (key, bytes) in [("a", 1 << 20), ("b", 3 << 19), ("c", 3 << 19), ("e", 1), ("f", 1), ("d", 1)] {
        state.run(txn([KvOp::Put(KvPut {
            key: key.into(),
            value: vec![0; bytes].into(),
            ..KvPut::default()
        })]));
    }
    let read = |state: &mut FilledState, field, descending, count| {
        let top = Some(TopRecords { order: RecordOrder { field, descending }, count });
        let query = RangeQuery { top, whole: true, ..RangeQuery::of(KeyRange::prefix(b"")) };
        let body = match state.propose(proposal(txn([KvOp::Range(query)]))) {
            Err(Rejection::TooLarge { size, .. }) => return format!("{size} bytes"),
            other => other.expect("no other rejection").body,
        };
        let ReplyBody::Txn(reply) = body else { panic!("not a transaction") };
        let KvOpReply::Range(range) = &reply.results[0] else { panic!("not a range") };
        assert_eq!((range.more, range.count), (true, 6));
        range.records.iter().map(|record| char::from(record.key[0])).collect()
    };

    assert_eq!(read(&mut state, OrderField::CreateRevision, false, 1), "4194305 bytes");
    state.run(oarlock_types::Command::RaiseReleaseLevel { level: ReleaseLevel(5) });
    assert_eq!(read(&mut state, OrderField::CreateRevision, false, 1), "a");
    assert_eq!(read(&mut state, OrderField::ModRevision, true, 4), "dfec");
    assert_eq!(read(&mut state, OrderField::Value, false, 4), "defa");
    assert_eq!(read(&mut state, OrderField::Version, true, 2), "ab");
    assert_eq!(read(&mut state, OrderField::CreateRevision, false, 4), "4194307 bytes");
}
