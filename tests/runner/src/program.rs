//! Test programs, as cargo describes them.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A compiled test program.
pub struct TestProgram {
    /// Name of cargo's target: that of the file in `tests`, or of the crate for its unit tests.
    pub name: String,
    pub executable: PathBuf,
    /// Directory of the package, in which cargo would run the program.
    pub package: PathBuf,
    pub tests: Vec<TestCase>,
}

/// A test of a program.
pub struct TestCase {
    pub name: String,
    /// The reason in its attribute `ignore`, if it has that.
    pub ignored: Option<String>,
}

/// A line of cargo's output about something that it has compiled.
#[derive(Deserialize)]
struct Artifact {
    manifest_path: PathBuf,
    target: CargoTarget,
    profile: CargoProfile,
    executable: PathBuf,
}

#[derive(Deserialize)]
struct CargoTarget {
    name: String,
    src_path: PathBuf,
}

#[derive(Deserialize)]
struct CargoProfile {
    test: bool,
}

impl TestProgram {
    /// Returns the test programs that the files of cargo's messages in `builds` name, and those in `excluded` do not.
    pub fn of_builds(builds: &[PathBuf], excluded: &[PathBuf]) -> Result<Vec<Self>, Box<dyn Error>> {
        let excluded = tests_by_source(excluded)?;
        let included =
            tests_by_source(builds)?.into_iter().filter(|(source, _)| !excluded.contains_key(source));
        included.map(|(_, artifact)| Self::list(artifact)).collect()
    }

    /// Asks the program for its tests.
    fn list(artifact: Artifact) -> Result<Self, Box<dyn Error>> {
        let Artifact { manifest_path, target, executable, .. } = artifact;
        let mut reasons = ignored_tests(&executable)?;
        let listing = ask(&executable, &["--list", "--format=terse"])?;
        let test = |name: &str| TestCase { name: name.to_owned(), ignored: reasons.remove(name) };
        let tests = names(&listing).map(test).collect();
        Ok(Self { name: target.name, executable, package: manifest_path.with_file_name(""), tests })
    }

    /// Returns whether each test gets a process of its own. Tests of other programs are short, or share their servers.
    pub fn is_end_to_end(&self) -> bool {
        self.name.starts_with("e2e_")
    }
}

/// Returns the test programs in these files of cargo's messages. Of two builds of one program, the later counts.
fn tests_by_source(builds: &[PathBuf]) -> Result<BTreeMap<PathBuf, Artifact>, Box<dyn Error>> {
    let mut by_source = BTreeMap::new();
    for build in builds {
        let messages =
            std::fs::read_to_string(build).map_err(|error| format!("{}: {error}", build.display()))?;
        // Other lines are about libraries, build scripts and the end of the build.
        let artifacts = messages.lines().filter_map(|line| serde_json::from_str::<Artifact>(line).ok());
        for artifact in artifacts.filter(|artifact| artifact.profile.test) {
            by_source.insert(artifact.target.src_path.clone(), artifact);
        }
    }
    Ok(by_source)
}

/// Returns the ignored tests of a program, each with its reason.
fn ignored_tests(executable: &Path) -> Result<BTreeMap<String, String>, Box<dyn Error>> {
    let listing = ask(executable, &["--list", "--format=terse", "--ignored"])?;
    if names(&listing).next().is_none() {
        return Ok(BTreeMap::new());
    }

    // A listing has no reasons. The harness prints them when it is asked to run these tests, and runs none of them.
    let arguments: Vec<&str> = ["--exact", "--color=never"].into_iter().chain(names(&listing)).collect();
    let refusals = ask(executable, &arguments)?;
    let reason_of = |name: &str| {
        let line = refusals.lines().find(|line| line.split(' ').nth(1) == Some(name))?;
        Some(line.split_once(" ... ignored, ")?.1.to_owned())
    };
    Ok(names(&listing).map(|name| (name.to_owned(), reason_of(name).unwrap_or_default())).collect())
}

fn names(listing: &str) -> impl Iterator<Item = &str> {
    listing.lines().filter_map(|line| line.strip_suffix(": test"))
}

/// Runs a test program, and returns its output.
fn ask(executable: &Path, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let output = Command::new(executable).args(arguments).output();
    let output = output.map_err(|error| format!("{}: {error}", executable.display()))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{} does not list its tests: {errors}", executable.display()).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
