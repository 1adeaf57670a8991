//! Tests that the result of a run is true: it belongs to this file, its effects are there, and it names what went wrong.

use super::{CONDITION, RunbookDirectory, ended, killed, status, unchecked_step};
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, Oarlock, TwoSites};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};

pub(super) const PROMOTE: &str =
    "[[step]]\nname = 'promote'\ncheck = 'test -e promoted'\nrun = 'touch promoted'\n";

pub(super) async fn one_member() -> (Cluster, Oarlock) {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    (cluster, oarlock)
}

/// Returns a record as release 0.3.0 stored it.
fn old_record(state: &str, steps: &[(&str, &str)]) -> Value {
    let step = |(name, state): &(&str, &str)| json!({ "name": name, "state": state, "attempts": 1, "started_unix_ms": 1, "ended_unix_ms": 2, "detail": "" });
    json!({
        "name": "drill", "number": 1, "state": state, "by": "somebody", "timeline": 0, "started_unix_ms": 1,
        "updated_unix_ms": 2, "outage_unix_ms": null, "steps": Value::from_iter(steps.iter().map(step)),
        "seconds_without_service": 17.0, "seconds_lost": { "orders": 0.0, "storage": 3.0 },
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_file_with_the_same_name_is_refused() {
    let (_cluster, oarlock) = one_member().await;
    let orders = RunbookDirectory::new(PROMOTE);
    let payments = RunbookDirectory::new(PROMOTE);
    orders.run(&oarlock, 0, &[]);
    let refusal = payments.run(&oarlock, CONDITION, &[]).err;
    assert!(refusal.contains("another file") && refusal.contains("write name = "), "{refusal}");
    assert!(payments.run(&oarlock, 0, &["--dry-run"]).err.contains("another file"));
    payments.write("drill.toml", format!("name = 'payments'\n{PROMOTE}"));
    payments.run(&oarlock, 0, &[]);
    assert!(payments.path("promoted").exists());

    // An unfinished run is resumed with a copy, but not with other commands under the same names.
    let runbook = format!("name = 'shared'\n{}[[step]]\nrun = 'test -e fixed'\n", unchecked_step("fence"));
    RunbookDirectory::new(&runbook).run(&oarlock, CONDITION, &[]);
    let other = RunbookDirectory::new(&runbook.replace("echo fence", "echo other"));
    other.write("fixed", "");
    assert!(other.run(&oarlock, CONDITION, &[]).err.contains("another file"));
    other.write("drill.toml", &runbook);
    other.run(&oarlock, 0, &[]);
    assert_eq!(other.effects(), "");

    // The run is done, and no check can tell whether it has done the work of a second team's copy.
    let second_team = RunbookDirectory::new(&runbook);
    assert!(second_team.run(&oarlock, CONDITION, &[]).err.contains("another file"));
    assert!(other.run(&oarlock, 0, &[]).err.contains("nothing to do"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_finished_run_fails_when_its_effects_are_gone() {
    let (_cluster, oarlock) = one_member().await;
    let banner = "[[step]]\ncheck = 'test -e banner'\nrun = 'touch banner'\n";
    let directory = RunbookDirectory::new(&format!("{banner}{PROMOTE}[[step]]\nrun = 'rm banner'\n"));
    directory.run(&oarlock, 0, &[]);
    assert!(
        directory.run(&oarlock, 0, &[]).err.contains("nothing to do"),
        "the run itself removed the banner"
    );
    std::fs::remove_file(directory.path("promoted")).expect("the run has created it");
    let refusal = directory.run(&oarlock, CONDITION, &[]);
    assert!(refusal.err.contains("the effect of step 2 of 3 (promote) is gone"), "{refusal:?}");
    assert!(refusal.err.ends_with("--again\n") && refusal.out.is_empty(), "{refusal:?}");
    directory.run(&oarlock, 0, &["--again"]);
    assert!(directory.path("promoted").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_finished_failover_fails_after_the_hand_back() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let at_b = sites.oarlock("b");
    let directory = RunbookDirectory::new("[[step]]\nsite = 'failover b'\npause = 0\n");
    sites.kill("a");
    directory.run(&at_b, 0, &["--timeout", "60s"]);
    let back = RunbookDirectory::new(
        "name = 'back'\n[[step]]\nsite = 'return a'\n[[step]]\nsite = 'switchover a'\n",
    );
    assert!(back.run(&at_b, CONDITION, &["--dry-run"]).err.contains("of site a does not answer"));
    sites.restart("a");
    back.run(&at_b, 0, &[]);
    let refusal = directory.run(&at_b, CONDITION, &[]).err;
    assert!(refusal.contains("is gone") && refusal.contains("site a leads and works"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_on_error_lets_each_line_fail_a_command() {
    let (_cluster, oarlock) = one_member().await;
    let step = "[[step]]\nrun = '''\nfalse\necho promoted >>effects\n'''\n";
    let directory = RunbookDirectory::new(step);
    assert!(directory.run(&oarlock, 0, &["--dry-run"]).err.contains("line 2: the command has several lines"));
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "promoted");

    for strict in [format!("exit_on_error = true\n{step}"), format!("{step}exit-on-error = true\n")] {
        directory.write("drill.toml", strict);
        assert!(!directory.run(&oarlock, 0, &["--dry-run"]).err.contains("warning"));
        assert!(directory.run(&oarlock, CONDITION, &["--again"]).err.contains("exit code 1"));
    }
    assert_eq!(directory.effects(), "promoted");
    directory.write("drill.toml", format!("exit_on_error = true\n{step}exit_on_error = false\n"));
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "promoted promoted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_warns_of_failures_that_exit_on_error_misses() {
    let (_cluster, oarlock) = one_member().await;
    for (command, expected) in [
        ("false | tee fence.log\necho promoted", Some("of a pipe")),
        ("false |\n  tee fence.log", Some("of a pipe")),
        ("false && echo fenced\necho promoted", Some("before &&")),
        ("false &&\n  echo fenced; echo promoted", Some("before &&")),
        ("echo fenced\ntrue && echo promoted\n# The end", None),
        ("false && echo fenced || exit\necho promoted", None),
        ("if true | false && true; then echo fenced; fi\necho promoted", None),
        ("echo 'a | b' \"c && d\" \\| # e | f\necho promoted", None),
        ("case x in\na | b) echo fenced ;;\nesac", None),
    ] {
        let runbook = format!("exit_on_error = true\n[[step]]\nrun = '''\n{command}\n'''\n");
        let printed = RunbookDirectory::new(&runbook).run(&oarlock, 0, &["--dry-run"]).err;
        assert_eq!(
            printed.matches("warning: ").count(),
            usize::from(expected.is_some()),
            "{command}: {printed}"
        );
        assert!(expected.is_none_or(|words| printed.contains(words)), "{command}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_and_left_out_steps_are_in_the_last_lines() {
    let (_cluster, oarlock) = one_member().await;
    let steps =
        "[[step]]\nname = 'fence'\nrun = 'exit 3'\nmay_fail = true\n[[step]]\nname = 'mail'\nrun = 'false'\n";
    let directory = RunbookDirectory::new(steps);
    let fence = "step 1 (fence) failed: the command ended with exit code 3";
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains(&format!("Before that, {fence}")));
    let last_lines = format!("{fence}\nstep 2 (mail) was left out with --skip");
    let result = directory.run(&oarlock, 0, &["--skip", "2"]).out;
    assert_eq!(result, format!("run 1 of drill is done, but 1 step failed\n{last_lines}\n"));
    assert!(oarlock.text(&["runbook", "status"]).contains("done, but 1 step failed"));
    assert!(oarlock.text(&["runbook", "status", "drill"]).ends_with(&last_lines));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn arguments_of_commands_are_not_stored() {
    let (_cluster, oarlock) = one_member().await;
    let steps = "[[step]]\nrun = 'echo login S3cr3t >>effects'\n[[step]]\nrun = 'PASSWORD=\"a S3cr3t\" test -e fixed'\n";
    let directory = RunbookDirectory::new(steps);
    let output = directory.run(&oarlock, CONDITION, &[]);
    let stored = oarlock.text(&["get", "/oarlock/runs/drill"]);
    assert!(!format!("{output:?}{stored}").contains("S3cr3t"), "{output:?} {stored}");
    let record = status(&oarlock);
    assert_eq!(record["steps"][0]["name"], "run echo in line 2");
    assert_eq!(record["steps"][1]["name"], "run test in line 4");

    // A finished step may move to another line, but another command does not pass for it.
    directory.write("fixed", "");
    directory.write("drill.toml", steps.replace("echo login", "echo logout"));
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("has finished step 1"));
    directory.write("drill.toml", format!("# A comment\n{steps}"));
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "login S3cr3t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_release_0_3_are_resumed_and_shown() {
    let (_cluster, oarlock) = one_member().await;
    let directory = RunbookDirectory::new(&format!("[[step]]\nrun = 'echo S3cr3t >>effects'\n{PROMOTE}"));
    let store = |record: Value| oarlock.text(&["put", "/oarlock/runs/drill", &record.to_string()]);
    store(old_record("done", &[("run echo S3cr3t", "done"), ("promote", "done")]));
    let shown = oarlock.text(&["runbook", "status", "drill"]);
    assert!(
        shown.ends_with("lost in orders: not known\nlost in storage: not known, at least 3.0 s"),
        "{shown}"
    );
    let metrics = oarlock.text(&["runbook", "status", "--prometheus"]);
    assert!(metrics.contains(r#"{runbook="drill",database="orders",bound="upper"} +Inf"#), "{metrics}");
    assert!(metrics.contains(r#"oarlock_run_without_service_seconds{runbook="drill"} 17"#), "{metrics}");
    assert!(directory.run(&oarlock, CONDITION, &[]).err.contains("(promote) is gone"));

    store(old_record("failed", &[("run echo S3cr3t", "done"), ("promote", "failed")]));
    directory.run(&oarlock, 0, &[]);
    assert!(directory.path("promoted").exists() && directory.effects().is_empty());
    assert_eq!(status(&oarlock)["steps"][0]["name"], "run echo in line 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_status_is_shown_without_a_leader() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let directory = RunbookDirectory::new("[[step]]\nrun = 'sh gate slow'\n");
    let at_a = sites.oarlock("a");
    at_a.text(&["put", "/oarlock/names/orders", r#"{"target":"b-1"}"#]);
    at_a.text(&["put", "/oarlock/services/orders/b-1", r#"{"address":"127.0.0.9"}"#]);
    let names = at_a.text(&["name", "ls"]);
    assert!(names.contains("127.0.0.9"), "{names}");
    let runner = directory.run_until(&at_a, "slow");
    sites.kill("a");
    killed(runner);
    for words in [&["runbook", "status"][..], &["runbook", "status", "drill.toml"]] {
        let shown = sites.oarlock("b").run(words);
        assert!(shown.out.contains("unfinished") && shown.err.contains("may be out of date"), "{shown:?}");
    }
    assert_eq!(sites.oarlock("b").text(&["name", "ls"]), names);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn names_are_put_on_hold_before_the_pause_of_a_failover_ends() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let at_b = sites.oarlock("b");
    for target in ["hold-b", "b"] {
        let record = format!(r#"{{"address":"127.0.0.9","metadata":{{"oarlock-target":"{target}"}}}}"#);
        at_b.text(&["put", "--covered", &format!("/oarlock/services/orders/{target}"), &record]);
    }
    let directory = RunbookDirectory::new(
        "[[step]]\nsite = 'failover b'\npause = '1h'\n\
         [[step]]\nnames = { orders = 'hold-b' }\n[[step]]\nnames = { orders = 'b' }\n",
    );
    sites.kill("a");
    let mut runner = directory.start(&at_b, &["--timeout", "60s"]);
    let mut progress =
        BufReader::new(runner.stderr.take().expect("it is a pipe")).lines().map_while(Result::ok);
    let before: String = progress.by_ref().take_while(|line| !line.contains("waiting for the end")).collect();
    assert!(before.contains("step 2 of 3") && !before.contains("step 3"), "{before}");

    at_b.text(&["site", "resume"]);
    let after: String = progress.collect();
    assert!(after.contains("step 3 of 3") && !after.contains("step 2"), "{after}");
    assert_eq!(ended(runner).code, 0, "{after}");
}
