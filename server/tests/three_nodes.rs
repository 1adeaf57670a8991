//! Tests of three members in one process, with real sockets and disks.

mod members;

use members::{stop, stop_all};
use oarlock_base::config::{Config, Settings};
use oarlock_base::net::ports;
use oarlock_node::shell::runtime::ExitReason;
use oarlock_node::storage::data_dir::DataDir;
use oarlock_proto::v1;
use oarlock_proto::v1::cluster_client::ClusterClient;
use oarlock_proto::v1::kv_client::KvClient;
use oarlock_proto::v1::maintenance_client::MaintenanceClient;
use oarlock_server::start::RunningServer;
use oarlock_wait::{PATIENCE, eventually, finished};
use slog::{Drain, Logger, o};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::transport::Channel;

/// Returns a logger, which writes only if `OARLOCK_TEST_LOG` is set.
fn logger() -> Logger {
    if std::env::var_os("OARLOCK_TEST_LOG").is_none() {
        return Logger::root(slog::Discard, o!());
    }
    let plain = slog_term::PlainSyncDecorator::new(std::io::stderr());
    Logger::root(slog_term::FullFormat::new(plain).build().fuse(), o!())
}

fn free_port() -> u16 {
    ports::free(1)[0]
}

fn settings(dir: &Path, name: &str, peer: u16, runtime: &str) -> Settings {
    Settings {
        name: Some(name.into()),
        data_dir: Some(dir.join(name).to_str().expect("a plain path").into()),
        listen_client_urls: Some("http://127.0.0.1:0".into()),
        listen_peer_urls: Some(format!("http://127.0.0.1:{peer}")),
        heartbeat_interval: Some(50),
        // A stall of the machine changes no leader.
        election_timeout: Some(10_000),
        runtime: Some(runtime.into()),
        reserve_disk_bytes: Some(1 << 20),
        log_segment_bytes: Some(4 << 20),
        ..Settings::default()
    }
}

fn founder(dir: &Path, ports: &[u16], place: usize, runtime: &str) -> Settings {
    let members: Vec<String> =
        ports.iter().enumerate().map(|(at, port)| format!("n{at}=http://127.0.0.1:{port}")).collect();
    Settings {
        initial_cluster: Some(members.join(",")),
        ..settings(dir, &format!("n{place}"), ports[place], runtime)
    }
}

async fn start(settings: Settings) -> RunningServer {
    let config = Config::from_settings(settings, DataDir::has_member).expect("good settings");
    RunningServer::start(&config, &logger()).await.expect("started")
}

async fn channel(address: SocketAddr) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{address}")).expect("a good address");
    endpoint.connect().await.expect("connected")
}

async fn client(member: &RunningServer) -> KvClient<Channel> {
    KvClient::new(channel(member.client_addresses[0]).await)
}

