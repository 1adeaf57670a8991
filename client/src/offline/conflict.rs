//! Conflicts of conditional writes.
//!
//! A conflict is stored in the cluster, by the transaction that would have made the write. So it is reported exactly
//! once, and a failover that rewinds the write removes the conflict, too.

use super::format::OutboxRecord;
use bytes::Bytes;
use prost::Message;

/// Maximum stored size of the cluster's value, so that the conflict fits into one request.
const THEIRS_BYTES_MAX: usize = 1024 * 1024;

/// Conditional write that found another value than it expected, and changed nothing.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct WriteConflict {
    /// Number of the write.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Key of the write.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// Value that the program wanted to write.
    #[prost(bytes = "bytes", tag = "3")]
    pub ours: Bytes,
    /// Value that the cluster had when the write arrived; `None` if the key did not exist.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub theirs: Option<Bytes>,
    /// True if the cluster's value had more than 1 MiB, and `theirs` is only its start.
    #[prost(bool, tag = "5")]
    pub is_truncated: bool,
}

impl WriteConflict {
    pub(super) fn new(record: &OutboxRecord, theirs: Option<Bytes>) -> Self {
        Self {
            number: record.number,
            key: record.key.clone(),
            ours: record.value.clone(),
            is_truncated: theirs.as_ref().is_some_and(|value| value.len() > THEIRS_BYTES_MAX),
            theirs: theirs.map(|value| value.slice(..value.len().min(THEIRS_BYTES_MAX))),
        }
    }
}
