//! `run-tests`: runs one set of the tests that cargo has built, many at once.
//!
//! A test's attribute `ignore` and `tests/sets.toml` say to which set it belongs. The last line of the output counts the tests.

mod job;
mod plan;
mod program;
mod report;
mod sets;

use clap::Parser;
use job::TestJob;
use plan::TestPlan;
use program::TestProgram;
use report::TestReport;
use sets::{Sets, TestSet};
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, mpsc};
use std::time::UNIX_EPOCH;

/// Run one set of tests. Start it in the root of the checkout.
#[derive(Parser)]
struct Args {
    /// The set of tests.
    set: TestSet,
    /// Output of `cargo build --message-format=json`. A program in a later file replaces the same one in an earlier file.
    #[arg(required = true)]
    builds: Vec<PathBuf>,
    /// Leave out the programs in this output of cargo, which have run already.
    #[arg(long, value_name = "BUILD")]
    without: Vec<PathBuf>,
    /// A shell command that runs beside the tests.
    #[arg(long, value_name = "COMMAND")]
    also: Vec<String>,
    /// Tests outside of the test programs that this run leaves out, for the list at its end.
    #[arg(long, value_name = "DESCRIPTION")]
    also_left_out: Option<String>,
    /// Number of processes at the same time. Default: two for each core, and one more.
    #[arg(long, env = "TEST_JOBS")]
    jobs: Option<std::num::NonZeroUsize>,
    /// Run only the tests whose names contain this text.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Decides which tests run their members with which `--runtime`. Default: a new one.
    #[arg(long, env = "TEST_SEED")]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(report) if report.is_success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(args: &Args) -> Result<TestReport, Box<dyn Error>> {
    let sets = Sets::read("tests/sets.toml".as_ref())?;
    let mut programs = TestProgram::of_builds(&args.builds, &args.without)?;
    for program in &mut programs {
        program.tests.retain(|test| test.name.contains(&args.only));
    }
    let plan = TestPlan::new(&sets, args.set, &programs, &args.also)?;
    let at_once = match args.jobs {
        Some(jobs) => jobs.get(),
        None => 2 * std::thread::available_parallelism()?.get() + 1,
    };
    let seed = args.seed.unwrap_or(UNIX_EPOCH.elapsed()?.as_secs());
    println!("members get their --runtime by seed {seed}; TEST_SEED={seed} repeats that");

    let mut report = TestReport::default();
    // `.ci/run` waits for this line.
    println!("starting {} processes, {at_once} at once", plan.together.len());
    run_all(&plan.together, at_once, seed, &mut report);
    if !plan.alone.is_empty() {
        println!("\n{} tests need a quiet machine, and run one after another", plan.alone.len());
        run_all(&plan.alone, 1, seed, &mut report);
    }

    report.print_most_expensive();
    if !plan.left_out.is_empty() {
        println!("\nLeft to `make test-all` and `make test-long`, or to the target that is named:");
        for (reason, count) in &plan.left_out {
            println!("{count:6}  {reason}");
        }
        if let Some(description) = &args.also_left_out {
            println!("{:>6}  {description}", "and");
        }
    }
    report.print_summary();
    Ok(report)
}

/// Runs the jobs in their order, at most `at_once` at the same time.
fn run_all(jobs: &[TestJob], at_once: usize, seed: u64, report: &mut TestReport) {
    let waiting = Mutex::new(jobs.iter());
    let next = || waiting.lock().expect("nothing panics with this lock").next();
    let (sender, outcomes) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..at_once {
            let sender = sender.clone();
            scope.spawn(move || {
                while let Some(job) = next() {
                    // Without a receiver, the output was closed, and no further job starts.
                    if sender.send(job.run(seed)).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        for outcome in outcomes {
            report.add(outcome);
        }
    });
}
