//! Differences between a file and the cluster, and the checks that the cluster will accept them.

use super::KEY_BYTES_MAX;
use super::prune::PruneScope;
use super::rename::PrefixReplacement;
use super::sort::SortedFileKeys;
use crate::args::ImportArgs;
use crate::commands::bulk_write::{self, PlannedWrite, StoredWrites, WriteRecorder, temporary_file_error};
use crate::error::CommandError;
use crate::output::{self, escaped_line, say};
use bytes::Bytes;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use indicatif::ProgressBar;
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Client, Error, KeyValue, between, prefix};
use serde_json::{Map, Value, json};
use std::io::{self, IsTerminal};
use std::iter::Chain;

/// Number of keys that a terminal shows. Files and pipes get all.
const TERMINAL_LINES_MAX: u64 = 50;
const OWNED: &str = "has a session or a time to live in the cluster";

/// Number of keys for each action.
#[derive(Clone, Copy, Debug, Default)]
pub struct ImportCounts {
    /// Keys that only the file has.
    pub create: u64,
    /// Keys with another value in the file.
    pub update: u64,
    /// Keys that `--prune` deletes.
    pub delete: u64,
    /// Keys that have the file's value already.
    pub unchanged: u64,
    /// Keys that are left alone, with a line that says why.
    pub skip: u64,
    /// Skipped keys that the file has, and a session owns.
    pub blocked: u64,
}

impl ImportCounts {
    /// Number of keys to write.
    pub fn changes(self) -> u64 {
        self.create + self.update + self.delete
    }

    /// Counts a write, and returns the word for it.
    pub fn add(&mut self, write: &PlannedWrite) -> &'static str {
        let (count, action) = match (&write.value, write.mod_revision) {
            (None, _) => (&mut self.delete, "delete"),
            (Some(_), 0) => (&mut self.create, "create"),
            (Some(_), _) => (&mut self.update, "update"),
        };
        *count += 1;
        action
    }
}

/// Prints what happens to each key. Values stay out of it, because the output often goes into a log.
pub struct KeyActionPrinter {
    is_json: bool,
    lines_left: u64,
    /// Number of lines that were not printed, because the terminal had enough.
    pub hidden: u64,
}

impl KeyActionPrinter {
    /// Creates a printer for standard output.
    pub fn new(is_json: bool) -> Self {
        let is_limited = !is_json && io::stdout().is_terminal();
        Self { is_json, lines_left: if is_limited { TERMINAL_LINES_MAX } else { u64::MAX }, hidden: 0 }
    }

    /// Prints one key. Keys with a `reason` are not changed as the file says, so none of them is hidden.
    pub fn print(&mut self, action: &str, key: &[u8], reason: Option<&str>) {
        if self.is_json {
            let mut object = Map::from_iter([("action".to_owned(), json!(action))]);
            output::insert_bytes(&mut object, "key", key);
            object.extend(reason.map(|reason| ("reason".to_owned(), json!(reason))));
            output::print_json(&Value::Object(object));
        } else if let Some(reason) = reason {
            say!("{action:<6}  {}  {reason}", escaped_line(key));
        } else if self.lines_left > 0 {
            self.lines_left -= 1;
            say!("{action:<6}  {}", escaped_line(key));
        } else {
            self.hidden += 1;
        }
    }
}

/// The writes of an import.
pub struct ImportPlan {
    /// Number of keys for each action.
    pub counts: ImportCounts,
    /// The puts, and after them the deletes, so that an import that stops has not removed a renamed key.
    pub writes: Chain<StoredWrites, StoredWrites>,
}

/// Compares the keys of a file with those of the cluster at one revision.
pub struct ImportPlanner<'a> {
    client: &'a Client,
    args: &'a ImportArgs,
    replacement: &'a PrefixReplacement,
    printer: &'a mut KeyActionPrinter,
    bar: ProgressBar,
    counts: ImportCounts,
    puts: WriteRecorder,
    deletes: WriteRecorder,
    largest: Option<PlannedWrite>,
    /// Keys whose permission is not checked yet, without their values.
    unchecked: Vec<PlannedWrite>,
    unchecked_bytes: usize,
}

impl<'a> ImportPlanner<'a> {
    /// Creates the planner with its temporary files.
    pub fn new(
        client: &'a Client,
        args: &'a ImportArgs,
        replacement: &'a PrefixReplacement,
        printer: &'a mut KeyActionPrinter,
    ) -> Result<Self, CommandError> {
        Ok(Self {
            client,
            args,
            replacement,
            printer,
            bar: ProgressBar::no_length(),
            counts: ImportCounts::default(),
            puts: WriteRecorder::new().map_err(temporary_file_error)?,
            deletes: WriteRecorder::new().map_err(temporary_file_error)?,
            largest: None,
            unchecked: Vec::new(),
            unchecked_bytes: 0,
        })
    }

