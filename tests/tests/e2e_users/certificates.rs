//! Tests certificates and keys as other tools write them: each names the same user as in etcd, or is refused with the
//! cause at both ends.

use oarlock_proto::etcd::etcdserverpb::{self as pb, kv_client::KvClient, watch_client::WatchClient};
use oarlock_test_cluster::{Certificates, Cluster, CommandOutput, Oarlock, binary};
use std::process::Command;

/// Runs `openssl` in the directory of the certificates. Arguments are separated by spaces.
fn openssl(files: &Certificates, line: &str) {
    let ran = Command::new("openssl").args(line.split_whitespace()).current_dir(files.file("")).output();
    let ran = ran.expect("openssl is installed");
    assert!(ran.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&ran.stderr));
}

/// Creates keys in the formats that tools write, and a company's CA.
fn make_keys(files: &Certificates) {
    for line in [
        "genrsa -traditional -out pkcs1.key 2048",
        "pkey -in pkcs1.key -out pkcs8.key",
        "genrsa -out short.key 1024",
        "ecparam -genkey -name prime256v1 -out sec1.key",
        "ecparam -genkey -name secp384r1 -out p384.key",
        "ecparam -genkey -name secp521r1 -out p521.key",
        "genpkey -algorithm ed25519 -out ed25519.key",
        "req -x509 -key pkcs1.key -subj /DC=com/DC=acme/CN=acme-CA -out acme.crt",
    ] {
        openssl(files, line);
    }
}

/// A client's certificate, and what must happen to it.
#[derive(Clone, Copy)]
struct CertificateCase {
    subject: &'static str,
    /// The string types that openssl may use in the subject.
    strings: &'static str,
    key: &'static str,
    digest: &'static str,
    extensions: &'static str,
    /// The user, or the words that the client and the member's log must both have.
    expected: Result<&'static str, &'static str>,
}

const USUAL: CertificateCase = CertificateCase {
    subject: "/CN=app",
    strings: "utf8only",
    key: "sec1",
    digest: "sha256",
    extensions: "extendedKeyUsage=clientAuth",
    expected: Ok("app"),
};

/// Extensions of Active Directory's template for users: mail, encrypted files, the principal's name, the template's.
const DIRECTORY: &str = "keyUsage=critical,digitalSignature,keyEncipherment\n\
    extendedKeyUsage=1.3.6.1.4.1.311.10.3.4,emailProtection,clientAuth\n\
    subjectAltName=otherName:1.3.6.1.4.1.311.20.2.3;UTF8:jane@acme.com,email:jane@acme.com\n\
    1.3.6.1.4.1.311.20.2=DER:1e080055007300650072\ncertificatePolicies=1.2.3.4";
/// Extensions of kubeadm's client certificates.
const KUBEADM: &str = "keyUsage=critical,digitalSignature,keyEncipherment\nextendedKeyUsage=clientAuth\n\
    basicConstraints=critical,CA:FALSE";
/// Extensions of cert-manager's certificates, which have no extended key usage by default.
const CERT_MANAGER: &str = "keyUsage=critical,digitalSignature,keyEncipherment\n\
    basicConstraints=critical,CA:FALSE\nsubjectAltName=DNS:web.shop.svc,URI:spiffe://acme/ns/shop/sa/web";

fn cases() -> Vec<CertificateCase> {
    let user = |subject, name| CertificateCase { subject, expected: Ok(name), ..USUAL };
    let refused = |extensions, why| CertificateCase { extensions, expected: Err(why), ..USUAL };
    vec![
        CertificateCase {
            key: "pkcs8",
            extensions: DIRECTORY,
            ..user("/DC=com/DC=acme/CN=Users/CN=jane", "jane")
        },
        CertificateCase { strings: "MASK:0x800", ..user("/CN=Users/CN=\u{141}ukasz", "\u{141}ukasz") },
        CertificateCase { strings: "nombstr", ..user("/CN=j\u{fc}rgen", "j\u{fc}rgen") },
        CertificateCase { strings: "nombstr", ..user("/CN=joe/OU=ops/emailAddress=joe@acme.com", "joe") },
        CertificateCase { key: "p384", ..user("/CN=ann+UID=7", "ann") },
        CertificateCase {
            key: "pkcs1",
            extensions: KUBEADM,
            ..user("/O=system:masters/CN=kube-etcd", "kube-etcd")
        },
        CertificateCase { key: "ed25519", extensions: CERT_MANAGER, ..user("/O=shop/CN=web", "web") },
        refused("extendedKeyUsage=anyExtendedKeyUsage", "anyExtendedKeyUsage is not enough"),
        refused("certificatePolicies=critical,1.2.3.4", "a critical extension"),
        refused("basicConstraints=critical,CA:TRUE", "a CA certificate"),
        CertificateCase { digest: "sha1", ..refused(USUAL.extensions, "SHA-1") },
        CertificateCase { key: "p521", ..refused(USUAL.extensions, "P-521") },
    ]
}

