//! Saved snapshots in the fuzz target `files`.

use super::memory::MemoryBase;
use super::records::{self, MAGIC};
use super::stream::{END_FRAME, StreamError, StreamReader, StreamWriter};
use crate::fuzzing::FuzzInput;

/// Writes a stream with frames from the input. Checks that the intact stream can be loaded without a panic, and that a
/// damaged one gives all frames, or the first ones and an error.
pub fn check(mut input: FuzzInput<'_>) {
    let mut written = input.chunks();
    written.retain(|payload| payload.first().is_some_and(|kind| *kind != END_FRAME));
    let mut intact = Vec::new();
    let mut writer = StreamWriter::new(&mut intact, MAGIC).expect("a vector takes everything");
    written.iter().for_each(|payload| writer.frame(payload).expect("a vector takes everything"));
    writer.end().expect("a vector takes everything");
    // Most payloads are not records, so an error is a valid result.
    let _ = records::load(&mut &intact[..], &MemoryBase::new());

    let mut file = intact.clone();
    input.damage(&mut file);
    let mut found = Vec::new();
    match read(&file, &mut found) {
        Ok(()) => assert_eq!(found, written),
        Err(error) => {
            assert!(file != intact, "an intact stream is refused: {error}");
            assert_eq!(found, written[..found.len()]);
        }
    }
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let meta = br#"M{"index":7,"term":2,"conf_state":[8,1],"cluster_id":9}"#;
    let records = b"R\x02\0\0\0\x01\0\0\0kav\x02\0\0\0\0\0\0\0kb";
    let frames = [&[2, meta.len() as u8][..], meta, &[records.len() as u8], records].concat();
    vec![[&frames[..], &[1, 0, 90, 0, 1]].concat(), frames]
}

fn read(mut file: &[u8], found: &mut Vec<Vec<u8>>) -> Result<(), StreamError> {
    let mut reader = StreamReader::new(&mut file, MAGIC, "stream")?;
    while let Some((kind, rest)) = reader.frame()? {
        found.push([vec![kind], rest].concat());
    }
    Ok(())
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(FuzzInput(seed)));
}
