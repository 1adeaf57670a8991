//! Output of the audit log. Other programs may move the file away, for example to archive it; then a new file is
//! created.

use oarlock_base::observe::line_writer::LineWriter;
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use slog::{Logger, warn};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write, stderr};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Interval for checking that the file still exists.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Permissions of the file: only its owner may read the audit log.
const MODE: u32 = 0o600;

/// Destination of the audit log.
pub(super) enum AuditTarget {
    StandardError,
    File(PathBuf),
}

/// The open audit log.
pub(super) struct AuditOutput {
    target: AuditTarget,
    lines: LineWriter<Box<dyn Write + Send>, Arc<AtomicU64>>,
    /// Number of lost lines, including those that were lost in the queue.
    lost: Arc<AtomicU64>,
    /// Device and inode number of the open file.
    identity: Option<(u64, u64)>,
    checked: Instant,
    /// True if a new file was requested.
    reopens: Arc<AtomicBool>,
    logger: Logger,
    warnings: LogRateLimit,
}

impl AuditOutput {
    pub(super) fn open(
        target: AuditTarget,
        (reopens, lost): (Arc<AtomicBool>, Arc<AtomicU64>),
        logger: Logger,
    ) -> io::Result<Self> {
        let (writer, identity) = open(&target)?;
        let (lines, checked) = (LineWriter::new(writer, lost.clone()), Instant::now());
        Ok(Self {
            target,
            lines,
            lost,
            identity,
            checked,
            reopens,
            logger,
            warnings: LogRateLimit::default(),
        })
    }

    /// Number of lines lost so far.
    pub(super) fn lost(&self) -> u64 {
        self.lost.load(Relaxed)
    }

    /// Writes a line in one piece. If that fails, the line is lost and counted, and the result is false.
    pub(super) fn write(&mut self, line: &str) -> bool {
        if self.checked.elapsed() >= CHECK_INTERVAL || self.reopens.load(Relaxed) {
            self.reopen_if_needed();
        }
        // `LineWriter` never returns an error, and only counts lost lines.
        let before = self.lines.lost_here();
        let _ = self.lines.write_all(line.as_bytes());
        self.lines.lost_here() == before
    }

    /// Opens a new file if the old one was moved away, or if that was requested.
    pub(super) fn reopen_if_needed(&mut self) {
        self.checked = Instant::now();
        let AuditTarget::File(path) = &self.target else { return };
        let is_asked = self.reopens.swap(false, Relaxed);
        let is_there = fs::metadata(path).is_ok_and(|file| Some((file.dev(), file.ino())) == self.identity);
        if is_there && !is_asked {
            return;
        }
        match open(&self.target) {
            Ok((writer, identity)) => {
                self.lines = LineWriter::new(writer, self.lost.clone());
                self.identity = identity;
            }
            // The old file is still open, even if it was moved.
            Err(error) if self.warnings.is_time() => {
                warn!(self.logger, "cannot open the audit log anew; its lines go to the old file";
                    "file" => path.display(), "error" => %error);
            }
            Err(_) => {}
        }
    }
}

type OpenedOutput = (Box<dyn Write + Send>, Option<(u64, u64)>);

fn open(target: &AuditTarget) -> io::Result<OpenedOutput> {
    let AuditTarget::File(path) = target else { return Ok((Box::new(stderr()), None)) };
    let file = open_file(path)?;
    let about = file.metadata()?;
    Ok((Box::new(file), Some((about.dev(), about.ino()))))
}

fn open_file(path: &Path) -> io::Result<File> {
    // Opening a pipe would block until another process reads it.
    let opened = if fs::metadata(path).is_ok_and(|about| about.file_type().is_fifo()) {
        Err(io::Error::other("it is a pipe; name a file, or - for standard error"))
    } else {
        OpenOptions::new().append(true).create(true).mode(MODE).open(path)
    };
    opened.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}
