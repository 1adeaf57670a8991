//! Tests `oarlock restore` and `oarlock history` with a real server: from its history, and from an archive.

mod scope;

use super::groups::Background;
use super::output::on_terminal;
use oarlock_client::{Client, op, prefix};
use oarlock_test_cluster::{Cluster, CommandOutput, NEVER, Oarlock, PATIENCE, eventually_blocking};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};

const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONDITION: i32 = 4;
const REFUSED: i32 = 5;

/// Starts a member that records the times of changes.
async fn start(flags: &[&str]) -> (Cluster, Oarlock, Client) {
    let cluster = Cluster::start(1, flags).await;
    let client = Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await.expect("it listens");
    let oarlock = Oarlock::new(&cluster.endpoints());
    (cluster, oarlock, client)
}

/// Returns the keys below a prefix, with their values.
async fn contents(client: &Client, below: &'static str) -> Vec<(bytes::Bytes, bytes::Bytes)> {
    let records = client.range(prefix(below)).all().await.expect("it answers").records;
    records.into_iter().map(|record| (record.key, record.value)).collect()
}

/// Makes a change, and returns its time and its revision.
fn mark(oarlock: &Oarlock) -> (String, String) {
    oarlock.text(&["put", "/mark", ""]);
    let change = oarlock.json(&["history", "/mark", "--limit", "1"]);
    (change["time"].as_str().expect("it has a time").to_owned(), change["revision"].to_string())
}

