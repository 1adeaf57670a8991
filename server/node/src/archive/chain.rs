//! The one history that the files of an archive form: what can be restored, and what is missing.
//!
//! The chain ends in the highest timeline. Of each earlier timeline it has only the entries that the next one kept.

use super::file::{ArchiveFileKind as Kind, FileDescription, TimelineFork, name_prefix, parse_name};
use super::{ArchiveGap, ArchivePoint, FileProblem, RestorableRange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The part of a file that belongs to the chain.
#[derive(Clone, Debug)]
pub(super) struct ChainLink {
    pub(super) file: Arc<FileDescription>,
    /// Index of the last entry that counts.
    pub(super) last_index: u64,
    /// The moment after that entry.
    pub(super) end: ArchivePoint,
}

/// Snapshots and the entries that follow them without a gap.
#[derive(Clone, Debug)]
pub(super) struct ChainRun {
    /// Oldest first; at least one.
    pub(super) snapshots: Vec<ChainLink>,
    /// Files with entries, in order. They may overlap.
    pub(super) entries: Vec<ChainLink>,
    pub(super) last_index: u64,
    pub(super) range: RestorableRange,
}

/// The files of an archive in the order of its history.
#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    pub(super) runs: Vec<ChainRun>,
    /// Entries, idle and gap files, by their first index.
    pub(super) links: Vec<ChainLink>,
    /// Ends of the earlier timelines, newest first.
    pub(super) forks: Vec<TimelineFork>,
    pub(super) gaps: Vec<ArchiveGap>,
    /// Files that must exist and do not.
    pub(super) missing: Vec<FileProblem>,
}

/// Entries that no file has, and that the archiver did not report as a gap.
struct MissingEntries {
    first_index: u64,
    last_index: u64,
    problem: FileProblem,
}

impl Chain {
    /// Orders the readable files of one archive. `unusable` are the others, which may explain what is missing.
    pub(super) fn of(files: &[Arc<FileDescription>], unusable: &[FileProblem]) -> Self {
        let (forks, ends) = lineage(files);
        let mut links: Vec<ChainLink> = files.iter().filter_map(|file| link(file, &ends)).collect();
        links.sort_by_key(|link| (link.file.first_index, link.last_index, link.file.written_ms));
        let start =
            links.iter().filter(|link| link.file.kind == Kind::Start).map(|link| link.last_index).max();
        links.retain(|link| link.file.kind != Kind::Start);
        let holes = missing_entries(&links, start, unusable);
        let mut missing = missing_snapshots(files, start.unwrap_or(0));
        if start.is_none() && !links.is_empty() {
            missing.push(FileProblem::missing("*.start".into(), "it says where the archive begins"));
        }
        missing.extend(holes.iter().map(|hole| hole.problem.clone()));
        missing.retain(|problem| unusable.iter().all(|known| known.file != problem.file));
        let (snapshots, links): (Vec<_>, Vec<_>) =
            links.into_iter().partition(|link| link.file.kind == Kind::Snapshot);
        let runs = runs(snapshots, &links);
        let gaps = gaps(&runs, &links, &holes);
        Self { runs, links, forks, gaps, missing }
    }
}

/// Returns the forks from the highest timeline backwards, and the end of each of these timelines.
fn lineage(files: &[Arc<FileDescription>]) -> (Vec<TimelineFork>, BTreeMap<u64, Option<TimelineFork>>) {
    let parents: BTreeMap<_, _> = files.iter().map(|file| (file.origin.timeline, file.origin.fork)).collect();
    let (mut forks, mut ends) = (Vec::new(), BTreeMap::new());
    let Some((&newest, mut parent)) = parents.last_key_value() else { return (forks, ends) };
    ends.insert(newest, None);
    while let Some(fork) = parent.filter(|fork| !ends.contains_key(&fork.timeline)) {
        forks.push(fork);
        ends.insert(fork.timeline, Some(fork));
        parent = parents.get(&fork.timeline).unwrap_or(&None);
    }
    (forks, ends)
}

