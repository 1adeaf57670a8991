//! Short runs of the measurements. They assert only what holds on a machine of any speed.

use std::process::{Command, Output};

/// Runs `oarlock-jepsen`. Returns `None` if the test is skipped.
fn measure(arguments: &str) -> Option<Output> {
    if let Err(lacking) = oarlock_faults::net::probe() {
        oarlock_skip::skip("namespaces", lacking);
        return None;
    }
    let mut command = Command::new(oarlock_test_cluster::binary("oarlock-jepsen"));
    Some(command.args(arguments.split(' ')).output().expect("the program of this crate can be started"))
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_cluster_under_light_load_is_measured_and_answers_every_call() {
    let Some(output) = measure("leader-changes --seconds 2 --at-most 1000") else { return };
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.starts_with("leader changes in 2 s: "), "{output:?}");
    assert!(report.ends_with(", 0 failed\n") && !report.contains("p99 failed"), "{report}");
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_server_that_does_not_start_is_an_error_with_its_message() {
    let Some(output) = measure("leader-changes --seconds 1 --flag=--no-such-flag") else { return };
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("n1 does not serve"), "{output:?}");
}

/// The exit code says whether all checks have passed. Times are only printed.
#[test]
#[ignore = "needs a quiet machine"]
fn each_of_two_sites_is_killed_and_only_the_listed_writes_are_lost() {
    let Some(output) = measure("sites site-loss --kills 2 --rate 200") else { return };
    let (report, log) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && report.contains("| kills | 2 |"), "{report}\n{log}");
}
