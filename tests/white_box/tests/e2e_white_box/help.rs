//! Checks the help of `oarlock`: every verb must have examples, and every example must work on the recommended
//! installation.

use oarlock_test_cluster::{Oarlock, PATIENCE};
use oarlock_tests::installation::{Installation, scratch};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(50);
/// Exit code that a shell reports for an interrupted command.
const INTERRUPTED: i32 = 130;

/// Examples with another exit code here than for a user, who waits between the commands.
const OTHERWISE: [(&str, i32); 15] = [
    ("oarlock member overrule --data-dir n1.oarlock", 3), // no member runs on this machine
    ("oarlock snapshot salvage n1.oarlock --before-index 4711", 2),
    // There are no files of ZooKeeper.
    ("oarlock zookeeper import zk1 zk2 zk3 --to moved.oar", 1),
    ("oarlock zookeeper verify zk1 zk2 zk3 --server 127.0.0.1:2181", 1),
    ("oarlock zookeeper import zk1 --to test.oar --zoo-cfg zoo.cfg --settings-to new", 1),
    ("oarlock zookeeper export back.oar --to zk-back", 1), // there is no such snapshot
    // No transaction is in doubt, so `$id` is empty.
    (r#"oarlock atomic show "$id""#, 2),
    (r#"oarlock atomic abort "$id""#, 2),
    (r#"oarlock atomic force "$id" --resource shop --commit --reason 'they paid'"#, 2),
    (r#"oarlock atomic damage --acknowledge "$id""#, 2),
    // No message was set aside, so `$number` is empty.
    (r#"oarlock outbox discard --resource bank "$number""#, 2),
    ("oarlock atomic confirm-cluster", 2), // there is no terminal for the confirmation
    ("oarlock auth add root --role root --new-password-file root.password", 5), // the installation has it
    ("oarlock pool move carts 3 b", 5),    // it may be there already
    ("oarlock member promote n4", 5),      // nobody started it, so it has not caught up
];

/// Addresses of the databases that the examples use.
const DATABASES: &str = "BANK_URL=postgres://app@10.0.0.5/bank SHOP_URL=mariadb://app@10.0.0.6/shop";

/// A shell in a directory of its own, which runs examples one after the other.
struct ExampleShell {
    installation: Installation,
    /// File with the output of all examples.
    output: PathBuf,
}

impl ExampleShell {
    fn new(mut installation: Installation, output: PathBuf) -> Self {
        // Give each job a process group, as an interactive shell does.
        installation.succeeds(&format!("mkdir ~/examples; cd ~/examples; export {DATABASES}; set -m"));
        Self { installation, output }
    }

    /// Returns all output of the commands so far.
    fn told(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.output).unwrap_or_default()).into_owned()
    }

    /// Runs an example and returns its exit code. A command that does not end is interrupted after its first output.
    fn typed(&mut self, example: &str) -> i32 {
        let before = self.told().len();
        let goes_on = example.contains("# until interrupted");
        let is_job = example.ends_with(" &");
        let command = format!("{{ {example}\n}} >>{:?} 2>&1{}", self.output, if goes_on { " &" } else { "" });
        let mut result = self.installation.run(&command);
        if goes_on || is_job {
            // Not a timeout: some commands print nothing, and one that is interrupted early has an allowed exit code.
            let deadline = Instant::now() + Duration::from_secs(1);
            while self.told().len() == before && Instant::now() < deadline {
                std::thread::sleep(PAUSE);
            }
        }
        if goes_on {
            result = self.installation.run("kill -INT -- -$! || true; wait $!");
        }
        result.code.unwrap_or_else(|| panic!("{example} does not end:\n{}", self.told()))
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

#[test]
#[ignore = "needs user namespaces"]
fn every_example_in_the_help_does_what_it_says() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start(scratch.path()) else { return };
    // Examples with `--at` and `--since` need changes with times.
    let has_risen = |upgrade: &str| upgrade.contains(&format!("\"level\":{}", oarlock_tests::LEVEL));
    installation.wait_for("oarlock upgrade --output json", has_risen);
    let has_databases = installation.runner.start_databases(scratch.path());
    let mut shell = ExampleShell::new(installation, scratch.path().join("examples.log"));
    for (verb, examples) in oarlock_cli::EXAMPLES {
        if ["atomic ", "outbox ", "journal "].iter().any(|family| verb.starts_with(family)) && !has_databases
        {
            println!("left out, without databases: {verb}");
            continue;
        }
        // These need an etcd and an Oarlock that follows it. The test of docs/from-etcd.md has both.
        if verb.starts_with("etcd ") {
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
        if *verb == "auth disable" {
            shell.installation.succeeds("oarlock auth enable");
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
#[ignore = "takes long"]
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