/// Repeats a put until it succeeds, because an election may be in progress.
async fn put(kv: &mut KvClient<Channel>, key: &str, value: &str) -> v1::Header {
    let begun = Instant::now();
    loop {
        let request = v1::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..v1::PutRequest::default()
        };
        match kv.put(request).await {
            Ok(response) => return response.into_inner().header.expect("every answer has one"),
            Err(status) if begun.elapsed() > PATIENCE => panic!("no put within {PATIENCE:?}: {status}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn get(kv: &mut KvClient<Channel>, key: &str) -> Option<String> {
    let begun = Instant::now();
    loop {
        let range = v1::KeyRange { key: key.to_owned().into(), ..v1::KeyRange::default() };
        let request = v1::RangeRequest { range: Some(range), ..v1::RangeRequest::default() };
        match kv.range(request).await {
            Ok(response) => {
                let record = response.into_inner().records.into_iter().next();
                return record.map(|record| String::from_utf8(record.value.to_vec()).expect("text"));
            }
            Err(status) if begun.elapsed() > PATIENCE => panic!("no read within {PATIENCE:?}: {status}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn http_get(address: SocketAddr, path: &str) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(address).await.expect("connected");
    let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("an answer");
    response
}

async fn serve_and_survive(runtime: &'static str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let ports = ports::free(3);
    let mut members = Vec::new();
    for place in 0..3 {
        members.push(start(founder(dir.path(), &ports, place, runtime)).await);
    }
    let mut clients = Vec::new();
    for member in &members {
        clients.push(client(member).await);
    }
    // Every member accepts writes and linearizable reads.
    for place in 0..3 {
        put(&mut clients[place], &format!("key{place}"), "one").await;
        assert_eq!(get(&mut clients[(place + 1) % 3], &format!("key{place}")).await.as_deref(), Some("one"));
    }
    // The other two continue without the leader.
    let leader = members::leader(&members).await;
    assert_eq!(stop(members.remove(leader)).await, ExitReason::Stopped);
    let other = (leader + 1) % 3;
    put(&mut clients[other], "key0", "two").await;
    // A restarted member catches up.
    let back = start(founder(dir.path(), &ports, leader, runtime)).await;
    let mut kv = client(&back).await;
    assert_eq!(get(&mut kv, "key0").await.as_deref(), Some("two"));
    members.push(back);
    stop_all(members).await;
}

#[tokio::test(flavor = "current_thread")]
async fn three_members_serve_on_one_thread() {
    serve_and_survive("compact").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_serve_on_several_threads() {
    serve_and_survive("spread").await;
}

#[tokio::test(flavor = "current_thread")]
async fn a_member_alone_answers_health_questions() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let member = start(settings(dir.path(), "alone", free_port(), "compact")).await;
    let address = member.client_addresses[0];
    put(&mut client(&member).await, "a", "b").await;
    let health = http_get(address, "/health").await;
    assert!(health.starts_with("HTTP/1.1 200") && health.contains(r#""health":"true""#), "{health}");
    let ready = http_get(address, "/readyz?verbose").await;
    assert!(ready.contains("[+]linearizable_read ok"), "{ready}");
    assert!(http_get(address, "/livez").await.ends_with("ok\n"));
    assert!(http_get(address, "/version").await.contains("oarlockserver"));
    let metrics = http_get(address, "/metrics").await;
    assert!(metrics.contains("oarlock_is_leader 1"), "{metrics}");
    assert!(http_get(address, "/nonsense").await.starts_with("HTTP/1.1 404"));
    stop(member).await;
}

/// Invalid data on the client or peer port ends that connection only.
#[tokio::test(flavor = "current_thread")]
async fn garbage_disturbs_nobody() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let dir = tempfile::tempdir().expect("a temporary directory");
    let peer = free_port();
    let member = start(settings(dir.path(), "alone", peer, "compact")).await;
    let ports = [member.client_addresses[0].port(), peer];
    for port in ports {
        for garbage in [&[0xff_u8; 300][..], b"hello\r\n\r\n", &[0; 64]] {
            let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("connected");
            stream.write_all(garbage).await.expect("sent");
            stream.shutdown().await.expect("closed for writing");
            let mut answer = Vec::new();
            // The connection may be answered or reset, but it must end.
            let ended = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
            assert!(ended.is_ok(), "port {port} keeps garbage waiting");
        }
    }
    put(&mut client(&member).await, "a", "b").await;
    stop(member).await;
}

/// A member joins through a client URL, catches up by a snapshot, becomes a voter, and is removed.
#[tokio::test(flavor = "current_thread")]
async fn a_member_joins_by_snapshot_and_is_removed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let short_log =
        |settings| Settings { snapshot_count: Some(10), overlay_bytes: Some(1 << 20), ..settings };
    let first = start(short_log(settings(dir.path(), "first", free_port(), "compact"))).await;
    let mut kv = client(&first).await;
    // More than one segment of the log, because whole segments are removed.
    let large = "x".repeat(1 << 20);
    for turn in 0..24 {
        put(&mut kv, &format!("key{}", turn % 10), &large).await;
    }
    eventually("the log is cut", async || first.node.handle().status_now().first > 2).await;
    let joining = Settings {
        join: Some(format!("http://{}", first.client_addresses[0])),
        ..short_log(settings(dir.path(), "second", free_port(), "compact"))
    };
    let mut second = start(joining).await;
    let mut second_kv = client(&second).await;
    assert_eq!(get(&mut second_kv, "key0").await, Some(large));
    eventually("it becomes a voter", async || {
        let members = &first.node.handle().status_now().members;
        members.len() == 2 && members.iter().all(|member| !member.learner)
    })
    .await;
    put(&mut second_kv, "after", "joining").await;
    let request = v1::RemoveMemberRequest { id: second.node.handle().local_member().node.get() };
    let mut cluster = ClusterClient::new(channel(first.client_addresses[0]).await);
    cluster.remove_member(request).await.expect("removed");
    let ending = finished("it hears of it", second.node.ended()).await;
    assert_eq!(second.close(ending).await, ExitReason::Removed);
    assert_eq!(get(&mut kv, "after").await.as_deref(), Some("joining"));
    stop(first).await;
}

#[tokio::test(flavor = "current_thread")]
async fn a_saved_snapshot_holds_what_was_acknowledged() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let member = start(settings(dir.path(), "alone", free_port(), "compact")).await;
    let written = put(&mut client(&member).await, "a", "b").await;
    let mut maintenance = MaintenanceClient::new(channel(member.client_addresses[0]).await);
    let mut chunks = maintenance.snapshot(v1::SnapshotRequest {}).await.expect("begun").into_inner();
    let first = chunks.message().await.expect("good").expect("not empty");
    let info = first.info.expect("first comes what it is");
    assert!(info.revision >= written.revision, "{info:?} lacks what was acknowledged at {written:?}");
    let mut bytes = 0;
    while let Some(chunk) = chunks.message().await.expect("good") {
        bytes += chunk.data.len();
    }
    assert!(bytes > 0);
    stop(member).await;
}
