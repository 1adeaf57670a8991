//! Tests of shops whose handlers are deployed and rolled back while their orders run. One shop is in Rust and also writes
//! to PostgreSQL. Two are in Python, one for each protocol of programs. They pay a bank behind nginx, which times out, and
//! all processes but the bank are killed at random.
//!
//! The checks count business effects, such as "pay order 7", whatever call has caused them: see `orders`.
//!
//! | environment variable | sets | default |
//! | --- | --- | --- |
//! | `SHOPS_SECONDS` | the time for which handlers are deployed | 4 |
//! | `SHOPS_DEPLOY_SECONDS` | the time between two deployments of a shop | 2 |
//! | `SHOPS_SEED` | handlers, deployments and victims; their timing is the machine's | random |
//! | `SHOPS_EARLIER` | an earlier release's `oarlock`, which runs beside today's and takes turns with it | none |
//! | `SHOPS_EARLIER_REPLICA` | the shop in Rust, built with that release's library | today's |
//!
//! With `SHOPS_EARLIER`, deployments change no handler and there is no nginx, because release 0.5.0 survives neither.

mod bank;
mod handlers;
mod infrastructure;
mod operator;
mod orders;
mod replicas;
mod rounds;

use super::launcher::{Launcher, NGINX, Programs};
use crate::harness::ServerCluster;
use bank::EffectBank;
use futures::future::join_all;
use infrastructure::{BackendAddresses, Infrastructure};
use oarlock_client::Client;
use rand::SeedableRng;
use rand::rngs::StdRng;
use replicas::ShopLanguage;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Name and language of each shop.
const SHOPS: [(&str, ShopLanguage); 3] = [
    ("rust", ShopLanguage::Rust),
    ("python-1", ShopLanguage::Python { protocol: 1 }),
    ("python-2", ShopLanguage::Python { protocol: 2 }),
];

/// Settings of a run, and the parts that all shops share.
struct DeploymentRun {
    seed: u64,
    duration: Duration,
    /// Time between two deployments of a shop.
    period: Duration,
    voters: Option<usize>,
    programs: Programs,
    /// Programs of an earlier release, if they take part.
    earlier: Option<Programs>,
    launcher: Launcher,
    client: Client,
    bank: EffectBank,
    addresses: BackendAddresses,
    begun: Instant,
    /// Number of events of each kind, for the report.
    counts: RefCell<BTreeMap<String, usize>>,
}

impl DeploymentRun {
    /// Returns a generator for one part of the run, so that the timing of other parts does not change its choices.
    fn random(&self, part: usize) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(16).wrapping_add(part as u64))
    }

    fn is_time_over(&self) -> bool {
        self.begun.elapsed() > self.duration
    }

    fn count(&self, kind: &str) {
        *self.counts.borrow_mut().entry(kind.to_owned()).or_default() += 1;
    }

    /// Prints and counts an event.
    fn note(&self, kind: &str, detail: impl Display) {
        println!("{:7.1} s  {kind}: {detail}", self.begun.elapsed().as_secs_f64());
        self.count(kind);
    }
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|text| !text.is_empty())
}

fn number(name: &str) -> Option<u64> {
    variable(name).map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

async fn deploy_and_check(voters: Option<usize>) {
    if !Path::new(NGINX).exists() {
        return oarlock_skip::skip("nginx", "deploy/setup.sh --tests installs it");
    }
    let programs = Programs::find();
    let earlier = variable("SHOPS_EARLIER").map(|oarlock| Programs {
        oarlock: oarlock.into(),
        replica: variable("SHOPS_EARLIER_REPLICA").map_or_else(|| programs.replica.clone(), PathBuf::from),
    });
    let seed = number("SHOPS_SEED").unwrap_or_else(|| rand::random::<u32>().into());
    println!("SHOPS_SEED={seed}");

    let Some(database) = infrastructure::start_database().await else { return };
    let cluster = ServerCluster::of_three().await;
    let bank = EffectBank::open(seed, earlier.is_none()).await;
    let run = DeploymentRun {
        seed,
        duration: Duration::from_secs(number("SHOPS_SECONDS").unwrap_or(4)),
        period: Duration::from_secs(number("SHOPS_DEPLOY_SECONDS").unwrap_or(2)),
        voters,
        launcher: Launcher::new(&cluster),
        client: cluster.client.clone(),
        addresses: BackendAddresses::new(bank.address, database.url(), earlier.is_none()),
        programs,
        earlier,
        bank,
        begun: Instant::now(),
        counts: RefCell::default(),
    };

    // All of these run on the test's own thread, with which the kernel ends the processes that they start.
    let mut infrastructure = Infrastructure::start(&run, cluster, database);
    let shops = (0..SHOPS.len()).map(|index| rounds::run_shop(&run, index));
    tokio::select! {
        _ = join_all(shops) => {}
        () = infrastructure.kill_at_random() => {}
        () = operator::settle_unknown_calls(&run) => {}
    }
    println!("passed after {:.0?}: {:#?}", run.begun.elapsed(), run.counts.borrow());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn no_deployment_charges_twice() {
    deploy_and_check(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn no_deployment_of_voters_charges_twice() {
    deploy_and_check(Some(3)).await;
}
