//! Measures how proposals are encoded for the log and decoded, and how entries are appended.

use super::{COUNT, Run, keys, proposal, put, write};
use oarlock_node::core::log_format::{decode_batch, encode_batch};
use oarlock_node::storage::LogStore;
use oarlock_node::storage::disk::RealDisk;
use oarlock_node::storage::log::{LogOptions, SegmentedLog};
use oarlock_types::EntryStamp;
use oarlock_types::Proposal;
use raft::eraftpb::{Entry, HardState};
use std::hint::black_box;
use tempfile::TempDir;

fn puts() -> Vec<Proposal> {
    keys().map(|key| proposal(write(put(key)))).collect()
}

pub(super) fn encode() -> Run {
    let proposals = puts();
    Box::new(move || {
        black_box(encode_batch(EntryStamp::single(1), &proposals));
    })
}

pub(super) fn decode() -> Run {
    let payload = encode_batch(EntryStamp::single(1), &puts());
    Box::new(move || {
        black_box(decode_batch(payload.clone()).expect("it was just encoded"));
    })
}

pub(super) fn append() -> Run {
    let (mut log, dir) = open();
    let data = encode_batch(EntryStamp::single(1), &puts()[..1]).to_vec();
    Box::new(move || {
        let _kept = &dir;
        let next = log.last_index() + 1;
        let entry = |index| Entry { index, term: 1, data: data.clone(), ..Entry::default() };
        let entries: Vec<Entry> = (next..next + COUNT).map(entry).collect();
        log.append(&entries, None).and_then(|()| log.sync()).expect("memory does not fail");
        log.truncate_front(next).expect("memory does not fail");
    })
}

/// Opens a log that begins after entry 1. Its files are in memory: syncs would measure the disk, and take no
/// instructions outside of the kernel.
pub(super) fn open() -> (SegmentedLog, TempDir) {
    let dir = tempfile::tempdir_in("/dev/shm").expect("Linux has a file system in memory");
    let options = LogOptions { segment_bytes: 1 << 20, window_bytes: 1 << 20, salt: 1 };
    let (mut log, _) =
        SegmentedLog::open(Box::new(RealDisk::default()), dir.path(), options).expect("an empty directory");
    log.reset(1, 1, &HardState { term: 1, vote: 0, commit: 1 }).expect("memory does not fail");
    (log, dir)
}
