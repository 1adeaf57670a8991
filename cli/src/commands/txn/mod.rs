//! txn: runs a transaction that is written as text; see [`script`].

mod script;

use crate::args::{CommonArgs, TxnArgs};
use crate::error::CommandError;
use crate::guard;
use crate::output::{self, say};
use crate::text;
use oarlock_client::wire::{OpResult, op_result::Result as Kind};
use oarlock_client::{KeyValue, TxnOutcome, op, prefix};
use script::Script;
use serde_json::{Map, Value, json};
use std::process::ExitCode;

/// Runs the transaction in a file or on standard input. The exit code is 4 if a condition did not hold, and
/// so the other branch ran.
pub async fn run(common: &CommonArgs, args: TxnArgs) -> Result<ExitCode, CommandError> {
    let file = args.file.as_deref().filter(|file| file.as_os_str() != "-");
    let script = Script::parse(&text::read_file_or_stdin(file)?)?;
    let client = common.connect().await?;
    let delete_all = op::delete(prefix(""));
    if !args.all && script.then.iter().chain(&script.otherwise).any(|op| *op == delete_all) {
        super::kv::confirm_empty_prefix(&client).await?;
    }
    let mut txn = client.txn();
    for token in guard::parse_tokens(&client, &args.guard).await? {
        txn = txn.guard(token);
    }
    for condition in script.conditions {
        txn = txn.when(condition);
    }
    for op in script.then {
        txn = txn.then(op);
    }
    for op in script.otherwise {
        txn = txn.otherwise(op);
    }
    let outcome = txn.await?;
    print(common, &outcome);
    Ok(if outcome.succeeded { ExitCode::SUCCESS } else { ExitCode::from(4) })
}

fn print(common: &CommonArgs, outcome: &TxnOutcome) {
    if common.is_json() {
        let results: Vec<Value> = outcome.results.iter().map(as_json).collect();
        let (succeeded, revision) = (outcome.succeeded, outcome.revision);
        output::print_json(&json!({ "succeeded": succeeded, "revision": revision, "results": results }));
        return;
    }
    say!("{}, revision {}", if outcome.succeeded { "succeeded" } else { "failed" }, outcome.revision);
    for result in &outcome.results {
        for line in lines(result) {
            output::print_bytes_line(&[&line]);
        }
    }
}

fn lines(result: &OpResult) -> Vec<Vec<u8>> {
    match &result.result {
        Some(Kind::Range(range)) if range.records.is_empty() => vec![b"(nothing)".to_vec()],
        Some(Kind::Range(range)) => {
            let line = |record: &_| output::record_line(&KeyValue::from(Clone::clone(record)), false);
            range.records.iter().map(line).collect()
        }
        Some(Kind::Put(_)) => vec![b"put".to_vec()],
        Some(Kind::Delete(delete)) => vec![format!("deleted {}", delete.deleted).into_bytes()],
        Some(Kind::UpdatedValue(value)) => vec![output::terminal_safe(value)],
        Some(Kind::SequentialKey(key)) => vec![output::terminal_safe(key)],
        Some(Kind::Txn(txn)) => txn.results.iter().flat_map(lines).collect(),
        None => Vec::new(),
    }
}

fn as_json(result: &OpResult) -> Value {
    match &result.result {
        Some(Kind::Range(range)) => {
            let record = |record: &_| output::record_json(&KeyValue::from(Clone::clone(record)));
            json!({ "records": range.records.iter().map(record).collect::<Vec<_>>(), "more": range.more })
        }
        Some(Kind::Delete(delete)) => json!({ "deleted": delete.deleted }),
        Some(Kind::UpdatedValue(value)) => bytes("value", value),
        Some(Kind::SequentialKey(key)) => bytes("key", key),
        Some(Kind::Txn(txn)) => {
            let results: Vec<Value> = txn.results.iter().map(as_json).collect();
            json!({ "succeeded": txn.succeeded, "results": results })
        }
        Some(Kind::Put(_)) | None => json!({}),
    }
}

fn bytes(name: &str, bytes: &[u8]) -> Value {
    let mut object = Map::new();
    output::insert_bytes(&mut object, name, bytes);
    Value::Object(object)
}
