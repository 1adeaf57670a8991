//! Checks that the current programs open the data directories and saved files of earlier releases, and finish the work
//! that their applications have left.

use oarlock_test_cluster::binary;
use oarlock_tests::root;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the folder with `oarlockd` and `oarlock`.
fn programs() -> PathBuf {
    let server = binary("oarlockd");
    let programs = server.parent().expect("a program lies in a folder");
    assert_eq!(binary("oarlock").parent(), Some(programs), "they are built together");
    programs.to_owned()
}

/// Runs a script that must succeed, and returns its output.
fn run(script: &mut Command) -> String {
    let output = script.output().expect("the script's interpreter is installed");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{script:?}\n{printed}{}", String::from_utf8_lossy(&output.stderr));
    printed
}

/// Runs a script's check on the folder of each release that has `entry`.
fn check_releases_with(entry: &str, script: &str, arguments: &[&str]) {
    let kept = root().join("tests/kept");
    let folders = std::fs::read_dir(&kept).expect("it is in the tree").flatten().map(|folder| folder.path());
    let folders: Vec<PathBuf> = folders.filter(|folder| folder.join(entry).exists()).collect();
    assert!(folders.contains(&kept.join("0.5.0-final")), "{entry} is only in {folders:?}");

    for folder in folders {
        run(Command::new(kept.join(script)).arg("check").arg(programs()).arg(folder).args(arguments));
    }
}

#[test]
#[ignore = "takes long"]
fn what_earlier_releases_stored_opens_whole() {
    let printed = run(Command::new(root().join("tests/kept/check.sh")).arg(programs()));
    for release in ["55f00a4", "0.2.0", "0.3.0", "0.4.0", "fa60c494", "0.5.0", "0.5.0-final", "first-archive"]
    {
        assert!(printed.contains(&format!("data of {release}")), "{release} was not checked: {printed}");
    }
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn open_set_aside_and_voting_requests_end_and_repeat_no_call() {
    check_releases_with("requests", "durable_requests.py", &[]);
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn unsent_writes_of_an_offline_client_arrive_once() {
    check_releases_with("offline.tar.gz", "offline_client.py", &[]);
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn messages_of_an_outbox_in_sqlite_are_sent() {
    check_releases_with("outbox", "outbox.py", &["sqlite"]);
}

#[test]
#[ignore = "needs a database or a broker"]
fn messages_of_an_outbox_in_postgres_are_sent() {
    let mut versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    if !versions.any(|version| version.path().join("bin/postgres").is_file()) {
        return oarlock_skip::skip("postgresql", "deploy/setup.sh --tests installs it");
    }
    check_releases_with("outbox", "outbox.py", &["postgres"]);
}

#[test]
#[ignore = "needs a database or a broker"]
fn messages_of_an_outbox_in_mariadb_are_sent() {
    if !Path::new("/usr/sbin/mariadbd").is_file() {
        return oarlock_skip::skip("mariadb-server-core", "deploy/setup.sh --tests installs it");
    }
    check_releases_with("outbox", "outbox.py", &["mariadb"]);
}
