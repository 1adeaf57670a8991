//! Short fixed sequences of an operator's mistakes. `make mistakes` runs generated ones.

use oarlock_test_cluster::{binary, previous};
use std::process::Command;

const SCRIPTS: [&str; 7] = [
    "voters 3; tls; drop-flags; empty n3; repair; flip n1",
    "voters 1; second-site; copy; repair; failover",
    "voters 3; save; restore; force-former n2",
    "voters 3; old-members 1; isolate n3; upgrade n1; force-flag n3",
    "voters 1; second-site; tls; failover; add n3; lead n3; return",
    "voters 1; tls; add n4; restart-all; add n8; revert n1",
    "voters 3; tls; kill n3; move n2; move n1; add n6; lead n6",
];

#[test]
#[ignore = "needs the previous release"]
fn fixed_sequences_pass() {
    if let Err(lacking) = oarlock_faults::net::probe() {
        return oarlock_skip::skip("namespaces", lacking);
    }
    let store = tempfile::tempdir().expect("the temporary directory is writable");

    // The sequences mostly wait, so all run at once. The timeout allows for an overloaded machine.
    let mut command = Command::new(binary("oarlock-jepsen"));
    command.args(["mistakes", "--timeout=60s", &format!("--jobs={}", SCRIPTS.len())]);
    command.arg("--old-oarlockd").arg(previous());
    command.arg(format!("--driver=rust={}", binary("client-driver").display()));
    command.arg("--store").arg(store.path());
    for (number, script) in SCRIPTS.iter().enumerate() {
        let file = store.path().join(number.to_string());
        std::fs::write(&file, script).expect("it can be written");
        command.arg("--script").arg(file);
    }

    // The exit code would also accept a sequence that was excused, and ended early.
    let output = command.output().expect("the program of this crate can be started");
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}{}", String::from_utf8_lossy(&output.stderr));
    let expected = format!("{} passed, 0 failed", SCRIPTS.len());
    assert!(report.contains(&expected), "the logs are in {}", store.keep().display());
}
