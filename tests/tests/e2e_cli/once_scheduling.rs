//! Tests the options of `oarlock once` for jobs that run unattended: overlapping runs, retries, silence, and the list.

use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Stdio};

const USAGE: i32 = 2;
const CONDITION: i32 = 4;
const LOST: i32 = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_of_a_job_wait_for_each_other_or_are_skipped() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let first = begin(&oarlock, "sync/1");
    let skipped = once(&oarlock, "sync/2 --overlap skip -- echo ran");
    assert_eq!(skipped, (0, String::new(), "sync/2 is skipped: sync/1 is still running\n".into()));
    assert_eq!(once(&oarlock, "other/1 --overlap skip -q -- echo ran"), (0, "ran\n".into(), String::new()));
    assert_eq!(once(&oarlock, "sync/3 -- echo ran").1, "ran\n");
    assert_eq!(once(&oarlock, "sync/4 --overlap wait --try -- echo ran").0, CONDITION);
    assert_eq!(once(&oarlock, "sync --overlap wait -- echo ran").0, USAGE);
    assert_eq!(states(&oarlock, "sync/"), ["sync/1 running", "sync/3 done"]);

    let mut second = oarlock.start(&mut oarlock.command(&words("sync/2 --overlap wait -- echo ran")));
    wait_for_line(second.stderr.as_mut().expect("a pipe"), "waiting for /oarlock/once/sync/, ");
    assert_eq!(states(&oarlock, "sync/2"), [""; 0]);
    assert_eq!(once(&oarlock, "sync/6 -- false").0, 1);
    assert_eq!(once(&oarlock, "sync/6 --overlap skip -q -- echo ran").0, CONDITION, "it has failed");
    assert_eq!(finish(first).code, 0);
    assert_eq!(finish(second).out, "ran\n");

    // A run that loses the job's lock must not go on beside the next one.
    let mut revoked = begin(&oarlock, "sync/5");
    let locks = oarlock.json_lines(&["lock", "ls", "/oarlock/once/sync/"]);
    let job_lock = locks.iter().find(|lock| lock["name"] == "/oarlock/once/sync/").expect("it is held");
    oarlock.text(&[
        "lock",
        "revoke",
        "/oarlock/once/sync/",
        job_lock["claims"][0].as_str().expect("a claim"),
    ]);
    let _open_input = revoked.stdin.take();
    assert_eq!(finish(revoked).code, LOST);
    assert_eq!(states(&oarlock, "sync/5"), ["sync/5 crashed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_failed_run_is_listed_first_and_retried_after_a_pause() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert_eq!(once(&oarlock, "a/1 --quiet -- true"), (0, String::new(), String::new()));
    assert_eq!(once(&oarlock, "a/1 --quiet -- true"), (0, String::new(), String::new()));
    assert_eq!(once(&oarlock, "a/2 --quiet -- false"), (1, String::new(), "a/2 has not succeeded\n".into()));
    // No name is taken for a verb.
    assert_eq!(once(&oarlock, "list -- echo ran").1, "ran\n");
    assert_eq!(states(&oarlock, ""), ["a/2 failed", "list done", "a/1 done"]);
    let table = oarlock.text(&["once", "--list"]);
    let row: Vec<&str> = table.lines().nth(1).expect("a row").split_whitespace().take(4).collect();
    assert_eq!(row, ["a/2", "failed", "1", "1"], "{table}");

    for limit in ["--try", "--wait 10s"] {
        let (code, out, err) = once(&oarlock, &format!("a/2 --retry-after 1h {limit} -- echo ran"));
        assert!(
            code == CONDITION && out.is_empty() && err.contains("next attempt only in"),
            "{limit}: {err}"
        );
    }
    let written_ms =
        || oarlock.json(&["once", "--list", "a/2"])["record"]["at_unix_ms"].as_u64().expect("a time");
    let failed_ms = written_ms();
    assert_eq!(once(&oarlock, "a/2 --retry-after 3s -- echo ran").1, "ran\n");
    assert!(written_ms() >= failed_ms + 3000);
}

fn words(line: &str) -> Vec<&str> {
    ["once"].into_iter().chain(line.split(' ')).collect()
}

/// Runs `oarlock once`, and returns its exit code, standard output and standard error.
fn once(oarlock: &Oarlock, line: &str) -> (i32, String, String) {
    let ran = oarlock.run(&words(line));
    (ran.code, ran.out, ran.err)
}

/// Starts a run that lasts until its standard input is closed.
fn begin(oarlock: &Oarlock, name: &str) -> Child {
    let mut command =
        oarlock.command(&["once", name, "--overlap", "skip", "--", "sh", "-c", "echo begun; cat"]);
    let mut runner = oarlock.start(command.stdin(Stdio::piped()));
    wait_for_line(runner.stdout.as_mut().expect("a pipe"), "begun");
    runner
}

/// Closes the standard input of a runner, and waits for its end.
fn finish(runner: Child) -> CommandOutput {
    runner.wait_with_output().expect("a child can be waited for").into()
}

fn wait_for_line(pipe: impl Read, start: &str) {
    let found = BufReader::new(pipe).lines().any(|line| line.expect("text").starts_with(start));
    assert!(found, "no line begins with {start:?}");
}

/// Returns the name and state of each run in the list.
fn states(oarlock: &Oarlock, prefix: &str) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let runs = oarlock.json_lines(&["once", "--list", prefix]);
    runs.iter().map(|run| format!("{} {}", text(&run["name"]), text(&run["state"]))).collect()
}
