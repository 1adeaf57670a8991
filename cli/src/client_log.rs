//! Prints the warnings of the client library, such as a move to another cluster.

use log::{Level, LevelFilter, Log, Metadata, Record};
use oarlock_client::UNREACHABLE_LOG_TARGET;

struct ClientWarnings;

/// Sends the library's warnings to standard error from now on.
pub fn print_warnings() {
    if log::set_logger(&ClientWarnings).is_ok() {
        log::set_max_level(LevelFilter::Warn);
    }
}

impl Log for ClientWarnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // Each command reports an unreachable cluster in its own way.
        let target = metadata.target();
        metadata.level() <= Level::Warn
            && target.starts_with("oarlock_client")
            && target != UNREACHABLE_LOG_TARGET
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            eprintln!("warning: {}", record.args());
        }
    }

    fn flush(&self) {}
}
