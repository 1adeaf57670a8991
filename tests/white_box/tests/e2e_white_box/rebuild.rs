//! Checks that a member whose state is wrong notices it, gets a new state from the majority, and harms no other member.

mod damaged_voter;
mod learners;

use oarlock_client::Client;
use oarlock_node::storage::BaseStore;
use oarlock_node::storage::rocks::{RocksBase, RocksOptions};
use oarlock_state::digest::DigestSum;
use oarlock_state::{Machine, MemoryView, Mutation, keys};
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, wait_for_value};
use oarlock_tests::{put, read};
use oarlock_types::command::{KvOp, KvPut, KvTxn};
use oarlock_types::limits::DIGEST_EVERY;
use oarlock_types::{Caller, Command, EntryBody, EntryStamp, Index, LogEntry, Proposal, ProposalId, Term};
use std::ops::Range;
use std::path::Path;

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

/// Makes the state that of a member which has executed the put: the record and the digest agree, and both are wrong.
pub fn diverge(data_dir: &Path) {
    let base = RocksBase::open(&data_dir.join("member").join("state"), &RocksOptions::default())
        .expect("the member is stopped");
    let Mutation { key, value, .. } = stray_record();
    // The counters end with the sum of all records.
    let mut counters =
        base.get(keys::COUNTERS).expect("it can be read").expect("a state has counters").to_vec();
    let stored = counters.split_off(counters.len() - 16);
    let mut sum = DigestSum(u128::from_le_bytes(stored.try_into().expect("16 bytes")));
    sum.add(&key, value.as_ref().expect("a put has a value"));
    counters.extend(sum.0.to_le_bytes());
    let records = [(key, value), (keys::COUNTERS.into(), Some(counters.into()))];
    base.write(&mut records.into_iter()).expect("the state can be written");
}

/// Waits until the first member has a new state, without the stray record. It must have kept the old one, and no other
/// member may have lost its own.
async fn assert_only_first_is_rebuilt(cluster: &Cluster) {
    assert_rebuilt(cluster, 0..1, None).await;
}

/// Waits until the members at these positions have a new state, and checks that all members have this value of the key.
/// Those members must have kept their old state, and no other one may have lost its own.
async fn assert_rebuilt(cluster: &Cluster, rebuilt: Range<usize>, value: Option<&'static str>) {
    for member in &cluster.members[rebuilt.clone()] {
        member.wait_for_log("the state was replaced").await;
        assert!(!member.has_exited(), "the same process goes on");
    }
    cluster.wait_ready().await;
    cluster.wait_equal_digests().await;
    for (position, member) in cluster.members.iter().enumerate() {
        let record = read(member, KEY).await.expect("it serves");
        assert_eq!(record.map(|record| record.value), value.map(Into::into), "at {}", member.name());
        let files = std::fs::read_dir(member.options.data_dir.join("member")).expect("it is there").flatten();
        let kept = files.filter(|file| file.file_name().to_string_lossy().starts_with("diverged-"));
        assert_eq!(
            kept.filter(|kept| kept.path().join("CURRENT").exists()).count(),
            usize::from(rebuilt.contains(&position))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_wrong_state_is_never_served_and_is_replaced_also_in_an_idle_cluster() {
    for members in [3, 5] {
        let mut cluster = Cluster::start(members, &[]).await;
        assert!(cluster.members[0].stop().await, "it stops when asked to");
        diverge(&cluster.members[0].options.data_dir);
        cluster.members[0].start();
        assert!(
            read(&cluster.members[0], KEY).await.ok().flatten().is_none(),
            "it has served its wrong state"
        );
        assert_only_first_is_rebuilt(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_wrong_leader_and_a_healthy_member_refuse_clients_until_the_third_decides() {
    let mut cluster = Cluster::start(3, &[]).await;
    cluster.lead(0).await;
    cluster.members[2].kill();
    put(&cluster.members[0], "/other", b"1", 0).await.expect("two of three serve");
    cluster.members[1].kill();
    cluster.members[0].kill();
    diverge(&cluster.members[0].options.data_dir);
    cluster.members[..2].iter_mut().for_each(MemberProcess::start);
    let oarlock = Oarlock::new(&cluster.endpoints()[..2]);
    wait_for_value(async || oarlock.run(&["doctor"]), |doctor| doctor.out.contains("damaged-data")).await;
    for arguments in [&["get", KEY][..], &["get", KEY, "--serializable"], &["put", "/other", "2"]] {
        // On a busy machine, the last attempt of a call may get no answer in time.
        let run = async || oarlock.run(&[&["--timeout", "3s"], arguments].concat());
        let refusal =
            wait_for_value(run, |ran| ran.code != 7 && !ran.err.contains("no answer in time")).await;
        assert!(refusal.code == 6 && refusal.err.contains("differs from another member"), "{refusal:?}");
    }
    cluster.members[2].start();
    assert_only_first_is_rebuilt(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn of_two_voters_that_differ_the_operator_removes_the_wrong_one() {
    let mut cluster = Cluster::start(2, &[]).await;
    assert!(cluster.members[0].stop().await, "it stops when asked to");
    diverge(&cluster.members[0].options.data_dir);
    cluster.members[0].start();
    let oarlock = Oarlock::new(&cluster.endpoints());
    for member in &cluster.members {
        member.wait_for_log("no majority decides").await;
    }
    oarlock.text(&["member", "remove", cluster.members[0].name()]);
    let oarlock = Oarlock::new(&cluster.endpoints()[1..]);
    oarlock.text(&["--timeout", "30s", "put", "/other", "1"]);
    assert_eq!(read(&cluster.members[1], KEY).await.expect("it serves"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_leader_whose_state_goes_wrong_while_it_serves_is_outvoted() {
    let mut cluster = Cluster::start(3, &[]).await;
    assert!(cluster.members[0].stop().await, "it stops when asked to");
    damage(&cluster.members[0].options.data_dir);
    cluster.members[0].start();
    cluster.wait_ready().await;
    cluster.lead(0).await;
    // The digest changes when the wrong record is deleted. The leaders of release 0.3 imposed theirs after many entries.
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    client.delete(oarlock_client::key(KEY)).await.expect("it serves");
    for _ in 0..=DIGEST_EVERY {
        client.put("/other", "1").await.expect("it serves");
    }
    assert_only_first_is_rebuilt(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_wrong_record_that_nobody_writes_is_found_by_the_scrub() {
    let mut cluster = Cluster::start(3, &[]).await;
    assert!(cluster.members[0].stop().await, "it stops when asked to");
    damage(&cluster.members[0].options.data_dir);
    cluster.members[0].start();
    assert_only_first_is_rebuilt(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn at_level_3_the_leaders_digest_decides() {
    let mut cluster = oarlock_tests::start_held_at_level(3, Cluster::prepare(3, &[])).await;
    assert!(cluster.members[0].stop().await, "it stops when asked to");
    diverge(&cluster.members[0].options.data_dir);
    // A healthy member must lead before the wrong one is back.
    cluster.leader().await;
    cluster.members[0].start();
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    for count in 0..=DIGEST_EVERY + 200 {
        // On a loaded machine, the wrong member can take over from a slow leader.
        if count % 8 == 0 && cluster.leader().await == 0 {
            cluster.lead(1).await;
        }
        client.put("/other", "1").await.expect("it serves");
    }
    assert_only_first_is_rebuilt(&cluster).await;
}
