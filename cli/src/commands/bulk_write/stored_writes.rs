//! Planned writes in a file without a name, which only this user can read and which disappears with the process.

use super::PlannedWrite;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

/// Collects writes in a file.
pub struct WriteRecorder {
    file: BufWriter<File>,
    count: u64,
}

impl WriteRecorder {
    /// Creates the file.
    pub fn new() -> io::Result<Self> {
        Ok(Self { file: BufWriter::new(tempfile::tempfile()?), count: 0 })
    }

    /// Appends a write.
    pub fn add(&mut self, write: &PlannedWrite) -> io::Result<()> {
        self.count += 1;
        store(&mut self.file, write)
    }

    /// Returns the writes, in the order in which they were added.
    pub fn finish(self) -> io::Result<StoredWrites> {
        let mut file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        Ok(StoredWrites { file: BufReader::new(file), unread: self.count })
    }
}

/// Iterator over the writes of a [`WriteRecorder`].
pub struct StoredWrites {
    file: BufReader<File>,
    unread: u64,
}

impl Iterator for StoredWrites {
    type Item = io::Result<PlannedWrite>;

    fn next(&mut self) -> Option<Self::Item> {
        self.unread = self.unread.checked_sub(1)?;
        Some(load(&mut self.file))
    }
}

/// Length that stands for a write without a value.
const NO_VALUE: u64 = u64::MAX;

/// Writes the revision, the lengths of key and value, whether the key expires, and then key and value.
fn store(file: &mut impl Write, write: &PlannedWrite) -> io::Result<()> {
    let value_length = write.value.as_ref().map_or(NO_VALUE, |value| value.len() as u64);
    for number in [write.mod_revision, write.key.len() as u64, value_length, write.expires.into()] {
        file.write_all(&number.to_le_bytes())?;
    }
    file.write_all(&write.key)?;
    file.write_all(write.value.as_deref().unwrap_or_default())
}

fn load(file: &mut impl Read) -> io::Result<PlannedWrite> {
    let mut numbers = [[0; 8]; 4];
    file.read_exact(numbers.as_flattened_mut())?;
    let [mod_revision, key_length, value_length, expires] = numbers.map(u64::from_le_bytes);
    let mut read = |length: u64| {
        let mut bytes = vec![0; length as usize];
        file.read_exact(&mut bytes).map(|()| Bytes::from(bytes))
    };
    let key = read(key_length)?;
    let value = (value_length != NO_VALUE).then(|| read(value_length)).transpose()?;
    Ok(PlannedWrite { key, mod_revision, value, expires: expires != 0 })
}
