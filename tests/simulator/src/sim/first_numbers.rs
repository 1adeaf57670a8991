//! The numbers with which a simulated cluster starts. Scenarios use high ones to reach the limits of their types.

use bytes::Bytes;
use oarlock_state::codec::{RecordReader, RecordWriter};

/// Numbers with which a cluster starts, such as the first term.
#[derive(Clone, Copy, Debug)]
pub struct FirstNumbers {
    /// Index of the entry before the first one.
    pub index: u64,
    /// The first term.
    pub term: u64,
    /// Revision before the first change.
    pub revision: u64,
    /// Id of the first session whose id the log chooses.
    pub session: u64,
}

impl FirstNumbers {
    /// Numbers of every new cluster.
    pub const FIRST: Self = Self { index: 1, term: 1, revision: 1, session: 1 };

    /// Writes these numbers into the record of the machine's counters.
    pub(super) fn put_into(self, record: &Bytes) -> Bytes {
        let format = record[0];
        let mut reader = RecordReader::new("counters", format, record);
        let mut found = [0; 7];
        found.iter_mut().for_each(|number| *number = reader.number());
        let sum = reader.wide();
        reader.end();
        (found[0], found[1], found[2], found[5]) = (self.index, self.term, self.revision, self.session);
        let mut writer = RecordWriter::new(format, record.len());
        found.iter().for_each(|number| writer.number(*number));
        writer.wide(sum);
        writer.finish()
    }
}
