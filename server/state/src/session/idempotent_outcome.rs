//! The record with the outcome of a request that has an idempotency key.

use super::exactly_once::FORMAT;
use super::outcome;
use crate::codec::{RecordReader, RecordWriter};
use bytes::Bytes;
use oarlock_types::command::CommandResult;

/// Format of an [`IdempotentOutcome`] that has a checksum.
const FORMAT_WITH_CHECKSUM: u8 = 2;

/// The outcome of a request with an idempotency key.
pub(crate) struct IdempotentOutcome {
    pub(crate) forget_at_ms: u64,
    /// Checksum of the request; zero for none.
    pub(super) checksum: u64,
    pub(crate) outcome: CommandResult,
}

impl IdempotentOutcome {
    pub(super) fn encode(forget_at_ms: u64, checksum: u64, outcome: &Bytes) -> Bytes {
        let format = if checksum == 0 { FORMAT } else { FORMAT_WITH_CHECKSUM };
        let mut writer = RecordWriter::new(format, outcome.len() + 15);
        writer.number(forget_at_ms);
        if checksum != 0 {
            writer.number(checksum);
        }
        writer.raw(outcome);
        writer.finish()
    }

    pub(crate) fn decode(record: &Bytes) -> Self {
        let has_checksum = record.first() == Some(&FORMAT_WITH_CHECKSUM);
        let format = if has_checksum { FORMAT_WITH_CHECKSUM } else { FORMAT };
        let mut reader = RecordReader::new("idempotency key", format, record);
        let forget_at_ms = reader.number();
        let checksum = if has_checksum { reader.number() } else { 0 };
        Self { forget_at_ms, checksum, outcome: outcome::decode(&reader.rest()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Rejection;

    #[test]
    fn only_an_outcome_with_a_checksum_has_the_second_format() {
        let outcome = outcome::encode(&Err(Rejection::KeyEmpty));
        for (checksum, head) in [(0, &[1, 9][..]), (300, &[2, 9, 0xac, 2])] {
            let record = IdempotentOutcome::encode(9, checksum, &outcome);
            assert_eq!(record, [head, &outcome].concat());
            assert_eq!(IdempotentOutcome::decode(&record).checksum, checksum);
        }
    }
}
