//! Tests of the checks and conversions of requests, without a member.

use super::exactly_once::WriteName;
use super::gather::GatherShare;
use super::plan::{ReadPlan, ReadRemainder};
use super::{check, txn};
use crate::etcd::errors::{self, EtcdError};
use bytes::Bytes;
use oarlock_base::ledger::{Ledger, MemoryUse};
use oarlock_base::net::remote::Remote;
use oarlock_node::core::request::WriteRequest;
use oarlock_proto::etcd::etcdserverpb::{
    self as pb, compare, compare::CompareResult, compare::CompareTarget as Left, compare::TargetUnion as To,
    range_request::SortOrder, range_request::SortTarget, request_op,
};
use oarlock_types::command::{CompareOp, CompareTarget, KeyValue, KvOp, KvTxn};
use oarlock_types::{Command, Revision, SessionId};
use tonic::Code;
use tonic::metadata::MetadataMap;

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "a".into(), range_end: "b".into(), ..Default::default() }
}

fn ordered(target: SortTarget, order: SortOrder, limit: i64) -> pb::RangeRequest {
    pb::RangeRequest { sort_target: target.into(), sort_order: order.into(), limit, ..all() }
}

#[test]
fn the_state_sorts_and_cuts_what_it_can() {
    use SortOrder::{Ascend, Descend, None};
    use SortTarget::{Key, Mod};
    let filtered = pb::RangeRequest { min_mod_revision: 5, ..ordered(Mod, None, 3) };
    for (request, limit, reverse, keep, sorts) in [
        (ordered(Key, None, 3), 3, false, 0, false),
        (ordered(Key, Ascend, 3), 3, false, 0, false),
        (ordered(Key, Descend, 3), 3, true, 0, false),
        (ordered(Mod, Descend, 3), 0, false, 3, true),
        (ordered(Mod, Ascend, 0), 0, false, 0, true),
        (ordered(Mod, None, 3), 4, false, 3, true),
        (ordered(Mod, None, i64::MAX), 1 << 63, false, usize::try_from(i64::MAX).expect("64 bits"), true),
        (filtered, 0, false, 3, true),
        (ordered(Key, None, -3), 0, false, 0, false),
    ] {
        let plan = ReadPlan::of(request.clone());
        let found = (plan.query.limit, plan.query.reverse, plan.rest.keep, plan.rest.sort.is_some());
        assert_eq!(found, (limit, reverse, keep, sorts), "{request:?}");
    }
}

#[test]
fn filters_and_values_reach_the_state() {
    let none = ReadPlan::of(pb::RangeRequest { max_create_revision: -1, ..all() }).query;
    assert_eq!(none.min_mod_revision, Revision(u64::MAX), "no record is below a negative revision");
    let some = ReadPlan::of(pb::RangeRequest { min_mod_revision: -1, max_mod_revision: 9, ..all() }).query;
    assert_eq!((some.min_mod_revision, some.max_mod_revision), (Revision(0), Revision(9)));
    assert!(some.want_count, "a filter hides what must be counted");
    assert!(!ReadPlan::of(all()).query.want_count, "reading all of it counts it");
    let keys = pb::RangeRequest { keys_only: true, ..all() };
    assert!(ReadPlan::of(keys.clone()).query.keys_only);
    let by_value = ReadPlan::of(pb::RangeRequest { sort_target: SortTarget::Value.into(), ..keys });
    assert!(!by_value.query.keys_only && by_value.rest.strip_values, "the values sort first");
}

fn record(key: &'static str, version: u64) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Bytes::new(),
        create_revision: Revision(1),
        mod_revision: Revision(1),
        version,
        owner: SessionId(0),
    }
}

#[test]
fn equals_keep_the_order_of_their_keys_however_often_it_is_sorted() {
    let rest = ReadPlan::of(ordered(SortTarget::Version, SortOrder::Descend, 3)).rest;
    let mut records = vec![record("a", 1), record("b", 2), record("c", 1), record("d", 2), record("e", 2)];
    let mut at_once = records.clone();
    assert!(rest.apply(&mut at_once));
    let later = records.split_off(4);
    assert!(rest.apply(&mut records));
    records.extend(later);
    assert!(rest.apply(&mut records));
    assert_eq!(records, at_once);
    assert_eq!(records, [record("b", 2), record("d", 2), record("e", 2)]);
    assert!(!ReadRemainder::default().apply(&mut records), "nothing is cut without a limit");
}

