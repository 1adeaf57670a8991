//! Carries out a run: servers start, clients send requests while faults happen, all faults end, and the clients read
//! the result.

use super::options::{Options, RunError};
use super::{elections, stall};
use crate::cluster::{ClusterUnderTest, Kind, Plan, Site};
use crate::nemesis::{self, FaultEnvironment, Nemesis, Requirement};
use crate::workload::{SharedRunSettings, Workload, WorkloadContext};
use oarlock_faults::check::availability::Availability;
use oarlock_faults::clock::Clock;
use oarlock_faults::disk::{Durable, MountedDisk};
use oarlock_faults::history::{FORMAT, Header, Journal};
use oarlock_faults::net::{FaultyNetwork, LinkEndpoint, PrivateNamespaces};
use oarlock_faults::progress::Progress;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::json;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Time within which servers must serve requests, at the start and after the last fault.
const READY: Duration = Duration::from_secs(60);
/// Minimum time for which clients continue after the last fault.
const QUIET: Duration = Duration::from_secs(3);

/// Paths of a run's files.
pub struct RunFiles {
    /// Directory with `history.jsonl` and the servers' logs.
    pub directory: PathBuf,
    /// File of the history.
    pub history: PathBuf,
    /// Logs of the servers.
    pub logs: Vec<PathBuf>,
}

impl Site for FaultyNetwork {
    fn address(&self, node: usize) -> IpAddr {
        Self::address(self, LinkEndpoint::Node(node)).into()
    }

    fn reached_at(&self, node: usize) -> IpAddr {
        Self::reached_at(self, node).into()
    }

    fn spawn(&self, node: usize, command: Command) -> io::Result<Child> {
        self.host(node).spawn(command)
    }
}

/// Carries out a run with these faults in this network.
///
/// # Errors
/// If the servers do not serve, or the history cannot be written.
pub async fn run(
    options: &Options,
    faults: Vec<String>,
    private: Option<PrivateNamespaces>,
    network: Arc<FaultyNetwork>,
) -> Result<RunFiles, RunError> {
    let workload = options.workload()?;
    let directory =
        directory_for(options).map_err(|error| RunError(format!("{}: {error}", options.store.display())))?;
    let mut cluster = cluster_for(options, &faults, workload.as_ref(), &directory, network.clone());
    let disks = match private {
        Some(private) if nemesis::any_needs(&faults, Requirement::Disks) => {
            disks_for(options, &mut cluster, private)?
        }
        Some(_) | None => Vec::new(),
    };
    if nemesis::any_needs(&faults, Requirement::Clocks) {
        give_clocks(&mut cluster, &directory)?;
    }
    let unstarted = |error: io::Error| RunError(format!("the servers cannot be started: {error}"));
    cluster.start_all().map_err(unstarted)?;
    cluster.wait_started(READY).await.map_err(RunError)?;
    let header = header_for(options, &faults, &cluster).await;
    let path = directory.join("history.jsonl");
    let journal =
        Journal::create(&path, &header).map_err(|error| RunError(format!("{}: {error}", path.display())))?;
    let (addresses, known) = watch::channel(Arc::new(Vec::new()));
    let chance = StdRng::seed_from_u64(options.seed ^ 0x04E3_E515);
    let (journaled, kept) = (journal.clone(), directory.clone());
    let mut environment =
        FaultEnvironment { cluster, network, disks, chance, journal: journaled, addresses, directory: kept };
    environment.announce();
    let (stop, over) = watch::channel(false);
    let own = client_addresses(&environment.network);
    let common = SharedRunSettings {
        api: options.api,
        patience: options.patience,
        pace: options.pace,
        write_retention: nemesis::write_retention(&faults),
        seed: options.seed,
        journal: journal.clone(),
        addresses: known,
        own,
        over,
    };
    let (end, ended) = oneshot::channel();
    let stalls = tokio::spawn(stall::watch(journal.clone(), directory.join("disk"), ended));
    perform(options, workload.as_ref(), faults, &mut environment, &common, &stop).await?;
    finish(workload.as_ref(), &mut environment, &common).await;
    workload.epilogue(&mut environment, &common).await;
    (0..environment.cluster.nodes.len()).for_each(|number| environment.note_distrust(number));
    drop(end);
    stalls.await.map_err(|error| RunError(format!("nobody watched the machine's disk: {error}")))?;
    let logs = environment.cluster.nodes.iter().map(|node| node.log_path().to_owned()).collect();
    drop(environment);
    journal.flush().map_err(|error| RunError(format!("the history is not whole: {error}")))?;
    Ok(RunFiles { directory, history: path, logs })
}

