//! Tests small facts that members report: addresses, ages, leaders, and times in their log.

use crate::logs::final_log;
use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_proto::etcd::etcdserverpb::cluster_client::ClusterClient;
use oarlock_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use oarlock_test_cluster::{Cluster, Oarlock, PATIENCE, eventually};
use oarlock_tests::put;
use serde_json::Value;
use std::time::{Duration, Instant};
use tonic::transport::Channel;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_asks_a_new_member_for_addresses_gets_its_own() {
    let cluster = Cluster::spawn(3, &[]);
    let node = &cluster.members[1];
    let deadline = Instant::now() + PATIENCE;
    // The loop has no pause, so that it gets the very first answer.
    let members = loop {
        assert!(Instant::now() < deadline, "it does not serve");
        let Ok(channel) = node.channel().await else { continue };
        let request = pb::MemberListRequest { linearizable: false };
        if let Ok(answer) = ClusterClient::new(channel).member_list(request).await {
            break answer.into_inner().members;
        }
    };
    let urls: Vec<&String> = members.iter().flat_map(|member| &member.client_ur_ls).collect();
    assert!(urls.contains(&&node.client_url()), "{members:?}");
    cluster.wait_ready().await;
    eventually("the others are known", async || {
        !cluster.list_members(1).await.iter().any(|member| member.client_urls.is_empty())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_that_returns_to_its_stored_address_is_listed_with_it() {
    let mut cluster = Cluster::start(1, &[]).await;
    cluster.members[0].wait_for_log("published").await;
    // The backup stores the state with the first address, so the second one is only in the log.
    let backup = cluster.directory().join("backup").display().to_string();
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["snapshot", "save", &backup]);
    // A start takes several rounds to replay these.
    oarlock.text(&["bench", "fill", "--keys", "10000", "--clients", "64"]);

    let first = cluster.members[0].client_url();
    for url in [first.replace("127.0.0.1", "localhost"), first] {
        cluster.members[0].kill();
        cluster.members[0].options.flags = vec!["--advertise-client-urls".to_owned(), url.clone()];
        cluster.members[0].start();
        cluster.wait_ready().await;
        eventually(&format!("the member is listed with {url}"), async || {
            cluster.list_members(0).await[0].client_urls == [url.as_str()]
        })
        .await;
    }
}

/// Ids of members are shown in hexadecimal without leading zeros, as in etcd.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_members_id_is_shown_in_one_way() {
    let mut cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let ids: Vec<u64> = cluster.list_members(0).await.iter().map(|member| member.id).collect();
    // Cause log lines about a new leader, a lost member, its return, a joining member and a transfer of leadership.
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    let next = cluster.leader().await;
    cluster.members[leader].start();
    cluster.wait_ready().await;
    cluster.join("n4").await;
    assert!(cluster.members[next].stop().await);
    let mut told = Vec::new();
    for arguments in
        [&["member", "ls"][..], &["status"], &["status", "-o", "json"], &["member", "ls", "-o", "json"]]
    {
        told.push(oarlock.run(arguments).out);
    }
    told.push(cluster.members[leader].http_get("/metrics").await.expect("an answer"));
    for member in &mut cluster.members {
        told.push(final_log(member).await);
    }
    for id in ids {
        let (shown, padded) = (format!("{id:x}"), format!("{id:016x}"));
        assert!(told.iter().any(|text| text.contains(&shown)), "{shown} is not told");
        for other in [id.to_string(), padded].iter().filter(|other| **other != shown) {
            let line = told.iter().flat_map(|text| text.lines()).find(|line| line.contains(other));
            assert_eq!(line, None, "{shown} is shown as {other}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn small_answers_are_true_from_the_first_one_on() {
    let cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let leader = &cluster.members[cluster.leader().await];
    let mut maintenance = MaintenanceClient::new(leader.channel().await.expect("it serves"));
    let hash = async |maintenance: &mut MaintenanceClient<Channel>| {
        let answer = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await;
        answer.expect("hashed").into_inner().compact_revision
    };
    assert_eq!(hash(&mut maintenance).await, -1, "nothing was compacted");
    put(leader, "/a", b"1", 0).await.expect("stored");
    cluster.compact(0).await;
    assert_eq!(hash(&mut maintenance).await, 2);

    let begun = Instant::now();
    oarlock.text(&["move-leader", leader.name()]);
    let no_vote = ["member", "add", "spare", "--peer-urls", "http://127.0.0.1:9", "--learner"];
    oarlock.text(&no_vote);
    assert!(oarlock.fails(5, &["move-leader", "spare"]).contains("has no vote"));
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());

    tokio::time::sleep(Duration::from_secs(2)).await;
    let first = leader.http_get("/v1/services/web").await.expect("an answer");
    let (_, body) = first.split_once("\r\n\r\n").expect("a body");
    let body: Value = serde_json::from_str(body).expect("JSON");
    assert!(body["age_ms"].as_u64().is_some_and(|age| age < 1_500), "{body}");

    let log = leader.wait_for_log("serving clients").await;
    let line = log.lines().next().expect("it says that it starts");
    let (date, rest) = line.split_once('T').expect("a date");
    assert!(date.len() == 10 && date.starts_with("20"), "{line}");
    assert!(rest.split_once(' ').is_some_and(|(time, _)| time.len() == 13 && time.ends_with('Z')), "{line}");
}
