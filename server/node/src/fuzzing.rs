//! Shared code of this crate's fuzz targets, which `tests/fuzz` runs.
//!
//! Random bytes never match a checksum. So a target writes valid data and damages it as the input says, or it puts
//! bytes of the input behind a valid checksum.

/// Maximum number of changes to one file. With many more, the fuzzer could write a checksum that it has seen in a
/// comparison, and so make a valid record that was never written.
const CHANGES_MAX: u8 = 3;

/// Input of a fuzz target, which is read from the front. After its end, all numbers are zero.
pub struct FuzzInput<'i>(pub &'i [u8]);

impl<'i> FuzzInput<'i> {
    /// Takes one byte.
    pub fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    /// Takes a number from one byte. It is small, or just below the maximum.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            byte @ 0xf0.. => u64::MAX - u64::from(0xff - byte),
            byte => u64::from(byte % 16),
        }
    }

    /// Takes a length of one byte, and that many bytes.
    pub fn chunk(&mut self) -> &'i [u8] {
        let length = usize::from(self.byte()).min(self.0.len());
        self.0.split_off(..length).unwrap_or_default()
    }

    /// Takes a count of up to seven, and that many chunks.
    pub fn chunks(&mut self) -> Vec<&'i [u8]> {
        (0..self.byte() % 8).map(|_| self.chunk()).collect()
    }

    /// Takes a count of changes, and makes them: a changed byte, a range of zeros, or a cut. The remaining bytes stay
    /// at their offsets.
    pub fn damage_in_place(&mut self, file: &mut Vec<u8>) {
        self.change(file, 3);
    }

    /// Does the same as [`damage_in_place`](Self::damage_in_place), but may also remove or repeat a range.
    pub fn damage(&mut self, file: &mut Vec<u8>) {
        self.change(file, 5);
    }

    fn change(&mut self, file: &mut Vec<u8>, kinds: u8) {
        for _ in 0..self.byte() % (CHANGES_MAX + 1) {
            let kind = self.byte() % kinds;
            let offset = usize::from(u16::from_le_bytes([self.byte(), self.byte()]));
            let value = self.byte();
            let Some(start) = offset.checked_rem(file.len()) else { return };
            let range = start..file.len().min(start + usize::from(value));
            match kind {
                0 => file[start] ^= value,
                1 => file[range].fill(0),
                2 => file.truncate(start),
                3 => drop(file.drain(range)),
                _ => drop(file.splice(start..start, file[range].to_vec())),
            }
        }
    }
}