/// Runs the clients and the faults, and then ends all faults.
async fn perform(
    options: &Options,
    workload: &dyn Workload,
    faults: Vec<String>,
    environment: &mut FaultEnvironment,
    common: &SharedRunSettings,
    stop: &watch::Sender<bool>,
) -> Result<(), RunError> {
    workload.prepare(WorkloadContext::new(common.clone(), 0)).await;
    let is_upgraded = nemesis::any_needs(&faults, Requirement::OldProgram);
    let is_secured = nemesis::any_is(&faults, "secure");
    let nemesis = Nemesis::new(faults, options.rhythm).map_err(RunError)?;
    let end = Instant::now() + options.time;
    let progress = tokio::spawn(show(common.journal.clone(), nemesis.now(), options.time));
    let mut clients = tokio::task::JoinSet::new();
    let elections = (options.kind == Kind::Oarlock)
        .then(|| tokio::spawn(elections::watch(common.journal.clone(), common.addresses.clone())));
    for number in 0..options.clients {
        clients.spawn(workload.client(WorkloadContext::new(common.clone(), number)));
    }
    nemesis.run(environment, end).await;
    environment.heal();
    let silent = environment.cluster.wait_ready(READY).await;
    if is_upgraded {
        nemesis::finish_upgrade(environment).await;
    }
    if is_secured {
        nemesis::finish_move(environment).await;
    }
    environment.note_exits(false);
    environment.announce();
    common.journal.note("healed", json!({ "not_ready_in_time": silent }));
    recover(&common.journal).await;
    stop.send_replace(true);
    // A client that waits for a lost response gives up after its timeout. If a client does not stop at all, its
    // workload has a bug, and its operation gets no end in the history.
    let patience = options.patience * 3 + Duration::from_secs(20);
    let stopped =
        tokio::time::timeout(patience, async { while clients.join_next().await.is_some() {} }).await;
    if stopped.is_err() {
        common.journal.note("stuck", json!({ "clients": clients.len() }));
        clients.shutdown().await;
    }
    progress.abort();
    elections.inspect(JoinHandle::abort);
    Ok(())
}

