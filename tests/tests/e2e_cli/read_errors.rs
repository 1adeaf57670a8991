//! Tests that the errors of commands that only read speak neither of writes nor of permission to write.

use oarlock_client::op;
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, PATIENCE};

const REFUSED: i32 = 5;
const NOT_DONE: i32 = 6;
const APP: &str = "--user=app:secret";

/// Turns authentication on, with a user `app` who has the permissions of the role `application`.
fn add_application(oarlock: &Oarlock) {
    oarlock.text(&["auth", "add-role", "application"]);
    for prefix in ["/app/", "/oarlock/once/app/"] {
        oarlock.text(&["auth", "grant", "application", "readwrite", prefix, "--prefix"]);
    }
    for (user, role) in [("root", "root"), ("app", "application")] {
        let added =
            oarlock.run_with(&["auth", "add", user, "--role", role, "--new-password-file=-"], "secret");
        assert_eq!(added.code, 0, "{added:?}");
    }
    oarlock.text(&["auth", "enable"]);
}

fn as_app(line: &str) -> Vec<&str> {
    [APP].into_iter().chain(line.split(' ')).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_is_advised_to_list_its_own_prefix() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = oarlock_client::Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await;
    let puts = (0..300).map(|number| op::put(format!("/app/{number}"), "1"));
    let txn = puts.fold(client.expect("it listens").txn(), |txn, put| txn.then(put));
    let revision = txn.await.expect("it is written").revision;
    oarlock.text(&["delete", "--prefix", "/app/"]);
    add_application(&oarlock);

    for line in ["ls", "lock ls", "elect ls", "pool ls", "once --list"] {
        let refusal = oarlock.fails(REFUSED, &as_app(line));
        let advised = refusal.split_once("as in `oarlock ").and_then(|(_, rest)| rest.split_once('`'));
        oarlock.text(&as_app(advised.expect(&refusal).0));
    }
    for line in ["once --list", "once --list other/", "get /oarlock/once/it's/1", "history /oarlock/once/a"] {
        let refusal = oarlock.fails(REFUSED, &as_app(line));
        assert!(refusal.contains("grant application read ") && !refusal.contains("write"), "{refusal}");
    }

    for (prefix, is_warned) in [("/app/", true), ("/app/1", false)] {
        let shown = oarlock.run(&as_app(&format!("restore {prefix} --revision {revision} --dry-run")));
        assert_eq!(shown.err.contains("you may not see quotas"), is_warned, "{shown:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_without_an_answer_has_not_happened() {
    let cluster = Cluster::start(2, &["--bcrypt-cost=4"]).await;
    add_application(&Oarlock::new(&cluster.endpoints()));
    cluster.members[1].pause();

    let oarlock = Oarlock::new(&cluster.endpoints()[..1]);
    let lines =
        ["member ls", "lock ls /app/", "pool ls /app/", "get /app/a", "once --list app/", "session ls"];
    let started = lines.map(|line| oarlock.start(oarlock.command(&as_app(line)).arg("--timeout=2s")));
    for (line, child) in lines.into_iter().zip(started) {
        let ended = CommandOutput::from(child.wait_with_output().expect("it ends"));
        assert!(ended.code == NOT_DONE && !ended.err.contains("may have happened"), "{line}: {ended:?}");
    }
}
