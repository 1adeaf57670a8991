//! Writes the keys of a restore in small transactions, each key only if it has not changed since it was shown.

use super::plan::{PlannedWrite, RestorePlan};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use indicatif::ProgressBar;
use oarlock_client::{Client, Error, Page, compare, key, op};
use serde_json::{Map, Value, json};

/// Maximum number of keys in a transaction. With more, other clients wait longer for each one.
const STEP_KEYS: usize = 256;
/// Bytes of keys and values after which a transaction ends.
const STEP_BYTES: usize = 256 * 1024;

/// Number of keys that are finished.
#[derive(Debug, Default)]
pub struct RestoreProgress {
    /// Keys that were written.
    pub restored: u64,
    /// Keys that were not written, because somebody had changed them.
    pub conflicts: u64,
    /// Number of transactions that have written keys.
    pub transactions: u64,
    /// Revisions of the first and the last of these.
    pub revisions: Option<(u64, u64)>,
}

/// Executes a plan, and prints the keys that somebody has changed. `lease` is the session for the keys that expire.
/// `progress` is also valid after an error.
pub async fn write(
    client: &Client,
    mut plan: RestorePlan,
    lease: u64,
    progress: &mut RestoreProgress,
    is_json: bool,
    stop: &StopSignal,
) -> Result<(), CommandError> {
    let bar = ProgressBar::new(plan.counts.changes());
    // Steps that were read but not written, the next one last.
    let mut waiting = Vec::new();
    loop {
        let mut step = waiting.pop().map_or_else(|| next_step(&mut plan), Ok)?;
        if step.is_empty() {
            return Ok(());
        }
        if stop.is_requested() {
            return Err(super::interrupted());
        }
        match write_all_or_none(client, &step, lease).await {
            Ok(Some(revision)) => {
                progress.restored += step.len() as u64;
                progress.transactions += 1;
                progress.revisions =
                    Some((progress.revisions.map_or(revision, |(first, _)| first), revision));
            }
            Ok(None) => {
                let reads = step.iter().map(|write| client.range(key(write.key.clone())).keys_only());
                let mut pages = client.ranges(reads).await?.into_iter();
                let mod_revision = |page: Page| page.records.first().map_or(0, |record| record.mod_revision);
                for changed in
                    step.extract_if(.., |write| pages.next().map(mod_revision) != Some(write.mod_revision))
                {
                    bar.suspend(|| print_conflict(&changed.key, is_json));
                    progress.conflicts += 1;
                }
                waiting.extend((!step.is_empty()).then_some(step));
            }
            // The request is larger than the member allows.
            Err(Error::Invalid { .. }) if step.len() > 1 => {
                let second_half = step.split_off(step.len() / 2);
                waiting.extend([second_half, step]);
            }
            Err(error) => {
                bar.finish_and_clear();
                eprintln!("the step that begins with {} has failed", output::escaped_line(&step[0].key));
                return Err(error.into());
            }
        }
        bar.set_position(progress.restored + progress.conflicts);
    }
}

/// Reads the writes of the next transaction; none at the end of the plan.
fn next_step(plan: &mut RestorePlan) -> Result<Vec<PlannedWrite>, CommandError> {
    let (mut step, mut bytes) = (Vec::new(), 0);
    while step.len() < STEP_KEYS && bytes < STEP_BYTES {
        let Some(write) = plan.next_write()? else { break };
        bytes += write.key.len() + write.value.as_ref().map_or(0, |value| value.len());
        step.push(write);
    }
    Ok(step)
}

/// Returns the revision of the write; `None` if a key has changed. All keys share one condition, because a transaction
/// that the client repeats after a lost response learns whether it succeeded, but not the results of its operations.
async fn write_all_or_none(
    client: &Client,
    step: &[PlannedWrite],
    lease: u64,
) -> oarlock_client::Result<Option<u64>> {
    let mut txn = client.txn();
    for write in step {
        txn = txn.when(compare::mod_revision(key(write.key.clone())).eq(write.mod_revision));
        txn = txn.then(match &write.value {
            Some(value) if write.expires => op::put_owned(write.key.clone(), value.clone(), lease),
            Some(value) => op::put(write.key.clone(), value.clone()),
            None => op::delete(key(write.key.clone())),
        });
    }
    let outcome = txn.await?;
    Ok(outcome.succeeded.then_some(outcome.revision))
}

fn print_conflict(key: &[u8], is_json: bool) {
    if is_json {
        let mut object = Map::from_iter([("action".to_owned(), json!("conflict"))]);
        output::insert_bytes(&mut object, "key", key);
        output::print_json(&Value::Object(object));
    } else {
        say!("conflict  {}  was changed meanwhile, and is not restored", output::escaped_line(key));
    }
}
