//! Memory and weights of all kinds of small writes that touch many stored bytes.

use crate::filled::{FilledState, LEASE, ZNODE_OWNER, delete, multi, names, proposal, txn};
use crate::meter::peak;
use bytes::Bytes;
use oarlock_state::machine::write_weight::{WriteWeighing, WriteWeight};
use oarlock_types::command::{
    Compare, CompareOp, CompareTarget, IdempotencyKey, KeyRange, KvOp, KvPut, KvTxn, RangeQuery, Update,
};
use oarlock_types::quota::{QuotaLimits, QuotaOp, QuotaScope};
use oarlock_types::tree::TreeOp;
use oarlock_types::{Command, Index, Proposal, ReleaseLevel, RequestId};

const LARGE_COUNT: usize = 64;
const LARGE_BYTES: usize = 16 << 10;
/// Memory that the weights leave out: the records that are being read.
const SLACK_BYTES: usize = 6 * LARGE_BYTES;

fn with_quotas(count: usize, value_bytes: usize) -> FilledState {
    let mut state = FilledState::new(ReleaseLevel::KNOWN, count, value_bytes);
    for of in [QuotaScope::Prefix("/quota".into()), QuotaScope::Znodes("/".into())] {
        state.run(Command::Quota(QuotaOp::Set { of, limits: QuotaLimits::default() }));
    }
    state.run(Command::Quota(QuotaOp::Count));
    state
}

fn set_acl(path: Bytes) -> TreeOp {
    TreeOp::SetAcl { path, acl: "acl".into(), version: -1 }
}

/// Lists the writes that remove or replace values.
fn removals(count: usize) -> Vec<(&'static str, Command)> {
    let keys = || names("/plain", count);
    let paths = || names("/znode", count);
    let compare = vec![Compare {
        range: KeyRange::Key("x".into()),
        target: CompareTarget::Version(1),
        op: CompareOp::Equal,
    }];
    let branches = KvTxn { compare, then: vec![delete("/quota", 0)], otherwise: vec![delete("/leased", 0)] };
    let delete_key = |key| KvOp::Delete { range: KeyRange::Key(key), want_previous: false, limit: 0 };
    let set_data = |path| TreeOp::SetData { path, data: Bytes::new(), is_null: false, version: -1 };
    vec![
        ("delete", txn([delete("/plain", 0)])),
        ("delete of leased keys", txn([delete("/leased", 0)])),
        ("delete with a limit", txn([delete("/plain", 10_000)])),
        ("delete under a quota", txn([delete("/quota", 0)])),
        ("two deletes", txn([delete("/plain", 0), delete("/quota", 0)])),
        ("delete in a branch", Command::Txn(branches)),
        ("single deletes", txn(keys().map(delete_key))),
        ("overwrites", txn(keys().map(|key| KvOp::Put(KvPut { key, ..KvPut::default() })))),
        ("close", Command::CloseSession { session: LEASE }),
        ("expiry", Command::ExpireSessions { sessions: vec![(LEASE, Index(2))] }),
        ("close with znodes", Command::CloseSession { session: ZNODE_OWNER }),
        ("multi of deletes", multi(paths().map(|path| TreeOp::Delete { path, version: -1 }))),
        ("multi of new data", multi(paths().map(set_data))),
    ]
}

/// Lists the writes that copy or return values.
fn copies(count: usize) -> Vec<(&'static str, Command)> {
    let keys = || names("/plain", count);
    let range = || KeyRange::prefix(b"/plain");
    let puts = |put: KvPut| txn(keys().map(|key| KvOp::Put(KvPut { key, ..put.clone() })));
    vec![
        ("delete with previous", txn([KvOp::Delete { range: range(), want_previous: true, limit: 0 }])),
        ("puts with previous", puts(KvPut { want_previous: true, ..KvPut::default() })),
        ("puts that keep values", puts(KvPut { keep_value: true, ..KvPut::default() })),
        ("appends", txn(keys().map(|key| KvOp::Update { key, update: Update::Append("x".into()) }))),
        ("range", txn([KvOp::Range(RangeQuery::of(range()))])),
        ("gets", txn(keys().map(|key| KvOp::Range(RangeQuery::of(KeyRange::Key(key)))))),
        ("multi of access lists", multi(names("/znode", count).map(set_acl))),
    ]
}

/// Applies a command to a copy of the machine. Returns its peak of memory, and the size of its reply.
pub fn measure(state: &FilledState, command: &Command) -> (usize, usize) {
    let entry = state.entry(vec![proposal(command.clone())]);
    let mut machine = state.machine.clone();
    let ((applied, _), bytes) = peak(|| machine.apply_large(state, &entry, None));
    (bytes, applied.outcomes[0].1.as_ref().expect("it is accepted").body.content_bytes())
}

