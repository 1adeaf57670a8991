//! Tests what a restored snapshot keeps of znodes and of ZooKeeper's sessions.

use super::{EPHEMERAL, PERSISTENT, assert_expired, connect, start};
use oarlock_test_cluster::{Cluster, Oarlock};
use zookeeper_client::{Acls, CreateMode, CreateOptions, Error};

const PRIVATE: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::creator_all());
const SEQUENTIAL: CreateOptions<'static> = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
const LOGIN: &[u8] = b"app:secret";

/// Starts a new cluster of three members from a snapshot.
async fn restore(file: &str) -> Cluster {
    let cluster = Cluster::prepare(3, &[]);
    for member in &cluster.members {
        let options = &member.options;
        let directory = options.data_dir.to_string_lossy();
        let place = ["snapshot", "restore", file, "--data-dir", &directory, "--name", member.name()];
        let founders =
            ["--initial-cluster", &options.initial_cluster, "--initial-cluster-token=restored", "--pause=1s"];
        Oarlock::new(&[]).text(&[place.as_slice(), &founders].concat());
    }
    start(cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_restore_keeps_znodes_with_their_acls_ends_sessions_and_raises_the_zxid() {
    let mut old = start(Cluster::prepare(1, &[])).await;
    let owner = connect(&old.members[0]).await;
    owner.auth("digest", LOGIN).await.expect("every password is accepted");
    owner.create("/private", b"1", &PRIVATE).await.expect("it is new");
    owner.set_data("/private", b"2", None).await.expect("the owner may write");
    let acl_and_stat = owner.get_acl("/private").await.expect("the owner may read");
    owner.create("/queue", b"", &PERSISTENT).await.expect("it is new");
    owner.create("/queue/item-", b"", &SEQUENTIAL).await.expect("its parent exists");
    owner.create("/queue/consumer", b"", &EPHEMERAL).await.expect("it is new");
    let file = old.directory().join("backup").display().to_string();
    Oarlock::new(&old.endpoints()).text(&["snapshot", "save", &file]);
    let (lost, _) = owner.create("/lost", b"", &PERSISTENT).await.expect("it is new");
    old.members[0].kill();

    let new = restore(&file).await;
    for member in &new.members {
        assert_expired(owner.session(), member).await;
        let client = connect(member).await;
        assert_eq!(client.get_data("/private").await, Err(Error::NoAuth));
        client.auth("digest", LOGIN).await.expect("every password is accepted");
        assert_eq!(client.get_data("/private").await.expect("the login is the same").0, b"2");
        assert_eq!(client.get_acl("/private").await.as_ref(), Ok(&acl_and_stat));
        assert_eq!(client.list_children("/queue").await.expect("it exists"), ["item-0000000000"]);
        assert_eq!(client.check_stat("/lost").await, Ok(None));
    }
    let client = connect(&new.members[0]).await;
    let (item, sequence) = client.create("/queue/item-", b"", &SEQUENTIAL).await.expect("its parent exists");
    assert_eq!(sequence.into_i64(), 2, "two children were created before the snapshot");
    // The margin is for writes that the snapshot lacks, and whose zxids clients have seen.
    assert!(item.czxid > lost.czxid + 100_000_000, "{item:?} after {lost:?}");
    new.wait_equal_digests().await;
}
