//! The one history that the files of an archive form: what can be restored, and what is missing.
//!
//! The chain ends in the highest timeline. Of each earlier timeline it has only the entries that the next one kept.

use super::file::{ArchiveFileKind as Kind, FileDescription, TimelineFork, name_prefix, parse_name};
use super::{ArchiveGap, ArchivePoint, FileProblem, RestorableRange};
use oarlock_types::time::ClockStep;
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
        // A copy may keep expired snapshots. It then needs the entries after them, too.
        let snapshots = links.iter().filter(|link| link.file.kind == Kind::Snapshot);
        let oldest_snapshot = snapshots.map(|link| link.last_index).min().unwrap_or(u64::MAX);
        let holes = missing_entries(&links, start.map(|start| start.min(oldest_snapshot)), unusable);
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

    /// Returns the jumps of the wall time in the history, in order. Files may overlap, and then name the same ones.
    pub(super) fn clock_steps(&self) -> Vec<ClockStep> {
        let mut by_index = BTreeMap::new();
        for link in &self.links {
            let kept = link.file.clock.steps().filter(|step| step.position < link.last_index);
            by_index.extend(kept.map(|step| (step.position, step)));
        }
        by_index.into_values().collect()
    }
}

/// Returns the forks from the highest timeline backwards, and the end of each of these timelines.
fn lineage(files: &[Arc<FileDescription>]) -> (Vec<TimelineFork>, BTreeMap<u64, Option<TimelineFork>>) {
    let parents: BTreeMap<_, _> = files.iter().map(|file| (file.origin.timeline, file.origin.fork)).collect();
    let mut forks = Vec::new();
    let mut ends = BTreeMap::new();
    let Some((&newest, &first_fork)) = parents.last_key_value() else { return (forks, ends) };
    // The highest timeline has not ended.
    ends.insert(newest, None);
    let mut parent = first_fork;
    while let Some(fork) = parent {
        if ends.contains_key(&fork.timeline) {
            // Only damaged or foreign files can form a circle.
            break;
        }
        forks.push(fork);
        ends.insert(fork.timeline, Some(fork));
        parent = parents.get(&fork.timeline).copied().flatten();
    }
    (forks, ends)
}

/// Returns the part of a file that the later timelines have kept, if any.
fn link(file: &Arc<FileDescription>, ends: &BTreeMap<u64, Option<TimelineFork>>) -> Option<ChainLink> {
    // A timeline without an end is no ancestor of the highest one.
    let timeline_end = ends.get(&file.origin.timeline)?;
    let Some(fork) = timeline_end.filter(|fork| file.last_index > fork.index) else {
        // No failover has cut this file.
        let end = ArchivePoint { time_ms: file.time_ms, revision: file.revision };
        return Some(ChainLink { file: file.clone(), last_index: file.last_index, end });
    };
    if file.first_index > fork.index && file.kind != Kind::Start {
        // The failover has lost all of it. A start file still says that the earlier entries were never archived.
        return None;
    }
    let end = ArchivePoint { time_ms: fork.time_ms, revision: fork.revision };
    Some(ChainLink { file: file.clone(), last_index: fork.index, end })
}

/// Finds the entries after `start` that no link accounts for. A snapshot gets its name only after the entries before
/// it, so it proves that they existed.
fn missing_entries(links: &[ChainLink], start: Option<u64>, unusable: &[FileProblem]) -> Vec<MissingEntries> {
    let Some(oldest) = links.first() else { return Vec::new() };
    let mut holes = Vec::new();
    // The links so far account for all entries up to `covered`, and the last one is of `timeline`.
    let mut covered = start.unwrap_or(oldest.file.first_index.saturating_sub(1));
    let mut timeline = oldest.file.origin.timeline;
    for link in links {
        if link.file.first_index > covered + 1 {
            holes.push(MissingEntries::new(timeline, covered + 1, link.file.first_index - 1, unusable));
        }
        covered = covered.max(link.last_index);
        timeline = link.file.origin.timeline;
    }
    holes
}

