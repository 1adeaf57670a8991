//! Tests of replicated services with TLS, to called services and between replicas.

use super::client::HttpClient;
use crate::harness::{ServerCluster, own_address};
use axum::Router;
use axum::body::Body;
use axum::routing::any;
use http::{Request, StatusCode};
use hyper_util::client::legacy::Client as Http;
use hyper_util::rt::TokioExecutor;
use oarlock_replicated::service::Running;
use oarlock_replicated::{Backend, Ctx, Request as Call, Result, ServerCertificate, Service, Tls};
use oarlock_test_cluster::eventually;
use oarlock_tls::http::Connector;
use oarlock_tls::listener::HttpListener;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpListener;

/// Directory for self-signed certificates.
struct Files(TempDir);

impl Files {
    /// Creates a certificate for these addresses of this machine, and its key.
    fn identity(&self, name: &str, addresses: &[SocketAddr]) -> (PathBuf, PathBuf) {
        let names: Vec<String> = addresses.iter().map(|address| address.ip().to_string()).collect();
        let made = rcgen::generate_simple_self_signed(names).expect("made");
        let path = |end: &str| self.0.path().join(format!("{name}.{end}"));
        std::fs::write(path("crt"), made.cert.pem()).expect("written");
        std::fs::write(path("key"), made.signing_key.serialize_pem()).expect("written");
        (path("crt"), path("key"))
    }
}

async fn order(ctx: Ctx, (): ()) -> Result<String> {
    Ok(ctx.call("bank", Call::post("/pay", &1)).await?.text().into_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn services_are_called_over_https_and_certificates_are_looked_at() {
    let cluster = ServerCluster::start().await;
    let files = Files(tempfile::tempdir().expect("temporary files can be written"));
    let at = own_address();
    let ((own, key), (shop, shop_key)) = (files.identity("bank", &[at]), files.identity("shop", &[at]));
    let certificate = ServerCertificate::new(&own, key).client_authorities(&shop);
    let listener = TcpListener::bind(at).await.expect("the address is free");
    let listener = HttpListener::new(listener, Some(certificate)).expect("the files are good");
    let routes = Router::new().fallback(any(async || "paid"));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    let told = Arc::new(Mutex::new(Vec::new()));
    let start = async |name: &str, tls: Tls| {
        let (bank, told) = (Backend::plain(format!("https://{at}")).tls(tls), told.clone());
        let service =
            Service::new(&cluster.session().await, name).backend("bank", bank).handler("buy", order);
        let service = service.on_report(move |what| told.lock().expect("whole").push(what.to_owned()));
        service.patience(Duration::from_millis(500)).start().await.expect("it can start")
    };
    let shown = Tls::new().certificate(shop, shop_key);
    for (name, tls) in
        [("one", shown.clone().authorities(&own)), ("two", shown.clone().without_verification())]
    {
        let service = start(name, tls).await;
        let reply = HttpClient::new().reply(&[service.address()], "/buy/anna", "1", "").await;
        assert_eq!(reply, (200, "\"paid\"".to_owned()), "{name}");
    }
    // Nothing was sent, so the request continues when the setting is corrected.
    for (name, tls, why) in
        [("three", shown, "not trusted"), ("four", Tls::new().authorities(&own), "asks for a certificate")]
    {
        let service = start(name, tls).await;
        HttpClient::new().accepted(service.address(), "/buy/anna", "1", "", why).await;
        let told = told.lock().expect("whole").clone();
        assert!(told.iter().any(|what| what.contains(why)), "{name}: {told:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn replicas_pass_requests_on_over_tls() {
    let cluster = ServerCluster::start().await;
    let files = Files(tempfile::tempdir().expect("temporary files can be written"));
    let addresses = [own_address(), own_address()];
    let (own, key) = files.identity("shop", &addresses);
    let mut replicas: Vec<Running> = Vec::new();
    for at in addresses {
        let greet = |ctx: Ctx, (): ()| async move { Result::Ok(ctx.key().to_owned()) };
        let shop =
            Service::new(&cluster.session().await, "shop").handler("greet", greet).listen(at.to_string());
        let shop =
            shop.certificate(ServerCertificate::new(&own, &key)).replicas_tls(Tls::new().authorities(&own));
        replicas.push(shop.start().await.expect("it can start"));
    }
    let client = Http::builder(TokioExecutor::new());
    let client = client.build::<_, Body>(Connector::new(&Tls::new().authorities(&own), None));
    let mut passed = 0;
    eventually("requests were passed on", async || {
        for number in 0..20 {
            let request = Request::post(format!("https://{}/greet/{number}", addresses[number % 2]));
            let request = request.header("idempotency-key", "1").body(Body::empty()).expect("a request");
            let reply = client.request(request).await.expect("it listens");
            assert_eq!(reply.status(), StatusCode::OK);
            let owner = reply.headers().get("oarlock-owner");
            passed += usize::from(owner.is_some_and(|owner| owner.as_bytes().starts_with(b"https://127.")));
        }
        passed > 0
    })
    .await;
}
