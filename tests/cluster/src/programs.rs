//! Finds the programs that tests start.

use std::path::PathBuf;

/// Returns the path of a program of this workspace. It is in the directory that `TEST_PROGRAMS` names, or else was built
/// beside the running test.
///
/// # Panics
/// If it is not built.
pub fn binary(name: &str) -> PathBuf {
    let path = programs().join(name);
    assert!(path.is_file(), "{} is not built; `make test` builds it", path.display());
    path
}

/// Returns the directory of this workspace's programs.
pub fn programs() -> PathBuf {
    if let Some(directory) = std::env::var_os("TEST_PROGRAMS") {
        return directory.into();
    }
    let test = std::env::current_exe().expect("a running program has a path");
    let directory = test.parent().expect("a program is in a directory");
    // Cargo puts tests and examples one directory below the programs.
    let is_below = directory.ends_with("deps") || directory.ends_with("examples");
    if is_below { directory.with_file_name("") } else { directory.to_owned() }
}

/// Returns the path of the previous release's `oarlockd` from `OARLOCK_PREVIOUS`. Skips the running test if the
/// variable is not set.
///
/// # Panics
/// If there is no program at this path, or the test must not be skipped.
pub fn previous() -> Option<PathBuf> {
    let Some(path) = std::env::var_os("OARLOCK_PREVIOUS").filter(|path| !path.is_empty()) else {
        oarlock_skip::skip(
            "previous-release",
            "OARLOCK_PREVIOUS does not name its oarlockd; `make previous` builds it",
        );
        return None;
    };
    let path = PathBuf::from(path);
    assert!(path.is_file(), "OARLOCK_PREVIOUS names {}, which is no program", path.display());
    Some(path)
}
