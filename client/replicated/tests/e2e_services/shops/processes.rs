//! Processes of the shops. Each can be killed and started again.

use super::launcher::{BackendSettings, Launcher, Programs, ReplicaSettings, ShopProcess, ShopStep};
use crate::harness::{ServerCluster, own_address, request, send};
use crate::shim::kills::start_bank;
use http::Method;
use oarlock_test_cluster::eventually;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tokio::process::Child;

/// Names of the services.
pub(super) const SHOPS: [&str; 2] = ["rust", "python"];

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

pub(super) struct ShopProcesses {
    cluster: ServerCluster,
    programs: Programs,
    bank: SocketAddr,
    _bank: Child,
    members: Vec<(Role, ShopProcess)>,
    launcher: Launcher,
}

/// Returns the settings of a replica that pays and books through this shim.
fn settings(name: &'static str, shim: SocketAddr) -> ReplicaSettings {
    let bank = BackendSettings { kind: "shim", url: format!("http://{shim}"), unknown: "tell" };
    let steps = ["/pay", "/book"].map(|path| ShopStep { backend: "bank", path: path.to_owned() });
    ReplicaSettings {
        name,
        listen: own_address(),
        vote: None,
        database: None,
        backends: BTreeMap::from([("bank", bank)]),
        versions: BTreeMap::from([(1, steps.to_vec())]),
    }
}

impl ShopProcesses {
    pub(super) async fn start(cluster: ServerCluster, programs: Programs) -> Self {
        let (bank_process, bank) = start_bank().await;
        let launcher = Launcher::new(&cluster);
        let shims = [own_address(), own_address()];
        let flags =
            ["--caller", SHOPS[0], "--caller", SHOPS[1], "--route", "/book=repeat"].map(str::to_owned);

        let mut members = Vec::new();
        for shim in shims {
            members.push((Role::Shim, launcher.shim(&programs.oarlock, shim, bank, &flags)));
            let python = settings(SHOPS[1], shim);
            let program = launcher.program(own_address(), &python, 1);
            members.push((Role::Sidecar, launcher.agent(&programs.oarlock, program.at, &python)));
            members.push((Role::Program, program));
        }
        for number in 0..3 {
            let rust = settings(SHOPS[0], shims[number % 2]);
            members.push((Role::Replica, launcher.replica(&programs.replica, &rust)));
        }
        Self { cluster, programs, bank, _bank: bank_process, members, launcher }
    }

    /// Returns the addresses for a shop's clients.
    pub(super) fn replicas(&self, shop: &str) -> Vec<SocketAddr> {
        let is_theirs = |(role, _): &&(Role, ShopProcess)| match role {
            Role::Replica => shop == SHOPS[0],
            Role::Sidecar => shop == SHOPS[1],
            Role::Shim | Role::Program => false,
        };
        self.members.iter().filter(is_theirs).map(|(_, process)| process.at).collect()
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

        let (role, process) = &mut self.members[position];
        process.restart().await;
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
            let mut command = self.launcher.command(&self.programs.oarlock);
            command.args(["shim", "unknown", "bank", "-o", "json"]);
            let ran = command.output().await;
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
