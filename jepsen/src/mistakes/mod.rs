//! Generated sequences of an operator's commands and slips, on real servers. No single mistake may stop a healthy
//! majority or lose an acknowledged write.
//!
//! | module | holds |
//! | --- | --- |
//! | `script`, `model`, `generate`, `violation` | steps, their expected effects, seeds and shrinking; no I/O |
//! | `machines`, `supervisor`, `clients` | the servers and the oracle's clients |
//! | `applications`, `driver` | the client libraries, which must find their cluster by themselves |
//! | `sequence` | the course of one script |
//! | `commands`, `recoveries`, `slips`, `repair` | the steps |
//! | `oracle` | the checks after each step |
//!
//! Each sequence runs in a process of its own, because a process can have only one private network.

mod applications;
mod clients;
mod commands;
mod driver;
mod generate;
mod machines;
mod model;
mod oracle;
mod recoveries;
mod repair;
mod script;
mod sequence;
mod slips;
mod supervisor;
#[cfg(test)]
mod tests;
mod violation;

use crate::cluster::{CLIENT_PORT, PEER_PORT, Programs};
use crate::run::RunError;
use clap::{Args, ValueEnum};
use driver::DriverProgram;
use generate::{ScriptGenerator, shrink};
use machines::{HOSTS, Machines, remove_directory};
use model::ClusterModel;
use oarlock_faults::check::Judgement;
use oarlock_faults::host;
use oarlock_faults::net::{self, FaultyNetwork, Layout};
use script::{ClusterSetup, MistakeScript, StepKind, name_of};
use sequence::MistakeSequence;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};
use violation::{SequenceOutcome, StatedLimit, ViolationKind};

/// Files in the directory of a sequence.
const SCRIPT_FILE: &str = "script";
const OUTCOME_FILE: &str = "outcome.json";

/// Arguments of `oarlock-jepsen mistakes`.
#[derive(Args)]
pub struct OperatorMistakes {
    /// Seeds from A up to, but without, B.
    #[arg(long, value_name = "A..B", value_parser = parse_seeds, required_unless_present = "script")]
    seeds: Option<Range<u64>>,
    /// Replay these scripts.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["seeds", "without"])]
    script: Vec<PathBuf>,
    /// Sequences at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: u16,
    /// Generate no steps of these kinds. A seed then has another script.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    without: Vec<StepKind>,
    /// Print these violations, but do not fail because of them.
    #[arg(long, value_name = "VIOLATION", value_delimiter = ',')]
    ignore: Vec<ViolationKind>,
    /// Shorten each failed script as long as its last violation stays.
    #[arg(long)]
    shrink: bool,
    /// Only print the scripts.
    #[arg(long)]
    print: bool,
    /// Time within which a majority must write. The other timeouts are multiples of it.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "15s")]
    timeout: Duration,
    /// The program `oarlockd`. Default: beside this one.
    #[arg(long)]
    oarlockd: Option<PathBuf>,
    /// The program `oarlock`. Default: beside `oarlockd`.
    #[arg(long)]
    oarlock: Option<PathBuf>,
    /// The previous release's `oarlockd`. With it, a fifth of the seeds begin with members of that release.
    #[arg(long)]
    old_oarlockd: Option<PathBuf>,
    /// A driver of a client library, which then runs through all steps. May be repeated.
    #[arg(long, value_name = "NAME=COMMAND")]
    driver: Vec<DriverProgram>,
    /// Directory for scripts and logs. The members' data is in TMPDIR, and is removed.
    #[arg(long, default_value = "store")]
    store: PathBuf,
    /// Run the script in this directory in this process.
    #[arg(long, hide = true)]
    sequence: Option<PathBuf>,
}

fn parse_seeds(text: &str) -> Result<Range<u64>, &'static str> {
    let seeds = text.split_once("..").and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    seeds.filter(|seeds| !seeds.is_empty()).ok_or("expected A..B with A below B, such as 0..10")
}

fn one_line(script: &MistakeScript) -> String {
    script.to_string().trim_end().replace('\n', "; ")
}