#[tokio::test]
async fn only_one_large_response_grows_and_the_others_wait_without_their_pages() {
    let ledger = Ledger::new(96 << 20);
    let turns = tokio::sync::Mutex::new(());
    let address = [127, 0, 0, 1].into();
    let remote =
        Remote { address, is_secure: false, certificate: None, account: ledger.open_account(address) };
    let [mut one, mut other] =
        remote.serve(async { [(); 2].map(|()| GatherShare::new(&ledger, &turns)) }).await;
    let page = vec![KeyValue { value: vec![0; 8 << 20].into(), ..record("k", 1) }];

    other.take(&page).expect("memory is plenty");
    (0..4).for_each(|_| one.take(&page).expect("it gets the turn"));
    assert_eq!(other.take(&page).expect_err("it must yield").code(), Code::ResourceExhausted);
    let mut waiting = std::pin::pin!(other.wait_for_turn());
    assert_eq!(futures::FutureExt::now_or_never(&mut waiting), None);
    assert_eq!(ledger.used(MemoryUse::Responses) >> 20, 32);

    let refusal = one.take(&page).expect_err("it cannot fit alone");
    assert!(refusal.message().contains("35 MiB, which --memory-limit-bytes"), "{refusal:?}");
    assert!(!one.wait_for_turn().await);
    drop(one);
    assert!(waiting.await);
    assert_eq!(ledger.used(MemoryUse::Responses), 0);
}

fn compared(target: i32, right: Option<To>, result: i32) -> (CompareTarget, CompareOp) {
    let compare = pb::Compare { key: "k".into(), target, result, target_union: right, ..Default::default() };
    let (txn, _) = txn::txn(pb::TxnRequest { compare: vec![compare], ..Default::default() }, true);
    let [compare] = txn.compare.try_into().expect("one comparison");
    (compare.target, compare.op)
}

#[test]
fn comparisons_the_state_cannot_express_hold_always_or_never() {
    let always = (CompareTarget::Version(u64::MAX), CompareOp::Less);
    let never = (CompareTarget::Version(u64::MAX), CompareOp::Greater);
    let (equal, greater) = (CompareResult::Equal as i32, CompareResult::Greater as i32);
    let (less, not_equal) = (CompareResult::Less as i32, CompareResult::NotEqual as i32);
    let owner = |id| CompareTarget::Owner(SessionId(id));
    for (target, right, result, expected) in [
        (Left::Version as i32, Some(To::Version(3)), equal, (CompareTarget::Version(3), CompareOp::Equal)),
        (Left::Version as i32, Some(To::Version(-1)), greater, always.clone()),
        (Left::Mod as i32, Some(To::ModRevision(-1)), not_equal, always.clone()),
        (Left::Create as i32, Some(To::CreateRevision(-1)), less, never.clone()),
        (Left::Mod as i32, Some(To::ModRevision(-1)), equal, never.clone()),
        (Left::Mod as i32, None, less, (CompareTarget::ModRevision(Revision(0)), CompareOp::Less)),
        (
            Left::Value as i32,
            Some(To::Lease(4)),
            equal,
            (CompareTarget::Value(Bytes::new()), CompareOp::Equal),
        ),
        (Left::Lease as i32, Some(To::Lease(-1)), equal, (owner(u64::MAX), CompareOp::Equal)),
        (Left::Lease as i32, Some(To::Lease(-1)), greater, always.clone()),
        (Left::Lease as i32, Some(To::Lease(4)), greater, (owner(4), CompareOp::Greater)),
        (99, Some(To::Lease(4)), equal, always.clone()),
        (99, Some(To::Lease(4)), less, never),
        (Left::Version as i32, Some(To::Version(3)), 99, always),
        (Left::Value as i32, None, 99, (CompareTarget::Count(0), CompareOp::Greater)),
    ] {
        assert_eq!(compared(target, right.clone(), result), expected, "{target} {right:?} {result}");
    }
    assert_eq!(compare::CompareTarget::try_from(99).ok(), None);
}

