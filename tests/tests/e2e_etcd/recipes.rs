//! Tests etcd's Lock and Election services with real processes, as their clients use them.

use oarlock_proto::etcd::etcdserverpb::kv_client::KvClient;
use oarlock_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use oarlock_proto::etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, RangeRequest,
};
use oarlock_proto::etcd::v3electionpb::election_client::ElectionClient;
use oarlock_proto::etcd::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use oarlock_proto::etcd::v3lockpb::lock_client::LockClient;
use oarlock_proto::etcd::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use oarlock_test_cluster::{Cluster, MemberProcess, NEVER, Oarlock, PATIENCE, eventually, stays_pending};
use oarlock_tests::read;
use std::time::Duration;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

const QUIET: Duration = Duration::from_millis(400);

/// Opens a connection whose calls have no timeout.
async fn patient(member: &MemberProcess) -> Channel {
    let endpoint = Endpoint::from_shared(member.client_url()).expect("our own URL is well-formed");
    endpoint.connect().await.expect("the member serves")
}

async fn grant(member: &MemberProcess, id: i64) {
    let request = LeaseGrantRequest { ttl: NEVER.as_secs() as i64, id };
    LeaseClient::new(patient(member).await).lease_grant(request).await.expect("granted");
}

async fn revoke(member: &MemberProcess, id: i64) {
    LeaseClient::new(patient(member).await).lease_revoke(LeaseRevokeRequest { id }).await.expect("revoked");
}

async fn leases(member: &MemberProcess) -> usize {
    let mut client = LeaseClient::new(patient(member).await);
    client.lease_leases(LeaseLeasesRequest {}).await.expect("listed").into_inner().leases.len()
}

async fn lock(member: &MemberProcess, lease: i64) -> Result<LockResponse, Status> {
    let request = LockRequest { name: "l".into(), lease };
    LockClient::new(patient(member).await).lock(request).await.map(tonic::Response::into_inner)
}

/// Requests the lock, and returns when the claim is in the queue.
async fn wait_in_line(cluster: &Cluster, at: usize, lease: i64) -> JoinHandle<Result<LockResponse, Status>> {
    let channel = patient(&cluster.members[at]).await;
    let request = LockRequest { name: "l".into(), lease };
    let waiting =
        tokio::spawn(
            async move { LockClient::new(channel).lock(request).await.map(tonic::Response::into_inner) },
        );
    eventually("the waiter has its key", async || has(cluster, &format!("l/{lease:x}")).await).await;
    waiting
}

async fn has(cluster: &Cluster, key: &str) -> bool {
    read(&cluster.members[0], key).await.expect("reads go on").is_some()
}

