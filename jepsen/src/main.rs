//! `oarlock-jepsen`: runs workloads on real servers under faults, and judges the history of the clients' operations.

mod args;

use args::{Arguments, CheckArgs, Common, Connected, Run, Tour, Verb};
use clap::Parser;
use oarlock_faults::check::Judgement;
use oarlock_faults::history::{History, OperationOutcome};
use oarlock_faults::net::{self, FaultyNetwork, Layout, PrivateNamespaces};
use oarlock_faults::report::{self, JudgedRun};
use oarlock_faults::{clock, disk};
use oarlock_jepsen::cluster::{CLIENT_PORT, Kind, PEER_PORT, ZOOKEEPER_PORT};
use oarlock_jepsen::door::ClientApi;
use oarlock_jepsen::nemesis::{self, Requirement};
use oarlock_jepsen::run::{Options, RunError, judge, run};
use oarlock_jepsen::{check, workload};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Maximum number of clients with an address of their own, whose links can be cut.
const CLIENTS_MAX: usize = 100;

fn main() -> ExitCode {
    let Arguments { verb } = Arguments::parse();
    let done = match verb {
        Verb::Run(arguments) => run_one(&arguments),
        Verb::Tour(arguments) => tour(&arguments),
        Verb::Check(arguments) => check_again(&arguments),
        Verb::Report { directory } => report_again(&directory),
        Verb::SlowMember(arguments) => arguments.run().map(|()| Judgement::Valid),
        Verb::Failover(arguments) => arguments.run().map(|()| Judgement::Valid),
        Verb::LeaderChanges(arguments) => arguments.run(),
        Verb::Sites(arguments) => arguments.run(),
        Verb::Mistakes(arguments) => arguments.run(),
        Verb::List => {
            list();
            Ok(Judgement::Valid)
        }
    };
    match done {
        Ok(Judgement::Valid) => ExitCode::SUCCESS,
        Ok(Judgement::Invalid) => ExitCode::from(1),
        Ok(Judgement::Unknown) => ExitCode::from(3),
        Err(error) => {
            eprintln!("oarlock-jepsen: {error}");
            ExitCode::from(2)
        }
    }
}

fn seed(common: &Common) -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    common.seed.unwrap_or(u64::try_from(since_1970.as_millis()).unwrap_or(0))
}

fn run_one(arguments: &Run) -> Result<Judgement, RunError> {
    let private = connect(&arguments.common)?;
    let options = arguments.common.options(&arguments.workload, seed(&arguments.common));
    perform(private, &options)
}

/// Enters private namespaces, which must happen before the process has another thread. If the machine does not allow
/// them, prints the reason and returns `None`, and proxies replace the namespaces.
fn connect(common: &Common) -> Result<Option<PrivateNamespaces>, RunError> {
    match common.network {
        Some(Connected::Proxies) => Ok(None),
        Some(Connected::Namespaces) => {
            net::enter_private().map(Some).map_err(|error| RunError(error.to_string()))
        }
        None => match net::probe().and_then(|()| net::enter_private()) {
            Ok(private) => Ok(Some(private)),
            Err(error) => {
                eprintln!("{error}");
                Ok(None)
            }
        },
    }
}

/// Returns a function that explains why this machine does not meet a fault's requirement.
fn lacking(private: Option<PrivateNamespaces>, options: &Options) -> impl Fn(Requirement) -> Option<String> {
    let old = old_program(options.programs.old_oarlockd.as_deref());
    move |need| match need {
        Requirement::Nothing | Requirement::Links => None,
        Requirement::Packets if private.is_some() => None,
        Requirement::Packets => Some("proxies carry streams, not packets".into()),
        Requirement::Disks if private.is_none() => Some("disks are mounted in namespaces only".into()),
        Requirement::Disks => disk::probe().err().map(|lacking| lacking.to_string()),
        Requirement::Clocks => clock::probe().err().map(|lacking| lacking.to_string()),
        Requirement::OldProgram => old.as_ref().err().cloned(),
    }
}

/// Checks that the program of an earlier release is available, for upgrades.
fn old_program(path: Option<&Path>) -> Result<(), String> {
    match path {
        Some(path) if path.is_file() => Ok(()),
        Some(path) => Err(format!("{} is no program", path.display())),
        None => Err("name the previous release's oarlockd with OARLOCK_PREVIOUS or --old-oarlockd".into()),
    }
}

fn network(private: Option<PrivateNamespaces>, options: &Options) -> Result<FaultyNetwork, RunError> {
    let layout = Layout {
        nodes: options.address_count(),
        clients: options.clients.min(CLIENTS_MAX),
        seed: options.seed,
    };
    let made = match private {
        Some(private) => FaultyNetwork::namespaces(private, &layout),
        None if options.kind == Kind::Zookeeper => {
            return Err(RunError(
                "ZooKeeper's servers do not listen behind proxies; they need namespaces".into(),
            ));
        }
        None => FaultyNetwork::proxies(&layout, &[CLIENT_PORT, PEER_PORT, ZOOKEEPER_PORT]),
    };
    made.map_err(|error| RunError(error.to_string()))
}

