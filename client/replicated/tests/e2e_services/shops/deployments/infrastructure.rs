//! Processes that all shops share, and their random kills: the cluster, PostgreSQL, two shims, and nginx in front of
//! the shims and of the bank.

use super::bank::{BusinessEffect, Executions};
use super::{DeploymentRun, SHOPS};
use crate::harness::{ServerCluster, own_address};
use crate::shops::launcher::{BackendSettings, Programs, ShopProcess};
use oarlock_atomic::Resource;
use oarlock_atomic::postgres::Postgres;
use oarlock_test_cluster::{eventually, wait_for_value};
use oarlock_test_databases::Server;
use rand::Rng;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_postgres::{Client, Error, NoTls};

/// Addresses of everything that shops call.
pub(super) struct BackendAddresses {
    bank: SocketAddr,
    shims: [SocketAddr; 2],
    /// Addresses of nginx in front of the bank and of the shims, if there is one.
    proxies: Option<[SocketAddr; 2]>,
    pub(super) database: String,
}

impl BackendAddresses {
    pub(super) fn new(bank: SocketAddr, database: String, has_proxies: bool) -> Self {
        let proxies = has_proxies.then(|| [own_address(), own_address()]);
        Self { bank, shims: [own_address(), own_address()], proxies, database }
    }

    /// Returns the address that callers of the bank use.
    fn bank(&self) -> SocketAddr {
        self.proxies.map_or(self.bank, |[bank, _]| bank)
    }

    /// Returns all backends, for the replica with this index.
    pub(super) fn backends(&self, replica: usize) -> BTreeMap<&'static str, BackendSettings> {
        let shim = self.proxies.map_or(self.shims[replica % 2], |[_, shims]| shims);
        let backend = |kind, at, unknown| BackendSettings { kind, url: format!("http://{at}"), unknown };
        BTreeMap::from([
            ("idempotent", backend("idempotent", self.bank(), "tell")),
            ("plain", backend("plain", self.bank(), "tell")),
            ("plain-wait", backend("plain", self.bank(), "wait")),
            ("shim", backend("shim", shim, "tell")),
            ("shim-wait", backend("shim", shim, "wait")),
        ])
    }
}

async fn connect(url: &str) -> Result<Client, Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Starts PostgreSQL with the shop's tables. Returns `None` if it is not installed.
pub(super) async fn start_database() -> Option<Server> {
    let server = spawn_blocking(|| oarlock_test_databases::postgres(&[])).await.expect("it starts")?;
    Postgres::new(&server.url()).expect("a URL").init().await.expect("it can make its table");
    let client = connect(&server.url()).await.expect("it listens");
    client.batch_execute("CREATE TABLE bookings (number serial, content text)").await.expect("valid");
    Some(server)
}

/// Returns the effects of a shop in the bank and in the database. The number of a row is its receipt.
pub(super) async fn executions(run: &DeploymentRun, shop: &str) -> Executions {
    let read = async || {
        connect(&run.addresses.database).await?.query("SELECT content, number::text FROM bookings", &[]).await
    };
    let rows = wait_for_value(read, Result::is_ok).await.expect("checked");

    let mut executions = run.bank.executions(shop);
    for row in rows {
        let effect = BusinessEffect::of(row.get(0));
        if effect.shop == shop {
            executions.entry(effect).or_default().push(row.get(1));
        }
    }
    executions
}

pub(super) struct Infrastructure<'a> {
    run: &'a DeploymentRun,
    cluster: ServerCluster,
    database: Arc<Mutex<Server>>,
    shims: Vec<ShopProcess>,
    proxies: Vec<ShopProcess>,
}

impl<'a> Infrastructure<'a> {
    pub(super) fn start(run: &'a DeploymentRun, cluster: ServerCluster, database: Server) -> Self {
        let addresses = &run.addresses;
        let shims = vec![
            start_shim(run, run.earlier.as_ref().unwrap_or(&run.programs), addresses.shims[0]),
            start_shim(run, &run.programs, addresses.shims[1]),
        ];
        let proxies = addresses.proxies.map_or_else(Vec::new, |[bank, shims]| {
            vec![run.launcher.nginx(bank, &[addresses.bank]), run.launcher.nginx(shims, &addresses.shims)]
        });
        Self { run, cluster, database: Arc::new(Mutex::new(database)), shims, proxies }
    }

    /// Kills a process and starts it again, about once in each period, until the time is over. Never returns.
    pub(super) async fn kill_at_random(&mut self) {
        let run = self.run;
        let mut random = run.random(SHOPS.len());
        loop {
            // On a busy machine, processes could be killed faster than they start.
            for process in self.shims.iter_mut().chain(&mut self.proxies) {
                eventually("shims and proxies listen", async || {
                    assert_eq!(process.exit_status(), None, "the process at {} has ended", process.at);
                    process.is_listening().await
                })
                .await;
            }
            let effects = run.bank.effects();
            sleep(run.period.mul_f64(random.random_range(0.2..1.8))).await;
            // This wait needs no limit, because those of the shops have one.
            while run.bank.effects() == effects {
                sleep(Duration::from_millis(200)).await;
            }
            if run.is_time_over() {
                return std::future::pending().await;
            }

            let index = random.random_range(0..2);
            match random.random_range(0..5) {
                0 => self.kill_leader().await,
                1 => self.kill_database().await,
                2 if !self.proxies.is_empty() => {
                    run.note("kill of nginx", self.proxies[index].at);
                    self.proxies[index].restart().await;
                }
                _ => {
                    let programs = run.earlier.as_ref().filter(|_| random.random()).unwrap_or(&run.programs);
                    run.note("kill of a shim", self.shims[index].at);
                    self.shims[index].kill().await;
                    self.shims[index] = start_shim(run, programs, self.shims[index].at);
                }
            }
        }
    }

    async fn kill_leader(&mut self) {
        let leader = self.cluster.leader().await;
        self.run.note("kill of the leader", leader);
        self.cluster.restart(leader);
    }

    async fn kill_database(&self) {
        self.run.note("kill of PostgreSQL", "all processes");
        let database = self.database.clone();
        let restart = move || database.lock().expect("it has started before").restart();
        spawn_blocking(restart).await.expect("PostgreSQL starts again");
    }
}

fn start_shim(run: &DeploymentRun, programs: &Programs, at: SocketAddr) -> ShopProcess {
    let majority = run.voters.map(|voters| format!("={}of{voters}", voters / 2 + 1)).unwrap_or_default();
    let mut flags: Vec<String> = SHOPS.iter().map(|(name, _)| format!("--caller={name}{majority}")).collect();
    flags.push("--route=/repeat/*=repeat".to_owned());
    run.launcher.shim(&programs.oarlock, at, run.addresses.bank(), &flags)
}
