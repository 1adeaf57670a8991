//! Runs the commands of the documentation as a reader does, and compares their effects with the text.
//!
//! Pages follow a few rules, which are also visible to readers:
//!
//! * Blocks of `sh` run in order in one shell, in a copy of the checkout. The shell is that of the user `me` on the
//!   [recommended installation](crate::installation). Pages that `e2e_manual` lists as `ON_OPEN_CLUSTER` get three
//!   members without TLS and authentication instead, unless they run `make cluster` themselves.
//! * On the pages that it lists as `WITH_PLAIN_CURL`, curl gets the address of a member and the certificate of `me`.
//! * A block that begins with a line such as `# on 10.0.0.9, as root` runs on that machine of the installation.
//! * All other addresses from 10.0.0.1 to 10.0.0.9 belong to the shell's machine. /etc, /var/lib, /var/cache and /usr/local are
//!   copies. There is no other network.
//! * PostgreSQL runs at 10.0.0.5 and MariaDB at 10.0.0.6, if the page mentions them. `databases.py` creates their
//!   content.
//! * A command must end with exit code 0, unless its comment says `exit code 4`. A block that begins with the line `#
//!   in another terminal` runs in the background while the next blocks run.
//! * A block of `text` directly after a block of `sh` is the output of the commands. Other lines may be in between, `…`
//!   stands for any text, and words with a digit may differ.
//! * A program such as `./report` that does not exist represents a program of the reader.
//! * A block in another language is saved as a file if its first line is a comment with only a file name, such as `#
//!   agent.toml`.
//! * Blocks of `rust` are compiled by the package `oarlock-pages`, one after the other in one function. A block with a
//!   file name must be equal to that file of the checkout.
//! * A block of `go` or `python` without a file name runs at its place in the page, as the body of a program of its own.
//!   It has a `client`; in Go also a `ctx` and its imports, and it may return an error. A comment `prints: TEXT` is a
//!   line of its output.
//! * Blocks of `sql` run in order on each database that their page names; see `sql.rs` of `e2e_manual`.
//! * `go endless` and `python endless` mark blocks that run until they are stopped. Such a block gets SIGTERM when it has
//!   printed its lines, and must then end without an error. With `go endless trigger=COMMAND`, the shell repeats the
//!   command until then.
//! * The READMEs of the Go and Python clients begin in an empty directory, beside the checkout `../oarlock`. `go` and
//!   `pip` work there without a network.
//! * `sh needs=etcdctl` marks a block that depends on earlier uses of that program. The block is skipped if the program
//!   is missing.
//! * `sh no-test`, `go no-test` and `rust ignore` mark blocks that cannot be tested. A page may have a few of them.
//!
//! | module | holds |
//! | --- | --- |
//! | [`page`] | the pages and the code in them |
//! | [`commands`] | the commands of a code block |
//! | [`terminal`] | a shell in private namespaces |
//! | [`programs`] | the blocks of Go and Python |
//! | [`databases`] | the databases that the shell reaches |
//! | [`printed`] | the comparison of a command's output with the output that a page shows |

pub mod commands;
pub mod databases;
pub mod page;
pub mod printed;
pub mod programs;
pub mod terminal;

use commands::{ShellCommand, commands};
use databases::PageDatabases;
use page::{Block, Page};
use std::path::Path;
use std::time::{Duration, Instant};
use terminal::{BackgroundCommand, ShellResult, Terminal};

/// Programs that may be missing on this machine. Blocks that use a missing one are skipped.
const OPTIONAL: [&str; 11] =
    ["dig", "etcdctl", "go", "java", "jq", "mvn", "node", "npm", "pip", "python3", "sqlite3"];
/// First line of a block that runs in the background.
const IN_BACKGROUND: &str = "# in another terminal";
/// Text around the address in the first line of a block that runs on another machine.
const ON_MACHINE: (&str, &str) = ("# on ", ", as root");
/// Maximum number of output lines in a failure report. The last ones are shown.
const LINES_MAX: usize = 12;
/// Exit code of a program whose output is no longer read, for example before `head`.
const BROKEN_PIPE: i32 = 141;

