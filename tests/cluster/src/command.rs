//! Runs the command line as a user does.

use crate::programs::without_settings;
use crate::{Polling, binary, wait_for_value};
use serde_json::Value;
use std::io::Write;
use std::process::{Child, Command, Output, Stdio};

/// Exit code of a command that has done nothing, and may be repeated.
const NOT_DONE: i32 = 6;

/// `oarlock` with the endpoints of a cluster.
#[derive(Clone, Debug)]
pub struct Oarlock {
    endpoints: String,
}

/// Exit code and output of a command that has ended.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit code, or -1 if a signal ended the command.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Oarlock {
    /// Prepares commands for these endpoints.
    pub fn new(endpoints: &[String]) -> Self {
        Self { endpoints: endpoints.join(",") }
    }

    /// Returns a command that is not started yet. It neither reads nor writes the settings file of whoever runs the
    /// tests, unless the caller changes `OARLOCK_CONFIG`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = without_settings(binary("oarlock"));
        command.args(arguments).env("OARLOCK_ENDPOINTS", &self.endpoints).stdin(Stdio::null());
        command.env("OARLOCK_CONFIG", "/dev/null");
        command
    }

    /// Runs a command until it ends, successfully or not.
    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.command(arguments).output().expect("oarlock is built before the tests run (make test)").into()
    }

    /// Runs a command with `input` as its standard input.
    pub fn run_with(&self, arguments: &[&str], input: &str) -> CommandOutput {
        let mut child = self.start(self.command(arguments).stdin(Stdio::piped()));
        let mut pipe = child.stdin.take().expect("it was asked for");
        pipe.write_all(input.as_bytes()).expect("the command reads its input");
        drop(pipe);
        child.wait_with_output().expect("a child can be waited for").into()
    }

    /// Starts a command whose output the caller reads.
    pub fn start(&self, command: &mut Command) -> Child {
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("oarlock is built before the tests run (make test)")
    }

    /// Runs a command that must succeed, and returns its output without the end of the last line.
    pub fn text(&self, arguments: &[&str]) -> String {
        self.succeed(arguments).out.trim_end_matches('\n').to_owned()
    }

    /// Runs a command that must succeed. A member that was just started may not listen yet, and `status` gives a busy one
    /// only two seconds, so this waits until a member answers.
    fn succeed(&self, arguments: &[&str]) -> CommandOutput {
        let mut polling = Polling::start();
        loop {
            let output = self.run(arguments);
            let is_unanswered = ["Is the server running there?", "no member answers"]
                .iter()
                .any(|text| output.err.contains(text));
            if output.code != NOT_DONE || !is_unanswered {
                assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
                return output;
            }
            std::thread::sleep(polling.next_pause(|| format!("{arguments:?}: {output:?}")));
        }
    }

    /// Repeats a command until it succeeds, and returns its output without the end of the last line.
    #[track_caller]
    pub fn retry(&self, arguments: &[&str]) -> impl Future<Output = String> {
        let success = wait_for_value(async move || self.run(arguments), |output| output.code == 0);
        async { success.await.out.trim_end().to_owned() }
    }

    /// Runs a command with `--output json`, which must succeed, and returns the document of each line.
    pub fn json_lines(&self, arguments: &[&str]) -> Vec<Value> {
        let output = self.succeed(&[&["--output", "json"], arguments].concat());
        let parse = |line: &str| {
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{arguments:?}: {line:?}: {error}"))
        };
        output.out.lines().map(parse).collect()
    }

    /// Runs a command with `--output json`, which must succeed, and returns its only document.
    pub fn json(&self, arguments: &[&str]) -> Value {
        let mut lines = self.json_lines(arguments);
        assert_eq!(lines.len(), 1, "{arguments:?}: {lines:?}");
        lines.remove(0)
    }

    /// Runs `quota set`, and waits until the usage is counted. Before that, a quota refuses nothing.
    pub fn enforce_quota(&self, arguments: &[&str]) {
        self.succeed(&[&["quota", "set"], arguments].concat());
        let mut polling = Polling::start();
        while self.json_lines(&["quota", "ls"]).iter().any(|quota| quota["state"] == "counting") {
            std::thread::sleep(polling.next_pause(|| format!("{arguments:?} is still counting")));
        }
    }

    /// Runs a command that must fail with this exit code and a message, and returns the message.
    pub fn fails(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(output.code, code, "{arguments:?}: {output:?}");
        assert!(output.err.len() > 15, "{arguments:?} failed without a sentence: {output:?}");
        output.err
    }
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}
