//! Users with few permissions: what refusals say, whether the shown commands work, and what the audit log gets.

use super::guards::{open, read_until};
use super::visitor::ConsoleVisitor;
use super::{ConsoleClient, MAIN_PAGES, connect, enable_authentication};
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, binary, eventually};
use std::collections::BTreeSet;
use std::process::Command;

/// Runs a line from a page in a shell, as a user whose password is its name.
fn run_as(cluster: &Cluster, user: &str, line: &str) -> CommandOutput {
    let function =
        r#"oarlock() { "$0" --config-file /dev/null --endpoints "$endpoints" --user "$login" "$@"; }"#;
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!("{function}; {line}")]).arg(binary("oarlock"));
    shell.env("endpoints", cluster.endpoints().join(",")).env("login", format!("{user}:{user}"));
    shell.output().expect("bash is there").into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_the_user_the_object_and_a_command_that_ends_it() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let client = connect(&cluster, "").await;
    for value in ["old", "new"] {
        client.put("/app/k", value).await.expect("a key is written");
    }
    enable_authentication(&cluster).await;
    let added =
        run_as(&cluster, "root", "oarlock auth add olga --role operator --new-password-file <(printf olga)");
    assert_eq!(added.code, 0, "{added:?}");
    for (user, address, object) in [
        ("olga", "services", "/oarlock/services/"),
        ("olga", "recovery", "/oarlock/monitor/sites/"),
        ("olga", "work", "/shims/"),
        ("olga", "keys?key=/app/k", "/app/k"),
        ("reader", "keys/restore?key=/app/k&revision=2", "may not write the key"),
        ("reader", "", "lacks the role operator"),
    ] {
        let visitor = ConsoleVisitor::logged_in(&cluster.members[0], user).await;
        let page = visitor.get(address).await;
        let reason =
            page.between("The user ", "<code>").unwrap_or_else(|| panic!("{address}: {}", page.text()));
        assert!(reason.contains(user) && reason.contains(object), "{address}: {reason}");
        let command = page.between("run: <code>", "</code>").expect("a command").replace("&amp;", "&");
        let granted = run_as(&cluster, "root", &command);
        assert_eq!(granted.code, 0, "{command}: {granted:?}");
        assert!(!visitor.get(address).await.body.contains(reason), "{command} did not help");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_list_has_the_sessions_that_the_user_may_see() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    enable_authentication(&cluster).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let app = connect(&cluster, "app").await;
    let session = app.session().open().await.expect("a session");
    let _hold = session.mutex("/app/deploy").metadata("runner-3").acquire().await.expect("it is free");
    let _waiter =
        ConsoleClient::start(&oarlock, &["--user=app:app", "lock", "/app/deploy", "--metadata=runner-8"]);
    let register =
        ["--user=root:root", "service", "register", "web", "web-1", "--address=10.0.0.7", "--port=80"];
    let _instance = ConsoleClient::start(&oarlock, &register);
    ConsoleVisitor::logged_in(&cluster.members[0], "root").await.wait_for("sessions", "web-1").await;

    let operator = ConsoleVisitor::logged_in(&cluster.members[0], "operator").await;
    let page = operator.wait_for("sessions", "runner-8 waits for /app/deploy").await;
    let text = page.text();
    assert!(
        text.contains("runner-3 holds /app/deploy") && text.contains("Some sessions are left out"),
        "{text}"
    );
    assert!(!text.contains("web-1") && page.body.matches("sessions?id=").count() == 2, "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn each_shown_command_works_for_the_same_user_and_prints_the_same() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let client = connect(&cluster, "").await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let sick = r#"{"address":"10.0.0.8","port":80,"health":"critical"}"#;
    for (key, value) in [("/app/k", "old"), ("/app/k", "classified"), ("/oarlock/services/web/sick-1", sick)]
    {
        client.put(key, value).await.expect("a key is written");
    }
    oarlock.text(&["pool", "create", "/app/carts", "--slots", "1"]);
    enable_authentication(&cluster).await;
    let app = connect(&cluster, "app").await;
    let session = app.session().open().await.expect("a session");
    let _hold = session.mutex("/app/deploy").acquire().await.expect("it is free");

    for user in ["root", "operator", "reader"] {
        let visitor = ConsoleVisitor::logged_in(&cluster.members[0], user).await;
        let mut waiting: Vec<String> = MAIN_PAGES.map(String::from).into();
        let mut seen = BTreeSet::new();
        let mut commands = BTreeSet::new();
        while let Some(address) = waiting.pop() {
            if !seen.insert(address.clone()) {
                continue;
            }
            let page = visitor.get(&address).await;
            waiting.extend(page.links());
            // The command of a form would do the action.
            let is_form = page.body.contains("name=\"seen\"");
            let Some(command) = page.command() else { continue };
            if is_form || !commands.insert(command.clone()) {
                continue;
            }
            let output = run_as(&cluster, user, &command);
            // These commands tell by their exit codes that they have found nothing, or a slow machine.
            let judges =
                ["doctor", "monitor status", "history --deleted"].iter().any(|words| command.contains(words));
            let has_judged = judges && [3, 4].contains(&output.code);
            assert!(output.code == 0 || has_judged, "{user}: {command}: {output:?}");
            if address.starts_with("keys?prefix") {
                assert!(!output.out.contains("classified"), "{command} prints what the page holds back");
            }
            if address.starts_with("services?") {
                assert!(output.out.contains("10.0.0.8"), "{command}: {output:?}");
            }
        }
        assert!(commands.contains("oarlock lock why /app/deploy"), "{user}: {commands:?}");
        assert_eq!(commands.contains("oarlock service resolve --all web"), user == "root");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_visit_is_one_line_in_the_audit_log() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let log = folder.path().join("audit.log");
    let flag = format!("--audit-log={}", log.display());
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", "--audit-keys=/app/", &flag]).await;
    let client = connect(&cluster, "").await;
    for key in ["/app/a", "/app/b", "/app/k"] {
        client.put(key, "first").await.expect("a key is written");
    }
    enable_authentication(&cluster).await;
    let member = &cluster.members[0];
    let reader = ConsoleVisitor::logged_in(member, "reader").await;
    reader.get("keys?key=/app/k").await;
    reader.get("keys?prefix=/app/").await;
    let headers = format!("host: localhost\r\naccept: text/event-stream\r\ncookie: {}", reader.cookie);
    let mut live = open(member, "keys?key=/app/k", &headers).await;
    read_until(&mut live, "<span>first</span>").await;
    connect(&cluster, "app").await.put("/app/k", "second").await.expect("app may write");
    read_until(&mut live, "<span>second</span>").await;
    let backup = ConsoleVisitor::logged_in(member, "backup").await;
    for address in ["search?q=k", "", "work"] {
        backup.get(address).await;
    }

    // Lines are written in order, so all earlier ones are there once this login is.
    ConsoleVisitor::logged_in(member, "auditor").await;
    let lines_of = |user: &str| -> Vec<String> {
        let text = std::fs::read_to_string(&log).expect("the log exists");
        let own = format!(r#""user":"{user}","proof""#);
        text.lines().filter(|line| line.contains(&own)).map(String::from).collect()
    };
    eventually("the login is in the log", async || !lines_of("auditor").is_empty()).await;
    let reads = lines_of("reader");
    assert_eq!(reads.len(), 4, "the login, two pages, and the updates: {reads:#?}");
    let refusals = lines_of("backup");
    assert!(refusals.len() == 2 && refusals[1].contains("/shims/"), "the login, and Work: {refusals:#?}");
}
