//! Tests `oarlock runbook` with real members: bad files, failed steps, and runners that are killed, frozen or not alone.

mod databases;
mod dry_run;
mod results;
mod resuming;
mod traffic;

use nix::sys::signal::Signal;
use oarlock_client::Client;
use oarlock_test_cluster::{
    Cluster, CommandOutput, DEFAULT_ELECTIONS, Oarlock, PATIENCE, TwoSites, send_signal,
};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

const USAGE: i32 = 2;
const CONDITION: i32 = 4;
const LOST: i32 = 8;

/// Script that stops a command once at a named place, until the file `open` exists.
const GATE: &str =
    r#"[ -e "stop-$1" ] || exit 0; rm "stop-$1"; touch reached; until [ -e open ]; do sleep 0.05; done"#;
/// Places in a step: after the previous outcome, after the intent, and between the effect and the outcome.
const GATES: [&str; 3] = ["check", "before", "after"];

/// Returns a step that appends its name to the file `effects`, and can be stopped at each of its [`GATES`].
fn gated_step(name: &str) -> String {
    format!(
        "[[step]]\nname = '{name}'\ncheck = 'sh gate check-{name} && grep -qsx {name} effects'\n\
         run = 'sh gate before-{name} && echo {name} >>effects && sh gate after-{name}'\n"
    )
}

/// Returns a step that appends its name to the file `effects`. Only the record keeps it from running twice.
fn unchecked_step(name: &str) -> String {
    format!("[[step]]\nname = '{name}'\nrun = 'echo {name} >>effects'\n")
}

/// A directory with the runbook `drill.toml`, and the files that its steps write.
struct RunbookDirectory(tempfile::TempDir);

