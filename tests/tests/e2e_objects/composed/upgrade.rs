//! The calls during a rolling upgrade.

use super::RawClient;
use super::queues::item;
use oarlock_proto::etcd::etcdserverpb::DowngradeRequest;
use oarlock_proto::etcd::etcdserverpb::downgrade_request::DowngradeAction;
use oarlock_proto::v1::{self, ErrorCode};
use oarlock_test_cluster::{Cluster, Oarlock, eventually, previous};
use oarlock_tests::{LEVEL, PREVIOUS_LEVEL};

async fn level(client: &RawClient) -> u64 {
    client.call(v1::GetFeaturesRequest {}).await.release_level.into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn the_calls_are_refused_until_the_level_has_risen() {
    let mut cluster = Cluster::start_with(&previous(), 1, &[]).await;
    let client = RawClient::to(&cluster.members[0]).await;
    let too_old = client.try_call(v1::GetFeaturesRequest {}).await.expect_err("too old");
    assert_eq!(too_old.code(), tonic::Code::Unimplemented);
    assert_eq!(client.try_call(item("")).await.expect_err("too old").code(), tonic::Code::Unimplemented);
    client.call(DowngradeRequest { action: DowngradeAction::Enable.into(), version: "3.5".into() }).await;

    cluster.members[0].replace(None).await;
    cluster.wait_ready().await;
    let client = RawClient::to(&cluster.members[0]).await;
    assert_eq!(level(&client).await, PREVIOUS_LEVEL);
    eventually("the hold is reported", async || client.refused(item("")).await == ErrorCode::Unimplemented)
        .await;

    Oarlock::new(&cluster.endpoints()).text(&["upgrade", "resume"]);
    eventually("the level rises", async || level(&client).await == LEVEL).await;
    client.call(item("")).await;
}
