//! File format of saved snapshots: frames with chained checksums, which reveal a changed byte as well as a lost,
//! duplicated or moved frame.
//!
//! A stream is `magic (8 bytes), format (u32), frame…`, and a frame is `length (u32), crc32 (u32), payload`. The
//! calculation of each checksum starts from the previous one. The first byte of the payload is its type; the last
//! frame has the type [`END_FRAME`]. Numbers are little-endian.

use super::StorageError;
use crc32fast::Hasher;
use std::io::{self, Read, Write};
use thiserror::Error;

/// Type of the frame that ends a stream.
pub(super) const END_FRAME: u8 = b'E';
/// Size limit of a frame, in bytes. The largest records are far smaller.
const FRAME_BYTES_MAX: usize = 64 << 20;
/// Size in bytes at which a frame should be written.
pub(super) const FRAME_BYTES_TARGET: usize = 1 << 20;
const FORMAT: u32 = 1;

/// A stream cannot be read or written, or is damaged.
#[derive(Debug, Error)]
pub enum StreamError {
    /// Reading or writing failed.
    #[error("cannot {action} the snapshot: {source}")]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is of another type.
    #[error("this is no {expected}: it begins with other bytes. Choose a file that Oarlock saved")]
    Foreign {
        /// Name of the expected type.
        expected: &'static str,
    },
    /// The stream has the format of another release.
    #[error(
        "the snapshot has format {format}, and this release reads format {FORMAT}. Use the release that wrote it"
    )]
    Format {
        /// Number of that format.
        format: u32,
    },
    /// The end of the stream is missing.
    #[error(
        "the snapshot ends at byte {offset}, before its end mark: it was cut off while saved or copied. Use a complete copy"
    )]
    Truncated {
        /// Length of the existing part.
        offset: u64,
    },
    /// The content does not match its checksum, or makes no sense.
    #[error("the snapshot is damaged at byte {offset}: {what}. Use another copy")]
    Damaged {
        /// Position of the damage.
        offset: u64,
        /// Description of the damage.
        what: String,
    },
    /// The local storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Writes a stream.
pub(super) struct StreamWriter<'a> {
    out: &'a mut dyn Write,
    chain: u32,
}

impl<'a> StreamWriter<'a> {
    /// Begins a stream. `magic` identifies its type.
    pub(super) fn new(out: &'a mut dyn Write, magic: &[u8; 8]) -> Result<Self, StreamError> {
        let mut writer = Self { out, chain: crc32fast::hash(magic) };
        writer.put(magic)?;
        writer.put(&FORMAT.to_le_bytes())?;
        Ok(writer)
    }

    /// Writes a frame. The first byte of `payload` is its type.
    pub(super) fn frame(&mut self, payload: &[u8]) -> Result<(), StreamError> {
        assert!(payload.len() <= FRAME_BYTES_MAX, "a frame of {} bytes", payload.len());
        self.chain = checksum(self.chain, payload);
        self.put(&(payload.len() as u32).to_le_bytes())?;
        self.put(&self.chain.to_le_bytes())?;
        self.put(payload)
    }

    /// Writes the end frame and flushes the output.
    pub(super) fn end(mut self) -> Result<(), StreamError> {
        self.frame(&[END_FRAME])?;
        self.flush()
    }

    pub(super) fn flush(&mut self) -> Result<(), StreamError> {
        self.out.flush().map_err(|source| StreamError::Io { action: "write", source })
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), StreamError> {
        self.out.write_all(bytes).map_err(|source| StreamError::Io { action: "write", source })
    }
}

/// Reads a stream.
pub(super) struct StreamReader<'a> {
    input: &'a mut dyn Read,
    chain: u32,
    offset: u64,
}

impl<'a> StreamReader<'a> {
    /// Begins to read a stream of the type that `magic` identifies. `expected` is the type's name in error messages.
    pub(super) fn new(
        input: &'a mut dyn Read,
        magic: &[u8; 8],
        expected: &'static str,
    ) -> Result<Self, StreamError> {
        let mut reader = Self { input, chain: crc32fast::hash(magic), offset: 0 };
        let mut found = [0; 8];
        match reader.take(&mut found) {
            Err(StreamError::Truncated { .. }) => return Err(StreamError::Foreign { expected }),
            read => read?,
        }
        if &found != magic {
            return Err(StreamError::Foreign { expected });
        }
        match reader.number()? {
            FORMAT => Ok(reader),
            format => Err(StreamError::Format { format }),
        }
    }

    /// Reads the next frame. Returns its type and the rest of its payload, or `None` after the end frame.
    pub(super) fn frame(&mut self) -> Result<Option<(u8, Vec<u8>)>, StreamError> {
        let start = self.offset;
        let length = self.number()? as usize;
        let crc = self.number()?;
        if length == 0 || length > FRAME_BYTES_MAX {
            return Err(damaged(start, format!("a part claims to have {length} bytes")));
        }
        let mut payload = vec![0; length];
        self.take(&mut payload)?;
        self.chain = checksum(self.chain, &payload);
        if self.chain != crc {
            return Err(damaged(start, "a part does not match its checksum"));
        }
        let kind = payload.remove(0);
        Ok((kind != END_FRAME).then_some((kind, payload)))
    }

    /// Creates an error about the frame that was just read.
    pub(super) fn refuse(&self, what: impl Into<String>) -> StreamError {
        damaged(self.offset, what)
    }

    fn number(&mut self) -> Result<u32, StreamError> {
        let mut bytes = [0; 4];
        self.take(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    fn take(&mut self, buffer: &mut [u8]) -> Result<(), StreamError> {
        match self.input.read_exact(buffer) {
            Ok(()) => {
                self.offset += buffer.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(StreamError::Truncated { offset: self.offset })
            }
            Err(source) => Err(StreamError::Io { action: "read", source }),
        }
    }
}

fn checksum(chain: u32, payload: &[u8]) -> u32 {
    let mut hasher = Hasher::new_with_initial(chain);
    hasher.update(payload);
    hasher.finalize()
}

fn damaged(offset: u64, what: impl Into<String>) -> StreamError {
    StreamError::Damaged { offset, what: what.into() }
}
