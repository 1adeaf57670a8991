//! Tests of the library's shutdown, and of its gRPC channel, that the scenarios for all libraries do not cover.

use oarlock_client::Client;
use oarlock_client::pool::{Assignment, Policy, Shards};
use oarlock_client::registry::Instance;
use oarlock_test_cluster::{Cluster, NEVER, PATIENCE, TestProxy, eventually, finished};
use std::time::Duration;
use tonic::transport::{Server, server::TcpIncoming};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

async fn connect(url: String) -> Client {
    Client::builder().discover(false).deadline(PATIENCE).connect([url]).await.expect("it serves")
}

#[tokio::test]
async fn the_last_member_saves_its_shard_before_it_leaves() {
    let cluster = Cluster::start(1, &[]).await;
    let client = connect(cluster.members[0].client_url()).await;
    client.pools().create("carts", Shards::Slots(1), Policy::default()).await.expect("it is new");
    let mut member = client.pool("carts").join("a").timeout(NEVER).start().await.expect("it joins");
    let Some(Ok(Assignment::Assigned { shard, token })) = member.next().await else { panic!("no shard") };

    let stopping = client.clone();
    let shutdown = tokio::spawn(async move { stopping.shutdown_within(NEVER).await });
    let drain = finished("the member drains", member.next()).await;
    assert!(matches!(drain, Some(Ok(Assignment::Drain { to: None, .. }))), "{drain:?}");
    client.put("/carts/anna", "saved").guard(token).await.expect("the shard is still owned");
    assert!(!shutdown.is_finished());

    member.release(shard).await.expect("it is owned");
    finished("the shutdown", shutdown).await.expect("no panic").expect("all work has ended");
    assert!(member.next().await.is_none(), "no shard is lost");
}

#[tokio::test]
async fn a_shutdown_closes_sessions_but_leaves_leases() {
    let cluster = Cluster::start(1, &[]).await;
    let client = connect(cluster.members[0].client_url()).await;
    let session = client.with_deadline(PATIENCE).session().timeout(NEVER).open().await.expect("it opens");
    let lease = client.session().timeout(NEVER).lease().open().await.expect("it opens");
    session.put_ephemeral("/ephemeral", "").await.expect("it is written");
    lease.put_ephemeral("/leased", "").await.expect("it is written");

    client.shutdown_within(NEVER).await.expect("there is no work");
    assert!(client.get("/ephemeral").await.expect("reads go on").is_none());
    assert!(client.get("/leased").await.expect("reads go on").is_some());
    assert!(client.session().open().await.expect_err("it is too late").is_shutdown());
}

#[tokio::test]
async fn a_channel_keeps_its_last_instance_when_that_is_cut_off_from_the_cluster() {
    let cluster = Cluster::start(1, &[]).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let here = Instance::new("127.0.0.1", listener.local_addr().expect("bound").port());
    let (_, service) = tonic_health::server::health_reporter();
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(TcpIncoming::from(listener)));

    let proxy = TestProxy::recording(cluster.members[0].options.client_port).await;
    let server = connect(proxy.url.clone()).await;
    let register = server.registry().register("web", "a", here).timeout(Duration::from_secs(1));
    let _registration = register.start().await.expect("it registers");
    let caller = connect(cluster.members[0].client_url()).await;
    let resolver = caller.registry().resolver("web").start().await.expect("it resolves");

    proxy.delay(NEVER, NEVER);
    eventually("the registration expires", async || resolver.usable().is_empty()).await;
    let mut web = HealthClient::new(resolver.channel());
    finished("the call", web.check(HealthCheckRequest::default())).await.expect("the server is alive");
}
