//! Tests a cluster whose release level does not yet allow ZooKeeper's protocol.

use super::{EPHEMERAL, PERSISTENT, assert_closes_connections, connect, listen_flag};
use oarlock_test_cluster::{Cluster, Oarlock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_port_closes_connections_until_the_release_level_has_risen() {
    let mut cluster = Cluster::prepare(3, &[]);
    for member in &mut cluster.members {
        member.options.flags.push(listen_flag());
    }
    let cluster = oarlock_tests::start_held_at_level(3, cluster).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/old", "kept"]);

    // The leader must not propose a session, and a follower must not forward one.
    for member in &cluster.members {
        assert_closes_connections(member).await;
    }
    assert!(oarlock.json_lines(&["session", "ls"]).is_empty());

    oarlock.text(&["upgrade", "resume"]);
    cluster.wait_risen().await;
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
    cluster.wait_equal_digests().await;
}
