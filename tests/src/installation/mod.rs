//! The installation that the manual recommends, as a fixture: three members of `oarlock plan` with TLS, client
//! certificates and authentication, a user for each program, an archiver, Prometheus, and nginx before the console.
//!
//! The fixture types the commands of `docs/install.md`. It has no settings of its own, so it changes with that page.
//!
//! | address | machine |
//! | --- | --- |
//! | 10.0.0.1 to 10.0.0.3 | the members `n1` to `n3` |
//! | 10.0.0.9 | the archiver, Prometheus and nginx |
//! | 10.0.0.4 to 10.0.0.8 | the shell of the test, in which `oarlock` connects as the user `me` |
//!
//! `machines.sh` makes the machines. `ssh root@HOST COMMAND` runs a command on one, and its logs are in
//! `machines/HOST/var/log` below the scratch folder. `$PLAN` is the folder of `oarlock plan`, so
//! `oarlock --config-file $PLAN/user-app.toml` connects as the user `app`.

use crate::documentation::PageRunner;
use crate::documentation::page::Page;
use crate::documentation::terminal::ShellResult;
use crate::root;
use oarlock_test_cluster::{PATIENCE, Polling};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The page whose commands make the installation.
pub const INSTALL_PAGE: &str = "docs/install.md";

/// Sections of the page that start the members, and turn authentication on.
const CLUSTER_SECTIONS: [&str; 2] = ["Three members with TLS", "Add users, and turn authentication on"];
/// Sections of the page that set up the machine 10.0.0.9.
const SERVICE_SECTIONS: [&str; 4] = [
    "A machine for the other services",
    "Keep an archive",
    "Scrape the members",
    "Put nginx before the console",
];

/// The recommended installation. All of its processes end when this value is dropped.
pub struct Installation {
    /// The shell on the administrator's machine.
    pub runner: PageRunner,
    scratch: PathBuf,
}

impl Installation {
    /// Installs everything, with files in `scratch`. If this machine lacks something for it, skips the running test
    /// and returns `None`.
    ///
    /// # Panics
    /// If a command of the page fails.
    pub fn start(scratch: &Path) -> Option<Self> {
        for program in ["/usr/sbin/nginx", "/usr/bin/prometheus", "/usr/bin/jq"] {
            if !Path::new(program).exists() {
                let name = program.rsplit('/').next().unwrap_or(program);
                oarlock_skip::skip(name, format!("there is no {program}"));
                return None;
            }
        }
        let mut installation = Self::start_cluster(scratch)?;
        SERVICE_SECTIONS.iter().for_each(|section| installation.follow(section));
        Some(installation)
    }

    /// Like [`start`](Self::start), but leaves the machine 10.0.0.9 empty, which saves some seconds.
    ///
    /// # Panics
    /// If a command of the page fails.
    pub fn start_cluster(scratch: &Path) -> Option<Self> {
        // Some commands of the manual are bulk work, such as a runbook that rewinds four databases.
        let runner = match check_bridges().and_then(|()| PageRunner::new(&root(), scratch, 3 * PATIENCE)) {
            Ok(runner) => runner,
            Err(lacking) => {
                oarlock_skip::skip("namespaces", lacking);
                return None;
            }
        };
        let mut installation = Self { runner, scratch: scratch.to_owned() };
        let machines = scratch.join("machines");
        installation.succeeds(&format!(
            "machines={machines:?}\n\
             tests/src/installation/machines.sh \"$machines\"\n\
             export PATH=$machines/usr/bin:$PATH PLAN=$machines/desk/prod\n\
             cd \"$machines/desk\""
        ));
        CLUSTER_SECTIONS.iter().for_each(|section| installation.follow(section));
        Some(installation)
    }

    /// Types the commands below a heading of the page, and compares their effects with the text.
    ///
    /// # Panics
    /// If the section has no commands, or one of them fails.
    pub fn follow(&mut self, heading: &str) {
        self.follow_page(INSTALL_PAGE, heading);
    }

    /// Like [`follow`](Self::follow), for another page of the manual.
    ///
    /// # Panics
    /// If the section has no commands, or one of them fails.
    pub fn follow_page(&mut self, path: &str, heading: &str) {
        let markdown = std::fs::read_to_string(root().join(path)).expect("the page is in the tree");
        let mut section = Page::parse(path, &markdown);
        section.blocks.retain(|block| block.heading == heading);
        let typed_before = self.runner.typed;
        self.runner.run(&section);
        assert!(self.runner.typed > typed_before, "{path} has no commands below {heading:?}");
        assert!(self.runner.failures.is_empty(), "{}\n{}", self.runner.failures.join("\n"), self.logs());
    }

    /// Runs a command on the administrator's machine.
    pub fn run(&mut self, command: &str) -> ShellResult {
        self.runner.terminal.run("test", command)
    }

    /// Runs a command, and returns its output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn succeeds(&mut self, command: &str) -> String {
        let result = self.run(command);
        assert_eq!(result.code, Some(0), "{command}\n{}\n{}", result.printed, self.logs());
        result.printed
    }

    /// Repeats a command until it succeeds with an output that `is_wanted` accepts, and returns that output.
    ///
    /// # Panics
    /// If that takes too long.
    #[track_caller]
    pub fn wait_for(&mut self, command: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        let mut polling = Polling::start();
        loop {
            let result = self.run(command);
            if result.code == Some(0) && is_wanted(&result.printed) {
                return result.printed;
            }
            std::thread::sleep(
                polling.next_pause(|| format!("{command}\n{}\n{}", result.printed, self.logs())),
            );
        }
    }

    /// Returns the last lines of each service's log.
    fn logs(&self) -> String {
        let mut tail = Command::new("sh");
        tail.args(["-c", "tail -v -n 5 machines/10.*/var/log/*.log"]).current_dir(&self.scratch);
        tail.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
    }
}

/// Makes a folder for the files of an installation. Drop it after the installation.
///
/// # Panics
/// If the temporary directory cannot be written.
pub fn scratch() -> TempDir {
    tempfile::Builder::new().prefix("oarlock-pages-").tempdir().expect("the temporary directory is writable")
}

/// Checks that the kernel lets a user connect network namespaces.
fn check_bridges() -> Result<(), String> {
    let links = "ip link add bridge0 type bridge && ip link add host0 type veth peer name eth0";
    let tried =
        Command::new("unshare").args(["--user", "--map-root-user", "--net", "sh", "-c", links]).output();
    let tried = tried.map_err(|error| format!("unshare cannot be run: {error}"))?;
    if tried.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&tried.stderr).trim().to_owned())
    }
}
