//! Tests the verbs for queues and barriers with a real server: text, JSON, exit codes, and commands whose process is
//! killed.

use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, eventually};
use serde_json::Value;
use std::process::Child;
use std::time::{Duration, Instant};

/// Exit codes from the documentation.
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONDITION: i32 = 4;
const SESSION_LOST: i32 = 8;

fn number(value: &Value, name: &str) -> u64 {
    value[name].as_u64().unwrap_or_else(|| panic!("no number {name} in {value}"))
}

fn ended(child: Child) -> CommandOutput {
    child.wait_with_output().expect("a child can be waited for").into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let first = oarlock.text(&["queue", "put", "/q", "hello"]);
    oarlock.json(&["queue", "put", "/q", "urgent", "--priority", "1"]);
    oarlock.text(&["queue", "put", "/q", "later", "--delay", "1h"]);
    let listed = oarlock.json_lines(&["queue", "ls", "/q"]);
    assert_eq!((&listed[0]["payload"], &listed[1]["item"]), (&"urgent".into(), &first.clone().into()));
    assert!(oarlock.text(&["queue", "ls", "/q"]).contains("hello"));
    let stats = oarlock.json(&["queue", "stats", "/q"]);
    assert_eq!(["waiting", "claimed", "delayed", "dead"].map(|name| number(&stats, name)), [2, 0, 1, 0]);
    assert!(oarlock.text(&["queue", "stats", "/q"]).starts_with("waiting 2\n"));

    // The command reads the item from standard input, and its exit code tells whether the item is done.
    assert_eq!(oarlock.text(&["queue", "run", "/q", "--", "cat"]), "urgent");
    let script = r#"echo "$OARLOCK_ITEM $OARLOCK_ATTEMPT"; exit 7"#;
    let failed = oarlock.run(&["queue", "claim-and-run", "/q", "--attempts", "2", "--", "sh", "-c", script]);
    assert_eq!((failed.code, failed.out.as_str()), (7, format!("{first} 1\n").as_str()));
    assert!(failed.err.contains("again"), "{failed:?}");
    let failed = oarlock.run(&[
        "--output",
        "json",
        "queue",
        "run",
        "/q",
        "--attempts",
        "2",
        "--",
        "sh",
        "-c",
        "exit 7",
    ]);
    let became: Value = serde_json::from_str(&failed.out).expect("JSON");
    assert_eq!((failed.code, &became["became"]), (7, &"dead".into()));
    let dead = oarlock.json(&["queue", "ls", "/q", "--dead"]);
    assert!(dead["reason"].as_str().is_some_and(|reason| reason.contains("exit code 7")), "{dead}");
    assert!(oarlock.text(&["queue", "ls", "/q", "--dead"]).contains("hello"));
    oarlock.text(&["queue", "revive", "/q", &first]);
    assert_eq!(oarlock.text(&["queue", "run", "/q", "--", "cat"]), "hello");
    assert!(oarlock.fails(NOT_FOUND, &["queue", "discard", "/q", &first]).contains(&first));
    oarlock.fails(NOT_FOUND, &["queue", "run", "/q", "--wait", "300ms", "--", "true"]);
    oarlock.fails(USAGE, &["queue", "run", "/q"]);
    oarlock.text(&["queue", "put", "/q", "x"]);
    assert!(oarlock.fails(1, &["queue", "run", "/q", "--", "/no/such/program"]).contains("/no/such"));
    assert_eq!(oarlock.text(&["queue", "run", "/q", "--", "cat"]), "x", "it was given back");
    delayed_items(&oarlock);
    killed_workers(&oarlock).await;
}

/// Lists and deletes the delayed item of /q, and an item that waits.
fn delayed_items(oarlock: &Oarlock) {
    assert!(oarlock.run(&["queue", "list", "/q"]).err.contains("`oarlock queue ls /q --delayed`"));
    let delayed = oarlock.json(&["queue", "ls", "/q", "--delayed"]);
    assert_eq!((&delayed["payload"], &delayed["priority"]), (&"later".into(), &100.into()));
    let id = delayed["item"].as_str().expect("an id");
    assert!(oarlock.text(&["queue", "ls", "/q", "--delayed"]).contains(id));
    oarlock.text(&["queue", "discard", "/q", id]);
    oarlock.fails(NOT_FOUND, &["queue", "discard", "/q", id]);
    let failing = oarlock.text(&["queue", "put", "/q", "x"]);
    assert_eq!(oarlock.run(&["queue", "run", "/q", "--pause", "1h", "--", "false"]).code, 1);
    oarlock.text(&["queue", "rm", "/q", &failing]);
    assert_eq!(oarlock.text(&["ls", "/q/"]), "", "no key of the items is left");
}

/// Tests two workers that lose their item: one is killed by SIGKILL, and an operator closes the session of the other.
async fn killed_workers(oarlock: &Oarlock) {
    let claimed = || oarlock.json(&["queue", "ls", "/k"])["claimed"].clone();
    oarlock.text(&["queue", "put", "/k", "x"]);
    let sleeping = ["queue", "run", "/k", "--ttl", "3s", "--name", "doomed", "--", "sleep", "600"];
    let mut doomed = oarlock.start(&mut oarlock.command(&sleeping));
    eventually("it is claimed", async || claimed()["worker"] == "doomed").await;
    doomed.kill().expect("it runs");
    doomed.wait().expect("it ends");
    let attempt = oarlock.text(&["queue", "run", "/k", "--", "sh", "-c", "echo $OARLOCK_ATTEMPT"]);
    assert_eq!(attempt, "2", "the item came back by itself");

    let item = oarlock.text(&["queue", "put", "/k", "x"]);
    let losing = oarlock.start(&mut oarlock.command(&["queue", "run", "/k", "--", "sleep", "600"]));
    eventually("it is claimed", async || !claimed().is_null()).await;
    assert!(oarlock.fails(NOT_FOUND, &["queue", "discard", "/k", &item]).contains("has claimed it"));
    oarlock.text(&["session", "close", claimed()["session"].as_str().expect("an id")]);
    let losing = ended(losing);
    assert_eq!(losing.code, SESSION_LOST, "{losing:?}");
    assert!(losing.err.contains("stopping the command"), "{losing:?}");
    eventually("it is free", async || claimed().is_null()).await;
}

