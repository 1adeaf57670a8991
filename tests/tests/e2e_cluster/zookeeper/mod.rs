//! Tests what ZooKeeper's clients see of operations on the cluster: an upgrade, a change of sites, a restore, and a lack
//! of space.

mod import;
mod limits;
mod privileges;
mod restore;
mod sites;
mod space;
mod tools;
mod undo;
mod upgrade;

use futures::FutureExt;
use oarlock_test_cluster::{Cluster, MemberProcess, PATIENCE, Polling, free_ports};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use zookeeper_client::{
    Acls, Client, Connector, CreateMode, CreateOptions, Error, SessionInfo, StateWatcher,
};

/// The longest session timeout that the port grants by default, so that a busy machine ends no session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::anyone_all());
const EPHEMERAL: CreateOptions<'static> = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
const LISTEN: &str = "--zookeeper-listen=";

/// Returns the flag that opens ZooKeeper's port at a free address.
fn listen_flag() -> String {
    format!("{LISTEN}127.0.0.1:{}", free_ports(1)[0])
}

/// Returns the address of a member's port for ZooKeeper's clients.
fn address(member: &MemberProcess) -> &str {
    let address = member.options.flags.iter().find_map(|flag| flag.strip_prefix(LISTEN));
    address.expect("the member serves ZooKeeper's protocol")
}

/// Starts the prepared members with ZooKeeper's port, and waits until their release level allows its use.
async fn start(mut cluster: Cluster) -> Cluster {
    for member in &mut cluster.members {
        member.options.flags.push(listen_flag());
        member.start();
    }
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    cluster
}

/// Connects, and tries again while the member gives no answer.
async fn connect_with(connector: Connector, member: &MemberProcess) -> Result<Client, Error> {
    let mut polling = Polling::start();
    loop {
        match connector.clone().with_fail_eagerly().connect(address(member)).await {
            Err(error) if error != Error::SessionExpired => {
                sleep(polling.next_pause(|| format!("{error}: {}", member.last_words()))).await;
            }
            result => return result,
        }
    }
}

/// Opens a session.
async fn connect(member: &MemberProcess) -> Client {
    let connected = connect_with(Client::connector().with_session_timeout(SESSION_TIMEOUT), member).await;
    connected.unwrap_or_else(|error| panic!("{error}: {}", member.last_words()))
}

/// Checks that the member calls a session expired. The state of a client cannot show that, because a client also gives
/// its session up by itself.
async fn assert_expired(session: &SessionInfo, member: &MemberProcess) {
    let connector = Client::connector().with_session_timeout(SESSION_TIMEOUT).with_session(session.clone());
    assert_eq!(connect_with(connector, member).await.err(), Some(Error::SessionExpired), "{session:?}");
}

/// Checks that the member accepts a connection, and closes it without a response to the request for a new session.
async fn assert_closes_connections(member: &MemberProcess) {
    // Length, version, last zxid, timeout, session id, and a password of 16 bytes.
    let request = [44, 0, 0, 0, 30_000, 0, 0, 16, 0, 0, 0, 0].map(i32::to_be_bytes).concat();
    let mut socket = TcpStream::connect(address(member)).await.expect("the member listens");
    socket.write_all(&request).await.expect("the connection is new");
    let read = timeout(PATIENCE, socket.read(&mut [0; 64])).await.expect("the connection stays open");
    let read = read.map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), "{} responds: {read:?}", member.name());
}

/// Observer of a client's connection, which notices even a short interruption.
struct ConnectionObserver(StateWatcher);

impl ConnectionObserver {
    fn new(client: &Client) -> Self {
        let mut states = client.state_watcher();
        states.state();
        Self(states)
    }

    #[track_caller]
    fn assert_never_lost(&mut self) {
        assert_eq!(self.0.changed().now_or_never(), None, "the client has lost its connection");
    }
}
