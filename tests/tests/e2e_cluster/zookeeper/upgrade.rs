//! Tests a rolling upgrade from a release that does not speak ZooKeeper's protocol.

use super::{EPHEMERAL, PERSISTENT, TIMEOUT, assert_closes_connections, connect, listen_flag};
use oarlock_test_cluster::{Cluster, Oarlock, previous};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_port_closes_connections_until_the_release_level_has_risen() {
    let Some(program) = previous() else { return };
    let mut cluster = Cluster::start_with(&program, 3, &[]).await;
    cluster.wait_risen(TIMEOUT).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/old", "kept"]);

    for position in 0..3 {
        if position == 2 {
            // With the hold, the level stays low although all members have the new program.
            Oarlock::new(&cluster.endpoints()[..1]).text(&["upgrade", "hold"]);
        }
        cluster.members[position].options.flags.push(listen_flag());
        cluster.members[position].replace(None, TIMEOUT).await;
        cluster.wait_ready(TIMEOUT).await;
        // A new leader must not propose a session, and a new follower must not forward one to an old leader.
        for leader in [position, 2] {
            cluster.lead(leader).await;
            for member in &cluster.members[..=position] {
                assert_closes_connections(member).await;
            }
        }
        cluster.wait_equal_digests(TIMEOUT).await;
    }
    assert!(oarlock.json_lines(&["session", "ls"]).is_empty());

    oarlock.text(&["upgrade", "resume"]);
    cluster.wait_risen(TIMEOUT).await;
    let mut clients = Vec::new();
    for member in &cluster.members {
        let client = connect(member).await;
        client.mkdir("/members", &PERSISTENT).await.expect("the port serves");
        client.create(&format!("/members/{}", member.name()), b"", &EPHEMERAL).await.expect("it is new");
        clients.push(client);
    }
    for client in &clients {
        client.sync("/").await.expect("there is a leader");
        let mut names = client.list_children("/members").await.expect("it exists");
        names.sort();
        assert_eq!(names, ["n1", "n2", "n3"]);
    }
    assert_eq!(oarlock.text(&["get", "/old"]), "kept");
    cluster.wait_equal_digests(TIMEOUT).await;
}
