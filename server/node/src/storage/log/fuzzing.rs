//! Fuzz target `log_recovery`: the start from a damaged log.

use super::record::RecordEncoder;
use super::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, sequence_of};
use super::{LogOptions, SegmentedLog};
use crate::fuzzing::FuzzInput;
use crate::storage::disk::Disk;
use crate::storage::fault_disk::FaultDisk;
use crate::storage::{LogStore, StorageResult};
use raft::eraftpb::{Entry, HardState};
use std::path::Path;

const DIR: &str = "/log";
/// First byte of the inputs that describe records with valid checksums and any numbers.
const ANY_NUMBERS: u8 = 0xff;

/// Everything that a log holds.
#[derive(Clone, Debug, Default, PartialEq)]
struct StoredLog {
    base: (u64, u64),
    entries: Vec<Entry>,
    hard_state: HardState,
}

impl StoredLog {
    fn of(log: &SegmentedLog) -> Self {
        let entries = log.entries(log.first_index(), log.last_index() + 1, u64::MAX);
        Self { base: log.base(), entries: entries.expect("readable entries"), hard_state: log.hard_state() }
    }
}

/// Writes a log, and damages or removes segments, as the input says. Checks that the recovery fails, or returns the
/// log as it was after one of the writes, and that the recovered log can be continued.
pub fn check(input: &[u8]) {
    let mut input = FuzzInput(input);
    let steps = input.byte();
    if steps == ANY_NUMBERS {
        return check_any_numbers(input);
    }
    let disk = FaultDisk::default();
    let mut log = open(&disk, 1).expect("a new log");
    let mut history = vec![StoredLog::default()];
    for _ in 0..steps % 48 {
        write(&mut log, &mut input).expect("the disk works");
        history.push(StoredLog::of(&log));
    }
    log.sync().expect("the disk works");
    drop(log);
    let is_damaged = damage(&disk, &mut input);
    let mut log = match open(&disk, 2) {
        Ok(log) => log,
        Err(error) => return assert!(is_damaged, "an intact log is refused: {error}"),
    };
    let recovered = StoredLog::of(&log);
    let allowed = if is_damaged { &history[..] } else { &history[history.len() - 1..] };
    assert!(allowed.contains(&recovered), "this was never written: {recovered:?}");

    for _ in 0..input.byte() % 4 {
        write(&mut log, &mut input).expect("the disk works");
    }
    log.sync().expect("the disk works");
    assert_eq!(StoredLog::of(&open(&disk, 3).expect("a continued log")), StoredLog::of(&log));
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let appends = [0, 0, 90, 2].repeat(6);
    let steps = [&[18][..], &appends, &[3, 5, 4, 5, 1, 1, 9, 2, 0, 0, 7]].concat();
    vec![
        steps.clone(),
        [&steps[..], &[1, 0, 1, 1, 0, 200, 0, 1, 2, 0, 0, 9]].concat(),
        vec![3, 5, 9, 0, 0, 20, 2, 1, 0, 0],
        vec![ANY_NUMBERS, 1, 1, 0, 0, 0, 1, 0, 0, 0, 1, 1, 1, 0, 1, 1, 2, 0, 1, 1, 3, 0, 2, 0],
    ]
}

fn open(disk: &FaultDisk, salt: u64) -> StorageResult<SegmentedLog> {
    let options = LogOptions { segment_bytes: 512, window_bytes: 200, salt };
    Ok(SegmentedLog::open(Box::new(disk.clone()), Path::new(DIR), options)?.0)
}

/// Makes one change that Raft may make, with at most one record.
fn write(log: &mut SegmentedLog, input: &mut FuzzInput<'_>) -> StorageResult<()> {
    let state = log.hard_state();
    let last = log.last_index();
    match input.byte() % 6 {
        kind @ (0 | 1) => {
            let replaced = u64::from(input.byte() * kind).min(last - state.commit);
            let length = input.byte();
            let data = vec![length; 2 * usize::from(length)];
            let entry = Entry { index: last + 1 - replaced, term: state.term, data, ..Entry::default() };
            log.append(&[entry], None)
        }
        2 => log.sync(),
        3 => {
            let commit = last.min(state.commit + u64::from(input.byte()));
            log.append(&[], Some(&HardState { term: state.term + 1, vote: 1, commit }))
        }
        4 => log.truncate_front(state.commit.min(input.byte().into())),
        _ => {
            let commit = state.commit + 1 + u64::from(input.byte());
            log.reset(commit, state.term, &HardState { commit, ..state })
        }
    }
}

/// Damages or removes up to two segments. Returns false if it has touched none.
fn damage(disk: &FaultDisk, input: &mut FuzzInput<'_>) -> bool {
    let count = input.byte() % 3;
    for _ in 0..count {
        let mut names = disk.list(Path::new(DIR)).expect("the disk works");
        names.retain(|name| sequence_of(name).is_some());
        names.reverse();
        let Some(position) = usize::from(input.byte()).checked_rem(names.len()) else { break };
        let path = Path::new(DIR).join(&names[position]);
        if input.byte() == 0 {
            disk.remove(&path).expect("the disk works");
        } else {
            // A record's checksum does not cover its offset, so a whole record that has moved is not noticed.
            disk.tamper(&path, |bytes| input.damage_in_place(bytes));
        }
    }
    count > 0
}

/// Writes a segment with valid checksums and any numbers. Checks that it is refused, or that all of it can be read.
fn check_any_numbers(mut input: FuzzInput<'_>) {
    let header = SegmentHeader {
        sequence: input.number(),
        reset: input.byte() % 2 == 1,
        base: (input.number(), input.number()),
        hard_state: HardState { commit: input.number(), ..HardState::default() },
        next_index: input.number(),
        salt: input.number(),
    };
    let mut bytes = header.encode().to_vec();
    while !input.0.is_empty() {
        let kind = input.byte() % 4;
        let durable = SEGMENT_HEADER_BYTES as u32 + 8 * u32::from(input.byte());
        let encoder = RecordEncoder { seed: header.seed(), durable };
        let index = input.number();
        let term = input.number();
        match kind {
            0 => encoder.entry(&Entry { index, term, ..Entry::default() }, &mut bytes),
            1 => encoder.hard_state(&HardState { term, vote: 0, commit: index }, &mut bytes),
            2 => encoder.base((index, term), &mut bytes),
            _ => encoder.end(index, &mut bytes),
        }
    }
    let disk = FaultDisk::default();
    let mut file = disk.create(&Path::new(DIR).join(header.file_name())).expect("the disk works");
    file.write_at(0, &bytes).expect("the disk works");
    if let Ok(log) = open(&disk, 1) {
        let indexes = StoredLog::of(&log).entries.into_iter().map(|entry| entry.index);
        assert!(indexes.eq(log.first_index()..=log.last_index()));
    }
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
