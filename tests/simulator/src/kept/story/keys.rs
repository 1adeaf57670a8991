//! Random reads and writes of keys.

use super::state_view::StateView;
use bytes::Bytes;
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvPut, KvTxn, OrderField, RangeQuery, RecordOrder,
    TopRecords, Update,
};
use oarlock_types::limits::KEY_BYTES_MAX;
use oarlock_types::{Revision, SessionId};

/// Keys of the story. There are few, so that operations affect each other.
pub(super) const KEYS: [&str; 8] = ["a/1", "a/2", "a/3", "b", "c\0d", "n/1", "n/2", "ключ"];

fn key(state_view: &mut StateView<'_>) -> Bytes {
    match state_view.chance.below(400) {
        0 => Bytes::new(),
        1 => vec![b'k'; KEY_BYTES_MAX + 1].into(),
        _ => state_view.name(&KEYS),
    }
}

fn value(state_view: &mut StateView<'_>) -> Bytes {
    let number = state_view.chance.below(1000);
    match state_view.chance.below(100) {
        0 => vec![b'v'; 2000].into(), // larger than results that the state remembers
        1..50 => number.to_string().into(),
        _ => format!("value {number}").into(),
    }
}

fn range(state_view: &mut StateView<'_>) -> KeyRange {
    match state_view.chance.below(8) {
        0 => KeyRange::prefix(b"a/"),
        1 => KeyRange::Span { start: key(state_view), end: None },
        2 => KeyRange::Span { start: key(state_view), end: Some(key(state_view)) },
        _ => KeyRange::Key(key(state_view)),
    }
}

fn owner(state_view: &mut StateView<'_>) -> SessionId {
    if state_view.chance.one_in(4) { state_view.session() } else { SessionId(0) }
}

fn query(state_view: &mut StateView<'_>) -> RangeQuery {
    let mut query = RangeQuery::of(range(state_view));
    if state_view.chance.one_in(3) {
        query.revision = state_view.revision();
    }
    if state_view.chance.one_in(4) {
        (query.min_mod_revision, query.max_create_revision) = (state_view.revision(), state_view.revision());
    }
    if state_view.chance.one_in(4) {
        query.max_mod_revision = state_view.revision();
        query.min_create_revision = state_view.revision();
    }

    (query.limit, query.byte_budget) = (state_view.chance.below(3), state_view.chance.below(2) * 50);
    if query.limit == 0 && state_view.chance.one_in(2) {
        query.top = Some(top_records(state_view));
    }

    let mut flag = || state_view.chance.one_in(5);
    (query.whole, query.reverse, query.keys_only) = (flag(), flag(), flag());
    (query.count_only, query.want_count) = (flag(), flag());
    query
}

fn top_records(state_view: &mut StateView<'_>) -> TopRecords {
    let fields =
        [OrderField::Version, OrderField::CreateRevision, OrderField::ModRevision, OrderField::Value];
    let order =
        RecordOrder { field: *state_view.chance.pick(&fields), descending: state_view.chance.one_in(2) };
    TopRecords { order, count: state_view.chance.between(1, 3) as u32 }
}

fn put(state_view: &mut StateView<'_>) -> KvPut {
    let (key, value, owner) = (key(state_view), value(state_view), owner(state_view));
    let mut flag = |times| state_view.chance.one_in(times);
    let (want_previous, keep_owner, if_absent) = (flag(3), flag(12), flag(8));
    let keep_value = flag(12);
    let value = if keep_value { Bytes::new() } else { value };
    KvPut { key, value, owner, want_previous, keep_value, keep_owner, if_absent }
}

fn update(state_view: &mut StateView<'_>) -> Update {
    let number = state_view.chance.below(200) as i64 - 100;
    match state_view.chance.below(9) {
        0..3 => Update::Add(number),
        3 => Update::Add(i64::MAX),
        4 | 5 => Update::Max(number),
        6 => Update::Min(number),
        _ => Update::Append(state_view.name(&["x", "yz", "0"])),
    }
}

fn op(state_view: &mut StateView<'_>, depth: u32) -> KvOp {
    match state_view.chance.below(14) {
        0..6 => KvOp::Put(put(state_view)),
        6 | 7 => KvOp::Range(query(state_view)),
        8 => KvOp::Delete {
            range: range(state_view),
            want_previous: state_view.chance.one_in(2),
            limit: state_view.chance.below(3),
        },
        9 if depth < 2 => KvOp::Txn(txn(state_view, depth + 1)),
        9..13 => KvOp::Update { key: state_view.name(&["n/1", "n/2", "b"]), update: update(state_view) },
        _ => KvOp::PutSequential {
            prefix: Bytes::from_static(b"q/"),
            value: value(state_view),
            owner: owner(state_view),
        },
    }
}

fn compare(state_view: &mut StateView<'_>) -> Compare {
    let target = match state_view.chance.below(6) {
        0 => CompareTarget::Version(state_view.chance.below(3)),
        1 => CompareTarget::CreateRevision(state_view.revision()),
        2 => CompareTarget::ModRevision(Revision(state_view.chance.below(2) * state_view.revision().get())),
        3 => CompareTarget::Value(value(state_view)),
        4 => CompareTarget::Owner(owner(state_view)),
        _ => CompareTarget::Count(state_view.chance.below(3)),
    };
    let ops = [CompareOp::Equal, CompareOp::NotEqual, CompareOp::Greater, CompareOp::Less];
    Compare { range: range(state_view), target, op: *state_view.chance.pick(&ops) }
}

/// Returns a random transaction. Most have a single operation.
pub(super) fn txn(state_view: &mut StateView<'_>, depth: u32) -> KvTxn {
    if state_view.chance.one_in(2) {
        return KvTxn { then: vec![op(state_view, depth)], ..KvTxn::default() };
    }
    let compare = (0..state_view.chance.below(3)).map(|_| compare(state_view)).collect();
    let then = (0..state_view.chance.between(1, 3)).map(|_| op(state_view, depth)).collect();
    let otherwise = (0..state_view.chance.below(3)).map(|_| op(state_view, depth)).collect();
    KvTxn { compare, then, otherwise }
}