impl RunbookDirectory {
    fn new(runbook: &str) -> Self {
        let directory = Self(tempfile::tempdir().expect("a temporary directory"));
        directory.write("drill.toml", runbook);
        directory.write("gate", GATE);
        directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).expect("the directory is ours");
    }

    fn effects(&self) -> String {
        fs::read_to_string(self.path("effects"))
            .unwrap_or_default()
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Starts a runner, in another directory than that of the runbook.
    fn start(&self, oarlock: &Oarlock, flags: &[&str]) -> Child {
        let mut command = oarlock.command(&["runbook", "run", "--covered-wait", "30s", "--ttl", "20s"]);
        oarlock.start(command.arg(self.path("drill.toml")).args(flags))
    }

    /// Runs the runbook, and checks the exit code.
    fn run(&self, oarlock: &Oarlock, code: i32, flags: &[&str]) -> CommandOutput {
        let output = ended(self.start(oarlock, flags));
        assert_eq!(output.code, code, "{flags:?}: {output:?}");
        output
    }

    /// Starts a runner, and returns it when it has reached a gate.
    fn run_until(&self, oarlock: &Oarlock, gate: &str) -> Child {
        self.write(&format!("stop-{gate}"), "");
        let mut runner = self.start(oarlock, &[]);
        let deadline = Instant::now() + PATIENCE;
        while fs::remove_file(self.path("reached")).is_err() {
            if runner.try_wait().expect("it is our child").is_some() || Instant::now() > deadline {
                panic!("{gate} is not reached: {:?}", killed(runner));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        runner
    }
}

fn ended(runner: Child) -> CommandOutput {
    runner.wait_with_output().expect("it is our child").into()
}

/// Kills a runner. Its output ends only when its step's command has ended, too.
fn killed(mut runner: Child) -> CommandOutput {
    let _ = runner.kill();
    ended(runner)
}

/// Takes the lock from its holder, which saves the wait for the end of its session.
async fn revoke_lock(endpoints: Vec<String>) {
    let locks = Client::connect(endpoints).await.expect("it serves").locks();
    let lock = locks.describe("/oarlock/runs/drill").await.expect("it serves");
    for holder in lock.into_iter().flat_map(|lock| lock.holders) {
        locks.revoke("/oarlock/runs/drill", holder.claim).await.expect("it serves");
    }
}

fn status(oarlock: &Oarlock) -> Value {
    oarlock.json(&["runbook", "status", "drill"])
}

/// Returns the state of a run, and those of its steps.
fn states(oarlock: &Oarlock) -> String {
    let run = status(oarlock);
    let steps = run["steps"].as_array().expect("a list").iter().filter_map(|step| step["state"].as_str());
    format!("{}: {}", run["state"].as_str().expect("a word"), steps.collect::<Vec<_>>().join(" "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_runbook_is_refused_before_its_first_step() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for (step, code, message) in [
        ("rn = 'true'", USAGE, "line 5: unknown field `rn`"),
        ("check = 'true'", USAGE, "line 4: the step does nothing"),
        ("run = ' '", USAGE, "line 5: the command is missing"),
        ("run = 'true'\nsite = 'return a'", USAGE, "line 4: a step may have only one of"),
        ("run = 'true'\ntimeout = 'soon'", USAGE, "line 6: \"soon\" is not a time"),
        ("run = 'true'\npause = 0", USAGE, "line 6: pause belongs to a failover"),
        ("names = { orders = '' }", USAGE, "line 5: the name \"orders\" has no target"),
        ("site = 'explode b'", USAGE, "line 5: write \"failover SITE\""),
        ("site = 'failover b'", USAGE, "line 3: a command before the failover needs a check"),
        ("journal = 'burn'", USAGE, "line 5: the only step of the journal"),
        ("run = './missing b'", CONDITION, "line 5: the program ./missing is missing"),
        ("run = 'true'\ncheck = 'missing-program'", CONDITION, "line 6: the program missing-program"),
        ("run = 'if true'", CONDITION, "line 5: the shell cannot read the command"),
        ("names = { orders = 'b' }", CONDITION, "line 5: "),
        ("site = 'switchover c'", CONDITION, "line 5: there is no site \"c\"; the sites are main"),
        ("journal = 'reconcile'", CONDITION, "line 5: cannot read"),
    ] {
        let directory = RunbookDirectory::new(&format!("{}[[step]]\n{step}\n", unchecked_step("first")));
        for flags in [&[][..], &["--dry-run"]] {
            let refusal = directory.run(&oarlock, code, flags).err;
            assert!(refusal.contains(&format!("drill.toml: {message}")), "{step}: {refusal}");
        }
        assert_eq!(directory.effects(), "", "{step}");
    }

    // A file from Windows, with a command of several lines.
    let text = "\u{feff}[[step]]\r\ncheck = 'test -e effects'\r\nrun = '''\r\necho one >effects\r\necho two >>effects'''\r\n";
    let directory = RunbookDirectory::new("");
    directory.write("drill.toml", text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    assert!(directory.run(&oarlock, 0, &["--dry-run"]).out.contains("would run"));
    assert_eq!(
        (directory.effects().as_str(), oarlock.json(&["runbook", "status"])),
        ("", Value::Array(vec![]))
    );
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "one two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_step_stops_the_run_and_says_what_to_type() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let middle = "[[step]]\nrun = 'sleep 600'\ntimeout = '200ms'\nmay_fail = true\n\
        [[step]]\nname = 'the \"fix\"'\nrun = 'test -e fixed'\n\
        [[step]]\nrun = 'true'\ncheck = 'false'\n";
    let runbook = format!("{}{middle}{}", unchecked_step("first"), unchecked_step("last"));
    let directory = RunbookDirectory::new(&runbook);
    let failure = directory.run(&oarlock, CONDITION, &["--again"]).err;
    assert!(
        failure.contains("line 10: step 3 of 5 (the \"fix\") failed: the command ended with exit code 1"),
        "{failure}"
    );
    let advice = Vec::from_iter(failure.lines().filter_map(|line| line.split_once("type: ")));
    let flags = advice.iter().filter_map(|(_, command)| command.split_once("drill.toml"));
    assert_eq!(Vec::from_iter(flags.map(|(_, flags)| flags)), ["", " --skip 3", " --again"], "{failure}");
    assert_eq!(states(&oarlock), "failed: done ignored failed pending pending");

    directory.write("drill.toml", runbook.replace("'first'", "'other'"));
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("has finished step 1 (first)"));
    directory.write("drill.toml", &runbook);
    directory.write("fixed", "");
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("its check still fails"));
    directory.run(&oarlock, 0, &["--skip", "4"]);
    assert_eq!(states(&oarlock), "done: done ignored done skipped done");
    assert!(directory.run(&oarlock, 0, &[]).err.contains("nothing to do"));
    assert_eq!(directory.effects(), "first last");
    let metrics = oarlock.text(&["runbook", "status", "--prometheus"]);
    let line = r#"oarlock_run_step_seconds{runbook="drill",step="3",name="the \"fix\"",state="done"} "#;
    assert!(metrics.contains(line), "{metrics}");

    directory.run(&oarlock, 0, &["--again", "--skip", "4"]);
    assert_eq!(
        (directory.effects().as_str(), &status(&oarlock)["number"]),
        ("first last first last", &2.into())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runner_without_its_lock_changes_nothing() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let slow = "[[step]]\nrun = 'sh gate slow'\n";
    let directory = RunbookDirectory::new(&format!("{slow}{}", unchecked_step("last")));
    let frozen = directory.run_until(&oarlock, "slow");
    assert_eq!(states(&oarlock), "running: running pending");
    assert!(directory.run(&oarlock, CONDITION, &["--try"]).err.contains("held by somebody else"));
    send_signal(frozen.id(), Signal::SIGSTOP);
    // The command succeeds meanwhile, so the runner wakes up with an outcome to record.
    directory.write("open", "");
    revoke_lock(cluster.endpoints()).await;
    directory.run(&oarlock, 0, &[]);
    let record = status(&oarlock);

    send_signal(frozen.id(), Signal::SIGCONT);
    let late = ended(frozen);
    assert!(late.code == LOST && late.err.contains("To resume the run"), "{late:?}");
    assert_eq!((status(&oarlock), directory.effects().as_str()), (record, "last"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_step_has_not_failed() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let directory =
        RunbookDirectory::new(&format!("{}may_fail = true\n{}", gated_step("one"), unchecked_step("two")));
    let runner = directory.run_until(&oarlock, "before-one");
    send_signal(runner.id(), Signal::SIGINT);
    assert!(ended(runner).err.contains("To resume it, type: oarlock runbook run"));
    assert!(states(&oarlock).ends_with(": running pending"));
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "one two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_check_that_times_out_does_not_repeat_a_command() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let check = "check = 'test -e effects && sleep 600'\ntimeout = '2s'\n";
    let directory = RunbookDirectory::new(&format!("{}{check}", unchecked_step("one")));
    for _ in 0..2 {
        assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("its outcome is unknown"));
    }
    assert_eq!(directory.effects(), "one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_is_not_resumed_after_a_failover_has_undone_its_switchover() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let at_b = sites.oarlock("b");
    let steps = "[[step]]\nsite = 'switchover a'\n[[step]]\nrun = 'test -e fixed'\n";
    let directory = RunbookDirectory::new(&format!("{steps}{}", unchecked_step("fence")));
    directory.run(&sites.oarlock("a"), CONDITION, &[]);
    sites.oarlock("a").text(&["put", "/covered", "yes", "--covered"]);
    sites.kill("a");
    sites.wait_for_status("b", |status| status["has_leader"] == false).await;
    at_b.text(&["site", "failover", "b", "--pause", "0"]);
    revoke_lock(sites.endpoints("b")).await;
    directory.write("fixed", "");
    assert!(directory.run(&at_b, CONDITION, &[]).err.contains("a failover may have undone step 1"));
    assert_eq!(directory.effects(), "");
}

/// Returns a planned switch with steps that have checks, and others that have none.
fn planned_switch() -> RunbookDirectory {
    let switchover = "[[step]]\nsite = 'switchover b'\n".to_owned();
    let steps =
        [unchecked_step("one"), gated_step("two"), switchover, unchecked_step("three"), gated_step("four")];
    RunbookDirectory::new(&steps.concat())
}

fn all_gates() -> Vec<String> {
    ["two", "four"].iter().flat_map(|step| GATES.map(|gate| format!("{gate}-{step}"))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_run_is_resumed_from_the_other_site_after_a_kill_at_each_boundary() {
    let sites = TwoSites::start(1, 1, &[]).await;
    let directory = planned_switch();
    for (gate, site) in all_gates().iter().zip(["a", "b"].into_iter().cycle()) {
        killed(directory.run_until(&sites.oarlock(site), gate));
        revoke_lock(sites.endpoints(site)).await;
        if gate == "before-two" {
            assert_eq!(states(&sites.oarlock("a")), "interrupted: done running pending pending pending");
        }
    }
    directory.run(&sites.oarlock("a"), 0, &[]);
    assert_eq!(directory.effects(), "one two three four");
    assert_eq!(states(&sites.oarlock("a")), "done: done done done done done");
    assert_eq!(sites.oarlock("a").json(&["site", "status"])["leading"], "b");
}

/// Kills the runner at a gate together with the site that leads then, and resumes the run at the other site.
async fn lose_runner_and_site(gate: &str) {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let directory = RunbookDirectory::new(
        &[unchecked_step("one"), gated_step("two"), unchecked_step("three"), gated_step("four")].concat(),
    );
    let runner = directory.run_until(&sites.oarlock("a"), gate);
    sites.kill("a");
    killed(runner);
    let at_b = sites.oarlock("b");
    let refusal = ended(directory.start(&at_b, &["--timeout", "2s"]));
    assert!(refusal.code != 0 && refusal.err.contains("oarlock site failover SITE"), "{refusal:?}");
    at_b.text(&["site", "failover", "b", "--pause", "0"]);
    revoke_lock(sites.endpoints("b")).await;
    directory.run(&at_b, 0, &[]);
    assert_eq!(directory.effects(), "one two three four", "{gate}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_run_survives_its_runner_and_its_site() {
    lose_runner_and_site("after-two").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a minute: make recovery"]
async fn a_run_survives_its_runner_and_its_site_at_each_boundary() {
    for gate in all_gates() {
        lose_runner_and_site(&gate).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_failover_begins_in_a_file_and_runs_once_for_two_people() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let (at_a, at_b) = (sites.oarlock("a"), sites.oarlock("b"));
    let failover = "[[step]]\nsite = 'failover b'\npause = '1s'\n".to_owned();
    let directory = RunbookDirectory::new(
        &[gated_step("one"), gated_step("two"), failover, unchecked_step("three")].concat(),
    );
    assert!(directory.run(&at_b, CONDITION, &[]).err.contains("line 10: site a leads and works"));
    assert!(directory.run(&at_b, CONDITION, &["--skip", "3"]).err.contains("site a leads and works"));
    directory.run(&at_b, 0, &["--dry-run"]);
    assert_eq!(directory.effects(), "");

    let begun = Instant::now();
    sites.kill("a");
    killed(directory.run_until(&at_b, "after-two"));
    assert!(directory.run(&at_b, 0, &["--dry-run"]).out.contains("already done"));
    for person in [directory.start(&at_b, &[]), directory.start(&at_b, &[])].map(ended) {
        assert!(person.code == 0 && person.out.contains("without service: "), "{person:?}");
    }
    assert_eq!(
        (directory.effects().as_str(), states(&at_b).as_str()),
        ("one two three", "done: done done done done")
    );
    let seconds = status(&at_b)["seconds_without_service"].as_f64().expect("a number");
    assert!((4.0..begun.elapsed().as_secs_f64() + 5.0).contains(&seconds), "{seconds}");
    assert!(!directory.path("drill.toml.state").exists());

    sites.restart("a");
    let back = RunbookDirectory::new(
        "name = 'back'\n[[step]]\nsite = 'return a'\n[[step]]\nsite = 'switchover a'\n",
    );
    back.run(&at_b, 0, &[]);
    assert_eq!(at_a.json(&["site", "status"])["leading"], "a");

    // The record of the first outage must not stop the run in the second, also if the failover is ordered by hand.
    sites.kill("a");
    at_b.text(&["site", "failover", "b", "--pause", "0"]);
    directory.run(&at_b, 0, &[]);
    assert_eq!(directory.effects(), "one two three three");
    assert_eq!(states(&at_b), "done: skipped skipped skipped done");
}
