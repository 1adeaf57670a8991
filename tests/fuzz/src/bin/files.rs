//! Fuzz target for saved snapshots, files of an archive, and the outbox of an offline client. The first byte of an
//! input chooses the format.

#![no_main]

use oarlock_client::offline::fuzzing as outbox;
use oarlock_node::fuzzing::FuzzInput;
use oarlock_node::recovery::archive::fuzzing as archive;
use oarlock_node::storage::fuzzing as snapshot;

const SNAPSHOT: u8 = b'S';
const DAMAGED_ARCHIVE: u8 = b'D';
/// `run.sh` also uses this letter, for the files in `tests/kept`.
const REPAIRED_ARCHIVE: u8 = b'R';
const OUTBOX: u8 = b'O';

libfuzzer_sys::fuzz_target!(init: oarlock_fuzz::write_seeds(seeds()), |input: &[u8]| check(FuzzInput(input)));

fn check(mut input: FuzzInput<'_>) {
    match input.byte() {
        SNAPSHOT => snapshot::check(input),
        DAMAGED_ARCHIVE => archive::check_damaged(input),
        REPAIRED_ARCHIVE => archive::check_repaired(input.0),
        OUTBOX => outbox::check(&input.chunks(), input.byte(), |file| input.damage(file)),
        _ => {}
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let formats = [
        (SNAPSHOT, snapshot::seeds()),
        (DAMAGED_ARCHIVE, archive::damaged_seeds()),
        (REPAIRED_ARCHIVE, archive::repaired_seeds()),
        (OUTBOX, vec![b"\x03\x03one\x00\x05three\x01\x01\x00\x90\x00\x01".to_vec()]),
    ];
    let mut all = Vec::new();
    for (format, seeds) in formats {
        all.extend(seeds.into_iter().map(|seed| [vec![format], seed].concat()));
    }
    all
}
