//! Tests with generated files, and with snapshots of real servers.

mod directories;
mod files;

use crate::{EtcdDatabase, OpenEvent};
use std::path::PathBuf;

/// Returns the database and the warnings, or the reason for the refusal.
fn open(sources: &[PathBuf]) -> Result<(EtcdDatabase, String), String> {
    let scratch = tempfile::tempdir().unwrap();
    let mut warnings = String::new();
    let database = crate::open(sources, scratch.path(), &mut |event| match event {
        OpenEvent::Warning(warning) => warnings += warning,
        OpenEvent::Progress { done, total } => assert!(done <= total),
        OpenEvent::Reading(_) => {}
    });

    assert_eq!(scratch.path().read_dir().unwrap().count(), 0);
    database.map(|database| (database, warnings)).map_err(|error| error.reason)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, String>, cause: &str) {
    let Err(reason) = result else { panic!("accepted, but expected: {cause}") };
    assert!(reason.contains(cause), "{reason}\nexpected: {cause}");
}