fn print_setups(scripts: &[(String, MistakeScript)]) {
    let count =
        |has: fn(ClusterSetup) -> bool| scripts.iter().filter(|(_, script)| has(script.setup)).count();
    println!(
        "{} sequences: {} with TLS and users, {} with a second site, {} with members of the previous release",
        scripts.len(),
        count(|setup| setup.has_tls),
        count(|setup| setup.has_second_site),
        count(|setup| setup.old_members > 0),
    );
}

impl OperatorMistakes {
    /// Runs all sequences, and prints their results. The process must not have another thread yet.
    ///
    /// # Errors
    /// If a script is invalid, or a program is missing.
    pub fn run(&self) -> Result<Judgement, RunError> {
        let judgement = match &self.sequence {
            Some(directory) => self.run_here(directory).map(|()| Judgement::Valid),
            None => self.run_all(),
        };
        judgement.map_err(|error| RunError(error.to_string()))
    }

    fn programs(&self) -> io::Result<Programs> {
        let find = |path: PathBuf| {
            path.canonicalize().map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
        };
        let oarlockd = self.oarlockd.clone().unwrap_or(std::env::current_exe()?.with_file_name("oarlockd"));
        Ok(Programs {
            oarlock: find(self.oarlock.clone().unwrap_or_else(|| oarlockd.with_file_name("oarlock")))?,
            oarlockd: find(oarlockd)?,
            old_oarlockd: self.old_oarlockd.clone().map(find).transpose()?,
            etcd: None,
            zookeeper_jars: None,
        })
    }

    fn read_script(&self, path: &Path) -> io::Result<MistakeScript> {
        let invalid = |why: String| io::Error::other(format!("{}: {why}", path.display()));
        let text = fs::read_to_string(path).map_err(|error| invalid(error.to_string()))?;
        let script: MistakeScript = text.parse().map_err(invalid)?;
        if script.setup.old_members > 0 && self.old_oarlockd.is_none() {
            return Err(invalid("the script needs --old-oarlockd".to_owned()));
        }

        let mut model = ClusterModel::new(script.setup);
        for (number, &step) in (1..).zip(&script.steps) {
            model = model
                .after(step)
                .ok_or_else(|| invalid(format!("step {number} ({step}) is not possible there")))?;
        }
        Ok(script)
    }

    /// Returns the scripts to run, with their names.
    fn scripts(&self) -> io::Result<Vec<(String, MistakeScript)>> {
        let generator =
            ScriptGenerator { without: &self.without, has_old_program: self.old_oarlockd.is_some() };
        let seeds = self.seeds.clone().unwrap_or_default();
        let mut scripts = Vec::from_iter(seeds.map(|seed| (format!("seed-{seed}"), generator.script(seed))));
        for (number, path) in (1..).zip(&self.script) {
            scripts.push((format!("script-{number}"), self.read_script(path)?));
        }
        Ok(scripts)
    }

    fn run_all(&self) -> io::Result<Judgement> {
        let scripts = self.scripts()?;
        if self.print {
            scripts.iter().for_each(|(name, script)| println!("{} # {name}", one_line(script)));
            return Ok(Judgement::Valid);
        }
        self.programs()?;

        let next = AtomicUsize::new(0);
        let work = || {
            let taken = std::iter::from_fn(|| scripts.get(next.fetch_add(1, Ordering::Relaxed)));
            Vec::from_iter(taken.map(|(name, script)| self.run_and_print(name, script)))
        };
        let outcomes = std::thread::scope(|scope| {
            let workers = Vec::from_iter((0..self.jobs).map(|_| scope.spawn(work)));
            Vec::from_iter(workers.into_iter().flat_map(|worker| worker.join().expect("no worker panics")))
        });
        print_setups(&scripts);
        Ok(self.summarize(&outcomes))
    }

    /// Returns the last violation that is not ignored.
    fn failure(&self, outcome: &SequenceOutcome) -> Option<ViolationKind> {
        outcome.violations.iter().map(|violation| violation.kind).rfind(|kind| !self.ignore.contains(kind))
    }