#[test]
fn removing_large_values_takes_no_more_memory_than_small_ones() {
    #[cfg(feature = "plant")]
    oarlock_state::planted_bugs::plant(std::env::var("PLANTED_BUG").unwrap_or_default().leak());
    let small = with_quotas(LARGE_COUNT, 1);
    let large = with_quotas(LARGE_COUNT, LARGE_BYTES);
    for (kind, command) in removals(LARGE_COUNT) {
        let [few, many] = [&small, &large].map(|state| measure(state, &command).0);
        assert!(many < few + SLACK_BYTES, "{kind}: {many} bytes instead of {few}");

        let entry = large.entry(vec![proposal(command)]);
        let is_heavy =
            [&small, &large].map(|state| state.machine.weigh(state, &entry, 1_000).walked >= 1_000);
        assert_eq!(is_heavy, [false, true], "{kind}");
    }
}

#[test]
fn weights_are_close_to_the_measured_memory() {
    let mut wrong = Vec::new();
    for (count, value_bytes) in [(500, 10), (LARGE_COUNT, LARGE_BYTES)] {
        let state = with_quotas(count, value_bytes);
        for (kind, command) in [removals(count), copies(count)].concat() {
            assert!(WriteWeighing::is_needed(&command), "{kind}");
            let (memory, reply) = measure(&state, &command);
            let weight = state.weigh(&proposal(command));

            let is_close =
                memory <= weight.memory_bytes * 5 / 4 + SLACK_BYTES && weight.memory_bytes <= memory * 3 / 2;
            println!("{kind}, {value_bytes}: {memory} and {reply} bytes, {weight:?}");
            if !is_close
                || reply > weight.reply_bytes + 64
                || weight.cost < count * (value_bytes >> 10).max(1)
            {
                wrong.push((kind, value_bytes));
            }
        }
    }
    assert_eq!(wrong, []);
}

#[test]
fn later_proposals_of_an_entry_find_what_a_rejected_one_has_removed() {
    let mut together = with_quotas(4, LARGE_BYTES);
    let mut apart = together.clone();
    let missing = KvOp::Put(KvPut { key: "x".into(), keep_value: true, ..KvPut::default() });
    let rejected = txn([delete("/", 0), missing]);
    let twice = names("/znode", 4).chain(names("/znode", 1)).map(|path| TreeOp::Delete { path, version: -1 });
    let rejected_multi = multi(twice);
    let mut proposals = Vec::new();
    for command in [
        txn([delete("/quota", 2)]),
        Command::CloseSession { session: LEASE },
        multi(names("/znode", 2).map(set_acl)),
    ] {
        proposals.extend([rejected.clone(), rejected_multi.clone(), command].map(proposal));
    }

    let entry = together.entry(proposals.clone());
    let applied = together.machine.apply(&together.records, &entry);
    together.records.take(&applied);
    for (proposal, (_, outcome)) in proposals.into_iter().zip(applied.outcomes) {
        assert_eq!(apart.propose(proposal).map(|reply| reply.body), outcome.map(|reply| reply.body));
    }
    assert_eq!(together.machine.check(&together), Ok(()));
    assert_eq!(together.records.records.len(), apart.records.records.len());
}

#[test]
fn repeated_changes_of_one_record_keep_one_earlier_value() {
    let state = with_quotas(1, LARGE_BYTES);
    let again = proposal(multi((0..100).flat_map(|_| names("/znode", 1)).map(set_acl)));
    let entry = state.entry(vec![again.clone(), again]);
    let (_, bytes) = peak(|| state.machine.clone().apply(&state, &entry));
    assert!(bytes < 2 * SLACK_BYTES, "{bytes} bytes");
}

#[test]
fn reclaiming_reads_few_values_at_once() {
    let mut state = with_quotas(LARGE_COUNT, LARGE_BYTES);
    state.run(txn([delete("/", 0)]));
    state.run(Command::Compact { revision: state.machine.revision() });
    let mut machine = state.machine.clone();
    while !machine.is_reclaimed() {
        let (mutations, bytes) = peak(|| machine.reclaim(&state, 4_096));
        assert!(bytes < 512 << 10, "{bytes} bytes");
        state.records.write(&mutations);
    }
}

#[test]
fn a_repetition_weighs_nothing() {
    let mut state = with_quotas(4, 1);
    let write = proposal(txn([delete("/plain", 1)]));
    let request = Some(RequestId { session: LEASE, sequence: 1, acked_up_to: 0 });
    let idempotency =
        Some(IdempotencyKey { key: "once".into(), retain_ms: 1_000, not_after_ms: 0, checksum: 0 });
    for named in [Proposal { request, ..write.clone() }, Proposal { idempotency, ..write }] {
        assert_ne!(state.weigh(&named), WriteWeight::default());
        state.propose(named.clone()).expect("it is new");
        assert_eq!(state.weigh(&named), WriteWeight::default());
    }
}

#[test]
fn the_rejection_names_the_limit_and_the_remedies() {
    let text = WriteWeight { memory_bytes: 900, ..WriteWeight::default() }.rejection(800).to_string();
    assert!(
        ["900", "800", "in steps", "--memory-limit-bytes"].iter().all(|part| text.contains(part)),
        "{text}"
    );
}
