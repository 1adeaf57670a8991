//! once --list: shows the recorded runs, those that have not succeeded first.

use super::record::{JobRecord, JobRecordText, JobState, PREFIX};
use crate::args::CommonArgs;
use crate::commands::listing::print_list;
use crate::error::ExitResult;
use crate::output::{self, escaped_line};
use crate::table;
use futures::TryStreamExt;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::{Client, Error, KeyValue, prefix};
use serde_json::json;
use std::cmp::Reverse;
use std::process::ExitCode;

/// A run as the list shows it.
struct ListedRun {
    name: String,
    record: JobRecord,
    /// True if the record says `Started`, and its writer no longer holds the lock.
    is_abandoned: bool,
}

impl ListedRun {
    /// Returns the position of the run's state in the list, and the state's name.
    fn state(&self) -> (u8, &'static str) {
        match self.record.state {
            JobState::Failed { .. } => (0, "failed"),
            JobState::Interrupted => (0, "interrupted"),
            JobState::Started if self.is_abandoned => (0, "crashed"),
            JobState::Started => (1, "running"),
            JobState::Done if self.record.cut_off => (0, "cut off"),
            JobState::Done => (2, "done"),
        }
    }
}

/// Prints the runs whose names begin with `name_prefix`. Within a state, the newest comes first.
pub(super) async fn run(common: &CommonArgs, name_prefix: &str) -> ExitResult {
    let client = common.connect().await?;
    let stored = client.range(prefix(format!("{PREFIX}{name_prefix}"))).stream();
    let mut stored = std::pin::pin!(stored);
    let mut runs = Vec::new();
    while let Some(one) = stored.try_next().await? {
        runs.extend(read_run(&client, one).await?);
    }
    runs.sort_by_key(|run| (run.state().0, Reverse(run.record.at_unix_ms)));
    if common.is_json() {
        for run in &runs {
            output::print_json(&json!({ "name": run.name, "state": run.state().1, "record": run.record }));
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = table::with_header(&["run", "state", "exit code", "attempt", "at", "by"]);
    for run in &runs {
        let exit_code = match run.record.state {
            JobState::Failed { exit_code } => exit_code.to_string(),
            JobState::Done => "0".to_owned(),
            JobState::Started | JobState::Interrupted => String::new(),
        };
        rows.add_row([
            escaped_line(run.name.as_bytes()),
            run.state().1.to_owned(),
            exit_code,
            run.record.attempt.to_string(),
            run.record.time(),
            escaped_line(run.record.by.as_bytes()),
        ]);
    }
    print_list(rows, &["by", "attempt"], "no run is recorded");
    Ok(ExitCode::SUCCESS)
}

/// Converts a key to a run. `None` if it is no record, has expired, or was deleted in the meantime.
async fn read_run(client: &Client, mut stored: KeyValue) -> Result<Option<ListedRun>, Error> {
    let name = output::lossless_text(&stored.key[PREFIX.len()..]);
    loop {
        let Ok(record) = serde_json::from_slice::<JobRecord>(&stored.value) else {
            eprintln!("warning: the key {} is not a record of `oarlock once`", escaped_line(&stored.key));
            return Ok(None);
        };
        let is_started = record.state == JobState::Started;
        if is_started && is_held_by(client, &stored, &record.by).await? {
            return Ok(Some(ListedRun { name, record, is_abandoned: false }));
        }
        if record.is_expired(now_ms()) {
            return Ok(None);
        }
        if !is_started {
            return Ok(Some(ListedRun { name, record, is_abandoned: false }));
        }
        // The runner has crashed, unless it has written its result since the record was read.
        let Some(current) = client.get(stored.key.clone()).await? else { return Ok(None) };
        if current.mod_revision == stored.mod_revision {
            return Ok(Some(ListedRun { name, record, is_abandoned: true }));
        }
        stored = current;
    }
}

async fn is_held_by(client: &Client, stored: &KeyValue, runner: &str) -> Result<bool, Error> {
    let lock = client.locks().describe(stored.key.clone()).await?;
    Ok(lock.is_some_and(|lock| lock.holders.iter().any(|holder| holder.metadata == runner.as_bytes())))
}
