//! Tests the limits on connections, watches and replies, with clients that show every lost connection.

use super::{PERSISTENT, address, connect, listen_flag};
use futures::future::join_all;
use oarlock_proto::v1::{self, sessions_client::SessionsClient};
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, PATIENCE, wait_for_line, wait_for_value};
use oarlock_tests::put;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const MULTI_READ: i32 = 22;
const MEMORY_MIB: usize = 256;

/// Client that never reconnects by itself.
struct RawZooKeeperClient {
    socket: TcpStream,
    /// Id and secret of the session, as the handshake has them.
    session: Vec<u8>,
}

impl RawZooKeeperClient {
    /// Connects from `127.0.0.host`, with a new session or an earlier one.
    async fn connect(member: &MemberProcess, host: u8, session: Option<&[u8]>) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, host], 0).into())?;
        let socket = socket.connect(address(member).parse().expect("an address")).await?;
        socket.set_nodelay(true)?;

        let mut client = Self { socket, session: Vec::new() };
        client.send(&[0, 0, 0, 40_000], session.unwrap_or(&[0; 12])).await?;
        client.session = client.receive().await?.split_off(8);
        Ok(client)
    }

    async fn send(&mut self, numbers: &[i32], rest: &[u8]) -> io::Result<()> {
        let numbers: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
        self.socket.write_all(&with_length(&[&numbers, rest].concat())).await
    }

    async fn receive(&mut self) -> io::Result<Vec<u8>> {
        let length =
            timeout(PATIENCE, self.socket.read_u32()).await.expect("the member answers or closes")?;
        let mut frame = vec![0; length as usize];
        self.socket.read_exact(&mut frame).await?;
        Ok(frame)
    }

    /// Watches missing znodes whose paths have 16 kB.
    async fn watch(&mut self, count: usize) -> io::Result<()> {
        for number in 0..count {
            self.send(&[1, EXISTS], &watched(&format!("/{number}{}", "x".repeat(16_000)))).await?;
            self.receive().await?;
        }
        Ok(())
    }
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Returns the body of a read that sets a watch.
fn watched(path: &str) -> Vec<u8> {
    [with_length(path.as_bytes()), vec![1]].concat()
}

async fn start(connections: &str) -> Cluster {
    let mut cluster = Cluster::prepare(
        1,
        &[&listen_flag(), "--zookeeper-4lw-whitelist=*", "--max-connections", connections],
    );
    cluster.members[0].start_with(|mut command| {
        command.env("OARLOCK_MEMORY_LIMIT_BYTES", format!("{MEMORY_MIB}MiB"));
        command
    });
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    cluster
}

async fn wait_for_doctor(cluster: &Cluster, text: &str) {
    let oarlock = Oarlock::new(&cluster.endpoints());
    wait_for_value(async || oarlock.run(&["doctor", "--output", "json"]).out, |out| out.contains(text)).await;
}