fn range_op(request: pb::RangeRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(request_op::Request::RequestRange(request)) }
}

fn nest(depth: usize) -> pb::TxnRequest {
    (1..depth).fold(pb::TxnRequest::default(), |inner, _| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request_op::Request::RequestTxn(inner)) }],
        ..Default::default()
    })
}

#[test]
fn transactions_are_bounded_in_every_direction() {
    let ops = |count| vec![range_op(all()); count];
    let compare = |count| vec![pb::Compare { key: "k".into(), ..Default::default() }; count];
    let wide = pb::TxnRequest { success: ops(4), ..Default::default() };
    let many_inside = pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request_op::Request::RequestTxn(wide.clone())) }; 250],
        ..Default::default()
    };
    for (request, ops_max, expected) in [
        (pb::TxnRequest::default(), 1, Ok(())),
        (wide.clone(), 4, Ok(())),
        (wide.clone(), 3, Err(errors::TOO_MANY_OPS)),
        (pb::TxnRequest { failure: ops(4), ..Default::default() }, 3, Err(errors::TOO_MANY_OPS)),
        (pb::TxnRequest { compare: compare(4), ..Default::default() }, 3, Err(errors::TOO_MANY_OPS)),
        (pb::TxnRequest { compare: compare(3), failure: ops(3), success: ops(3) }, 3, Ok(())),
        (nest(3), 2, Ok(())),
        (nest(4), 2, Err(errors::TOO_MANY_OPS)),
        (nest(8), 128, Ok(())),
        (nest(9), 128, Err(errors::TOO_MANY_OPS)),
        (many_inside, 1024, Err(errors::TOO_MANY_OPS)),
    ] {
        let checked: Result<(), EtcdError> = check::txn(&request, ops_max);
        assert_eq!(checked, expected, "{ops_max} of {}", request.success.len());
    }
}

#[test]
fn a_transaction_reads_only_if_all_of_it_does() {
    let stale = pb::RangeRequest { serializable: true, ..all() };
    let put = pb::RequestOp { request: Some(request_op::Request::RequestPut(pb::PutRequest::default())) };
    let of = |success, failure| txn::kind(&pb::TxnRequest { success, failure, ..Default::default() });
    let kind = of(vec![range_op(stale.clone())], vec![range_op(stale.clone())]);
    assert!(kind.reads_only && kind.serializable);
    let kind = of(vec![range_op(stale.clone())], vec![range_op(all())]);
    assert!(kind.reads_only && !kind.serializable, "one of them must be linearizable");
    let kind = of(vec![], vec![]);
    assert!(kind.reads_only && !kind.serializable, "comparisons alone are linearizable");
    assert!(!of(vec![range_op(stale)], vec![put]).reads_only);
}

#[test]
fn reads_beside_writes_must_be_whole() {
    let request = pb::TxnRequest { success: vec![range_op(all())], ..Default::default() };
    for whole in [true, false] {
        let (KvTxn { then, .. }, _) = txn::txn(request.clone(), whole);
        let [KvOp::Range(query)] = then.as_slice() else { panic!("{then:?}") };
        assert_eq!(query.whole, whole);
    }
}

#[test]
fn a_session_is_named_as_a_lease_is_shown() {
    let named = |session: &str| {
        let mut metadata = MetadataMap::new();
        metadata.insert("oarlock-session", session.parse().expect("printable"));
        metadata.insert("oarlock-sequence", "7".parse().expect("printable"));
        let name = WriteName::of(&metadata).ok()?;
        let write = name.on(WriteRequest::of(Command::Txn(KvTxn::default())));
        write.request.map(|request| (request.session.get(), request.sequence, request.acked_up_to))
    };
    assert_eq!(named("12"), Some((12, 7, 0)));
    assert_eq!(named("0x694d77aa9e38260f"), Some((0x694d_77aa_9e38_260f, 7, 0)));
    assert_eq!(named("-1"), Some((u64::MAX, 7, 0)));
    for wrong in ["0", "0x", "0x0", "694d77aa9e38260f", "", "1.5"] {
        assert_eq!(named(wrong), None, "{wrong:?}");
    }
    let none = WriteName::of(&MetadataMap::new()).expect("most writes have no name");
    assert!(none.is_none());
}
