//! Reads log files that another process is still writing.
//!
//! A member writes its log and its audit log in the background. So a line may appear after the response to the request
//! that caused it, and never appears if the member is killed first. A test must wait for each line that it expects, and
//! must not count the lines of a process that it has killed.

use crate::Polling;
use std::path::Path;

/// Returns the text of a file, without a last line that is only partly written. A missing file counts as empty.
pub fn complete_lines(path: &Path) -> String {
    lines_after(path, 0)
}

/// Waits until one line of a file contains all of `parts`, and returns the file's complete lines.
///
/// # Panics
/// If no such line appears in time.
#[track_caller]
pub fn wait_for_line(path: &Path, parts: &[&str]) -> impl Future<Output = String> {
    wait_after(path, 0, parts.to_vec())
}

/// Like [`complete_lines`], but skips the first `offset` bytes.
pub(crate) fn lines_after(path: &Path, offset: usize) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
    String::from_utf8_lossy(bytes.get(offset..end).unwrap_or_default()).into_owned()
}

/// Like [`wait_for_line`], but skips the first `offset` bytes.
#[track_caller]
pub(crate) fn wait_after(path: &Path, offset: usize, parts: Vec<&str>) -> impl Future<Output = String> {
    let mut polling = Polling::start();
    async move {
        loop {
            let text = lines_after(path, offset);
            if text.lines().any(|line| parts.iter().all(|part| line.contains(part))) {
                return text;
            }
            let message = || format!("no line of {} has {parts:?}:\n{text}", path.display());
            tokio::time::sleep(polling.next_pause(message)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::ServerProcess;
    use std::process::Command;

    #[tokio::test]
    async fn only_a_complete_line_of_the_latest_start_ends_the_wait() {
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&log, "serving at port 1\n").expect("written");
        let mut process = ServerProcess::new(log.path());
        let mut command = Command::new("sh");
        command.args(["-c", "printf serving; sleep 0.3; echo ' at port 2'"]);
        process.start(command, |mut command| command.spawn()).expect("sh runs");
        assert_eq!(process.wait_for_log("serving").await, "serving at port 2\n");
    }
}
