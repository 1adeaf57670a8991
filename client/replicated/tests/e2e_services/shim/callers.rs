//! Tests of a shim with replicated services as callers: owners with their epochs, and replicas that vote.

use super::service::{reply, serve};
use super::tls::identity;
use crate::harness::{CallResponse, CannedServer, ServerCluster, caller, own_address, request, send};
use futures::future::join_all;
use http::{Method, StatusCode};
use oarlock_client::pool::{Assignment, Policy, Shards, slot_name, slot_of};
use oarlock_client::wire::permission::{Kind, Right};
use oarlock_client::{Client, Credentials, Tls, prefix};
use oarlock_replicated::shim::Operator;
use oarlock_test_cluster::{PATIENCE, eventually, wait_for_value};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npaid";

async fn call(to: SocketAddr, id: &str, more: &[(&str, &str)], body: &str) -> CallResponse {
    let headers = [&[("oarlock-call", id)], more].concat();
    send(request(to, Method::POST, "/pay", &headers, body)).await.expect("the shim answers")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_owner_calls_under_its_epoch_while_its_request_is_open() {
    let cluster = ServerCluster::start().await;
    let client = &cluster.client;
    client.pools().create("/replicated/shop", Shards::Slots(256), Policy::default()).await.expect("a pool");
    let session = client.session().open().await.expect("the cluster serves");
    let mut member =
        session.pool("/replicated/shop").join("a").address("a:1").start().await.expect("it joins");
    let slot = slot_name(slot_of("k", 256));
    let epoch = loop {
        let assignment = member.next().await.expect("it is a member").expect("it may be");
        if let Assignment::Assigned { shard, token } = assignment
            && shard == slot
        {
            break token.revision.to_string();
        }
    };
    let mut backend = CannedServer::serve(vec![OK.to_owned(); 3]).await;
    let shim =
        cluster.shim("bank", backend.address, |shim| shim.caller("shop".parse().expect("a name"))).await;
    let to = shim.address();
    let own = [("oarlock-epoch", epoch.as_str())];

    assert_eq!(call(to, "shop/k/r/0", &own, "5").await.status, StatusCode::GONE, "no request is open");
    client.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    assert_eq!(call(to, "shop/k/r/0", &[], "5").await.status, StatusCode::BAD_REQUEST, "it shows no epoch");
    let old = call(to, "shop/k/r/0", &[("oarlock-epoch", "1")], "5").await;
    assert_eq!(
        (old.status, old.said.as_deref()),
        (StatusCode::PRECONDITION_FAILED, Some("refused")),
        "{old:?}"
    );
    assert_eq!(backend.requests().len(), 0);

    for _ in 0..2 {
        assert_eq!(call(to, "shop/k/r/0", &own, "5").await.body, "paid");
    }
    let requests = backend.requests();
    assert!(requests.len() == 1 && requests[0].contains("idempotency-key: shop/k/r/0"), "{requests:?}");
    let other = call(to, "shop/k/r/0", &own, "6").await;
    assert_eq!((other.status, other.said.as_deref()), (StatusCode::CONFLICT, Some("refused")));

    // The response is in the journal, and the call is acknowledged, so a late copy is refused.
    client.put("/replicated/shop/calls/k/r/000000", "{}").await.expect("written");
    let acknowledge = request(to, Method::DELETE, "/oarlock/calls/shop/k/r", &[], "");
    assert_eq!(send(acknowledge).await.expect("an answer").status, StatusCode::NO_CONTENT);
    assert_eq!(call(to, "shop/k/r/0", &own, "5").await.status, StatusCode::GONE);
    assert_eq!(call(to, "shop/k/r/1", &own, "5").await.body, "paid", "the next call of the same request");
    assert_eq!(backend.requests().len(), 1);
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn replicas_vote_and_whoever_differs_is_told_so() {
    let cluster = ServerCluster::start().await;
    cluster.client.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    let mut backend = CannedServer::serve(vec![OK.to_owned(); 3]).await;
    let shims = [0, 1].map(|_| {
        cluster.shim("bank", backend.address, |shim| shim.caller("shop=2of3".parse().expect("a quorum")))
    });
    let shims = join_all(shims).await;
    for (round, at) in [[0, 0, 0], [0, 1, 0], [1, 0, 1]].into_iter().enumerate() {
        let id = format!("shop/k/r/{round}");
        let votes = [("a", "5"), ("b", "5"), ("c", "6")].into_iter().zip(at).map(|((replica, body), at)| {
            let (to, id) = (shims[at].address(), &id);
            // Votes must be sent again until each shim has learnt of the other.
            wait_for_value(
                async move || call(to, id, &[("oarlock-replica", replica)], body).await,
                CallResponse::is_final,
            )
        });
        let told = join_all(votes).await;
        assert!(told[0].body == "paid" && told[1] == told[0], "{told:?}");
        assert_eq!(
            (told[2].status, told[2].said.as_deref()),
            (StatusCode::CONFLICT, Some("refused")),
            "{told:?}"
        );
        assert_eq!(backend.requests().len(), 1);
    }
    let alone = call(shims[0].address(), "shop/k/r/7", &[("oarlock-replica", "a")], "5").await;
    assert_eq!((alone.status, alone.said.as_deref()), (StatusCode::CONFLICT, Some("again")), "{alone:?}");
    assert!(alone.body.contains("\"replicas\":[\"a\"]"), "{alone:?}");
    assert_eq!(backend.requests().len(), 0);
    join_all(shims.into_iter().map(|shim| shim.stop())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_error_of_a_proxy_between_two_shims_is_no_answer_to_a_vote() {
    let cluster = ServerCluster::start().await;
    cluster.client.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    let backend = serve(async |_| reply(StatusCode::OK, "paid")).await;
    let proxy = format!("http://{}", serve(async |_| reply(StatusCode::GATEWAY_TIMEOUT, "nginx")).await);
    let shop = || "shop=1of1".parse().expect("a quorum");
    let far = cluster.shim("bank", backend, |shim| shim.caller(shop()).advertise(&proxy)).await;
    let near = cluster.shim("bank", backend, |shim| shim.caller(shop())).await;

    // The far shim counts the votes for about half of the calls.
    let step = AtomicUsize::new(0);
    let vote = async || {
        let id = format!("shop/k/r/{}", step.fetch_add(1, Relaxed));
        call(near.address(), &id, &[("oarlock-replica", "a")], "5").await
    };
    let passed = wait_for_value(vote, |response| response.body != "paid").await;
    assert!(!passed.is_final() && passed.body.contains("status 504"), "{passed:?}");
    join_all([far.stop(), near.stop()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn each_reply_to_a_call_of_a_service_says_that_a_shim_is_there() {
    let cluster = ServerCluster::start().await;
    cluster.client.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    let liar = "HTTP/1.1 200 OK\r\noarlock-shim-version: 9\r\ncontent-length: 4\r\n\r\npaid";
    let backend = CannedServer::serve(vec![liar.to_owned(); 2]).await;
    let shim =
        cluster.shim("bank", backend.address, |shim| shim.caller("shop=1of1".parse().expect("one"))).await;
    let version = async |headers: &[(&str, &str)]| {
        let reply = caller().request(request(shim.address(), Method::POST, "/pay", headers, "5")).await;
        reply.expect("the shim answers").headers().get("oarlock-shim-version").cloned()
    };
    let shop = ("oarlock-call", "shop/k/r/0");
    for headers in [vec![shop, ("oarlock-replica", "a")], vec![shop], vec![("oarlock-call", "other/k/r/0")]] {
        assert_eq!(version(&headers).await.expect("a shim is there"), "1", "{headers:?}");
    }
    assert_eq!(version(&[("idempotency-key", "7")]).await, None, "only the shim may say so");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn calls_of_which_nobody_knows_are_listed_until_somebody_clears_them() {
    let cluster = ServerCluster::start().await;
    let backend = CannedServer::serve(vec![String::new(), OK.to_owned()]).await;
    let shim = cluster.shim("the bank", backend.address, |shim| shim).await;
    let told = crate::harness::pay(shim.address(), "order 7", "5").await;
    assert_eq!(told.said.as_deref(), Some("unknown"));
    crate::harness::pay(shim.address(), "order 8", "5").await;
    let operator = Operator::new(&cluster.client, "the bank", None);
    let listed = operator.unknown().await.expect("the cluster serves");
    assert!(listed.len() == 1 && listed[0].path == "/pay" && listed[0].why.contains("broke"), "{listed:?}");
    let names = oarlock_replicated::shim::operator::names(&cluster.client).await.expect("the cluster serves");
    assert_eq!(names, ["the bank"]);
    assert!(operator.clear("order 7").await.is_err(), "that is no id");
    assert!(operator.clear(&listed[0].id).await.expect("it is listed"));
    assert!(!operator.clear(&listed[0].id).await.expect("an id"), "not any more");
    assert_eq!(crate::harness::pay(shim.address(), "order 7", "5").await, told, "the caller hears the same");
    eventually("the list is empty", async || operator.unknown().await.is_ok_and(|listed| listed.is_empty()))
        .await;
    shim.stop().await;
}

/// Sends a request to the JSON gateway, as curl does.
async fn administer(cluster: &ServerCluster, what: &str, body: &str) -> serde_json::Value {
    let to = cluster.urls[0].trim_start_matches("http://").parse().expect("an address");
    let told =
        send(request(to, Method::POST, &format!("/v3/auth/{what}"), &[], body)).await.expect("an answer");
    assert_eq!(told.status, StatusCode::OK, "{what}: {told:?}");
    serde_json::from_str(&told.body).expect("JSON")
}

/// Creates the user `shop`, who may write below the root of that service, and the user `other`, who may not. Then
/// enables authentication.
async fn authenticate(cluster: &ServerCluster) -> [String; 2] {
    let permission =
        r#"{"permType": 2, "key": "L3JlcGxpY2F0ZWQvc2hvcC8=", "range_end": "L3JlcGxpY2F0ZWQvc2hvcDA="}"#;
    for (what, body) in [
        ("user/add", r#"{"name": "root", "password": "secret"}"#.to_owned()),
        ("user/grant", r#"{"user": "root", "role": "root"}"#.to_owned()),
        ("role/add", r#"{"name": "shop"}"#.to_owned()),
        ("role/grant", format!(r#"{{"name": "shop", "perm": {permission}}}"#)),
        ("user/add", r#"{"name": "shop", "password": "secret"}"#.to_owned()),
        ("user/grant", r#"{"user": "shop", "role": "shop"}"#.to_owned()),
        ("user/add", r#"{"name": "other", "password": "secret"}"#.to_owned()),
        ("enable", "{}".to_owned()),
    ] {
        administer(cluster, what, &body).await;
    }
    let tokens = ["shop", "other"].map(|name| async move {
        let body = format!(r#"{{"name": "{name}", "password": "secret"}}"#);
        administer(cluster, "authenticate", &body).await["token"].as_str().expect("a token").to_owned()
    });
    join_all(tokens).await.try_into().expect("two")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_service_is_whoever_may_write_below_its_root() {
    let mut cluster = ServerCluster::start().await;
    let root = Credentials::password("root", "secret");
    cluster.client = Client::builder()
        .deadline(PATIENCE)
        .credentials(root)
        .connect_lazy([&cluster.urls[0]])
        .expect("a URL");
    cluster.client.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    let [shop, other] = authenticate(&cluster).await;
    let mut backend = CannedServer::serve(vec![OK.to_owned(); 3]).await;
    let shim =
        cluster.shim("bank", backend.address, |shim| shim.caller("shop=1of1".parse().expect("one"))).await;
    check_tokens(shim.address(), &shop, &other).await;
    let requests = backend.requests();
    assert!(requests.len() == 2 && !requests.concat().contains("oarlock-token"), "{requests:?}");
    shim.stop().await;
}

/// Makes calls without a token, with an invalid one, and with the tokens of the users `shop` and `other`.
async fn check_tokens(to: SocketAddr, shop: &str, other: &str) {
    for (token, status) in [
        (None, StatusCode::UNAUTHORIZED),
        (Some("expired"), StatusCode::UNAUTHORIZED),
        (Some(other), StatusCode::FORBIDDEN),
        (Some(shop), StatusCode::OK),
    ] {
        let token = token.map(|token| ("oarlock-token", token));
        let headers: Vec<_> = [("oarlock-replica", "a")].into_iter().chain(token).collect();
        let told = call(to, "shop/k/r/0", &headers, "5").await;
        assert_eq!(told.status, status, "{told:?}");
        // Any user may make calls with an idempotency key.
        let headers: Vec<_> = [("idempotency-key", "7")].into_iter().chain(token).collect();
        let told = send(request(to, Method::POST, "/pay", &headers, "5")).await.expect("the shim answers");
        let expected = if status == StatusCode::FORBIDDEN { StatusCode::OK } else { status };
        assert_eq!(told.status, expected, "{told:?}");
    }
}

/// Starts a proxy in front of a server. Returns its address and the number of its connections.
async fn counting_proxy(server: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(own_address()).await.expect("the address is free");
    let address = listener.local_addr().expect("it listens");
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            counted.fetch_add(1, Relaxed);
            tokio::spawn(async move {
                let mut far = TcpStream::connect(server).await.expect("it listens");
                copy_bidirectional(&mut near, &mut far).await.ok();
            });
        }
    });
    (address, connections)
}

/// The certificate of the shim belongs to the user `root`, who may do everything. Its callers may not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn tokens_are_checked_over_the_shims_own_connection_with_tls() {
    const REFUSED: usize = 10;
    let directory = tempfile::tempdir().expect("temporary files can be written");
    let own = identity(&directory, "root");
    let mut cluster = ServerCluster::with_certificate(&own.certificate, &own.key).await;
    let server = cluster.urls[0].trim_start_matches("https://").parse().expect("an address");
    let (proxy, connections) = counting_proxy(server).await;
    let tls = Tls::new().authorities(&own.certificate).certificate(&own.certificate, &own.key);
    let builder = Client::builder().tls(tls).deadline(PATIENCE).discover(false);
    cluster.client = builder.clone().connect_lazy([format!("https://{proxy}")]).expect("a URL");

    let root = &cluster.client;
    root.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    root.add_role("shop").await.expect("added");
    let keys = prefix("/replicated/shop/");
    root.grant_permission("shop", Right::ReadWrite, Kind::Any, keys).await.expect("granted");
    for (user, role) in [("root", Some("root")), ("shop", Some("shop")), ("other", None)] {
        root.add_user(user, Some("secret")).await.expect("added");
        if let Some(role) = role {
            root.grant_role(user, role).await.expect("granted");
        }
    }
    root.enable_auth().await.expect("root is a user");
    let token = async |user: &str| {
        let builder = builder.clone().credentials(Credentials::password(user, "secret"));
        let client = builder.connect_lazy(&cluster.urls).expect("a URL");
        client.token().await.expect("the password is right").expect("authentication is on")
    };
    let (shop, other) = (token("shop").await, token("other").await);

    let backend = CannedServer::serve(vec![OK.to_owned(); 2]).await;
    let shim =
        cluster.shim("bank", backend.address, |shim| shim.caller("shop=1of1".parse().expect("one"))).await;
    check_tokens(shim.address(), &shop, &other).await;
    let before = connections.load(Relaxed);
    let headers = [("oarlock-replica", "a"), ("oarlock-token", other.as_str())];
    for _ in 0..REFUSED {
        let told = call(shim.address(), "shop/k/r/1", &headers, "5").await;
        assert_eq!(told.status, StatusCode::FORBIDDEN, "{told:?}");
    }
    // On a busy machine, the shim may have lost its connection.
    assert!(connections.load(Relaxed) - before < REFUSED, "a connection for each refused call");
    shim.stop().await;
}
