//! Starts the processes of shops: replicas in Rust, agents and their programs in Python, shims and nginx.

use crate::harness::{ServerCluster, program};
use oarlock_test_cluster::{binary, send_signal, stays_pending};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Child;

pub(super) const NGINX: &str = "/usr/sbin/nginx";
const SHOP: &str = include_str!("shop.py");

/// Compiled programs that a test starts.
#[derive(Clone)]
pub(super) struct Programs {
    pub(super) oarlock: PathBuf,
    /// The shop in Rust: `examples/shop_replica.rs`.
    pub(super) replica: PathBuf,
}

impl Programs {
    /// Returns the paths of the programs.
    pub(super) fn find() -> Self {
        Self { oarlock: binary("oarlock"), replica: binary("examples/shop_replica") }
    }
}

/// Settings of one replica of a shop, in either language.
#[derive(Clone, Serialize)]
pub(super) struct ReplicaSettings {
    pub(super) name: &'static str,
    /// Address for clients.
    pub(super) listen: SocketAddr,
    pub(super) vote: Option<usize>,
    /// URL of PostgreSQL, which only the shop in Rust uses.
    pub(super) database: Option<String>,
    pub(super) backends: BTreeMap<&'static str, BackendSettings>,
    pub(super) versions: HandlerVersions,
}

/// Steps of the handler, by its version.
pub(super) type HandlerVersions = BTreeMap<u32, Vec<ShopStep>>;

/// Called service, in the words of the agent's file.
#[derive(Clone, Serialize)]
pub(super) struct BackendSettings {
    pub(super) kind: &'static str,
    pub(super) url: String,
    pub(super) unknown: &'static str,
}

/// Step of a handler. Its content is `PATH SHOP ORDER`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct ShopStep {
    pub(super) backend: &'static str,
    pub(super) path: String,
}

/// Reply to an order: the number of the customer's orders, and the path and response of each step. A response has status
/// and body, and is missing if the outcome is unknown.
pub(super) type OrderReply = (u64, Vec<(String, Option<(u16, String)>)>);

/// Process that can be killed and started again. It ends when it is dropped.
pub(super) struct ShopProcess {
    command: tokio::process::Command,
    child: Child,
    /// Address that the process listens on.
    pub(super) at: SocketAddr,
}

impl ShopProcess {
    /// Kills the process with `kill -9`.
    pub(super) async fn kill(&mut self) {
        if self.exit_status().is_none() {
            self.child.kill().await.expect("our own child can be killed");
        }
    }

    /// Sends `SIGTERM`, and returns whether the process ends within `grace`.
    pub(super) async fn terminate(&mut self, grace: Duration) -> bool {
        if let Some(id) = self.child.id() {
            send_signal(id, "SIGTERM".parse().expect("a signal"));
        }
        !stays_pending(grace, self.child.wait()).await
    }

    /// Kills the process if it runs, and starts it again with the same arguments.
    pub(super) async fn restart(&mut self) {
        self.kill().await;
        self.child = self.command.spawn().expect("util-linux has setpriv");
    }

    /// Returns `None` while the process runs.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is our own child")
    }

    pub(super) async fn is_listening(&self) -> bool {
        tokio::net::TcpStream::connect(self.at).await.is_ok()
    }
}

/// Starts processes for one cluster, and has their files. After a panic, the files are kept.
pub(super) struct Launcher {
    endpoints: String,
    files: TempDir,
}

impl Drop for Launcher {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.files.disable_cleanup(true);
            eprintln!("the logs are in {}", self.files.path().display());
        }
    }
}

impl Launcher {
    pub(super) fn new(cluster: &ServerCluster) -> Self {
        let files = tempfile::tempdir().expect("temporary files can be written");
        Self { endpoints: cluster.urls.join(","), files }
    }

    /// Creates the command for a program that uses the cluster.
    pub(super) fn command(&self, path: &Path) -> tokio::process::Command {
        let mut command = program(path);
        command.env("OARLOCK_ENDPOINTS", &self.endpoints);
        command
    }