/// Number of watches of an idle member, which follows the service registry.
const OWN_WATCHES: u64 = 1;

async fn open_watches(cluster: &Cluster) -> u64 {
    let metrics = cluster.members[0].http_get("/metrics").await.expect("a response");
    let count = metrics.lines().find_map(|line| line.strip_prefix("oarlock_watches "));
    count.and_then(|count| count.parse().ok()).expect("it is a gauge")
}

/// Starts `barrier wait /b`, and returns it when it has seen the barrier up.
async fn start_waiting(cluster: &Cluster, oarlock: &Oarlock, flags: &[&str]) -> Child {
    eventually("the watches of earlier commands end", async || open_watches(cluster).await == OWN_WATCHES)
        .await;
    let waiting = oarlock.start(oarlock.command(&["barrier", "wait", "/b"]).args(flags));
    eventually("it watches the barrier", async || open_watches(cluster).await > OWN_WATCHES).await;
    waiting
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn barriers() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert_eq!(oarlock.text(&["barrier", "wait", "/b"]), "not up");
    assert_eq!(oarlock.text(&["barrier", "raise", "/b", "--reason", "busy"]), "raised");
    assert!(oarlock.fails(CONDITION, &["barrier", "raise", "/b"]).contains("up already"));
    assert!(oarlock.fails(CONDITION, &["barrier", "wait", "/b", "--for", "300ms"]).contains("still up"));
    let waiting = start_waiting(&cluster, &oarlock, &["--output", "json"]).await;
    assert_eq!(oarlock.json(&["barrier", "lift", "/b"])["lifted"], "/b");
    let waited: Value = serde_json::from_str(&ended(waiting).out).expect("JSON");
    assert_eq!(waited["how"], "lifted");
    oarlock.fails(NOT_FOUND, &["barrier", "lift", "/b"]);
    let mut raised =
        oarlock.start(&mut oarlock.command(&["barrier", "raise", "/b", "--ttl", "3s", "--", "sleep", "600"]));
    eventually("it is up", async || oarlock.run(&["get", "/b"]).code == 0).await;
    let waiting = start_waiting(&cluster, &oarlock, &[]).await;
    raised.kill().expect("it runs");
    raised.wait().expect("it ends");
    assert_eq!(ended(waiting).out, "owner gone\n");
    assert_eq!(oarlock.run(&["barrier", "raise", "/b", "--", "sh", "-c", "exit 9"]).code, 9);
    assert_eq!(oarlock.text(&["barrier", "wait", "/b"]), "not up", "it went with the command");
    double_barriers(&oarlock).await;
}

async fn double_barriers(oarlock: &Oarlock) {
    let enter = |command: &[&str]| {
        let words = [&["--output", "json", "barrier", "enter", "/d", "--size", "2"], command].concat();
        oarlock.start(&mut oarlock.command(&words))
    };
    let there = || oarlock.json(&["barrier", "ls", "/d"]);
    let count = || there()["participants"].as_array().map_or(0, Vec::len);
    oarlock.fails(CONDITION, &["barrier", "enter", "/d", "--size", "2", "--for", "300ms", "--", "true"]);
    assert!(oarlock.fails(USAGE, &["barrier", "enter", "/d", "--size", "0"]).contains("at least 1"));
    let one = enter(&["--", "sh", "-c", "exit 5"]);
    eventually("one waits", async || count() == 1).await;
    assert!(oarlock.text(&["barrier", "ls", "/d"]).starts_with("waiting"));
    let begun = Instant::now();
    let two = enter(&["--", "sleep", "1"]);
    let (one, two) = (ended(one), ended(two));
    assert_eq!((one.code, two.code), (5, 0), "{one:?} {two:?}");
    assert!(begun.elapsed() >= Duration::from_secs(1), "the first left with the second");
    let generation = |ran: &CommandOutput| -> Value {
        let lines: Vec<Value> =
            ran.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        assert_eq!((&lines[0]["event"], &lines[1]["event"]), (&"entered".into(), &"left".into()));
        lines[0]["generation"].clone()
    };
    assert_eq!(generation(&one), generation(&two));

    // An operator removes a participant that hangs. A killed participant leaves when its session ends.
    let (hanging, mut killed) = (enter(&[]), enter(&["--ttl", "3s", "--", "sleep", "600"]));
    eventually("both are inside", async || there()["generation"].is_u64()).await;
    assert!(oarlock.text(&["barrier", "ls", "/d"]).contains("is inside"));
    killed.kill().expect("it runs");
    killed.wait().expect("it ends");
    eventually("one is left", async || count() == 1).await;
    let session = there()["participants"][0]["session"].as_str().expect("an id").to_owned();
    oarlock.fails(NOT_FOUND, &["barrier", "leave", "/d", "1"]);
    oarlock.json(&["barrier", "leave", "/d", &session]);
    assert_eq!(ended(hanging).code, 0);
    assert_eq!(count(), 0);
}
