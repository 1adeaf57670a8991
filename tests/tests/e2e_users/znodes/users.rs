//! Tests the users of ZooKeeper's connections, their permissions, and their sessions on the command line.

use super::audit::AuditFile;
use super::{EPHEMERAL, OPEN, connect, connect_to, start};
use oarlock_test_cluster::{Certificates, Oarlock, PATIENCE, free_ports, wait_for_line};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use zookeeper_client::{AddWatchMode, Client, Error, SessionState};

/// An `openssl` process that carries one connection over TLS, because the client is built without it.
struct TlsTunnel(Child);

impl Drop for TlsTunnel {
    fn drop(&mut self) {
        // The process may have ended with its connection.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Opens a session with a user's certificate.
async fn connect_over_tls(server: &str, files: &Certificates, user: &str) -> (Client, TlsTunnel) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let mut openssl = Command::new("openssl");
    openssl.args(["s_client", "-quiet", "-verify_return_error", "-connect", server]);
    let (certificate, key) = (format!("user-{user}.crt"), format!("user-{user}.key"));
    openssl.args(files.flags(&[("-CAfile", "ca.crt"), ("-cert", &certificate), ("-key", &key)]));
    let tunnel = tokio::task::spawn_blocking(move || {
        let input = OwnedFd::from(listener.accept().expect("the client connects").0);
        let output = input.try_clone().expect("a second descriptor");
        TlsTunnel(openssl.stdin(input).stdout(output).stderr(Stdio::null()).spawn().expect("it is installed"))
    });
    (connect_to(&address).await, tunnel.await.expect("openssl runs"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_of_a_certificate_or_of_the_setting_needs_permissions_for_znodes() {
    let (files, log) = (Certificates::make(&["root", "solr"]), AuditFile::new());
    let secure = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut flags = files.of_all();
    flags.extend([
        log.flag(),
        format!("--zookeeper-secure-listen={secure}"),
        "--zookeeper-user=guest".into(),
    ]);
    let cluster = start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let login =
        files.flags(&[("--cacert", "ca.crt"), ("--cert", "user-root.crt"), ("--key", "user-root.key")]);
    for line in [
        "auth add root --role root --no-password",
        "auth add-role solr",
        "auth grant solr readwrite /solr --prefix --kind znode",
        "auth add solr --role solr --no-password",
        "auth add-role guest",
        "auth grant guest readwrite / --prefix",
        "auth grant guest read /solr --kind znode",
        "auth add guest --role guest --no-password",
        "auth enable",
    ] {
        oarlock.text(&login.iter().map(String::as_str).chain(line.split(' ')).collect::<Vec<_>>());
    }

    let (solr, _tunnel) = connect_over_tls(&secure, &files, "solr").await;
    solr.create("/solr", b"data", &OPEN).await.expect("solr may write");
    assert_eq!(solr.create("/kafka", b"", &OPEN).await, Err(Error::NoAuth));
    let guest = connect(&cluster.members[0]).await;
    assert_eq!(guest.get_data("/solr").await.expect("guest may read").0, b"data");
    // A permission without a kind does not cover znodes.
    assert_eq!(guest.set_data("/solr", b"", None).await, Err(Error::NoAuth));
    assert_eq!(guest.watch("/solr", AddWatchMode::PersistentRecursive).await.err(), Some(Error::NoAuth));
    assert_eq!(guest.list_children("/zookeeper").await, Err(Error::NoAuth));

    let lines = log.lines_up_to("/zookeeper").await;
    let summary = |line: &Value| json!([line["user"], line["proof"], line["operation"], line["names"][0]]);
    let refused: Vec<Value> = lines.iter().filter(|line| line["outcome"] == "refused").map(summary).collect();
    let expected = [
        json!(["solr", "certificate", "create_node", {"znode": "/kafka"}]),
        json!(["guest", "setting", "write_node", {"znode": "/solr"}]),
        json!(["guest", "setting", "watch_node", {"znodes": "/solr"}]),
        json!(["guest", "setting", "read_node", {"znode": "/zookeeper"}]),
    ];
    assert_eq!(refused, expected);
    wait_for_line(cluster.members[0].log_path(), &["with NoAuth", "/kafka", "auth grant"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_finds_and_ends_a_session_by_its_id_in_zookeeper() {
    let cluster = start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = connect(&cluster.members[0]).await;
    client.create("/leader", b"", &EPHEMERAL).await.expect("it is new");
    let id = format!("{:#x}", client.session_id().0);
    assert_eq!(oarlock.json(&["session", "ls"])["kind"], "zookeeper");
    assert!(oarlock.text(&["session", "ls"]).contains("zookeeper"));
    let text = oarlock.text(&["session", "get", &id]);
    assert!(text.contains(&format!("ZooKeeper session {id}\n")), "{text}");
    assert!(text.contains("owns znode /leader\n"), "{text}");

    let mut states = client.state_watcher();
    oarlock.text(&["session", "close", &id]);
    let expired = async { while states.changed().await != SessionState::Expired {} };
    tokio::time::timeout(PATIENCE, expired).await.expect("the client learns of the end");
    assert_eq!(connect(&cluster.members[0]).await.check_stat("/leader").await, Ok(None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_is_silent_without_its_permission_and_works_again_with_it() {
    let cluster = start(1, &["--zookeeper-user=app"]).await;
    let files = Certificates::make(&[]);
    files.put("password", "secret");
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &files.path("password")]);
    oarlock.text(&["auth", "add-role", "app"]);
    oarlock.text(&["auth", "add", "app", "--role", "app", "--no-password"]);
    oarlock.text(&["auth", "enable"]);
    let grant = |right| {
        oarlock.text(&["--user=root:secret", "auth", "grant", "app", right, "/", "--prefix", "--kind=znode"])
    };
    grant("readwrite");
    let writer = connect(&cluster.members[0]).await;
    let reader = connect(&cluster.members[0]).await;
    writer.create("/a", b"", &OPEN).await.expect("app may write");
    writer.create("/b", b"", &OPEN).await.expect("app may write");
    let hidden = reader.get_and_watch_data("/a").await.expect("app may read").2;
    let kept = reader.get_and_watch_data("/b").await.expect("app may read").2;

    // The first forbidden event ends the connection, and the client sets its watches again.
    grant("write");
    writer.set_data("/a", b"", None).await.expect("app may write");
    while reader.get_data("/a").await == Err(Error::ConnectionLoss) {}
    writer.set_data("/a", b"", None).await.expect("app may write");
    assert_eq!(reader.get_data("/a").await, Err(Error::NoAuth));

    grant("readwrite");
    let changed = writer.set_data("/b", b"", None).await.expect("app may write");
    let event = tokio::time::timeout(PATIENCE, kept.changed()).await.expect("an event");
    assert_eq!(event.zxid, changed.mzxid);
    assert!(futures::FutureExt::now_or_never(hidden.changed()).is_none());
}
