//! Tests the commands on keys where a mistake loses data or changes bytes: `get`, `put`, `delete` and `watch`.

use super::groups::Background;
use super::output::on_terminal;
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, Oarlock, PATIENCE};
use serde_json::Value;
use std::io::{BufRead, BufReader};

const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;

/// Starts a member at the highest release level.
pub async fn start() -> (Cluster, Oarlock, Client) {
    let cluster = Cluster::start(1, &[]).await;
    let client = Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await.expect("it listens");
    let oarlock = Oarlock::new(&cluster.endpoints());
    (cluster, oarlock, client)
}

/// Runs the command that a message offers for undoing a change.
pub fn undo(oarlock: &Oarlock, message: &str) {
    let hint = message.lines().find(|line| line.starts_with("to undo this")).expect(message);
    let command = hint.split_once(": oarlock ").expect(message).1;
    let words: Vec<&str> = command.split(' ').map(|word| word.trim_matches('\'')).chain(["--yes"]).collect();
    oarlock.text(&words);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_come_back_as_they_were_stored() {
    let (_cluster, oarlock, client) = start().await;
    for value in [&b"workers = 8\n"[..], b"8", b"", b"\xff\0\n"] {
        client.put("/file", value).await.expect("it is written");
        let printed = oarlock.command(&["get", "/file", "--raw"]).output().expect("it runs");
        assert_eq!(printed.stdout, value);
    }
    oarlock.fails(USAGE, &["get", "/file", "--raw", "--output", "json"]);

    oarlock.text(&["put", "/list/a\tb", "1\n/list/c\t\\n"]);
    assert_eq!(oarlock.text(&["ls", "/list/"]), "/list/a\tb\t1\n/list/c\t\\n");
    let escaped = concat!(r"/list/a\tb", "\t", r"1\n/list/c\t\\n");
    assert_eq!(oarlock.text(&["ls", "/list/", "--escape"]), escaped);
    let watched =
        oarlock.text(&["watch", "--prefix", "/list/", "--escape", "--revision", "1", "--count", "1"]);
    assert!(watched.ends_with(escaped), "{watched}");

    oarlock.text(&["put", "/n", "-5"]);
    oarlock.text(&["cas", "/m", "0", "-1.5"]);
    assert_eq!([oarlock.text(&["get", "/n"]), oarlock.text(&["get", "/m"])], ["-5", "-1.5"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn get_shows_when_a_key_expires() {
    let (_cluster, oarlock, _client) = start().await;
    oarlock.text(&["put", "/captcha", "4711", "--ttl", "150m"]);
    let shown = oarlock.text(&["get", "/captcha", "--ttl"]);
    assert!(shown.starts_with("expires in 2h "), "{shown}");
    let left_ms = oarlock.json(&["get", "/captcha", "--ttl"])["ttl_ms"].as_u64().expect("it is a number");
    assert!((140..=170).contains(&(left_ms / 60_000)), "{left_ms}");
    oarlock.text(&["put", "/captcha", "4712"]);
    assert_eq!(oarlock.text(&["get", "/captcha", "--ttl"]), "does not expire");
    oarlock.fails(NOT_FOUND, &["get", "/missing", "--ttl"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_prefix_asks_or_warns_before_it_deletes_every_key() {
    let (cluster, oarlock, _client) = start().await;
    oarlock.text(&["put", "/a", "1"]);
    oarlock.text(&["put", "/oarlock/once/b", "2"]);
    let before = oarlock.text(&["ls"]);
    let listed = oarlock.text(&["delete", "--prefix", "", "--dry-run"]);
    assert_eq!(listed, "delete  /a\ndelete  /oarlock/once/b");
    oarlock.fails(USAGE, &["delete", "/a", "--all"]);
    let declined = on_terminal(&cluster, r#"echo no | script -qec 'oarlock delete --prefix ""' /dev/null"#);
    assert!(declined.contains("Delete every key") && declined.contains("nothing was done"), "{declined}");
    assert_eq!(oarlock.text(&["ls"]), before);

    for (arguments, input) in [(&["delete", "--prefix", ""][..], ""), (&["txn"][..], "delete-prefix \"\"\n")]
    {
        let deleted = oarlock.run_with(arguments, input);
        assert!(deleted.code == 0 && deleted.out.contains("deleted 2"), "{deleted:?}");
        assert!(deleted.err.starts_with("warning: the prefix is empty"), "{deleted:?}");
        undo(&oarlock, &deleted.err);
        assert_eq!(oarlock.text(&["ls"]), before);
    }
    let meant = oarlock.run(&["delete", "--all"]);
    assert!(meant.out.starts_with("deleted 2,") && meant.err.is_empty(), "{meant:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_continues_its_initial_values_without_gap_or_repetition() {
    let (_cluster, oarlock, client) = start().await;
    client.put("/w/fixed", "0").await.expect("it is written");
    client.add("/w/n", 1).await.expect("it is written");
    let writer = tokio::spawn(async move { while client.add("/w/n", 1).await.is_ok() {} });
    for _ in 0..5 {
        let arguments = ["watch", "--prefix", "/w/", "--initial", "--output", "json"];
        let mut watch = Background(oarlock.start(&mut oarlock.command(&arguments)));
        let lines = BufReader::new(watch.0.stdout.take().expect("it is a pipe")).lines().take(5);
        let parse = |line: String| {
            let event: Value = serde_json::from_str(&line).expect("it is JSON");
            let number: u64 = event["record"]["value"].as_str().expect("text").parse().expect("a number");
            (event["event"].as_str().expect("text").to_owned(), number)
        };
        let seen: Vec<(String, u64)> = lines.map(|line| parse(line.expect("text"))).collect();
        let first = seen[1].1;
        let expected =
            [("current", 0), ("current", first), ("put", first + 1), ("put", first + 2), ("put", first + 3)];
        assert_eq!(seen, expected.map(|(event, number)| (event.to_owned(), number)));
    }
    writer.abort();
}
