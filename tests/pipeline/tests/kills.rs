//! Runs `pipeline` for a short time: each message must take effect once, and the comparison must find a deliberate bug.

use std::process::{Command, Output, Stdio};

/// Exit code if a database or the broker is not installed, so that nothing was tested.
const NOTHING_TRIED: i32 = 3;

/// Runs `pipeline`. Skips the running test if a database is not installed.
fn run(arguments: &[&str]) -> Option<Output> {
    let mut command = Command::new(oarlock_test_cluster::binary("pipeline"));
    command.arg("run").args(arguments).stderr(Stdio::inherit());
    let output = command.output().expect("it was built for this test");
    if output.status.code() == Some(NOTHING_TRIED) {
        oarlock_skip::skip("databases", "deploy/setup.sh --tests installs them");
        return None;
    }
    Some(output)
}

#[test]
#[ignore = "needs a database or a broker"]
fn every_effect_happens_once_while_everything_is_killed() {
    let Some(output) = run(&["--time=15s", "--pause=1s"]) else { return };
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("each is in both databases once"), "{output:?}");
}

#[test]
#[ignore = "needs a database or a broker"]
fn an_acknowledgement_before_the_commit_is_found() {
    let Some(output) = run(&["--time=20s", "--pause=500ms", "--plant"]) else { return };
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.code() == Some(1) && printed.contains("lost before PostgreSQL"), "{output:?}");
}
