//! `oarlock-jepsen slow-member`: latency while one member is slow, compared with the same cluster without a fault.

use super::figures::{Durations, NEVER, longest_gap};
use super::load::{Call, CallKind, Mix, OpenLoopLoad};
use super::page::{BenchmarkPage, milliseconds, name_of, names_of};
use super::testbed::{MEMBERS, Servers, Simulated, Testbed};
use super::{ATTEMPTS_MAX, cannot, in_private, unsettled};
use crate::run::RunError;
use clap::{Args, ValueEnum, value_parser};
use oarlock_faults::net::PrivateNamespaces;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const SYNC_DELAY: Duration = Duration::from_millis(400);
const LINK_DELAY: Duration = Duration::from_millis(200);
/// The member whose disk can become slow.
const WITH_FUSE_DISK: usize = 1;
/// Time in which all keys are written, and in which members and client learn the usual response times.
const WARM_UP: Duration = Duration::from_secs(2);
/// Time after the beginning of a fault that the column "later p99" leaves out.
const ONSET: Duration = Duration::from_secs(1);

const HOW: &str = "\
One client of the Rust library sends calls in an open loop. It has default options, knows all three members, and is
connected to the slow one when the fault begins. Values have 256 bytes, and reads are linearizable.

| fault | the slow member | simulated, also in the quiet run |
| --- | --- | --- |
| disk | needs 0.4 s more for each sync | its disk, by FUSE |
| link | sends everything 200 ms late, to members and to the client | the network, by a switch in user space |
| cpu | is stopped for 90 of each 100 ms | nothing |

Each fault has two new clusters: a quiet one, and one in which the fault lasts for the whole measured time. Times are
milliseconds, counted from when a call was due. *Later p99* leaves out the first second of the fault. *Gap* is the
longest time in which no call of that kind succeeded. *Cores* is the processor time per second of all members together,
or of the test program with its client and simulations. Figures in parentheses are those of the quiet run.";

