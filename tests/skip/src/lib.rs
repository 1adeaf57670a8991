//! Skips tests whose requirements this machine does not meet, or makes them fail where no test may be skipped.
//!
//! Rust's test harness would count a skipped test as passed. So a test with a requirement is marked with `#[ignore]`,
//! and only `run-tests`, which counts skips, lets it skip. Under `cargo test -- --ignored` it fails, and names what is
//! missing.
//!
//! With `OARLOCK_REQUIRE=all`, as in CI, a skipped test fails, unless `allowed.txt` in this folder lists the missing
//! requirement with a reason. With `OARLOCK_REQUIRE=fuse,postgresql`, tests that lack one of these requirements fail.

use std::fmt::Display;
use std::io::Write;

/// Environment variable with the requirements that must not be missing.
const REQUIRE: &str = "OARLOCK_REQUIRE";

/// Environment variable that `run-tests` sets for the tests whose skips it counts.
pub const COUNTS_SKIPS: &str = "TEST_COUNTS_SKIPS";

/// Requirements that `all` does not include.
const ALLOWED: &str = include_str!("../allowed.txt");

/// Reports that the running test is skipped because this machine lacks `requirement`, for example `fuse`. The message
/// starts with `skipped:` and is visible although the test passes.
///
/// # Panics
/// If the test must not be skipped.
#[track_caller]
pub fn skip(requirement: &str, reason: impl Display) {
    let required = std::env::var(REQUIRE).unwrap_or_default();
    assert!(
        !is_required(requirement, &required),
        "{requirement} is missing, and {REQUIRE}={required}: {reason}"
    );
    assert!(!would_count_as_passed(), "this test needs {requirement}: {reason}");

    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // Written directly, because the test harness hides the output of passing tests that use macros such as `println`.
    let report = format!("skipped: {requirement}: {test}: {reason}\n");
    std::io::stderr().write_all(report.as_bytes()).expect("standard error is open");
}

/// Returns whether this is a test program whose skips nobody counts. Other programs, such as `pipeline`, have an exit
/// code for a missing requirement.
fn would_count_as_passed() -> bool {
    let is_test = std::env::current_exe().is_ok_and(|program| program.with_file_name("").ends_with("deps"));
    is_test && std::env::var_os(COUNTS_SKIPS).is_none()
}

fn is_required(requirement: &str, required: &str) -> bool {
    required.split(',').any(|name| name == requirement || (name == "all" && !is_allowed(requirement)))
}

fn is_allowed(requirement: &str) -> bool {
    ALLOWED.lines().any(|line| line.split(' ').next() == Some(requirement))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_requires_everything_that_is_not_allowed_to_be_missing() {
        assert!(is_required("postgresql", "all") && !is_required("fuse", "all"));
        assert!(is_required("fuse", "all,fuse") && !is_required("postgresql", "fuse"));
        assert!(!is_required("postgresql", "") && !is_required("fuse", ""));
    }

    #[test]
    #[should_panic(expected = "fuse")]
    fn a_test_that_is_not_marked_as_ignored_cannot_skip() {
        skip("fuse", "there is no such device");
    }

    #[test]
    fn every_allowed_requirement_has_a_reason() {
        for line in ALLOWED.lines().filter(|line| !line.starts_with('#')) {
            let (name, reason) = line.split_once("  ").unwrap_or_default();
            assert!(!name.is_empty() && !reason.trim().is_empty(), "{line:?}");
        }
    }
}
