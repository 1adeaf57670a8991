//! The outbox's file in the fuzz target `files`.

use super::format::{OutboxHeader, OutboxRecord, RecordKind, encode_file, parse};

/// Writes a file with one record for each value, of which the first `covered` are obsolete, and lets `damage` change
/// it. Checks that the parser returns only written records and placeholders, that it reports each loss, and that the
/// repaired file is sound.
pub fn check(values: &[&[u8]], covered: u8, damage: impl FnOnce(&mut Vec<u8>)) {
    let record = |(number, value): (u64, &&[u8])| OutboxRecord {
        outbox: 7,
        number,
        tag: number,
        ..OutboxRecord::new(RecordKind::Put, "key".into(), value.to_vec().into())
    };
    let written: Vec<_> = (1..).zip(values).map(record).collect();
    let accepted = written.len() as u64;
    let covered = accepted.min(covered.into());
    let header = OutboxHeader { id: 7, covered, accepted, ..OutboxHeader::default() };
    let intact = encode_file(&header, written.iter());
    let mut file = intact.clone();
    damage(&mut file);

    let parsed = parse(&file, 8);
    for found in &parsed.records {
        assert!(found.kind() == RecordKind::Unreadable || written.contains(found), "{found:?}");
    }
    let numbers = parsed.records.iter().map(|record| record.number);
    assert!(numbers.eq(parsed.header.covered + 1..=parsed.header.accepted), "{parsed:?}");
    match &parsed.damage {
        None => assert_eq!(parsed.records, written[covered as usize..]),
        Some(damage) => assert!(file != intact, "an intact file is reported: {damage}"),
    }
    let repaired = parse(&encode_file(&parsed.header, parsed.records.iter()), 9);
    assert_eq!((repaired.damage, repaired.records), (None, parsed.records));
}

#[test]
fn the_seeds_pass() {
    let values: [&[u8]; 3] = [b"one", b"", b"three"];
    check(&values, 1, |_| {});
    check(&values, 1, |file| file[20] ^= 1);
    check(&values, 0, |file| file.truncate(150));
}