impl MissingEntries {
    /// Names the cause: an unusable file that begins with the first of these entries, or else a missing one.
    fn new(timeline: u64, first_index: u64, last_index: u64, unusable: &[FileProblem]) -> Self {
        assert!(first_index <= last_index, "at least one entry is missing");
        let begins_here = |problem: &&FileProblem| {
            parse_name(&problem.file).is_some_and(|name| {
                matches!(name.kind, Kind::Entries | Kind::Gap) && name.index == first_index
            })
        };
        let problem = unusable.iter().find(begins_here).cloned().unwrap_or_else(|| {
            let pattern = format!("{}*.entries", name_prefix(timeline, first_index));
            FileProblem::missing(pattern, &format!("no file has the entries {first_index} to {last_index}"))
        });
        Self { first_index, last_index, problem }
    }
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

/// Groups snapshots and entries into runs. Both lists are in the order of the log.
fn runs(snapshots: Vec<ChainLink>, links: &[ChainLink]) -> Vec<ChainRun> {
    let mut runs: Vec<ChainRun> = Vec::new();
    let mut links = links.iter().filter(|link| link.file.kind != Kind::Gap).peekable();
    for snapshot in snapshots {
        match runs.last_mut() {
            // The entries of the last run lead to this snapshot, which only shortens replays.
            Some(run) if snapshot.last_index <= run.last_index => run.add_snapshot(snapshot),
            // Entries before this snapshot are missing, or it is the first one.
            Some(_) | None => {
                let mut run = ChainRun::beginning_with(snapshot);
                while let Some(link) = links.next_if(|link| link.file.first_index <= run.last_index + 1) {
                    run.add_entries(link);
                }
                runs.push(run);
            }
        }
    }
    runs
}

impl ChainRun {
    fn beginning_with(snapshot: ChainLink) -> Self {
        let range = RestorableRange { from: snapshot.end, to: snapshot.end };
        Self { last_index: snapshot.last_index, snapshots: vec![snapshot], entries: Vec::new(), range }
    }

    fn add_snapshot(&mut self, snapshot: ChainLink) {
        assert!(snapshot.last_index <= self.last_index, "the run's entries lead to the snapshot");
        // The time of an earlier snapshot may be that of a clock which was corrected since.
        let time_ms = if snapshot.last_index == self.last_index { snapshot.end.time_ms } else { 0 };
        self.range.to = self.range.to.later(ArchivePoint { time_ms, ..snapshot.end });
        self.snapshots.push(snapshot);
    }

    fn add_entries(&mut self, link: &ChainLink) {
        assert!(link.file.first_index <= self.last_index + 1, "a run has no gap");
        if link.file.kind == Kind::Entries && link.last_index > self.snapshots[0].last_index {
            self.entries.push(link.clone());
        }
        if link.last_index < self.last_index {
            // The file ends before the snapshot, or another file has its entries, too.
            return;
        }
        if link.last_index > self.last_index && link.file.clock.steps().next().is_some() {
            // The clock has jumped, perhaps back.
            self.range.to.time_ms = link.end.time_ms;
        }
        self.range.to = self.range.to.later(link.end);
        self.last_index = link.last_index;
    }
}

/// Returns what cannot be restored after each run.
fn gaps(runs: &[ChainRun], links: &[ChainLink], holes: &[MissingEntries]) -> Vec<ArchiveGap> {
    let last_index = links.iter().map(|link| link.last_index).max().unwrap_or(0);
    let mut gaps = Vec::new();
    for (place, run) in runs.iter().enumerate() {
        let next = runs.get(place + 1);
        let gap_end = next.map_or(last_index, |next| next.snapshots[0].last_index);
        if gap_end <= run.last_index {
            // This is the last run, and it reaches the end of the archive.
            continue;
        }
        // Without a hole, the archiver has recorded the gap itself.
        let hole = holes.iter().find(|hole| hole.last_index > run.last_index && hole.first_index <= gap_end);
        gaps.push(ArchiveGap {
            after: run.range.to,
            before: next.map(|next| next.range.from),
            problem: hole.map(|hole| hole.problem.clone()),
        });
    }
    gaps
}