/// The part of a file that the later timelines have kept, if any.
fn link(file: &Arc<FileDescription>, ends: &BTreeMap<u64, Option<TimelineFork>>) -> Option<ChainLink> {
    let (last_index, time_ms, revision) = match ends.get(&file.origin.timeline)? {
        Some(fork) if file.last_index > fork.index => {
            if file.first_index > fork.index && file.kind != Kind::Start {
                return None;
            }
            (fork.index, fork.time_ms, fork.revision)
        }
        Some(_) | None => (file.last_index, file.time_ms, file.revision),
    };
    Some(ChainLink { file: file.clone(), last_index, end: ArchivePoint { time_ms, revision } })
}

/// Finds the entries after `start` that no link accounts for. A snapshot gets its name only after the entries before
/// it, so it proves that they existed.
fn missing_entries(links: &[ChainLink], start: Option<u64>, unusable: &[FileProblem]) -> Vec<MissingEntries> {
    let Some(oldest) = links.first() else { return Vec::new() };
    let (mut holes, mut timeline) = (Vec::new(), oldest.file.origin.timeline);
    let mut covered = start.unwrap_or(oldest.file.first_index.saturating_sub(1));
    for link in links {
        if link.file.first_index > covered + 1 {
            let (first_index, last_index) = (covered + 1, link.file.first_index - 1);
            let is_within = |problem: &&FileProblem| {
                parse_name(&problem.file).is_some_and(|name| {
                    matches!(name.kind, Kind::Entries | Kind::Gap) && name.index == first_index
                })
            };
            let problem = unusable.iter().find(is_within).cloned().unwrap_or_else(|| {
                let pattern = format!("{}*.entries", name_prefix(timeline, first_index));
                FileProblem::missing(
                    pattern,
                    &format!("no file has the entries {first_index} to {last_index}"),
                )
            });
            holes.push(MissingEntries { first_index, last_index, problem });
        }
        (covered, timeline) = (covered.max(link.last_index), link.file.origin.timeline);
    }
    holes
}

/// Finds the snapshots from `start` on that other files name, and that do not exist.
fn missing_snapshots(files: &[Arc<FileDescription>], start: u64) -> Vec<FileProblem> {
    let mut named: BTreeSet<&str> = files.iter().filter_map(|file| file.snapshot.as_deref()).collect();
    for snapshot in files.iter().filter(|file| file.kind == Kind::Snapshot) {
        named.remove(snapshot.name().as_str());
    }
    let is_kept = |name: &&str| parse_name(name).is_some_and(|name| name.index >= start);
    let missing = |name: &str| FileProblem::missing(name.to_owned(), "later files name it");
    named.into_iter().filter(is_kept).map(missing).collect()
}

fn runs(snapshots: Vec<ChainLink>, links: &[ChainLink]) -> Vec<ChainRun> {
    let mut runs: Vec<ChainRun> = Vec::new();
    let mut links = links.iter().filter(|link| link.file.kind != Kind::Gap).peekable();
    for snapshot in snapshots {
        if let Some(run) = runs.last_mut().filter(|run| snapshot.last_index <= run.last_index) {
            run.range.to = run.range.to.later(snapshot.end);
            run.snapshots.push(snapshot);
            continue;
        }
        let (first, range) = (snapshot.last_index, RestorableRange { from: snapshot.end, to: snapshot.end });
        let mut run = ChainRun { snapshots: vec![snapshot], entries: Vec::new(), last_index: first, range };
        while let Some(link) = links.next_if(|link| link.file.first_index <= run.last_index + 1) {
            run.last_index = run.last_index.max(link.last_index);
            run.range.to = run.range.to.later(link.end);
            if link.file.kind == Kind::Entries && link.last_index > first {
                run.entries.push(link.clone());
            }
        }
        runs.push(run);
    }
    runs
}

fn gaps(runs: &[ChainRun], links: &[ChainLink], holes: &[MissingEntries]) -> Vec<ArchiveGap> {
    let last_index = links.iter().map(|link| link.last_index).max().unwrap_or(0);
    let gap_after = |(place, run): (usize, &ChainRun)| {
        let next = runs.get(place + 1);
        let end = next.map_or(last_index, |next| next.snapshots[0].last_index);
        let hole = holes.iter().find(|hole| hole.last_index > run.last_index && hole.first_index <= end);
        (end > run.last_index).then(|| ArchiveGap {
            after: run.range.to,
            before: next.map(|next| next.range.from),
            problem: hole.map(|hole| hole.problem.clone()),
        })
    };
    runs.iter().enumerate().filter_map(gap_after).collect()
}