    /// Finds the writes, and prints the keys that are skipped. `refused` makes the error for a fault of the file.
    pub async fn plan(
        mut self,
        keys: SortedFileKeys,
        scope: &PruneScope,
        refused: impl Fn(String) -> CommandError,
    ) -> Result<ImportPlan, CommandError> {
        self.bar.set_length(keys.count);
        let mut records = self.present_keys(&keys).map_err(&refused)?;
        let mut next_record = records.try_next().await?;
        let mut previous_key: Option<Bytes> = None;
        for write in keys.writes {
            let write = write.map_err(temporary_file_error)?;
            let key = self.replacement.apply(&write.key).map_err(&refused)?;
            if previous_key.as_ref() == Some(&key) {
                return Err(refused(format!("it has the key {} twice", escaped_line(&write.key))));
            }
            let mut present = None;
            while let Some(record) = next_record.take_if(|record| record.key <= key) {
                next_record = records.try_next().await?;
                if record.key == key {
                    present = Some(record);
                } else {
                    let in_scope = scope.check(&record.key, [previous_key.as_deref(), Some(&key)]);
                    self.plan_key_of_cluster(record, in_scope.map_err(&refused)).await?;
                }
            }
            previous_key = Some(key.clone());
            self.plan_key_of_file(PlannedWrite { key, ..write }, present).await?;
            self.bar.inc(1);
        }
        while let Some(record) = next_record {
            let in_scope = scope.check(&record.key, [previous_key.as_deref(), None]);
            self.plan_key_of_cluster(record, in_scope.map_err(&refused)).await?;
            next_record = records.try_next().await?;
        }
        self.check_permissions().await?;
        self.check_size().await?;
        let puts = self.puts.finish().map_err(temporary_file_error)?;
        let deletes = self.deletes.finish().map_err(temporary_file_error)?;
        Ok(ImportPlan { counts: self.counts, writes: puts.chain(deletes) })
    }

    /// Reads the cluster's keys. Without `--prune` it reads only from the file's first key to its last, because the
    /// file may have no prefix, and the user no permission for all keys.
    fn present_keys(
        &self,
        keys: &SortedFileKeys,
    ) -> Result<LocalBoxStream<'static, Result<KeyValue, Error>>, String> {
        let Some((lowest, highest)) = &keys.bounds else { return Ok(stream::empty().boxed_local()) };
        let lowest = self.replacement.apply(lowest)?;
        let highest = self.replacement.apply(highest)?;
        // The end of a range is one byte longer than its last key, and has the same limit.
        let range = if self.args.prune || highest.len() == KEY_BYTES_MAX {
            prefix(self.replacement.to.clone())
        } else {
            between(&lowest[..]..=&highest[..])
        };
        Ok(self.client.range(range).stream().boxed_local())
    }

    async fn plan_key_of_file(
        &mut self,
        write: PlannedWrite,
        present: Option<KeyValue>,
    ) -> Result<(), CommandError> {
        match present {
            _ if self.is_own_record(&write.key) => {
                self.skip(&write.key, "is one of Oarlock's own records; --all-keys imports it");
            }
            // A put would take the key from a running program, or make it stay for ever.
            Some(record) if record.owner != 0 => {
                self.counts.blocked += 1;
                self.skip(&write.key, OWNED);
            }
            Some(record) if write.value.as_ref() == Some(&record.value) => self.counts.unchanged += 1,
            Some(record) => self.add(PlannedWrite { mod_revision: record.mod_revision, ..write }).await?,
            None => self.add(write).await?,
        }
        Ok(())
    }

    /// Decides about a key that the file lacks. What an export leaves out is never pruned, so `in_scope` counts
    /// only for other keys.
    async fn plan_key_of_cluster(
        &mut self,
        record: KeyValue,
        in_scope: Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        if !self.args.prune || self.is_own_record(&record.key) {
            return Ok(());
        }
        if record.owner != 0 {
            self.skip(&record.key, OWNED);
            return Ok(());
        }
        in_scope?;
        let KeyValue { key, mod_revision, .. } = record;
        self.add(PlannedWrite { key, mod_revision, value: None, expires: false }).await
    }

    fn is_own_record(&self, key: &[u8]) -> bool {
        self.args.own_records.choice().leaves_out(key, &self.replacement.to)
    }

    fn skip(&mut self, key: &[u8], reason: &str) {
        self.counts.skip += 1;
        self.bar.suspend(|| self.printer.print("skip", key, Some(reason)));
    }

    async fn add(&mut self, write: PlannedWrite) -> Result<(), CommandError> {
        self.counts.add(&write);
        let recorder = if write.value.is_some() { &mut self.puts } else { &mut self.deletes };
        recorder.add(&write).map_err(temporary_file_error)?;
        // A copy, because the key of a record keeps its whole page in memory.
        let key = write.key.to_vec().into();
        self.unchecked.push(PlannedWrite { key, mod_revision: 0, value: None, expires: false });
        self.unchecked_bytes += write.key.len();
        if self.largest.as_ref().is_none_or(|largest| largest.bytes() < write.bytes()) {
            self.largest = Some(write);
        }
        if bulk_write::is_full_step(self.unchecked.len(), self.unchecked_bytes) {
            self.check_permissions().await?;
        }
        Ok(())
    }

    /// Fails if the user may not write one of the unchecked keys. A dry run needs only the permission to read.
    async fn check_permissions(&mut self) -> Result<(), CommandError> {
        let keys = std::mem::take(&mut self.unchecked);
        self.unchecked_bytes = 0;
        if self.args.dry_run || keys.is_empty() {
            return Ok(());
        }
        match bulk_write::rehearse(self.client, &keys).await {
            // The request is larger than the member allows. The real writes are split in that case.
            Ok(()) | Err(Error::Invalid { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the largest write is above the limit, which only the cluster knows.
    async fn check_size(&self) -> Result<(), CommandError> {
        let Some(largest) = &self.largest else { return Ok(()) };
        match bulk_write::rehearse(self.client, std::slice::from_ref(largest)).await {
            Ok(()) => Ok(()),
            Err(error) if self.args.dry_run && error.code() == Some(ErrorCode::PermissionDenied) => Ok(()),
            Err(Error::Invalid { message }) => {
                Err(CommandError::Usage(format!("cannot import {}: {message}", escaped_line(&largest.key))))
            }
            Err(error) => Err(error.into()),
        }
    }
}