/// Signs a certificate with the company's CA, as the files of this user.
fn sign(files: &Certificates, user: &str, case: &CertificateCase) {
    let CertificateCase { subject, strings, key, digest, extensions, .. } = case;
    files.put(
        "case.cnf",
        &format!("[req]\ndistinguished_name=dn\nstring_mask={strings}\n[dn]\n[more]\n{extensions}\n"),
    );
    files.put(&format!("user-{user}.key"), &files.text(&format!("{key}.key")));
    openssl(files, &format!("req -new -config case.cnf -utf8 -key {key}.key -subj {subject} -out case.csr"));
    let by = format!("-CA acme.crt -CAkey pkcs1.key -set_serial 7 -{digest}");
    openssl(
        files,
        &format!("x509 -req -in case.csr {by} -extfile case.cnf -extensions more -out user-{user}.crt"),
    );
}

fn run_as(files: &Certificates, cluster: &Cluster, user: &str, line: &str) -> CommandOutput {
    let mut command = Oarlock::new(&cluster.endpoints()).command(&line.split(' ').collect::<Vec<_>>());
    command.env("OARLOCK_CACERT", files.file("ca.crt"));
    command.env("OARLOCK_CERT", files.file(&format!("user-{user}.crt")));
    command.env("OARLOCK_CERT_KEY", files.file(&format!("user-{user}.key")));
    command.output().expect("it runs").into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn certificates_of_other_tools_name_their_user_or_are_refused_with_the_cause() {
    let files = Certificates::make(&["root", "nobody"]);
    make_keys(&files);
    // The first CA has no line end, as it comes out of a variable.
    files.put("both.crt", &format!("{}{}", files.text("ca.crt").trim_end(), files.text("acme.crt")));
    let mut flags = files.of_member();
    flags.extend(files.flags(&[("--trusted-ca-file", "both.crt"), ("--client-crl-file", "revoked.crl")]));
    flags.extend(["--client-cert-auth=true".into(), "--bcrypt-cost=4".into()]);
    let cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let member = &cluster.members[0];
    let as_root = |line: &str| {
        let ran = run_as(&files, &cluster, "root", line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.out
    };
    as_root("auth add root --role root --no-password");
    as_root("auth enable");

    for case in cases() {
        sign(&files, "case", &case);
        if let Ok(name) = case.expected {
            as_root(&format!("auth add {name} --role root --no-password"));
        }
        let ran = run_as(&files, &cluster, "case", "put /k v");
        match case.expected {
            Ok(name) => {
                assert_eq!(ran.code, 0, "{}: {ran:?}", case.subject);
                let change = as_root("history /k --limit 1 --output json");
                assert!(change.contains(&format!("\"{name}\"")), "{}: {change}", case.subject);
            }
            Err(why) => {
                assert!(ran.code != 0 && ran.err.contains(why), "{why}: {ran:?}");
                // Oarlock's client does not even connect with some of them.
                files.curl(Some("case"), &[&member.client_url()]);
                member.wait_for_log(why).await;
            }
        }
    }
    a_certificate_of_no_user_is_denied(&files, &cluster).await;
}

async fn a_certificate_of_no_user_is_denied(files: &Certificates, cluster: &Cluster) {
    let member = &cluster.members[0];
    let named = "the client certificate is for \"nobody\", and there is no such user";
    for line in ["put /k v", "get /k", "watch /k", "lock a -- true", "member ls"] {
        let ran = run_as(files, cluster, "nobody", line);
        assert!(ran.code != 0 && ran.err.contains(named), "{line}: {ran:?}");
    }
    member.wait_for_log("there is no user with the common name").await;
    let services = files.curl(Some("nobody"), &[&format!("{}/v1/services/web", member.client_url())]);
    assert!(services.contains("no such user"), "{services}");

    // etcd's clients try again after "invalid auth token", until their time is over.
    let channel = member.channel_with(Some(&files.tls("nobody"))).await.expect("the CA is trusted");
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    let denied = KvClient::new(channel.clone()).put(put).await.expect_err("it is no user");
    assert_eq!(denied.message(), "etcdserver: permission denied");
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let requests = futures::StreamExt::chain(futures::stream::iter([create]), futures::stream::pending());
    let mut responses = WatchClient::new(channel).watch(requests).await.expect("a stream").into_inner();
    let ended = responses.message().await.expect("the stream stays").expect("a response");
    assert!(ended.canceled && ended.cancel_reason.ends_with("permission denied"), "{ended:?}");

    files.put("password", "secret");
    let add = format!("auth add human --role root --new-password-file {}", files.path("password"));
    assert_eq!(run_as(files, cluster, "root", &add).code, 0);
    let ran = run_as(files, cluster, "nobody", "--user human:secret put /k v");
    assert_eq!(ran.code, 0, "a password counts instead of the certificate: {ran:?}");
}

#[test]
fn keys_of_other_tools_are_taken_or_refused_with_the_cause() {
    let files = Certificates::make(&[]);
    make_keys(&files);
    for line in [
        "rsa -in pkcs1.key -RSAPublicKey_out -out pkcs1.pub",
        "pkey -in sec1.key -pubout -out sec1.pub",
        "pkey -in sec1.key -aes128 -passout pass:secret -out locked.key",
        "pkcs12 -export -in acme.crt -inkey pkcs1.key -passout pass: -out acme.pfx",
        "req -x509 -key p521.key -subj /CN=n1 -out p521.crt",
        "req -x509 -key short.key -subj /CN=n1 -out short.crt",
    ] {
        openssl(&files, line);
    }
    let serving = "--listen-client-urls=https://127.0.0.1:1 --cert-file";
    let trusting = format!("{serving} member-all.crt --key-file member-all.key --trusted-ca-file");
    let jwt = "--auth-token jwt,sign-method";
    for (flags, why) in [
        (format!("{jwt}=ES256,priv-key=sec1.key,pub-key=sec1.pub"), ""),
        (format!("{jwt}=ES384,priv-key=p384.key"), ""),
        (format!("{jwt}=RS256,priv-key=pkcs1.key,pub-key=pkcs1.pub"), ""),
        (format!("{jwt}=PS256,priv-key=pkcs8.key,pub-key=acme.crt"), ""),
        (format!("{jwt}=ES256,priv-key=pkcs1.key"), "RSA with 2048 bits; write sign-method=RS256"),
        (format!("{jwt}=RS256,pub-key=sec1.pub"), "write sign-method=ES256"),
        (format!("{serving} p521.crt --key-file p521.key"), "the key is ECDSA with the curve P-521"),
        (format!("{serving} short.crt --key-file short.key"), "the key is RSA with 1024 bits"),
        (format!("{serving} acme.pfx --key-file acme.pfx"), "openssl pkcs12"),
        (format!("{trusting} p521.crt"), "the CA's key is ECDSA with the curve P-521"),
    ] {
        let mut command = Command::new(binary("oarlockd"));
        command.arg("--check").args(flags.split(' ')).current_dir(files.file(""));
        let ran: CommandOutput = command.output().expect("it runs").into();
        assert!(ran.code == if why.is_empty() { 0 } else { 2 } && ran.err.contains(why), "{flags}: {ran:?}");
    }

    for (key, subject, signer, why) in [
        ("pkcs1", "/O=acme/CN=CA", "pkcs1", ""),
        ("sec1", "/O=acme/CN=CA", "sec1", ""),
        ("locked", "/CN=CA", "sec1", "needs a passphrase"),
        ("p384", "/CN=CA", "sec1", "is not the key of"),
        ("sec1", "/DC=com/DC=acme/CN=CA", "sec1", "has a part twice"),
    ] {
        files.put("ca.key", &files.text(&format!("{key}.key")));
        openssl(&files, &format!("req -x509 -key {signer}.key -subj {subject} -out ca.crt"));
        let ran = Oarlock::new(&[]).run(&["certs", "make", &files.path(""), "--user", "app"]);
        assert!((ran.code == 0) == why.is_empty() && ran.err.contains(why), "{key} {subject}: {ran:?}");
        if why.is_empty() {
            openssl(&files, "verify -CAfile ca.crt user-app.crt");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_is_not_locked_out() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let refused = |arguments: &[&str], why: &str| {
        let ran = oarlock.run(arguments);
        assert!(ran.code != 0 && ran.err.contains(why), "{arguments:?}: {ran:?}");
    };
    oarlock.text(&["auth", "add", "root", "--role", "root", "--no-password"]);
    refused(&["auth", "enable"], "root has no password");
    let password = cluster.directory().join("password").display().to_string();
    std::fs::write(&password, "secret").expect("written");
    oarlock.text(&["auth", "add", "ann", "--role", "root", "--new-password-file", &password]);
    oarlock.text(&["auth", "enable"]);
    refused(&["--user=ann:secret", "auth", "remove", "ann"], "the last user with the role root");
    oarlock.text(&["--user=ann:secret", "auth", "disable"]);
}
