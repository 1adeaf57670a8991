//! Checks the documents that the packages contain: the manual, and the man pages.

use oarlock_test_cluster::binary;
use oarlock_tests::documentation::page::pages;
use oarlock_tests::root;
use std::path::Path;
use std::process::Command;

fn run_script(name: &str, arguments: &[&Path]) {
    let output = Command::new(root().join("deploy/packages").join(name)).args(arguments).output();
    let output = output.expect("the tests of the manual need Python");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn the_installed_manual_has_every_page_and_what_it_links_to() {
    let folder = tempfile::tempdir().expect("the temporary directory is writable");
    run_script("manual.py", &[folder.path()]);
    let mut links = 0;
    for page in pages(&root()) {
        let copy = folder.path().join(&page.path);
        let text = std::fs::read_to_string(&copy).unwrap_or_else(|_| panic!("{} is missing", page.path));
        for rest in text.split("](").skip(1) {
            let link = rest.split([')', '#']).next().unwrap_or_default();
            let is_in_checkout = root().join(&page.path).with_file_name(link).exists();
            assert!(!is_in_checkout || copy.with_file_name(link).exists(), "{}: {link}", page.path);
            links += usize::from(is_in_checkout);
        }
    }
    assert!(links > 100, "the links were not found");
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn every_command_has_a_man_page() {
    let folder = tempfile::tempdir().expect("the temporary directory is writable");
    run_script("man_pages.py", &[&binary("oarlock"), folder.path()]);
    let page = |name: &str| std::fs::read_to_string(folder.path().join(name)).expect(name);
    assert!(std::fs::read_dir(folder.path()).expect("it exists").count() > 160);
    let top = page("oarlock.1");
    for part in [".BR oarlock-lock (1)", r"\-\-endpoints <", ".SH EXIT CODES", "/usr/share/doc/oarlock"] {
        assert!(top.contains(part), "{part}: {top}");
    }
    let run = page("oarlock-lock-run.1");
    assert!(run.contains(".TP\n\\fB\\&\\-\\-try\\fR\n") && run.contains(".SH EXAMPLES"), "{run}");
}
