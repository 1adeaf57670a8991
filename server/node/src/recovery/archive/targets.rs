//! States and changes at a moment or a revision, and new clusters that begin with such a state.

use super::chain::{ChainLink, ChainRun};
use super::replay::{ArchivedState, EventVisitor, ReplayEnd};
use super::{Archive, ArchiveError, ArchivePoint, FileProblem, OutOfReach, StopCheck};
use crate::recovery::restore::{PendingRestore, RestoreOptions, RestoredState, TemporaryDir};
use crate::storage::dir_changes::remove_dir;
use oarlock_base::wall_clock::now_ms;
use oarlock_types::Revision;
use oarlock_types::site::Timeline;
use oarlock_types::time::{CLOCK_STEP_MS, ClockStep, TimeSpan, describe_steps, span_at};
use std::fmt;
use std::path::Path;

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTarget {
    /// The state after all writes up to this time, in milliseconds since 1970 on the leader's clock.
    Time(u64),
    /// The state after the write that made this revision.
    Revision(u64),
}

impl ReplayEnd {
    /// Returns whether a replay to this end passes the entry with this index and moment.
    fn includes(self, index: u64, point: ArchivePoint) -> bool {
        match self {
            Self::Time(time_ms, span) => span.is_reached(index, point.time_ms, time_ms),
            Self::Revision(revision) => point.revision <= revision,
            Self::Index(last) => index <= last,
        }
    }

    /// Returns whether the end is not after the end of this run.
    fn is_within(self, run: &ChainRun) -> bool {
        match self {
            Self::Time(time_ms, span) => {
                run.last_index > span.last || run.last_index > span.after && time_ms <= run.range.to.time_ms
            }
            Self::Revision(revision) => revision <= run.range.to.revision,
            Self::Index(last) => last <= run.last_index,
        }
    }
}

impl fmt::Display for RestoreTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time_ms) => write!(out, "the state at {time_ms} ms since 1970"),
            Self::Revision(revision) => write!(out, "revision {revision}"),
        }
    }
}

impl Archive {
    /// Replays the archive to `target`, in the directory for temporary files.
    ///
    /// # Errors
    /// [`ArchiveError::Unrestorable`], or the local disk failed.
    pub fn state_at(
        &self,
        target: RestoreTarget,
        is_stopped: StopCheck<'_>,
    ) -> Result<ArchivedState, ArchiveError> {
        let work_dir = TemporaryDir::temporary()?;
        let mut state = self.clone().replay_to(target, &work_dir.path().join("import"), is_stopped)?;
        state.work_dir = Some(work_dir);
        Ok(state)
    }

    /// Creates the data directory for a member of a new cluster that begins with the state at `target`. Returns the
    /// last write that was restored, and the new cluster's revision. Damaged files that it could do without are among
    /// the [`problems`](Self::problems) afterwards.
    ///
    /// # Errors
    /// See [`ArchiveError`]. No files remain after an error.
    pub fn restore(
        &mut self,
        target: RestoreTarget,
        options: &RestoreOptions,
        is_stopped: StopCheck<'_>,
    ) -> Result<(ArchivePoint, RestoredState), ArchiveError> {
        let highest = Timeline(self.timeline());
        self.start_for(target)?;
        let pending = PendingRestore::begin(options)?;
        let state = self.replay_to(target, &pending.import_dir(), is_stopped)?;
        let point = state.point();
        let meta = state.close()?;
        Ok((point, pending.finish(&meta, Some((Revision(point.revision), highest)))?))
    }

