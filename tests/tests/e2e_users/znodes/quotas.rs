//! Tests quotas for subtrees of znodes, from the command line to ZooKeeper's clients.

use super::{EPHEMERAL, OPEN, connect, start};
use oarlock_test_cluster::{Cluster, Oarlock, eventually, wait_for_line, wait_for_value};
use serde_json::{Value, json};
use zookeeper_client::{Error, MultiWriteError};

const USAGE: i32 = 2;

/// Returns the only quota, once it has counted the existing znodes.
async fn counted(oarlock: &Oarlock) -> Value {
    wait_for_value(async || oarlock.json(&["quota", "ls"]), |quota| quota["state"] != "counting").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_limits_a_subtree_at_every_member() {
    let cluster = start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let member = &cluster.members[cluster.follower().await];
    let client = connect(member).await;
    for path in ["/solr", "/solr/a", "/solr-old", "/solr2"] {
        client.create(path, b"data", &OPEN).await.expect("no quota yet");
    }
    oarlock.text(&["quota", "set", "znodes", "/solr", "--keys", "3", "--bytes", "100"]);
    let expected = json!({
        "znodes": "/solr",
        "keys": { "used": 2, "max": 3 },
        "bytes": { "used": 20, "max": 100 },
        "state": "ok",
    });
    assert_eq!(counted(&oarlock).await, expected);
    assert_eq!(client.set_data("/solr/a", &[0; 85], None).await, Err(Error::QuotaExceeded));
    wait_for_line(member.log_path(), &["with QuotaExceeded", "/solr"]).await;
    client.set_data("/solr2", &[0; 1000], None).await.expect("a sibling has no quota");

    let other = connect(&cluster.members[cluster.leader().await]).await;
    other.create("/solr/live", b"", &EPHEMERAL).await.expect("the third");
    assert_eq!(client.create("/solr/b", b"", &OPEN).await, Err(Error::QuotaExceeded));
    let mut multi = client.new_multi_writer();
    multi.add_create("/outside", b"", &OPEN).expect("a valid path");
    multi.add_create("/solr/b", b"", &OPEN).expect("a valid path");
    let refused = MultiWriteError::OperationFailed { index: 0, source: Error::QuotaExceeded };
    assert_eq!(multi.commit().await, Err(refused));
    assert_eq!(client.check_stat("/outside").await, Ok(None));
    let table = oarlock.text(&["quota", "ls"]);
    assert!(["znodes", "/solr", "3 of 3", "full"].iter().all(|word| table.contains(word)), "{table}");
    let metrics = async || member.http_get("/metrics").await.expect("the member answers");
    eventually("a quota is full", async || metrics().await.contains("\noarlock_quotas_full 1\n")).await;

    oarlock.text(&["session", "close", &other.session_id().to_string()]);
    client.create("/solr/b", b"", &OPEN).await.expect("the ephemeral znode is gone");
    oarlock.text(&["quota", "remove", "znodes", "/solr"]);
    client.create("/solr/c", b"", &OPEN).await.expect("no quota any more");
    cluster.wait_equal_digests().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistaken_quota_is_refused_with_the_reason() {
    let cluster = start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for (path, limit, reason) in [
        ("solr", "--keys=1", "begins with a slash"),
        ("/solr/", "--keys=1", "does not end in one"),
        ("/solr", "--sessions=1", "give --keys or --bytes"),
    ] {
        let message = oarlock.fails(USAGE, &["quota", "set", "znodes", path, limit]);
        assert!(message.contains(reason), "{message}");
    }
    let output = oarlock.run(&["quota", "set", "znodes", "/a//b", "--keys=1"]);
    assert!(output.err.contains("bad arguments for znode"), "{output:?}");
    assert!(oarlock.json_lines(&["quota", "ls"]).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn no_quota_for_znodes_enters_the_log_at_level_3() {
    let cluster = oarlock_tests::start_held_at_level(3, Cluster::prepare(3, &[])).await;
    let oarlock = Oarlock::new(&cluster.endpoints()[..1]);
    let output = oarlock.run(&["quota", "set", "znodes", "/solr", "--keys=1"]);
    assert!(output.err.contains("ZooKeeper's protocol"), "{output:?}");
    oarlock.text(&["quota", "set", "prefix", "/app/", "--keys=1"]);
    assert_eq!(counted(&oarlock).await["prefix"], "/app/");
}
