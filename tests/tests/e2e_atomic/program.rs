//! Handle for a process of the program `transfers`, which can be halted, frozen and killed.

use nix::sys::signal::Signal;
use oarlock_test_cluster::{PATIENCE, binary, send_signal};
use std::process::Stdio;
use std::time::Instant;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// A process of `transfers`. Dropping it kills the process.
pub struct Program {
    what: String,
    child: Child,
    input: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
    /// Lines that the program has printed so far.
    pub said: Vec<String>,
}

impl Program {
    /// Starts the program with these arguments.
    pub fn start(arguments: &[String]) -> Self {
        let mut command = Command::new(binary("transfers"));
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("it is built before the tests run (make test)");
        let input = child.stdin.take().expect("it was asked for");
        let lines = BufReader::new(child.stdout.take().expect("it was asked for")).lines();
        Self { what: arguments.join(" "), child, input, lines, said: Vec::new() }
    }

    /// Waits for a line that begins with this word, and returns the rest of the line.
    pub async fn says(&mut self, word: &str) -> String {
        loop {
            let line = tokio::time::timeout(PATIENCE, self.lines.next_line()).await;
            let line = line.ok().and_then(Result::ok).flatten();
            let line = line.unwrap_or_else(|| panic!("it never said {word}: {}: {:?}", self.what, self.said));
            self.said.push(line.clone());
            if let Some(rest) = line.strip_prefix(word) {
                return rest.trim().to_owned();
            }
        }
    }

    /// Lets the program continue from the point where it waits.
    pub async fn go(&mut self) {
        self.input.write_all(b"go\n").await.expect("it listens");
    }

    /// Sends SIGKILL and waits for the end. Returns the time of the kill.
    pub async fn kill(&mut self) -> Instant {
        self.child.start_kill().expect("it runs");
        let killed = Instant::now();
        self.child.wait().await.expect("our own child can be waited for");
        killed
    }

    /// Pauses or resumes all threads of the program.
    pub fn freeze(&self, is_frozen: bool) {
        let signal = if is_frozen { Signal::SIGSTOP } else { Signal::SIGCONT };
        let pid = self.child.id().expect("it runs");
        send_signal(pid, signal);
    }
}
