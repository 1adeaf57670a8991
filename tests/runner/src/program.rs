//! Test programs, as cargo describes them.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

/// A compiled test program.
pub struct TestProgram {
    /// Name of cargo's target: that of the file in `tests`, or of the crate for its unit tests.
    pub name: String,
    pub executable: PathBuf,
    /// Directory of the package, in which cargo would run the program.
    pub package: PathBuf,
    pub tests: Vec<String>,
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
    /// Returns the test programs that these files of cargo's messages name. Of two builds of one, the later counts.
    pub fn of_builds(builds: &[PathBuf]) -> Result<Vec<Self>, Box<dyn Error>> {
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
        by_source.into_values().map(Self::list).collect()
    }

    /// Asks the program for the names of its tests.
    fn list(artifact: Artifact) -> Result<Self, Box<dyn Error>> {
        let Artifact { manifest_path, target, executable, .. } = artifact;
        let listing = Command::new(&executable).args(["--list", "--format=terse"]).output();
        let listing = listing.map_err(|error| format!("{}: {error}", executable.display()))?;
        if !listing.status.success() {
            let errors = String::from_utf8_lossy(&listing.stderr);
            return Err(format!("{} does not list its tests: {errors}", executable.display()).into());
        }
        let lines = String::from_utf8(listing.stdout)?;
        let tests = lines.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect();
        Ok(Self { name: target.name, executable, package: manifest_path.with_file_name(""), tests })
    }

    /// Returns whether each test gets a process of its own. Tests of other programs are short, or share their servers.
    pub fn is_end_to_end(&self) -> bool {
        self.name.starts_with("e2e_")
    }
}
