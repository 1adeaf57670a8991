//! Reads and writes of keys.

use crate::holds::NamedHold;
use crate::protocol::{CallOutcome, DriverCall, NameTable, encode};
use oarlock_client::txn::Txn;
use oarlock_client::{Client, compare, op, prefix};
use serde_json::json;
use std::time::Duration;

/// Time for which the cluster remembers a write that the runner has named.
const RETENTION: Duration = Duration::from_secs(60);

/// Adds the guard to a write, and waits for it, or until it is covered. The builders have no common trait.
macro_rules! send {
    ($write:expr, $guard:expr, $call:expr) => {{
        let write = $guard.into_iter().fold($write, |write, guard| write.guard(guard));
        if $call.flag("covered") { write.covered().await? } else { write.await? }
    }};
}

pub async fn get(client: &Client, call: &DriverCall) -> CallOutcome {
    let record = client.get(call.bytes("key")?).await?;
    Ok(json!({ "value": record.map(|record| encode(&record.value)) }))
}

pub async fn range(client: &Client, call: &DriverCall) -> CallOutcome {
    let page = client.range(prefix(call.bytes("prefix")?)).all().await?;
    let records: Vec<_> =
        page.records.iter().map(|record| [encode(&record.key), encode(&record.value)]).collect();
    Ok(json!({ "records": records }))
}

pub async fn write(client: &Client, holds: &NameTable<NamedHold>, call: &DriverCall) -> CallOutcome {
    let hold = call.field::<Option<&str>>("guard")?.map(|name| holds.get(name)).transpose()?;
    let guard = hold.map(|hold| hold.guard.clone());
    // Only a transaction takes the caller's idempotency key.
    let is_named = call.has("idempotency_key");
    match call.name() {
        "put" if !is_named => {
            let written = send!(client.put(call.bytes("key")?, call.bytes("value")?), guard, call);
            Ok(json!({ "revision": written.revision }))
        }
        "delete" if !is_named => {
            send!(client.delete(call.bytes("key")?), guard, call);
            Ok(json!({}))
        }
        name => {
            let mut txn = transaction(client, call)?;
            if is_named {
                txn = txn.once(call.bytes("idempotency_key")?, RETENTION);
            }
            let outcome = send!(txn, guard, call);
            Ok(match name {
                "put" => json!({ "revision": outcome.revision }),
                "delete" => json!({}),
                "add" => json!({ "value": outcome.first_number()? }),
                _ => json!({ "succeeded": outcome.succeeded }),
            })
        }
    }
}

/// Returns a write as a transaction.
fn transaction(client: &Client, call: &DriverCall) -> CallOutcome<Txn> {
    let mut txn = client.txn();
    if call.name() == "txn" {
        for (key, value) in call.pairs("when")? {
            txn = txn.when(compare::value(key).eq(value));
        }
        for (key, value) in call.pairs("then")? {
            txn = txn.then(op::put(key, value));
        }
        for (key, value) in call.pairs("otherwise")? {
            txn = txn.otherwise(op::put(key, value));
        }
        return Ok(txn);
    }
    let key = call.bytes("key")?;
    if call.name() == "cas" {
        txn = txn.when(match call.has("expected") {
            true => compare::value(key.clone()).eq(call.bytes("expected")?),
            false => compare::version(key.clone()).eq(0_u64),
        });
    }
    Ok(txn.then(match call.name() {
        "delete" => op::delete(key),
        "add" => op::add(key, call.field("delta")?),
        _ => op::put(key, call.bytes("value")?),
    }))
}
