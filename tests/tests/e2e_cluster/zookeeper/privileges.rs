//! Tests that a setting which widens access waits for its release level, and keeps the members' states equal.

use super::{connect, listen_flag};
use oarlock_test_cluster::{Cluster, Oarlock, PATIENCE};
use zookeeper_client::{Acls, CreateMode, Error, EventType};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skipping_acls_begins_with_level_5_and_only_at_members_with_the_setting() {
    let mut cluster = Cluster::prepare(3, &[]);
    for (member, skipped) in cluster.members.iter_mut().zip(["none", "exists", "all"]) {
        member.options.flags.extend([listen_flag(), format!("--zookeeper-skip-acl={skipped}")]);
    }
    let cluster = oarlock_tests::start_held_at_level(4, cluster).await;
    let owner = connect(&cluster.members[0]).await;
    owner.auth("digest", b"app:secret").await.unwrap();
    owner.create("/closed", b"", &CreateMode::Persistent.with_acls(Acls::creator_all())).await.unwrap();
    let strangers = futures::future::join_all(cluster.members.iter().map(connect)).await;
    for stranger in &strangers {
        assert_eq!(stranger.set_data("/closed", b"", None).await, Err(Error::NoAuth));
        assert_eq!(stranger.check_stat("/closed").await, Err(Error::NoAuth));
    }

    Oarlock::new(&cluster.endpoints()).text(&["upgrade", "resume"]);
    cluster.wait_risen().await;
    let (_, watch) = strangers[1].check_and_watch_stat("/closed").await.unwrap();
    for (stranger, expected) in strangers.iter().zip([[false; 3], [true, false, false], [true; 3]]) {
        let permitted = [
            stranger.check_stat("/closed").await.is_ok(),
            stranger.get_data("/closed").await.is_ok(),
            stranger.set_data("/closed", b"", None).await.is_ok(),
        ];
        assert_eq!(permitted, expected);
    }
    let event = tokio::time::timeout(PATIENCE, watch.changed()).await.unwrap();
    assert_eq!(event.event_type, EventType::NodeDataChanged);
    cluster.wait_equal_digests().await;
}
