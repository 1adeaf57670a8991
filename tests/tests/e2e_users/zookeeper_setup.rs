//! Tests what operators see of ZooKeeper's port: its start, TLS, metrics and findings.

use oarlock_test_cluster::{
    Certificates, Cluster, MemberProcess, Oarlock, PATIENCE, ServerProcess, free_ports, wait_for_line,
    wait_for_value,
};
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, CreateMode, Error};

fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1)[0])
}

async fn connect(address: &str) -> Client {
    let connector = Client::connector().with_session_timeout(Duration::from_secs(30));
    connector.connect(address).await.expect("a session")
}

async fn create(client: &Client, path: &str, data: &[u8], mode: CreateMode) {
    client.create(path, data, &mode.with_acls(Acls::anyone_all())).await.expect("the znode is new");
}

/// Sends a four-letter word, and returns the answer.
async fn ask(address: &str, word: &str) -> String {
    let mut socket = TcpStream::connect(address).await.expect("the member listens");
    socket.write_all(word.as_bytes()).await.expect("the connection is open");
    let mut answer = Vec::new();
    // A member that refuses the word may reset the connection, which gives an empty answer.
    let _ = socket.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

/// Sends bytes over TLS, with the certificate of `user` if there is one, and returns all that the member sends.
async fn over_tls(address: &str, files: &Certificates, user: Option<&str>, request: &[u8]) -> String {
    let mut command = tokio::process::Command::new("openssl");
    command.args(["s_client", "-quiet", "-verify_return_error", "-connect", address]);
    command.args(["-CAfile", &files.path("ca.crt")]);
    if let Some(user) = user {
        command.args(["-cert", &files.path(&format!("user-{user}.crt"))]);
        command.args(["-key", &files.path(&format!("user-{user}.key"))]);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut child = command.spawn().expect("openssl is installed");
    child.stdin.take().expect("a pipe").write_all(request).await.expect("openssl reads its input");
    let output = timeout(PATIENCE, child.wait_with_output()).await.expect("the member closes the connection");
    String::from_utf8_lossy(&output.expect("openssl has run").stdout).into_owned()
}

/// Returns the frames that open a session, ask whoAmI, and close the session.
fn who_am_i() -> Vec<u8> {
    let connect = [0, 0, 0, 30_000, 0, 0, 16, 0, 0, 0, 0];
    let frames: [&[i32]; 3] = [&connect, &[1, 107], &[2, -11]];
    let numbers = frames.into_iter().flat_map(|frame| [[4 * frame.len() as i32].as_slice(), frame].concat());
    numbers.flat_map(i32::to_be_bytes).collect()
}

/// Returns the sentence of a finding, whether it is pending or counts; an empty one if doctor does not name it.
fn finding(oarlock: &Oarlock, login: &[&str], code: &str) -> String {
    let output = oarlock.run(&[login, &["doctor", "--output", "json"]].concat());
    let result: Value = serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{output:?}"));
    let mut all =
        ["findings", "pending"].into_iter().flat_map(|list| result[list].as_array().expect("a list"));
    all.find(|one| one["code"] == code).and_then(|one| one["says"].as_str()).unwrap_or_default().to_owned()
}

/// Returns the numbers of znodes, ephemerals, bytes, watches and connections, and the latency.
async fn metrics(member: &MemberProcess) -> [f64; 6] {
    let page = member.http_get("/metrics").await.expect("a response");
    let names = [
        "znode_count",
        "ephemerals_count",
        "approximate_data_size",
        "watch_count",
        "num_alive_connections",
        "avg_latency",
    ];
    names.map(|name| {
        let start = format!("oarlock_zookeeper_{name} ");
        page.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).expect(name)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_in_use_stops_the_start_before_the_member_has_data() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("it is bound").to_string();
    let mut cluster = Cluster::spawn(1, &["--zookeeper-listen", &address]);
    let member = &mut cluster.members[0];
    assert!(member.wait_exit().await.is_some_and(|code| code != 0));
    let log = member.log();
    assert!(log.contains(&format!("cannot listen on {address} (--zookeeper-listen)")), "{log}");
    assert!(!member.options.data_dir.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_settings_reach_clients() {
    let (address, directory) = (free_address(), tempfile::tempdir().expect("a temporary directory"));
    let file = directory.path().join("super");
    std::fs::write(&file, "\u{feff}# super:test\r\nsuper:D/InIHSb7yEEbrWz8b9l71RjZJU=\r\n").expect("written");
    let cluster = Cluster::start(
        1,
        &[
            &format!("--zookeeper-listen={address}"),
            &format!("--zookeeper-super-digest-file={}", file.display()),
            "--zookeeper-max-session-timeout=25s",
            "--zookeeper-4lw-whitelist=ruok",
        ],
    )
    .await;
    wait_for_line(cluster.members[0].log_path(), &["serving ZooKeeper", &address]).await;
    assert_eq!(ask(&address, "ruok").await, "imok");
    assert!(ask(&address, "srvr").await.contains("Mode: "));
    assert!(!ask(&address, "mntr").await.contains("zk_version"));

    let (owner, other) = (connect(&address).await, connect(&address).await);
    assert_eq!(owner.session_timeout(), Duration::from_secs(25));
    owner.auth("digest", b"app:secret").await.expect("every password is accepted");
    let private = CreateMode::Persistent.with_acls(Acls::creator_all());
    owner.create("/private", b"1", &private).await.expect("the znode is new");
    assert_eq!(other.get_data("/private").await, Err(Error::NoAuth));
    other.auth("digest", b"super:test").await.expect("every password is accepted");
    assert_eq!(other.get_data("/private").await.expect("super passes every ACL").0, b"1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_secure_port_uses_the_certificates_for_clients() {
    let (address, files) = (free_address(), Certificates::make(&["app"]));
    // The client port stays without TLS, and advertises a host that the certificate lacks.
    let mut cluster = Cluster::start(
        1,
        &[
            &format!("--zookeeper-secure-listen={address}"),
            &format!("--cert-file={}", files.path("member-all.crt")),
            &format!("--key-file={}", files.path("member-all.key")),
            &format!("--trusted-ca-file={}", files.path("ca.crt")),
            "--advertise-client-urls",
            "http://localhost:0",
        ],
    )
    .await;
    assert_eq!(over_tls(&address, &files, Some("app"), b"ruok").await, "imok");
    assert_eq!(over_tls(&address, &files, None, b"ruok").await, "");
    assert!(!ask(&address, "ruok and more than a TLS header").await.contains("imok"));
    let identities = over_tls(&address, &files, Some("app"), &who_am_i()).await;
    assert!(identities.contains("x509") && identities.contains("CN=app"), "{identities:?}");

    assert!(cluster.members[0].stop().await);
    let log = cluster.members[0].log();
    assert!(!log.contains("served in clear text") && !log.contains("is not for a host"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_follow_the_tree_and_its_clients() {
    let address = free_address();
    let cluster = Cluster::start(1, &["--zookeeper-listen", &address]).await;
    let look = async || metrics(&cluster.members[0]).await;

    let client = connect(&address).await;
    create(&client, "/a", &[0; 100], CreateMode::Persistent).await;
    create(&client, "/a/b", &[0; 10], CreateMode::Ephemeral).await;
    let watch = client.get_and_watch_data("/a").await.expect("it exists");
    wait_for_value(look, |seen| seen[..5] == [2.0, 1.0, 116.0, 1.0, 1.0] && seen[5] > 0.0).await;
    drop((watch, client));
    wait_for_value(look, |seen| seen[..5] == [1.0, 0.0, 102.0, 0.0, 0.0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_large_replies_and_a_missing_retention() {
    let address = free_address();
    let mut cluster =
        Cluster::start(1, &["--zookeeper-listen", &address, "--zookeeper-max-request-bytes=4MiB"]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = connect(&address).await;
    let long = format!("/{}", "é".repeat(300));
    for (path, bytes) in [("/small", 1_000_000), ("/large", 3 << 20), (long.as_str(), 2 << 20)] {
        create(&client, path, &vec![0; bytes], CreateMode::Persistent).await;
        assert_eq!(client.get_data(path).await.expect("it is sent anyway").0.len(), bytes);
    }
    let paths = format!("for /large (3 MiB) and /{}… (2 MiB).", "é".repeat(199));
    wait_for_value(async || finding(&oarlock, &[], "znode-reply-large"), |says| says.ends_with(&paths)).await;
    assert!(finding(&oarlock, &[], "history-unlimited").ends_with("is set on n1."));
    assert_eq!(finding(&oarlock, &[], "clear-text"), "", "the port is on loopback");

    cluster.members[0].options.flags.push("--auto-compaction-retention=1h".into());
    cluster.members[0].replace(None).await;
    cluster.wait_ready().await;
    assert_eq!(finding(&oarlock, &[], "history-unlimited"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_the_user_of_clients_without_a_certificate() {
    let (address, files) = (free_address(), Certificates::make(&[]));
    let mut cluster =
        Cluster::start(1, &["--zookeeper-user=app", &format!("--zookeeper-listen={address}")]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    files.put("password", "secret");
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &files.path("password")]);
    oarlock.text(&["auth", "enable"]);
    let open_access = async || finding(&oarlock, &["--user=root:secret"], "open-access");
    wait_for_value(open_access, |says| says.ends_with("act as user \"app\" at n1.")).await;
    let unfinished = async || finding(&oarlock, &["--user=root:secret"], "change-unfinished");
    wait_for_value(unfinished, |says| says.ends_with("there is no such user.")).await;
    oarlock.text(&["--user=root:secret", "auth", "add", "app", "--no-password"]);
    wait_for_value(unfinished, |says| says.is_empty()).await;

    cluster.members[0].options.flags = vec![
        "--zookeeper-user=app".into(),
        format!("--zookeeper-secure-listen={address}"),
        format!("--cert-file={}", files.path("member-all.crt")),
        format!("--key-file={}", files.path("member-all.key")),
        format!("--trusted-ca-file={}", files.path("ca.crt")),
    ];
    cluster.members[0].replace(None).await;
    cluster.wait_ready().await;
    assert_eq!(open_access().await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_developer_gets_an_ensemble_with_one_command() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut dev = ServerProcess::new(directory.path().join("dev.log"));
    let command = Oarlock::new(&[]).command(&["dev", "--port", "0", "--zookeeper", "0"]);
    dev.start(command, |mut command| command.spawn()).expect("it is built");
    let log = dev.wait_for_log("until you press ctrl-c").await;
    let after = |start: &str| log.lines().find_map(|line| line.strip_prefix(start)).expect(start);
    let addresses: Vec<&str> = after("ZooKeeper connection string: ").split(',').collect();
    assert_eq!(addresses.len(), 3);

    create(&connect(addresses[0]).await, "/a", b"1", CreateMode::Persistent).await;
    assert_eq!(connect(addresses[2]).await.get_data("/a").await.expect("it is replicated").0, b"1");
    let oarlock = Oarlock::new(&[after("export OARLOCK_ENDPOINTS=").to_owned()]);
    assert_eq!(finding(&oarlock, &[], "history-unlimited"), "");
    assert!(dev.stop(PATIENCE).await.is_some_and(|status| status.success()));
}
