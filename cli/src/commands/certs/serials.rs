//! Records the serial numbers of all certificates of a directory. A renewed certificate keeps its key, so a revocation
//! must cover the earlier certificates, too.

use super::authority::write_private;
use crate::error::CommandError;
use std::fmt::Write;
use std::io::ErrorKind;
use std::path::Path;

/// File with a line for each certificate: its serial number in hexadecimal, a space, and the name of its file.
const SERIALS_FILE: &str = "serials.txt";

fn read(directory: &Path) -> Result<String, CommandError> {
    let path = directory.join(SERIALS_FILE);
    match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        result => result.map_err(|error| CommandError::local("read", &path, error)),
    }
}

/// Records that `file` has or had the certificate with this serial number.
pub(super) fn record(directory: &Path, file: &str, serial: &[u8]) -> Result<(), CommandError> {
    if of(directory, file)?.iter().any(|known| known == serial) {
        return Ok(());
    }
    let mut text = read(directory)?;
    for byte in serial {
        write!(text, "{byte:02x}").expect("writing to memory succeeds");
    }
    write_private(&directory.join(SERIALS_FILE), format!("{text} {file}\n"))
}

/// Returns the serial numbers of all recorded certificates that `file` has had.
pub(super) fn of(directory: &Path, file: &str) -> Result<Vec<Vec<u8>>, CommandError> {
    let parse = |hex: &str| {
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
        bytes.collect::<Option<Vec<u8>>>().ok_or_else(|| {
            CommandError::Local(format!(
                "{}: {hex:?} is no serial number",
                directory.join(SERIALS_FILE).display()
            ))
        })
    };
    let text = read(directory)?;
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.filter(|(_, name)| *name == file).map(|(hex, _)| parse(hex)).collect()
}
