//! Kills random processes: mostly those of the stages, and sometimes a server.

use crate::AnyError;
use crate::stages::{Places, Stage};
use clap::ValueEnum;
use oarlock_test_cluster::Cluster;
use oarlock_test_databases::Server;
use rand::Rng;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// Number of members of Oarlock.
pub(crate) const MEMBERS: usize = 3;
/// Number of processes of each stage.
const PROCESSES: usize = 2;
/// Average number of kills for each kill of a server.
const SERVERS: u32 = 8;
/// Pause after a kill of RabbitMQ, during which no message arrives, because RabbitMQ starts slowly.
const BROKER_REST: Duration = Duration::from_secs(60);

/// Processes that the test kills at random.
pub(crate) struct Victims {
    pub(crate) cluster: Cluster,
    pub(crate) postgres: Server,
    /// Connection pool through which the workers reach PostgreSQL.
    pub(crate) pool: Option<Server>,
    pub(crate) mariadb: Server,
    pub(crate) rabbitmq: Server,
    pub(crate) places: Places,
    workers: Vec<(Stage, Child)>,
    broker_since: Instant,
    /// Number of kills by kind of process.
    pub(crate) kills: BTreeMap<&'static str, u32>,
}

impl Victims {
    pub(crate) fn new(cluster: Cluster, [postgres, mariadb, rabbitmq]: [Server; 3]) -> Self {
        let places = Places {
            endpoints: cluster.endpoints(),
            postgres: postgres.url(),
            mariadb: mariadb.url(),
            rabbitmq: rabbitmq.url(),
        };
        let (workers, kills, broker_since) = (Vec::new(), BTreeMap::new(), Instant::now());
        Self { cluster, postgres, pool: None, mariadb, rabbitmq, places, workers, broker_since, kills }
    }

    /// Starts the worker processes of these stages.
    pub(crate) fn start_workers(&mut self, stages: &[Stage]) -> Result<(), AnyError> {
        for stage in stages.iter().flat_map(|stage| [*stage; PROCESSES]) {
            let worker = self.start_worker(stage)?;
            self.workers.push((stage, worker));
        }
        Ok(())
    }

    fn start_worker(&self, stage: Stage) -> Result<Child, AnyError> {
        let name = stage.to_possible_value().expect("no stage is hidden");
        let mut worker = Command::new(std::env::current_exe()?);
        let postgres = self.pool.as_ref().unwrap_or(&self.postgres).url();
        let places = Places { postgres, ..self.places.clone() };
        worker.arg("stage").arg(name.get_name()).args(places.arguments()).stdin(Stdio::piped());
        // Errors of the workers while servers are killed do not matter.
        worker.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(worker.spawn()?)
    }

    /// Kills a random process by SIGKILL, and starts it again. Returns when the process works again.
    pub(crate) fn kill_random_process(&mut self, chance: &mut StdRng) -> Result<(), AnyError> {
        // Only the kill of a worker can show the planted bug, and a few slow restarts of servers could take all the time.
        let is_planted = self.workers.iter().any(|(stage, _)| matches!(stage, Stage::BillTooEarly));
        if is_planted || chance.random_range(0..SERVERS) > 0 {
            let chosen = chance.random_range(0..self.workers.len());
            let stage = self.workers[chosen].0;
            end(&mut self.workers[chosen].1)?;
            self.workers[chosen].1 = self.start_worker(stage)?;
            return self.count("worker");
        }
        match chance.random_range(0..4) {
            0 => self.postgres.restart(),
            1 => self.mariadb.restart(),
            2 if self.broker_since.elapsed() > BROKER_REST => {
                self.rabbitmq.restart();
                self.broker_since = Instant::now();
                return self.count("RabbitMQ");
            }
            _ => {
                let member = &mut self.cluster.members[chance.random_range(0..MEMBERS)];
                member.kill();
                member.start();
                Handle::current().block_on(self.cluster.wait_ready());
                return self.count("Oarlock");
            }
        }
        self.count("database")
    }

    fn count(&mut self, who: &'static str) -> Result<(), AnyError> {
        *self.kills.entry(who).or_default() += 1;
        Ok(())
    }
}

fn end(process: &mut Child) -> Result<(), AnyError> {
    process.kill()?;
    process.wait()?;
    Ok(())
}

impl Drop for Victims {
    fn drop(&mut self) {
        for (_, worker) in &mut self.workers {
            // If the kill fails, the process has exited already.
            let _ = end(worker);
        }
    }
}
