//! The counters that change with nearly every entry, and their record.

use crate::codec::{RecordReader, RecordWriter};
use crate::digest::{self, DigestSum};
use crate::keys;
use bytes::Bytes;
use oarlock_types::ids::{Index, Revision, Term};
use oarlock_types::level::{Gate, ReleaseLevel};
use oarlock_types::tree::TreeTotals;
use thiserror::Error;

/// Format of the counters' record at release level zero.
const FORMAT_WITHOUT_LEVEL: u8 = 2;
/// Format of the counters' record at the release levels with a single time. Programs that do not know release levels
/// refuse to load it. The digest covers the format, too.
const FORMAT_WITH_LEVEL: u8 = 3;
/// Format of the counters' record from [`Gate::LogTime`] on.
const FORMAT_WITH_TIMES: u8 = 4;
/// Format of the counters' record while the tree has znodes that were counted.
const FORMAT: u8 = 5;

/// The counters that change with nearly every entry: one small record, written once per entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counters {
    /// Index of the last applied entry.
    pub(crate) applied: Index,
    /// Term of the last applied entry.
    pub(crate) term: Term,
    /// Revision of the last transaction that changed data.
    pub(crate) revision: Revision,
    /// Compacted revision: reads below it are rejected. Set by commands in the log, not by the progress of reclaiming.
    pub(crate) compacted: Revision,
    /// Log time of the last entry, in milliseconds.
    pub(crate) log_ms: u64,
    /// Wall time of the last entry; `None` until an entry has had two times. See [`wall_ms`](Self::wall_ms).
    pub(crate) separate_wall_ms: Option<u64>,
    /// Wall time at which the last recovery of this state began to serve; zero for none.
    pub(crate) recovered_ms: u64,
    /// The state was restored, or has lost its other members, and has not chosen its first revision yet.
    pub(crate) is_recovering: bool,
    /// Next session id that the log assigns. All ids that it assigned before are lower.
    pub(crate) next_session: u64,
    /// Log time before which no outcomes expire.
    pub(crate) next_forget_ms: u64,
    /// The release level.
    pub(crate) level: ReleaseLevel,
    /// Size of the tree, counted from [`Gate::ZooKeeper`] on.
    pub(crate) tree: TreeTotals,
    /// Digest of all other records that count in it.
    pub(crate) sum: DigestSum,
}

impl Counters {
    /// The counters of an empty state.
    pub(crate) const FRESH: Self = Self {
        applied: Index(0),
        term: Term(0),
        revision: Revision(1),
        compacted: Revision(0),
        log_ms: 0,
        separate_wall_ms: None,
        recovered_ms: 0,
        is_recovering: false,
        next_session: 1,
        next_forget_ms: u64::MAX,
        level: ReleaseLevel(0),
        tree: TreeTotals { znodes: 0, ephemerals: 0, bytes: 0 },
        sum: DigestSum(0),
    };

    fn write(&self) -> RecordWriter {
        let format = match self.level {
            ReleaseLevel::FIRST => FORMAT_WITHOUT_LEVEL,
            _ if self.tree != TreeTotals::default() => FORMAT,
            level if level.allows(Gate::LogTime) => FORMAT_WITH_TIMES,
            _ => FORMAT_WITH_LEVEL,
        };
        let mut writer = RecordWriter::new(format, 80);
        writer.number(self.applied.get());
        writer.number(self.term.get());
        writer.number(self.revision.get());
        writer.number(self.compacted.get());
        writer.number(self.log_ms);
        writer.number(self.next_session);
        writer.number(self.next_forget_ms);
        if format >= FORMAT_WITH_LEVEL {
            writer.number(self.level.get().into());
        }
        if format >= FORMAT_WITH_TIMES {
            writer.number(self.separate_wall_ms.unwrap_or(0));
            writer.number(self.recovered_ms);
            writer.flag(self.is_recovering);
        }
        if format >= FORMAT {
            writer.number(self.tree.znodes);
            writer.number(self.tree.ephemerals);
            writer.number(self.tree.bytes);
        }
        writer
    }

