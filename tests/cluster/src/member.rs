//! A member: its `oarlockd` process, and requests to it.

use crate::programs::without_settings;
use crate::{PATIENCE, ServerProcess, binary, runtime_of_test};
use nix::sys::signal::Signal;
use oarlock_client::{Tls, secure::Secure};
use oarlock_proto::v1::{self, identity_client::IdentityClient, maintenance_client::MaintenanceClient};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Flag for the election timeout that users get, with which a leader is replaced when it answers 50 ms late. Pass it if the
/// test is about a silent leader, a member that counts as unreachable, or the expiry of etcd's leases, whose shortest time to
/// live is one and a half election timeouts. The test must then expect a new leader at any moment.
pub const DEFAULT_ELECTIONS: &str = "--election-timeout=1000";
/// Election timeout of all other tests, in milliseconds. A leader then stays unless it alone stalls for half a second. One that
/// is killed or stopped is still replaced at once.
const STEADY_ELECTION_TIMEOUT: &str = "10000";
/// Number of log lines that the message of a failure contains.
const LINES_SHOWN: usize = 5;

/// Settings with which a member is started.
#[derive(Clone, Debug)]
pub struct MemberOptions {
    /// `--name`.
    pub name: String,
    /// `--data-dir`. The log is a file beside it.
    pub data_dir: PathBuf,
    /// Port for clients.
    pub client_port: u16,
    /// Port for other members.
    pub peer_port: u16,
    /// `--initial-cluster`.
    pub initial_cluster: String,
    /// `--initial-cluster-state`.
    pub initial_state: String,
    /// `--initial-cluster-token`.
    pub initial_token: String,
    /// Additional flags. They override the fields above. If they contain certificates, URLs begin with `https://`.
    pub flags: Vec<String>,
    /// Program to run, for example [`previous`](crate::previous); this workspace's `oarlockd` if `None`.
    pub program: Option<PathBuf>,
}

impl MemberOptions {
    /// Returns [`DEFAULT_ELECTIONS`] if the flags have it, for a member that joins this one.
    pub(crate) fn election_flags(&self) -> Vec<String> {
        self.flags.iter().filter(|flag| *flag == DEFAULT_ELECTIONS).cloned().collect()
    }
}

/// Returns the URL scheme of a server with these flags: `https` if the flag `certificate` is among them.
pub(crate) fn scheme(flags: &[impl AsRef<str>], certificate: &str) -> &'static str {
    if flags.iter().any(|flag| flag.as_ref() == certificate) { "https" } else { "http" }
}

/// A member, running or not. Dropping it kills the process.
pub struct MemberProcess {
    /// Settings for the next start.
    pub options: MemberOptions,
    /// `--runtime`, unless the options have that flag.
    runtime: String,
    process: ServerProcess,
}

impl MemberProcess {
    /// Creates a member that does not run yet.
    pub fn new(options: MemberOptions) -> Self {
        let log = options.data_dir.with_extension("log");
        Self { options, runtime: runtime_of_test(), process: ServerProcess::new(log) }
    }

    /// Returns the member's name.
    pub fn name(&self) -> &str {
        &self.options.name
    }

    /// Returns the URL for clients.
    pub fn client_url(&self) -> String {
        format!("{}://127.0.0.1:{}", scheme(&self.options.flags, "--cert-file"), self.options.client_port)
    }

    /// Returns TLS settings with the member's own certificate, if it has one.
    fn tls(&self) -> Option<Tls> {
        let after = |flag: &str| {
            let at = self.options.flags.iter().position(|given| given == flag)?;
            self.options.flags.get(at + 1)
        };
        Some(Tls::new().without_verification().certificate(after("--cert-file")?, after("--key-file")?))
    }

    /// Returns the path of the log.
    pub fn log_path(&self) -> &Path {
        self.process.log_path()
    }

    /// Returns the log. All starts write to the same file. The newest lines may be missing unless the member has exited
    /// by itself or was stopped, so use [`wait_for_log`](Self::wait_for_log) for a line that you expect.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the complete lines that the process has logged since its latest start.
    pub fn log_since_start(&self) -> String {
        self.process.log_since_start()
    }

