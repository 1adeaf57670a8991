//! outbox ls, retry, discard: show and handle messages that are not sent yet.

use super::{NamedTable, for_each_table};
use crate::args::CommonArgs;
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::table;
use oarlock_atomic::outbox::{EntryFilter, OutboxEntry};
use serde_json::{Value, json};
use std::process::ExitCode;

/// Messages that one query reads.
const PAGE: usize = 1000;
/// End of the warning about a retried message that did not hold its key.
const OVERTAKEN: &str = "later messages with that key may have arrived first. To prevent that, set when_refused = \"hold\" for the relay";

/// Lists messages that are not sent yet.
pub async fn ls(common: &CommonArgs, tables: &[NamedTable], filter: EntryFilter, limit: usize) -> ExitResult {
    let (found, failed) = for_each_table(tables, async |name, table| {
        // One more than the limit, to notice whether there are more.
        let mut entries = table.list(filter, i64::MIN, limit.saturating_add(1)).await?;
        if entries.len() > limit {
            entries.truncate(limit);
            eprintln!("{name} has more; --limit shows them");
        }
        Ok((name, entries))
    })
    .await;
    let entries = found.iter().flat_map(|(name, entries)| entries.iter().map(move |entry| (*name, entry)));
    if common.is_json() {
        entries.for_each(|(name, entry)| output::print_json(&entry_json(name, entry)));
    } else {
        let mut rows =
            table::with_header(&["RESOURCE", "NUMBER", "TOPIC", "KEY", "SINCE", "STATE", "REASON", "ID"]);
        for (name, entry) in entries {
            let since = entry.since.map(|since| humantime::format_rfc3339_seconds(since).to_string());
            rows.add_row([
                name.to_owned(),
                entry.number.to_string(),
                shown(&entry.topic),
                entry.key.as_deref().map_or_else(String::new, shown),
                since.unwrap_or_default(),
                state(entry),
                entry.reason.as_deref().map_or_else(String::new, shown),
                shown(&entry.id),
            ]);
        }
        table::print(rows, &["ID", "KEY", "SINCE"]);
    }
    failed.map_or(Ok(ExitCode::SUCCESS), Err)
}

fn shown(text: &str) -> String {
    output::escaped_line(text.as_bytes())
}

fn state(entry: &OutboxEntry) -> String {
    match (entry.is_aside, entry.attempts, &entry.reason) {
        (true, ..) => "set aside".to_owned(),
        (false, 0, None) => "waits".to_owned(),
        (false, 0, Some(_)) => "has to wait".to_owned(),
        (false, times, _) => format!("refused {times} times"),
    }
}

fn entry_json(resource: &str, entry: &OutboxEntry) -> Value {
    json!({
        "resource": resource,
        "number": entry.number,
        "id": entry.id,
        "topic": entry.topic,
        "key": entry.key,
        "since_unix_ms": entry.since.map(output::unix_ms),
        "attempts": entry.attempts,
        "reason": entry.reason,
        "aside": entry.is_aside,
        "holds_key": entry.holds_key(),
    })
}

/// Has the relay try messages again that it has set aside.
pub async fn retry(common: &CommonArgs, table: NamedTable, numbers: &[i64]) -> ExitResult {
    let (name, table) = table;
    let mut missing = Vec::new();
    for number in numbers {
        let next = table
            .list(EntryFilter::Aside, number.saturating_sub(1), 1)
            .await
            .map_err(oarlock_atomic::Error::from)?;
        if table.revive(*number).await.map_err(oarlock_atomic::Error::from)? {
            if next.iter().any(|entry| entry.number == *number && is_overtaken(entry)) {
                eprintln!("warning: message {number} of {name} did not hold its key, so {OVERTAKEN}");
            }
            print_change(common, &name, *number, "retried", "is tried again");
        } else {
            missing.push(*number);
        }
    }
    success_unless_missing(&name, &missing)
}

/// Returns whether the relay has gone on with the key of a set-aside message.
fn is_overtaken(entry: &OutboxEntry) -> bool {
    entry.key.is_some() && !entry.holds_key()
}

/// Removes messages.
pub async fn discard(common: &CommonArgs, table: NamedTable, numbers: &[i64]) -> ExitResult {
    let (name, table) = table;
    let mut missing = Vec::new();
    for number in numbers {
        if table.discard(*number).await.map_err(oarlock_atomic::Error::from)? {
            print_change(common, &name, *number, "discarded", "was removed");
        } else {
            missing.push(*number);
        }
    }
    success_unless_missing(&name, &missing)
}

fn print_change(common: &CommonArgs, name: &str, number: i64, word: &str, sentence: &str) {
    if common.is_json() {
        output::print_json(&json!({ "resource": name, "number": number, "became": word }));
    } else {
        say!("message {number} of {name} {sentence}");
    }
}

fn success_unless_missing(name: &str, missing: &[i64]) -> ExitResult {
    if missing.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let missing: Vec<String> = missing.iter().map(i64::to_string).collect();
    let what =
        format!("{name} has no message {} that was set aside; see `oarlock outbox ls`", missing.join(", "));
    Err(CommandError::NotFound(what))
}

/// Has the relay try all messages again that it has set aside.
pub async fn retry_all(common: &CommonArgs, tables: &[NamedTable]) -> ExitResult {
    let retried = for_each_table(tables, async |name, table| {
        let (mut after, mut count, mut overtaken) = (i64::MIN, 0_u64, 0_u64);
        loop {
            let page = table.list(EntryFilter::Aside, after, PAGE).await?;
            let Some(last) = page.last() else { break };
            after = last.number;
            for entry in &page {
                if table.revive(entry.number).await? {
                    count += 1;
                    overtaken += u64::from(is_overtaken(entry));
                }
            }
        }

        if overtaken > 0 {
            eprintln!(
                "warning: {overtaken} of the messages of {name} did not hold their key, so {OVERTAKEN}"
            );
        }
        if common.is_json() {
            output::print_json(&json!({ "resource": name, "retried": count }));
        } else {
            say!("messages of {name} that are tried again: {count}");
        }
        Ok(())
    });
    retried.await.1.map_or(Ok(ExitCode::SUCCESS), Err)
}
