//! Tests where and for how long tokens are valid, and the logins of a fleet.

use super::login::{Operator, app};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::pending;
use oarlock_client::Client;
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient, lease_client::LeaseClient};
use oarlock_proto::v1::{self, sessions_client::SessionsClient};
use oarlock_test_cluster::{Cluster, MemberProcess, eventually};
use std::time::Duration;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

async fn log_in(channel: &Channel, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest { name: "app".into(), password: password.into() };
    Ok(AuthClient::new(channel.clone()).authenticate(request).await?.into_inner().token)
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
    request
}

async fn etcd_stream(
    channel: &Channel,
    token: &str,
) -> Result<Streaming<pb::LeaseKeepAliveResponse>, Status> {
    let request = with_token(token, pending::<pb::LeaseKeepAliveRequest>());
    Ok(LeaseClient::new(channel.clone()).lease_keep_alive(request).await?.into_inner())
}

async fn native_stream(channel: &Channel, token: &str) -> Result<Streaming<v1::ServerFrame>, Status> {
    let hello = v1::ClientFrame { hello: Some(v1::Hello::default()), ..Default::default() };
    let request = with_token(token, futures::stream::iter([hello]).chain(pending()));
    Ok(SessionsClient::new(channel.clone()).stream(request).await?.into_inner())
}

async fn accepts(member: &MemberProcess, token: &str) -> bool {
    let response = member.http("GET", "/v1/services", &[format!("authorization: {token}")], "").await;
    !response.expect("it answers").starts_with("HTTP/1.1 401")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn a_token_in_use_is_valid_at_all_members_and_after_restarts() {
    let mut cluster = Cluster::start(3, &["--bcrypt-cost=4", "--auth-token-ttl=12"]).await;
    Operator::of(&cluster.members[0]).await.enable().await;
    let channel = cluster.members[0].channel().await.expect("it listens");
    let new_token = async || log_in(&channel, "wonder").await.expect("the right password");
    let used = [new_token().await, new_token().await, new_token().await];
    let _etcd = etcd_stream(&channel, &used[0]).await.expect("a new token");
    let _native = native_stream(&channel, &used[1]).await.expect("a new token");

    // The connection of the idle token stays open.
    let idle = new_token().await;
    let ended = with_token(&idle, futures::stream::empty::<v1::ClientFrame>());
    SessionsClient::new(channel.clone()).stream(ended).await.expect("a new token");
    let put = v1::PutRequest { key: "/app/a".into(), ..Default::default() };
    v1::kv_client::KvClient::new(channel.clone()).put(with_token(&idle, put)).await.expect("a new token");
    let check = async |member: &MemberProcess, when: &str| {
        for (number, token) in used.iter().enumerate() {
            assert!(accepts(member, token).await, "token {number} {when}");
        }
        assert!(!accepts(member, &idle).await, "the idle token {when}");
    };

    cluster.members[2].kill();
    for _ in 0..18 {
        assert!(accepts(&cluster.members[0], &used[2]).await);
        sleep(Duration::from_secs(1)).await;
    }
    check(&cluster.members[1], "at another member").await;
    cluster.members[2].start();
    cluster.wait_ready().await;
    check(&cluster.members[2], "at a member that was down").await;

    cluster.members.iter_mut().for_each(MemberProcess::kill);
    cluster.members.iter_mut().for_each(MemberProcess::start);
    cluster.wait_ready().await;
    check(&cluster.members[0], "after a crash of all members").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_token_that_has_written_expires_unless_a_stream_is_open() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", "--auth-token-ttl=2"]).await;
    Operator::of(&cluster.members[0]).await.enable().await;
    let channel = cluster.members[0].channel().await.expect("it listens");
    let write = async || {
        let token = log_in(&channel, "wonder").await.expect("the right password");
        let put = with_token(&token, v1::PutRequest { key: "/app/a".into(), ..Default::default() });
        v1::kv_client::KvClient::new(channel.clone()).put(put).await.expect("a new token");
        token
    };
    let streaming = write().await;
    let _stream = native_stream(&channel, &streaming).await.expect("a new token");
    let idle = write().await;

    // Each check is a use, so the test cannot poll.
    sleep(Duration::from_secs(4)).await;
    assert!(!accepts(&cluster.members[0], &idle).await);
    assert!(accepts(&cluster.members[0], &streaming).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_token_renews_nothing_and_the_client_has_replaced_it() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", "--auth-token-lifetime=2"]).await;
    Operator::of(&cluster.members[0]).await.enable().await;
    // A search for members would be refused with the old token, and so replace it, too.
    let builder = Client::builder().discover(false).credentials(app());
    let client = builder.connect(cluster.endpoints()).await.expect("the right password");
    let session = client.session().timeout(Duration::from_secs(6)).open().await.expect("any user may");
    let token = async || client.token().await.expect("it has logged in").expect("authentication is on");
    let old = token().await;
    sleep(Duration::from_millis(2_100)).await;

    let channel = cluster.members[0].channel().await.expect("it listens");
    let keep_alive = with_token(&old, v1::KeepAliveRequest { session: session.id() });
    for refusal in [
        SessionsClient::new(channel.clone()).keep_alive(keep_alive).await.err(),
        native_stream(&channel, &old).await.err(),
        etcd_stream(&channel, &old).await.err(),
    ] {
        assert!(refusal.as_ref().is_some_and(|status| status.message().contains("token")), "{refusal:?}");
    }

    // The client makes no call that could be refused.
    eventually("a new token", async || token().await != old).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fleet_logs_in_at_once_until_its_password_changes() {
    let cluster = Cluster::start(1, &[]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    operator.enable().await;
    let channel = cluster.members[0].channel().await.expect("it listens");
    let logins = join_all((0..300).map(|_| log_in(&channel, "wonder"))).await;
    assert_eq!(logins.iter().flatten().count(), 300);

    operator.change_password("app", "land").await;
    log_in(&channel, "wonder").await.expect_err("the old password");
    log_in(&channel, "land").await.expect("the new password");
}
