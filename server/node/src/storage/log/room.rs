//! Reservation of disk space for entries before they are appended. A write that fails closes the log for good, while
//! entries that find no space can be refused.

use super::SegmentedLog;
use super::record::{EMPTY_RECORD_BYTES, record_bytes_for};
use super::segment::SEGMENT_HEADER_BYTES;
use super::spares::FileCreation;

/// Space that no reservation gets. It lasts for hundreds of elections, and for the truncation that frees segments.
const MARGIN_BYTES: u64 = 64 << 10;
/// Size of the header and the end record of a segment.
const FRAME_BYTES: u64 = (SEGMENT_HEADER_BYTES + EMPTY_RECORD_BYTES) as u64;

impl SegmentedLog {
    /// Size of the largest record that fits into the last segment.
    pub(super) fn bytes_left(&self) -> u64 {
        let capacity = self.segments.back().map_or(0, |segment| segment.capacity);
        capacity.saturating_sub(self.end + (self.buffer.len() + EMPTY_RECORD_BYTES) as u64)
    }

    /// Size of a segment that begins with a record of this size.
    pub(super) fn segment_bytes_for(&self, record_bytes: u64) -> u64 {
        self.options.segment_bytes.max(record_bytes + FRAME_BYTES)
    }

    /// Makes sure that a file is ready for each segment that these entries and the margin would begin.
    pub(super) fn reserve_files(&mut self, entry_bytes: &mut dyn Iterator<Item = usize>) -> bool {
        let margin_bytes = MARGIN_BYTES.min(self.options.segment_bytes / 16);
        let records = entry_bytes.map(|bytes| record_bytes_for(bytes) as u64).chain([margin_bytes]);

        let mut usual_files = 0;
        let mut large_files = Vec::new();
        let mut left = self.bytes_left();
        for record_bytes in records {
            if record_bytes > left {
                let file_bytes = self.segment_bytes_for(record_bytes);
                if file_bytes == self.options.segment_bytes {
                    usual_files += 1;
                } else {
                    large_files.push(file_bytes);
                }
                left = file_bytes - FRAME_BYTES;
            }
            left -= record_bytes;
        }

        // Refused entries come again in every round. Only `reserve_segment` asks a full disk again.
        let creation = if self.is_exhausted { FileCreation::Forbidden } else { FileCreation::Allowed };
        self.spares.reserve_usual(&*self.disk, usual_files, creation)
            && self.spares.reserve_large(&*self.disk, large_files, creation)
    }
}
