//! `oarlock bench`: measures a running cluster of Oarlock, or of another server whose API it speaks.
//!
//! ```text
//!   work             kinds of work: their options, the order of requests, unsupported APIs
//!   request          requests and answers, independent of any API
//!   key_selector, schedule, pace, tally    keys, times and results of operations
//!   ───────────────────────────────────────────────────────────────────────────────────────
//!   client_threads   threads with clients, each with its runtime, connections and tally
//!   apis             clients of the APIs
//!   run              warm-up, measured time, sums
//!   report, hdr, plot                      results as a table, JSON, files and pictures
//! ```
//!
//! In a closed loop, each client sends its next operation after the answer to the last one (or keeps `--in-flight`
//! operations on its way on a session stream). In an open loop, with `--rate`, operations are due at set times, and
//! latency counts from the time at which an operation was due. So a server that stalls does not get fewer requests (no
//! coordinated omission). Operations that are due within the measured time count, whenever they are answered. Latencies
//! are in HDR histograms of microseconds. With `--pids`, the CPU time and memory of the servers are read from `/proc`
//! before and after the measured time, for the cost of an operation.
//!
//! Watches, locks and queues have loops of their own, because a watch gets events without a request, and a client waits
//! for a lock.

mod apis;
mod client_threads;
mod data_generator;
mod error;
mod figures;
mod hdr;
mod key_selector;
mod leftovers;
mod locks;
mod login;
mod options;
mod pace;
mod plot;
#[cfg_attr(not(target_os = "linux"), path = "coarse_timer.rs")]
mod precise_timer;
mod process_usage;
mod progress;
mod queue;
mod report;
mod request;
mod run;
mod schedule;
mod silence;
mod tally;
mod unoptimized;
mod watchers;
mod work;

pub use error::BenchError;
pub use login::Caller;
pub use precise_timer::PreciseTimer;
pub use process_usage::{ResourceUsage, UsageSnapshot};

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use std::sync::Arc;

/// Measure a running cluster.
#[derive(Debug, Args)]
pub struct BenchArgs {
    /// The verb with its arguments.
    #[command(subcommand)]
    pub kind: BenchVerb,
}

/// The kinds of load.
#[derive(Debug, Subcommand)]
pub enum BenchVerb {
    /// Write keys. They stay in the cluster; see --prefix.
    Put(work::PutArgs),
    /// Read keys.
    Get(work::GetArgs),
    /// Ask whether keys are there, without their values.
    Exists(work::ExistsArgs),
    /// Read and write keys.
    Mixed(work::MixedArgs),
    /// Read keys, and write them if they are unchanged; if not, again.
    Cas(work::CasArgs),
    /// Read and write several keys in one transaction.
    Txn(work::TxnArgs),
    /// Read neighbouring keys.
    Range(work::RangeArgs),
    /// Write every key of the key space once, in order.
    Fill(work::FillArgs),
    /// Keep sessions, or etcd's leases, alive as often as the cluster takes it.
    KeepAlive(work::KeepAliveArgs),
    /// Open many sessions, or etcd's leases, and keep them alive.
    Sessions(work::SessionsArgs),
    /// Ask the registry over HTTP where services are.
    Resolve(work::ResolveArgs),
    /// Open many watches on one prefix or key, and measure how long writes take to reach them.
    Watchers(watchers::WatchersArgs),
    /// Acquire and release locks, alone or in contention.
    Locks(locks::LocksArgs),
    /// Take items from a work queue.
    Queue(queue::QueueArgs),
    /// Puts and gets over both forms and several numbers of clients, as one Markdown table.
    Figures(figures::FiguresArgs),
    /// Draw reports of earlier runs, made with `--output json`, as SVG.
    Plot(plot::PlotArgs),
}

/// Function that prints a line to standard output, provided by the program that uses this library.
pub type PrintLine = fn(std::fmt::Arguments<'_>);

/// Runs the measurement against `endpoints`, logged in as `caller`, and prints its report.
///
/// The future is boxed, because an async function is compiled in the crate that polls it, together with all functions
/// that it awaits. This crate is compiled with optimisations that its callers need not have.
pub fn run(
    args: BenchArgs,
    endpoints: &[String],
    caller: Caller,
    json: bool,
    say: PrintLine,
) -> LocalBoxFuture<'_, Result<(), BenchError>> {
    Box::pin(async move {
        let leftovers = leftovers::note(&args.kind);
        let is_measurement = !matches!(args.kind, BenchVerb::Plot(_));
        if is_measurement {
            login::begin(caller, endpoints).await?;
        }
        measure(args, endpoints, json, say).await?;
        if is_measurement {
            unoptimized::warn(endpoints).await;
        }
        if let Some(note) = leftovers {
            eprintln!("{note}");
        }
        Ok(())
    })
}

async fn measure(
    args: BenchArgs,
    endpoints: &[String],
    json: bool,
    say: PrintLine,
) -> Result<(), BenchError> {
    let work: Arc<dyn work::Work> = match args.kind {
        BenchVerb::Put(work) => Arc::new(work),
        BenchVerb::Get(work) => Arc::new(work),
        BenchVerb::Exists(work) => Arc::new(work),
        BenchVerb::Mixed(work) => Arc::new(work),
        BenchVerb::Cas(work) => Arc::new(work),
        BenchVerb::Txn(work) => Arc::new(work),
        BenchVerb::Range(work) => Arc::new(work),
        BenchVerb::Fill(work) => Arc::new(work),
        BenchVerb::KeepAlive(work) => Arc::new(work),
        BenchVerb::Sessions(sessions) => Arc::new(sessions.work()),
        BenchVerb::Resolve(work) => Arc::new(work),
        BenchVerb::Watchers(args) => {
            watchers::run(&args, endpoints).await?.print(json, say);
            return Ok(());
        }
        BenchVerb::Locks(args) => {
            locks::run(&args, endpoints).await?.print(json, say);
            return Ok(());
        }
        BenchVerb::Queue(args) => {
            queue::run(&args, endpoints).await?.print(json, say);
            return Ok(());
        }
        BenchVerb::Figures(args) => return figures::run(&args, endpoints, json, say).await,
        BenchVerb::Plot(args) => return plot::run(&args, say),
    };
    run::run(work, endpoints).await?.print(json, say);
    Ok(())
}
