//! import: checks a whole file of keys, and then writes those that differ.

use super::changes::{ImportCounts, ImportPlan, ImportPlanner, KeyActionPrinter};
use super::parse::{self, KeyFile};
use super::prune::PruneScope;
use super::rename::PrefixReplacement;
use crate::args::{CommonArgs, ImportArgs};
use crate::commands::bulk_write::{
    BulkWriter, StepOutcome, WriteProgress, keys_text, temporary_file_error, undo_hint,
};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::text::shell_word;
use indicatif::ProgressBar;
use oarlock_client::Client;
use serde_json::json;
use std::fs::File;
use std::process::ExitCode;

/// Imports a file. The exit code is 4 if a session or another writer has kept a key from getting the file's value.
pub async fn run(common: &CommonArgs, args: ImportArgs) -> ExitResult {
    // With `| head`, the command must not end with exit code 0 before it has written the keys.
    output::continue_without_reader();
    let (name, file) = read_file(&args)?;
    let refused = |cause: String| CommandError::Usage(format!("cannot import {name}: {cause}"));
    let replacement = PrefixReplacement::choose(&file, &args).map_err(refused)?;
    if args.prune {
        check_pruning(&file, &replacement).map_err(refused)?;
    }
    warn_of_losses(&file);
    replacement.warn_of_repeated_folder(&file);
    let undo_prefix = undo_prefix(&file, &replacement);
    let scope = PruneScope::of(&file, &replacement);
    let client = common.connect().await?;
    let mut printer = KeyActionPrinter::new(common.is_json());
    let planner = ImportPlanner::new(&client, &args, &replacement, &mut printer)?;
    let plan = planner.plan(file.keys, &scope, refused).await?;
    let planned = plan.counts;
    let mut done = ImportCounts { create: 0, update: 0, delete: 0, ..planned };
    let mut progress = WriteProgress::default();
    let mut written = Ok(());
    if args.dry_run {
        for write in plan.writes {
            let write = write.map_err(temporary_file_error)?;
            printer.print(done.add(&write), &write.key, None);
        }
    } else {
        written = write_plan(&client, plan, &mut progress, &mut done, &mut printer).await;
    }
    if printer.hidden > 0 {
        say!("… and {} more; a file or a pipe gets the whole list", printer.hidden);
    }
    print_summary(common, &args, done, &progress);
    if let Some(hint) = undo_hint(&undo_prefix, args.own_records.choice(), &progress) {
        eprintln!("{hint}");
    }
    if written.is_err() {
        let total = keys_text(planned.changes());
        eprintln!("stopped after {} of {total}. To import the rest, repeat the command", progress.written);
    }
    written?;
    match planned.blocked + progress.conflicts {
        0 => Ok(ExitCode::SUCCESS),
        count => Err(CommandError::ConditionFailed(format!(
            "not imported: {}, marked with skip or conflict",
            keys_text(count)
        ))),
    }
}

/// Reads the file or standard input. Returns its name for messages, and its content.
fn read_file(args: &ImportArgs) -> Result<(String, KeyFile), CommandError> {
    if args.file.as_os_str() == "-" {
        let name = "standard input";
        return Ok((name.to_owned(), parse::read(std::io::stdin(), name)?));
    }
    let unreadable = |error| CommandError::local("read", &args.file, error);
    let file = File::open(&args.file).map_err(unreadable)?;
    let bar = ProgressBar::new(file.metadata().map_err(unreadable)?.len());
    let name = args.file.display().to_string();
    let content = parse::read(bar.wrap_read(file), &name)?;
    Ok((name, content))
}

/// Refuses `--prune` where it would most probably delete keys by mistake.
fn check_pruning(file: &KeyFile, replacement: &PrefixReplacement) -> Result<(), String> {
    if replacement.to.is_empty() {
        return Err(
            "it names no prefix, so --prune would delete all other keys of the cluster. Add --prefix, or \
                    --from-prefix to keep the names of its keys"
                .to_owned(),
        );
    }
    if file.keys.count == 0 {
        let prefix = shell_word(&replacement.to);
        return Err(format!(
            "it has no keys, so --prune would delete all below {prefix}. To do that, use: oarlock delete --prefix {prefix}"
        ));
    }
    if file.facts.is_partial {
        return Err("etcd had more keys than the file has, and --prune would delete them. Run etcdctl without --limit"
            .to_owned());
    }
    Ok(())
}

/// Prints what the file's source had, and the cluster will not get.
fn warn_of_losses(file: &KeyFile) {
    if file.facts.with_lease > 0 {
        eprintln!("left out: {} with a lease", keys_text(file.facts.with_lease));
    }
    if file.facts.with_flags > 0 {
        eprintln!("warning: Oarlock does not store Consul's flags of {}", keys_text(file.facts.with_flags));
    }
    if file.facts.folders > 0 {
        let folders = keys_text(file.facts.folders);
        eprintln!("note: Consul's folders become empty keys that end with a slash: {folders}");
    }
    if file.facts.is_partial {
        eprintln!("warning: etcd had more keys than the file has");
    }
    if file.keys.count == 0 {
        eprintln!("warning: the file has no keys");
    }
}

/// Returns a prefix of all keys that the import can change.
fn undo_prefix(file: &KeyFile, replacement: &PrefixReplacement) -> String {
    match &file.keys.bounds {
        Some((lowest, highest)) if replacement.to.is_empty() => {
            let length = lowest.iter().zip(highest.iter()).take_while(|(low, high)| low == high).count();
            let text = lowest[..length].utf8_chunks().next().map_or("", |chunk| chunk.valid());
            text.chars().take_while(|c| !c.is_control()).collect()
        }
        _ => replacement.to.clone(),
    }
}

/// Writes the keys, and prints each one after the cluster has confirmed it.
async fn write_plan(
    client: &Client,
    plan: ImportPlan,
    progress: &mut WriteProgress,
    done: &mut ImportCounts,
    printer: &mut KeyActionPrinter,
) -> Result<(), CommandError> {
    let stop = StopSignal::listen()?;
    let writer = BulkWriter { client, lease: 0, count: plan.counts.changes(), stop: &stop };
    writer
        .write(plan.writes, progress, |write, outcome| match outcome {
            StepOutcome::Written => printer.print(done.add(write), &write.key, None),
            StepOutcome::Conflict => printer.print("conflict", &write.key, Some("was changed meanwhile")),
            StepOutcome::Unknown => printer.print("unknown", &write.key, Some("may have been changed")),
        })
        .await
}

fn print_summary(common: &CommonArgs, args: &ImportArgs, counts: ImportCounts, progress: &WriteProgress) {
    let ImportCounts { create, update, delete, unchanged, skip, .. } = counts;
    if common.is_json() {
        output::print_json(&json!({
            "action": "summary", "dry_run": args.dry_run, "create": create, "update": update, "delete": delete,
            "unchanged": unchanged, "skip": skip, "conflicts": progress.conflicts,
            "undo": progress.revisions.map(|(first, last)| format!("{first}-{last}")),
        }));
        return;
    }
    let skipped = if skip > 0 { format!(", {skip} skipped") } else { String::new() };
    if args.dry_run {
        say!("{create} to create, {update} to update, {delete} to delete, {unchanged} unchanged{skipped}");
        eprintln!("this was a dry run: nothing was changed");
    } else {
        say!("{create} created, {update} updated, {delete} deleted, {unchanged} unchanged{skipped}");
    }
}
