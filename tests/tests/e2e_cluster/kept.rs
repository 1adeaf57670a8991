//! Checks that the current programs open the data directories and saved files of earlier releases.

use oarlock_test_cluster::binary;
use oarlock_tests::root;
use std::process::Command;

#[test]
fn what_earlier_releases_stored_opens_whole() {
    let (server, client) = (binary("oarlockd"), binary("oarlock"));
    let programs = server.parent().expect("a program lies in a folder");
    assert_eq!(client.parent(), Some(programs), "they are built together");
    let check = root().join("tests/kept/check.sh");
    let output = Command::new(check).arg(programs).output().expect("bash is there");
    let (told, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{told}{errors}");
    for release in ["55f00a4", "0.2.0", "0.3.0", "0.4.0", "fa60c494", "0.5.0", "0.5.0-final", "first-archive"]
    {
        assert!(told.contains(&format!("data of {release}")), "{release} was not checked: {told}");
    }
}
