//! Tests of RabbitMQ over TLS: certificates of the broker and of the client.

use crate::rabbit::publish;
use crate::servers::new_queue;
use oarlock_atomic::amqp::RabbitMq;
use oarlock_atomic::inbox::{Delivery, Source};
use oarlock_atomic::message::Message;
use oarlock_test_databases::rabbitmq;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tempfile::TempDir;

/// Creates a certificate authority, and certificates for `server` and `client`, in files that a server can read that
/// runs as another user.
fn certificates(host: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let write = |name: &str, text: String| std::fs::write(directory.path().join(name), text).unwrap();
    let mut wanted = CertificateParams::default();
    // If both had the same name, Erlang would take the certificate for its own CA.
    wanted.distinguished_name.push(DnType::CommonName, "authority");
    wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(wanted, KeyPair::generate().unwrap()).unwrap();
    write("ca.crt", issuer.pem());
    for (name, usage) in
        [("server", ExtendedKeyUsagePurpose::ServerAuth), ("client", ExtendedKeyUsagePurpose::ClientAuth)]
    {
        let mut wanted = CertificateParams::new([host.to_owned()]).unwrap();
        wanted.distinguished_name.push(DnType::CommonName, name);
        wanted.extended_key_usages = vec![usage];
        let key = KeyPair::generate().unwrap();
        write(&format!("{name}.crt"), wanted.signed_by(&key, &issuer).unwrap().pem());
        write(&format!("{name}.key"), key.serialize_pem());
    }
    directory
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn amqps_believes_and_shows_certificates() {
    let Some(mut server) = tokio::task::block_in_place(|| rabbitmq(&[])) else { return };
    let host = server.address().ip().to_string();
    let (own, other) = (certificates(&host), certificates(&host));
    let path = |directory: &TempDir, name: &str| directory.path().join(name).display().to_string();
    for (name, value) in [
        ("listeners.ssl.default", format!("{host}:5671")),
        ("ssl_options.certfile", path(&own, "server.crt")),
        ("ssl_options.keyfile", path(&own, "server.key")),
        ("ssl_options.cacertfile", path(&own, "ca.crt")),
        ("ssl_options.verify", "verify_peer".to_owned()),
        ("ssl_options.fail_if_no_peer_cert", "true".to_owned()),
    ] {
        server.set(name, &value);
    }
    tokio::task::block_in_place(|| server.restart());
    let (_, queue) = new_queue(&server).await;
    let at = |authority: &TempDir, shown: &str| {
        let options = format!("cacertfile={}{shown}", path(authority, "ca.crt"));
        let rabbit = RabbitMq::new(&format!("amqps://guest:guest@{host}:5671/%2f?{options}")).unwrap();
        rabbit.patience(Duration::from_secs(20))
    };
    let shown = format!("&certfile={}&keyfile={}", path(&own, "client.crt"), path(&own, "client.key"));
    let message = || Message::new(&queue, "secret").id("7");
    let secure = at(&own, &shown);
    publish(&secure, message()).await.unwrap();
    assert_eq!(secure.consume(&queue).next().await.unwrap().body(), b"secret");
    let unknown = publish(&at(&other, &shown), message()).await.unwrap_err().to_string();
    assert!(unknown.contains("not trusted here"), "{unknown}");
    assert!(publish(&at(&own, ""), message()).await.is_err(), "the broker asks for a certificate");
}
