//! Test environment: a cluster, services, and HTTP clients.

use axum::body::{Body, to_bytes};
use http::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use oarlock_client::{Client, ClientBuilder, Session, Tls};
use oarlock_replicated::shim::{Running, Shim};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberProcess, NEVER, PATIENCE, eventually, wait_for_value,
};
use std::ffi::OsStr;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Stdio, id};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::mpsc;

/// The server's default size of a log file, 64 MiB. [`Cluster`] would choose a smaller one.
const SEGMENT_FLAG: [&str; 2] = ["--log-segment-bytes", "67108864"];

/// Cluster of real servers. It ends when this value is dropped, or with the test's process.
pub struct ServerCluster {
    pub client: Client,
    /// Endpoints of the members.
    pub urls: Vec<String>,
    servers: Cluster,
    /// Sessions that [`crash`](Self::crash) ends.
    sessions: Mutex<Vec<Session>>,
}

/// Creates the command for a program that the test starts. The kernel ends the program with the test.
pub fn program(path: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(path).kill_on_drop(true);
    command
}

/// Starts a member as a [`program`], so that the kernel ends it with the test.
fn launch(member: &mut MemberProcess) {
    let log = File::options().create(true).append(true).open(member.log_path());
    let log = log.expect("temporary files can be written");
    member.start_with(|usual| {
        let mut command = program(usual.get_program()).into_std();
        command.args(usual.get_args()).stdout(Stdio::null()).stderr(log);
        command
    });
}

/// Returns an address that no other test uses: 127.72.0.0 plus the process id, and a new port.
pub fn own_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(12_000);
    let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 72, 0, 0)) + id());
    (address, NEXT.fetch_add(1, Relaxed)).into()
}

impl ServerCluster {
    /// Starts a cluster of one member.
    pub async fn start() -> Self {
        Self::start_with(1, Client::builder(), &[]).await
    }

    /// Starts a cluster of three members for random kills, with the election timeout that users get.
    pub async fn of_three() -> Self {
        Self::start_with(3, Client::builder(), &[DEFAULT_ELECTIONS]).await
    }

    /// Starts a cluster of one member that accepts only clients with this certificate. Its common name is their user.
    /// The member uses the same certificate.
    pub async fn with_certificate(certificate: &Path, key: &Path) -> Self {
        let tls = Tls::new().authorities(certificate).certificate(certificate, key);
        let certificate = certificate.to_str().expect("the path is text");
        let key = key.to_str().expect("the path is text");
        let flags = [
            "--client-cert-auth=true",
            "--cert-file",
            certificate,
            "--key-file",
            key,
            "--trusted-ca-file",
            certificate,
        ];
        Self::start_with(1, Client::builder().tls(tls), &flags).await
    }

    async fn start_with(members: usize, client: ClientBuilder, flags: &[&str]) -> Self {
        let mut flags = flags.to_vec();
        flags.extend(SEGMENT_FLAG);
        flags.push("--bcrypt-cost=4");
        let mut servers = Cluster::prepare(members, &flags);
        for member in &mut servers.members {
            launch(member);
        }
        servers.wait_ready().await;
        servers.wait_risen().await;

        let urls = servers.endpoints();
        let client = client.discover(false).deadline(PATIENCE).connect_lazy(&urls).expect("URLs");
        Self { client, urls, servers, sessions: Mutex::default() }
    }

    /// Adds the site `b` with one member, and waits until it has caught up.
    /// The new member ends when the cluster is dropped, but not when the test's process is killed.
    pub async fn add_second_site(&mut self) {
        self.servers.add_second_site(&self.client).await;
        self.urls = self.servers.endpoints();
    }

    /// Kills a member with `kill -9`.
    pub fn kill(&mut self, member: usize) {
        self.servers.members[member].kill();
    }

    /// Kills a member with `kill -9`, and starts it again with the same data.
    pub fn restart(&mut self, member: usize) {
        self.kill(member);
        launch(&mut self.servers.members[member]);
    }

    /// Returns the position of the leader as soon as there is one.
    pub async fn leader(&self) -> usize {
        self.servers.leader().await
    }

    /// Opens a session that no stall of the machine ends.
    pub async fn session(&self) -> Session {
        let session = self.open_session(NEVER).await;
        self.sessions.lock().expect("no test panics here").push(session.clone());
        session
    }

    /// Opens a session that expires soon after it is dropped, for a test of that expiry.
    pub async fn expiring_session(&self) -> Session {
        self.open_session(Duration::from_secs(5)).await
    }