/// Arguments of `slow-member`.
#[derive(Args)]
pub struct SlowMember {
    /// Measured seconds of each fault.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(2..=3600))]
    seconds: u64,
    /// Measured seconds of the quiet run before each fault.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..=3600))]
    quiet_seconds: u64,
    /// Parts of the member that are made slow.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "disk,link,cpu")]
    faults: Vec<Slowness>,
    /// Which member is slow.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "leader,follower")]
    at: Vec<SlowRole>,
    /// Calls of each kind in a second.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Send guarded updates (compare-and-swap by revision) instead of puts and reads.
    #[arg(long)]
    guarded_updates: bool,
    /// Also write the table to this file, with an explanation.
    #[arg(long)]
    page: Option<PathBuf>,
    #[command(flatten)]
    servers: Servers,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Slowness {
    Disk,
    Link,
    Cpu,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SlowRole {
    Leader,
    Follower,
}

/// Settings of one run on a new cluster.
#[derive(Clone, Copy)]
struct Scene {
    slowness: Slowness,
    role: SlowRole,
    /// True if everything is prepared for the fault, but it does not begin.
    is_quiet: bool,
}

/// Result of a scene.
struct Measured {
    calls: Vec<Call>,
    window: Range<Instant>,
    leader_changes: u64,
    /// Processor time per second of the members, and of this process.
    cores: [f64; 2],
}

impl SlowMember {
    /// Measures each fault at each role, and prints a table.
    ///
    /// # Errors
    /// If the machine lacks namespaces or FUSE, or the members do not run.
    pub fn run(&self) -> Result<(), RunError> {
        let kinds: Vec<String> =
            self.mix().kinds.iter().map(|kind| format!("{} {}", self.rate, kind.plural())).collect();
        let how = format!("{} are due in each second, for {} s.\n{HOW}", kinds.join(" and "), self.seconds);
        let mut page =
            BenchmarkPage::new("Latency while one member is slow", &self.command(), &self.servers, &how);
        let latencies = ["p50", "p99", "p99 / quiet", "later p99", "slowest", "gap"];
        let others = ["failed", "leader changes", "cores of members", "cores of the test"];
        page.columns(&["fault", "at", "calls"], &[&latencies[..], &others].concat());
        in_private(async |private| {
            for &slowness in &self.faults {
                for &role in &self.at {
                    let quiet = self.measure(private, Scene { slowness, role, is_quiet: true }).await?;
                    let slow = self.measure(private, Scene { slowness, role, is_quiet: false }).await?;
                    for &kind in self.mix().kinds {
                        let names = [name_of(&slowness), name_of(&role), kind.plural().into()];
                        page.row(names.into_iter().chain(cells(kind, &slow, &quiet)));
                    }
                }
            }
            Ok(())
        })?;
        page.write(self.page.as_deref())
    }

    fn command(&self) -> String {
        let Self { seconds, quiet_seconds, rate, .. } = self;
        let (faults, at) = (names_of(&self.faults), names_of(&self.at));
        let guarded = if self.guarded_updates { " --guarded-updates" } else { "" };
        format!(
            "slow-member --seconds {seconds} --quiet-seconds {quiet_seconds} --faults {faults}\n\
             --at {at} --rate {rate}{guarded}"
        )
    }

    fn mix(&self) -> Mix {
        let kinds: &[_] =
            if self.guarded_updates { &[CallKind::GuardedUpdate] } else { &[CallKind::Put, CallKind::Read] };
        Mix { kinds, rate: self.rate }
    }

    async fn measure(&self, private: PrivateNamespaces, scene: Scene) -> Result<Measured, RunError> {
        let (mut testbed, member, load) = self.arrange(private, scene).await?;
        let (changes, cpu) = (testbed.leader_changes().await?, testbed.cpu_times()?);
        let began = Instant::now();
        match scene.slowness {
            _ if scene.is_quiet => {}
            Slowness::Disk => testbed.disk().update(|faults| faults.sync_delay = SYNC_DELAY),
            Slowness::Link => testbed.links().update_from_node(member, |link| link.delay = LINK_DELAY),
            Slowness::Cpu => testbed.cluster.nodes[member].limit_cpu().map_err(cannot("stop a member"))?,
        }
        sleep(Duration::from_secs(if scene.is_quiet { self.quiet_seconds } else { self.seconds })).await;
        let (window, used) = (began..Instant::now(), testbed.cpu_times()?);
        let cores = [0, 1].map(|who| used[who].saturating_sub(cpu[who]).div_duration_f64(window.end - began));
        let calls = load.finish().await?;
        testbed.cluster.nodes[member].end_cpu_limit();
        let leader_changes = testbed.leader_changes().await?.since(&changes);
        Ok(Measured { calls, window, leader_changes, cores })
    }

    /// Returns a cluster under load, and the member that is to become slow: it has the scene's role, and the client
    /// uses it.
    async fn arrange(
        &self,
        private: PrivateNamespaces,
        scene: Scene,
    ) -> Result<(Testbed, usize, OpenLoopLoad), RunError> {
        let run = if scene.is_quiet { "quiet" } else { "slow" };
        let name = format!("{}-{}-{run}", name_of(&scene.slowness), name_of(&scene.role));
        let simulated = match scene.slowness {
            Slowness::Disk => Simulated::Disk(WITH_FUSE_DISK),
            Slowness::Link => Simulated::Network,
            Slowness::Cpu => Simulated::Nothing,
        };
        let mut testbed = Testbed::start(private, &self.servers, simulated, &name).await?;
        for _ in 0..ATTEMPTS_MAX {
            let leader = testbed.leader().await?;
            let member = match (scene.slowness, scene.role) {
                (Slowness::Disk, _) => WITH_FUSE_DISK,
                (_, SlowRole::Leader) => leader,
                (_, SlowRole::Follower) => (leader + 1) % MEMBERS,
            };
            if (leader == member) != (scene.role == SlowRole::Leader) {
                // Followers are more patient with a leader that an operator has chosen, so it is elected again.
                let wanted = if leader == member { (leader + 1) % MEMBERS } else { member };
                if let Err(why) = testbed.cluster.move_leader(wanted).await {
                    eprintln!("{name}: cannot move the leader: {why}");
                }
                testbed.restart(wanted).await?;
                continue;
            }
            let changes = testbed.leader_changes().await?;
            let load = OpenLoopLoad::start(testbed.client_of(member).await?, self.mix())?;
            sleep(WARM_UP).await;
            let is_unmoved = testbed.leader_changes().await?.since(&changes) == 0
                && testbed.is_used_by(member, load.client());
            // In a quiet run, both may move at any time anyway.
            if scene.is_quiet || is_unmoved {
                return Ok((testbed, member, load));
            }
            eprintln!("{name}: the leader or the client moved before the fault; starting again");
            drop(load);
            testbed.restart(leader).await?;
        }
        Err(unsettled())
    }
}

/// Returns the numbers of one row.
fn cells(kind: CallKind, slow: &Measured, quiet: &Measured) -> Vec<String> {
    let runs = [slow, quiet];
    let calls = runs.map(|run| Vec::from_iter(run.calls.iter().copied().filter(|call| call.kind == kind)));
    let latencies = [0, 1].map(|run| Durations::latencies(&calls[run], &runs[run].window));
    let both = |cell: &dyn Fn(usize) -> String| format!("{} ({})", cell(0), cell(1));
    let p99 = [0, 1].map(|run| latencies[run].percentile(99));
    let later = Durations::latencies(&calls[0], &(slow.window.start + ONSET..slow.window.end));
    vec![
        both(&|run| milliseconds(latencies[run].percentile(50))),
        both(&|run| milliseconds(p99[run])),
        if p99.contains(&NEVER) { "–".into() } else { format!("{:.2}", p99[0].div_duration_f64(p99[1])) },
        milliseconds(later.percentile(99)),
        both(&|run| milliseconds(latencies[run].longest())),
        both(&|run| milliseconds(longest_gap(&calls[run], &runs[run].window))),
        both(&|run| latencies[run].failures().to_string()),
        both(&|run| runs[run].leader_changes.to_string()),
        both(&|run| format!("{:.2}", runs[run].cores[0])),
        both(&|run| format!("{:.2}", runs[run].cores[1])),
    ]
}