/// A shell that runs the commands of pages, and compares their effects with the text.
pub struct PageRunner {
    pub(crate) terminal: Terminal,
    databases: Option<PageDatabases>,
    timeout: Duration,
    background: Vec<ExpectedOutput>,
    /// Differences between the pages and the effects of their commands.
    pub failures: Vec<String>,
    /// Blocks that their page exempts from the test.
    pub exempt: Vec<String>,
    /// Number of commands that were run.
    pub typed: usize,
}

/// A command in the background, with the output that the page shows.
struct ExpectedOutput {
    command: BackgroundCommand,
    place: String,
    text: String,
}

/// Result of a block. If the next block is of `text`, it is compared with the output.
enum BlockResult {
    LeftOut,
    Ended(String),
    RunsOn,
    /// A command of the block still runs, so the shell cannot run further ones.
    Stuck,
}

impl PageRunner {
    /// Starts a shell in a copy of `checkout`, without any server. Commands must have their effects within `timeout`.
    ///
    /// # Errors
    /// The first requirement that this machine does not meet.
    pub fn new(checkout: &Path, scratch: &Path, timeout: Duration) -> Result<Self, String> {
        let terminal = Terminal::open(checkout, scratch, timeout)?;
        let databases = None;
        Ok(Self {
            terminal,
            databases,
            timeout,
            background: vec![],
            failures: vec![],
            exempt: vec![],
            typed: 0,
        })
    }

    /// Starts the databases that pages mention. If one is not installed, skips the running test and returns `false`.
    ///
    /// # Panics
    /// If the databases cannot be started or filled.
    pub fn start_databases(&mut self, scratch: &Path) -> bool {
        let Some(databases) = PageDatabases::start(scratch) else { return false };
        let typed = self.terminal.run("databases", &databases.commands());
        self.databases = Some(databases);
        assert_eq!(typed.code, Some(0), "no databases: {}", typed.printed);
        true
    }

    /// Starts a cluster of three members, and sets the variables that `make cluster` prints.
    pub fn start_members(&mut self) {
        let command = "make cluster >~/said && eval \"$(grep '^ *export ' ~/said)\"";
        let typed = self.terminal.run("members", command);
        assert_eq!(typed.code, Some(0), "no members: {}", typed.printed);
    }

    /// Runs the commands of a page, and compares their effects with the page.
    pub fn run(&mut self, page: &Page) {
        let mut last = BlockResult::LeftOut;
        let has_go_program = self.compile_go(page);
        for block in &page.blocks {
            let place = |line: usize| format!("{}:{}", page.path, block.line + line);
            if block.is("sh") {
                last = self.run_block(block, &place);
            } else if block.is("text") && block.follows {
                match &last {
                    BlockResult::Ended(printed) => self.check_output(&place(0), &block.text, printed),
                    BlockResult::RunsOn => {
                        let shown = self.background.last_mut().expect("it was the last");
                        (shown.place, shown.text) = (place(0), block.text.clone());
                    }
                    BlockResult::LeftOut | BlockResult::Stuck => {}
                }
            } else if let Some(name) = block.file_name() {
                self.save(name, &block.text);
            } else if programs::is_program_body(block) {
                last = BlockResult::LeftOut;
                if block.is_exempt() {
                    self.exempt.push(format!("{}: {}", place(0), block.info));
                } else if block.is("python") || has_go_program {
                    self.run_program(page, block);
                }
            }
            if matches!(last, BlockResult::Stuck) {
                break;
            }
        }
        for shown in std::mem::take(&mut self.background) {
            let until = Instant::now() + self.timeout;
            while printed::missing(&shown.text, &shown.command.look().printed).is_some()
                && Instant::now() < until
            {
                std::thread::sleep(Duration::from_millis(50));
            }
            self.check_output(&shown.place, &shown.text, &shown.command.look().printed);
        }
    }