/// Returns action and key of each line of a dry run.
fn planned(oarlock: &Oarlock, arguments: &[&str]) -> Vec<String> {
    let lines = oarlock.json_lines(&[&["restore", "--dry-run"], arguments].concat());
    let words = |line: &Value| Some(format!("{} {}", line["action"].as_str()?, line["key"].as_str()?));
    lines.iter().filter_map(words).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_goes_back_to_a_time_and_forward_again() {
    let (cluster, oarlock, client) = start(&[]).await;
    for key in
        [&b"/shop/changed"[..], b"/shop/gone", b"/shop/same", b"/shop/taken", b"/shop/\xff\0", b"/shop0"]
    {
        client.put(key, &b"old\xfe"[..]).await.expect("it is written");
    }
    let session = client.session().timeout(NEVER).open().await.expect("it opens");
    session.put_ephemeral("/shop/worker", "here").await.expect("it is written");
    let (before, (time, revision)) = (contents(&client, "/shop/").await, mark(&oarlock));
    oarlock.text(&["delete", "--prefix", "/shop"]);
    for (key, value) in [("/shop/changed", &b"new"[..]), ("/shop/new", b"new"), ("/shop/same", b"old\xfe")] {
        client.put(key, value).await.expect("it is written");
    }
    session.put_ephemeral("/shop/taken", "mine").await.expect("it is written");
    let after = contents(&client, "/shop/").await;

    let deletion =
        oarlock.json(&["history", "--prefix", "/shop/", "--deleted", "--summary", "--since", &time]);
    assert_eq!([&deletion["deleted"], &deletion["first_key"]], [&json!(6), &json!("/shop/changed")]);
    assert!(deletion["time"].as_str() > Some(&time), "{deletion}");
    assert_eq!(oarlock.json_lines(&["history", "--prefix", "/shop/", "--since", &time]).len(), 6 + 4);

    let (binary, worker) = ("create /shop/\u{fffd}\0", "skip /shop/worker");
    let all =
        ["update /shop/changed", "create /shop/gone", "delete /shop/new", "skip /shop/taken", worker, binary];
    assert_eq!(planned(&oarlock, &["/shop/", "--at", &time]), all);
    assert_eq!(
        planned(&oarlock, &["/shop/", "--revision", &revision, "--keep-new"]),
        [&all[..2], &all[3..]].concat()
    );
    assert_eq!(planned(&oarlock, &["/shop/", "--at", &time, "--only-deleted"]), [all[1], worker, binary]);
    assert!(oarlock.fails(USAGE, &["restore", "/shop/", "--at", &time]).contains("--yes"));
    let typed =
        |answer| format!("echo {answer} | script -qec 'oarlock restore /shop/ --at {time}' /dev/null");
    let declined = on_terminal(&cluster, &typed("no"));
    assert!(declined.contains("Change 4 keys?") && declined.contains("nothing was done"), "{declined}");
    assert_eq!(contents(&client, "/shop/").await, after);

    let shown = on_terminal(&cluster, &typed("yes"));
    assert!(shown.contains("new -> old\\xfe") && shown.contains(" UTC, revision "), "{shown}");
    let expected = [&before[..3], &after[3..], &before[5..]].concat();
    assert_eq!(contents(&client, "/shop/").await, expected, "{shown}");
    assert!(contents(&client, "/shop0").await.is_empty(), "it is outside of the prefix");
    assert!(oarlock.text(&["restore", "/shop/", "--at", &time]).ends_with("nothing to change, 2 skipped"));

    let undo = shown.split_once("to undo this: oarlock ").expect("it says how").1;
    let undo = undo.lines().next().expect("it is on one line");
    oarlock.text(&[undo.split_whitespace().collect(), vec!["--yes"]].concat());
    assert_eq!(contents(&client, "/shop/").await, after);
    moments_that_cannot_be_restored(&oarlock, &time, &revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_with_a_time_to_live_come_back_on_request_and_a_mistaken_one_is_undone() {
    let (_cluster, oarlock, client) = start(&[]).await;
    oarlock.text(&["put", "/l/licence", "key", "--ttl", "30d"]);
    oarlock.text(&["put", "/l/a", "1"]);
    let (_, revision) = mark(&oarlock);
    oarlock.text(&["delete", "/l/licence"]);
    oarlock.text(&["put", "/l/a", "oops", "--ttl", "1h"]);
    oarlock.text(&["put", "/l/new", "lock of a client of etcd", "--ttl", "1h"]);
    let record = async |key| client.get(key).await.expect("it answers").expect("it exists");

    let first = oarlock.run(&["restore", "/l/", "--revision", &revision, "--yes"]);
    assert!(
        first.code == 0 && first.err.contains("not restored: 2 keys") && first.err.contains("--ttl"),
        "{first:?}"
    );
    let undone = record("/l/a").await;
    assert_eq!((&undone.value[..], undone.owner), (&b"1"[..], 0));

    let with_ttl = ["/l/", "--revision", &revision, "--ttl", "7d"];
    assert_eq!(planned(&oarlock, &with_ttl), ["create /l/licence", "skip /l/new"]);
    oarlock.text(&[&["restore", "--yes"][..], &with_ttl].concat());
    let lease = client.session_record(record("/l/licence").await.owner).await.expect("it answers");
    assert_eq!(lease.map(|lease| (lease.is_lease, lease.timeout_ms)), Some((true, 7 * 86_400_000)));
}

fn moments_that_cannot_be_restored(oarlock: &Oarlock, time: &str, revision: &str) {
    let fails = |code, arguments: &[&str]| {
        oarlock.fails(code, &[&["restore", "/shop/", "--yes"], arguments].concat())
    };
    assert!(fails(USAGE, &[]).contains("--at"));
    assert!(fails(USAGE, &["--at", "2999-01-01"]).contains("in the future"));
    assert!(fails(REFUSED, &["--revision", "1000000"]).contains("1000000"));
    let mut early = oarlock.command(&["restore", "/shop/", "--at", "2020-07-01 10:41"]);
    let early: CommandOutput =
        early.env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3").output().expect("it runs").into();
    assert!(early.code == NOT_FOUND && early.err.contains("2020-07-01 10:41:00 +02:00"), "{early:?}");
    oarlock.text(&["compact"]);
    assert!(fails(NOT_FOUND, &["--at", time]).contains("--archive"));
    assert!(fails(NOT_FOUND, &["--revision", revision]).contains("--archive"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_change_after_they_were_shown_are_listed_and_left_alone() {
    // With this limit, the first steps are too large and must be split.
    let (_cluster, oarlock, client) = start(&["--max-request-bytes", "100000"]).await;
    let name = |number: usize| format!("/many/{number:04}");
    for first in (0..1000).step_by(50) {
        let puts = (first..first + 50).map(|number| op::put(name(number), name(number).repeat(100)));
        puts.fold(client.txn(), |txn, put| txn.then(put)).await.expect("it is written");
    }
    let (mut expected, (_, revision)) = (contents(&client, "/many/").await, mark(&oarlock));
    client.delete(prefix("/many/")).await.expect("they are deleted");
    client.put(name(1), "wrong").await.expect("it is written");
    client.put(name(1000), "new").await.expect("it is written");

    // The list does not fit into the pipe, so the command cannot write keys before the test reads on.
    let words =
        ["restore", "/many/", "--revision", &revision, "--yes", "--output", "json", "--timeout", "2m"];
    let mut child = oarlock.start(&mut oarlock.command(&words));
    let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let mut lines = lines.map(|line| serde_json::from_str::<Value>(&line.expect("text")).expect("JSON"));
    assert_eq!(lines.next().expect("a line")["key"], name(0));
    expected.push(Default::default());
    // Deletions come first.
    let changed = [1000, 0, 1, 700];
    for number in changed {
        client.put(name(number), "theirs").await.expect("it is written");
        expected[number] = (name(number).into(), "theirs".into());
    }
    let lines: Vec<Value> = lines.skip(1000).collect();
    let (summary, conflicts) = lines.split_last().expect("a summary");
    assert_eq!(conflicts, changed.map(|number| json!({ "action": "conflict", "key": name(number) })));
    assert_eq!([&summary["restored"], &summary["conflicts"]], [&json!(997), &json!(4)], "{summary}");
    assert_eq!(child.wait().expect("it ends").code(), Some(CONDITION));
    assert!(contents(&client, "/many/").await == expected);

    // A reader that goes away, as `head` does, must not stop the restore.
    let mut child = oarlock.start(&mut oarlock.command(&words));
    drop(child.stdout.take());
    assert!(child.wait().expect("it ends").success());
    assert_eq!(oarlock.text(&["get", &name(700)]), name(700).repeat(100));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_archive_has_what_the_cluster_has_compacted() {
    let (cluster, oarlock, client) = start(&[]).await;
    let directory = cluster.directory().join("archive");
    let archive = directory.to_str().expect("it is text");
    // More bytes than one read returns.
    for number in 0..6_u8 {
        client.put(format!("/shop/{number}"), vec![number; 1 << 20]).await.expect("it is written");
    }
    let run = ["archive", "run", "--to", archive, "--file-every", "1s"];
    let _archiver = Background(oarlock.start(&mut oarlock.command(&run)));
    wait_until_archived(&oarlock, archive);
    client.put("/shop/late", "1").await.expect("it is written");
    let (before, (time, revision)) = (contents(&client, "/shop/").await, mark(&oarlock));
    oarlock.text(&["delete", "--prefix", "/shop/"]);
    let deletions = ["history", "--prefix", "/shop/", "--deleted"];
    let remembered = oarlock.json_lines(&deletions);
    wait_until_archived(&oarlock, archive);
    oarlock.text(&["compact"]);
    oarlock.fails(NOT_FOUND, &deletions);

    let without_cluster = ["--archive", archive, "--endpoints", "127.0.0.1:1"];
    assert_eq!(oarlock.json_lines(&[&deletions[..], &without_cluster].concat()), remembered);
    assert_eq!(
        planned(&oarlock, &["/shop/l", "--revision", &revision, "--archive", archive]),
        ["create /shop/late"]
    );
    let early = oarlock.run(&["restore", "/shop/", "--at", "2020-01-01", "--archive", archive, "--yes"]);
    assert!(early.code != 0 && early.err.contains("2020-01-01"), "{early:?}");
    oarlock.text(&["restore", "/shop/", "--at", &time, "--archive", archive, "--yes", "--timeout", "2m"]);
    assert!(contents(&client, "/shop/").await == before);
}

/// Makes a change, and waits until the archive has it.
fn wait_until_archived(oarlock: &Oarlock, archive: &str) {
    let revision = oarlock.json(&["put", "/mark", ""])["revision"].as_u64();
    eventually_blocking(&format!("{archive} has revision {revision:?}"), || {
        let output = oarlock.run(&["archive", "status", archive, "--output", "json"]);
        let status: Value = serde_json::from_str(&output.out).unwrap_or_default();
        status["ranges"][0]["to"]["revision"].as_u64() >= revision
    });
}