fn perform(private: Option<PrivateNamespaces>, options: &Options) -> Result<Judgement, RunError> {
    options.workload()?;
    let (faults, left_out) = options.faults(lacking(private, options))?;
    for name in left_out {
        eprintln!("left out: {name}");
    }
    println!("seed {}, faults {}", options.seed, faults.join(", "));
    let network = Arc::new(network(private, options)?);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| RunError(format!("no runtime: {error}")))?;
    let ran = runtime.block_on(run(options, faults, private, network))?;
    drop(runtime);
    conclude(&ran.directory, &[])
}

/// Judges a run, writes its report, and prints the verdicts.
fn conclude(directory: &Path, only: &[String]) -> Result<Judgement, RunError> {
    let history =
        History::read(&directory.join("history.jsonl")).map_err(|error| RunError(error.to_string()))?;
    let verdicts = judge(&history, only).map_err(RunError)?;
    let logs = report::logs_in(directory).map_err(|error| RunError(error.to_string()))?;
    let unwritten = |error: std::io::Error| RunError(format!("{}: {error}", directory.display()));
    JudgedRun::new(&history, &verdicts.0).write(directory).map_err(unwritten)?;
    let page = report::write(directory, &history, &verdicts.0, &logs);
    let page = page.map_err(unwritten)?;
    let overall = verdicts.overall();
    let count = |outcome| history.operations.iter().filter(|operation| operation.outcome == outcome).count();
    let [ok, fail, info] = [OperationOutcome::Ok, OperationOutcome::Fail, OperationOutcome::Info].map(count);
    println!("{}: {overall:?}, {ok} ok, {fail} failed, {info} of unknown outcome", history.header.workload);
    print!("{verdicts}");
    println!("  report: {}", page.display());
    if overall != Judgement::Valid {
        println!("  repeat: {}", history.header.command);
    }
    Ok(overall)
}

/// Returns the workloads that this protocol and this machine allow. Prints why others are left out.
fn possible(api: ClientApi) -> Vec<String> {
    let fits = workload::all().into_iter().filter(|workload| workload.apis().contains(&api));
    let possible = fits.filter(|workload| match workload.lacking() {
        Some(lacking) => {
            eprintln!("left out: {}: {lacking}", workload.name());
            false
        }
        None => true,
    });
    possible.map(|workload| workload.name().to_owned()).collect()
}

fn tour(arguments: &Tour) -> Result<Judgement, RunError> {
    let private = connect(&arguments.common)?;
    let mut names = arguments.workloads.clone();
    if names.is_empty() {
        names = possible(arguments.common.api);
    }
    let (begun, mut seed) = (Instant::now(), seed(&arguments.common));
    let mut worst = Judgement::Valid;
    for name in names.iter().cycle() {
        if begun.elapsed() + arguments.common.time > arguments.total {
            break;
        }
        let options = arguments.common.options(name, seed);
        options.workload()?;
        match perform(private, &options) {
            Ok(judgement) => worst = worst.max(judgement),
            Err(error) => {
                // Servers that do not start count as a failed run.
                eprintln!("{name}, seed {seed}: {error}");
                worst = Judgement::Invalid;
            }
        }
        seed += 1;
    }
    sum_up(&arguments.common.store)?;
    Ok(worst)
}

/// Prints a summary of all runs below a directory, and writes it there, with an index of their pages.
fn sum_up(directory: &Path) -> Result<Judgement, RunError> {
    let unwritten = |error: std::io::Error| RunError(format!("{}: {error}", directory.display()));
    let summary = report::summarise(directory).map_err(unwritten)?;
    print!("{summary}");
    std::fs::write(directory.join("summary.md"), summary.to_string()).map_err(unwritten)?;
    println!("index: {}", report::write_index(directory).map_err(unwritten)?.display());
    Ok(summary.overall())
}

fn check_again(arguments: &CheckArgs) -> Result<Judgement, RunError> {
    let history = History::read(&arguments.history).map_err(|error| RunError(error.to_string()))?;
    let verdicts = judge(&history, &arguments.only).map_err(RunError)?;
    print!("{verdicts}");
    Ok(verdicts.overall())
}

fn report_again(directory: &Path) -> Result<Judgement, RunError> {
    if directory.join("history.jsonl").is_file() {
        return conclude(directory, &[]);
    }
    sum_up(directory)
}

fn list() {
    println!("workloads:");
    for workload in workload::all() {
        let apis: Vec<String> = workload.apis().iter().map(ToString::to_string).collect();
        println!("  {:<14} {} ({})", workload.name(), workload.about(), apis.join(", "));
    }
    println!("faults:");
    for entry in nemesis::all() {
        let kinds: Vec<&str> = entry.kinds.iter().map(|kind| kind.name()).collect();
        println!("  {:<20} {} ({})", entry.name, entry.about, kinds.join(", "));
    }
    let names: Vec<&str> = check::all().iter().map(|check| check.name()).collect();
    println!("checks: {}", names.join(", "));
    println!("this machine:");
    let probed = |probed: Result<(), net::MissingRequirement>| probed.map_err(|lacking| lacking.to_string());
    for (what, probed) in [
        ("network", probed(net::probe())),
        ("disk", probed(disk::probe())),
        ("clock", probed(clock::probe())),
        ("upgrade", old_program(args::previous().as_deref())),
    ] {
        match probed {
            Ok(()) => println!("  {what}: faults can be made"),
            Err(lacking) => println!("  {what}: {lacking}"),
        }
    }
    println!(
        "  databases: {}",
        workload::databases::lacking().unwrap_or_else(|| "they can take part".into())
    );
}
