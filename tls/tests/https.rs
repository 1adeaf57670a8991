//! Tests of the HTTP client against the HTTPS listener.

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use http::{Request, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use oarlock_tls::Tls;
use oarlock_tls::http::{Connector, refused_certificate};
use oarlock_tls::listener::{HttpListener, ServerCertificate};
use oarlock_wait::{PATIENCE, stays_pending};
use rustls::client::Resumption;
use rustls::{ClientConfig, HandshakeKind};
use rustls_pki_types::ServerName;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// A self-signed certificate for `localhost`, with its key.
struct Identity {
    certificate: PathBuf,
    key: PathBuf,
}

fn identity(directory: &TempDir, name: &str) -> Identity {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
    let path = |end: &str| directory.path().join(format!("{name}.{end}"));
    let own = Identity { certificate: path("crt"), key: path("key") };
    std::fs::write(&own.certificate, made.cert.pem()).expect("written");
    std::fs::write(&own.key, made.signing_key.serialize_pem()).expect("written");
    own
}

/// Serves "hello" on a free port, which it returns.
async fn serve(certificate: Option<ServerCertificate>) -> u16 {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let listener = HttpListener::new(socket, certificate).expect("the files are good");
    let port = listener.address().port();
    let routes = Router::new().route("/", get(|| async { "hello" }));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    port
}

async fn ask(tls: &Tls, url: &str) -> Result<u16, hyper_util::client::legacy::Error> {
    let connector = Connector::new(tls, Some(PATIENCE));
    let client = Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = url.parse::<Uri>().expect("a URL");
    client.request(request).await.map(|reply| reply.status().as_u16())
}

#[tokio::test]
async fn one_client_speaks_http_and_https() {
    let directory = tempfile::tempdir().expect("made");
    let own = identity(&directory, "server");
    let secure = serve(Some(ServerCertificate::new(&own.certificate, &own.key))).await;
    let plain = serve(None).await;
    let tls = Tls::new().authorities(&own.certificate);
    assert_eq!(ask(&tls, &format!("https://localhost:{secure}/")).await.expect("trusted"), 200);
    assert_eq!(ask(&tls, &format!("http://127.0.0.1:{plain}/")).await.expect("plain"), 200);
    for (url, why) in [
        (format!("https://127.0.0.1:{secure}/"), "is not for 127.0.0.1, but for localhost"),
        (format!("https://localhost:{plain}/"), "TLS"),
    ] {
        let error = ask(&tls, &url).await.expect_err("it is not what it should be");
        assert!(error.is_connect(), "{error:?}");
        assert!(format!("{error:?}").contains(why), "{error:?}");
    }
}

#[tokio::test]
async fn a_refused_client_certificate_is_distinguished_from_a_broken_connection() {
    let directory = tempfile::tempdir().expect("made");
    let (own, friend) = (identity(&directory, "server"), identity(&directory, "friend"));
    let certificate =
        ServerCertificate::new(&own.certificate, &own.key).client_authorities(&friend.certificate);
    let url = format!("https://localhost:{}/", serve(Some(certificate)).await);
    let tls = Tls::new().authorities(&own.certificate);
    let error = ask(&tls, &url).await.expect_err("it shows no certificate");
    let reason = refused_certificate(&error).unwrap_or_else(|| panic!("{error:?}"));
    assert!(reason.contains("asks for a certificate"), "{reason}");
}

/// Sends a request without a client certificate, a moment after the server has refused the connection. Returns the
/// reason that the client finds in the error.
async fn refusal_of_late_request(is_read_first: bool) -> String {
    let directory = tempfile::tempdir().expect("made");
    let (own, friend) = (identity(&directory, "server"), identity(&directory, "friend"));
    let certificate =
        ServerCertificate::new(&own.certificate, &own.key).client_authorities(&friend.certificate);
    let url = format!("https://localhost:{}/", serve(Some(certificate)).await);
    let mut connector = Connector::new(&Tls::new().authorities(&own.certificate), None);
    let stream =
        connector.call(url.parse().expect("a URL")).await.expect("the client's handshake is complete");
    let error: Box<dyn std::error::Error> = if is_read_first {
        let (mut requests, connection) =
            hyper::client::conn::http1::handshake(stream).await.expect("no I/O yet");
        tokio::spawn(connection);
        tokio::time::sleep(Duration::from_millis(200)).await;
        requests.send_request(Request::new(Body::empty())).await.expect_err("it was refused").into()
    } else {
        let mut stream = TokioIo::new(stream);
        // Writes until the server has closed the connection.
        let mut body = tokio::io::repeat(b'x');
        tokio::io::copy(&mut body, &mut stream).await.expect_err("it was refused").into()
    };
    refused_certificate(&*error).unwrap_or_else(|| panic!("{error:?}"))
}

#[tokio::test]
async fn a_refusal_that_arrives_before_the_request_is_its_error() {
    assert!(refusal_of_late_request(true).await.contains("asks for a certificate"));
}

#[tokio::test]
async fn a_refusal_that_arrives_while_the_request_is_written_is_its_error() {
    assert!(refusal_of_late_request(false).await.contains("asks for a certificate"));
}

#[tokio::test]
async fn a_client_certificate_is_verified_in_each_handshake() {
    let directory = tempfile::tempdir().expect("made");
    let (own, friend) = (identity(&directory, "server"), identity(&directory, "friend"));
    let certificate =
        ServerCertificate::new(&own.certificate, &own.key).client_authorities(&friend.certificate);
    let port = serve(Some(certificate)).await;
    let tls = Tls::new().authorities(&own.certificate).certificate(&friend.certificate, &friend.key);
    let mut config = ClientConfig::clone(&tls.client_config().expect("the files are good"));
    config.resumption = Resumption::default();
    let connector = TlsConnector::from(Arc::new(config));
    for _ in 0..2 {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        let host = ServerName::try_from("localhost").expect("a name");
        let mut stream = connector.connect(host, socket).await.expect("they trust each other");
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.expect("sent");
        // A ticket for resuming the session would arrive before the response.
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("a response");
        assert!(response.ends_with("hello"), "{response}");
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[tokio::test]
async fn a_client_that_never_finishes_its_handshake_does_not_delay_others() {
    let directory = tempfile::tempdir().expect("made");
    let own = identity(&directory, "server");
    let port = serve(Some(ServerCertificate::new(&own.certificate, &own.key))).await;
    let mut silent = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let tls = Tls::new().authorities(&own.certificate);
    assert_eq!(ask(&tls, &format!("https://localhost:{port}/")).await.expect("served"), 200);
    let is_open = stays_pending(Duration::from_millis(50), silent.read_u8()).await;
    assert!(is_open, "the silent one is still waited for");
}

#[tokio::test]
async fn a_renewed_certificate_is_shown_without_a_restart() {
    let directory = tempfile::tempdir().expect("made");
    let (own, renewed) = (identity(&directory, "server"), identity(&directory, "renewed"));
    let port = serve(Some(ServerCertificate::new(&own.certificate, &own.key))).await;
    let url = format!("https://localhost:{port}/");
    let tls = Tls::new().authorities(&renewed.certificate);
    assert!(ask(&tls, &url).await.is_err(), "the old certificate is shown");
    std::fs::copy(&renewed.key, &own.key).expect("copied");
    std::fs::copy(&renewed.certificate, &own.certificate).expect("copied");
    assert_eq!(ask(&tls, &url).await.expect("the new one is shown"), 200);
}
