//! `oarlock-jepsen failover`: the time until writes succeed again after the leader has fallen silent.

use super::figures::{Durations, NEVER};
use super::load::{CallKind, Mix, OpenLoopLoad};
use super::page::{BenchmarkPage, milliseconds, name_of, names_of};
use super::testbed::{MEMBERS, Servers, Simulated, Testbed};
use super::{ATTEMPTS_MAX, in_private, unsettled};
use crate::run::RunError;
use clap::{Args, ValueEnum, value_parser};
use oarlock_faults::net::LinkEndpoint;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Calls of each client.
const PUTS: Mix = Mix { kinds: &[CallKind::Put], rate: 200 };
/// Range of the time before the fault. Members and clients learn the usual response times in it. It varies by one
/// heartbeat interval, so that the fault hits every moment between two heartbeats.
const WARM_UP_MS: std::ops::Range<u64> = 1100..1200;
/// Time after which a cluster counts as not recovered.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
/// Outage that should not be exceeded.
const GOAL: Duration = Duration::from_millis(300);
/// The members that the two clients use when the fault begins.
const CLIENTS: [&str; 2] = ["the leader", "a follower"];

const HOW: &str = "\
Before each fault, all three members are started again, because they are more patient with their leader after a
take-over. Two clients of the Rust library send 200 puts a second each, in an open loop. They have default options and
know all members. When the fault begins, one is connected to the leader and one to a follower.

| fault | the leader |
| --- | --- |
| freeze | is stopped by SIGSTOP; its kernel still acknowledges packets |
| partition | is cut off from the other members, but clients still reach it |
| power-cut | is cut off from everybody and then killed, so that nobody sees its connections close |

The *outage* lasts from the fault until the first success of a put that was due after it. The *slowest put* is the
slowest of those that were due in the outage. Times are milliseconds.";

/// Arguments of `failover`.
#[derive(Args)]
pub struct LeaderFailover {
    /// Number of times that each fault is made.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(1..))]
    times: u32,
    /// Faults of the leader.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "freeze,partition,power-cut")]
    faults: Vec<LeaderLoss>,
    /// Also write the table to this file, with an explanation.
    #[arg(long)]
    page: Option<PathBuf>,
    #[command(flatten)]
    servers: Servers,
}

#[derive(Clone, Copy, ValueEnum)]
enum LeaderLoss {
    Freeze,
    Partition,
    PowerCut,
}

/// Outage that one client saw during one fault.
struct Recovery {
    outage: Duration,
    slowest_put: Duration,
    failed_puts: usize,
}

impl LeaderFailover {
    /// Makes each fault repeatedly, and prints a table.
    ///
    /// # Errors
    /// If the machine lacks namespaces, or the members do not run.
    pub fn run(&self) -> Result<(), RunError> {
        let command = format!("failover --times {} --faults {}", self.times, names_of(&self.faults));
        let mut page =
            BenchmarkPage::new("Failover: the time until writes succeed again", &command, &self.servers, HOW);
        let above = format!("outages above {}", GOAL.as_millis());
        let numbers = ["faults", "median outage", "p90", "longest", &above, "slowest put", "failed puts"];
        page.columns(&["fault", "client of"], &numbers);
        in_private(async |private| {
            for &fault in &self.faults {
                let mut testbed =
                    Testbed::start(private, &self.servers, Simulated::Network, &name_of(&fault)).await?;
                let mut recoveries = Vec::new();
                for round in 1..=self.times {
                    let seen = measure(&mut testbed, fault).await?;
                    let [first, second] = seen.each_ref().map(|recovery| milliseconds(recovery.outage));
                    eprintln!("{} {round}: {first} and {second} ms", name_of(&fault));
                    recoveries.push(seen);
                }
                for (client, member) in CLIENTS.into_iter().enumerate() {
                    let seen: Vec<&Recovery> = recoveries.iter().map(|both| &both[client]).collect();
                    page.row([name_of(&fault), member.into()].into_iter().chain(cells(&seen)));
                }
            }
            Ok(())
        })?;
        page.write(self.page.as_deref())
    }
}

/// Makes the fault once, and restarts the cluster. Returns what each of the [`CLIENTS`] saw.
async fn measure(testbed: &mut Testbed, fault: LeaderLoss) -> Result<[Recovery; 2], RunError> {
    for _ in 0..ATTEMPTS_MAX {
        let (changes, leader) = (testbed.leader_changes().await?, testbed.leader().await?);
        let follower = (leader + rand::random_range(1..MEMBERS)) % MEMBERS;
        let at_leader = OpenLoopLoad::start(testbed.client_of(leader).await?, PUTS)?;
        let at_follower = OpenLoopLoad::start(testbed.client_of(follower).await?, PUTS)?;
        sleep(Duration::from_millis(rand::random_range(WARM_UP_MS))).await;
        if testbed.leader_changes().await?.since(&changes) == 0
            && testbed.is_used_by(leader, at_leader.client())
            && !testbed.is_used_by(leader, at_follower.client())
        {
            let began = strike(testbed, leader, fault);
            let seen = tokio::try_join!(recovery(at_leader, began), recovery(at_follower, began))?;
            testbed.restart(follower).await?;
            return Ok(seen.into());
        }
        eprintln!("the leader or a client moved before the fault; starting again");
        drop((at_leader, at_follower));
        testbed.restart(leader).await?;
    }
    Err(unsettled())
}

/// Begins a fault. Returns the time from which the leader was silent.
fn strike(testbed: &mut Testbed, leader: usize, fault: LeaderLoss) -> Instant {
    let lost = LinkEndpoint::Node(leader);
    let is_cut_off = |other: &LinkEndpoint| match fault {
        LeaderLoss::Freeze => false,
        LeaderLoss::Partition => matches!(other, LinkEndpoint::Node(_)),
        LeaderLoss::PowerCut => true,
    };
    let others = testbed.links().endpoints().filter(is_cut_off);
    testbed.links().cut(&Vec::from_iter(others.flat_map(|other| [(lost, other), (other, lost)])));
    let node = &mut testbed.cluster.nodes[leader];
    if let LeaderLoss::Freeze = fault {
        node.pause();
    }
    let began = Instant::now();
    if let LeaderLoss::PowerCut = fault {
        node.kill();
    }
    began
}

/// Waits until a put succeeds again, and then for the puts that are still under way.
async fn recovery(load: OpenLoopLoad, began: Instant) -> Result<Recovery, RunError> {
    while load.first_success_after(began).is_none() && began.elapsed() < RECOVERY_MAX {
        sleep(Duration::from_millis(20)).await;
    }
    let recovered = load.first_success_after(began);
    let window = began..recovered.unwrap_or_else(Instant::now);
    let latencies = Durations::latencies(&load.finish().await?, &window);
    let outage = recovered.map_or(NEVER, |at| at - began);
    Ok(Recovery { outage, slowest_put: latencies.longest(), failed_puts: latencies.failures() })
}

/// Returns the numbers of one row.
fn cells(seen: &[&Recovery]) -> [String; 7] {
    let outages: Durations = seen.iter().map(|recovery| recovery.outage).collect();
    let slowest: Durations = seen.iter().map(|recovery| recovery.slowest_put).collect();
    [
        seen.len().to_string(),
        milliseconds(outages.percentile(50)),
        milliseconds(outages.percentile(90)),
        milliseconds(outages.longest()),
        outages.count_above(GOAL).to_string(),
        milliseconds(slowest.longest()),
        seen.iter().map(|recovery| recovery.failed_puts).sum::<usize>().to_string(),
    ]
}
