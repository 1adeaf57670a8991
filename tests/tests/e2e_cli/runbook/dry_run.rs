//! Tests that a dry run finds the mistakes in programs, files and locks that would stop a run in an outage.

use super::{CONDITION, RunbookDirectory, USAGE, killed};
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, Oarlock, TwoSites};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_finds_programs_that_cannot_start_and_runs_the_tests_of_steps() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let directory = RunbookDirectory::new("");
    for (name, script) in [
        ("crlf", "#!/bin/sh\r\ntrue\r\n"),
        ("absolute", "#!/no/such/shell\n"),
        ("env", "#!/usr/bin/env no-such-python\n"),
        ("good", "#!/usr/bin/env sh\necho ran >>effects\n"),
    ] {
        directory.write(name, script);
        std::fs::set_permissions(directory.path(name), PermissionsExt::from_mode(0o755)).expect("it is ours");
    }
    for (step, cause) in [
        ("run = './crlf'", "line 2: the script ./crlf has Windows line ends"),
        ("run = 'A=1 ./absolute x'", "line 2: the script ./absolute needs /no/such/shell"),
        ("run = 'true'\ncheck = './env'", "line 3: the script ./env needs no-such-python"),
        ("run = 'PGUSER=x B=\"c d\" missing-program'", "line 2: the program missing-program is missing"),
        ("run = '''\n# Promote\nmissing-program; true'''", "line 2: the program missing-program is missing"),
        ("run = 'true'\ndry_run = './missing'", "line 3: the program ./missing is missing"),
        ("run = 'true'\ndry_run = 'exit 9'\nmay_fail = true", "its dry_run in line 3 ended with exit code 9"),
        ("run = 'true'\ndry_run = 'sleep 600'\ntimeout = '200ms'", "its dry_run in line 3 timed out"),
    ] {
        directory.write("drill.toml", format!("[[step]]\n{step}\n"));
        let refusal = directory.run(&oarlock, CONDITION, &["--dry-run"]).err;
        assert_eq!(refusal.matches(cause).count(), 1, "{step}: {refusal}");
    }
    directory.write(
        "drill.toml",
        "[[step]]\nrun = 'A=1 ./good'\ndry_run = 'echo tested$OARLOCK_DRY_RUN >>effects'\n",
    );
    directory.run(&oarlock, 0, &["--dry-run"]);
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "tested1 ran");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_finds_what_would_stop_the_failover() {
    let sites = TwoSites::start(1, 1, &[]).await;
    let at_b = sites.oarlock("b");
    let failover = "[[step]]\nsite = 'failover b'\n";
    let directory = RunbookDirectory::new(failover);
    assert!(!directory.run(&at_b, 0, &["--dry-run"]).err.contains("warning"));
    assert!(
        directory
            .run(&sites.oarlock("a"), 0, &["--dry-run"])
            .err
            .contains("no endpoint is a member of site b")
    );
    let nowhere = directory.path("no/such/state").display().to_string();
    assert!(
        directory
            .run(&at_b, CONDITION, &["--dry-run", "--state-file", &nowhere])
            .err
            .contains("cannot write")
    );
    assert_eq!(std::fs::read_dir(directory.path("")).expect("it is ours").count(), 2, "no file is left");

    let client = Client::connect(sites.endpoints("a")).await.expect("it serves");
    let session = client.session().timeout(Duration::from_secs(300)).open().await.expect("it opens");
    let _hold = session.mutex("report").acquire().await.expect("it is free");
    at_b.text(&["pool", "create", "mails", "--slots", "1"]);
    let mut member =
        at_b.start(&mut at_b.command(&["pool", "join", "mails", "--instance", "i", "--ttl", "90s"]));
    // The first line tells of the shard that the member has got.
    BufReader::new(member.stdout.as_mut().expect("it is a pipe"))
        .read_line(&mut String::new())
        .expect("text");
    let refusal = directory.run(&at_b, CONDITION, &["--dry-run"]).err;
    killed(member);
    assert!(refusal.contains("a timeout of 300 s uses the lock report"), "{refusal}");
    assert!(refusal.contains("a timeout of 90 s uses the pool mails"), "{refusal}");
    directory.write("drill.toml", format!("{failover}pause = '30s'\n"));
    directory.run(&at_b, 0, &["--dry-run"]);
}

#[test]
fn typing_mistakes_get_the_right_form() {
    let oarlock = Oarlock::new(&["127.0.0.1:1".into()]);
    for (runbook, advice) in [
        (
            "[step]\nrun = 'true'\n",
            "line 1: invalid type: map, expected a sequence; each entry of a list begins with [[step]]",
        ),
        ("[step]\nrun = 'true'\n[step]\nrun = 'true'\n", "begins with [[step]]"),
        ("[[step]]\nrun = “true”\n", "write straight quotes"),
        ("[[step]]\nrun = ‘echo one’\n", "write straight quotes"),
        ("[[step]]\nrun\u{a0}= 'true'\n", "no-break or invisible space"),
        ("[[step]]\nsite = 'return a'\ndry_run = 'true'\n", "line 3: dry_run belongs to a step with run"),
    ] {
        let refusal = RunbookDirectory::new(runbook).run(&oarlock, USAGE, &[]).err;
        assert!(refusal.contains(advice), "{runbook}: {refusal}");
    }
}
