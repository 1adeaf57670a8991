//! Runs the blocks of Go and Python that use the client libraries. `main.go` and `run_block.py` are the programs around
//! a block, and `prepare.sh` downloads what the tools need.

use super::page::{Block, Page};
use super::{PageRunner, printed, quoted};
use crate::root;
use std::process::Command;
use std::time::{Duration, Instant};

/// This folder in the checkout.
const FOLDER: &str = "tests/src/documentation/programs";
/// Text in a comment before a line of the block's output.
const PRINTS: &str = " prints: ";
/// Pause between two looks at the output of an endless block.
const PAUSE: Duration = Duration::from_millis(200);
/// Packages that a block of Go may use, each with its name in the code.
const GO_PACKAGES: [(&str, &str); 12] = [
    ("context", "context"),
    ("errors", "errors"),
    ("fmt", "fmt"),
    ("log", "log"),
    ("os", "os"),
    ("slog", "log/slog"),
    ("time", "time"),
    ("grpc", "google.golang.org/grpc"),
    ("insecure", "google.golang.org/grpc/credentials/insecure"),
    ("healthpb", "google.golang.org/grpc/health/grpc_health_v1"),
    ("oarlock", "oarlock.test/oarlock.git/client/go/oarlock"),
    ("grpcresolver", "oarlock.test/oarlock.git/client/go/grpcresolver"),
];

/// Returns whether the block is the body of a program in Go or Python.
pub fn is_program_body(block: &Block) -> bool {
    (block.is("go") || block.is("python")) && block.file_name().is_none()
}

impl PageRunner {
    /// Lets `go` or `pip` work in the shell without a network. If this machine lacks the tool, skips the running test
    /// and returns `false`.
    pub fn provide(&mut self, tool: &str) -> bool {
        let output = Command::new(root().join(FOLDER).join("prepare.sh")).arg(tool).output();
        let output = output.expect("the script is in the tree");
        if !output.status.success() {
            oarlock_skip::skip(tool, String::from_utf8_lossy(&output.stderr).trim());
            return false;
        }
        assert!(self.run_hidden(&String::from_utf8_lossy(&output.stdout)), "no variables for {tool}");
        true
    }

    /// Compiles all of a page's blocks of Go into one program, because linking takes longer than compiling. Returns
    /// whether that program exists.
    pub(super) fn compile_go(&mut self, page: &Page) -> bool {
        let is_wanted = |block: &&Block| block.is("go") && is_program_body(block) && !block.is_exempt();
        let blocks: Vec<&Block> = page.blocks.iter().filter(is_wanted).collect();
        if blocks.is_empty() || !self.provide("go") {
            return false;
        }
        let main = root().join(FOLDER).join("main.go");
        self.run_hidden(&format!("rm -rf ~/blocks && mkdir ~/blocks && cp {main:?} ~/blocks"));
        for block in blocks {
            self.save(&format!("~/blocks/line{}.go", block.line), &go_file(page, block));
        }
        let command = format!("go build -C {:?} -o ~/blocks/main ~/blocks/*.go", root().join("client/go"));
        let result = self.terminal.run("go", &command);
        if result.code != Some(0) {
            self.failures.push(format!("{}: does not compile\n{}", page.path, quoted("", &result.printed)));
        }
        result.code == Some(0)
    }

    /// Runs a block as a program, and compares its output with its comments.
    pub(super) fn run_program(&mut self, page: &Page, block: &Block) {
        let place = format!("{}:{}", page.path, block.line);
        let program = if block.is("go") {
            format!("~/blocks/main {}", block.line)
        } else if self.run_hidden("python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))'") {
            self.save("~/block.py", &block.text);
            let library = root().join("client/python/src");
            let script = root().join(FOLDER).join("run_block.py");
            format!("PYTHONPATH={library:?} python3 -u {script:?} {} {} ~/block.py", page.path, block.line)
        } else {
            return oarlock_skip::skip("python3", format!("{place} needs Python 3.11"));
        };
        let comments = block.text.lines().filter_map(|line| Some(line.split_once(PRINTS)?.1));
        let shown = comments.collect::<Vec<_>>().join("\n");
        self.typed += 1;
        let result = if block.info.split_whitespace().nth(1) == Some("endless") {
            assert!(!shown.is_empty(), "{place}: an endless block must say what it prints");
            self.run_hidden(&format!(": >~/printed; {program} >>~/printed 2>&1 & program=$!"));
            self.wait_for_output(
                &shown,
                block.info.split_once(" trigger=").map_or("", |(_, command)| command),
            );
            self.terminal.run("endless", "kill $program; wait $program; cat ~/printed")
        } else {
            self.terminal.run("program", &program)
        };
        match result.code {
            Some(0) => self.check_output(&place, &shown, &result.printed),
            Some(code) => {
                self.failures.push(format!("{place}: ended with {code}\n{}", quoted("", &result.printed)))
            }
            // The shell is still busy, so the rest of the page cannot run.
            None => panic!("{place}: did not end in time\n{}", quoted("", &result.printed)),
        }
    }

    /// Repeats `trigger` until the program in the background has printed `shown`, or has ended, or the time is over.
    fn wait_for_output(&mut self, shown: &str, trigger: &str) {
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline && self.run_hidden("kill -0 $program") {
            std::thread::sleep(PAUSE);
            self.run_hidden(trigger);
            if printed::missing(shown, &self.terminal.run("output", "cat ~/printed").printed).is_none() {
                return;
            }
        }
    }
}

/// Generates the file that adds a block to the program of `main.go`. The compiler's messages name the page's lines.
fn go_file(page: &Page, block: &Block) -> String {
    let function = format!(
        "func init() {{ blocks[\"{line}\"] = func(ctx context.Context, client *oarlock.Client) error {{\n\
         //line {path}:{line}\n{code}return nil\n}} }}\n",
        line = block.line,
        path = root().join(&page.path).display(),
        code = block.text,
    );
    let lines = function.lines().map(|line| line.split("// ").next().unwrap_or(line));
    let words: Vec<&str> =
        lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '.')).collect();
    let is_used =
        |name: &str| words.iter().any(|word| word.split_once('.').is_some_and(|(first, _)| first == name));
    let used = GO_PACKAGES.iter().filter(|(name, _)| is_used(name));
    let imports: Vec<String> = used.map(|(name, path)| format!("import {name} {path:?}")).collect();
    format!("package main\n{}\n{function}", imports.join("\n"))
}
