//! Tests of reports about a peer's end, and of finding a peer's address. The test plays the peer.

use super::frame::{FrameReader, HANDSHAKE_BYTES_MAX};
use super::handshake::receive_handshake;
use super::{HandshakeIdentity, PeerInbox, PeerTransport, TransportOptions};
use crate::storage::StorageError;
use crate::storage::snapshot::{SnapshotReader, SnapshotStore};
use bytes::Bytes;
use oarlock_base::net::listen::TransportSecurity;
use oarlock_base::tasks::Tasks;
use oarlock_proto::unstable::peer::{CallerStanding, SiteReply, SiteRequest};
use oarlock_proto::unstable::peer::{Envelope, ProbeReply, handshake::Purpose};
use oarlock_types::command::ClusterMember;
use oarlock_types::site::SiteId;
use oarlock_types::{MemberId, ReleaseLevel};
use oarlock_wait::{eventually, finished, stays_pending};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use slog::{Discard, Logger, o};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

const NEAR: MemberId = MemberId(1);
const FAR: MemberId = MemberId(2);
/// Longer than the first pauses between attempts to connect.
const SHORT_PAUSE: Duration = Duration::from_millis(400);

/// Reports the peers whose processes have ended.
struct RecordingInbox(UnboundedSender<MemberId>);

impl PeerInbox for RecordingInbox {
    fn messages(&self, _: MemberId, _: Vec<Envelope>, _: usize) {}
    fn unreachable(&self, _: MemberId) {}
    fn process_ended(&self, peer: MemberId) {
        let _ = self.0.send(peer);
    }
    fn address_changed(&self, _: MemberId, _: Vec<String>) {}
    fn answers_pings(&self, _: MemberId, _: bool) {}
    fn release_level(&self, _: MemberId, _: Option<ReleaseLevel>) {}
    fn round_trip(&self, _: MemberId, _: Duration) {}
    fn snapshot_sent(&self, _: MemberId, _: bool) {}
    fn accepts_snapshots(&self) -> bool {
        true
    }
    fn snapshot_staged(&self, _: u64, _: u64, _: Bytes) {}
    fn removed_from_cluster(&self, _: MemberId, _: &str) {}
    fn left_behind(&self, _: MemberId) {}
    fn caller(&self, _: MemberId, _: CallerStanding) {}
    fn caller_delayed(&self) {}
    fn conflict(&self, _: oarlock_findings::IdentityConflict) {}
    fn twin_called(&self, _: MemberId, _: &[String]) {}
    fn store_twin(&self, _: MemberId, _: &[String]) {}
    fn is_twin(&self, _: MemberId, _: &[String]) -> bool {
        false
    }
    fn has_leader(&self) -> bool {
        false
    }
    fn probe_reply(&self) -> ProbeReply {
        ProbeReply::default()
    }
    fn site_request(&self, _: SiteRequest) -> futures::future::BoxFuture<'_, SiteReply> {
        Box::pin(async { SiteReply::default() })
    }

    fn create_snapshot(&self) -> io::Result<SnapshotReader> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn storage_failed(&self, error: &StorageError) -> ! {
        panic!("{error}")
    }
}

fn local(node: MemberId) -> HandshakeIdentity {
    HandshakeIdentity { cluster_id: 9, node, version: "1.2.3", ..HandshakeIdentity::default() }
}

/// A transport with one peer at this address. Also returns its own address, and the peers that it reports as ended.
async fn near(far: SocketAddr) -> (PeerTransport, SocketAddr, UnboundedReceiver<MemberId>) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (snapshots, state) = (directory.path().join("snapshot"), directory.path().join("state"));
    let snapshots = SnapshotStore::open(&snapshots, &state, 9).expect("the directory is new");
    let (ear, heard) = unbounded_channel();
    let transport = PeerTransport::new(
        local(NEAR),
        TransportOptions::default(),
        Tasks::new(tokio::runtime::Handle::current()),
        Arc::new(RecordingInbox(ear)),
        Arc::new(snapshots),
        Logger::root(Discard, o!()),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    transport.listen(listener, TransportSecurity::Clear).expect("it is bound");
    let member = |node, address: SocketAddr| ClusterMember {
        node,
        name: String::new(),
        peer_urls: vec![format!("http://{address}")],
        client_urls: Vec::new(),
        learner: false,
        stay_learner: false,
        version: String::new(),
        site: SiteId(0),
    };
    transport.set_members(&[member(NEAR, address), member(FAR, far)], &[]);
    (transport, address, heard)
}

/// Accepts the connection of the transport under test, including the handshake.
async fn accept(listener: &TcpListener) -> TcpStream {
    answer(listener, None).await
}

/// Answers the next handshake for messages. Probes get no answer.
async fn answer(listener: &TcpListener, refusal: Option<String>) -> TcpStream {
    loop {
        let (mut stream, _) = finished("it connects", listener.accept()).await.expect("a socket");
        let (read, mut write) = stream.split();
        let handshake = receive_handshake(&mut FrameReader::new(read, HANDSHAKE_BYTES_MAX)).await;
        if handshake.is_ok_and(|handshake| handshake.purpose() == Purpose::Messages) {
            local(FAR).reply(&mut write, refusal.as_ref()).await.expect("it listens");
            return stream;
        }
    }
}

/// Opens a connection to the transport under test.
async fn connect(to: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.expect("it listens");
    let (read, mut write) = stream.split();
    let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
    local(FAR)
        .send_handshake(NEAR, Purpose::Messages, &mut reader, &mut write)
        .await
        .expect("it is a member");
    stream
}

#[tokio::test]
async fn a_process_is_gone_when_it_neither_speaks_nor_listens() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (_transport, address, mut gone) = near(listener.local_addr().expect("it is bound")).await;

    let (to_it, from_it) = (accept(&listener).await, connect(address).await);
    drop((to_it, from_it));
    let (to_it, from_it) = (accept(&listener).await, connect(address).await);
    assert!(stays_pending(SHORT_PAUSE, gone.recv()).await, "it lost its connections, and listens");

    drop((to_it, listener));
    assert!(stays_pending(SHORT_PAUSE, gone.recv()).await, "it does not listen, and speaks");

    drop(from_it);
    for _ in 0..2 {
        assert_eq!(finished("it is told, again and again", gone.recv()).await, Some(FAR));
    }
}

#[tokio::test]
async fn a_peer_that_connects_is_connected_to_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (_transport, address, _gone) = near(listener.local_addr().expect("it is bound")).await;
    let refuse = || answer(&listener, Some("not yet".to_owned()));
    // The transport's pauses grow until they are longer than the timeout below.
    for _ in 0..5 {
        refuse().await;
    }
    // A busy machine can miss the timeout, but a transport that only waits for its pause always does.
    eventually("it notices that somebody is there", async || {
        refuse().await;
        !stays_pending(SHORT_PAUSE, async { tokio::join!(connect(address), refuse()) }).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_says_nothing_is_a_slow_one() {
    // The system accepts connections for this socket, but no process serves them.
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (transport, _, _gone) = near(silent.local_addr().expect("it is bound")).await;
    let mut registry = Registry::default();
    registry.register("seconds", "Until it answered", transport.traffic().with(FAR).round_trips.clone());
    let mut text = String::new();
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        text.clear();
        encode(&mut text, &registry).expect("text");
        if !text.contains("seconds_count 0") {
            break;
        }
    }
    assert!(text.contains("seconds_bucket{le=\"3.2768\"} 0"), "{text}");
    assert!(text.contains("seconds_bucket{le=\"+Inf\"} 1"), "{text}");
}