/// Begins a session's stream on a new connection.
async fn greet(member: &MemberProcess, hello: v1::Hello) -> Result<(), tonic::Status> {
    let frame = v1::ClientFrame { hello: Some(hello), ..Default::default() };
    SessionsClient::new(member.channel().await?).stream(futures::stream::iter([frame])).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_leaks_connections_locks_nobody_out() {
    let cluster = start("64").await;
    let member = &cluster.members[0];
    let open = v1::OpenSessionRequest { timeout_ms: 600_000, ..Default::default() };
    let mut sessions = SessionsClient::new(member.channel().await.expect("there is room"));
    let native = sessions.open(open.clone()).await.expect("a session").into_inner();

    let mut leaked = Vec::new();
    while let Ok(client) = RawZooKeeperClient::connect(member, 1, None).await {
        leaked.push(client);
        assert!(leaked.len() < 64, "all ports share the limit");
    }
    wait_for_line(member.log_path(), &["as many client connections", "127.0.0.1 has "]).await;
    let _other = RawZooKeeperClient::connect(member, 2, None).await.expect("another address has room");
    let refusal = put(member, "/k", b"v", 0).await.expect_err("this address has none");
    assert!(refusal.message().contains("--max-connections"), "{refusal:?}");
    let new = v1::Hello { open: Some(open), ..Default::default() };
    greet(member, new).await.expect_err("no new session");

    // Sessions of the leaking address reconnect.
    let hello = v1::Hello { attach: native.session, secret: native.secret, ..Default::default() };
    wait_for_value(async || greet(member, hello.clone()).await.is_ok(), |is_attached| *is_attached).await;
    let moved =
        RawZooKeeperClient::connect(member, 1, Some(&leaked[0].session)).await.expect("it reconnects");
    assert_eq!(moved.session, leaked[0].session);
    leaked[0] = moved;
    for client in &mut leaked {
        client.watch(1).await.expect("no connection was closed for another");
    }

    // Operators get through, although silent connections take all spare places.
    let _silent = join_all((0..100).map(|_| TcpStream::connect(address(member)))).await;
    wait_for_value(async || member.is_ready().await, |is_ready| *is_ready).await;
    assert!(member.http_get("/metrics").await.is_some_and(|page| page.starts_with("HTTP/1.1 200")));
    wait_for_doctor(&cluster, " from 127.0.0.1), and room for 64.").await;
    Oarlock::new(&cluster.endpoints()).retry(&["session", "ls"]).await;

    drop(leaked);
    wait_for_value(async || put(member, "/k", b"v", 0).await.is_ok(), |is_done| *is_done).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn the_largest_holder_of_watches_loses_its_connection() {
    let cluster = start("1000").await;
    let member = &cluster.members[0];
    let mut largest = RawZooKeeperClient::connect(member, 2, None).await.expect("a session");
    largest.watch(1_700).await.expect("26 of 32 MiB fit");
    wait_for_doctor(&cluster, "of connections and watches").await;

    let mut newcomers = Vec::new();
    for _ in 0..5 {
        let mut newcomer = RawZooKeeperClient::connect(member, 1, None).await.expect("a session");
        newcomer.watch(100).await.expect("the newcomer stays");
        newcomers.push(newcomer);
    }
    wait_for_line(member.log_path(), &["127.0.0.2", "has 1700 watches"]).await;
    assert!(largest.watch(1).await.is_err());

    let mut again =
        RawZooKeeperClient::connect(member, 2, Some(&largest.session)).await.expect("it reconnects");
    assert_eq!(again.session, largest.session);
    assert!(again.watch(1_700).await.is_err(), "it cannot displace smaller ones");
    for newcomer in &mut newcomers {
        newcomer.watch(1).await.expect("the newcomer stays");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn large_replies_wait_in_order_and_no_reader_is_disconnected() {
    const VALUE_BYTES: usize = 1_000_000;
    let cluster = start("1000").await;
    let member = &cluster.members[0];
    connect(member).await.create("/large", &vec![7; VALUE_BYTES], &PERSISTENT).await.expect("it is new");

    // Each request has an operation, a body, and the number of values in its reply.
    let read = watched("/large");
    let step = [b"\0\0\0\x04\0\xff\xff\xff\xff", &read[..]].concat();
    let multi = [&step.repeat(6)[..], b"\xff\xff\xff\xff\x01\xff\xff\xff\xff"].concat();
    let mut requests = vec![(EXISTS, &read, 0); 32];
    requests.extend([(GET_DATA, &read, 1), (EXISTS, &read, 0)].repeat(16));
    requests.push((MULTI_READ, &multi, 6));

    let run_client = async || {
        let mut client = RawZooKeeperClient::connect(member, 1, None).await.expect("a session");
        for (xid, (opcode, body, _)) in (1..).zip(&requests) {
            client.send(&[xid, *opcode], body).await.expect("the connection stays");
        }
        for (xid, (_, _, values)) in (1_i32..).zip(&requests) {
            let reply = client.receive().await.expect("the connection stays");
            assert_eq!(reply[..4], xid.to_be_bytes());
            assert_eq!(reply.len() / VALUE_BYTES, *values);
        }
    };
    join_all((0..100).map(|_| run_client())).await;
    assert_within_memory_limit(member);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn unread_answers_to_four_letter_words_stay_within_the_memory_limit() {
    let cluster = start("1000").await;
    let member = &cluster.members[0];
    let mut watcher = RawZooKeeperClient::connect(member, 2, None).await.expect("a session");
    watcher.watch(500).await.expect("8 MB fit");
    let ask = async |word: &str| {
        let mut socket = TcpStream::connect(address(member)).await.expect("it listens");
        socket.write_all(word.as_bytes()).await.expect("it reads");
        socket
    };

    // Some ask at once, and others so slowly that they could each get an answer of their own.
    let mut unread = join_all((0..60).map(|_| ask("wchc"))).await;
    for _ in 0..60 {
        unread.push(ask("wchc").await);
        sleep(Duration::from_millis(100)).await;
    }
    assert_within_memory_limit(member);

    // Those who ask now must not get an answer from before this client came.
    let mut latest = RawZooKeeperClient::connect(member, 3, None).await.expect("a session");
    latest.send(&[1, EXISTS], &watched("/127.0.0.3")).await.expect("the connection stays");
    latest.receive().await.expect("the connection stays");
    let readers = join_all(["cons", "dump", "stat", "wchc"].repeat(5).into_iter().map(&ask)).await;
    drop(unread);
    let read = async |mut socket: TcpStream| {
        let mut text = String::new();
        timeout(PATIENCE, socket.read_to_string(&mut text)).await.expect("it answers").expect("it is text");
        assert!(text.contains("/127.0.0.3"), "{text:.200}");
    };
    join_all(readers.into_iter().map(read)).await;
}

fn assert_within_memory_limit(member: &MemberProcess) {
    let status = std::fs::read_to_string(format!("/proc/{}/status", member.pid().expect("it runs")))
        .expect("Linux has it");
    let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    let peak_kib: usize = peak.and_then(|peak| peak.parse().ok()).expect("a number");
    assert!(peak_kib < MEMORY_MIB << 10, "{peak_kib} KiB");
}
