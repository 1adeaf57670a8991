//! Tests ZooKeeper's clients at a member that has no space or memory for their writes.

use super::{ConnectionObserver, EPHEMERAL, PERSISTENT, connect, listen_flag, start};
use crate::system::{has_mounts, on_disk};
use oarlock_test_cluster::{Cluster, Oarlock, wait_for_line, wait_for_value};
use rand::RngCore;
use std::fs::File;
use std::process::Stdio;
use zookeeper_client::{Client, Error};

/// ZooKeeper's code for a system error.
const SYSTEM_ERROR: Error = Error::UnexpectedErrorCode(-1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_session_outlasts_the_storage_quota() {
    let cluster = start(Cluster::prepare(1, &["--quota-backend-bytes=30000000"])).await;
    session_outlasts_lack_of_space(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn a_session_outlasts_a_full_disk() {
    if !has_mounts() {
        return;
    }
    let mut cluster = Cluster::prepare(1, &[&listen_flag()]);
    let member = &mut cluster.members[0];
    let data = member.options.data_dir.clone();
    let log = File::create(member.log_path()).expect("the cluster's directory is writable");
    std::fs::create_dir(&data).expect("it is new");
    member.start_with(|command| {
        let mut mounted = on_disk(200, &data, &command);
        mounted.stdin(Stdio::null()).stdout(log.try_clone().expect("a second descriptor")).stderr(log);
        mounted
    });
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    session_outlasts_lack_of_space(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_explains_a_full_session_which_goes_on() {
    let cluster = start(Cluster::prepare(1, &["--memory-limit-bytes=256MiB"])).await;
    let member = &cluster.members[0];
    let client = connect(member).await;
    let mut connection = ConnectionObserver::new(&client);

    let path = |number: usize| format!("/{}", format!("{number:04}").repeat(4_000));
    let mut count = 0;
    let error = loop {
        match client.create(&path(count), b"", &EPHEMERAL).await {
            Ok(_) => count += 1,
            Err(error) => break error,
        }
        assert!(count < 600, "the session is never full");
    };

    assert_eq!(error, SYSTEM_ERROR);
    wait_for_line(member.log_path(), &["with SystemError", "this session", "--memory-limit-bytes"]).await;
    client.delete(&path(0), None).await.expect("the session still has its znodes");
    connection.assert_never_lost();
}

/// Creates large children of `/large` until the member refuses one. Returns the number of those that it has accepted.
async fn fill(client: &Client) -> i32 {
    // Random bytes cannot be compressed.
    let mut data = vec![0; 1_000_000];
    for count in 0..300 {
        rand::rng().fill_bytes(&mut data);
        if let Err(error) = client.create(&format!("/large/{count}"), &data, &PERSISTENT).await {
            assert_eq!(error, SYSTEM_ERROR, "after {count} znodes");
            return count;
        }
    }
    panic!("the member accepts more than it has space for");
}

async fn session_outlasts_lack_of_space(cluster: &Cluster) {
    let member = &cluster.members[0];
    let client = connect(member).await;
    let mut connection = ConnectionObserver::new(&client);
    let (alive, _) = client.create("/alive", b"", &EPHEMERAL).await.expect("there is space");
    client.create("/large", b"", &PERSISTENT).await.expect("there is space");
    let count = fill(&client).await;
    assert!(count >= 10, "only {count} znodes were accepted");
    wait_for_line(member.log_path(), &["with SystemError", "delete keys and compact"]).await;

    // New sessions need no space, and the refused write has had no effect.
    let other = connect(member).await;
    assert_eq!(other.get_data("/large").await.expect("reads go on").1.num_children, count);

    // A deletion is accepted although it is sent right behind a write that may be refused.
    let write = client.create("/small", b"", &PERSISTENT);
    let deletion = client.delete("/large/0", None);
    let (write, deletion) = tokio::join!(write, deletion);
    assert_eq!(deletion, Ok(()));
    match write {
        Err(error) => assert_eq!((error, client.check_stat("/small").await), (SYSTEM_ERROR, Ok(None))),
        // The storage engine has freed some space meanwhile.
        Ok((stat, _)) => assert_eq!(client.check_stat("/small").await, Ok(Some(stat))),
    }

    for number in 1..count {
        client.delete(&format!("/large/{number}"), None).await.expect("deletions need no space");
    }
    Oarlock::new(&cluster.endpoints()).text(&["compact"]);
    let create = async || client.create("/after", b"", &PERSISTENT).await.map(drop);
    assert_eq!(wait_for_value(create, |result| *result != Err(SYSTEM_ERROR)).await, Ok(()));
    assert_eq!(client.check_stat("/alive").await, Ok(Some(alive)));
    connection.assert_never_lost();
}
