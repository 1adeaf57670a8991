//! Tests `oarlock once` with a real server: hosts that start together or late, failures, crashes, and old records.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, send_signal};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONDITION: i32 = 4;
const LOST: i32 = 8;

/// A job that prints the number of its attempt.
const JOB: [&str; 4] = ["--", "sh", "-c", "echo $OARLOCK_ATTEMPT"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_until_it_has_succeeded_once() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    hosts_that_start_together_or_late(&oarlock);
    failures(&oarlock);
    a_job_that_is_killed(&oarlock);
    runners_that_do_not_finish(&oarlock);
    old_records(&oarlock);
}

/// Runs [`JOB`], and returns its output, which is empty if it did not run.
fn job(oarlock: &Oarlock, arguments: &[&str]) -> String {
    oarlock.text(&[&["once"], arguments, &JOB].concat())
}

fn ended(child: Child) -> CommandOutput {
    child.wait_with_output().expect("a child can be waited for").into()
}

fn hosts_that_start_together_or_late(oarlock: &Oarlock) {
    let words = [&["once", "report/1"][..], &JOB].concat();
    let hosts = [(); 3].map(|()| oarlock.start(&mut oarlock.command(&words))).map(ended);
    assert!(hosts.iter().all(|host| host.code == 0), "{hosts:?}");
    assert_eq!(hosts.iter().map(|host| host.out.as_str()).collect::<String>(), "1\n", "{hosts:?}");
    let late = oarlock.json(&words);
    assert_eq!((&late["ran"], &late["record"]["state"]), (&false.into(), &"done".into()), "{late}");
    assert_eq!(job(oarlock, &["report/2"]), "1");
    oarlock.text(&["delete", "/oarlock/once/report/1"]);
    assert_eq!(job(oarlock, &["report/1"]), "1");
    assert!(oarlock.fails(USAGE, &["once", "report/", "--", "true"]).contains("date missing"));
    assert!(oarlock.fails(USAGE, &["once", "ls"]).contains("oarlock once --list"));
}

fn failures(oarlock: &Oarlock) {
    oarlock.fails(1, &["once", "fails", "--", "/no/such/program"]);
    assert_eq!(oarlock.run(&["once", "fails", "--attempts", "1", "--", "sh", "-c", "exit 9"]).code, 9);
    let refusal = oarlock.fails(CONDITION, &["once", "fails", "--attempts", "1", "--", "true"]);
    assert!(refusal.contains("failed with exit code 9"), "{refusal}");
    assert_eq!(job(oarlock, &["fails"]), "2");
    assert_eq!(job(oarlock, &["fails"]), "");

    for verb in ["once", "lock"] {
        let full = std::fs::File::create("/dev/full").expect("Linux has it");
        let ran =
            oarlock.command(&[verb, "no-log", "--", "echo", "ran"]).stderr(full).output().expect("it runs");
        assert!(
            ran.status.success() && ran.stdout == b"ran\n",
            "{verb} with a full disk under its log: {ran:?}"
        );
    }
    assert_eq!(job(oarlock, &["no-log"]), "");
}

fn a_job_that_is_killed(oarlock: &Oarlock) {
    oarlock.fails(137, &["once", "out-of-memory", "--", "sh", "-c", "kill -KILL $$"]);
    let listed = oarlock.json(&["once", "--list", "out-of-memory"]);
    assert_eq!(listed["record"]["exit_code"], 137);
    let retried = oarlock.run(&["once", "out-of-memory", "--", "true"]);
    assert!(retried.err.contains("failed with exit code 137 (SIGKILL)"), "{retried:?}");
    oarlock.fails(143, &["lock", "any", "--", "sh", "-c", "kill -TERM $$"]);
}

/// A job that ends with exit code 0 when it is stopped.
const ENDS_WELL: &str = "trap 'echo ended; exit 0' TERM; echo begun; sleep 600 & wait";

