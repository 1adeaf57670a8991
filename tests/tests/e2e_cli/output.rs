//! Tests the output for programs and for terminals: errors as JSON, and tables that fit.

use oarlock_test_cluster::{Cluster, Oarlock, binary};
use serde_json::Value;
use std::process::{Command, Stdio};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_can_read_what_went_wrong_and_terminals_have_room() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/a", "1"]);
    for (arguments, code, kind, reason, words) in [
        (&["get", "/none"][..], 3, "not_found", Value::Null, "/none"),
        (&["cas", "/a", "1", "x"], 4, "condition_failed", Value::Null, "revision"),
        (&["put", "/a", "2", "--guard", "lock:x=1"], 5, "refused", "FENCED".into(), ""),
        (&["get"], 2, "usage", Value::Null, "<KEY>"),
        (&["-e", "ftp://127.0.0.1:1", "get", "/a"], 2, "usage", Value::Null, "ftp://"),
        (&["-e", "ftp://127.0.0.1:1", "bench", "put"], 1, "local", Value::Null, "ftp://"),
        (&["--cacert", "/no/such.crt", "get", "/a"], 2, "usage", Value::Null, "/no/such.crt"),
        (&["member", "add", "x", "--peer-urls", "ftp://127.0.0.1:1"], 2, "usage", Value::Null, "ftp://"),
        (
            &["service", "register", "web", "1", "--check", "http=127.0.0.1:1"],
            2,
            "usage",
            Value::Null,
            "is not a URL",
        ),
    ] {
        let told = oarlock.fails(code, &[arguments, &["-o", "json"]].concat());
        let told: Value = serde_json::from_str(told.lines().last().expect("a line")).expect(&told);
        assert_eq!(
            (&told["kind"], &told["exit_code"], &told["reason"]),
            (&kind.into(), &code.into(), &reason)
        );
        assert!(told["message"].as_str().is_some_and(|message| message.contains(words)), "{told}");
    }
    for (verb, all) in
        [("status", ["n1", "leader", "lag"]), ("member ls", ["n1", "voter", "http://127.0.0.1:"])]
    {
        let shown = on_terminal(&cluster, &format!("stty cols 80; oarlock {verb}"));
        assert!(all.iter().all(|word| shown.contains(word)), "{shown}");
        let table = shown.lines().filter(|line| !line.starts_with("(no room "));
        table.for_each(|line| assert!(line.trim_end().chars().count() <= 80, "{line}"));
        let without_size = on_terminal(&cluster, &format!("stty cols 0 rows 0; oarlock {verb}"));
        assert!(all.iter().all(|word| without_size.contains(word)), "{without_size}");
        let table = without_size.lines().filter(|line| !line.starts_with("not optimized"));
        assert_eq!(table.count(), 2, "{without_size}");
    }
    assert!(on_terminal(&cluster, "oarlock snapshot save -").contains("cannot be written to a terminal"));
    assert_eq!(oarlock.json_lines(&["member", "ls"])[0][0]["name"], "n1");
    assert!(oarlock.text(&["member", "ls", "-o", "jsonl"]).starts_with('{'));
    assert!(oarlock.text(&["get", "/a", "-o", "yaml"]).contains("\nvalue: \"1\"\n"));
    assert!(oarlock.text(&["status", "-o", "table"]).contains("leader"));
}

/// Runs a line of shell on a terminal, and returns what the terminal shows.
pub fn on_terminal(cluster: &Cluster, typed: &str) -> String {
    let mut command = Command::new("script");
    let program = binary("oarlock");
    let path = [program.parent().expect("a directory").to_owned(), "/bin".into(), "/usr/bin".into()];
    let path = std::env::join_paths(path).expect("they have no colon");
    command.args(["-qec", typed, "/dev/null"]).env("PATH", path).stdin(Stdio::null());
    command.env("OARLOCK_ENDPOINTS", cluster.endpoints().join(",")).env("OARLOCK_CONFIG", "/dev/null");
    String::from_utf8(command.output().expect("bsdutils has it").stdout).expect("text")
}
