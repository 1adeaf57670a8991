//! Tests of operators who find out the outcomes of calls, and of settings that they correct.

use super::service::{reply, serve};
use crate::harness::{CannedServer, ServerCluster, own_address, pay, request, send};
use http::{Method, StatusCode};
use oarlock_replicated::shim::{CallOutcome, CallProgress, Event, Operator, SettleEffect, SettleError};
use oarlock_test_cluster::{PATIENCE, eventually};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::io::AsyncReadExt;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npaid";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn what_somebody_has_found_out_is_the_answer() {
    let cluster = ServerCluster::start().await;
    let backend = CannedServer::serve(vec![String::new(), String::new(), OK.to_owned()]).await;
    let shim = cluster.shim("bank", backend.address, |shim| shim).await;
    let to = shim.address();
    let operator = Operator::new(&cluster.client, "bank", None);
    for key in ["7", "8"] {
        assert_eq!(pay(to, key, "5").await.said.as_deref(), Some("unknown"));
    }
    let executed = || CallOutcome::Executed {
        status: StatusCode::CREATED,
        headers: vec![("x-payment".parse().expect("a name"), "12".parse().expect("a value"))],
        body: "found".into(),
    };
    operator.settle("keys/7", executed()).await.expect("nobody knew");
    let told = pay(to, "7", "5").await;
    assert_eq!((told.status, &*told.body, told.said), (StatusCode::CREATED, "found", None));
    let again = operator.settle("keys/7", CallOutcome::NotExecuted).await;
    assert!(matches!(again, Err(SettleError::Answered { status: Some(201), .. })), "{again:?}");

    let listed = operator.open_calls().await.expect("the cluster serves");
    assert!(listed.len() == 1 && listed[0].id == "keys/8", "{listed:?}");
    assert!(matches!(listed[0].progress, CallProgress::Unknown(_)));
    operator.settle_as_listed(&listed[0], CallOutcome::NotExecuted).await.expect("nobody knew");
    assert_eq!(pay(to, "8", "5").await.body, "paid", "it is sent again");
    let old = operator.settle_as_listed(&listed[0], CallOutcome::NotExecuted).await;
    assert!(matches!(old, Err(SettleError::Changed(_))), "it was paid since: {old:?}");
    let missing = operator.settle("keys/9", executed()).await;
    assert!(matches!(missing, Err(SettleError::Missing(_))), "{missing:?}");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn calls_are_listed_while_they_are_under_way_and_while_they_wait() {
    let cluster = ServerCluster::start().await;
    let listener = tokio::net::TcpListener::bind(own_address()).await.expect("free");
    let address = listener.local_addr().expect("it listens");
    let route = "/pay=repeat".parse().expect("a route");
    let shim = cluster.shim("slow", address, |shim| shim.route(route).timeout(PATIENCE)).await;
    let operator = Operator::new(&cluster.client, "slow", None);
    let to = shim.address();
    let call = tokio::spawn(async move { pay(to, "7", "5").await });
    eventually("it is under way", async || {
        let open = operator.open_calls().await.expect("the cluster serves");
        open.first().is_some_and(|call| call.progress == CallProgress::UnderWay)
    })
    .await;
    let early = operator.settle("keys/7", CallOutcome::NotExecuted).await;
    assert!(matches!(early, Err(SettleError::UnderWay(_))), "{early:?}");
    // From now on, the service breaks the connection of each attempt.
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            connection.read_u8().await.ok();
        }
    });
    assert_eq!(call.await.expect("it does not panic").said.as_deref(), Some("again"));
    let open = operator.open_calls().await.expect("the cluster serves");
    let waits = matches!(&open[0].progress, CallProgress::Waiting(why) if why.contains("broke"));
    assert!(open.len() == 1 && waits, "{open:?}");
    let executed = CallOutcome::Executed { status: StatusCode::OK, headers: Vec::new(), body: "done".into() };
    operator.settle("keys/7", executed).await.expect("somebody has found out");
    assert_eq!(pay(to, "7", "5").await.body, "done");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_wrong_setting_ends_no_call_of_a_service_and_is_told_once() {
    let cluster = ServerCluster::start().await;
    let mut backend = CannedServer::serve(vec![OK.to_owned()]).await;
    for (name, caller, headers) in [
        ("unknown", "other", vec![("oarlock-epoch", "1")]),
        ("votes", "shop=2of3", vec![("oarlock-epoch", "1")]),
        ("does not vote", "shop", vec![("oarlock-replica", "a")]),
    ] {
        let events = Arc::new(Mutex::new(Vec::new()));
        let told = events.clone();
        let tell = move |event: &Event| told.lock().expect("no test panics here").push(event.clone());
        let caller = caller.parse().expect(caller);
        let shim = cluster.shim(name, backend.address, |shim| shim.caller(caller).on_event(tell)).await;
        for _ in 0..2 {
            let headers = [&[("oarlock-call", "shop/k/r/0")], &headers[..]].concat();
            let call = request(shim.address(), Method::POST, "/pay", &headers, "5");
            let answer = send(call).await.expect("the shim answers");
            assert_eq!(answer.said.as_deref(), Some("again"), "{name}: {answer:?}");
            assert!(answer.body.contains("--caller shop"), "{name}: {answer:?}");
        }
        let events = events.lock().expect("no test panics here").clone();
        assert!(matches!(events[..], [Event::Misconfigured { .. }]), "{name}: {events:?}");
        shim.stop().await;
    }
    assert_eq!(backend.requests().len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn settling_a_call_that_no_caller_waits_for_clears_it() {
    let cluster = ServerCluster::start().await;
    cluster.client.put("/replicated/shop/requests/k/r", "{}").await.expect("written");
    let backend = CannedServer::serve(vec![String::new(); 2]).await;
    let shop = "shop=1of1".parse().expect("a quorum");
    let shim = cluster.shim("bank", backend.address, |shim| shim.caller(shop)).await;
    let operator = Operator::new(&cluster.client, "bank", None);

    for (id, headers) in [
        ("calls/shop/k/r/0", &[("oarlock-call", "shop/k/r/0"), ("oarlock-replica", "a")][..]),
        ("keys/7", &[("idempotency-key", "7")]),
    ] {
        let call = send(request(shim.address(), Method::POST, "/pay", headers, "5")).await;
        assert_eq!(call.expect("the shim answers").said.as_deref(), Some("unknown"));
        let acknowledged =
            send(request(shim.address(), Method::DELETE, &format!("/oarlock/{id}"), &[], "")).await;
        assert_eq!(acknowledged.expect("the shim answers").status, StatusCode::NO_CONTENT);

        let effect = operator.settle_with_effect(id, CallOutcome::NotExecuted).await;
        assert_eq!(effect.expect(id), SettleEffect::Cleared);
        assert_eq!(operator.open_calls().await.expect("the cluster serves"), []);
    }
    assert_eq!(pay(shim.address(), "7", "5").await.status, StatusCode::GONE, "a late copy is still refused");
    shim.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_call_that_is_sent_again_is_listed_with_the_reason_of_its_interruption() {
    let cluster = ServerCluster::start().await;
    let has_failed = Arc::new(AtomicBool::new(false));
    let backend = serve(move |_| {
        let hangs = has_failed.swap(true, Relaxed);
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            reply(StatusCode::GATEWAY_TIMEOUT, "nginx")
        }
    })
    .await;
    let route = "/pay=repeat".parse().expect("a route");
    let shim = cluster.shim("bank", backend, |shim| shim.route(route).timeout(PATIENCE)).await;
    let operator = Operator::new(&cluster.client, "bank", None);
    let list = async || operator.open_calls().await.expect("the cluster serves").remove(0);
    let to = shim.address();

    assert!(!pay(to, "7", "5").await.is_final());
    let interrupted = list().await;
    let second_copy = tokio::spawn(async move { pay(to, "7", "5").await });
    eventually("it is sent again", async || list().await != interrupted).await;
    let progress = list().await.progress;
    assert!(matches!(&progress, CallProgress::Waiting(why) if why.contains("status 504")), "{progress:?}");
    second_copy.abort();
}