async fn won(waiting: JoinHandle<Result<LockResponse, Status>>) -> LockResponse {
    let answer = tokio::time::timeout(PATIENCE, waiting).await.expect("its turn comes");
    answer.expect("the task goes on").expect("locked")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_handed_on_in_order() {
    let cluster = Cluster::start(3, &[]).await;
    for lease in 0x11..=0x14 {
        grant(&cluster.members[0], lease).await;
    }
    let held = lock(&cluster.members[0], 0x11).await.expect("nobody has it");
    assert_eq!((held.key.as_ref(), held.header.expect("a header").revision), (b"l/11".as_slice(), 2));
    let again = lock(&cluster.members[1], 0x11).await.expect("it has it");
    assert_eq!(again.key, "l/11");
    let second = wait_in_line(&cluster, 1, 0x12).await;
    let third = wait_in_line(&cluster, 2, 0x13).await;
    let mut fourth = wait_in_line(&cluster, 0, 0x14).await;
    assert!(stays_pending(QUIET, &mut fourth).await && !second.is_finished() && !third.is_finished());

    // A waiting client learns of the end of its lease at once. A holder loses the lock with its lease.
    revoke(&cluster.members[2], 0x13).await;
    let lost = tokio::time::timeout(PATIENCE, third).await.expect("in time").expect("goes on");
    let lost = lost.expect_err("its lease is gone");
    assert_eq!((lost.code(), lost.message()), (Code::Unknown, "mutex: session is expired"));
    assert!(!second.is_finished());
    revoke(&cluster.members[2], 0x11).await;
    let second = won(second).await;
    assert_eq!(second.key, "l/12");
    assert!(stays_pending(QUIET, &mut fourth).await);
    unlock(&cluster, "l/12").await;
    assert_eq!(won(fourth).await.key, "l/14");

    let nobody = lock(&cluster.members[0], 0x99).await.expect_err("no such lease");
    assert_eq!((nobody.code(), nobody.message()), (Code::Unknown, "etcdserver: requested lease not found"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_goes_away_leaves_nothing_behind() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    grant(member, 0x21).await;
    grant(member, 0x22).await;
    lock(member, 0x21).await.expect("nobody has it");
    let waiting = wait_in_line(&cluster, 0, 0x22).await;
    // If a request has no lease, the server creates one.
    let channel = patient(member).await;
    let orphan = tokio::spawn(async move {
        LockClient::new(channel).lock(LockRequest { name: "l".into(), lease: 0 }).await
    });
    eventually("there are three leases", async || leases(member).await == 3).await;
    let has_watches = async |count: u32| {
        let metrics = member.http_get("/metrics").await.unwrap_or_default();
        metrics.lines().any(|line| line == format!("oarlock_watches {count}"))
    };
    // One watch is the queue's, and one belongs to the leader's planner of pools.
    eventually("there are two watches", async || has_watches(2).await).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    eventually("both waiters have keys", async || oarlock.json_lines(&["ls", "l/"]).len() == 3).await;
    waiting.abort();
    orphan.abort();
    eventually("two leases are left", async || leases(member).await == 2).await;
    eventually("the waiter's key is gone", async || !has(&cluster, "l/22").await).await;
    eventually("one watch is left", async || has_watches(1).await).await;
    assert!(has(&cluster, "l/21").await, "whoever holds it is not disturbed");
    // The server's own lease would also end by itself, after a minute.
    let history = oarlock.text(&["history", "--prefix", "l/"]);
    assert!(history.contains("closed") && !history.contains("timed out"), "{history}");
}

/// Returns how often a key was written; zero if it does not exist.
async fn version(cluster: &Cluster, key: &'static str) -> i64 {
    let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
    let found = KvClient::new(patient(&cluster.members[0]).await).range(request).await.expect("reads go on");
    found.get_ref().kvs.first().map_or(0, |record| record.version)
}

async fn unlock(cluster: &Cluster, key: &'static str) {
    let mut client = LockClient::new(patient(&cluster.members[0]).await);
    client.unlock(UnlockRequest { key: key.into() }).await.expect("unlocked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_latest_call_of_a_lease_removes_its_key() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    grant(member, 0x41).await;
    grant(member, 0x42).await;
    lock(member, 0x41).await.expect("nobody has it");
    let first = wait_in_line(&cluster, 0, 0x42).await;
    let mut repetition = wait_in_line(&cluster, 0, 0x42).await;
    eventually("the repetition has the key", async || version(&cluster, "l/42").await == 2).await;

    first.abort();
    assert!(stays_pending(QUIET, &mut repetition).await, "the cancelled call leaves the key alone");
    repetition.abort();
    eventually("the waiter's key is gone", async || !has(&cluster, "l/42").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn calls_that_a_frozen_member_ends_late_cost_their_repetitions_nothing() {
    let cluster = Cluster::start(3, &[]).await;
    let follower = if cluster.leader().await == 2 { 1 } else { 2 };
    let frozen = &cluster.members[follower];
    for lease in 0x51..=0x54 {
        grant(&cluster.members[0], lease).await;
    }
    lock(&cluster.members[0], 0x51).await.expect("nobody has it");

    // The member freezes with a call that has created its key, and with one that has taken a key over.
    let original = wait_in_line(&cluster, 0, 0x52).await;
    let taken_over = wait_in_line(&cluster, follower, 0x52).await;
    eventually("the key is taken over", async || version(&cluster, "l/52").await > 1).await;
    let created = wait_in_line(&cluster, follower, 0x53).await;
    let mut client = LockClient::new(patient(frozen).await);
    frozen.pause();
    taken_over.abort();
    created.abort();

    // A third call reaches the member only after its repetition has begun.
    let late = async move { client.lock(LockRequest { name: "l".into(), lease: 0x54 }).await };
    assert!(stays_pending(QUIET, &mut Box::pin(late)).await);
    let third = wait_in_line(&cluster, 0, 0x53).await;
    let mut fourth = wait_in_line(&cluster, 0, 0x54).await;
    eventually("the repetition has the key", async || version(&cluster, "l/53").await > 1).await;
    unlock(&cluster, "l/51").await;
    won(original).await;

    frozen.resume();
    read(frozen, "l/52").await.expect("the member catches up");
    assert!(stays_pending(QUIET, &mut fourth).await && !third.is_finished());
    assert!(has(&cluster, "l/52").await, "a cancelled repetition releases no lock");
    unlock(&cluster, "l/52").await;
    assert_eq!(won(third).await.key, "l/53");
    unlock(&cluster, "l/53").await;
    assert_eq!(won(fourth).await.key, "l/54");
}

async fn campaign(
    member: &MemberProcess,
    lease: i64,
    value: &'static str,
) -> Result<CampaignResponse, Status> {
    let request = CampaignRequest { name: "e".into(), lease, value: value.into() };
    ElectionClient::new(patient(member).await).campaign(request).await.map(tonic::Response::into_inner)
}

async fn proclaim(member: &MemberProcess, leader: LeaderKey, value: &'static str) -> Result<(), Status> {
    let request = ProclaimRequest { leader: Some(leader), value: value.into() };
    ElectionClient::new(patient(member).await).proclaim(request).await.map(drop)
}

async fn leader(member: &MemberProcess) -> Result<LeaderResponse, Status> {
    let request = LeaderRequest { name: "e".into() };
    ElectionClient::new(patient(member).await).leader(request).await.map(tonic::Response::into_inner)
}

async fn observed(stream: &mut Streaming<LeaderResponse>) -> String {
    let next = tokio::time::timeout(PATIENCE, stream.message()).await.expect("a leader comes");
    let kv = next.expect("it goes on").expect("it goes on").kv.expect("a record");
    String::from_utf8_lossy(&kv.value).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_follow_one_another() {
    let cluster = Cluster::start(3, &[]).await;
    let [one, two, three] = [0, 1, 2].map(|position: usize| &cluster.members[position]);
    grant(one, 0x31).await;
    grant(one, 0x32).await;
    let nobody = leader(two).await.expect_err("nobody leads");
    assert_eq!((nobody.code(), nobody.message()), (Code::Unknown, "election: no leader"));
    let request = LeaderRequest { name: "e".into() };
    let mut stream =
        ElectionClient::new(patient(three).await).observe(request).await.expect("it opens").into_inner();

    let first = campaign(one, 0x31, "a").await.expect("elected").leader.expect("a leader");
    assert_eq!((first.key.as_ref(), first.rev, first.lease), (b"e/31".as_slice(), 2, 0x31));
    assert_eq!(observed(&mut stream).await, "a");
    let again = campaign(two, 0x31, "again").await.expect("it leads").leader.expect("a leader");
    assert_eq!((again, observed(&mut stream).await.as_str()), (first.clone(), "again"));
    proclaim(two, first.clone(), "b").await.expect("it leads");
    assert_eq!(observed(&mut stream).await, "b");
    assert_eq!(leader(three).await.expect("somebody leads").kv.expect("a record").value, "b");

    let channel = patient(two).await;
    let request = CampaignRequest { name: "e".into(), lease: 0x32, value: "c".into() };
    let mut second = tokio::spawn(async move { ElectionClient::new(channel).campaign(request).await });
    eventually("the candidate has its key", async || has(&cluster, "e/32").await).await;
    assert!(stays_pending(QUIET, &mut second).await);
    let resign = ResignRequest { leader: Some(first.clone()) };
    ElectionClient::new(patient(three).await).resign(resign).await.expect("resigned");
    let second = tokio::time::timeout(PATIENCE, second).await.expect("in time").expect("goes on");
    assert_eq!(second.expect("elected").into_inner().leader.expect("a leader").key, "e/32");
    assert_eq!(observed(&mut stream).await, "c");
    let late = proclaim(one, first, "d").await.expect_err("it leads no more");
    assert_eq!((late.code(), late.message()), (Code::Unknown, "election: not leader"));

    let unsaid = ResignRequest { leader: None };
    let unsaid = ElectionClient::new(patient(one).await).resign(unsaid).await.expect_err("whose?");
    assert_eq!((unsaid.code(), unsaid.message()), (Code::Unknown, "\"leader\" field must be provided"));
}
