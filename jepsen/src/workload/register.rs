//! Registers: reads, writes, swaps and deletes of single keys, which must be linearizable.
//!
//! A key is used for about 200 operations and then replaced, because the search for a valid order takes much longer for
//! more operations.

use super::{Deadline, Workload, WorkloadContext};
use crate::door::ClientApi;
use crate::door::Freshness;
use futures::future::BoxFuture;
use rand::Rng;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Number of keys in use at a time.
const ACTIVE: u64 = 5;
/// Approximate number of operations on a key.
const USES: u64 = 200;

#[derive(Default)]
pub(super) struct Register {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    uses: AtomicU64,
    values: AtomicU64,
}

impl Workload for Register {
    fn name(&self) -> &'static str {
        "register"
    }
    fn about(&self) -> &'static str {
        "single keys are read, written, swapped and deleted; each behaves as one register"
    }
    fn apis(&self) -> &'static [ClientApi] {
        &[ClientApi::Native, ClientApi::Etcd, ClientApi::Zookeeper]
    }
    fn client(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        Box::pin(client(self.shared.clone(), context))
    }
    fn finish(&self, context: WorkloadContext) -> BoxFuture<'static, ()> {
        Box::pin(finish(self.shared.clone(), context))
    }
    fn checks(&self) -> &'static [&'static str] {
        &["linearizable", "revision_order"]
    }
}

impl Shared {
    fn key(&self, chosen: u64) -> String {
        let uses = self.uses.fetch_add(1, Relaxed);
        format!("register/{}", uses / (USES * ACTIVE) * ACTIVE + chosen % ACTIVE)
    }
}

async fn client(shared: Arc<Shared>, mut context: WorkloadContext) {
    let mut seen: Option<i64> = None;
    while !context.is_over() {
        let key = shared.key(context.chance.random());
        seen = act(&mut context, &key, seen, &shared.values).await;
        context.pause().await;
    }
}

/// Makes one operation on a register whose last seen value is `seen`. Returns the value that the client has seen last.
pub(super) async fn act(
    context: &mut WorkloadContext,
    key: &str,
    seen: Option<i64>,
    values: &AtomicU64,
) -> Option<i64> {
    match context.chance.random_range(0..100) {
        0..40 => return read(context, key, Freshness::Linearizable).await.unwrap_or(seen),
        40..50 => drop(read(context, key, Freshness::Serializable).await),
        50..70 => write(context, key, values).await,
        70..95 => swap(context, key, seen, values).await,
        _ => delete(context, key).await,
    }
    seen
}

/// Reads a register. The outer `None` means that the read failed.
pub(super) async fn read(
    context: &mut WorkloadContext,
    key: &str,
    freshness: Freshness,
) -> Option<Option<i64>> {
    let consistency = match freshness {
        Freshness::Linearizable => "linearizable",
        Freshness::Serializable => "serializable",
    };
    let answer = context
        .run(
            "read",
            Some(key),
            json!({ "consistency": consistency }),
            async |door| door.get(key, freshness).await,
            |(record, at)| {
                let value = record.as_ref().and_then(|record| record.value.parse::<i64>().ok());
                let at = Some(at).filter(|at| **at > 0);
                json!({ "value": value, "mod": record.as_ref().map_or(0, |r| r.modified), "at": at })
            },
        )
        .await;
    let (record, _) = answer.ok()?;
    Some(record.and_then(|record| record.value.parse().ok()))
}

pub(super) async fn write(context: &mut WorkloadContext, key: &str, values: &AtomicU64) {
    let value = values.fetch_add(1, Relaxed);
    let call = async |door: &mut crate::door::Door| door.put(key, &value.to_string()).await;
    let _ = context.run("write", Some(key), json!({ "value": value }), call, revision).await;
}

async fn swap(context: &mut WorkloadContext, key: &str, seen: Option<i64>, values: &AtomicU64) {
    let new = values.fetch_add(1, Relaxed);
    let expected = seen.map(|number| number.to_string());
    let call =
        async |door: &mut crate::door::Door| door.cas(key, expected.as_deref(), &new.to_string()).await;
    let told = |(swapped, revision): &(bool, u64)| json!({ "swapped": swapped, "revision": revision });
    let _ = context.run("cas", Some(key), json!({ "expected": seen, "new": new }), call, told).await;
}

async fn delete(context: &mut WorkloadContext, key: &str) {
    let call = async |door: &mut crate::door::Door| door.delete(key).await;
    let told = |(existed, revision): &(bool, u64)| json!({ "existed": existed, "revision": revision });
    let _ = context.run("delete", Some(key), json!({}), call, told).await;
}

fn revision(revision: &u64) -> Value {
    json!({ "revision": revision })
}

/// Reads all keys through one member. A write that arrives late changes a key that clients no longer use.
async fn finish(shared: Arc<Shared>, mut context: WorkloadContext) {
    let last = shared.uses.load(Relaxed) / (USES * ACTIVE) * ACTIVE;
    for number in 0..last + ACTIVE {
        let key = format!("register/{number}");
        let deadline = Deadline::new();
        while read(&mut context, &key, Freshness::Linearizable).await.is_none() {
            if !deadline.again().await {
                return;
            }
        }
    }
}