    /// Calls `visit` for every event from `from_ms` to `to_ms` that the archive has, in order, with its time. After a
    /// gap or a damaged file it goes on at the next snapshot. Damaged files are among the
    /// [`problems`](Self::problems) afterwards, and the ranges and gaps are those without them.
    ///
    /// # Errors
    /// The caller has asked to stop, or the local disk failed.
    pub fn changes(
        &mut self,
        from_ms: u64,
        to_ms: u64,
        is_stopped: StopCheck<'_>,
        visit: EventVisitor<'_>,
    ) -> Result<(), ArchiveError> {
        let mut last_visited = Revision(0);
        loop {
            // A replay fails only between two entries, so all events of this revision were visited.
            let resume_after = last_visited;
            let replayed = self.changes_once(from_ms, to_ms, is_stopped, &mut |event, stamp_ms| {
                if event.revision > resume_after {
                    last_visited = event.revision;
                    visit(event, stamp_ms);
                }
            });
            match replayed {
                Err(ArchiveError::File(problem)) => self.exclude(vec![problem]),
                result => return result,
            }
        }
    }

    fn changes_once(
        &self,
        from_ms: u64,
        to_ms: u64,
        is_stopped: StopCheck<'_>,
        visit: EventVisitor<'_>,
    ) -> Result<(), ArchiveError> {
        // After a jump of the clock, these times may be anywhere.
        let has_jumped = !self.chain.clock_steps().is_empty();
        let end =
            ReplayEnd::Time(if has_jumped { u64::MAX } else { to_ms }, TimeSpan { after: 0, last: u64::MAX });
        let overlaps = |run: &&ChainRun| {
            has_jumped || run.range.from.time_ms <= to_ms && from_ms <= run.range.to.time_ms
        };
        for run in self.chain.runs.iter().filter(overlaps) {
            let before = run.snapshots.iter().take_while(|snapshot| snapshot.end.time_ms < from_ms).last();
            let work_dir = TemporaryDir::temporary()?;
            let into = work_dir.path().join("import");
            let mut state =
                ArchivedState::load(&self.dir, before.unwrap_or(&run.snapshots[0]), &into, is_stopped)?;
            state.replay(&self.dir, run, end, is_stopped, &mut |event, stamp_ms| {
                if (from_ms..=to_ms).contains(&stamp_ms) {
                    visit(event, stamp_ms);
                }
            })?;
        }
        Ok(())
    }

    /// Replays to `target` in the new directory `into`. After a damaged file it begins again without that file, because
    /// an older snapshot may lead to the target, too.
    fn replay_to(
        &mut self,
        target: RestoreTarget,
        into: &Path,
        is_stopped: StopCheck<'_>,
    ) -> Result<ArchivedState, ArchiveError> {
        loop {
            match self.replay_once(target, into, is_stopped) {
                Err(ArchiveError::File(problem)) => self.exclude(vec![problem]),
                result => return result,
            }
            remove_dir(into)?;
        }
    }

    fn replay_once(
        &self,
        target: RestoreTarget,
        into: &Path,
        is_stopped: StopCheck<'_>,
    ) -> Result<ArchivedState, ArchiveError> {
        let (run, snapshot) = self.start_for(target)?;
        let mut state = ArchivedState::load(&self.dir, snapshot, into, is_stopped)?;
        let end = self.end_of(target)?;
        state.replay(&self.dir, run, end, is_stopped, &mut |_, _| ())?;
        if matches!(target, RestoreTarget::Time(_))
            || target == RestoreTarget::Revision(state.point().revision)
        {
            return Ok(state);
        }
        Err(match state.beyond {
            Some(later) => unrestorable(target, OutOfReach::Skipped, Some(state.point()), Some(later)),
            None => self.after_run(target, run),
        })
    }

    /// Finds the place at which a replay to `target` ends.
    fn end_of(&self, target: RestoreTarget) -> Result<ReplayEnd, ArchiveError> {
        let time_ms = match target {
            RestoreTarget::Time(time_ms) => time_ms,
            RestoreTarget::Revision(revision) => return Ok(ReplayEnd::Revision(revision)),
        };
        let steps = self.chain.clock_steps();
        let ambiguous = |steps: &[ClockStep]| {
            unrestorable(target, OutOfReach::AmbiguousTime(describe_steps(steps, "entry")), None, None)
        };
        let span = span_at(&steps, time_ms).map_err(|steps| ambiguous(&steps))?;
        // A jump into the future is no outage, although the clock was not corrected yet.
        let is_wrong = |step: &&ClockStep| {
            step.position == span.last && step.before_ms < time_ms && step.after_ms > now_ms() + CLOCK_STEP_MS
        };
        match steps.iter().find(is_wrong) {
            Some(step) => Err(ambiguous(&[*step])),
            None => Ok(ReplayEnd::Time(time_ms, span)),
        }
    }

