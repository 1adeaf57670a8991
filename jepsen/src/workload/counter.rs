//! Counters that clients increase.
//!
//! Each addition to a key has an amount of its own, so the sum shows how often it ran. When the amounts are used up, all
//! clients move to the next key.

use super::{Deadline, Workload, WorkloadContext};
use crate::door::ClientApi;
use crate::door::{ClientResult, Door, Freshness, Step};
use futures::future::BoxFuture;
use oarlock_faults::check::additions::{PER_KEY, amount};
use rand::Rng;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub(super) struct Counter {
    /// Number of additions that have begun.
    additions: Arc<AtomicU64>,
}

impl Workload for Counter {
    fn name(&self) -> &'static str {
        "counter"
    }
    fn about(&self) -> &'static str {
        "numbers are added to and read; an addition runs once if it succeeds, never if it fails, and never twice"
    }
    fn apis(&self) -> &'static [ClientApi] {
        &[ClientApi::Native, ClientApi::Etcd, ClientApi::Zookeeper]
    }
    fn client(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        Box::pin(client(self.additions.clone(), context))
    }
    fn finish(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        Box::pin(finish(self.additions.load(Relaxed), context))
    }
    fn checks(&self) -> &'static [&'static str] {
        &["counter", "additions"]
    }
}

/// Returns the key of the addition with this number.
fn key_of(addition: u64) -> String {
    format!("counter/{}", addition / PER_KEY)
}

async fn client(additions: Arc<AtomicU64>, mut context: WorkloadContext) {
    let atomic = context.common.api == ClientApi::Native;
    while !context.is_over() {
        if context.chance.random_bool(0.8) {
            let number = additions.fetch_add(1, Relaxed);
            let key = key_of(number);
            let delta = amount(number % PER_KEY);
            let call = async |door: &mut Door| match atomic {
                true => add_at_once(door, &key, delta).await,
                false => read_then_swap(door, &key, delta).await,
            };
            let _ =
                context.run("add", Some(&key), json!(delta), call, |value| json!({ "value": value })).await;
        } else {
            read(&mut context, &key_of(additions.load(Relaxed))).await;
        }
        context.pause().await;
    }
}

/// Reads all keys through one member. An addition that arrives late changes a key that clients no longer use.
async fn finish(additions: u64, mut context: WorkloadContext) {
    for key in (0..additions.div_ceil(PER_KEY)).map(|number| key_of(number * PER_KEY)) {
        let deadline = Deadline::new();
        while !read(&mut context, &key).await {
            if !deadline.again().await {
                return;
            }
        }
    }
}

async fn add_at_once(door: &mut Door, key: &str, delta: u64) -> ClientResult<u64> {
    let steps = [Step::Add(key.into(), delta), Step::Get(key.into())];
    let (_, reads, _) = door.transact(&[], &steps).await?;
    let sum = reads.into_iter().flatten().next().and_then(|record| record.value.parse().ok());
    sum.ok_or_else(|| super::untyped("the sum is no number"))
}

async fn read_then_swap(door: &mut Door, key: &str, delta: u64) -> ClientResult<u64> {
    let (record, _) = door.get(key, Freshness::Linearizable).await?;
    let before = record.map(|record| record.value);
    let sum = before.as_ref().and_then(|text| text.parse::<u64>().ok()).unwrap_or(0) + delta;
    match door.cas(key, before.as_deref(), &sum.to_string()).await? {
        (true, _) => Ok(sum),
        (false, _) => Err(super::refused("somebody else added first")),
    }
}

async fn read(context: &mut WorkloadContext, key: &str) -> bool {
    let call = async |door: &mut Door| door.get(key, Freshness::Linearizable).await;
    let value = |(record, _): &(Option<crate::door::Record>, u64)| {
        json!(record.as_ref().and_then(|record| record.value.parse::<u64>().ok()).unwrap_or(0))
    };
    context.run("read", Some(key), json!({}), call, value).await.is_ok()
}
