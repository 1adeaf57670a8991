//! Processes of the shops. Each can be killed and started again.

use crate::harness::{ServerCluster, own_address, program, request, send};
use crate::shim::kills::start_bank;
use http::Method;
use oarlock_test_cluster::{binary, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Names of the services.
pub(super) const SHOPS: [&str; 2] = ["rust", "python"];
const SHOP: &str = include_str!("shop.py");

/// Role of a process.
#[derive(Clone, Copy)]
enum Role {
    Shim,
    Replica,
    Sidecar,
    Program,
}

/// Process that the test may kill.
#[derive(Clone, Copy)]
pub(super) enum Victim {
    /// The member that leads the cluster at that time.
    Leader,
    /// The process at this position among those of the shops.
    Shop(usize),
}

struct ShopProcess {
    role: Role,
    at: SocketAddr,
    /// Address of the service that the process calls.
    asks: SocketAddr,
    process: Child,
}

/// Compiled programs that the test starts.
pub(super) struct Programs {
    oarlock: PathBuf,
    /// The shop in Rust: `examples/shop_replica.rs`.
    replica: PathBuf,
}

impl Programs {
    /// Returns the paths of the programs.
    pub(super) fn find() -> Self {
        Self { oarlock: binary("oarlock"), replica: binary("examples/shop_replica") }
    }
}

pub(super) struct ShopProcesses {
    cluster: ServerCluster,
    programs: Programs,
    files: TempDir,
    bank: SocketAddr,
    _bank: Child,
    members: Vec<ShopProcess>,
}

impl ShopProcesses {
    pub(super) async fn start(cluster: ServerCluster, programs: Programs) -> Self {
        let (bank_process, bank) = start_bank().await;
        let files = tempfile::tempdir().expect("temporary files can be written");
        let mut processes = Self { cluster, programs, files, bank, _bank: bank_process, members: Vec::new() };
        let shims = [processes.begin(Role::Shim, bank), processes.begin(Role::Shim, bank)];
        for number in 0..3 {
            processes.begin(Role::Replica, shims[number % 2]);
        }
        for shim in shims {
            let python = processes.begin(Role::Program, shim);
            processes.sidecar(python, shim);
        }
        processes
    }

    /// Starts a process at a new address.
    fn begin(&mut self, role: Role, asks: SocketAddr) -> SocketAddr {
        let at = own_address();
        let process = self.launch(role, at, asks);
        self.members.push(ShopProcess { role, at, asks, process });
        at
    }

    /// Starts a sidecar of the shop in Python, which calls the bank through this shim.
    fn sidecar(&mut self, python: SocketAddr, shim: SocketAddr) {
        let at = own_address();
        let file = format!(
            "session_timeout = \"2s\"\n[[replica]]\nname = \"python\"\nprogram = \"http://{python}\"\nhandlers = \"checkout\"\n\
             listen = \"{at}\"\nbackends.bank.shim = \"http://{shim}\"\n"
        );
        std::fs::write(self.file(at), file).expect("temporary files can be written");
        let process = self.launch(Role::Sidecar, at, python);
        self.members.push(ShopProcess { role: Role::Sidecar, at, asks: python, process });
    }

    fn file(&self, at: SocketAddr) -> PathBuf {
        self.files.path().join(format!("{}.toml", at.port()))
    }

    fn launch(&self, role: Role, at: SocketAddr, asks: SocketAddr) -> Child {
        let mut command = match role {
            Role::Shim => {
                let mut command = program(&self.programs.oarlock);
                command.args(["shim", "--name", "bank", "--listen", &at.to_string()]);
                command.args(["--backend", &format!("http://{asks}"), "--reply-timeout", "5s"]);
                command.args(["--caller", SHOPS[0], "--caller", SHOPS[1], "--route", "/book=repeat"]);
                command
            }
            Role::Replica => {
                let mut command = program(&self.programs.replica);
                command.args([at.to_string(), format!("http://{asks}")]);
                command
            }
            Role::Sidecar => {
                let mut command = program(&self.programs.oarlock);
                command.arg("agent").arg("--config").arg(self.file(at));
                command
            }
            Role::Program => {
                let mut command = program("python3");
                command.args(["-c", SHOP, &at.ip().to_string(), &at.port().to_string()]);
                command
            }
        };
        let log = self.files.path().join(format!("{}.log", at.port()));
        let log = std::fs::File::options().create(true).append(true).open(log);
        command.env("OARLOCK_ENDPOINTS", self.cluster.urls.join(",")).stdout(Stdio::null());
        command.stderr(log.expect("temporary files can be written")).spawn().expect("util-linux has setpriv")
    }

    /// Returns the addresses for a shop's clients.
    pub(super) fn replicas(&self, shop: &str) -> Vec<SocketAddr> {
        let is_theirs = |member: &&ShopProcess| match member.role {
            Role::Replica => shop == SHOPS[0],
            Role::Sidecar => shop == SHOPS[1],
            Role::Shim | Role::Program => false,
        };
        self.members.iter().filter(is_theirs).map(|member| member.at).collect()
    }

    pub(super) fn victims(&self) -> Vec<Victim> {
        (0..self.members.len()).map(Victim::Shop).chain([Victim::Leader]).collect()
    }

    /// Kills a process with `kill -9`, and starts it again. Returns the name of its kind.
    pub(super) async fn restart(&mut self, victim: Victim) -> &'static str {
        let Victim::Shop(position) = victim else {
            let leader = self.cluster.leader().await;
            self.cluster.restart(leader);
            return "leader";
        };

        self.members[position].process.kill().await.expect("our own child can be killed");
        let ShopProcess { role, at, asks, .. } = self.members[position];
        self.members[position].process = self.launch(role, at, asks);
        match role {
            Role::Shim => "shim",
            Role::Replica => "replica",
            Role::Sidecar => "sidecar",
            Role::Program => "program",
        }
    }

    /// Returns the number of executions of each call in the bank.
    pub(super) async fn executed(&self) -> BTreeMap<String, u32> {
        let told = send(request(self.bank, Method::GET, "/", &[], "")).await.expect("the bank serves");
        serde_json::from_str(&told.body).expect("JSON")
    }

    /// Returns the calls that `oarlock shim unknown` lists.
    pub(super) async fn unknown(&self) -> BTreeSet<String> {
        let mut listed = None;
        eventually("the list can be read", async || {
            let mut command = Command::new(&self.programs.oarlock);
            command.args(["shim", "unknown", "bank", "-o", "json"]);
            let ran = command.env("OARLOCK_ENDPOINTS", self.cluster.urls.join(",")).output().await;
            let ran = ran.expect("it can be run");
            listed = ran.status.success().then(|| String::from_utf8_lossy(&ran.stdout).into_owned());
            listed.is_some()
        })
        .await;
        let id = |line: &str| {
            let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
            line["id"].as_str().expect("each has an id").to_owned()
        };
        listed.unwrap_or_default().lines().map(id).collect()
    }
}
