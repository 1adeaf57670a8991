//! Reads the requests about alarms from a stream of a member's newest log segments.

use super::entry::alarm_request;
use super::segment::SegmentReader;
use super::{CHECKSUM_RECORD, ENTRY_RECORD, EntryMessage, METADATA_RECORD, WalOwner};
use crate::damaged;
use prost::Message;
use std::io::{self, Read};

/// Upper bound for the length of a stream, far above that of any log.
const STREAM_BYTES_MAX: u64 = 1 << 36;

/// A logged request about an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmChange {
    /// The alarm CORRUPT is raised for this member id.
    Frozen(u64),
    /// An alarm of any real kind is disarmed for this member id.
    Disarmed(u64),
    /// The alarm NONE is disarmed for this member id. The request has no effect, and serves as a note in the log.
    Withdrawn(u64),
}

/// Reader of consecutive segments of one member's write-ahead log.
pub struct EtcdWalStream<R> {
    /// The member that has written the log.
    pub member_id: u64,
    /// The cluster of that member.
    pub cluster_id: u64,
    input: R,
    checksum: Option<u32>,
}

impl<R: Read> EtcdWalStream<R> {
    /// Reads the header of the first segment.
    ///
    /// # Errors
    /// The input does not begin with a segment.
    pub fn open(mut input: R) -> io::Result<Self> {
        let mut checksum = None;
        let mut records = SegmentReader::new(&mut input, STREAM_BYTES_MAX, &mut checksum);
        let header = (records.next_record()?, records.next_record()?);
        let (Some((CHECKSUM_RECORD, _)), Some((METADATA_RECORD, metadata))) = header else {
            return Err(damaged("the log segment has no header"));
        };

        let WalOwner { member_id, cluster_id } = WalOwner::decode(&*metadata).map_err(damaged)?;
        Ok(Self { member_id, cluster_id, input, checksum })
    }

    /// Returns all requests about alarms, also those that were never committed.
    ///
    /// # Errors
    /// The log is damaged, or the input ends before the zeros that only the newest segment has.
    pub fn alarm_changes(mut self) -> io::Result<Vec<AlarmChange>> {
        let mut records = SegmentReader::new(self.input, STREAM_BYTES_MAX, &mut self.checksum);
        let mut changes = Vec::new();
        while let Some((kind, data)) = records.next_record()? {
            if kind == ENTRY_RECORD {
                let entry = EntryMessage::decode(&*data).map_err(damaged)?;
                if entry.kind == 0 {
                    changes.extend(alarm_request(&entry.data));
                }
            }
        }
        Ok(changes)
    }
}
