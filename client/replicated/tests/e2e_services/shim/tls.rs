//! Tests of shims that use TLS with their callers and with the service.

use super::service::reply;
use crate::harness::{CallResponse, ServerCluster, own_address};
use axum::Router;
use axum::body::{Body, to_bytes};
use http::{Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use oarlock_replicated::shim::{Running, Shim};
use oarlock_test_cluster::eventually;
use oarlock_tls::Tls;
use oarlock_tls::http::Connector;
use oarlock_tls::listener::{HttpListener, ServerCertificate};
use rcgen::{CertificateParams, DnType, KeyPair};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tempfile::TempDir;
use tokio::net::TcpListener;

/// Self-signed certificate with its key.
pub(super) struct Identity {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

/// Creates a certificate for this machine, with this common name.
pub(super) fn identity(directory: &TempDir, name: &str) -> Identity {
    // Services and shims listen on the test's own address, and members on 127.0.0.1.
    let addresses = [own_address().ip().to_string(), "127.0.0.1".to_owned()];
    let mut wanted = CertificateParams::new(addresses).expect("an address");
    wanted.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().expect("a key");
    let made = wanted.self_signed(&key).expect("made");
    let path = |end: &str| directory.path().join(format!("{name}.{end}"));
    let own = Identity { certificate: path("crt"), key: path("key") };
    std::fs::write(&own.certificate, made.pem()).expect("written");
    std::fs::write(&own.key, key.serialize_pem()).expect("written");
    own
}

/// Starts a bank that accepts only callers with the certificate `friends`. Returns its URL and the number of payments.
async fn bank(own: &Identity, friends: &Identity) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(own_address()).await.expect("the address is free");
    let certificate =
        ServerCertificate::new(&own.certificate, &own.key).client_authorities(&friends.certificate);
    let listener = HttpListener::new(listener, Some(certificate)).expect("the files are good");
    let url = format!("https://{}", listener.address());
    let paid = Arc::new(AtomicUsize::new(0));
    let counted = paid.clone();
    let answer = move || async move {
        reply(StatusCode::OK, format!("payment {}", counted.fetch_add(1, Relaxed) + 1))
    };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });
    (url, paid)
}

/// Makes a payment through a shim that listens with this certificate.
async fn pay(shim: &Running, trusted: &Identity, key: &str) -> CallResponse {
    let connector = Connector::new(&Tls::new().authorities(&trusted.certificate), None);
    let client = Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let request = Request::post(format!("https://{}/pay", shim.address())).header("idempotency-key", key);
    let reply = client.request(request.body(Body::from("5")).expect("well-formed")).await.expect("trusted");
    let said = reply.headers().get("oarlock-shim").map(|said| said.to_str().expect("a word").to_owned());
    let status = reply.status();
    let body = to_bytes(Body::new(reply.into_body()), usize::MAX).await.expect("it is whole");
    CallResponse { status, said, body: String::from_utf8_lossy(&body).into_owned() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_refused_certificate_is_a_call_that_was_not_sent() {
    let cluster = ServerCluster::start().await;
    let directory = tempfile::tempdir().expect("temporary files can be written");
    let [bank_of, shim_of, stranger] = ["bank", "shim", "stranger"].map(|name| identity(&directory, name));
    let (url, paid) = bank(&bank_of, &shim_of).await;
    let start = async |tls: Tls| {
        let shim = Shim::new(&cluster.client, "bank", &url).expect("a URL").backend_tls(tls);
        let shim = shim.certificate(ServerCertificate::new(&shim_of.certificate, &shim_of.key));
        let running = shim.start(own_address()).await.expect("the files are good");
        eventually("the shim has a session", async || running.is_ready()).await;
        running
    };
    let trusting = || Tls::new().authorities(&bank_of.certificate);
    for (tls, why) in [
        (trusting(), "asks for a certificate"),
        (trusting().certificate(&stranger.certificate, &stranger.key), "certificate"),
        (Tls::new().authorities(&stranger.certificate), "not trusted"),
    ] {
        let shim = start(tls).await;
        let told = pay(&shim, &shim_of, "7").await;
        assert_eq!(told.said.as_deref(), Some("again"), "{told:?}");
        assert!(told.body.contains(why), "{why}: {told:?}");
        shim.stop().await;
    }
    assert_eq!(paid.load(Relaxed), 0);
    let shim = start(trusting().certificate(&shim_of.certificate, &shim_of.key)).await;
    for _ in 0..2 {
        assert_eq!(pay(&shim, &shim_of, "7").await.body, "payment 1");
    }
    shim.stop().await;
}
