//! Checks that doctor, the metrics and the console show jobs that fail, hang, are cut off or do not run.

use oarlock_test_cluster::{Cluster, Oarlock, eventually_blocking};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

fn once(oarlock: &Oarlock, words: &str, script: &str) -> (i32, String) {
    let words =
        Vec::from_iter(["once"].into_iter().chain(words.split(' ')).chain(["--", "sh", "-c", script]));
    let ran = oarlock.run(&words);
    (ran.code, ran.err)
}

fn page(cluster: &Cluster, path: &str) -> String {
    let url = format!("{}{path}", cluster.members[0].client_url());
    let fetched =
        Command::new("curl").args(["--silent", "--noproxy", "*", &url]).output().expect("curl is installed");
    String::from_utf8_lossy(&fetched.stdout).into_owned()
}

/// Waits until doctor's finding has this text, and checks the other places.
fn expect_finding(cluster: &Cluster, code: &str, text: &str) {
    let oarlock = Oarlock::new(&cluster.endpoints());
    let is_found = |line: &str| line.contains(code) && line.contains(text);
    eventually_blocking(text, || oarlock.run(&["doctor"]).out.lines().any(is_found));
    let metric = format!("oarlock_findings{{code=\"{code}\"");
    eventually_blocking(&metric, || page(cluster, "/metrics").contains(&metric));
    let state = code.trim_start_matches("job-");
    let work = page(cluster, "/console/work");
    let before_empty_sections = work.split("No call at a shim").next().unwrap_or_default();
    assert!(before_empty_sections.contains(&format!("{state}<")), "{work}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn every_problem_of_a_job_shows_until_its_next_success() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());

    assert_eq!(once(&oarlock, "app/b/1", "exit 3").0, 3);
    expect_finding(&cluster, "job-failing", "failed with exit code 3");
    assert_eq!(once(&oarlock, "app/b/2 --max-time 100ms", "sleep 600").0, 124);
    expect_finding(&cluster, "job-failing", "time limit");

    let mut crashing = oarlock.command(&["once", "app/b/crash", "--ttl", "5s", "--", "sleep", "600"]);
    let mut crashing = oarlock.start(&mut crashing);
    eventually_blocking("it runs", || {
        oarlock.run(&["get", "/oarlock/jobs/app/b"]).out.contains("app/b/crash")
    });
    crashing.kill().and_then(|()| crashing.wait()).expect("a child");
    expect_finding(&cluster, "job-failing", "app/b/crash has crashed");
    assert!(page(&cluster, "/console/work").contains("has crashed"));

    let (code, printed) = once(&oarlock, "app/b/3 -q --grace 100ms", "sleep 600 &");
    assert!(code == 0 && printed.contains("cut off"), "{printed}");
    expect_finding(&cluster, "job-failing", "cut off");
    assert_eq!(oarlock.json(&["once", "--list", "app/b/3"])["state"], "cut off");
    assert_eq!(once(&oarlock, "app/b/3 -q", "exit 1"), (0, String::new()), "it is not repeated");

    let mut hanging =
        oarlock.command(&["once", "app/b/4", "--overlap", "skip", "--", "sh", "-c", "echo; cat"]);
    let mut hanging = oarlock.start(hanging.stdin(Stdio::piped()));
    BufReader::new(hanging.stdout.as_mut().expect("a pipe")).read_line(&mut String::new()).expect("it runs");
    let skipped = once(&oarlock, "app/b/5 -q --overlap skip", "true");
    assert_eq!(skipped, (0, "app/b/5 is skipped: app/b/4 is still running\n".to_owned()));
    expect_finding(&cluster, "job-failing", "app/b/4 is still running");

    drop(hanging.stdin.take());
    assert!(hanging.wait().expect("a child").success());
    eventually_blocking("all is well", || !oarlock.run(&["doctor"]).out.contains("job-"));
    oarlock.fails(3, &["get", "/oarlock/jobs/app/b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_job_that_no_longer_runs_is_overdue_but_holds_up_no_restart() {
    let cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert_eq!(once(&oarlock, "app/b/1 --expect-every 1s", "true").0, 0);
    // Before the next run is due, doctor may still report that this one has taken too long.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    expect_finding(&cluster, "job-overdue", "The job app/b should have succeeded");
    eventually_blocking("a member may restart", || oarlock.run(&["doctor", "--before-restart"]).code == 0);

    assert_eq!(once(&oarlock, "app/b/2 --expect-every 1h", "true").0, 0);
    eventually_blocking("all is well", || !oarlock.run(&["doctor"]).out.contains("job-"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_with_only_its_own_jobs_removes_their_old_records() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let password = cluster.directory().join("password");
    std::fs::write(&password, "secret").expect("it is ours");
    for command in [
        "auth add root --new-password-file FILE --role root",
        "auth add-role jobs",
        "auth grant jobs readwrite /oarlock/once/app/ --prefix",
        "auth add app --new-password-file FILE --role jobs --role operator",
        "auth enable",
    ] {
        oarlock.text(&Vec::from_iter(command.replace("FILE", &password.to_string_lossy()).split(' ')));
    }

    assert_eq!(once(&oarlock, "app/b/1 -q --user app:secret --keep 1ms", "true"), (0, String::new()));
    assert_eq!(once(&oarlock, "app/b/2 -q --user app:secret", "true"), (0, String::new()));
    oarlock.fails(3, &["get", "/oarlock/once/app/b/1", "--user", "app:secret"]);
    let (_, printed) = once(&oarlock, "app/b/3 -q --user app:secret --expect-every 1h", "true");
    assert!(printed.contains("cannot write /oarlock/jobs/app/b"), "{printed}");

    once(&oarlock, "private/1 --user root:secret", "false");
    let diagnosis = || oarlock.run(&["doctor", "--user", "app:secret"]).out;
    eventually_blocking("an operator sees it", || diagnosis().contains("job-failing"));
    assert!(!diagnosis().contains("private"), "{}", diagnosis());
}
