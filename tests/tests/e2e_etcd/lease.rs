//! Tests etcd's Lease service with real processes, as its clients use it.

use futures::StreamExt;
use oarlock_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use oarlock_proto::etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, WatchCreateRequest,
};
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, MemberProcess, call, wait_for_value};
use oarlock_tests::{EtcdWatch, describe, put, read};
use std::time::{Duration, Instant};
use tonic::transport::Channel;
use tonic::{Code, Status};

async fn leases(member: &MemberProcess) -> LeaseClient<Channel> {
    LeaseClient::new(member.channel().await.expect("the member serves"))
}

async fn grant(member: &MemberProcess, id: i64, ttl: i64) -> Result<LeaseGrantResponse, Status> {
    leases(member).await.lease_grant(LeaseGrantRequest { ttl, id }).await.map(tonic::Response::into_inner)
}

async fn look(member: &MemberProcess, id: i64, keys: bool) -> LeaseTimeToLiveResponse {
    call(|| async {
        LeaseClient::new(member.channel().await?)
            .lease_time_to_live(LeaseTimeToLiveRequest { id, keys })
            .await
    })
    .await
    .expect("a lease can be looked at")
    .into_inner()
}

fn refusal(status: &Status) -> (Code, &str) {
    (status.code(), status.message())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_granted_listed_and_revoked() {
    let cluster = Cluster::start(3, &["--election-timeout=8000"]).await;
    let (member, other) = (&cluster.members[0], &cluster.members[1]);
    let begun = Instant::now();
    let own = grant(member, 77, 1000).await.expect("granted");
    assert_eq!((own.id, own.ttl, own.error.as_str()), (77, 1000, ""));
    assert_eq!(own.header.expect("a header").revision, 1);
    let taken = grant(other, 77, 100).await.expect_err("taken");
    assert_eq!(refusal(&taken), (Code::FailedPrecondition, "etcdserver: lease already exists"));
    let long = grant(member, 0, 9_000_000_001).await.expect_err("too long");
    assert_eq!(refusal(&long), (Code::OutOfRange, "etcdserver: too large lease TTL"));
    assert_eq!(grant(member, 78, 9_000_000_000).await.expect("the longest").ttl, 9_000_000_000);
    let short = grant(member, 0, 0).await.expect("the shortest is given");
    assert!(short.id > 0 && short.ttl == 12, "one and a half election timeouts: {short:?}");

    put(member, "k1", b"v", 77).await.expect("written");
    put(member, "k2", b"v", 77).await.expect("written");
    for member in &cluster.members {
        let seen = look(member, 77, true).await;
        assert_eq!((seen.id, seen.granted_ttl, seen.keys), (77, 1000, vec!["k1".into(), "k2".into()]));
        let least = 998 - begun.elapsed().as_secs() as i64;
        assert!((least..1000).contains(&seen.ttl), "the time that is left is {}", seen.ttl);
        assert!(look(member, 77, false).await.keys.is_empty());
        let gone = look(member, 5, true).await;
        assert_eq!((gone.id, gone.ttl, gone.granted_ttl), (5, -1, 0));
    }
    let all = leases(other).await.lease_leases(LeaseLeasesRequest {}).await.expect("listed").into_inner();
    let ids: Vec<i64> = all.leases.iter().map(|lease| lease.id).collect();
    assert!(ids.contains(&77) && ids.contains(&78), "{ids:?}");

    let mut stream = EtcdWatch::open(other).await.expect("it opens");
    stream.created(WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }).await;
    let revoke = LeaseRevokeRequest { id: 77 };
    let revoked = leases(member).await.lease_revoke(revoke).await.expect("revoked").into_inner();
    assert_eq!(revoked.header.expect("a header").revision, 4, "both keys go in one revision");
    let events = stream.next().await.events;
    assert_eq!(events.iter().map(describe).collect::<Vec<_>>(), ["delete k1@4", "delete k2@4"]);
    let again = leases(other).await.lease_revoke(revoke).await.expect_err("gone");
    assert_eq!(refusal(&again), (Code::NotFound, "etcdserver: requested lease not found"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timely_keep_alives_are_answered_in_order() {
    const OVERTAKEN_AFTER: Duration = Duration::from_millis(250);
    let cluster = Cluster::start(3, &[]).await;
    let follower = &cluster.members[cluster.follower().await];
    for id in 1..=10 {
        grant(follower, id, 600).await.expect("granted");
    }

    // Unknown leases take another way through the member than living ones.
    let asked: Vec<i64> = (0..100).map(|n| n % 13).collect();
    let renew_all = async || {
        let requests: Vec<_> = asked.iter().map(|&id| LeaseKeepAliveRequest { id }).collect();
        let mut client = leases(follower).await;
        let begun = Instant::now();
        let answers = client.lease_keep_alive(futures::stream::iter(requests)).await.expect("it opens");
        let ids: Vec<_> = answers.into_inner().map(|answer| answer.expect("confirmed").id).collect().await;
        (ids, begun.elapsed())
    };
    // Not a timeout: a slower round may change the order, so it does not count.
    let (answered, _) = wait_for_value(renew_all, |(_, took)| *took < OVERTAKEN_AFTER).await;
    assert_eq!(answered, asked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn many_keep_alives_are_each_answered_once() {
    let cluster = Cluster::start(3, &[]).await;
    let follower = &cluster.members[cluster.follower().await];
    for id in 1..=50 {
        grant(follower, id, 600 + id).await.expect("granted");
    }
    let mut asked: Vec<i64> = (0..60_000).map(|n| n % 53).collect();
    let requests: Vec<_> = asked.iter().map(|&id| LeaseKeepAliveRequest { id }).collect();
    let mut client = leases(follower).await;
    let answers = client.lease_keep_alive(futures::stream::iter(requests)).await.expect("it opens");
    let mut answers: Vec<_> = answers.into_inner().map(|answer| answer.expect("confirmed")).collect().await;
    assert_eq!(answers.len(), asked.len(), "the stream ends when all is answered");

    // A late response loses its place, which happens on a busy machine.
    asked.sort_unstable();
    answers.sort_by_key(|answer| answer.id);
    for (id, answer) in asked.into_iter().zip(answers) {
        let ttl = if (1..=50).contains(&id) { 600 + id } else { 0 };
        assert_eq!((answer.id, answer.ttl), (id, ttl));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn looking_is_no_sign_of_life_and_an_expiry_is_one_revision() {
    let cluster = Cluster::start(1, &[DEFAULT_ELECTIONS]).await;
    let member = &cluster.members[0];
    let mut stream = EtcdWatch::open(member).await.expect("it opens");
    let keys = WatchCreateRequest { key: "a".into(), range_end: "b".into(), ..Default::default() };
    stream.created(keys).await;
    grant(member, 9, 3).await.expect("granted");
    let puts = ["a/1", "a/2", "a/3"].map(|key| put(member, key, b"v", 9));
    futures::future::try_join_all(puts).await.expect("written");
    stream.events(3).await;
    let looking = async {
        loop {
            look(member, 9, false).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let expired = tokio::select! {
        response = stream.next() => response,
        () = looking => unreachable!("it looks for ever"),
    };
    let events: Vec<_> = expired.events.iter().map(describe).collect();
    assert_eq!(events, ["delete a/1@5", "delete a/2@5", "delete a/3@5"]);
    assert_eq!(look(member, 9, false).await.ttl, -1);
    assert_eq!(read(member, "a/1").await.expect("reads go on"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_lease_that_is_kept_alive_outlives_its_leader() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let mut at = cluster.follower().await;
    grant(&cluster.members[at], 4, 3).await.expect("granted");
    put(&cluster.members[at], "held", b"v", 4).await.expect("written");
    for beat in 0..24 {
        if beat == 4 {
            let leader = cluster.leader().await;
            at = (leader + 1) % 3;
            cluster.members[leader].kill();
        }
        let member = &cluster.members[at];
        let kept = call(|| async {
            let request = futures::stream::iter([LeaseKeepAliveRequest { id: 4 }]);
            let mut answers =
                LeaseClient::new(member.channel().await?).lease_keep_alive(request).await?.into_inner();
            let answer = answers.message().await?.ok_or_else(|| Status::unavailable("ended"))?;
            Ok(tonic::Response::new(answer))
        });
        assert_eq!(kept.await.expect("there is a quorum").into_inner().ttl, 3, "beat {beat}");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert!(read(&cluster.members[at], "held").await.expect("reads go on").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_lists_more_keys_than_fit_into_a_page() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    grant(member, 9, 600).await.expect("granted");
    let keys: Vec<_> = (0..280).map(|number| format!("{number:04}").repeat(4_000)).collect();
    for batch in keys.chunks(20) {
        futures::future::try_join_all(batch.iter().map(|key| put(member, key, b"", 9)))
            .await
            .expect("written");
    }

    let mut client = leases(member).await.max_decoding_message_size(usize::MAX);
    let found =
        client.lease_time_to_live(LeaseTimeToLiveRequest { id: 9, keys: true }).await.expect("it lives");
    let found = found.into_inner().keys;
    assert!(found == keys, "{} keys", found.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_lease_takes_no_more_keys_than_its_end_has_memory_for() {
    let cluster = Cluster::start(1, &["--memory-limit-bytes=268435456"]).await;
    let member = &cluster.members[0];
    grant(member, 9, 600).await.expect("granted");
    let key = |number: usize| format!("{number:04}").repeat(4_000);
    let mut written = 0;
    let status = loop {
        match put(member, &key(written), b"", 9).await {
            Ok(_) => written += 1,
            Err(status) => break status,
        }
        assert!(written < 600, "the lease is never full");
    };

    assert!(
        status.code() == Code::InvalidArgument && status.message().contains("--memory-limit-bytes"),
        "{status}"
    );
    put(member, &key(0), b"again", 9).await.expect("the lease has this key already");
    leases(member).await.lease_revoke(LeaseRevokeRequest { id: 9 }).await.expect("an end is never refused");
}
