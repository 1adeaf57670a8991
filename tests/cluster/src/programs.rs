//! Builds and finds the programs that tests start.
//!
//! For a test, cargo builds only the programs of the test's own package. Others would be missing, or older than their
//! sources. So a test asks cargo for each program before it first starts it. The targets of make build everything
//! beforehand, and name the directory in `TEST_PROGRAMS`; then no test builds anything.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// Programs that are built with every other one, because tools and scripts look for them in the same directory.
const SERVER_AND_CLI: [&str; 2] = ["oarlockd", "oarlock"];

/// Beginnings of the variables with which cargo describes a test's package. Some build scripts watch them, so a build
/// that inherits them would compile everything again.
const PACKAGE_VARIABLES: [&str; 4] = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "OUT_DIR"];

/// Output of a build command that has succeeded, or the reason why it has not.
type BuildResult = Result<String, String>;

/// Returns the path of an up-to-date program of this workspace, such as `oarlockd` or `examples/fleet`.
///
/// # Panics
/// If it cannot be built.
pub fn binary(name: &str) -> PathBuf {
    let targets = match name.strip_prefix("examples/") {
        Some(example) => format!("--example {example}"),
        None if SERVER_AND_CLI.contains(&name) => String::new(),
        None => format!("--bin {name}"),
    };
    let path = directory_with(&targets).join(name);
    assert!(path.is_file(), "there is no program {}", path.display());
    path
}

/// Returns a directory with all programs and examples of this workspace, up to date.
///
/// # Panics
/// If they cannot be built.
pub fn programs() -> PathBuf {
    directory_with("--bins --examples")
}

/// Returns the path of the previous release's `oarlockd`: `OARLOCK_PREVIOUS`, or else a build from the history.
///
/// # Panics
/// If there is no such program, and it cannot be built.
pub fn previous() -> PathBuf {
    let path = match env::var_os("OARLOCK_PREVIOUS") {
        Some(path) if !path.is_empty() => PathBuf::from(path),
        _ => run_once(in_checkout("make").args(["--silent", "--no-print-directory", "previous"])).into(),
    };
    assert!(path.is_file(), "the previous release is not at {}", path.display());
    path
}

/// Returns the root directory of the checkout.
///
/// # Panics
/// If the program was not started by cargo.
pub fn root() -> PathBuf {
    // Read at run time, because several checkouts may share compiled tests.
    let package = env::var_os("CARGO_MANIFEST_DIR").expect("cargo names the directory of the package");
    let package = PathBuf::from(package).canonicalize().expect("the package is there");
    let root = package.ancestors().find(|directory| directory.join("Cargo.lock").is_file());
    root.expect("the package is in a workspace").to_owned()
}

/// Builds these targets of cargo in the profile of the running test, and returns the directory of the programs.
fn directory_with(targets: &str) -> PathBuf {
    if let Some(directory) = env::var_os("TEST_PROGRAMS") {
        return directory.into();
    }

    // A test is at TARGET/PROFILE/deps/NAME, and the programs are in TARGET/PROFILE.
    let test = env::current_exe().expect("a running program has a path");
    let directory = test.ancestors().nth(2).expect("a test is in the directory of a profile");
    let profile = directory.file_name().expect("a profile has a name");
    let profile = if profile == "debug" { OsStr::new("dev") } else { profile };

    // With the whole workspace and an example, libraries have the features of `cargo test`, and are not compiled again.
    // `make quick` passes its own choice of features for the same reason.
    let mut cargo = in_checkout(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--workspace", "--example", "ask_member"]);
    cargo.args(env::var("TEST_CARGO_FLAGS").unwrap_or_default().split_whitespace());
    cargo.arg("--profile").arg(profile);

    // With `--target`, the test is at TARGET/TRIPLE/PROFILE/deps/NAME instead.
    let mut target = directory.parent().expect("a profile's directory is in another");
    if let Some(triple) = target.file_name().filter(|name| name.to_string_lossy().contains("-unknown-linux-"))
    {
        cargo.arg("--target").arg(triple);
        target = target.parent().expect("it has a name, so it is in another directory");
    }
    cargo.arg("--target-dir").arg(target);

    cargo.args(SERVER_AND_CLI.iter().flat_map(|name| ["--bin", name])).args(targets.split_whitespace());
    run_once(&mut cargo);

    directory.to_owned()
}

/// Returns a command that does not inherit the settings of whoever runs the tests, such as `OARLOCK_USER`.
pub(crate) fn without_settings(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if ["OARLOCK_", "ETCD_", "ETCDCTL_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns a command that runs as if it were typed in the root of the checkout.
fn in_checkout(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root()).stderr(Stdio::inherit());
    for (name, _) in env::vars_os() {
        if PACKAGE_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a build command, unless this process has run it before, and returns its output. Only tests that need the same
/// build wait for it, because the others may have timeouts running.
fn run_once(command: &mut Command) -> String {
    static BUILDS: Mutex<BTreeMap<String, Arc<OnceLock<BuildResult>>>> = Mutex::new(BTreeMap::new());
    let words: Vec<_> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
    let line = words.join(OsStr::new(" ")).to_string_lossy().into_owned();
    let build =
        BUILDS.lock().unwrap_or_else(PoisonError::into_inner).entry(line.clone()).or_default().clone();

    let result = build.get_or_init(|| match command.output() {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        }
        Ok(output) => Err(output.status.to_string()),
        Err(error) => Err(error.to_string()),
    });
    result.clone().unwrap_or_else(|reason| panic!("`{line}` has failed: {reason}"))
}
