//! Tests with a power failure at every single operation of a long random run.

use super::*;

/// Expected contents of the log.
#[derive(Clone, Debug, Default, PartialEq)]
struct LogModel {
    base: (u64, u64),
    entries: Vec<Entry>,
    hard_state: HardState,
}

/// An operation on the log.
#[derive(Clone, Debug)]
enum LogAction {
    Append { entries: Vec<Entry>, hard_state: Option<HardState>, sync: bool },
    Truncate(u64),
    Reset { index: u64, term: u64, hard_state: HardState },
}

impl LogModel {
    fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    fn random_step(&self, chance: &mut TestRandom, term: u64) -> LogAction {
        match chance.below(20) {
            0 if self.last() > self.base.0 => LogAction::Truncate(self.hard_state.commit),
            1 => {
                let index = self.last() + 1 + chance.below(5);
                LogAction::Reset { index, term, hard_state: state(term, 1, index) }
            }
            2..=4 => {
                let commit = self.hard_state.commit.max(self.last().saturating_sub(chance.below(8)));
                LogAction::Append {
                    entries: Vec::new(),
                    hard_state: Some(state(term, 2, commit)),
                    sync: false,
                }
            }
            _ => {
                let uncommitted = self.last() - self.hard_state.commit.max(self.base.0);
                let first = self.last() + 1 - chance.below(uncommitted.min(3) + 1);
                let count = chance.below(9);
                let entries = run(first..=first + count, term);
                let last = first + count;
                let commit = self.hard_state.commit.max(last.saturating_sub(chance.below(12)));
                let hard_state = (chance.below(2) == 0).then(|| state(term, 3, commit));
                LogAction::Append { entries, hard_state, sync: chance.below(2) == 0 }
            }
        }
    }

    /// The expected contents after the first `parts` parts of an operation. Each entry is a part, and the hard state
    /// is the last one.
    fn after(&self, step: &LogAction, parts: usize) -> Self {
        let mut model = self.clone();
        match step {
            LogAction::Append { entries, hard_state, .. } => {
                for entry in entries.iter().take(parts) {
                    model.entries.truncate((entry.index - model.base.0 - 1) as usize);
                    model.entries.push(entry.clone());
                }
                if let Some(state) = hard_state
                    && parts > entries.len()
                {
                    model.hard_state = state.clone();
                }
            }
            LogAction::Truncate(_) => {}
            LogAction::Reset { index, term, hard_state } if parts > 0 => {
                model = Self { base: (*index, *term), entries: Vec::new(), hard_state: hard_state.clone() };
            }
            LogAction::Reset { .. } => {}
        }
        model
    }

    /// Compares the contents. The base may be any entry up to the commit index.
    fn matches(&self, log: &SegmentedLog) -> bool {
        let base = log.base();
        if base.0 < self.base.0 || base.0 > self.last() || log.last_index() != self.last() {
            return false;
        }
        let kept = (base.0 - self.base.0) as usize;
        let base_term = if kept == 0 { self.base.1 } else { self.entries[kept - 1].term };
        base.1 == base_term && all(log) == self.entries[kept..] && log.hard_state() == self.hard_state
    }
}

impl LogAction {
    fn run(&self, log: &mut SegmentedLog) -> StorageResult<()> {
        match self {
            Self::Append { entries, hard_state, sync: true } => keep(log, entries, hard_state.as_ref()),
            Self::Append { entries, hard_state, sync: false } => log.append(entries, hard_state.as_ref()),
            Self::Truncate(index) => log.truncate_front(*index),
            Self::Reset { index, term, hard_state } => log.reset(*index, *term, hard_state),
        }
    }

    fn parts(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.len() + 1,
            Self::Truncate(_) | Self::Reset { .. } => 1,
        }
    }
}

/// Runs random operations until the disk stops. `allowed` are the contents that the log may have before and after.
fn act_until_stopped(
    disk: &FaultDisk,
    allowed: &mut Vec<LogModel>,
    chance: &mut TestRandom,
    steps: u64,
    term: u64,
) {
    let Ok((mut log, _)) = SegmentedLog::open(Box::new(disk.clone()), Path::new(DIR), small()) else {
        return;
    };
    let mut model = find(allowed, &log).expect("the log holds what was never written");
    *allowed = vec![model.clone()];
    // A sync that runs during the next operations, and the index of the first model that it makes durable.
    let mut syncing: Option<(SyncWork, usize)> = None;
    for _ in 0..steps {
        if let Some((work, first)) = syncing.take_if(|_| chance.below(3) == 0) {
            if work().is_err() {
                return;
            }
            log.end_sync();
            allowed.drain(..first);
        }
        let mut step = model.random_step(chance, term);
        if let (LogAction::Append { sync, .. }, true) = (&mut step, syncing.is_some()) {
            *sync = false;
        }
        let outcome = step.run(&mut log);
        let whole = model.after(&step, step.parts());
        // A truncation may have no effect, and syncs nothing then.
        let durable = matches!(step, LogAction::Append { sync: true, .. } | LogAction::Reset { .. });
        match outcome {
            Ok(()) if durable => {
                *allowed = vec![whole.clone()];
                syncing = syncing.map(|(work, _)| (work, 0));
            }
            Ok(()) => allowed.extend((0..=step.parts()).map(|parts| model.after(&step, parts))),
            Err(_) => {
                allowed.extend((0..=step.parts()).map(|parts| model.after(&step, parts)));
                return;
            }
        }
        model = whole;
        assert!(model.matches(&log), "after {step:?}");
        if syncing.is_none() && chance.below(3) == 0 {
            syncing = Some((log.begin_sync(), allowed.len() - 1));
        }
    }
}

fn find(allowed: &[LogModel], log: &SegmentedLog) -> Option<LogModel> {
    allowed.iter().find(|model| model.matches(log)).cloned()
}

#[test]
#[ignore = "takes long"]
fn acknowledged_entries_survive_a_stop_at_every_operation() {
    for seed in 0..12 {
        let probe = FaultDisk::default();
        act_until_stopped(&probe, &mut vec![LogModel::default()], &mut TestRandom(seed), 60, 1);
        for cut in 0..probe.operations() {
            restart_and_check(seed, cut);
        }
    }
}

/// Four runs on one disk. Each ends with a power failure, or with the end of the process alone. In the latter case,
/// unsynced data can still be read, and must not be considered durable.
fn restart_and_check(seed: u64, cut: u64) {
    let mut disk = FaultDisk::default();
    let mut allowed = vec![LogModel::default()];
    let mut chance = TestRandom(seed);
    for life in 1..=4 {
        disk.stop_after(if life == 1 { cut } else { chance.below(40) });
        act_until_stopped(&disk, &mut allowed, &mut chance, 60, life);
        let process_alone = chance.below(2) == 0;
        disk = if process_alone { disk.copy() } else { disk.after_power_cut(&mut chance) };
        let (log, _) = SegmentedLog::open(Box::new(disk.copy()), Path::new(DIR), small())
            .unwrap_or_else(|error| panic!("seed {seed} cut {cut} life {life}: {error}"));
        if find(&allowed, &log).is_none() {
            panic!("seed {seed} cut {cut} life {life}: the log holds what was never written");
        }
    }
}
