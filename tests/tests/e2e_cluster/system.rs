//! Tests members with limits and services of the operating system: open files, full disks, log files, service managers,
//! and settings from installations of etcd.

use futures::future::join_all;
use oarlock_proto::v1::{self, kv_client::KvClient};
use oarlock_test_cluster::{
    Cluster, Oarlock, PATIENCE, Polling, binary, free_ports, wait_for_line, wait_for_value,
};
use oarlock_tests::put;
use serde_json::Value;
use std::fs::File;
use std::io::Write;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Number of idle connections: more than the default limit of open files.
const IDLE: usize = 1_100;

/// Returns a command that runs `command` with these limits of open files, a soft and a hard one.
fn limited(limits: &str, command: &Command) -> Command {
    let mut limited = Command::new("prlimit");
    limited.arg(format!("--nofile={limits}")).arg(command.get_program()).args(command.get_args());
    limited.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    limited
}

/// First bytes of an HTTP/2 client. The member closes connections that send nothing.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Opens idle connections until the member accepts no more. This must be much faster than the timeout after which the
/// member closes silent connections.
async fn idle(port: u16) -> Vec<TcpStream> {
    let connect = async || {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        socket.write_all(GREETING).await.ok().map(|()| socket)
    };
    // Not a timeout: the kernel accepts a connection at once, unless the queue of a member at its limit is full.
    let connected = (0..IDLE).map(|_| timeout(Duration::from_secs(20), connect()));
    join_all(connected).await.into_iter().filter_map(|socket| socket.ok().flatten()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn connections_leave_the_files_that_storage_needs() {
    for (limits, has_room) in [("1024:1024", false), ("1024:4096", true)] {
        let mut cluster = Cluster::prepare(1, &["--overlay-bytes", "1048576"]);
        cluster.members[0].start_with(|command| limited(limits, &command));
        cluster.wait_ready().await;
        let mut kv = KvClient::new(cluster.members[0].channel().await.expect("the member serves"));
        let others = idle(cluster.members[0].options.client_port).await;
        let member = &cluster.members[0];
        // The member answers its health check also at the limit, once it has turned the others away.
        wait_for_value(async || member.is_ready().await, |is_ready| *is_ready).await;
        let takes_newcomer = async || put(member, "/new", b"v", 0).await.is_ok();
        assert_eq!(takes_newcomer().await, has_room, "{limits}");
        for number in 0..60 {
            let (key, value) = (format!("/large/{number}").into(), vec![number; 1_000_000].into());
            let large = v1::PutRequest { key, value, ..Default::default() };
            kv.put(large).await.unwrap_or_else(|status| panic!("{limits}, write {number}: {status:?}"));
        }
        drop(others);
        wait_for_value(takes_newcomer, |is_taken| *is_taken).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_log_that_cannot_be_written_stops_nobody() {
    let full = || Stdio::from(File::options().write(true).open("/dev/full").expect("Linux has it"));
    let closed = || Stdio::from(std::io::pipe().expect("a pipe").1);
    let (unread, mut stuck) = std::io::pipe().expect("a pipe");
    // The pipe is full, so every further write to it blocks.
    stuck.write_all(&[b'\n'; 64 << 10]).expect("a pipe takes so much");
    for (name, log) in [("full", full()), ("closed", closed()), ("unread", stuck.into())] {
        let mut cluster = Cluster::prepare(1, &[]);
        cluster.members[0].start_with(|mut command| {
            command.stderr(log);
            command
        });
        cluster.wait_ready().await;
        put(&cluster.members[0], "/k", b"v", 0).await.unwrap_or_else(|status| panic!("{name}: {status:?}"));
        if name != "unread" {
            let lost = async || {
                let metrics = cluster.members[0].http_get("/metrics").await.expect("served");
                let count =
                    metrics.lines().find_map(|line| line.strip_prefix("oarlock_log_lost_lines_total "));
                count.and_then(|count| count.parse::<u64>().ok())
            };
            wait_for_value(lost, |count| *count > Some(0)).await;
        }
        assert!(cluster.members[0].stop().await, "{name}: it ends well");
    }
    drop(unread);
}

/// Returns a command that runs `command` with a disk of this size mounted over the member's directory. Only that
/// process sees the mount.
pub fn on_disk(mib: u32, directory: &Path, command: &Command) -> Command {
    let mount = format!("mount -t tmpfs -o size={mib}m none \"$0\" && exec \"$@\"");
    let mut within = Command::new("unshare");
    within.args(["--user", "--map-root-user", "--mount", "sh", "-c", &mount]).arg(directory);
    within.arg(command.get_program()).args(command.get_args());
    within
}

/// Returns whether this machine allows mounts in user namespaces. If not, skips the running test.
pub fn has_mounts() -> bool {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mounted = on_disk(1, directory.path(), &Command::new("true")).output();
    let is_mounted = mounted.is_ok_and(|output| output.status.success());
    if !is_mounted {
        oarlock_skip::skip("namespaces", "a small disk for a member cannot be mounted");
    }
    is_mounted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn a_small_disk_takes_writes_until_it_is_nearly_full_and_again_when_it_is_not() {
    if !has_mounts() {
        return;
    }
    let mut cluster = Cluster::prepare(1, &[]);
    let data = cluster.members[0].options.data_dir.clone();
    std::fs::create_dir(&data).expect("created");
    // Use the default size of log files, which tests otherwise reduce.
    cluster.members[0].options.flags = vec!["--log-segment-bytes".into(), (6 << 20).to_string()];
    cluster.members[0].start_with(|command| {
        let mut within = on_disk(200, &data, &command);
        let log =
            || File::options().append(true).create(true).open(data.with_extension("log")).expect("a log");
        within.stdin(Stdio::null()).stdout(log()).stderr(log());
        within
    });
    cluster.wait_ready().await;
    for round in 0..2 {
        fills_up_and_comes_back(&cluster, "--reserve-disk-bytes", round).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_quota_ends_when_what_is_stored_is_gone() {
    let cluster = Cluster::start(1, &["--quota-backend-bytes=30000000"]).await;
    fills_up_and_comes_back(&cluster, "--quota-backend-bytes", 0).await;
}

/// Writes until the member refuses it because of this limit, deletes everything, and checks that writes continue.
async fn fills_up_and_comes_back(cluster: &Cluster, limit: &str, round: u64) {
    let mut noise = round + 1; // random data, which cannot be compressed
    let mut value = || -> Vec<u8> {
        let mut next = || {
            noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (noise >> 56) as u8
        };
        (0..1_000_000).map(|_| next()).collect()
    };
    let member = &cluster.members[0];
    let mut taken = 0;
    let mut polling = Polling::start();
    let refused = loop {
        match put(member, &format!("/large/{taken}"), &value(), 0).await {
            Ok(_) => taken += 1,
            Err(status) if taken >= 10 => break status,
            // The space of deleted records is reclaimed gradually.
            Err(status) => {
                let message = || format!("round {round}, {taken} writes: {status:?}");
                tokio::time::sleep(polling.next_pause(message)).await;
            }
        }
        assert!(taken < 300, "it takes more than there is room for");
    };
    assert!(refused.message().contains(limit), "round {round}, {taken} writes: {refused:?}");
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["delete", "--prefix", "/large/"]);
    oarlock.text(&["compact"]);
    drop(wait_for_value(async || put(member, "/small", b"v", 0).await, Result::is_ok).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn systemd_is_told_when_clients_are_served_and_when_the_end_begins() {
    let mut cluster = Cluster::prepare(2, &[]);
    let path = cluster.directory().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    let told = || {
        let mut text = [0; 64];
        socket.recv(&mut text).map(|length| String::from_utf8_lossy(&text[..length]).into_owned())
    };
    cluster.members[0].start_with(|mut command| {
        command.env("NOTIFY_SOCKET", &path);
        command
    });
    cluster.members[0].wait_for_log("serving clients").await;
    // Not a timeout: silence is the right result.
    socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a time");
    told().expect_err("without a quorum nobody is served");
    socket.set_read_timeout(Some(PATIENCE)).expect("a time");
    cluster.members[1].start();
    assert_eq!(told().expect("in time"), "READY=1");
    put(&cluster.members[0], "/k", b"v", 0).await.expect("it is true");
    assert!(cluster.members[0].stop().await);
    assert_eq!(told().expect("in time"), "STOPPING=1");
}

/// Sends a request with this `Host` header, as a web page would, and returns the first line of the response.
async fn call_as(name: &str, port: u16) -> String {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let request = format!("GET /version HTTP/1.1\r\nhost: {name}:{port}\r\nconnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.expect("answered");
    answer.lines().next().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_that_are_not_listed_are_refused_to_web_clients_alone() {
    let cluster = Cluster::start(1, &["--host-whitelist=localhost,db.example"]).await;
    let port = cluster.members[0].options.client_port;
    for (name, code) in [("localhost", "200"), ("DB.example", "200"), ("evil.example", "403")] {
        let answer = call_as(name, port).await;
        assert!(answer.contains(code), "{name}: {answer}");
    }
    assert!(cluster.members[0].status().await.is_some(), "gRPC, by its address");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_is_shared_if_both_say_so() {
    let first = Cluster::start(1, &["--socket-reuse-port"]).await;
    for (flags, is_served) in [(&[][..], false), (&["--socket-reuse-port"], true)] {
        let mut second = Cluster::prepare(1, flags);
        second.members[0].options.client_port = first.members[0].options.client_port;
        second.members[0].start();
        let has_outcome =
            |log: &String| log.contains("serving clients") || log.contains("--listen-client-urls");
        let log = wait_for_value(async || second.members[0].log(), has_outcome).await;
        assert_eq!(log.contains("serving clients"), is_served, "{log}");
    }
}

/// A member with its own flags and environment. Dropping it kills the process.
struct Stranger(Child);

impl Drop for Stranger {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended by itself
        let _ = self.0.wait();
    }
}

async fn serves(port: u16) -> bool {
    let mut options = Cluster::prepare(1, &[]).members[0].options.clone();
    options.client_port = port;
    let member = oarlock_test_cluster::MemberProcess::new(options);
    let deadline = Instant::now() + PATIENCE;
    while !member.is_ready().await {
        if Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    true
}

/// Settings with which another product starts etcd, with the ports and directories of this test. There are no
/// certificates, and the loopback address replaces `0.0.0.0`.
struct EtcdInstallation {
    whose: &'static str,
    arguments: Vec<String>,
    variables: Vec<(&'static str, String)>,
    /// Ports on which health probes must be answered.
    served: Vec<u16>,
    /// Beginnings of the remarks about these settings in the log.
    remarks: &'static [&'static str],
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// Returns the settings in the static pod that kubeadm writes (Kubernetes, `cmd/kubeadm/app/phases/etcd`).
fn kubeadm(data: &str) -> EtcdInstallation {
    let [client, peer, metrics] = free_ports(3)[..] else { unreachable!("three were asked for") };
    let arguments = [
        ("advertise-client-urls", url(client)),
        ("data-dir", data.to_owned()),
        ("feature-gates", "InitialCorruptCheck=true".into()),
        ("initial-advertise-peer-urls", url(peer)),
        ("initial-cluster", format!("cp={}", url(peer))),
        ("listen-client-urls", url(client)),
        ("listen-metrics-urls", url(metrics)),
        ("listen-peer-urls", url(peer)),
        ("name", "cp".into()),
        ("snapshot-count", "10000".into()),
        ("watch-progress-notify-interval", "5s".into()),
    ];
    EtcdInstallation {
        whose: "kubeadm",
        arguments: arguments.map(|(name, value)| format!("--{name}={value}")).into(),
        variables: Vec::new(),
        served: vec![client, metrics],
        remarks: &["--feature-gates changes nothing"],
    }
}

/// Returns the settings of the service `etcd` in the compose file of Milvus standalone. They have no addresses of
/// members.
fn milvus(data: &str) -> EtcdInstallation {
    let [client, peer] = free_ports(2)[..] else { unreachable!("two were asked for") };
    let line = format!("-advertise-client-urls={0} -listen-client-urls {0} --data-dir {data}", url(client));
    EtcdInstallation {
        whose: "Milvus",
        arguments: line.split(' ').map(str::to_owned).collect(),
        variables: vec![
            ("ETCD_AUTO_COMPACTION_MODE", "revision".into()),
            ("ETCD_AUTO_COMPACTION_RETENTION", "1000".into()),
            ("ETCD_QUOTA_BACKEND_BYTES", "4294967296".into()),
            ("ETCD_SNAPSHOT_COUNT", "50000".into()),
            ("ETCD_LISTEN_PEER_URLS", url(peer)),
        ],
        served: vec![client],
        remarks: &[],
    }
}

/// Returns the environment variables with which Bitnami's image starts etcd. Some of them are not settings of etcd.
fn bitnami(data: &str) -> EtcdInstallation {
    let [client, peer] = free_ports(2)[..] else { unreachable!("two were asked for") };
    let own = ["BASE_DIR", "BIN_DIR", "CONF_DIR", "CONF_FILE", "DAEMON_USER", "ON_K8S", "SNAPSHOTS_DIR"];
    let own = own.map(|name| format!("ETCD_{name}").leak() as &'static str);
    let unset =
        ["NAME", "INITIAL_CLUSTER", "INITIAL_CLUSTER_TOKEN", "CERT_FILE", "KEY_FILE", "TRUSTED_CA_FILE"];
    let unset = unset.map(|name| format!("ETCD_{name}").leak() as &'static str);
    let off = ["ETCD_AUTO_TLS", "ETCD_CLIENT_CERT_AUTH", "ETCD_PEER_AUTO_TLS"];
    let mut variables = vec![
        ("ALLOW_NONE_AUTHENTICATION", "yes".to_owned()),
        ("ETCD_DATA_DIR", data.to_owned()),
        ("ETCD_LOG_LEVEL", "info".into()),
        ("ETCD_LISTEN_CLIENT_URLS", url(client)),
        ("ETCD_ADVERTISE_CLIENT_URLS", url(client)),
        ("ETCD_LISTEN_PEER_URLS", url(peer)),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", url(peer)),
    ];
    variables.extend(own.map(|name| (name, "/opt".to_owned())));
    variables.extend(unset.map(|name| (name, String::new())));
    variables.extend(off.map(|name| (name, "false".to_owned())));
    EtcdInstallation {
        whose: "Bitnami's image",
        arguments: Vec::new(),
        variables,
        served: vec![client],
        remarks: &[
            "no setting of etcd has this name: ETCD_BASE_DIR, ETCD_BIN_DIR, ETCD_CONF_DIR, ETCD_CONF_FILE, \
            ETCD_DAEMON_USER, ETCD_ON_K8S, ETCD_SNAPSHOTS_DIR",
        ],
    }
}

/// Returns the settings of Bitnami's image with a configuration file. etcd then ignores the environment variables,
/// which the image sets nevertheless.
fn bitnami_with_file(data: &str) -> EtcdInstallation {
    let habit = bitnami(&format!("{data}.oarlock"));
    let [client, peer] = free_ports(2)[..] else { unreachable!("two were asked for") };
    let path = format!("{data}.yaml");
    let text = format!(
        "name: filed\ndata-dir: {data}\nlisten-client-urls: {0}\nadvertise-client-urls: {0}\n\
         listen-peer-urls: {1}\ninitial-advertise-peer-urls: {1}\nauto-compaction-retention: 1\n\
         client-transport-security:\n  auto-tls: false\n",
        url(client),
        url(peer)
    );
    std::fs::write(&path, text).expect("written");
    let arguments = vec!["--config-file".into(), path];
    EtcdInstallation { whose: "Bitnami's image with a file", arguments, served: vec![client], ..habit }
}

/// Returns the settings in `etcd.conf.yml.sample`, etcd's own example.
fn sample(data: &str) -> EtcdInstallation {
    let [client, peer] = free_ports(2)[..] else { unreachable!("two were asked for") };
    let [client_url, peer_url] = [client, peer].map(url);
    let tls = "cert-file: , key-file: , client-cert-auth: false, trusted-ca-file: , auto-tls: false";
    let text = format!(
        "name: 'default'\ndata-dir: {data}\nwal-dir:\nsnapshot-count: 10000\nheartbeat-interval: 100\n\
         election-timeout: 1000\nquota-backend-bytes: 0\nlisten-peer-urls: {peer_url}\n\
         listen-client-urls: {client_url}\nmax-snapshots: 5\nmax-wals: 5\ncors:\n\
         initial-advertise-peer-urls: {peer_url}\nadvertise-client-urls: {client_url}\ndiscovery:\n\
         discovery-fallback: 'proxy'\ndiscovery-proxy:\ndiscovery-srv:\ninitial-cluster:\n\
         initial-cluster-token: 'etcd-cluster'\ninitial-cluster-state: 'new'\nstrict-reconfig-check: false\n\
         enable-pprof: true\nproxy: 'off'\nproxy-failure-wait: 5000\nproxy-refresh-interval: 30000\n\
         proxy-dial-timeout: 1000\nproxy-write-timeout: 5000\nproxy-read-timeout: 0\n\
         client-transport-security: {{{tls}}}\npeer-transport-security: {{{tls}}}\n\
         self-signed-cert-validity: 1\nlog-level: debug\nlogger: zap\nlog-outputs: [stderr]\n\
         force-new-cluster: false\nauto-compaction-mode: periodic\nauto-compaction-retention: \"1\"\n\
         cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]\ntls-min-version: 'TLS1.2'\n\
         tls-max-version: 'TLS1.3'\n"
    );
    let path = format!("{data}.yml");
    std::fs::write(&path, text).expect("written");
    EtcdInstallation {
        whose: "etcd's sample",
        arguments: vec!["--config-file".into(), path],
        variables: Vec::new(),
        served: vec![client],
        remarks: &[
            "--logger changes nothing",
            "discovery-fallback in ",
            "enable-pprof in ",
            "max-snapshots in ",
            "max-wals in ",
            "proxy-dial-timeout in ",
            "proxy-failure-wait in ",
            "proxy-read-timeout in ",
            "proxy-refresh-interval in ",
            "proxy-write-timeout in ",
            "strict-reconfig-check in ",
        ],
    }
}

/// Returns the remarks about settings in the log, in order.
fn remarks(log: &str) -> Vec<String> {
    let line = |line: &str| serde_json::from_str::<Value>(line).ok();
    let remark = |line: Value| line["remark"].as_str().map(str::to_owned);
    let mut remarks: Vec<String> = log.lines().filter_map(line).filter_map(remark).collect();
    remarks.sort();
    remarks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_people_run_etcd_with_starts_a_member() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = |name: &str| directory.path().join(name).display().to_string();
    for habit in [
        kubeadm(&data("kubeadm")),
        milvus(&data("milvus")),
        bitnami(&data("bitnami")),
        bitnami_with_file(&data("bitnami-file")),
        sample(&data("sample")),
    ] {
        let EtcdInstallation { whose, arguments, variables, served, remarks } = habit;
        let log = directory.path().join(format!("{whose}.log"));
        let mut command = Command::new(binary("oarlockd"));
        command.args(arguments).envs(variables).env("OARLOCK_LOG_FORMAT", "json");
        command.env_remove("OARLOCK_PREVIOUS").env_remove("OARLOCK_REQUIRE");
        command.current_dir(directory.path()).stdin(Stdio::null());
        command.stderr(File::create(&log).expect("created"));
        let running = Stranger(command.spawn().expect("oarlockd is built"));
        let said = || std::fs::read_to_string(&log).expect("a log");
        for port in served {
            assert!(serves(port).await, "{whose}, port {port}: {}", said());
        }
        let found = self::remarks(&wait_for_line(&log, &["serving clients"]).await);
        let is_expected = |(found, expected): (&String, &&str)| found.starts_with(expected);
        assert!(
            found.len() == remarks.len() && found.iter().zip(remarks).all(is_expected),
            "{whose}: {found:#?}"
        );
        drop(running);
    }
    let made = std::fs::read_dir(directory.path()).expect("listed").filter_map(Result::ok);
    let stray = made.map(|entry| entry.file_name()).find(|name| name.to_string_lossy().ends_with(".oarlock"));
    assert_eq!(stray, None, "all data is where it was meant to be");
}