/// Waits until a write has succeeded after the last fault, or until so much time has passed that the availability check
/// can find an error.
async fn recover(journal: &Journal) {
    tokio::time::sleep(QUIET).await;
    let bound = Availability::default().bound;
    while matches!(journal.recovery(), (passed, false) if passed <= bound) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads the result through every member, and compares the members' states.
async fn finish(workload: &dyn Workload, environment: &mut FaultEnvironment, common: &SharedRunSettings) {
    let members = environment.cluster.members().len();
    let mut readers = tokio::task::JoinSet::new();
    for member in 0..members {
        readers.spawn(workload.finish(WorkloadContext::last(common.clone(), member)));
    }
    while readers.join_next().await.is_some() {}
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut process = common.journal.process();
    loop {
        let mut states = Vec::new();
        for number in environment.cluster.members() {
            let name = environment.cluster.nodes[number].name.clone();
            let status = environment.cluster.status(number).await;
            states.push((name, status.map(|status| (status.applied, status.digest))));
        }
        let equal = states.iter().all(|(_, state)| state.is_some() && *state == states[0].1);
        if equal || Instant::now() >= deadline {
            for (name, state) in states {
                let pending = process.invoke("digest", None, json!({}), &name);
                match state {
                    // A member without a digest cannot be compared.
                    Some((applied, digest)) if !digest.is_empty() => {
                        pending.ok(json!({ "applied": applied, "digest": digest }))
                    }
                    Some(_) | None => drop(pending),
                }
            }
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    environment.note_exits(false);
}

fn directory_for(options: &Options) -> io::Result<PathBuf> {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let nemesis = options.nemesis.join(",");
    let name =
        format!("{}-{}-{}-{unix}-{}", options.kind.name(), options.workload, short(&nemesis), options.seed);
    let directory = options.store.join(name);
    std::fs::create_dir_all(&directory)?;
    directory.canonicalize()
}

fn short(names: &str) -> String {
    names.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(40).collect()
}

/// Mounts disks with faults for the first members. The files behind a disk are in a directory beside its mount point.
fn disks_for(
    options: &Options,
    cluster: &mut ClusterUnderTest,
    private: PrivateNamespaces,
) -> Result<Vec<MountedDisk>, RunError> {
    let mut disks = Vec::new();
    for node in &mut cluster.nodes {
        let store = node.data.with_extension("disk");
        let seed = options.seed.wrapping_add(node.number as u64);
        let disk = MountedDisk::mount(private, &store, &node.data, Durable::default(), seed)
            .map_err(|error| RunError(format!("the disk of {} cannot be mounted: {error}", node.name)))?;
        // The simulated disk remembers which writes are durable, so there is no need to wait for the real disk.
        disk.sync_for_real(false);
        // Use a directory below the mount point, because servers create and rename their own data directory.
        node.data = disk.path().join("data");
        node.disk = Some(disks.len());
        disks.push(disk);
    }
    Ok(disks)
}

fn give_clocks(cluster: &mut ClusterUnderTest, directory: &Path) -> Result<(), RunError> {
    for node in &mut cluster.nodes {
        let file = directory.join(format!("{}.clock", node.name));
        let clock =
            Clock::wall(&file).map_err(|error| RunError(format!("the clock of {}: {error}", node.name)))?;
        node.clock = Some(clock);
    }
    Ok(())
}

fn cluster_for(
    options: &Options,
    faults: &[String],
    workload: &dyn Workload,
    directory: &Path,
    network: Arc<FaultyNetwork>,
) -> ClusterUnderTest {
    let mut flags = options.drawn_flags();
    flags.extend(workload.flags(options.kind));
    flags.extend(options.flags.iter().cloned());
    let plan = Plan {
        kind: options.kind,
        api: options.api,
        programs: options.programs.clone(),
        founders: options.nodes,
        flags,
        directory: directory.to_owned(),
        data: Vec::new(),
    };
    let mut cluster = ClusterUnderTest::new(plan, network);
    if nemesis::any_needs(faults, Requirement::OldProgram) {
        cluster.nodes.iter_mut().for_each(|node| node.program.clone_from(&options.programs.old_oarlockd));
    }
    cluster
}

async fn header_for(options: &Options, faults: &[String], cluster: &ClusterUnderTest) -> Header {
    let version = cluster.status(0).await.map(|status| status.version).unwrap_or_default();
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Header {
        format: FORMAT,
        workload: options.workload.clone(),
        nemesis: faults.to_vec(),
        api: options.api.name().into(),
        server: format!("{} {version}", options.kind.name()).trim_end().to_owned(),
        nodes: options.nodes,
        seed: options.seed,
        seconds: options.time.as_secs(),
        command: options.command.clone(),
        began_unix_ms: u64::try_from(since_1970.as_millis()).unwrap_or(0),
    }
}

fn client_addresses(network: &FaultyNetwork) -> Arc<Vec<IpAddr>> {
    let clients = network.links().clients();
    Arc::new((0..clients).map(|client| network.address(LinkEndpoint::Client(client)).into()).collect())
}

/// Shows the progress of the run until the task is stopped.
async fn show(journal: Journal, fault: watch::Receiver<String>, time: Duration) {
    let mut progress = Progress::begin(time);
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let now = fault.borrow().clone();
        progress.show(journal.counts(), if now.is_empty() { &[] } else { std::slice::from_ref(&now) });
    }
}
