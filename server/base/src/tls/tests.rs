//! Tests of TLS connections, with certificates that the tests generate.

use super::{Authorities, Certificate, CertificateStore};
use crate::config::{self, CertificatePair, ConnectionTls, ServedCertificate};
use oarlock_tls::Tls;
use oarlock_wait::{eventually_blocking, stays_pending};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
    date_time_ymd,
};
use slog::{Discard, Logger, o};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A certificate authority, and the directory with the certificates that it signs.
struct TestAuthority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

impl TestAuthority {
    fn new() -> Self {
        let mut wanted = CertificateParams::default();
        wanted.distinguished_name.push(DnType::CommonName, "authority");
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = CertifiedIssuer::self_signed(wanted, KeyPair::generate().expect("a key"));
        let authority = Self { issuer: issuer.expect("made"), directory: tempfile::tempdir().expect("made") };
        std::fs::write(authority.file("ca.crt"), authority.issuer.pem()).expect("written");
        authority
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Signs a certificate with this common name and serial number, for this host.
    fn sign(&self, name: &str, serial: u64, host: &str) -> CertificatePair {
        let mut wanted = CertificateParams::new([host.to_owned()]).expect("a name");
        wanted.distinguished_name.push(DnType::CommonName, name);
        wanted.serial_number = Some(serial.into());
        wanted.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(name, &wanted)
    }

    /// Signs a certificate, and writes it and its key into files with this name.
    fn issue(&self, name: &str, wanted: &CertificateParams) -> CertificatePair {
        let key = KeyPair::generate().expect("a key");
        let made = wanted.signed_by(&key, &self.issuer).expect("signed");
        let pair = CertificatePair {
            certificate: self.file(&format!("{name}.crt")),
            key: self.file(&format!("{name}.key")),
        };
        std::fs::write(&pair.certificate, made.pem()).expect("written");
        std::fs::write(&pair.key, key.serialize_pem()).expect("written");
        pair
    }

    fn revoke(&self, serials: &[u64]) -> PathBuf {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2026, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, 1),
            next_update: date_time_ymd(2060, 1, 1),
            crl_number: SerialNumber::from(serials.len() as u64),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.file("revoked.pem");
        let made = list.signed_by(&self.issuer).expect("signed");
        std::fs::write(&path, made.pem().expect("text")).expect("written");
        path
    }

    fn security(&self) -> ConnectionTls {
        ConnectionTls {
            certificate: ServedCertificate::Files(self.sign("server", 1, "127.0.0.1")),
            authorities: Some(self.file("ca.crt")),
            client_cert_auth: true,
            ..ConnectionTls::default()
        }
    }

    fn client(&self, name: &str, serial: u64) -> Tls {
        let pair = self.sign(name, serial, "somewhere.example");
        Tls::new().authorities(self.file("ca.crt")).certificate(pair.certificate, pair.key)
    }
}

fn open(security: &ConnectionTls) -> Arc<CertificateStore> {
    let logger = Logger::root(Discard, o!());
    CertificateStore::open(security, vec!["127.0.0.1".into()], &["h2"], &logger).expect("it can be used")
}

/// Connects a client to a server with this certificate store. Returns the results of the server and of the client.
async fn meet(
    shelf: &Arc<CertificateStore>,
    client: &Tls,
) -> (io::Result<Option<Arc<Certificate>>>, io::Result<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let near = async {
        let (socket, _) = listener.accept().await?;
        let (mut stream, certificate) = shelf.accept(socket).await?;
        stream.write_all(b"hello").await?;
        stream.shutdown().await?;
        Ok(certificate)
    };
    let far = async {
        let mut stream = client.connect("127.0.0.1", TcpStream::connect(address).await?).await?;
        let mut said = String::new();
        // With TLS 1.3 the client learns only here that the server has rejected it.
        stream.read_to_string(&mut said).await?;
        assert_eq!(said, "hello");
        Ok(())
    };
    tokio::join!(near, far)
}

#[tokio::test]
async fn whoever_is_believed_is_known_by_name() {
    let authority = TestAuthority::new();
    let shelf = open(&authority.security());
    let (near, far) = meet(&shelf, &authority.client("app", 7)).await;
    far.expect("both ends are of one authority");
    let certificate = near.expect("the same").expect("it was asked for");
    assert_eq!(certificate.user(), Some("app"));
    assert!(certificate.is_for("somewhere.example") && !certificate.is_for("127.0.0.1"));

    let stranger = TestAuthority::new();
    let (near, far) = meet(&shelf, &stranger.client("app", 7)).await;
    assert!(far.expect_err("another authority").to_string().contains("not trusted here"));
    assert!(near.is_err());
    let pair = stranger.sign("app", 7, "a");
    let known = Tls::new().authorities(authority.file("ca.crt"));
    let (near, _) = meet(&shelf, &known.clone().certificate(pair.certificate, pair.key)).await;
    assert!(near.expect_err("signed by another").to_string().contains("not trusted here"));
    let (near, far) = meet(&shelf, &known.protocols(&["h2"])).await;
    assert!(near.expect_err("nothing was shown").to_string().contains("no certificate"));
    assert!(far.expect_err("the same").to_string().contains("asks for a certificate"));
}

