//! Use of disk space and of the storage quota, as a member's status shows it.

use oarlock_types::Revision;

/// Size of a member's data without garbage, and the limit that applies to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceUse {
    /// Size of the data.
    pub used_bytes: u64,
    /// Size above which writes are refused.
    pub limit_bytes: u64,
    /// The limit is `--quota-backend-bytes`, and not the disk.
    pub is_quota: bool,
    /// The last compaction whose effect is included.
    pub compacted: Revision,
}

impl SpaceUse {
    /// Use from which space is short, in percent.
    pub const SHORT_PERCENT: u64 = 90;

    /// Used part of the limit, rounded down.
    pub fn percent(self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.limit_bytes.max(1)
    }

    /// Returns true if the data is near its limit, or above it.
    pub fn is_short(self) -> bool {
        self.percent() >= Self::SHORT_PERCENT
    }
}

/// Facts about space in a member's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceStatus {
    /// Size of the data as the quota counts it. Without a quota, the size of the state's files and recent changes.
    pub counted_bytes: u64,
    /// Removals of compacted history are still in memory.
    pub has_unflushed_removals: bool,
    /// The shortage that a majority of the voters has at least.
    pub shortage: Option<SpaceUse>,
    /// The shortage because of which this member has compacted early within the last hour.
    pub compacted_early: Option<SpaceUse>,
    /// True if this member accepts all writes although its disk is full, because the majority has room.
    pub writes_despite_full_disk: bool,
}