    /// Finds the newest snapshot from which the entries lead to `target`.
    fn start_for(&self, target: RestoreTarget) -> Result<(&ChainRun, &ChainLink), ArchiveError> {
        if let RestoreTarget::Revision(revision) = target {
            let timeline = Timeline::of(Revision(revision)).0;
            let mut forks = self.chain.forks.iter();
            if let Some(fork) = forks.find(|fork| fork.timeline == timeline && fork.revision < revision) {
                let kept = ArchivePoint { time_ms: fork.time_ms, revision: fork.revision };
                let ends = self.chain.runs.iter().rfind(|run| run.range.from.revision <= kept.revision);
                let earlier =
                    ends.map(|run| if run.range.to.revision < kept.revision { run.range.to } else { kept });
                return Err(unrestorable(target, OutOfReach::LostInFailover, earlier, None));
            }
        }
        let end = self.end_of(target)?;
        let is_before = |snapshot: &&ChainLink| end.includes(snapshot.last_index, snapshot.end);
        let start =
            self.chain.runs.iter().rev().find_map(|run| Some((run, run.snapshots.iter().rfind(is_before)?)));
        let Some((run, snapshot)) = start else {
            let first = self.chain.runs.first().map(|run| run.range.from);
            let reason = if first.is_some() { OutOfReach::BeforeStart } else { OutOfReach::NoSnapshot };
            let reason = self.unusable_snapshot(first).map_or(reason, OutOfReach::File);
            return Err(unrestorable(target, reason, None, first));
        };
        // A file that was written while the archiver caught up does not know its last revision.
        let is_end_known =
            |link: &ChainLink| link.file.mark.as_ref().is_some_and(|mark| mark.index == link.last_index);
        let may_go_further =
            matches!(target, RestoreTarget::Revision(_)) && !run.entries.last().is_none_or(is_end_known);
        if !end.is_within(run) && !may_go_further {
            return Err(self.after_run(target, run));
        }
        Ok((run, snapshot))
    }

    /// A damaged or missing snapshot that is older than all usable ones.
    fn unusable_snapshot(&self, first: Option<ArchivePoint>) -> Option<FileProblem> {
        let oldest = first.map_or(u64::MAX, |_| self.chain.runs[0].snapshots[0].last_index);
        self.problems().into_iter().find(|problem| {
            super::file::parse_name(&problem.file).is_some_and(|name| {
                name.kind == super::file::ArchiveFileKind::Snapshot && name.index < oldest
            })
        })
    }

    /// The error for a target after the end of `run`, and before the next run.
    fn after_run(&self, target: RestoreTarget, run: &ChainRun) -> ArchiveError {
        let gap = self.chain.gaps.iter().find(|gap| gap.after == run.range.to);
        let is_next = |problem: &&FileProblem| {
            super::file::parse_name(&problem.file).is_some_and(|name| name.index >= run.last_index)
        };
        let reason = match gap {
            Some(gap) => gap.problem.clone().map_or(OutOfReach::InGap, OutOfReach::File),
            None => {
                self.unusable.iter().find(is_next).cloned().map_or(OutOfReach::AfterEnd, OutOfReach::File)
            }
        };
        unrestorable(target, reason, Some(run.range.to), gap.and_then(|gap| gap.before))
    }
}

fn unrestorable(
    target: RestoreTarget,
    reason: OutOfReach,
    earlier: Option<ArchivePoint>,
    later: Option<ArchivePoint>,
) -> ArchiveError {
    ArchiveError::Unrestorable { target, reason, earlier, later }
}
