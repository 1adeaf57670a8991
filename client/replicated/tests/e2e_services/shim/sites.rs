//! Tests that a shim calls its service, and answers its caller, only when its record would survive the loss of a site.

use super::service::{reply, serve};
use crate::harness::{ServerCluster, pay};
use http::StatusCode;
use oarlock_client::site::Coverage;
use oarlock_client::{Client, all};
use oarlock_test_cluster::{NEVER, finished};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Returns the present coverage of the records that name this call.
async fn coverage_of(client: &Client, call: &str) -> Coverage {
    let page = client.range(all()).all().await.expect("it serves");
    let records = page.records.iter().filter(|record| String::from_utf8_lossy(&record.key).contains(call));
    let revision = records.map(|record| record.mod_revision).max().expect("the shim has recorded the call");
    client.coverage(revision, Duration::ZERO).await.expect("it serves")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_shim_waits_for_the_second_site_unless_that_is_silent() {
    let mut cluster = ServerCluster::start().await;
    cluster.add_second_site().await;
    // The observer shares no knowledge with the shim's client. A long wait keeps a busy machine out of the result.
    let observer = Client::builder().discover(false).connect_lazy(&cluster.urls[..1]).expect("a URL");
    let builder = Client::builder().discover(false).covered_wait(NEVER);
    cluster.client = builder.connect_lazy(&cluster.urls[..1]).expect("a URL");
    let at_service = Arc::new(Mutex::new(Vec::new()));
    let (seen, client) = (at_service.clone(), observer.clone());
    let answer = move |request: http::Request<axum::body::Body>| {
        let (seen, client) = (seen.clone(), client.clone());
        async move {
            let call = super::service::body(request).await;
            let coverage = coverage_of(&client, &String::from_utf8_lossy(&call)).await;
            seen.lock().expect("no test panics here").push(coverage);
            reply(StatusCode::OK, "paid")
        }
    };
    let shim = cluster.shim("bank", serve(answer).await, |shim| shim).await;
    let mut at_caller = Vec::new();
    for call in (0..10).map(|number| format!("order-{number}")) {
        assert_eq!(pay(shim.address(), &call, &call).await.body, "paid");
        at_caller.push(coverage_of(&observer, &call).await);
    }
    assert_eq!(at_caller, [Coverage::Covered; 10]);
    assert_eq!(*at_service.lock().expect("no test panics here"), [Coverage::Covered; 10]);

    cluster.kill(1);
    let paid = finished("the site counts as silent", pay(shim.address(), "order-x", "order-x")).await;
    assert_eq!(paid.body, "paid", "{paid:?}");
    assert_eq!(coverage_of(&observer, "order-x").await, Coverage::SiteSilent);
}
