//! `pipeline run`: puts numbers into the queue, kills processes, and compares the ledgers.

use crate::AnyError;
use crate::kills::{MEMBERS, Victims};
use crate::ledgers::{self, Sent, compare};
use crate::stages::{ORDERS, Places, Stage};
use clap::Args;
use oarlock_atomic::outbox::Table;
use oarlock_client::Client;
use oarlock_client::recipes::queue::Queue;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, PATIENCE};
use oarlock_test_databases::{mariadb, pgbouncer, postgres, rabbitmq};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Time without a new message after which the run ends. It is longer than the session timeout of dead workers.
const STILL: Duration = Duration::from_secs(6);
const LOOK: Duration = Duration::from_millis(500);
/// Settings of pgbouncer. There are more workers than connections to PostgreSQL, so they must share them.
const POOL_SETTINGS: [(&str, &str); 3] =
    [("pool_mode", "transaction"), ("default_pool_size", "2"), ("server_login_retry", "0.2")];

/// Options of `run`.
#[derive(Args)]
pub(crate) struct Options {
    /// For how long everything is killed, such as 10m
    #[arg(long, default_value = "1m")]
    time: humantime::Duration,
    /// Messages per second
    #[arg(long, default_value_t = 20)]
    rate: u32,
    /// The longest time between two kills
    #[arg(long, default_value = "2s")]
    pause: humantime::Duration,
    /// Chooses who is killed and when; printed, so that a run can be repeated
    #[arg(long)]
    seed: Option<u64>,
    /// The program of Oarlock's members; the one beside this program, unless given
    #[arg(long, env = "OARLOCKD")]
    oarlockd: Option<PathBuf>,
    /// Let the workers reach PostgreSQL through pgbouncer, with pool_mode = transaction
    #[arg(long)]
    pool: bool,
    /// Acknowledge messages before their effect is committed: a bug, and the end must say so. Only workers are killed
    #[arg(long)]
    plant: bool,
}

/// Runs the test, and returns whether every message took effect once. Returns `None` if a server is not installed.
pub(crate) async fn run(options: Options) -> Result<Option<bool>, AnyError> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let oarlockd = match options.oarlockd {
        Some(program) => program,
        None => std::env::current_exe()?.with_file_name("oarlockd"),
    };
    let started = tokio::task::spawn_blocking(move || start(&oarlockd, options.pool)).await??;
    let Some(mut victims) = started else { return Ok(None) };
    let places = victims.places.clone();
    places.create().await?;
    victims.start_workers(&[
        if options.plant { Stage::BillTooEarly } else { Stage::Bill },
        Stage::Relay,
        Stage::Ship,
    ])?;
    println!("seed {seed}: killing for {}", options.time);
    let (stop, stopped) = watch::channel(false);
    let sending = tokio::spawn(send(places.client().await?, options.rate.max(1), stopped));
    let (time, pause) = (*options.time, *options.pause);
    let victims = tokio::task::spawn_blocking(move || kill(victims, time, pause, seed)).await??;
    stop.send_replace(true);
    let sent = sending.await?;
    let (bills, shipments) = settled(&places).await?;
    let kills: Vec<String> = victims.kills.iter().map(|(who, count)| format!("{who} {count}")).collect();
    println!("{} messages; killed: {}", sent.surely.len(), kills.join(", "));
    let faults = compare(&sent, &bills, &shipments);
    if faults.is_none() {
        println!("each is in both databases once");
    } else {
        print!("{faults}");
    }
    Ok(Some(faults.is_none()))
}

/// Starts all servers. Returns `None` if one is not installed.
fn start(oarlockd: &Path, has_pool: bool) -> Result<Option<Victims>, AnyError> {
    let Some(postgres) = postgres(&[]) else { return Ok(None) };
    let Some(mariadb) = mariadb(&[]) else { return Ok(None) };
    let Some(rabbitmq) = rabbitmq(&[]) else { return Ok(None) };
    let cluster = Handle::current().block_on(Cluster::start_with(oarlockd, MEMBERS, &[DEFAULT_ELECTIONS]));
    let mut victims = Victims::new(cluster, [postgres, mariadb, rabbitmq]);
    if has_pool {
        let Some(pool) = pgbouncer(&victims.postgres, &POOL_SETTINGS) else { return Ok(None) };
        victims.pool = Some(pool);
    }
    Ok(Some(victims))
}

fn kill(mut victims: Victims, time: Duration, pause: Duration, seed: u64) -> Result<Victims, AnyError> {
    let (mut chance, end) = (StdRng::seed_from_u64(seed), Instant::now() + time);
    loop {
        std::thread::sleep(pause.mul_f64(chance.random_range(0.1..1.0)));
        if Instant::now() >= end {
            return Ok(victims);
        }
        victims.kill_random_process(&mut chance)?;
    }
}

/// Puts numbers into the queue until `stopped` is set.
async fn send(client: Client, rate: u32, stopped: watch::Receiver<bool>) -> Sent {
    let (queue, mut sent) = (Queue::new(&client, ORDERS), Sent::default());
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
    for number in 1.. {
        ticks.tick().await;
        if *stopped.borrow() {
            break;
        }
        match queue.put(number.to_string()).await {
            Ok(_) => sent.surely.insert(number),
            Err(error) if error.had_no_effect() => false,
            Err(_) => sent.perhaps.insert(number),
        };
    }
    sent
}

/// Returns the ledgers when no message waits, and none has arrived for some time. By then, duplicates would have
/// arrived, too.
async fn settled(places: &Places) -> Result<(ledgers::Ledger, ledgers::Ledger), AnyError> {
    let (mut last, mut since) = (ledgers::read(places).await?, Instant::now());
    loop {
        // A server that does not answer is still restarting.
        let is_done = since.elapsed() > STILL && waiting(places).await.is_ok_and(|waiting| waiting == 0);
        if is_done || since.elapsed() > PATIENCE {
            return Ok(last);
        }
        tokio::time::sleep(LOOK).await;
        let now = ledgers::read(places).await?;
        if now != last {
            (last, since) = (now, Instant::now());
        }
    }
}

/// Returns the number of messages that still wait.
async fn waiting(places: &Places) -> Result<u64, AnyError> {
    let client = places.client().await?;
    let orders = Queue::new(&client, ORDERS).stats().await?;
    let outbox = places.outbox()?.page(i64::MIN, &[], 1).await?;
    let bills = places.waiting_bills().await?;
    Ok(orders.waiting
        + orders.claimed
        + orders.delayed
        + orders.dead
        + outbox.len() as u64
        + u64::from(bills))
}