    /// Starts a shim named `bank`.
    pub(super) fn shim(
        &self,
        oarlock: &Path,
        at: SocketAddr,
        bank: SocketAddr,
        flags: &[String],
    ) -> ShopProcess {
        let mut command = self.command(oarlock);
        command.args(["shim", "--name", "bank", "--listen", &at.to_string()]);
        command.args(["--backend", &format!("http://{bank}"), "--reply-timeout", "5s"]).args(flags);
        self.start(command, "shim", at)
    }

    /// Starts a replica of the shop in Rust.
    pub(super) fn replica(&self, path: &Path, settings: &ReplicaSettings) -> ShopProcess {
        let mut command = self.command(path);
        command.arg(json!(settings).to_string());
        self.start(command, settings.name, settings.listen)
    }

    /// Starts the shop in Python. With `protocol` 2, it names the calls that it has made.
    pub(super) fn program(&self, at: SocketAddr, settings: &ReplicaSettings, protocol: u8) -> ShopProcess {
        let ReplicaSettings { name, versions, .. } = settings;
        let settings = json!({ "name": name, "listen": at, "protocol": protocol, "versions": versions });
        let mut command = program("python3");
        command.args(["-c", SHOP, &settings.to_string()]);
        self.start(command, "program", at)
    }

    /// Starts the agent of a [`program`](Self::program).
    pub(super) fn agent(
        &self,
        oarlock: &Path,
        program: SocketAddr,
        settings: &ReplicaSettings,
    ) -> ShopProcess {
        let ReplicaSettings { name, listen, vote, backends, versions, .. } = settings;
        let mut lines = vec![
            "session_timeout = '2s'\n[[replica]]\nhandlers = 'checkout'\npatience = '500ms'".to_owned(),
            format!("name = '{name}'\nlisten = '{listen}'"),
        ];
        lines.extend(vote.map(|voters| format!("vote = {voters}")));
        for (age, version) in versions.keys().rev().enumerate() {
            let url = format!("'http://{program}/{version}'");
            lines.push(match age {
                0 => format!("version = {version}\nprogram = {url}"),
                _ => format!("earlier_programs.{version} = {url}"),
            });
        }
        for (name, BackendSettings { kind, url, unknown }) in backends {
            lines.push(format!("backends.{name} = {{ {kind} = '{url}', unknown = '{unknown}' }}"));
        }

        let file = self.write(&format!("{}.toml", listen.port()), &lines.join("\n"));
        let mut command = self.command(oarlock);
        command.arg("agent").arg("--config").arg(file);
        self.start(command, name, *listen)
    }

    /// Starts nginx as a load balancer that waits one second for a response, and repeats no request.
    pub(super) fn nginx(&self, at: SocketAddr, servers: &[SocketAddr]) -> ShopProcess {
        // Without a master, no worker outlives a kill.
        let mut text = format!("daemon off; master_process off; pid {}.pid; events {{}}\n", at.port());
        text.push_str("http { access_log off;\n");
        for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
            writeln!(text, "{kind}_temp_path {kind};").expect("a string takes everything");
        }
        let servers: Vec<String> = servers.iter().map(|at| format!("server {at} max_fails=0;")).collect();
        let proxy = "proxy_pass http://servers; proxy_read_timeout 1s; proxy_next_upstream off;";
        let servers = servers.concat();
        writeln!(
            text,
            "upstream servers {{ {servers} }} server {{ listen {at}; location / {{ {proxy} }} }} }}"
        )
        .expect("a string takes everything");

        let file = self.write(&format!("{}.conf", at.port()), &text);
        let mut command = program(NGINX);
        command.args(["-e", "stderr", "-p"]).arg(self.files.path()).arg("-c").arg(file);
        self.start(command, "nginx", at)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.files.path().join(name);
        std::fs::write(&path, text).expect("temporary files can be written");
        path
    }

    fn start(&self, mut command: tokio::process::Command, name: &str, at: SocketAddr) -> ShopProcess {
        let log = self.files.path().join(format!("{name}-{}.log", at.port()));
        let open =
            || std::fs::File::options().create(true).append(true).open(&log).expect("a temporary file");
        let child = command.stdout(open()).stderr(open()).spawn().expect("util-linux has setpriv");
        ShopProcess { command, child, at }
    }
}
