//! Checks that a member whose state differs from the leader's notices it, and gets a new state.

use oarlock_node::storage::BaseStore;
use oarlock_node::storage::rocks::{RocksBase, RocksOptions};
use oarlock_state::{Machine, MemoryView, Mutation, keys};
use oarlock_test_cluster::Cluster;
use oarlock_tests::{put, read};
use oarlock_types::command::{KvOp, KvPut, KvTxn};
use oarlock_types::limits::DIGEST_EVERY;
use oarlock_types::{Caller, Command, EntryBody, EntryStamp, Index, LogEntry, Proposal, ProposalId, Term};
use std::path::Path;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);
const KEY: &str = "/k";

/// Returns the record of a put that only one member has executed.
fn stray_record() -> Mutation {
    let view = MemoryView::default();
    let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
    let stray = KvPut { key: KEY.into(), value: "stray".into(), ..KvPut::default() };
    let proposal = Proposal {
        id: ProposalId::default(),
        request: None,
        idempotency: None,
        guards: Vec::new(),
        caller: Caller::default(),
        command: Command::Txn(KvTxn { then: vec![KvOp::Put(stray)], ..KvTxn::default() }),
    };
    let body = EntryBody::Proposals { stamp: EntryStamp::single(0), proposals: vec![proposal] };
    let applied = machine.apply(&view, &LogEntry { index: Index(1), term: Term(1), body });
    let is_record = |mutation: &Mutation| mutation.key == keys::kv(KEY.as_bytes());
    applied.mutations.into_iter().find(is_record).expect("a put writes the key's record")
}

/// Writes a wrong record with a correct checksum, as a memory error or a bug may do.
fn damage(data_dir: &Path) {
    let state = data_dir.join("member").join("state");
    let base = RocksBase::open(&state, &RocksOptions::default()).expect("the member is stopped");
    let Mutation { key, value, .. } = stray_record();
    base.write(&mut std::iter::once((key, value))).expect("the state can be written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_differs_takes_anothers_state_and_serves_again() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let damaged = cluster.follower().await;
    assert!(cluster.members[damaged].stop(PATIENCE).await, "it stops when asked to");
    damage(&cluster.members[damaged].options.data_dir);
    cluster.members[damaged].start();
    cluster.wait_ready(PATIENCE).await;

    // Write so many entries that the members compare their digests.
    for number in 0..=DIGEST_EVERY + 200 {
        put(&cluster.members[leader], KEY, number.to_string().as_bytes(), 0).await.expect("a put succeeds");
    }
    let deadline = Instant::now() + PATIENCE;
    while !cluster.members[damaged].log().contains("the state was replaced") {
        assert!(Instant::now() < deadline, "it did not notice: {}", cluster.members[damaged].log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(cluster.members[damaged].is_running(), "the same process goes on");
    cluster.wait_ready(PATIENCE).await;
    cluster.wait_equal_digests(PATIENCE).await;
    let last = (DIGEST_EVERY + 200).to_string();
    let record = read(&cluster.members[damaged], KEY).await.expect("it serves").expect("the key exists");
    assert_eq!(record.value, last);
}
