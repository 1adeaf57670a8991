//! Writes many keys in small transactions, each key only if it has not changed since it was read. Used by `restore`
//! and `import`.

mod own_records;
mod stored_writes;
mod undo_hint;

pub use own_records::{OwnRecords, own_prefix};
pub use stored_writes::{StoredWrites, WriteRecorder};
pub use undo_hint::{restore_command, undo_hint};

use crate::error::CommandError;
use crate::output;
use crate::stop::StopSignal;
use bytes::Bytes;
use indicatif::ProgressBar;
use oarlock_client::{Client, Error, Page, compare, key, op};
use std::io;

/// Maximum number of keys in a transaction. With more, other clients wait longer for each one.
const STEP_KEYS: usize = 256;
/// Bytes of keys and values after which a transaction ends.
const STEP_BYTES: usize = 256 * 1024;
/// Revision that no key ever has.
const NO_SUCH_REVISION: u64 = u64::MAX / 2;

/// A write of one key, with the condition for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedWrite {
    /// The key.
    pub key: Bytes,
    /// Revision of the key's last change when it was read; 0 if it did not exist.
    pub mod_revision: u64,
    /// The new value; `None` deletes the key.
    pub value: Option<Bytes>,
    /// The key had an owner, and gets the time to live of `--ttl` in its place.
    pub expires: bool,
}

impl PlannedWrite {
    /// Length of key and value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Number of keys that are finished.
#[derive(Debug, Default)]
pub struct WriteProgress {
    /// Keys that were written.
    pub written: u64,
    /// Keys that were not written, because somebody had changed them.
    pub conflicts: u64,
    /// Number of transactions that have written keys.
    pub transactions: u64,
    /// Revisions of the first and the last of these.
    pub revisions: Option<(u64, u64)>,
    /// Revision of the cluster before the first transaction.
    pub start_revision: u64,
    /// True if the cluster has not answered the last transaction, and may have written its keys.
    pub is_last_step_unknown: bool,
}

/// Result of the write of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    /// The key was written.
    Written,
    /// Somebody has changed the key, and it keeps that value.
    Conflict,
    /// The cluster has not answered, and may have written the key.
    Unknown,
}

/// Executes planned writes, with a progress bar.
pub struct BulkWriter<'a> {
    /// The connection to the cluster.
    pub client: &'a Client,
    /// The session for the keys that expire.
    pub lease: u64,
    /// Number of writes.
    pub count: u64,
    /// Ends the writes between two transactions.
    pub stop: &'a StopSignal,
}

impl BulkWriter<'_> {
    /// Executes the writes, and reports the outcome of each. `progress` is also valid after an error.
    pub async fn write(
        &self,
        mut writes: impl Iterator<Item = io::Result<PlannedWrite>>,
        progress: &mut WriteProgress,
        mut report: impl FnMut(&PlannedWrite, StepOutcome),
    ) -> Result<(), CommandError> {
        let client = self.client;
        let bar = ProgressBar::new(self.count);
        let mut report_all = |step: &[PlannedWrite], outcome| {
            bar.suspend(|| step.iter().for_each(|write| report(write, outcome)));
        };
        // Steps that were read but not written, the next one last.
        let mut waiting = Vec::new();
        loop {
            let mut step = waiting.pop().map_or_else(|| next_step(&mut writes), Ok)?;
            if step.is_empty() {
                return Ok(());
            }
            if self.stop.is_requested() {
                return Err(interrupted());
            }
            if progress.start_revision == 0 {
                progress.start_revision = client.range(key(step[0].key.clone())).keys_only().await?.revision;
            }
            match write_all_or_none(client, &step, self.lease).await {
                Ok(Some(revision)) => {
                    progress.written += step.len() as u64;
                    progress.transactions += 1;
                    progress.revisions =
                        Some((progress.revisions.map_or(revision, |(first, _)| first), revision));
                    report_all(&step, StepOutcome::Written);
                }
                Ok(None) => {
                    let reads = step.iter().map(|write| client.range(key(write.key.clone())).keys_only());
                    let mut pages = client.ranges(reads).await?.into_iter();
                    let mod_revision =
                        |page: Page| page.records.first().map_or(0, |record| record.mod_revision);
                    let changed: Vec<PlannedWrite> = step
                        .extract_if(.., |write| pages.next().map(mod_revision) != Some(write.mod_revision))
                        .collect();
                    progress.conflicts += changed.len() as u64;
                    report_all(&changed, StepOutcome::Conflict);
                    waiting.extend((!step.is_empty()).then_some(step));
                }
                // The request is larger than the member allows.
                Err(Error::Invalid { .. }) if step.len() > 1 => {
                    let second_half = step.split_off(step.len() / 2);
                    waiting.extend([second_half, step]);
                }
                Err(error) => {
                    if !error.had_no_effect() {
                        progress.is_last_step_unknown = true;
                        report_all(&step, StepOutcome::Unknown);
                    }
                    bar.finish_and_clear();
                    eprintln!("the step that begins with {} has failed", output::escaped_line(&step[0].key));
                    return Err(error.into());
                }
            }
            bar.set_position(progress.written + progress.conflicts);
        }
    }
}

/// Returns true if a transaction with so many keys and bytes takes no more.
pub fn is_full_step(keys: usize, bytes: usize) -> bool {
    keys >= STEP_KEYS || bytes >= STEP_BYTES
}

/// Reads the writes of the next transaction; none at the end.
fn next_step(
    writes: &mut impl Iterator<Item = io::Result<PlannedWrite>>,
) -> Result<Vec<PlannedWrite>, CommandError> {
    let mut step = Vec::new();
    let mut bytes = 0;
    while !is_full_step(step.len(), bytes) {
        let Some(write) = writes.next().transpose().map_err(temporary_file_error)? else { break };
        bytes += write.bytes();
        step.push(write);
    }
    Ok(step)
}

/// Sends writes with a condition that is never true. The cluster checks their size and the user's permissions, and
/// changes nothing.
pub async fn rehearse(client: &Client, writes: &[PlannedWrite]) -> oarlock_client::Result<()> {
    let impossible = |write: &PlannedWrite| PlannedWrite { mod_revision: NO_SUCH_REVISION, ..write.clone() };
    let step: Vec<PlannedWrite> = writes.iter().map(impossible).collect();
    write_all_or_none(client, &step, 0).await.map(drop)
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

/// Formats a number of keys, such as `1 key`.
pub fn keys_text(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

/// Creates the error of a command that a signal has stopped.
pub fn interrupted() -> CommandError {
    CommandError::Local("interrupted".into())
}

/// Creates the error for a failure of a [`WriteRecorder`] or of [`StoredWrites`].
pub fn temporary_file_error(error: io::Error) -> CommandError {
    let directory = std::env::temp_dir();
    CommandError::Local(format!(
        "cannot keep the list of changes in {}: {error}; TMPDIR chooses another directory",
        directory.display()
    ))
}