    async fn open_session(&self, timeout: Duration) -> Session {
        let client = Client::connect(&self.urls).await.expect("it serves");
        client.session().timeout(timeout).open().await.expect("it has a leader")
    }

    /// Ends the only running replica without a handover, and then ends all sessions, as their expiry would.
    pub async fn crash(&self, replica: oarlock_replicated::service::Running) {
        drop(replica);
        let sessions = std::mem::take(&mut *self.sessions.lock().expect("no test panics here"));
        for session in sessions {
            session.close().await.expect("the cluster serves");
        }
    }

    /// Starts a shim in this process.
    pub async fn shim(&self, name: &str, backend: SocketAddr, change: impl FnOnce(Shim) -> Shim) -> Running {
        let shim = Shim::new(&self.client, name, &format!("http://{backend}")).expect("a URL");
        let running = change(shim).start(own_address()).await.expect("the address is free");
        eventually("the shim has a session", async || running.is_ready()).await;
        running
    }
}

/// Response to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallResponse {
    pub status: StatusCode,
    /// Value of the header `oarlock-shim`, if the response comes from the shim itself.
    pub said: Option<String>,
    pub body: String,
}

impl CallResponse {
    /// Returns whether the caller need not send the call again.
    pub fn is_final(&self) -> bool {
        self.said.as_deref() != Some("again")
    }
}

/// Creates an HTTP client.
pub fn caller() -> HttpClient<HttpConnector, Body> {
    HttpClient::builder(TokioExecutor::new()).build_http()
}

/// Creates a request to a shim.
pub fn request(
    to: SocketAddr,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Request<Body> {
    let uri: Uri = format!("http://{to}{path}").parse().expect("a URL");
    let builder = Request::builder().method(method).uri(uri);
    let builder = headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value));
    builder.body(Body::from(body.to_owned())).expect("well-formed")
}

/// Sends a request, and reads the complete response.
pub async fn send(request: Request<Body>) -> Result<CallResponse, String> {
    let reply = caller().request(request).await.map_err(|error| error.to_string())?;
    let reply = reply.map(Body::new);
    told(reply).await
}

async fn told(reply: Response<Body>) -> Result<CallResponse, String> {
    let said = reply.headers().get("oarlock-shim").map(|said| said.to_str().expect("a word").to_owned());
    let status = reply.status();
    let body = to_bytes(reply.into_body(), usize::MAX).await.map_err(|error| error.to_string())?;
    Ok(CallResponse { status, said, body: String::from_utf8_lossy(&body).into_owned() })
}

/// Sends `POST /pay` with an `Idempotency-Key`.
pub async fn pay(to: SocketAddr, key: &str, body: &str) -> CallResponse {
    send(request(to, Method::POST, "/pay", &[("idempotency-key", key)], body))
        .await
        .expect("the shim answers")
}

/// Repeats [`pay`] while the shim asks for that, and returns the final response.
pub async fn pay_until_final(to: SocketAddr, key: &str, body: &str) -> CallResponse {
    wait_for_value(async || pay(to, key, body).await, CallResponse::is_final).await
}

/// Server that responds to each connection with the next of these texts, unchanged, and closes it.
pub struct CannedServer {
    pub address: SocketAddr,
    requests: mpsc::UnboundedReceiver<String>,
}

impl CannedServer {
    pub async fn serve(replies: Vec<String>) -> Self {
        let listener = TcpListener::bind(own_address()).await.expect("the address is free");
        let address = listener.local_addr().expect("it listens");
        let (told, requests) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            for reply in replies {
                let (mut connection, _) = listener.accept().await.expect("it listens");
                told.send(read_request(&mut connection).await).ok();
                connection.write_all(reply.as_bytes()).await.ok();
                if reply.is_empty() {
                    continue;
                }
                // If the server closed the connection with unread data, the kernel would discard the response.
                connection.shutdown().await.ok();
                tokio::spawn(async move { connection.read_to_end(&mut Vec::new()).await });
            }
        });
        Self { address, requests }
    }

    /// Returns the requests since the last call.
    pub fn requests(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.requests.try_recv().ok()).collect()
    }
}

/// Reads a request as text: its headers, and as much of the body as they announce.
pub async fn read_request(connection: &mut TcpStream) -> String {
    let mut reader = BufReader::new(connection);
    let (mut text, mut length) = (String::new(), 0);
    loop {
        let begun = text.len();
        if reader.read_line(&mut text).await.unwrap_or(0) == 0 || &text[begun..] == "\r\n" {
            break;
        }
        if let Some(value) = text[begun..].to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().expect("a number");
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).await.ok();
    text + &String::from_utf8_lossy(&body)
}