    fn run_and_print(&self, name: &str, script: &MistakeScript) -> SequenceOutcome {
        let began = Instant::now();
        let directory = self.store.join(format!("mistakes-{name}"));
        let outcome = self.run_child(&directory, script);
        let failure = self.failure(&outcome);

        let verdict = match failure {
            Some(_) => "FAILED",
            None if outcome.is_complete => "passed",
            None => "excused, and ended early",
        };
        let mut lines = vec![format!("{name}: {verdict}, {} s", began.elapsed().as_secs())];
        lines
            .extend(outcome.violations.iter().map(|violation| violation.to_string().replace('\n', "\n    ")));
        if failure.is_some() {
            lines.push(format!("script: {}", one_line(script)));
            lines.push(format!(
                "replay with --script {}; the logs are beside it",
                directory.join(SCRIPT_FILE).display()
            ));
        }
        println!("{}", lines.join("\n  "));

        if self.shrink
            && let Some(kind) = failure
        {
            let mut attempts = 0;
            let shortest = shrink(script.clone(), |candidate| {
                attempts += 1;
                let outcome = self.run_child(&directory.join(format!("shrink-{attempts}")), candidate);
                outcome.violations.iter().any(|violation| violation.kind == kind)
            });
            println!("{name}: {} shrinks to: {}", name_of(&kind), one_line(&shortest));
        }
        outcome
    }

    fn run_child(&self, directory: &Path, script: &MistakeScript) -> SequenceOutcome {
        let run = || -> io::Result<SequenceOutcome> {
            remove_directory(directory)?;
            fs::create_dir_all(directory)?;
            fs::write(directory.join(SCRIPT_FILE), script.to_string())?;
            let log = fs::File::create(directory.join("steps.log"))?;

            let mut command = host::command(std::env::current_exe()?);
            command.args(std::env::args_os().skip(1)).arg("--sequence").arg(directory);
            let status = command.stdout(log.try_clone()?).stderr(log).status()?;
            if !status.success() {
                return Err(io::Error::other(format!("{status}; see steps.log")));
            }
            Ok(serde_json::from_slice(&fs::read(directory.join(OUTCOME_FILE))?)?)
        };
        run().unwrap_or_else(|error| SequenceOutcome {
            violations: vec![error.into()],
            ..SequenceOutcome::default()
        })
    }

    fn run_here(&self, directory: &Path) -> io::Result<()> {
        let script = self.read_script(&directory.join(SCRIPT_FILE))?;
        let layout = Layout { nodes: HOSTS, clients: 0, seed: 0 };
        let network = match net::probe().and_then(|()| net::enter_private()) {
            Ok(private) => FaultyNetwork::namespaces(private, &layout)?,
            Err(missing) => {
                println!("{missing}");
                FaultyNetwork::proxies(&layout, &[CLIENT_PORT, PEER_PORT])?
            }
        };
        // This handle outlives the runtime, inside of which proxies cannot be dropped.
        let network = std::sync::Arc::new(network);

        // The clients and the supervisor have the worker. The steps run on this thread, where they may block.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        runtime.block_on(async {
            let machines = Machines::new(network.clone(), self.programs()?, script.setup.has_tls, directory)?;
            let outcome = MistakeSequence::run(&script, machines, self.driver.clone(), self.timeout).await;
            fs::write(directory.join(OUTCOME_FILE), serde_json::to_vec(&outcome)?)
        })
    }

    fn summarize(&self, outcomes: &[SequenceOutcome]) -> Judgement {
        let failed = outcomes.iter().filter(|outcome| self.failure(outcome).is_some()).count();
        let passed =
            outcomes.iter().filter(|outcome| outcome.is_complete && self.failure(outcome).is_none()).count();
        println!(
            "{passed} passed, {failed} failed, {} were excused and ended early",
            outcomes.len() - passed - failed
        );

        for kind in ViolationKind::value_variants() {
            let count = outcomes
                .iter()
                .flat_map(|outcome| &outcome.violations)
                .filter(|violation| violation.kind == *kind)
                .count();
            if count > 0 {
                println!(
                    "  {}: {count}{}",
                    name_of(kind),
                    if self.ignore.contains(kind) { " (ignored)" } else { "" }
                );
            }
        }

        println!("results that a stated limit has excused:");
        for limit in StatedLimit::value_variants() {
            let count = outcomes
                .iter()
                .flat_map(|outcome| &outcome.excused)
                .filter(|excused| *excused == limit)
                .count();
            println!("  {}: {count}", name_of(limit));
        }
        if failed == 0 { Judgement::Valid } else { Judgement::Invalid }
    }
}
