//! Checks the help of `oarlock`: every verb must have examples, and every example must work.

use oarlock_test_cluster::{Cluster, Oarlock, binary};
use std::fs::{File, read_to_string};
use std::io::{BufRead, BufReader, Lines, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// Time within which a command in the background must have its effect on the next example.
const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(50);
/// Exit code that a shell reports for an interrupted command.
const INTERRUPTED: i32 = 130;

/// Examples with another exit code here than for a user, who waits between the commands.
const OTHERWISE: [(&str, i32); 9] = [
    // No transaction is in doubt, so `$id` is empty.
    (r#"oarlock atomic show "$id""#, 2),
    (r#"oarlock atomic abort "$id""#, 2),
    (r#"oarlock atomic force "$id" --resource shop --commit --reason 'they paid'"#, 2),
    (r#"oarlock atomic damage --acknowledge "$id""#, 2),
    // No message was set aside, so `$number` is empty.
    (r#"oarlock outbox discard --resource bank "$number""#, 2),
    ("oarlock atomic confirm-cluster", 2), // there is no terminal for the confirmation
    ("oarlock auth rotate", 5),            // authentication is off
    ("oarlock pool move carts 3 b", 5),    // it may be there already
    ("oarlock member promote n4", 5),      // nobody started it, so it has not caught up
];

/// A shell in a directory of its own, which runs examples one after the other.
struct Shell {
    child: Child,
    keys: ChildStdin,
    codes: Lines<BufReader<ChildStdout>>,
    directory: PathBuf,
}

impl Shell {
    fn open(directory: &Path, endpoints: &[String], databases: &[(&str, String)]) -> Self {
        let programs = binary("oarlock").parent().expect("it lies in a directory").display().to_string();
        let path = std::env::var("PATH").expect("there is one");
        let errors = File::options().create(true).append(true).open(directory.join("told"));
        let mut child = Command::new("bash")
            .args(["--norc", "--noprofile"])
            .current_dir(directory)
            .env("PATH", format!("{programs}:{path}"))
            .env("OARLOCK_ENDPOINTS", endpoints.join(","))
            .envs(databases.iter().map(|(name, url)| (name, url)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors.expect("the directory is writable"))
            .process_group(0)
            .spawn()
            .expect("there is a bash");
        let keys = child.stdin.take().expect("it was asked for");
        let codes = BufReader::new(child.stdout.take().expect("it was asked for")).lines();
        let mut shell = Self { child, keys, codes, directory: directory.to_owned() };
        // Give each job a process group, as an interactive shell does.
        shell.write("set -m");
        shell
    }

    fn write(&mut self, line: &str) {
        writeln!(self.keys, "{line}").expect("the shell listens");
    }

    /// Returns all output of the commands so far.
    fn told(&self) -> String {
        let of = |name| read_to_string(self.directory.join(name)).unwrap_or_default();
        of("out") + &of("told")
    }

    /// Runs an example and returns its exit code. A command that does not end is interrupted after its first output.
    fn typed(&mut self, example: &str) -> i32 {
        let before = self.told().len();
        let goes_on = example.contains("# until interrupted");
        let is_job = example.ends_with(" &");
        self.write(&format!("{{ {example}\n}} </dev/null >>out 2>>told{}", if goes_on { " &" } else { "" }));
        if goes_on || is_job {
            let deadline = Instant::now() + Duration::from_secs(1);
            while self.told().len() == before && Instant::now() < deadline {
                std::thread::sleep(PAUSE);
            }
        }
        if goes_on {
            self.write("kill -INT -- -$!; wait $!");
        }
        self.write("echo $?");
        let code = self.codes.next().expect("the shell answers").expect("text");
        code.parse().unwrap_or_else(|_| panic!("{example}: {code:?}\n{}", self.told()))
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // End all background jobs together with the shell.
        let _ = writeln!(self.keys, "for job in $(jobs -p); do kill -- -$job; done; wait; exit");
        let _ = self.child.wait();
    }
}

/// Returns the exit codes that are allowed for an example.
fn expected(example: &str) -> Vec<i32> {
    let command = example.split('#').next().unwrap_or_default().trim();
    let said = example.split("# exit code ").nth(1).map(|code| code.trim().parse().expect("a number"));
    let otherwise = OTHERWISE.iter().find(|(otherwise, _)| *otherwise == command).map(|(_, code)| *code);
    let interrupted = example.contains("# until interrupted").then_some(INTERRUPTED);
    [Some(said.unwrap_or(0)), otherwise, interrupted].into_iter().flatten().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_example_in_the_help_does_what_it_says() {
    let cluster = Cluster::start(3, &[]).await;
    // Examples with `--at` and `--since` need changes with times.
    cluster.wait_risen(Duration::from_secs(60)).await;
    let directory = cluster.directory().join("typed");
    std::fs::create_dir(&directory).expect("the directory is writable");
    let prepares = [("max_prepared_transactions", "100")];
    let bank = tokio::task::block_in_place(|| oarlock_test_databases::postgres(&prepares));
    let shop = tokio::task::block_in_place(|| oarlock_test_databases::mariadb(&[]));
    let servers = [("BANK_URL", &bank), ("SHOP_URL", &shop)];
    let databases: Vec<_> =
        servers.iter().filter_map(|(name, server)| Some((*name, server.as_ref()?.url()))).collect();
    let has_databases = databases.len() == servers.len();
    let mut shell = Shell::open(&directory, &cluster.endpoints(), &databases);
    for (verb, examples) in oarlock_cli::EXAMPLES {
        if ["atomic ", "outbox ", "journal "].iter().any(|family| verb.starts_with(family)) && !has_databases
        {
            println!("left out, without databases: {verb}");
            continue;
        }
        let begun = Instant::now();
        let mut left = examples.to_vec();
        while !left.is_empty() {
            let mut codes = left.iter().map(|example| (*example, shell.typed(example)));
            let Some((wrong, code)) = codes.find(|(example, code)| !expected(example).contains(code)) else {
                break;
            };
            let told = shell.told();
            let last = told.lines().rev().take(5).collect::<Vec<_>>().join("\n");
            assert!(begun.elapsed() < PATIENCE, "{verb}: {wrong}: exit code {code}:\n{last}");
            // The command in the background did not have its effect yet.
            left.retain(|example| !example.ends_with(" &"));
            std::thread::sleep(PAUSE);
        }
    }
}

/// Returns all verbs that have no subcommands, each with its full name.
fn verbs(command: &clap::Command, words: &str) -> Vec<String> {
    let below = command.get_subcommands().filter(|verb| verb.get_name() != "help");
    let below: Vec<String> =
        below.flat_map(|verb| verbs(verb, format!("{words} {}", verb.get_name()).trim())).collect();
    if below.is_empty() || !command.is_subcommand_required_set() {
        return below.into_iter().chain([words.to_owned()]).filter(|words| !words.is_empty()).collect();
    }
    below
}

#[test]
fn every_verb_has_an_example_and_a_short_help() {
    let command = oarlock_cli::command();
    let has_example = |verb: &String| oarlock_cli::EXAMPLES.iter().any(|(with, _)| with == verb);
    let verbs = verbs(&command, "");
    // Subjects of `oarlock bench` share the examples of `bench`.
    let silent: Vec<_> =
        verbs.iter().filter(|verb| !verb.starts_with("bench ") && !has_example(verb)).collect();
    assert!(
        verbs.len() > 70 && silent.is_empty(),
        "without an example in cli/src/args/examples.rs: {silent:?}"
    );
    let oarlock = Oarlock::new(&[]);
    for verb in &verbs {
        let of = |flag| oarlock.text(&verb.split(' ').chain([flag]).collect::<Vec<_>>());
        let (short, long) = (of("-h"), of("--help"));
        assert!(!short.contains("--endpoints <") && long.contains("--endpoints <"), "{verb}: {short}");
        let widest = short.lines().max_by_key(|line| line.chars().count()).unwrap_or_default();
        assert!(widest.chars().count() <= 100, "{verb}: {widest}");
    }
}
