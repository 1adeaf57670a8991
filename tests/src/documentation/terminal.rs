//! A shell in private namespaces, and the commands that it runs.

use oarlock_test_cluster::{PATIENCE, programs};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const START_SHELL: &str = include_str!("start-shell.sh");
const NAMESPACES: [&str; 8] =
    ["--user", "--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// Time without output, after the first output, from which a command in the background counts as started.
const QUIET: Duration = Duration::from_secs(1);
/// Time from which a command in the background counts as started if it prints nothing.
const SILENT: Duration = Duration::from_secs(3);

/// A shell. All processes that it has started end with it.
pub struct Terminal {
    shell: Child,
    input: ChildStdin,
    output: Receiver<String>,
    reader: Option<JoinHandle<()>>,
    scratch: PathBuf,
    timeout: Duration,
    typed: usize,
}

/// Exit code and output of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShellResult {
    /// Exit code of the last failed part of the command; 0 if no part failed; `None` if the command did not end in
    /// time.
    pub code: Option<i32>,
    /// Standard output and standard error.
    pub printed: String,
}

/// A command that runs in the background.
#[derive(Clone, Debug)]
pub struct BackgroundCommand {
    printed: PathBuf,
    code: PathBuf,
}

impl Terminal {
    /// Starts a shell in a copy of `checkout`, with its files in `scratch`. Commands in the foreground must end within
    /// `timeout`.
    ///
    /// # Errors
    /// The first requirement that this machine does not meet.
    pub fn open(checkout: &Path, scratch: &Path, timeout: Duration) -> Result<Self, String> {
        let tried = Command::new("unshare").args(NAMESPACES).arg("true").output();
        let tried = tried.map_err(|error| format!("unshare cannot be run: {error}"))?;
        if !tried.status.success() {
            return Err(String::from_utf8_lossy(&tried.stderr).trim().to_owned());
        }
        let programs = &programs();
        let [home, temporary] = ["home", "tmp"].map(|name| scratch.join(name));
        for directory in [&home, &temporary] {
            fs::create_dir(directory).expect("scratch is ours and empty");
        }
        let log = File::create(scratch.join("shell.log")).expect("scratch is ours");
        let mut shell = Command::new("unshare");
        shell
            .args(NAMESPACES)
            .args(["bash", "-c", START_SHELL, "start-shell.sh"])
            .args([scratch, checkout, programs]);
        // The test's own environment, such as the variables of make and cargo, must have no effect.
        shell.env_clear().env("PATH", path()).env("HOME", home).env("TMPDIR", temporary);
        shell.env("LANG", "C.UTF-8").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut shell = shell.spawn().expect("it ran just now");
        let input = shell.stdin.take().expect("it was asked for");
        let out = BufReader::new(shell.stdout.take().expect("it was asked for"));
        let (answer, output) = channel();
        let reader = std::thread::spawn(move || {
            // Read until the output ends, even without a receiver: the output ends when all processes have exited.
            out.lines().map_while(Result::ok).for_each(|line| drop(answer.send(line)));
        });
        let scratch = scratch.to_owned();
        let mut terminal = Self { shell, input, output, reader: Some(reader), scratch, timeout, typed: 0 };
        match terminal.output.recv_timeout(PATIENCE) {
            Ok(answer) if answer == "ready" => {}
            Ok(lacks) => return Err(format!("this machine {lacks}")),
            Err(_) => panic!("no shell for the page: {}", terminal.log()),
        }
        terminal.input("set -o pipefail; trap 'failed=$?' ERR");
        Ok(terminal)
    }

    /// Runs a command and waits until it ends. `place` is the page and line that appear in the shell's messages.
    pub fn run(&mut self, place: &str, command: &str) -> ShellResult {
        let [command, printed, _] = self.files(place, command);
        self.input(&format!("failed=0; . {command:?} >{printed:?} 2>&1 </dev/null; echo $failed"));
        let code = self.output.recv_timeout(self.timeout).ok();
        let code = code.map(|code| code.parse().expect("only the shell answers here"));
        ShellResult { code, printed: read(&printed) }
    }

    /// Runs commands in the background, as in a second terminal, and waits until they have started.
    pub fn run_in_background(&mut self, place: &str, commands: &str) -> BackgroundCommand {
        let [commands, printed, code] = self.files(place, commands);
        let run = format!("trap 'failed=$?' ERR; failed=0; . {commands:?}; echo $failed >{code:?}");
        self.input(&format!("({run}) >{printed:?} 2>&1 </dev/null &"));
        let started = Instant::now();
        let (mut length, mut since) = (0, started);
        while !code.exists() && started.elapsed() < self.timeout {
            std::thread::sleep(Duration::from_millis(50));
            let now = fs::metadata(&printed).map_or(0, |file| file.len());
            if now != length {
                (length, since) = (now, Instant::now());
            }
            if since.elapsed() > if length == 0 { SILENT } else { QUIET } {
                break;
            }
        }
        BackgroundCommand { printed, code }
    }

    /// Returns the paths of the files for the command, its output and its exit code.
    fn files(&mut self, place: &str, command: &str) -> [PathBuf; 3] {
        self.typed += 1;
        let directory = self.scratch.join(self.typed.to_string());
        fs::create_dir(&directory).expect("scratch is ours");
        let files = [place, "printed", "code"].map(|name| directory.join(name));
        fs::write(&files[0], command).expect("scratch is ours");
        files
    }

    fn input(&mut self, line: &str) {
        // If the shell has exited, the caller notices the missing response.
        let _ = writeln!(self.input, "{line}");
    }

    fn log(&self) -> String {
        fs::read_to_string(self.scratch.join("shell.log")).unwrap_or_default()
    }
}

impl BackgroundCommand {
    /// Returns the output so far, and the exit code if the command has ended.
    pub fn look(&self) -> ShellResult {
        let code = fs::read_to_string(&self.code).ok();
        ShellResult { code: code.and_then(|code| code.trim().parse().ok()), printed: read(&self.printed) }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.shell.kill(); // the kernel kills all processes that the shell has started
        let _ = self.shell.wait();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

fn read(printed: &Path) -> String {
    let text = String::from_utf8_lossy(&fs::read(printed).unwrap_or_default()).into_owned();
    // The shell's messages contain the path of the command's file. Without its directory, only `place` remains.
    let directory = printed.parent().expect("a file is in a directory").display();
    text.replace(&format!("{directory}/"), "")
}

/// Returns the search path: that of the test, and the directory with the `etcdctl` of the conformance tests.
fn path() -> OsString {
    let home = std::env::var_os("HOME").unwrap_or_default();
    let etcdctl = Path::new(&home).join(".cache/oarlock/conformance/3.6");
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::join_paths(std::env::split_paths(&path).chain([etcdctl])).expect("they were on a path")
}