    /// Waits until a line since the latest start contains `text`, and returns all lines since that start.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) -> impl Future<Output = String> {
        self.process.wait_for_log(text)
    }

    /// Returns the last lines of the log and its path, for messages.
    pub fn last_words(&self) -> String {
        format!("{}:\n{}", self.log_path().display(), self.process.last_lines(LINES_SHOWN))
    }

    /// Starts the process.
    pub fn start(&mut self) {
        self.start_with(|command| command);
    }

    /// Starts the process. `change` may replace the usual command.
    pub fn start_with(&mut self, change: impl FnOnce(Command) -> Command) {
        let program = self.options.program.clone().unwrap_or_else(|| binary("oarlockd"));
        let mut command = without_settings(&program);
        command.args(self.arguments());
        let started = self.process.start(command, |command| change(command).spawn());
        started.unwrap_or_else(|error| panic!("{} cannot be started: {error}", program.display()));
    }

    fn arguments(&self) -> Vec<String> {
        let options = &self.options;
        let client = self.client_url();
        let peer =
            format!("{}://127.0.0.1:{}", scheme(&options.flags, "--peer-cert-file"), options.peer_port);
        let mut arguments: Vec<String> = [
            ("--name", options.name.as_str()),
            ("--data-dir", &options.data_dir.to_string_lossy()),
            ("--listen-client-urls", &client),
            ("--advertise-client-urls", &client),
            ("--listen-peer-urls", &peer),
            ("--initial-advertise-peer-urls", &peer),
            ("--initial-cluster", &options.initial_cluster),
            ("--initial-cluster-state", &options.initial_state),
            ("--initial-cluster-token", &options.initial_token),
            ("--runtime", &self.runtime),
            ("--election-timeout", STEADY_ELECTION_TIMEOUT),
            // Small log files, so that a start writes little, and old files are recycled often.
            ("--log-segment-bytes", "4194304"),
        ]
        .into_iter()
        .filter(|(flag, _)| !options.flags.iter().any(|other| other.split('=').next() == Some(flag)))
        .flat_map(|(flag, value)| [flag.to_owned(), value.to_owned()])
        .collect();
        arguments.extend(options.flags.iter().cloned());
        arguments
    }

    /// Returns the process id while the member runs.
    pub fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Returns whether the test has started the member and not stopped it. The process may have exited by itself.
    pub fn is_running(&self) -> bool {
        self.pid().is_some()
    }

    /// Returns whether the process has exited by itself.
    pub fn has_exited(&self) -> bool {
        self.process.has_exited()
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends SIGTERM and waits for the end. Returns whether the member exited without an error.
    pub async fn stop(&mut self) -> bool {
        self.process.stop(PATIENCE).await.is_some_and(|status| status.success())
    }

    /// Stops the member as an operator does, and starts it again on the same data with `program`, or with this
    /// workspace's `oarlockd` if `None`. The caller must wait until the member serves requests.
    pub async fn replace(&mut self, program: Option<PathBuf>) {
        assert!(self.stop().await, "{} ends when it is told to; {}", self.name(), self.last_words());
        self.options.program = program;
        self.start();
    }

    /// Pauses the process by SIGSTOP until [`resume`](Self::resume).
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Resumes the process by SIGCONT.
    pub fn resume(&self) {
        self.process.signal(Signal::SIGCONT);
    }

    /// Sends SIGHUP, after which the member reloads its certificates at once.
    pub fn hang_up(&self) {
        self.process.signal(Signal::SIGHUP);
    }

    /// Waits until the process exits by itself. Returns its exit code, -1 if a signal ended it, or `None` if it hangs.
    pub async fn wait_exit(&mut self) -> Option<i32> {
        self.process.wait(PATIENCE).await.map(|status| status.code().unwrap_or(-1))
    }

    /// Opens a new connection, with the member's own certificate if it speaks TLS.
    ///
    /// # Errors
    /// If the member cannot be reached.
    pub async fn channel(&self) -> Result<Channel, Status> {
        self.channel_with(self.tls().as_ref()).await
    }

    /// Opens a new connection with these TLS settings.
    ///
    /// # Errors
    /// If the member cannot be reached.
    pub async fn channel_with(&self, tls: Option<&Tls>) -> Result<Channel, Status> {
        let endpoint = Endpoint::from_shared(self.client_url())
            .expect("our own URL is well-formed")
            .connect_timeout(PATIENCE)
            .timeout(PATIENCE);
        let channel = match tls {
            Some(tls) => endpoint.connect_with_connector(Secure::new(tls, None, PATIENCE)).await,
            None => endpoint.connect().await,
        };
        channel.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Returns the status that the member reports, or `None` if it does not answer, or is paused.
    pub async fn status(&self) -> Option<v1::StatusResponse> {
        if !self.is_running() || self.process.is_paused() {
            return None;
        }
        let status = async {
            let channel = self.channel().await?;
            MaintenanceClient::new(channel).status(v1::StatusRequest {}).await
        };
        let response = tokio::time::timeout(PATIENCE, status).await;
        response.ok()?.ok().map(tonic::Response::into_inner)
    }

    /// Returns the lineage of the member's cluster; `None` if the member does not answer.
    pub async fn lineage(&self) -> Option<String> {
        let channel = self.channel().await.ok()?;
        let identity = IdentityClient::new(channel).identify(v1::IdentifyRequest {}).await.ok()?;
        Some(identity.into_inner().lineage)
    }

    /// Returns whether the member serves requests: `/readyz` returns status 200.
    pub async fn is_ready(&self) -> bool {
        self.http_get("/readyz").await.is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    /// Sends an HTTP request. Returns status line, headers and body, or `None` without an answer.
    pub async fn http_get(&self, path: &str) -> Option<String> {
        self.http("GET", path, &[], "").await
    }

    /// Sends an HTTP request with a body, as [`http_get`](Self::http_get) does.
    pub async fn http_post(&self, path: &str, body: &str) -> Option<String> {
        self.http("POST", path, &[], body).await
    }

    /// Sends an HTTP request with any method, further header lines, and a body, as [`http_get`](Self::http_get) does.
    pub async fn http(&self, method: &str, path: &str, headers: &[String], body: &str) -> Option<String> {
        if self.process.is_paused() {
            return None;
        }
        let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
        let exchanged = async {
            let address = ("127.0.0.1", self.options.client_port);
            let socket = tokio::net::TcpStream::connect(address).await?;
            let length = body.len();
            let head = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n");
            let request = format!("{head}{headers}content-length: {length}\r\n\r\n{body}");
            match self.tls() {
                Some(tls) => exchange(tls.connect("127.0.0.1", socket).await?, &request).await,
                None => exchange(socket, &request).await,
            }
        };
        tokio::time::timeout(PATIENCE, exchanged).await.ok()?.ok()
    }
}

async fn exchange(mut socket: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> io::Result<String> {
    socket.write_all(request.as_bytes()).await?;
    socket.flush().await?;
    let mut response = Vec::new();
    socket.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