#[tokio::test]
async fn only_wanted_names_are_let_in() {
    let authority = TestAuthority::new();
    let named = |common_names: &[&str], hosts: &[&str]| {
        let texts = |all: &[&str]| all.iter().map(ToString::to_string).collect();
        open(&ConnectionTls {
            common_names: texts(common_names),
            hosts: texts(hosts),
            ..authority.security()
        })
    };
    let app = authority.client("app", 7);
    for (common_names, hosts, why) in [
        (&["app"][..], &[][..], None),
        (&["other", "app"], &["somewhere.example"], None),
        (&["other"], &[], Some("common name")),
        (&[], &["elsewhere.example"], Some("is for somewhere.example")),
    ] {
        let (near, _) = meet(&named(common_names, hosts), &app).await;
        match (near, why) {
            (Ok(_), None) => {}
            (Err(error), Some(why)) => assert!(error.to_string().contains(why), "{error}"),
            (near, _) => panic!("{common_names:?} {hosts:?}: {near:?}"),
        }
    }
}

/// Lets the store's next regular check of its files pass. The clock is paused only meanwhile, because it would also skip
/// the time that a handshake may take.
async fn skip_to_next_check() {
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(6)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_revoked_certificate_ends_its_connections() {
    let authority = TestAuthority::new();
    let revoked = Some(authority.revoke(&[99]));
    let shelf = open(&ConnectionTls { revoked, ..authority.security() });
    let (app, other) = (authority.client("app", 7), authority.client("other", 8));
    let connected = async |client: &Tls| {
        let (near, _) = meet(&shelf, client).await;
        near.expect("it is believed").expect("it was asked for")
    };
    let (app_shown, other_shown) = (connected(&app).await, connected(&other).await);
    tokio::spawn(shelf.clone().reload_changed_files(Logger::root(Discard, o!())));
    authority.revoke(&[99, 7]);

    tokio::time::pause();
    let limit = Duration::from_secs(10);
    // Not a timeout: the clock is paused.
    let why = tokio::time::timeout(limit, app_shown.ended()).await.expect("within ten seconds");
    assert!(why.contains("revoked"), "{why}");
    assert!(stays_pending(limit, other_shown.ended()).await, "it counts");
    tokio::time::resume();

    let (near, _) = meet(&shelf, &app).await;
    assert!(near.expect_err("revoked").to_string().contains("revoked"));
    connected(&other).await;
}

#[tokio::test]
async fn new_files_count_and_bad_ones_change_nothing() {
    let authority = TestAuthority::new();
    let shelf = open(&authority.security());
    tokio::spawn(shelf.clone().reload_changed_files(Logger::root(Discard, o!())));
    let before = shelf.until();
    std::fs::write(authority.file("server.crt"), "half of a cert").expect("written");
    skip_to_next_check().await;
    let app = authority.client("app", 7);
    let (_, far) = meet(&shelf, &app).await;
    far.expect("the old ones are in use");
    assert_eq!(shelf.until(), before);
    let made = oarlock_tls::files::certificates(&authority.sign("server", 2, "127.0.0.1").certificate);
    let made = made.expect("whole again").remove(0);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let is_shown = async || {
        let far = async { app.connect("127.0.0.1", TcpStream::connect(address).await?).await };
        let near = async { shelf.accept(listener.accept().await?.0).await };
        let (near, far) = tokio::join!(near, far);
        drop(near);
        far.expect("they know each other").get_ref().1.peer_certificates().map(|chain| chain[0] == made)
    };
    skip_to_next_check().await;
    assert_eq!(is_shown().await, Some(true));
}

#[tokio::test]
async fn an_expired_certificate_does_not_replace_a_valid_one() {
    let authority = TestAuthority::new();
    let shelf = open(&authority.security());
    for year in [2020, 2200] {
        let mut invalid = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        invalid.not_before = rcgen::date_time_ymd(year, 1, 1);
        invalid.not_after = rcgen::date_time_ymd(year + 1, 1, 1);
        authority.issue("server", &invalid);
        assert!(shelf.look().is_err_and(|error| error.0.contains("expired")), "{year}");
        let (_, far) = meet(&shelf, &authority.client("app", 7)).await;
        far.expect("the old one is in use");
    }
}

#[tokio::test(start_paused = true)]
async fn whoever_is_hung_up_on_looks_at_once() {
    let authority = TestAuthority::new();
    let shelf = open(&authority.security());
    tokio::spawn(shelf.clone().reload_changed_files(Logger::root(Discard, o!())));
    // Much sooner than the next regular check of the files.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let before = shelf.config();
    authority.sign("server", 2, "127.0.0.1");
    nix::sys::signal::raise(nix::sys::signal::Signal::SIGHUP).expect("it is caught");

    // The paused clock stands still while a blocking task runs, so no regular check comes. A thread outside of the
    // runtime has the real clock.
    let is_reloaded = move || !Arc::ptr_eq(&before, &shelf.config());
    let waiting = std::thread::spawn(move || eventually_blocking("the files are reloaded", is_reloaded));
    tokio::task::spawn_blocking(move || waiting.join().expect("in time")).await.expect("no panic");
}

#[tokio::test]
async fn connections_that_just_end_get_no_texts_of_the_library() {
    let shelf =
        open(&ConnectionTls { certificate: ServedCertificate::SelfSigned(1), ..ConnectionTls::default() });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let url = [config::Url::parse("test", &format!("https://{address}")).expect("good")];
    let dialer = crate::net::dial::Dialer::new(Tls::new().without_verification());
    let accepted = async || listener.accept().await.expect("it connects").0;

    let secure = async { shelf.accept(accepted().await).await.expect("a handshake").0 };
    let (mut near, far) = tokio::join!(secure, dialer.dial(&url));
    near.get_mut().0.shutdown().await.expect("as when the process ends");
    assert_eq!(far.expect("a handshake").read(&mut [0; 8]).await.expect("an ordinary end"), 0);

    let clear = async {
        let mut socket = accepted().await;
        socket.shutdown().await.expect("as a port without TLS does");
        socket
    };
    let (_near, far) = tokio::join!(clear, dialer.dial(&url));
    assert!(far.is_err_and(|error| error.to_string().contains("does this address speak TLS?")));
}

#[tokio::test]
async fn a_certificate_of_its_own_encrypts() {
    let shelf =
        open(&ConnectionTls { certificate: ServedCertificate::SelfSigned(1), ..ConnectionTls::default() });
    let (near, far) = meet(&shelf, &Tls::new().without_verification()).await;
    assert!(near.expect("it does not ask").is_none() && far.is_ok());
    let authority = TestAuthority::new();
    let (_, far) = meet(&shelf, &Tls::new().authorities(authority.file("ca.crt"))).await;
    assert!(far.is_err(), "it proves nothing");
}

#[tokio::test]
async fn new_members_are_told_whom_to_believe() {
    let (authority, stranger) = (TestAuthority::new(), TestAuthority::new());
    let found = |client: ConnectionTls, peer: ConnectionTls| {
        let shelf = open(&client);
        let tls = config::TlsSettings { client, peer, ..config::TlsSettings::default() };
        (shelf.clone(), Authorities::new(shelf, &tls).find())
    };
    let alone = || ConnectionTls { authorities: None, client_cert_auth: false, ..authority.security() };
    let of_peers = |whose: &TestAuthority| ConnectionTls {
        authorities: Some(whose.file("ca.crt")),
        ..ConnectionTls::default()
    };
    let (shelf, signer) = found(alone(), of_peers(&authority));
    let signer = signer.expect("members believe the same one");
    assert_eq!((&signer.certificate, signer.is_own), (authority.issuer.der(), false));
    let told = Tls::new().authority(signer.certificate.to_vec());
    meet(&shelf, &told).await.1.expect("it is of this authority");
    let other = meet(
        &open(&ConnectionTls { authorities: None, client_cert_auth: false, ..stranger.security() }),
        &told,
    )
    .await;
    assert!(other.1.expect_err("another authority").to_string().contains("not trusted here"));
    assert_eq!(found(alone(), of_peers(&stranger)).1, None, "only others know it");

    // Each member is its own authority, and a client that trusts one does not trust the others.
    let made = || ConnectionTls { certificate: ServedCertificate::SelfSigned(1), ..ConnectionTls::default() };
    let (shelf, signer) = found(made(), ConnectionTls::default());
    let signer = signer.expect("itself");
    assert!(signer.is_own);
    let told = Tls::new().authority(signer.certificate.to_vec());
    meet(&shelf, &told).await.1.expect("it is this one");
    assert!(meet(&open(&made()), &told).await.1.is_err(), "another member has another");
}

#[test]
fn a_key_of_another_certificate_is_named() {
    let authority = TestAuthority::new();
    let (one, other) = (authority.sign("one", 1, "a"), authority.sign("other", 2, "a"));
    let shown = ServedCertificate::Files(CertificatePair { key: other.key, ..one });
    let logger = Logger::root(Discard, o!());
    let error = CertificateStore::open(
        &ConnectionTls { certificate: shown, ..ConnectionTls::default() },
        Vec::new(),
        &[],
        &logger,
    )
    .err();
    assert!(error.is_some_and(|error| error.to_string().contains("other.key is not that of")));
}
