//! `oarlock bench queue`: workers take items from a queue in a closed loop. Each worker claims an item, puts a new one,
//! and completes the claimed one.
//!
//! With `--claimed`, another client meanwhile holds many claimed items, as in queues where the work takes long. The
//! measured latency is that of claiming an item.

use super::error::BenchError;
use super::login;
use super::options::time;
use super::pace::{SendPermission, Window};
use super::process_usage::UsageSnapshot;
use super::report::Report;
use super::tally::{OperationResult, Tally};
use clap::Args;
use oarlock_client::recipes::queue::{Claim, Queue};
use oarlock_client::{Client, Session, prefix};
use std::time::{Duration, Instant};

/// Items that are put or claimed concurrently before the measurement.
const CONCURRENCY: u64 = 16;
/// Free items for each worker, so that no worker waits for another one.
const FREE_ITEMS: u64 = 4;

/// Options of `queue`.
#[derive(Clone, Debug, Args)]
pub struct QueueArgs {
    /// Who takes items.
    #[arg(long, default_value_t = 4)]
    pub workers: u64,
    /// Items that others have under work all the time.
    #[arg(long, default_value_t = 0)]
    pub claimed: u64,
    /// Number of the queue, to use that of an earlier run again. Default: a new queue.
    #[arg(long)]
    pub id: Option<u64>,
    /// Measured time, such as `30s`; a number alone is seconds.
    #[arg(long, visible_alias = "seconds", default_value = "10s", value_parser = time)]
    pub duration: Duration,
    /// Time before the measured time.
    #[arg(long, default_value = "1s", value_parser = time)]
    pub warm_up: Duration,
    /// Process ids of the servers, to account their CPU time and memory.
    #[arg(long, value_delimiter = ',')]
    pub pids: Vec<u32>,
}

/// Runs the workers, and returns the report.
pub async fn run(args: &QueueArgs, endpoints: &[String]) -> Result<Report, BenchError> {
    let client = login::client().connect(endpoints.to_vec()).await?;
    let path = format!("/bench-queue/{:016x}", args.id.unwrap_or_else(rand::random));
    let queue = Queue::new(&client, path.clone());
    let others = client.session().open().await?;
    put_items(&queue, args.claimed + FREE_ITEMS * args.workers).await?;
    let claims = claim_items(&queue, &others, args.claimed).await?;
    let window = Window::new(Instant::now(), args.warm_up, Some(args.duration));
    let mut running = tokio::task::JoinSet::new();
    for _ in 0..args.workers {
        running.spawn(run_worker(queue.clone(), client.clone(), window));
    }
    tokio::time::sleep(args.warm_up).await;
    let before = UsageSnapshot::now(&args.pids)?;
    tokio::time::sleep(args.duration).await;
    let after = UsageSnapshot::now(&args.pids)?;
    let mut all = Tally::new(window);
    while let Some(seen) = running.join_next().await {
        all.add(&seen.expect("a worker does not panic"));
    }
    drop(claims);
    // Items that cannot be removed do no harm.
    let _ = others.close().await;
    let _ = client.delete(prefix(format!("{path}/"))).await;
    if all.counts.done == 0 {
        return Err(BenchError::NothingDone { errors: all.counts.errors, last: all.last_error.clone() });
    }
    let title = format!("queue, {} workers beside {} items under work", args.workers, args.claimed);
    let report = Report::of(title, "queue", &all, args.duration);
    Ok(report.with_used(before, after))
}

/// Puts `count` items.
async fn put_items(queue: &Queue, count: u64) -> Result<(), BenchError> {
    let part = |hand: u64| async move {
        for _ in (hand..count).step_by(CONCURRENCY as usize) {
            queue.put("").await?;
        }
        Ok::<_, BenchError>(())
    };
    futures::future::try_join_all((0..CONCURRENCY).map(part)).await.map(drop)
}

/// Claims `count` items for a session.
async fn claim_items(queue: &Queue, session: &Session, count: u64) -> Result<Vec<Claim>, BenchError> {
    let part = |hand: u64| async move {
        let mut worker = queue.worker(session, format!("busy-{hand}"));
        let mut claims = Vec::new();
        for _ in (hand..count).step_by(CONCURRENCY as usize) {
            claims.push(worker.claim().await?);
        }
        Ok::<_, BenchError>(claims)
    };
    let claims = futures::future::try_join_all((0..CONCURRENCY).map(part)).await?;
    Ok(claims.into_iter().flatten().collect())
}

/// Runs one worker until the end.
async fn run_worker(queue: Queue, client: Client, window: Window) -> Tally {
    let mut seen = Tally::new(window);
    let session = match client.session().open().await {
        Ok(session) => session,
        Err(error) => {
            seen.fail(error.to_string());
            return seen;
        }
    };
    let mut worker = queue.worker(&session, "bench");
    loop {
        let asked = Instant::now();
        if window.is_over(asked) {
            break;
        }
        seen.sent(SendPermission { due: asked, granted: asked });
        let claim = match worker.claim().await {
            Ok(claim) => claim,
            Err(error) => {
                seen.answered(asked, Err(error.to_string()));
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        seen.answered(asked, Ok(OperationResult::FIRST_ATTEMPT));
        // Put a new item, so that the number of free items stays the same.
        let done = async {
            queue.put("").await?;
            claim.complete().await
        };
        if let Err(error) = done.await {
            seen.fail(error.to_string());
        }
    }
    let _ = session.close().await;
    seen
}
