//! Sends puts or linearizable gets with the crate `etcd-client`, for `bench/clients`.
//!
//! Keys and values are those of `oarlock bench`. The program prints an empty line when the measured time begins, and a
//! report in JSON when it ends. `tests/conformance/go/load` does the same with Go's `clientv3`.

use clap::{Parser, ValueEnum};
use etcd_client::{Client, KvClient};
use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{Rng, RngCore, SeedableRng};
use std::error::Error;
use std::ops::Range;
use std::time::{Duration, Instant};

const KEYS: u32 = 10_000;
const VALUE_BYTES: usize = 256;

type LoadResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, ValueEnum)]
enum Operation {
    Put,
    Get,
}

#[derive(Parser)]
struct Arguments {
    /// Client URLs of the members, with commas between them
    endpoints: String,
    operation: Operation,
    /// Clients, each of which sends its next request when the last one was answered
    clients: usize,
    /// Connections that the clients share, spread over the endpoints
    connections: usize,
    /// Seconds before the measured time
    warm_up: f64,
    /// Measured seconds
    seconds: f64,
}

#[tokio::main]
async fn main() -> LoadResult<()> {
    let arguments = Arguments::parse();
    let mut connections = Vec::new();
    for endpoint in arguments.endpoints.split(',').cycle().take(arguments.connections) {
        connections.push(Client::connect([endpoint], None).await?.kv_client());
    }
    let begin = Instant::now() + Duration::try_from_secs_f64(arguments.warm_up)?;
    let measured = begin..begin + Duration::try_from_secs_f64(arguments.seconds)?;
    let clients: Vec<_> = (connections.iter().cycle().take(arguments.clients))
        .map(|connection| tokio::spawn(run_client(connection.clone(), arguments.operation, measured.clone())))
        .collect();
    tokio::time::sleep_until(begin.into()).await;
    println!();
    let mut latencies = Histogram::<u64>::new(3)?;
    for client in clients {
        client.await??.into_iter().try_for_each(|latency_us| latencies.record(latency_us))?;
    }
    let report = serde_json::json!({
        "operations": latencies.len(),
        "per_second": latencies.len() as f64 / arguments.seconds,
        "latency_us": { "p50": latencies.value_at_quantile(0.5), "p99": latencies.value_at_quantile(0.99) },
    });
    println!("{report}");
    Ok(())
}

/// Sends one request after the other. Returns the latencies in microseconds of those that ended in the measured time.
async fn run_client(
    mut kv: KvClient,
    operation: Operation,
    measured: Range<Instant>,
) -> LoadResult<Vec<u64>> {
    let mut random = SmallRng::from_os_rng();
    let mut latencies = Vec::new();
    let mut sent = Instant::now();
    while sent < measured.end {
        let key = format!("/bench/{:012}", random.random_range(0..KEYS));
        match operation {
            Operation::Put => {
                let mut value = vec![0; VALUE_BYTES];
                random.fill_bytes(&mut value);
                kv.put(key, value, None).await?;
            }
            Operation::Get if kv.get(key, None).await?.kvs().is_empty() => {
                return Err("a key is missing: run `oarlock bench fill --api etcd` first".into());
            }
            Operation::Get => {}
        }
        let answered = Instant::now();
        if measured.contains(&answered) {
            latencies.push((answered - sent).as_micros() as u64);
        }
        sent = answered;
    }
    Ok(latencies)
}
