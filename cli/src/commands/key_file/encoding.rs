//! Converts a file from the encodings that editors and shells write to UTF-8, without holding it in memory.

use std::io::{self, BufReader, BufWriter, Cursor, ErrorKind, Read, Seek, Write};

/// Returns the text in UTF-8, without a byte order mark. JSON begins with an ASCII character, so UTF-16 needs no mark.
///
/// # Errors
/// [`ErrorKind::InvalidData`] with the cause if the file is not text, or the error of the file.
pub fn to_utf8(mut file: impl Read + 'static) -> io::Result<Box<dyn Read>> {
    let mut start = Vec::new();
    file.by_ref().take(4).read_to_end(&mut start)?;
    let after = |mark: usize| Cursor::new(start[mark..].to_vec()).chain(file);
    match start.as_slice() {
        [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => Err(invalid("it is in UTF-32; save it as UTF-8")),
        [0x1f, 0x8b, ..] => Err(invalid("it is compressed; use: gunzip <FILE | oarlock import -")),
        [0xef, 0xbb, 0xbf, ..] => Ok(Box::new(after(3))),
        [0xff, 0xfe, ..] => from_utf16(after(2), u16::from_le_bytes),
        [0xfe, 0xff, ..] => from_utf16(after(2), u16::from_be_bytes),
        [1..=0x7f, 0, ..] => from_utf16(after(0), u16::from_le_bytes),
        [0, 1..=0x7f, ..] => from_utf16(after(0), u16::from_be_bytes),
        _ => Ok(Box::new(after(0))),
    }
}

/// Converts UTF-16 into a temporary file.
fn from_utf16(file: impl Read, to_unit: fn([u8; 2]) -> u16) -> io::Result<Box<dyn Read>> {
    let damaged = || invalid("its UTF-16 is cut off or damaged");
    let mut bytes = BufReader::new(file).bytes();
    let mut read_error = None;
    let units = std::iter::from_fn(|| {
        let first = bytes.next()?;
        let second = bytes.next().unwrap_or_else(|| Err(damaged()));
        let unit = first.and_then(|first| Ok(to_unit([first, second?])));
        unit.map_err(|error| read_error = Some(error)).ok()
    });
    let mut converted = BufWriter::new(tempfile::tempfile()?);
    for character in char::decode_utf16(units) {
        converted.write_all(character.map_err(|_| damaged())?.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    if let Some(error) = read_error {
        return Err(error);
    }
    let mut converted = converted.into_inner().map_err(io::IntoInnerError::into_error)?;
    converted.rewind()?;
    Ok(Box::new(converted))
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}
