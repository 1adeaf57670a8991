//! Checks that a member which stops serving ends its streams and long polls, so that clients go to another member.

use crate::rebuild::diverge;
use bytes::Bytes;
use futures::{StreamExt, stream};
use oarlock_proto::methods::RawCodec;
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, PATIENCE, TwoSites, eventually, free_ports,
};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::transport::Endpoint;
use tonic::{Code, Request};

/// Time in which a member checks at least once whether it still serves.
const ONE_CHECK: Duration = Duration::from_millis(1_200);

const LONGEST_ELECTIONS: &str = "--election-timeout=50000";

/// A gRPC method, its path in JSON if it waits there, and its first request if it needs one.
type WaitingMethod = (&'static str, Option<&'static str>, Option<&'static str>);

const LEASE_STREAM: &str = "etcdserverpb.Lease/LeaseKeepAlive";
const SESSION_STREAM: &str = "oarlock.v1.Sessions/Stream";

/// Calls that need neither a leader nor data.
const WITHOUT_LEADER: &[WaitingMethod] = &[
    (LEASE_STREAM, None, None),
    (SESSION_STREAM, None, Some(r#"{"hello":{}}"#)),
    ("etcdserverpb.Watch/Watch", Some("/v3/watch"), Some(r#"{"create_request":{"key":"YQ=="}}"#)),
    (
        "oarlock.v1.Sites/WaitUntilCovered",
        Some("/v1/sites/wait-until-covered"),
        Some(r#"{"revision":9999,"timeout_ms":60000}"#),
    ),
];

/// Calls that need a leader.
const WITH_LEADER: &[WaitingMethod] = &[
    (
        "oarlock.v1.Watch/Watch",
        Some("/v1/api/Watch/Watch"),
        Some(r#"{"create":{"watch_id":1,"range":{"key":"YQ=="}}}"#),
    ),
    ("oarlock.v1.Archive/FollowLog", None, Some("{}")),
];

/// Calls that need the lock `a`, the pool `a` and the session 7.
const WITH_DATA: &[WaitingMethod] = &[
    ("v3lockpb.Lock/Lock", Some("/v3/lock/lock"), Some(r#"{"name":"YQ=="}"#)),
    ("v3electionpb.Election/Campaign", Some("/v3/election/campaign"), Some(r#"{"name":"YQ=="}"#)),
    ("v3electionpb.Election/Observe", Some("/v3/election/observe"), Some(r#"{"name":"YQ=="}"#)),
    (
        "oarlock.v1.Locks/FollowSession",
        Some("/v1/api/Locks/FollowSession"),
        Some(r#"{"session":7,"secret":"AQEBAQEBAQEBAQEBAQEBAQ=="}"#),
    ),
    ("oarlock.v1.Leaders/FollowLeader", Some("/v1/api/Leaders/FollowLeader"), Some(r#"{"name":"YQ=="}"#)),
    ("oarlock.v1.Pools/Route", Some("/v1/api/Pools/Route"), Some(r#"{"pool":"YQ=="}"#)),
    (
        "oarlock.v1.Pools/FollowMember",
        Some("/v1/api/Pools/FollowMember"),
        Some(r#"{"pool":"YQ==","instance":"YQ==","session":7}"#),
    ),
];

/// The gRPC methods, by `SERVICE/METHOD`.
static METHODS: LazyLock<BTreeMap<String, MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(oarlock_proto::DESCRIPTORS).expect("the schemas can be read");
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    methods
        .map(|method| (format!("{}/{}", method.parent_service().full_name(), method.name()), method))
        .collect()
});

/// Tasks that each read a call to its end, by the call's name. A task panics if its client would not resume.
struct OpenWaits(BTreeMap<&'static str, JoinHandle<()>>);

impl OpenWaits {
    /// Opens these methods in gRPC and JSON, and the long poll and the events of service discovery.
    async fn open(member: &MemberProcess, methods: &[WaitingMethod]) -> Self {
        member.wait_for_log("serving clients").await;
        let mut tasks = BTreeMap::new();
        for &(name, path, request) in methods {
            tasks.insert(name, open_grpc(member, name, request).await);
            let Some((path, body)) = path.zip(request) else { continue };
            let socket = send_http(member, &format!("POST {path}"), "*/*", body).await;
            if METHODS[name].is_server_streaming() {
                socket.peek(&mut [0]).await.expect("the stream begins");
            }
            let codes: &[&str] =
                if name.starts_with("oarlock") { &["UNAVAILABLE", "NO_LEADER"] } else { &[r#""code":14"#] };
            tasks.insert(path, expect_end(socket, codes));
        }

        let events = send_http(member, "GET /v1/services/a", "text/event-stream", "").await;
        events.peek(&mut [0]).await.expect("the stream begins");
        tasks.insert("server-sent events", expect_end(events, &[r#""code":"unavailable""#]));
        let poll = send_http(member, "GET /v1/services/a?wait=300s&after=9999", "*/*", "").await;
        tasks.insert("long poll", expect_end(poll, &[r#""code":"unavailable""#]));

        let waits = Self(tasks);
        waits.assert_open().await;
        waits
    }

    async fn assert_open(&self) {
        sleep(ONE_CHECK).await;
        for (name, task) in &self.0 {
            assert!(!task.is_finished(), "{name} has ended");
        }
    }

    /// Checks that all calls end, and that the member still answers operators.
    async fn assert_ended(self, member: &MemberProcess) {
        let deadline = Instant::now() + PATIENCE;
        let mut failed = Vec::new();
        for (name, task) in self.0 {
            if !matches!(timeout_at(deadline, task).await, Ok(Ok(()))) {
                failed.push(name);
            }
        }
        assert!(failed.is_empty(), "not sent to another member: {failed:?}");

        eventually("the status is answered", async || member.status().await.is_some()).await;
        post(member, "/v1/sites/status", "{}").await;
    }
}

async fn open_grpc(member: &MemberProcess, name: &'static str, request: Option<&str>) -> JoinHandle<()> {
    let method = &METHODS[name];
    let message = request.map(|json| {
        let message =
            DynamicMessage::deserialize(method.input(), &mut serde_json::Deserializer::from_str(json));
        Bytes::from(message.expect("the request fits the schema").encode_to_vec())
    });
    let rest = if method.is_client_streaming() { stream::pending().boxed() } else { stream::empty().boxed() };
    let requests = Request::new(stream::iter(message).chain(rest));

    let channel = Endpoint::from_shared(member.client_url()).expect("a URL").connect().await;
    let mut grpc = tonic::client::Grpc::new(channel.expect("the member listens"));
    grpc.ready().await.expect("the connection is new");
    let path = format!("/{name}").parse().expect("a path");
    if !method.is_server_streaming() {
        return tokio::spawn(async move {
            let status = grpc.client_streaming(requests, path, RawCodec).await.expect_err(name);
            assert_eq!(status.code(), Code::Unavailable, "{name}: {status}");
        });
    }

    let mut responses = grpc.streaming(requests, path, RawCodec).await.expect(name).into_inner();
    if request.is_some() {
        timeout(PATIENCE, responses.message()).await.expect(name).expect(name);
    }
    tokio::spawn(async move {
        loop {
            if let Err(status) = responses.next().await.expect(name) {
                return assert_eq!(status.code(), Code::Unavailable, "{name}: {status}");
            }
        }
    })
}

async fn send(port: u16, request: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.expect("the member listens");
    socket.write_all(request).await.expect("the member reads");
    socket
}

async fn send_http(member: &MemberProcess, start: &str, accept: &str, body: &str) -> TcpStream {
    let head = format!("{start} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\naccept: {accept}\r\n");
    let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    send(member.options.client_port, request.as_bytes()).await
}

/// Opens a session of an hour in ZooKeeper's protocol, whose clients resume after the connection is closed.
async fn open_zookeeper(port: u16) -> JoinHandle<()> {
    // The length, the version, the last zxid, the timeout, no session, and a password of 16 zeros.
    let connect = [44, 0, 0, 0, 3_600_000, 0, 0, 16, 0, 0, 0, 0].map(u32::to_be_bytes).concat();
    let mut socket = send(port, &connect).await;
    socket.read_u32().await.expect("the session is opened");
    expect_end(socket, &[""])
}

fn expect_end(mut socket: TcpStream, one_of: &'static [&str]) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut response = Vec::new();
        socket.read_to_end(&mut response).await.expect("the member closes the connection");
        let response = String::from_utf8_lossy(&response);
        assert!(one_of.iter().any(|expected| response.contains(expected)), "{response}");
    })
}

async fn post(member: &MemberProcess, path: &str, body: &str) -> String {
    let mut response = String::new();
    let mut socket = send_http(member, &format!("POST {path}"), "*/*", body).await;
    socket.read_to_string(&mut response).await.expect("the member answers");
    assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    response
}

async fn two_stopped_members() -> Cluster {
    let mut cluster = Cluster::start(2, &[DEFAULT_ELECTIONS]).await;

    // Later entries bring the commit of the release level to the disks. A dispute needs that level.
    for endpoint in cluster.endpoints() {
        Oarlock::new(&[endpoint]).retry(&["put", "/other", "1"]).await;
    }
    for member in &mut cluster.members {
        assert!(member.stop().await);
    }

    // The first member must not end its waits merely because it has no leader.
    cluster.members[0].options.flags = vec![LONGEST_ELECTIONS.to_owned()];
    cluster
}

/// Creates the data that [`WITH_DATA`] needs, and opens every kind of wait.
async fn open_all_waits(member: &MemberProcess, zookeeper_port: u16) -> OpenWaits {
    Oarlock::new(&[member.client_url()]).retry(&["pool", "create", "a", "--slots", "1"]).await;
    post(member, "/v3/lock/lock", r#"{"name":"YQ=="}"#).await;
    post(
        member,
        "/v1/api/Sessions/Open",
        r#"{"id":7,"timeout_ms":3600000,"secret":"AQEBAQEBAQEBAQEBAQEBAQ=="}"#,
    )
    .await;

    let mut waits = OpenWaits::open(member, &[WITHOUT_LEADER, WITH_LEADER, WITH_DATA].concat()).await;
    waits.0.insert("ZooKeeper", open_zookeeper(zookeeper_port).await);
    post(member, "/v1/locks/b?ttl=1h", "").await;
    let lock = send_http(member, "POST /v1/locks/b?ttl=1h&wait=1h", "*/*", "").await;
    waits.0.insert("/v1/locks", expect_end(lock, &["HTTP/1.1 503"]));
    eventually("the request for the lock waits", async || {
        post(member, "/v1/api/Locks/Describe", r#"{"name":"Yg=="}"#).await.contains(r#""waiters":"1""#)
    })
    .await;
    eventually("four candidates wait behind the holder", async || {
        post(member, "/v3/kv/range", r#"{"key":"YQ==","range_end":"Yg=="}"#).await.contains(r#""count":"5""#)
    })
    .await;
    waits
}

#[test]
fn every_stream_is_listed_or_ends_by_itself() {
    for (name, method) in METHODS.iter().filter(|(_, method)| method.is_server_streaming()) {
        let is_listed =
            WITHOUT_LEADER.iter().chain(WITH_LEADER).chain(WITH_DATA).any(|(listed, ..)| listed == name);
        assert!(is_listed || ["Snapshot", "RangeStream"].contains(&method.name()), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_failover_ends_all_waits_at_the_old_site() {
    let zookeeper_port = free_ports(1)[0];
    let listen = format!("--zookeeper-listen=127.0.0.1:{zookeeper_port}");
    let cluster =
        Cluster::start(1, &[&listen, "--zookeeper-max-session-timeout=1h", DEFAULT_ELECTIONS]).await;
    let mut sites = TwoSites::with_first_site(cluster, &[DEFAULT_ELECTIONS]).await;
    sites.add_to_b();
    sites.wait_until_whole().await;

    let member = &sites.cluster.members[0];
    let waits = open_all_waits(member, zookeeper_port).await;

    member.pause();
    sites.oarlock("b").retry(&["site", "failover", "b", "--pause", "0"]).await;
    member.resume();
    waits.assert_ended(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_that_hears_nobody_keeps_only_the_waits_that_accept_old_data() {
    let zookeeper_port = free_ports(1)[0];
    let mut cluster = Cluster::prepare(2, &[DEFAULT_ELECTIONS]);
    let listen = format!("--zookeeper-listen=127.0.0.1:{zookeeper_port}");
    cluster.members[0].options.flags.extend([listen, "--zookeeper-max-session-timeout=1h".to_owned()]);
    cluster.members.iter_mut().for_each(MemberProcess::start);
    cluster.wait_risen().await;

    let member = &cluster.members[0];
    let mut waits = open_all_waits(member, zookeeper_port).await;
    let stays = [
        "etcdserverpb.Watch/Watch",
        "/v3/watch",
        "oarlock.v1.Archive/FollowLog",
        "server-sent events",
        "long poll",
    ];
    let staying = OpenWaits(waits.0.extract_if(.., |name, _| stays.contains(name)).collect());

    cluster.members[1].pause();
    waits.assert_ended(member).await;
    staying.assert_open().await;
    assert!(member.http_get("/livez").await.is_some_and(|response| response.starts_with("HTTP/1.1 200")));

    cluster.members[1].resume();
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_in_use_ends_all_waits_at_a_founder() {
    let founder = Cluster::start(1, &[]).await;
    let member = &founder.members[0];
    let waits = OpenWaits::open(member, &[WITHOUT_LEADER, WITH_LEADER].concat()).await;

    let other = Cluster::start(1, &[]).await;
    let address = format!("http://127.0.0.1:{}", member.options.peer_port);
    Oarlock::new(&other.endpoints()).retry(&["member", "add", "n2", "--peer-urls", &address]).await;
    waits.assert_ended(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_claim_ends_all_waits() {
    let mut cluster = two_stopped_members().await;
    let [member, forced] = &mut cluster.members[..] else { unreachable!("there are two") };
    forced.options.flags.push("--force-new-cluster".to_owned());
    forced.start();
    eventually("the forced member serves", async || forced.is_ready().await).await;
    forced.kill();

    member.start();
    let waits = OpenWaits::open(member, WITHOUT_LEADER).await;
    forced.start();
    waits.assert_ended(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_dispute_ends_all_waits_but_those_that_keep_sessions_alive() {
    let mut cluster = two_stopped_members().await;
    diverge(&cluster.members[0].options.data_dir);

    // The state is unconfirmed while the member runs alone.
    cluster.members[0].start();
    let mut waits = OpenWaits::open(&cluster.members[0], WITHOUT_LEADER).await;
    let sessions =
        OpenWaits(waits.0.extract_if(.., |name, _| [LEASE_STREAM, SESSION_STREAM].contains(name)).collect());

    cluster.members[1].start();
    waits.assert_ended(&cluster.members[0]).await;
    sessions.assert_open().await;
}