    /// Encodes the record.
    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = self.write();
        writer.wide(self.sum.0);
        writer.finish()
    }

    /// Decodes the record.
    ///
    /// # Errors
    /// A newer program wrote it.
    pub(crate) fn decode(record: &Bytes) -> Result<Self, LoadError> {
        let found = record.first().copied().unwrap_or(0);
        if !(FORMAT_WITHOUT_LEVEL..=FORMAT).contains(&found) {
            return Err(LoadError::Format { found, known: FORMAT });
        }
        let mut reader = RecordReader::new("counters", found, record);
        let counters = Self {
            applied: Index(reader.number()),
            term: Term(reader.number()),
            revision: Revision(reader.number()),
            compacted: Revision(reader.number()),
            log_ms: reader.number(),
            next_session: reader.number(),
            next_forget_ms: reader.number(),
            level: ReleaseLevel(if found >= FORMAT_WITH_LEVEL { reader.number32() } else { 0 }),
            separate_wall_ms: (found >= FORMAT_WITH_TIMES)
                .then(|| reader.number())
                .filter(|wall_ms| *wall_ms != 0),
            recovered_ms: if found >= FORMAT_WITH_TIMES { reader.number() } else { 0 },
            is_recovering: found >= FORMAT_WITH_TIMES && reader.flag(),
            tree: if found >= FORMAT {
                TreeTotals { znodes: reader.number(), ephemerals: reader.number(), bytes: reader.number() }
            } else {
                TreeTotals::default()
            },
            sum: DigestSum(reader.wide()),
        };
        reader.end();
        if counters.level > ReleaseLevel::KNOWN {
            return Err(LoadError::Level { found: counters.level, known: ReleaseLevel::KNOWN });
        }
        Ok(counters)
    }

    /// Returns the digest of the whole state: of all records that count in it, and of these counters.
    pub(crate) fn digest(&self) -> u128 {
        let own = digest::digest_of(keys::COUNTERS, &self.write().finish());
        self.sum.0.wrapping_add(own)
    }
}

/// A stored state that this program cannot use.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum LoadError {
    /// The record has a format that this program does not know.
    #[error(
        "the state has format {found}, and this program reads formats up to {known}: upgrade this member. Nothing is lost"
    )]
    Format {
        /// The format of the record.
        found: u8,
        /// The newest format that this program reads.
        known: u8,
    },
    /// The cluster's release level is higher than this program supports.
    #[error(
        "the state has release level {found}, and this program knows levels up to {known}: upgrade this member. Nothing is lost"
    )]
    Level {
        /// The cluster's level.
        found: ReleaseLevel,
        /// The highest level that this program supports.
        known: ReleaseLevel,
    },
    /// The state has records, but not the counters that belong to them.
    #[error(
        "the state holds records but not {record}; it is damaged: move the data directory aside, and run `oarlock member replace NAME`"
    )]
    Missing {
        /// Name of the missing record.
        record: &'static str,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_are_pinned() {
        let old = Counters { revision: Revision(2), next_forget_ms: 4, sum: DigestSum(5), ..Counters::FRESH };
        let mut bytes = b"\x02\x00\x00\x02\x00\x00\x01\x04\x05".to_vec();
        bytes.resize(bytes.len() + 15, 0);
        assert_eq!(old.encode(), bytes);
        assert_eq!(Counters::decode(&old.encode()), Ok(old));
        let new = Counters { level: ReleaseLevel(1), ..old };
        bytes[0] = 3;
        bytes.insert(8, 1);
        assert_eq!(new.encode(), bytes);
        assert_eq!(Counters::decode(&new.encode()), Ok(new));
        assert_ne!(new.digest(), old.digest(), "members of different levels must notice");
        let times = Counters { separate_wall_ms: Some(6), recovered_ms: 7, is_recovering: true, ..old };
        let with_times = Counters { level: Gate::LogTime.level(), ..times };
        assert_eq!(with_times.encode()[..13], *b"\x04\x00\x00\x02\x00\x00\x01\x04\x04\x06\x07\x01\x05");
        assert_eq!(Counters::decode(&with_times.encode()), Ok(with_times));
        let with_tree = Counters { tree: TreeTotals { znodes: 8, ephemerals: 9, bytes: 10 }, ..with_times };
        assert_eq!(with_tree.encode()[..16], *b"\x05\0\0\x02\0\0\x01\x04\x04\x06\x07\x01\x08\x09\x0a\x05");
        assert_eq!(Counters::decode(&with_tree.encode()), Ok(with_tree));
    }

    #[test]
    fn the_state_of_a_later_program_is_refused() {
        let later = Counters { level: ReleaseLevel(ReleaseLevel::KNOWN.get() + 1), ..Counters::FRESH };
        let refused = Counters::decode(&later.encode()).expect_err("its level is unknown");
        assert!(refused.to_string().contains("upgrade this member"), "{refused}");
    }
}
