//! Tests what distinguishes the builds: unoptimized programs say so and are not packed, and only a RocksDB with the right
//! checksum is used. Also tests the scripts that prepare a build.

use oarlock_test_cluster::{Cluster, Oarlock, binary};
use oarlock_tests::root;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

/// Checks that a member's status, its log and `oarlock bench` all say whether it is optimized.
async fn check_member(is_optimized: bool) {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert_eq!(oarlock.json(&["status"])[0]["unoptimized"], !is_optimized);
    assert_eq!(oarlock.run(&["status"]).err.contains("not optimized"), !is_optimized);

    let bench = oarlock.run(&["bench", "put", "--seconds", "1", "--warm-up", "0", "--clients", "1"]);
    assert_eq!(bench.code, 0, "{}", bench.err);
    let warning = bench.err.lines().find(|line| line.contains("not optimized")).unwrap_or_default();
    assert_eq!(warning.contains("member n1"), !is_optimized, "{}", bench.err);
    assert_eq!(warning.contains("this oarlock"), cfg!(debug_assertions), "{}", bench.err);

    let log = member.wait_for_log("serving clients").await;
    assert_eq!(log.contains("not optimized"), !is_optimized, "{log}");
}

/// Returns whether `oarlockd` contains the checks of the standard library that only builds for development have.
fn server_has_debug_checks() -> bool {
    let search = Command::new("grep")
        .args(["-qF", "unsafe precondition(s) violated"])
        .arg(binary("oarlockd"))
        .status();
    search.expect("grep is installed").success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unoptimized_programs_say_so() {
    check_member(!server_has_debug_checks()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized build"]
async fn the_optimized_server_has_no_warning() {
    check_member(true).await;
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "needs an unoptimized build: make test")]
fn unoptimized_programs_are_not_packed() {
    let programs = binary("oarlock").with_file_name("");
    let out = tempfile::tempdir().expect("a temporary directory");
    let packed = Command::new(root().join("deploy/packages/build.sh")).arg(programs).arg(out.path()).output();
    let packed = packed.expect("the script can be run");
    let errors = String::from_utf8_lossy(&packed.stderr);
    assert!(!packed.status.success() && errors.contains("is a build for development"), "{errors}");
}

/// Returns a directory for `PATH` that has only these programs.
fn machine_with(tools: &[&str]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for tool in tools {
        let paths = ["/usr/bin", "/bin"].map(|directory| Path::new(directory).join(tool));
        let path = paths.iter().find(|path| path.exists()).expect("every Debian has it");
        symlink(path, directory.path().join(tool)).expect("the directory is ours");
    }
    directory
}

#[test]
fn without_apt_get_the_setup_names_what_is_missing() {
    let tools = machine_with(&["bash", "dirname", "ls", "curl"]);
    let output = Command::new(root().join("deploy/setup.sh")).env("PATH", tools.path()).output();
    let output = output.expect("the script can be run");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains("no apt-get") && errors.contains("g++ make protobuf-compiler"), "{errors}");
    assert!(!errors.contains("curl"), "{errors}");
}

#[test]
fn without_apt_get_the_setup_goes_on_if_the_build_has_its_tools() {
    let tools = machine_with(&["bash", "dirname"]);
    for tool in ["c++", "make", "protoc", "cargo"] {
        symlink("/bin/true", tools.path().join(tool)).expect("the directory is ours");
    }

    // Without `ls`, the script finds no file in Debian's places.
    let output = Command::new(root().join("deploy/setup.sh")).env("PATH", tools.path()).output();
    let output = output.expect("the script can be run");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.contains("libprotobuf-dev"), "{errors}");
}

#[test]
fn the_build_of_another_checkout_is_not_taken_for_current() {
    let target = tempfile::tempdir().expect("a temporary directory");
    let fingerprints =
        ["oarlock-node-1f", "tokio-1f"].map(|name| target.path().join("debug/.fingerprint").join(name));
    let survivors_of_a_claim = || {
        fingerprints.iter().for_each(|path| std::fs::create_dir_all(path).expect("the directory is ours"));
        let status = Command::new(root().join("deploy/claim-target.sh")).arg(target.path()).status();
        assert!(status.expect("the script can be run").success());
        fingerprints.each_ref().map(|path| path.exists())
    };

    std::fs::write(target.path().join("checkout"), "/another\n").expect("the directory is ours");
    assert_eq!(survivors_of_a_claim(), [false, true], "only libraries are reused");
    assert_eq!(survivors_of_a_claim(), [true, true], "the build is now this checkout's");

    let other = tempfile::tempdir().expect("a temporary directory");
    symlink(target.path().join("debug"), other.path().join("debug")).expect("the directory is ours");
    let status = Command::new(root().join("deploy/claim-target.sh")).arg(other.path()).status();
    assert!(
        status.expect("the script can be run").success() && fingerprints[0].exists(),
        "links are not followed"
    );
}

/// Runs the download on a machine whose `mvn` is this script, or that has none. Returns the exit code and the output.
fn download(mvn: Option<&str>) -> (Option<i32>, String) {
    let scratch =
        machine_with(&["bash", "realpath", "uname", "mkdir", "mktemp", "rm", "timeout", "head", "sha256sum"]);
    let tools = scratch.path();
    if let Some(script) = mvn {
        std::fs::write(tools.join("mvn"), format!("#!/bin/sh\n{script}\n")).expect("the directory is ours");
        std::fs::set_permissions(tools.join("mvn"), PermissionsExt::from_mode(0o755)).expect("it is ours");
    }
    let library = tools.join("rocksdb");
    // Tests that a script runs in the background inherit an ignored SIGINT, which a shell cannot trap.
    let mut command = Command::new("/usr/bin/env");
    command.arg("--default-signal=INT").arg(root().join("deploy/download-rocksdb.sh"));
    let output = command.arg(&library).env("PATH", tools).output().expect("the script can be run");
    assert_eq!(std::fs::read_dir(library).into_iter().flatten().count(), 0, "something was stored");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn rocksdb_is_compiled_if_it_cannot_be_downloaded() {
    let (code, output) = download(None);
    assert!(code == Some(3) && output.contains("mvn, which is not installed"), "{code:?} {output}");
    let (code, output) = download(Some("echo no mirror answers; exit 1"));
    assert!(code == Some(3) && output.contains("no mirror answers"), "{code:?} {output}");
}

#[test]
fn a_rocksdb_with_another_checksum_stops_the_build() {
    let (code, output) = download(Some("echo forged >rocksdbjni-11.8.1-linux64.jar"));
    assert!(code == Some(1) && output.contains("SHA-256"), "{code:?} {output}");
}

/// `mvn` handles Ctrl-C itself, and then ends as after a failed download.
#[test]
fn an_interrupted_download_starts_no_compiler() {
    let interrupt_script = "read -r _ _ _ script _ </proc/$PPID/stat; kill -INT $script; exit 130";
    let (code, output) = download(Some(interrupt_script));
    assert_eq!(code, Some(130), "{output}");
}
