//! archive status, check: show what an archive can restore, and what is wrong with it.

use super::{age_seconds, duration_text, explain, open, shown};
use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::moment::Moment;
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::table;
use crate::text::shell_word;
use oarlock_node::recovery::archive::{Archive, ArchiveGap, ArchivePoint};
use serde_json::{Value, json};
use std::path::Path;

/// Advice for an archive without a start file. Nothing shows whether such an archive has lost its oldest files.
const MISSING_START_REMEDY: &str = ". If this is a copy, copy the *.start file from the original. Otherwise restart the \
    archiver with a new directory, and keep this one for as long as you need its moments";

/// Prints the ranges, the gaps and the known problems. Fails if there is a problem, or no moment can be restored.
pub fn status(common: &CommonArgs, dir: &Path) -> Result<(), CommandError> {
    let archive = open(dir)?;
    print(common, dir, &archive);
    if archive.ranges().is_empty() {
        let dir = dir.display();
        return Err(CommandError::NotFound(format!(
            "{dir} has no usable snapshot, so no moment can be restored"
        )));
    }
    let dir = shell_word(&dir.display().to_string());
    if !archive.problems().is_empty() {
        let message =
            format!("the archive has a problem; to see its effect, run: oarlock archive check {dir}");
        return Err(CommandError::ConditionFailed(message));
    }
    if !common.is_json() {
        say!("the files' contents were not read; to find damaged files, run: oarlock archive check {dir}");
    }
    Ok(())
}

/// Reads all files, and prints the status without those that are damaged. Fails if a file has a problem.
pub fn check(common: &CommonArgs, dir: &Path, is_deep: bool) -> Result<(), CommandError> {
    let (mut archive, stop) = (open(dir)?, StopSignal::listen()?);
    let is_stopped = || stop.is_requested();
    archive.check(&is_stopped).map_err(|error| explain(error, None))?;
    if is_deep {
        archive.check_by_replay(&is_stopped).map_err(|error| explain(error, None))?;
    }
    print(common, dir, &archive);
    let (problems, dir) = (archive.problems(), dir.display());
    if let Some(first) = problems.first() {
        let others = match problems.len() {
            1 => String::new(),
            count => format!(" ({count} problems in all)"),
        };
        let gap = archive.gaps().iter().find(|gap| gap.problem.as_ref() == Some(first));
        let ranges = archive.ranges();
        let nearest = match (gap, ranges.first().zip(ranges.last())) {
            (Some(gap), _) => {
                format!("The nearest moment that can be restored is {}", shown(gap.after, None))
            }
            (None, Some((oldest, newest))) => format!(
                "The oldest moment that can be restored is {}, and the newest {}",
                shown(oldest.from, None),
                shown(newest.to, None)
            ),
            (None, None) => "No moment can be restored".to_owned(),
        };
        let lacks_start = problems.iter().any(|problem| problem.file == "*.start");
        let remedy = if lacks_start { MISSING_START_REMEDY } else { "" };
        return Err(CommandError::Local(format!("{dir}: {first}{others}. {nearest}{remedy}")));
    }
    if archive.ranges().is_empty() {
        return Err(CommandError::Local(format!("{dir} has no snapshot yet, so no moment can be restored")));
    }
    if !common.is_json() {
        let replayed = if is_deep { ", and the replayed changes match the cluster's digests" } else { "" };
        say!("{dir}: OK, all files are intact{replayed}");
    }
    Ok(())
}

fn print(common: &CommonArgs, dir: &Path, archive: &Archive) {
    if common.is_json() {
        return output::print_json(&as_json(dir, archive));
    }
    let ranges = archive.ranges();
    if !ranges.is_empty() {
        let mut table = table::with_header(&["restorable from", "to", "revisions"]);
        for range in &ranges {
            let time = |point: ArchivePoint| Moment::from_unix_ms(point.time_ms).short();
            let revisions = format!("{} to {}", range.from.revision, range.to.revision);
            table.add_row([time(range.from), time(range.to), revisions]);
        }
        table::print(table, &[]);
    }
    for kept in archive.failovers() {
        say!("failover: the cluster went on from {}", shown(kept, None));
    }
    archive.gaps().iter().for_each(|gap| say!("gap: {}", gap_text(gap)));
    archive.problems().iter().for_each(|problem| say!("problem: {problem}"));
    if let Some(keep_ms) = archive.keep_ms() {
        say!("the archiver keeps the last {}", duration_text(keep_ms));
    }
    let newest = match ranges.last().map(|range| age_seconds(range.to)) {
        Some(Some(age)) => format!("the newest moment is {age:.1} s old"),
        Some(None) => "the newest moment is dated into the future, so its age is unknown".to_owned(),
        None => "no moment can be restored".to_owned(),
    };
    say!("{} files, {}; {newest}", archive.file_count(), output::human_bytes(archive.size_bytes()));
}

/// The times and the cause of a gap.
pub fn gap_text(gap: &ArchiveGap) -> String {
    let end = gap.before.map_or_else(|| "the next snapshot".to_owned(), |before| shown(before, None));
    let cause = match &gap.problem {
        Some(problem) => format!("it needs {}", problem.file),
        None => "the members had removed these entries before the archiver asked for them".to_owned(),
    };
    format!("from {} to {end}: {cause}", shown(gap.after, None))
}

/// A moment in JSON.
pub(super) fn point_json(point: ArchivePoint) -> Value {
    let time = Moment::from_unix_ms(point.time_ms).rfc3339();
    json!({ "time": time, "unix_ms": point.time_ms, "revision": point.revision })
}

fn as_json(dir: &Path, archive: &Archive) -> Value {
    let ranges = archive.ranges();
    let gap_json = |gap: &ArchiveGap| {
        let file = gap.problem.as_ref().map(|problem| &problem.file);
        let (after, before) = (point_json(gap.after), gap.before.map(point_json));
        json!({ "after": after, "before": before, "recorded": file.is_none(), "file": file })
    };
    let problems =
        archive.problems().into_iter().map(|one| json!({ "file": one.file, "message": one.to_string() }));
    json!({
        "path": dir.display().to_string(),
        "ranges": Value::from_iter(
            ranges.iter().map(|range| json!({ "from": point_json(range.from), "to": point_json(range.to) }))
        ),
        "gaps": Value::from_iter(archive.gaps().iter().map(gap_json)),
        "failovers": Value::from_iter(archive.failovers().into_iter().map(point_json)),
        "problems": Value::from_iter(problems),
        "timeline": archive.timeline(),
        "age_seconds": ranges.last().and_then(|range| age_seconds(range.to)),
        "keep_seconds": archive.keep_ms().map(|keep_ms| keep_ms as f64 / 1e3),
        "files": archive.file_count(),
        "bytes": archive.size_bytes(),
    })
}
