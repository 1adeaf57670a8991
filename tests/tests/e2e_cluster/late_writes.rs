//! Tests writes of which a copy is still on its way when the call ends.

use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, PATIENCE, TestProxy, eventually};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_copy_that_arrives_after_its_name_was_forgotten_has_no_effect() {
    const LATE: Duration = Duration::from_secs(13);
    let cluster = Cluster::start(1, &[]).await;
    let port = cluster.members[0].options.client_port;
    let proxies = [TestProxy::start(port).await, TestProxy::start(port).await];
    let builder = Client::builder().discover(false).remember_writes(Some(Duration::from_secs(1)));
    let urls = proxies.iter().map(|proxy| proxy.url.clone());
    let client = builder.deadline(Duration::from_secs(5)).connect(urls).await.expect("it serves");
    client.put("/counter", "0").await.expect("it serves");

    let slow = proxies.iter().find(|proxy| proxy.url == client.endpoint()).expect("it knows no other");
    slow.delay(LATE, Duration::ZERO);
    assert_eq!(client.add("/counter", 1).await.expect("the other link works"), 1);
    let applied = || async { cluster.members[0].status().await.expect("it runs").applied_index };
    let before = applied().await;
    tokio::time::sleep(LATE + Duration::from_secs(1)).await;
    eventually("the late copy has reached the log", async || applied().await > before).await;
    assert_eq!(client.get("/counter").await.expect("it serves").expect("it exists").text(), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_write_that_waits_in_a_paused_member_is_unknown_whatever_the_others_say() {
    let mut cluster = Cluster::start(3, &[]).await;
    let client = Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await.expect("it serves");
    client.put("/counter", "0").await.expect("it serves");
    let in_use =
        cluster.members.iter().position(|member| member.client_url() == client.endpoint()).expect("a member");
    cluster.members[in_use].pause();
    (1..3).for_each(|step| cluster.members[(in_use + step) % 3].kill());
    let hasty = client.with_deadline(Duration::from_secs(3));
    let error = hasty.add("/counter", 1).await.expect_err("there is no majority");
    assert!(!error.had_no_effect(), "{error:?}");
}
