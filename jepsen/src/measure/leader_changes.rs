//! `oarlock-jepsen leader-changes`: counts how often a healthy cluster changes its leader on a busy machine.

use super::figures::{Durations, longest_gap};
use super::in_private;
use super::load::{CallKind, Mix, OpenLoopLoad};
use super::page::{load_average, milliseconds};
use super::testbed::{Servers, Simulated, Testbed};
use crate::run::RunError;
use clap::{Args, value_parser};
use oarlock_faults::check::Judgement;
use std::time::{Duration, Instant};

const LIGHT_LOAD: Mix = Mix { kinds: &[CallKind::Put, CallKind::Read], rate: 20 };
/// Interval at which the members' counters are read.
const EVERY: Duration = Duration::from_secs(5);

/// Arguments of `leader-changes`.
#[derive(Args)]
pub struct LeaderChanges {
    /// Measured seconds.
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// End with exit code 1 after more leader changes than this.
    #[arg(long, default_value_t = 1)]
    at_most: u64,
    #[command(flatten)]
    servers: Servers,
}

impl LeaderChanges {
    /// Runs a cluster under light load, and prints its leader changes. The result is invalid if there are too many.
    ///
    /// # Errors
    /// If the machine lacks namespaces, or the members do not run.
    pub fn run(&self) -> Result<Judgement, RunError> {
        in_private(async |private| {
            let testbed =
                Testbed::start(private, &self.servers, Simulated::Nothing, "leader-changes").await?;
            let load = OpenLoopLoad::start(testbed.client_of(0).await?, LIGHT_LOAD)?;
            let before = testbed.leader_changes().await?;
            let began = Instant::now();
            let window = began..began + Duration::from_secs(self.seconds);
            let mut changes = 0;
            while Instant::now() < window.end {
                tokio::time::sleep_until(window.end.min(Instant::now() + EVERY).into()).await;
                let so_far = testbed.leader_changes().await?.since(&before);
                if so_far > changes {
                    eprintln!(
                        "after {} s: {so_far}, load average {}",
                        began.elapsed().as_secs(),
                        load_average()
                    );
                }
                changes = so_far;
            }
            let calls = load.finish().await?;
            let latencies = Durations::latencies(&calls, &window);
            println!("leader changes in {} s: {changes}; load average {}", self.seconds, load_average());
            println!(
                "calls: p99 {} ms, longest gap {} ms, {} failed",
                milliseconds(latencies.percentile(99)),
                milliseconds(longest_gap(&calls, &window)),
                latencies.failures()
            );
            Ok(if changes <= self.at_most { Judgement::Valid } else { Judgement::Invalid })
        })
    }
}