    fn run_block(&mut self, block: &Block, place: &dyn Fn(usize) -> String) -> BlockResult {
        if block.is_exempt() {
            self.exempt.push(format!("{}: {}", place(0), block.info));
            return BlockResult::LeftOut;
        }
        let commands = match commands(&block.text) {
            Ok(commands) => commands,
            Err(complaint) => {
                self.failures.push(format!("{}: {complaint}", place(0)));
                return BlockResult::LeftOut;
            }
        };
        let typed = commands.iter().map(ShellCommand::program).filter(|program| OPTIONAL.contains(program));
        for program in block.needs().chain(typed) {
            if !self.run_hidden(&format!("type -P {program}")) {
                oarlock_skip::skip(program, format!("{} is not typed", place(0)));
                return BlockResult::LeftOut;
            }
        }
        for command in &commands {
            for own in command.own_programs() {
                let program = "#!/bin/sh\\necho \"$0 $*\"\\n";
                self.run_hidden(&format!("[ -e {own} ] || {{ printf '{program}' >{own}; chmod +x {own}; }}"));
            }
        }
        self.typed += commands.len();
        if block.text.starts_with(IN_BACKGROUND) {
            return self.run_in_background(block, &commands, place(0));
        }
        let mut printed = String::new();
        for command in &commands {
            let place = place(command.line);
            let typed = self.terminal.run(file_name(&place), &on_its_machine(block, &command.text));
            self.check_result(&place, std::slice::from_ref(command), &typed);
            printed += &typed.printed;
            if typed.code.is_none() {
                return BlockResult::Stuck;
            }
        }
        BlockResult::Ended(printed)
    }

    fn run_in_background(&mut self, block: &Block, commands: &[ShellCommand], place: String) -> BlockResult {
        let command = self.terminal.run_in_background(file_name(&place), &block.text);
        let so_far = command.look();
        if so_far.code.is_some() {
            self.check_result(&place, commands, &so_far);
        }
        self.background.push(ExpectedOutput { command, place, text: String::new() });
        BlockResult::RunsOn
    }

    /// Runs a command that the page does not show, and returns whether it succeeded.
    fn run_hidden(&mut self, command: &str) -> bool {
        self.terminal.run("hidden", command).code == Some(0)
    }

    fn save(&mut self, path: &str, text: &str) {
        self.run_hidden(&format!("cat >{path} <<'END OF FILE'\n{text}END OF FILE"));
    }

    fn check_result(&mut self, place: &str, commands: &[ShellCommand], typed: &ShellResult) {
        let what = match typed.code {
            Some(0 | BROKEN_PIPE) => return,
            Some(code) if commands.iter().any(|command| command.announces(code)) => return,
            Some(code) => format!("ended with {code}"),
            None => "did not end in time".to_owned(),
        };
        let text: String = commands.iter().map(|command| command.text.as_str()).collect();
        self.failures.push(format!("{place}: {what}\n{}", quoted(&text, &typed.printed)));
    }

    fn check_output(&mut self, place: &str, shown: &str, printed: &str) {
        if let Some(line) = printed::missing(shown, printed) {
            self.failures
                .push(format!("{place}: not printed, or not in this order\n{}", quoted(line, printed)));
        }
    }
}

/// Returns a command of a block as the shell must run it: through `ssh` if the block names another machine.
fn on_its_machine(block: &Block, command: &str) -> String {
    let first_line = block.text.lines().next().unwrap_or_default();
    match first_line.strip_prefix(ON_MACHINE.0).and_then(|rest| rest.strip_suffix(ON_MACHINE.1)) {
        Some(host) => format!("ssh root@{host} '{}'", command.replace('\'', r"'\''")),
        None => command.to_owned(),
    }
}

/// Formats a command and the end of its output for a report.
fn quoted(typed: &str, printed: &str) -> String {
    let printed: Vec<&str> = printed.lines().collect();
    let printed =
        printed[printed.len().saturating_sub(LINES_MAX)..].iter().map(|line| format!("  | {line}\n"));
    typed.lines().map(|line| format!("  $ {line}\n")).chain(printed).collect()
}

fn file_name(place: &str) -> &str {
    place.rsplit('/').next().unwrap_or(place)
}
