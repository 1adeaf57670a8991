//! Files of an archive in the fuzz target `files`.

use super::file::{self, FileDescription};
use crate::core::consensus::RawEntry;
use crate::fuzzing::FuzzInput;
use std::io;

const DESCRIPTION: &str = r#"{"format":1,"kind":"entries","archive_id":3,"cluster_id":4,"timeline":0,
    "first_index":7,"last_index":7,"revision":5,"time_ms":1,"written_ms":2,"body_bytes":0,"body_crc":0}"#;

/// Writes a file with entries from the input, and damages it. Checks that it is read as it was written, or refused.
pub fn check_damaged(mut input: FuzzInput<'_>) {
    let entry = |data: &[u8]| RawEntry { term: 2, kind: 0, data: data.to_vec().into() };
    let entries: Vec<_> = input.chunks().into_iter().map(entry).collect();
    let mut body = Vec::new();
    entries.iter().for_each(|entry| file::append_entry(&mut body, entry));
    let mut description: FileDescription = serde_json::from_str(DESCRIPTION).expect("a description");
    description.last_index = description.first_index + entries.len() as u64 - 1;
    let intact = encode(&mut description, file::compress(&body));
    let mut bytes = intact.clone();
    input.damage(&mut bytes);
    match read(&bytes) {
        Ok(found) => assert_eq!(found, (description, entries)),
        Err(error) => assert!(bytes != intact, "an intact file is refused: {error}"),
    }
}

/// Takes the input as a file, and repairs its checksums. Checks that it is refused, or has as many entries as its
/// description says. A body that is not compressed is compressed first, so that it reaches the parser of entries.
pub fn check_repaired(input: &[u8]) {
    let Some(start) = input.windows(9).position(|window| window == br#"{"format""#) else { return };
    let (body, json) = input.split_at(start);
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<FileDescription>();
    let Some(Ok(mut description)) = values.next() else { return };
    let is_gzip = body.starts_with(&[0x1f, 0x8b]);
    let bytes = encode(&mut description, if is_gzip { body.to_vec() } else { file::compress(body) });
    if let Ok((found, entries)) = read(&bytes) {
        assert_eq!(found, description);
        assert_eq!((found.first_index..=found.last_index).count(), entries.len());
    }
}

/// Returns the first inputs of [`check_damaged`].
pub fn damaged_seeds() -> Vec<Vec<u8>> {
    vec![b"\x02\x03one\x03two".to_vec(), b"\x01\x03one\x01\x00\x0c\x00\x01".to_vec()]
}

/// Returns the first inputs of [`check_repaired`].
pub fn repaired_seeds() -> Vec<Vec<u8>> {
    let mut body = Vec::new();
    file::append_entry(&mut body, &RawEntry { term: 2, kind: 0, data: "one".into() });
    // The fuzzer hardly finds long numbers by itself.
    let near_limits = DESCRIPTION.replace(":7,", ":9223372036854775807,").replace(":2,", ":253402300799999,");
    [DESCRIPTION, &near_limits].map(|json| [&body, json.as_bytes()].concat()).to_vec()
}

fn encode(description: &mut FileDescription, body: Vec<u8>) -> Vec<u8> {
    description.body_bytes = body.len() as u64;
    description.body_crc = crc32fast::hash(&body);
    [body, description.trailer()].concat()
}

/// Reads a file as a restore does.
fn read(bytes: &[u8]) -> io::Result<(FileDescription, Vec<RawEntry>)> {
    let path = std::env::temp_dir().join(format!("oarlock-fuzz-archive-{:x}", rand::random::<u64>()));
    std::fs::write(&path, bytes).expect("a temporary file");
    let result = file::read_description(&path).and_then(|description| {
        assert!(file::parse_name(&description.name()).is_some(), "{}", description.name());
        let entries = file::read_entries(&path, &description)?;
        Ok((description, entries))
    });
    std::fs::remove_file(path).expect("a temporary file");
    result
}

#[test]
fn the_seeds_pass() {
    damaged_seeds().iter().for_each(|seed| check_damaged(FuzzInput(seed)));
    repaired_seeds().iter().for_each(|seed| check_repaired(seed));
}