fn begin(oarlock: &Oarlock, name: &str) -> Child {
    started(oarlock.start(&mut oarlock.command(&["once", name, "--", "sh", "-c", ENDS_WELL])))
}

/// Waits until the job runs.
fn started(mut runner: Child) -> Child {
    assert_eq!(next_line(&mut runner), "begun\n");
    runner
}

fn next_line(runner: &mut Child) -> String {
    let mut line = String::new();
    BufReader::new(runner.stdout.as_mut().expect("it is a pipe")).read_line(&mut line).expect("text");
    line
}

fn runners_that_do_not_finish(oarlock: &Oarlock) {
    let claim = |lock| oarlock.json(&["lock", "ls", lock])["claims"][0].as_str().expect("a claim").to_owned();

    let mut killed = begin(oarlock, "killed");
    oarlock.fails(CONDITION, &["once", "killed", "--try", "--", "true"]);
    let standby = oarlock.start(&mut oarlock.command(&[&["once", "killed"][..], &JOB].concat()));
    let session = claim("/oarlock/once/killed").split_once('/').expect("two numbers").0.to_owned();
    killed.kill().expect("it runs");
    killed.wait().expect("it ends");
    // This only saves the wait for the session's timeout.
    oarlock.run(&["session", "close", &session]);
    let standby = ended(standby);
    assert!(standby.out == "2\n" && standby.err.contains("crashed"), "{standby:?}");

    let revoked = begin(oarlock, "revoked");
    oarlock.text(&["lock", "revoke", "/oarlock/once/revoked", &claim("/oarlock/once/revoked")]);
    assert_eq!(ended(revoked).code, LOST);
    assert_eq!(job(oarlock, &["revoked"]), "2");

    let interrupted = begin(oarlock, "interrupted");
    let signal = format!("kill -TERM {}", interrupted.id());
    assert!(Command::new("sh").args(["-c", &signal]).status().expect("there is a shell").success());
    assert_eq!(ended(interrupted).code, CONDITION);
    assert_eq!(job(oarlock, &["interrupted"]), "2");

    // The job has ended before its suspended runner sees the signal that both have got.
    let mut command = oarlock.command(&["once", "suspended", "--ttl", "1h", "--", "sh", "-c", ENDS_WELL]);
    let mut suspended = started(oarlock.start(command.process_group(0)));
    send_signal(suspended.id(), Signal::SIGSTOP);
    killpg(Pid::from_raw(suspended.id() as i32), Signal::SIGTERM).expect("it is our group");
    assert_eq!(next_line(&mut suspended), "ended\n");
    send_signal(suspended.id(), Signal::SIGCONT);
    assert_eq!(ended(suspended).code, CONDITION);
    assert_eq!(job(oarlock, &["suspended"]), "2");
}

fn old_records(oarlock: &Oarlock) {
    let done = |expires| {
        format!(r#"{{"state":"done","attempt":1,"by":"a","at_unix_ms":1,"expires_unix_ms":{expires}}}"#)
    };
    for (name, value) in
        [("old", done("2")), ("again", done("2")), ("kept", done("null")), ("other", "x".into())]
    {
        oarlock.text(&["put", &format!("/oarlock/once/{name}"), &value]);
    }
    assert_eq!(job(oarlock, &["again", "--keep", "forever"]), "1");
    oarlock.fails(NOT_FOUND, &["get", "/oarlock/once/old"]);
    assert!(oarlock.text(&["get", "/oarlock/once/again"]).ends_with(r#""expires_unix_ms":null}"#));
    let warned = oarlock.run(&["once", "again", "--keep", "7", "--", "true"]);
    assert!(warned.code == 0 && warned.err.contains("--keep 7 means 7 seconds"), "{warned:?}");
    assert_eq!([job(oarlock, &["kept"]), job(oarlock, &["report/2"])], ["", ""]);
    assert!(oarlock.fails(CONDITION, &["once", "other", "--", "true"]).contains("is not a record"));
}
